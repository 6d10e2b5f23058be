//! Describes differences for a plan.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

/// One line per changed field.
pub fn fields<T: Serialize>(old: &T, new: &T) -> Vec<String> {
    changes(old, new).iter().map(|(path, (old, new))| line(path, old, new)).collect()
}

pub fn line(path: &str, old: &Value, new: &Value) -> String {
    let show = |value: &Value| if value.is_null() { "unset".to_owned() } else { value.to_string() };
    format!("{path}: {} -> {}", show(old), show(new))
}

/// The old and the new value of each changed field, by its dotted path.
pub fn changes<T: Serialize>(old: &T, new: &T) -> BTreeMap<String, (Value, Value)> {
    values("", &json!(old), &json!(new))
}

fn values(path: &str, old: &Value, new: &Value) -> BTreeMap<String, (Value, Value)> {
    if old == new {
        return BTreeMap::new();
    }
    let keys: BTreeSet<_> =
        [old, new].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys()).collect();
    if keys.is_empty() {
        return BTreeMap::from([(path.to_owned(), (old.clone(), new.clone()))]);
    }
    let separator = if path.is_empty() { "" } else { "." };
    keys.into_iter()
        .flat_map(|key| values(&format!("{path}{separator}{key}"), &old[key], &new[key]))
        .collect()
}

/// A change to an ordered list, with the item's index. A moved item is removed and added.
#[derive(Clone, Copy)]
pub enum Edit<'a> {
    Remove(usize, &'a str),
    Add(usize, &'a str),
}

pub fn edits<'a>(old: &'a [String], new: &'a [String]) -> Vec<Edit<'a>> {
    let mut edits = Vec::new();
    let mut next = 0;
    let removed = |index: usize| Edit::Remove(index, &old[index]);
    for (index, item) in new.iter().enumerate() {
        match old[next..].iter().position(|old| old == item) {
            Some(skipped) => {
                edits.extend((next..next + skipped).map(removed));
                next += skipped + 1;
            }
            None => edits.push(Edit::Add(index, item)),
        }
    }
    edits.extend((next..old.len()).map(removed));
    edits
}

/// One line per [`Edit`].
pub fn list(old: &[String], new: &[String]) -> Vec<String> {
    let show = |edit: Edit<'_>| match edit {
        Edit::Remove(index, item) => format!("- {}: {item}", index + 1),
        Edit::Add(index, item) => format!("+ {}: {item}", index + 1),
    };
    edits(old, new).into_iter().map(show).collect()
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
