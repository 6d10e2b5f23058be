mod dynsec;
mod emqx;
mod files;
mod leftovers;
mod mosquitto;
mod paths;
mod reconcile;
mod tenants;

use std::path::Path;

use auth::{Ask, Effect, Rule, Rules, Subject};
use mqtt::QoS;
use mqtt::tenant::Tenant;

use crate::{NoteKind, Options, Plan};

/// `ann:secret`, from mosquitto_passwd.
const ANN: &str = "ann:$7$101$ZOTvwPZJHORy0MG6$AFBTMn+2sy5DfQlFLTigDXJsMerJB42sjUZhT5pMgx/IbuT9unYY0k1lSgB2AxR110FCWQnv4etCLUzvtkSLzA==\n";

/// Writes the files, and imports the first `named` of them.
fn plan_of(named: usize, files: &[(&str, impl AsRef<[u8]>)], options: &Options) -> Plan {
    plan_in(tempfile::tempdir().unwrap().path(), named, files, options)
}

fn plan_in(dir: &Path, named: usize, files: &[(&str, impl AsRef<[u8]>)], options: &Options) -> Plan {
    for (name, content) in files {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let paths: Vec<_> = files[..named].iter().map(|(name, _)| dir.join(name)).collect();
    crate::plan(&paths, options)
}

/// The notes of one kind, as `NAME:LINE: MESSAGE`.
fn notes(plan: &Plan, kind: NoteKind) -> Vec<String> {
    let notes = plan.notes.iter().filter(|note| note.kind == kind);
    notes
        .map(|note| format!("{}: {}", note.at.to_string().rsplit('/').next().unwrap(), note.message))
        .collect()
}

#[track_caller]
fn assert_note(plan: &Plan, kind: NoteKind, at: &str, text: &str) {
    let found =
        notes(plan, kind).iter().any(|note| note.starts_with(&format!("{at}: ")) && note.contains(text));
    assert!(found, "no {kind:?} at {at} with {text:?} in {:#?}", plan.notes);
}

#[track_caller]
fn lines(plan: &Plan) -> Vec<String> {
    assert_eq!(notes(plan, NoteKind::Error), [""; 0]);
    plan.rules.as_ref().expect("rules").iter().map(ToString::to_string).collect()
}

/// The rules as a node reads them from their text.
#[track_caller]
fn rules(plan: &Plan) -> Rules {
    let rules = Rules(lines(plan).iter().map(|line| Rule::read(line).unwrap()).collect());
    let known = auth::KnownNames { binds_client_ids: false, ..auth::KnownNames::ANYTHING };
    assert_eq!(rules.refusals(&Rules::default(), known, Rule::to_string), []);
    rules
}

/// Answers `USER CLIENT ACTION [TOPIC [QOS]]`. The user `-` is anonymous; `USER@ADDRESS` gives an address, and
/// `TENANT:USER` a tenant.
#[track_caller]
fn allows(rules: &Rules, question: &str) -> bool {
    let words: Vec<&str> = question.split(' ').collect();
    let (user, address) = words[0].split_once('@').unwrap_or((words[0], "192.0.2.1"));
    let (tenant, user) = user.split_once(':').map_or((None, user), |(tenant, user)| (Some(tenant), user));
    let tenant: Option<Tenant> = tenant.map(|name| name.parse().unwrap());
    let qualify = |name: &str| tenant.as_ref().map_or(name.to_owned(), |tenant| tenant.qualify(name));
    let (user, client_id) = ((user != "-").then(|| qualify(user)), qualify(words[1]));
    let topic = words.get(3).copied().unwrap_or("none");
    let topic = &*tenant.as_ref().map_or(topic.to_owned(), |tenant| tenant.mount(topic));
    let (user, address) = (user.as_deref(), address.parse().ok());
    let subject =
        Subject { user, client_id: &client_id, address, tenant: tenant.as_ref(), ..Subject::default() };
    let qos = QoS::from_u8(words.get(4).map_or(0, |qos| qos.parse().unwrap())).unwrap();
    let ask = match words[2] {
        "connect" => return rules.admits(&subject),
        "subscribe" => Ask::Subscribe { filter: topic, qos },
        action => Ask::Publish { topic, qos, retain: action == "retain" },
    };
    rules.decide(&subject, ask).expect("the rules are closed") == Effect::Allow
}

#[track_caller]
fn assert_decisions(plan: &Plan, allowed: &[&str], denied: &[&str]) {
    let rules = rules(plan);
    for (questions, expected) in [(allowed, true), (denied, false)] {
        for question in questions {
            assert_eq!(allows(&rules, question), expected, "{question} under {:#?}", lines(plan));
        }
    }
}
