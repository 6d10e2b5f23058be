//! Describes differences for a plan.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::{Value, json};

/// One line per changed field.
pub fn fields<T: Serialize>(old: &T, new: &T) -> Vec<String> {
    values("", &json!(old), &json!(new))
}

fn values(path: &str, old: &Value, new: &Value) -> Vec<String> {
    if old == new {
        return Vec::new();
    }
    let keys: BTreeSet<_> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys()).collect();
    if keys.is_empty() {
        let show = |value: &Value| if value.is_null() { "unset".to_owned() } else { value.to_string() };
        return vec![format!("{path}: {} -> {}", show(old), show(new))];
    }
    let separator = if path.is_empty() { "" } else { "." };
    keys.into_iter()
        .flat_map(|key| values(&format!("{path}{separator}{key}"), &old[key], &new[key]))
        .collect()
}

/// The removed and added items of an ordered list, with their positions. A moved item is both.
pub fn list(old: &[String], new: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut next = 0;
    let removed = |index: usize| format!("- {}: {}", index + 1, old[index]);
    for (item, number) in new.iter().zip(1..) {
        match old[next..].iter().position(|old| old == item) {
            Some(skipped) => {
                lines.extend((next..next + skipped).map(removed));
                next += skipped + 1;
            }
            None => lines.push(format!("+ {number}: {item}")),
        }
    }
    lines.extend((next..old.len()).map(removed));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_fields_are_named_by_their_path() {
        let lines = fields(&json!({ "a": 1, "b": "x" }), &json!({ "a": 1, "b": "y", "c": { "d": 2 } }));
        assert_eq!(lines, [r#"b: "x" -> "y""#, "c.d: unset -> 2"]);
    }

    #[test]
    fn reordering_a_list_is_a_change() {
        let items = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        assert!(list(&items("aab"), &items("aab")).is_empty());
        assert_eq!(list(&items("ab"), &items("ba")), ["- 1: a", "+ 2: a"]);
        assert_eq!(list(&items("abc"), &items("axb")), ["+ 2: x", "- 3: c"]);
    }
}
