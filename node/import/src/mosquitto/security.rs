//! Who may connect to a mosquitto and what they may do, as users and rules.

use auth::{Actions, Effect};

use super::conf::{Conf, Setting};
use super::files::{self, AclFile, Line};
use super::listeners::Access;
use super::{dynsec, dynsec_acl};
use crate::acl::{Acl, Entry, Who, accepts_name};
use crate::pattern::EVERYTHING;
use crate::source::Source;
use crate::{Credential, Location, NoteKind, Notes, Plan};

const PARTIAL_FILTERS: &str = "a client that may receive only a part of a filter is refused the subscription, where \
                               mosquitto delivers that part: let it subscribe to what it may receive";

pub(super) struct Security {
    pub at: Location,
    pub password_file: Option<Source>,
    pub acl_file: Option<Source>,
    pub dynsec: Option<Source>,
    allow_anonymous: bool,
    /// The configuration is known, so a missing ACL means that everything is allowed.
    is_complete: bool,
    client_id_is_user: bool,
    client_id_prefix: Option<String>,
    forbids_retain: bool,
}

impl Security {
    pub fn new(at: Location, allow_anonymous: bool) -> Self {
        Self {
            at,
            password_file: None,
            acl_file: None,
            dynsec: None,
            allow_anonymous,
            is_complete: false,
            client_id_is_user: false,
            client_id_prefix: None,
            forbids_retain: false,
        }
    }

    pub fn of_conf(conf: &Conf, access: &Access, plan: &mut Plan) -> Self {
        let mut security = Self { is_complete: true, ..Self::new(conf.at.clone(), access.allow_anonymous) };
        let read = |setting: &Setting, plan: &mut Plan| {
            let path = conf.resolve(setting, &mut plan.notes);
            plan.read(&path, &setting.at)
        };
        let mut dynsec_plugin = None;
        for setting in &access.settings.0 {
            let at = &setting.at;
            let name = &*setting.name;
            let option = name.strip_prefix("plugin_opt_").or_else(|| name.strip_prefix("auth_opt_"));
            match option.unwrap_or(name) {
                "password_file" => security.password_file = read(setting, plan),
                "acl_file" => security.acl_file = read(setting, plan),
                "config_file" if dynsec_plugin.take().is_some() => security.dynsec = read(setting, plan),
                _ if option.is_some() => plan.notes.skipped(at, format!("{name} is a plugin option")),
                "use_username_as_clientid" => {
                    let what = "a client must use its user name as its client id itself: auth.client_ids refuses others";
                    plan.notes.stricter(at, what);
                    plan.set("auth.client_ids", "user");
                    (security.client_id_is_user, security.allow_anonymous) = (true, false);
                }
                "mount_point" => {
                    let what = "mount_point confines clients, and topics are never rewritten here: choose another \
                                listener with --listener, or put the prefix into the clients' topics and the ACL";
                    plan.notes.error(at, what);
                }
                _ => {
                    let library = setting.value.rsplit(['/', '\\']).next().unwrap_or_default();
                    let is = |plugin: &str| library.starts_with(&format!("mosquitto_{plugin}."));
                    if is("dynamic_security") && security.dynsec.is_none() && dynsec_plugin.is_none() {
                        dynsec_plugin = Some(at);
                    } else if is("persist_sqlite") {
                        plan.notes.skipped(at, "this plugin is not needed: state is always persisted");
                    } else if !is("acl_file") && !is("password_file") {
                        let what = "this plugin may restrict access in ways that cannot be imported: set up the same \
                                    with [auth], and remove the line from a copy of the file";
                        plan.notes.error(at, what);
                    }
                }
            }
        }
        if let Some(at) = dynsec_plugin {
            plan.notes.error(at, "the dynamic security plugin needs plugin_opt_config_file");
        }
        if let Some(setting) = conf.global.get("clientid_prefixes") {
            if setting.value.contains('*') {
                plan.notes
                    .error(&setting.at, "'*' would be a wildcard in an ACL rule: choose a prefix without it");
            }
            security.client_id_prefix = Some(setting.value.clone());
        }
        let retain = conf.global.get("retain_available");
        security.forbids_retain = retain.is_some_and(|setting| !setting.flag(&mut plan.notes));
        security
    }

    pub fn import(self, plan: &mut Plan) {
        plan.set(if self.allow_anonymous { "auth.allow_anonymous" } else { "auth.required" }, true);
        if let (Some(_), Some(other)) = (&self.dynsec, self.password_file.as_ref().or(self.acl_file.as_ref()))
        {
            let what = "is combined with the dynamic security plugin, and mosquitto's versions consult them in \
                        different orders: import one of the two";
            return plan.notes.error(&other.whole(), what);
        }
        if let Some(source) = &self.password_file {
            import_users(source, plan);
        }
        if !self.is_complete && self.acl_file.is_none() && self.dynsec.is_none() {
            let what = "has no ACL, so the cluster's rules apply to these users: import mosquitto.conf instead, or add \
                        the ACL file";
            return plan.notes.note(&self.at, what);
        }
        let dynsec = self.dynsec.as_ref().and_then(|source| dynsec::read(source, plan));
        let mut acl = Acl::default();
        acl.client_id_is_user = self.client_id_is_user;
        self.restrict_connecting(dynsec.as_ref(), &mut acl, &mut plan.notes);
        if self.forbids_retain {
            acl.push(&self.at, Entry::new(Effect::Deny, Who::default(), Actions::RETAIN, &EVERYTHING));
        }
        if let Some(dynsec) = &dynsec {
            dynsec_acl::translate(dynsec, self.allow_anonymous, &mut acl, &mut plan.notes);
            plan.notes.stricter(&dynsec.at, PARTIAL_FILTERS);
        } else if let Some(source) = &self.acl_file {
            self.translate_acl_file(source, &mut acl, plan);
        } else if self.dynsec.is_none() {
            acl.push(&self.at, Entry::new(Effect::Allow, Who::default(), Actions::ANY, &EVERYTHING));
        }
        plan.rules = Some(acl.finish(&self.at, &mut plan.notes));
    }

    fn restrict_connecting(&self, dynsec: Option<&dynsec::Config>, acl: &mut Acl, notes: &mut Notes) {
        if !self.allow_anonymous {
            acl.push(&self.at, Entry::connect(Effect::Deny, Who::anonymous()));
        }
        let prefix = self.client_id_prefix.as_deref();
        for client in dynsec.iter().flat_map(|dynsec| &dynsec.clients) {
            let (at, user) = (&client.at, Who::user(&client.name));
            if let Some(id) = client.client_id.as_ref().filter(|_| !client.disabled)
                && id.starts_with(prefix.unwrap_or_default())
                && [id, &client.name].iter().all(|name| accepts_name(name, Effect::Allow, at, notes))
            {
                acl.push(at, Entry::connect(Effect::Allow, Who { client: Some(id.clone()), ..user.clone() }));
            }
            if (client.disabled || client.client_id.is_some())
                && accepts_name(&client.name, Effect::Deny, at, notes)
            {
                acl.push(at, Entry::connect(Effect::Deny, user));
            }
        }
        if let Some(prefix) = prefix {
            acl.push(&self.at, Entry::connect(Effect::Allow, Who::client(&format!("{prefix}*"))));
            acl.push(&self.at, Entry::connect(Effect::Deny, Who::default()));
        }
    }

    fn translate_acl_file(&self, source: &Source, acl: &mut Acl, plan: &mut Plan) {
        let AclFile { topics, patterns, skipped } = match AclFile::parse(&source.text) {
            Ok(file) => file,
            Err(lines) => return report(NoteKind::Error, source, &lines, &mut plan.notes),
        };
        for (line, why) in &skipped {
            let kind = if why.is_widened() { NoteKind::Stricter } else { NoteKind::Skipped };
            plan.notes.add(kind, &source.at(*line), why.to_string());
        }
        plan.notes.stricter(&source.whole(), PARTIAL_FILTERS);
        if self.password_file.is_none() && topics.iter().any(|(_, entry)| entry.who.user.is_some()) {
            let what = "rules for a user apply only to clients that authenticate as that user, and no password file is \
                        imported: add the users, unless they have certificates";
            plan.notes.note(&source.whole(), what);
        }
        for (line, entry) in topics {
            acl.push(&source.at(line), entry);
        }
        if patterns.iter().any(|(_, entry)| entry.effect == Effect::Allow) {
            // mosquitto applies no pattern to a client with a wildcard in its id or name.
            for wildcard in ['+', '#'] {
                let names = format!("*{wildcard}*");
                let has_users =
                    plan.users.is_empty() || plan.users.keys().any(|name| name.contains(wildcard));
                for who in [Who::client(&names)].into_iter().chain(has_users.then(|| Who::user(&names))) {
                    acl.push(&source.whole(), Entry::new(Effect::Deny, who, Actions::ANY, &EVERYTHING));
                }
            }
        }
        for (line, mut entry) in patterns {
            // mosquitto ignores such a pattern for anonymous clients; our deny rule would match any level.
            if entry.effect == Effect::Deny && entry.topics.iter().any(|topic| topic.contains("%u")) {
                entry.who = Who::user("*");
            }
            acl.push(&source.at(line), entry);
        }
    }
}

fn import_users(source: &Source, plan: &mut Plan) {
    match files::numbered_users(&source.text) {
        Ok(read) => {
            report(NoteKind::Skipped, source, &read.skipped, &mut plan.notes);
            for (line, name, hash) in read.found {
                plan.add_user(&source.at(line), &name, Credential::Hash(hash));
            }
        }
        Err(lines) => report(NoteKind::Error, source, &lines, &mut plan.notes),
    }
}

fn report(kind: NoteKind, source: &Source, lines: &[Line], notes: &mut Notes) {
    for (line, why) in lines {
        notes.add(kind, &source.at(*line), why.to_string());
    }
}
