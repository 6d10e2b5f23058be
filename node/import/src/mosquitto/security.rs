//! Who may connect to a mosquitto and what they may do, as users and rules.

use auth::{Actions, Effect};

use super::conf::{Conf, Section, Setting};
use super::files::{self, AclFile, Line};
use super::realms::Realm;
use super::{dynsec, dynsec_acl};
use crate::acl::{Acl, Entry, Scope, Who, accepts_name};
use crate::pattern::EVERYTHING;
use crate::source::Source;
use crate::{Credential, Location, Notes, Plan};

/// The prefixes of the password hashes that mosquitto verifies.
const HASHES: [&str; 3] = ["$6$", "$7$", "$argon2id$"];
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
    scope: Scope,
    client_id_prefix: Option<String>,
    forbids_retain: bool,
    has_certificate_users: bool,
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
            scope: Scope::default(),
            client_id_prefix: None,
            forbids_retain: false,
            has_certificate_users: false,
        }
    }

    pub fn of_conf(conf: &Conf, realm: &Realm<'_>, plan: &mut Plan) -> Self {
        let Realm { mount_point, tenant, access } = realm;
        let mut security = Self { is_complete: true, ..Self::new(conf.at.clone(), access.allow_anonymous) };
        security.scope.tenant.clone_from(tenant);
        security.scope.mount_point = mount_point.map(str::to_owned);
        for setting in &access.files {
            security.read_file(&setting.name, setting, conf, plan);
        }
        for plugin in &access.plugins {
            security.read_plugin(plugin, conf, plan);
        }
        if let Some(setting) = access.client_id_is_user {
            let what = "on every listener, a client must use its user name as its client id itself: auth.client_ids \
                        refuses others";
            plan.notes.stricter(&setting.at, what);
            plan.set("auth.client_ids", "user");
            (security.scope.client_id_is_user, security.allow_anonymous) = (true, false);
        }
        if let Some(setting) = conf.global.get("clientid_prefixes") {
            if setting.value().contains('*') {
                plan.notes
                    .error(&setting.at, "'*' would be a wildcard in an ACL rule: choose a prefix without it");
            }
            security.client_id_prefix = Some(setting.value().to_owned());
        }
        security.has_certificate_users =
            conf.listeners.iter().any(|listener| listener.get("use_identity_as_username").is_some());
        let retain = conf.global.get("retain_available");
        security.forbids_retain = retain.is_some_and(|setting| !setting.flag(&mut plan.notes));
        security
    }

    /// `kind`: the option that names such a file.
    fn read_file(&mut self, kind: &str, setting: &Setting, conf: &Conf, plan: &mut Plan) {
        let slot = match kind {
            "password_file" => &mut self.password_file,
            "acl_file" => &mut self.acl_file,
            _ => &mut self.dynsec,
        };
        let path = conf.paths.resolve(setting, &mut plan.notes);
        match slot {
            Some(first) if first.path == path => {}
            Some(first) => {
                let what = format!("{kind} is already {}: remove one of the two", first.path.display());
                plan.notes.error(&setting.at, what);
            }
            None => *slot = plan.read(&path, &setting.at),
        }
    }

    fn read_plugin(&mut self, plugin: &Section, conf: &Conf, plan: &mut Plan) {
        let line = &plugin.0[0];
        let library = line.value().rsplit(['/', '\\', ' ']).next().unwrap_or_default();
        let kind = match library.split('.').next().unwrap_or_default() {
            "mosquitto_dynamic_security" => "config_file",
            "mosquitto_acl_file" => "acl_file",
            "mosquitto_password_file" => "password_file",
            "mosquitto_persist_sqlite" => {
                plugin.skip();
                return plan.notes.skipped(&line.at, "this plugin is not needed: state is always persisted");
            }
            _ => {
                let what = "this plugin may restrict access in ways that cannot be imported: set up the same with \
                            [auth], and remove the line from a copy of the file";
                return plan.notes.error(&line.at, what);
            }
        };
        match plugin.any_of(&[&format!("plugin_opt_{kind}"), &format!("auth_opt_{kind}")]) {
            Some(setting) => self.read_file(kind, setting, conf, plan),
            None => plan.notes.error(&line.at, format!("this plugin needs plugin_opt_{kind}")),
        }
    }

    fn has_acl(&self) -> bool {
        self.acl_file.is_some() || self.dynsec.is_some()
    }

    fn translate(&self, acl: &mut Acl, plan: &mut Plan) {
        let tenant = self.scope.tenant.as_deref();
        let dynsec = self.dynsec.as_ref().and_then(|source| dynsec::read(source, tenant, plan));
        self.restrict_connecting(dynsec.as_ref(), acl, &mut plan.notes);
        if self.forbids_retain {
            acl.push(&self.at, Entry::new(Effect::Deny, Who::default(), Actions::RETAIN, &EVERYTHING));
        }
        if let Some(dynsec) = &dynsec {
            dynsec_acl::translate(dynsec, self.allow_anonymous, acl, &mut plan.notes);
            plan.notes.stricter(&dynsec.at, PARTIAL_FILTERS);
        } else if let Some(source) = &self.acl_file {
            self.translate_acl_file(source, acl, plan);
        } else if self.dynsec.is_none() {
            acl.push(&self.at, Entry::new(Effect::Allow, Who::default(), Actions::ANY, &EVERYTHING));
            if self.allow_anonymous {
                let what = "allows anonymous clients and has no ACL, so anyone who reaches a listener may use every \
                            topic: check that no file is missing";
                plan.notes.note(&self.at, what);
            }
        }
    }

    fn import_users(&self, source: &Source, plan: &mut Plan) {
        let read = match files::numbered_users(&source.text) {
            Ok(read) => read,
            Err(lines) => return report_errors(source, &lines, &mut plan.notes),
        };
        report(source, &read.skipped, &mut plan.notes);
        for (line, name, hash) in read.found {
            let at = source.at(line);
            if self.is_complete && !HASHES.iter().any(|prefix| hash.expose().starts_with(prefix)) {
                let what = format!("mosquitto cannot verify the hash of {name:?}: use `rookery users add`");
                plan.notes.skipped(&at, what);
            } else {
                plan.add_user(&at, self.scope.tenant.as_deref(), &name, Credential::Hash(hash));
            }
        }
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
            Err(lines) => return report_errors(source, &lines, &mut plan.notes),
        };
        report(source, &skipped, &mut plan.notes);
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
                let has_users = self.password_file.is_none()
                    || self.has_certificate_users
                    || plan.users.keys().any(|name| name.contains(wildcard));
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

/// Adds the users, rules and `[auth]` settings of all realms to the plan.
pub(super) fn import(realms: &[Security], plan: &mut Plan) {
    let Some(first) = realms.first() else { return };
    let at = &first.at;
    let allow_anonymous = realms.iter().any(|realm| realm.allow_anonymous);
    plan.set(if allow_anonymous { "auth.allow_anonymous" } else { "auth.required" }, true);
    let mut acl = Acl::default();
    for realm in realms {
        let other = realm.password_file.as_ref().or(realm.acl_file.as_ref());
        if let Some(other) = other.filter(|_| realm.dynsec.is_some()) {
            let what = "is combined with the dynamic security plugin, and mosquitto's versions consult them in \
                        different orders: import one of the two";
            return plan.notes.error(&other.whole(), what);
        }
        if let Some(source) = &realm.password_file {
            realm.import_users(source, plan);
        }
        if !realm.is_complete && !realm.has_acl() {
            let what = "has no ACL, so the cluster's rules apply to these users: import mosquitto.conf instead, or add \
                        the ACL file";
            return plan.notes.note(at, what);
        }
        acl.within(at, realm.scope.clone(), |acl| realm.translate(acl, plan));
    }
    if realms.iter().all(|realm| realm.scope.tenant.is_some()) {
        acl.push(at, Entry::connect(Effect::Deny, Who::anonymous()));
    }
    if realms.iter().any(Security::has_acl) {
        plan.drop_denied_wills(at);
    }
    plan.rules = Some(acl.finish(at, &plan.users, &mut plan.notes));
}

fn report(source: &Source, lines: &[Line], notes: &mut Notes) {
    for (line, why) in lines {
        let message = why.to_string();
        notes.add(why.kind(), &source.at(*line), message.trim_start_matches("skipped: "));
    }
}

fn report_errors(source: &Source, lines: &[Line], notes: &mut Notes) {
    for (line, why) in lines {
        notes.error(&source.at(*line), why.to_string().trim_start_matches("skipped: "));
    }
}
