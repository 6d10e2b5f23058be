//! Renders an administrative event as an English sentence.
//!
//! `sentences.json`, which the dashboard also reads, has a template per action, or per `action=argument`. A template
//! starts with its verb, as `Removed/remove`: the second form follows "Failed to". The rest refers to the event's
//! arguments, where a lone scalar is called `name`:
//!
//! | Syntax | Meaning |
//! |---|---|
//! | `{config.filters}` | an argument |
//! | `{count#client}` | a count and its noun: "1 client", "2 clients" |
//! | `{?force}`, `{!force}` | no text; requires that the argument is, or is not, set, nonzero and nonempty |
//! | `[…]` | a clause that is omitted unless all of its placeholders are satisfied |

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::{Event, EventKind};

static TEMPLATES: LazyLock<HashMap<String, String>> =
    LazyLock::new(|| serde_json::from_str(include_str!("sentences.json")).expect("a map of strings"));

/// Formats a number, given the name of its argument, which ends in the unit.
pub type NumberFormat = fn(&str, u64) -> String;

/// The sentence for an administrative action, including its error. `None` for other events, and for an action or
/// arguments that this release does not know.
pub fn sentence(event: &Event, number: NumberFormat) -> Option<String> {
    if event.kind != EventKind::Admin {
        return None;
    }
    let parsed: Value = serde_json::from_str(&event.text).ok()?;
    let special = parsed.as_str().and_then(|name| TEMPLATES.get(&format!("{}={name}", event.action)));
    let template = special.or_else(|| TEMPLATES.get(&event.action))?;
    let values = if parsed.is_object() { parsed } else { json!({ "name": parsed }) };
    let arguments = Arguments { values, number };
    let (past, infinitive) = template.split_once('/')?;
    if event.error.is_empty() {
        let rest = infinitive.trim_start_matches(char::is_alphabetic);
        Some(format!("{past}{}", arguments.render(rest)?))
    } else {
        Some(format!("Failed to {}: {}", arguments.render(infinitive)?, event.error))
    }
}

struct Arguments {
    values: Value,
    number: NumberFormat,
}

impl Arguments {
    fn render(&self, template: &str) -> Option<String> {
        let mut text = String::new();
        for (at, clause) in template.split(['[', ']']).enumerate() {
            let is_optional = at % 2 == 1;
            match self.fill(clause) {
                Some(filled) => text += &filled,
                None if is_optional => {}
                None => return None,
            }
        }
        Some(text)
    }

    fn fill(&self, clause: &str) -> Option<String> {
        let parts = clause.split(['{', '}']).enumerate();
        parts.map(|(at, part)| if at % 2 == 1 { self.expand(part) } else { Some(part.to_owned()) }).collect()
    }

    fn expand(&self, placeholder: &str) -> Option<String> {
        if let Some(path) = placeholder.strip_prefix('?') {
            return self.is_set(path).then(String::new);
        }
        if let Some(path) = placeholder.strip_prefix('!') {
            return (!self.is_set(path)).then(String::new);
        }
        if let Some((path, noun)) = placeholder.split_once('#') {
            let count = self.get(path)?.as_u64()?;
            return Some(format!("{count} {noun}{}", if count == 1 { "" } else { "s" }));
        }
        Some(self.show(placeholder, self.get(placeholder)?))
    }

    /// An empty list or object counts as absent.
    fn get(&self, path: &str) -> Option<&Value> {
        let value = path.split('.').try_fold(&self.values, |value, key| value.get(key))?;
        let is_absent = match value {
            Value::Array(items) => items.is_empty(),
            Value::Object(members) => members.is_empty(),
            scalar => scalar.is_null(),
        };
        (!is_absent).then_some(value)
    }

    fn is_set(&self, path: &str) -> bool {
        self.get(path).is_some_and(|value| ![json!(false), json!(0), json!("")].contains(value))
    }

    fn show(&self, name: &str, value: &Value) -> String {
        let parts: Vec<String> = match value {
            Value::Array(items) => items.iter().map(|item| self.show(name, item)).collect(),
            Value::Object(members) => {
                members.iter().map(|(name, value)| format!("{name} {}", self.show(name, value))).collect()
            }
            Value::String(text) if !text.is_empty() => return text.clone(),
            scalar => return scalar.as_u64().map_or_else(|| scalar.to_string(), |n| (self.number)(name, n)),
        };
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(action: &str, arguments: &str, error: &str) -> Option<String> {
        let event = Event::new(EventKind::Admin, action, "", arguments.to_owned());
        sentence(&Event { error: error.to_owned(), ..event }, |name, number| format!("<{name} {number}>"))
    }

    #[test]
    fn sentences_have_the_clauses_whose_arguments_are_set() {
        for (action, arguments, expected) in [
            ("user_removed", r#""[{name}]""#, "Removed user [{name}]"),
            ("ban_set", r#"{"user":"ann","reason":""}"#, "Banned user ann"),
            (
                "ban_set",
                r#"{"client":"c","reason":"spam","for_ms":5}"#,
                "Banned client c for <for_ms 5>: spam",
            ),
            ("queue_removed", r#"{"name":"q","force":false}"#, "Removed queue q"),
            ("queue_removed", r#"{"name":"q","force":true}"#, "Removed queue q, by force"),
            ("dead_letters_purged", r#"{"queue":"q"}"#, "Purged the dead letters of queue q"),
            (
                "clients_kicked",
                r#"{"count":0,"filter":{"connected":false}}"#,
                "Kicked the clients matching connected false (<count 0> in all)",
            ),
            ("stream_added", r#"{"name":"s","config":{"filters":["a","b"]}}"#, "Added stream s for a, b"),
            (
                "rules_set",
                r#"{"rules":2,"added":["2: deny"],"removed":[]}"#,
                "Saved the ACL with 2 rules; adding 2: deny",
            ),
            ("backup_copy", r#"{"items":1}"#, "Copied data from a backup (1 item)"),
            ("log.filter", r#""configured""#, "Restored the configured log filter"),
        ] {
            assert_eq!(render(action, arguments, "").as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_failed_action_does_not_read_as_done() {
        let failed = render("user_removed", r#""ann""#, "no leader");
        assert_eq!(failed.as_deref(), Some("Failed to remove user ann: no leader"));
    }

    #[test]
    fn unknown_actions_and_arguments_have_no_sentence() {
        assert_eq!(render("user_renamed", r#""ann""#, ""), None);
        assert_eq!(render("user_removed", r#"{"id":7}"#, ""), None);
        assert_eq!(render("api_refused", "the API key is wrong", ""), None);
    }
}
