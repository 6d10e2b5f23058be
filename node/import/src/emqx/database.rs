//! The rules of the built-in authorization database, as `/authorization/sources/built_in_database/rules/…` lists them.

use super::authz::{Action, AuthzRule, Condition, Name, effect};
use crate::acl::Acl;
use crate::json::Json;
use crate::source::Source;
use crate::{Location, Notes};

/// The tables in the order in which EMQX consults them, each with the key of its records.
const TABLES: [(&str, Option<&str>); 3] =
    [("clients", Some("clientid")), ("users", Some("username")), ("all", None)];

#[derive(Default)]
pub(super) struct Database<'a> {
    records: [Vec<(&'a Source, &'a Json)>; TABLES.len()],
}

impl<'a> Database<'a> {
    /// Whether this is a record: `rules`, and at most the key of one table.
    pub fn accepts(record: &Json) -> bool {
        let mut others = record.members().iter().filter(|(key, _)| key != "rules");
        let is_key = |key: &str| matches!(key, "clientid" | "username") && record.str(key).is_some();
        record.get("rules").is_some_and(|rules| rules.array().is_some())
            && others.next().is_none_or(|(key, _)| is_key(key))
            && others.next().is_none()
    }

    pub fn add(&mut self, source: &'a Source, record: &'a Json) {
        let table = TABLES.iter().position(|(_, key)| key.is_none_or(|key| record.get(key).is_some()));
        self.records[table.expect("the last table has no key")].push((source, record));
    }

    pub fn is_empty(&self) -> bool {
        self.records.iter().all(Vec::is_empty)
    }

    pub fn translate(&self, acl: &mut Acl, notes: &mut Notes) {
        for ((table, _), records) in TABLES.iter().zip(&self.records) {
            if let Some((source, _)) = self.records.iter().flatten().next().filter(|_| records.is_empty()) {
                let what = format!(
                    "no file has records of rules/{table}: add that export unless it is empty, as it may deny"
                );
                notes.note(&source.whole(), what);
            }
            for (source, record) in records {
                let literal = |key| record.str(key).map(|name| Name::Literal(name.to_owned()));
                let owner = literal("clientid")
                    .map(Condition::Client)
                    .or_else(|| literal("username").map(Condition::User));
                for json in record.items("rules") {
                    let at = source.at(json.line);
                    match rule(json, owner.clone(), &at) {
                        Some(rule) => rule.translate(acl, notes),
                        None => notes.error(
                            &at,
                            "expected a valid permission, action and topic, qos and retain: correct it",
                        ),
                    }
                }
            }
        }
    }
}

fn rule(json: &Json, owner: Option<Condition>, at: &Location) -> Option<AuthzRule> {
    let mut action = Action::named(json.str("action")?)?;
    let (mut conditions, mut topics) = (Vec::from_iter(owner), Vec::new());
    for (key, _) in json.members() {
        let Some(value) = json.get(key) else { continue };
        match &**key {
            "permission" | "action" => {}
            "topic" => topics.push(value.text()?),
            "topics" => topics.extend(value.array()?.iter().map(Json::text).collect::<Option<Vec<_>>>()?),
            "qos" => {
                action.qos = Some(Vec::new());
                match value.array() {
                    Some(levels) => levels.iter().try_for_each(|level| action.add_qos(&level.text()?))?,
                    None => value.text()?.split(',').try_for_each(|level| action.add_qos(level))?,
                }
            }
            "retain" => action.set_retain(&value.text()?)?,
            "username_re" => conditions.push(Condition::User(Name::Regex(value.text()?))),
            "clientid_re" => conditions.push(Condition::Client(Name::Regex(value.text()?))),
            "ipaddr" => conditions.push(Condition::Address(value.text()?)),
            other => conditions.push(Condition::Unsupported(other.to_owned())),
        }
    }
    let (effect, condition) = (effect(json.str("permission")?)?, Condition::And(conditions));
    (!topics.is_empty()).then(|| AuthzRule { at: at.clone(), effect, condition, action, topics })
}
