//! EMQX 5 and 6: users, `acl.conf`, and the JSON that its API returns for the built-in authorization database
//! and the rule engine.

mod acl_conf;
mod authz;
mod database;
mod rule_engine;
mod terms;
mod users;

use auth::{Actions, Effect};

pub(crate) use users::has_csv_header;

use crate::acl::{Acl, Entry, Who, accepts_name};
use crate::json::Json;
use crate::pattern::EVERYTHING;
use crate::source::Source;
use crate::{Location, NoteKind, Notes, Options, Plan};
use database::Database;
use users::Users;

pub(crate) enum Format {
    AclConf,
    UsersCsv,
    Export(Json),
}

/// A source of authorization rules.
enum Authorizer<'a> {
    File(&'a Source),
    Database,
}

pub(crate) fn import(sources: &[(Source, Format)], options: &Options, plan: &mut Plan) {
    let mut users = Users::new(options.password_hash);
    let mut database = Database::default();
    let mut authorizers = Vec::new();
    let mut authorization_at = None;
    for (source, format) in sources {
        match format {
            Format::UsersCsv => users.read_csv(source, plan),
            Format::AclConf => authorizers.push(Authorizer::File(source)),
            Format::Export(json) => {
                let had_database = !database.is_empty();
                read_export(source, json, &mut users, &mut database, plan);
                if !had_database && !database.is_empty() {
                    authorizers.push(Authorizer::Database);
                }
            }
        }
        if !authorizers.is_empty() {
            authorization_at.get_or_insert_with(|| source.whole());
        }
    }
    if !plan.users.is_empty() || authorization_at.is_some() {
        plan.set(if options.allow_anonymous { "auth.allow_anonymous" } else { "auth.required" }, true);
    }
    let notes = &mut plan.notes;
    let Some(at) = authorization_at else {
        if let Some(user) = plan.users.values().next() {
            let what = "has no ACL, so the cluster's rules apply to these users, superusers included: import it \
                        together with acl.conf or the exported rules";
            notes.note(&Location { line: None, ..user.at.clone() }, what);
        }
        return;
    };
    let mut acl = Acl::default();
    if !options.allow_anonymous {
        notes.note(&at, "clients must authenticate: add --allow-anonymous if EMQX has no authenticator");
        acl.push(&at, Entry::connect(Effect::Deny, Who::anonymous()));
    }
    for (at, name) in &users.superusers {
        if accepts_name(name, Effect::Allow, at, notes) {
            acl.push(at, Entry::new(Effect::Allow, Who::user(name), Actions::ANY, &EVERYTHING));
        }
    }
    if authorizers.len() > 1 {
        notes.note(&at, "is consulted first: name the files in the order of EMQX's authorization.sources");
    }
    for authorizer in authorizers {
        match authorizer {
            Authorizer::File(source) => acl_conf::translate(source, &mut acl, notes),
            Authorizer::Database => database.translate(&mut acl, notes),
        }
    }
    if options.allow_unmatched {
        acl.push(&at, Entry::new(Effect::Allow, Who::default(), Actions::ANY, &EVERYTHING));
    } else {
        notes.note(
            &at,
            "requests that match no rule are denied: add --no-match allow if that is EMQX's \
             authorization.no_match",
        );
    }
    plan.rules = Some(acl.finish(&at, notes));
}

/// Reads an API response, an array of its items, or one item.
fn read_export<'a>(
    source: &'a Source,
    json: &'a Json,
    users: &mut Users,
    database: &mut Database<'a>,
    plan: &mut Plan,
) {
    let list = json.get("data").unwrap_or(json);
    let items = list.array().unwrap_or(std::slice::from_ref(list));
    let mut has_acls = false;
    for item in items {
        if item.get("user_id").is_some() {
            users.read_json(source, item, plan);
        } else if item.get("sql").is_some() {
            rule_engine::import(source, item, plan);
        } else if Database::accepts(item) {
            database.add(source, item);
            has_acls = true;
        } else {
            let what = "expected a user (user_id), a rule (sql) or ACL rules (rules) as the API of EMQX 5 returns them";
            plan.notes.error(&source.at(item.line), what);
        }
    }
    if let Some(meta) = json.get("meta") {
        check_complete(source, meta, items.len(), has_acls, &mut plan.notes);
    }
}

/// A page of a longer listing may lack denials.
fn check_complete(source: &Source, meta: &Json, items: usize, has_acls: bool, notes: &mut Notes) {
    let has_more =
        meta.int("count").is_some_and(|count| usize::try_from(count).is_ok_and(|count| count > items));
    if has_more || meta.bool("hasnext") == Some(true) || meta.int("page").is_some_and(|page| page > 1) {
        let what = "this is one page of a longer listing: export it with a higher limit, or join the pages' data into \
                    one array";
        notes.add(if has_acls { NoteKind::Error } else { NoteKind::Note }, &source.at(meta.line), what);
    }
}
