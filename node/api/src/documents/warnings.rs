//! Warnings that the command line must word exactly as a node does, so that it prints each only once.

use auth::lint::{self, Placeholders};
use flows::Definition;
use sql::{Source, Statement};

/// A warning as its header has it: printable ASCII, with all else escaped.
pub fn header_text(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if matches!(c, ' '..='~') { escaped.push(c) } else { escaped.extend(c.escape_default()) }
    }
    escaped
}

/// The likely mistakes in a flow that show without a cluster.
pub fn flow_warnings(definition: &Definition) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Ok(statement) = Statement::parse(&definition.sql) {
        warnings.extend(statement.warnings().iter().map(ToString::to_string));
        // The topics of Kafka and the like follow other rules.
        if definition.from.as_deref().is_none_or(|url| url.starts_with("mqtt")) {
            warnings.extend(statement.sources().iter().filter_map(|source| match source {
                Source::Messages(filter) => lint::filter(filter, Placeholders::Literal),
                Source::Event(_) => None,
            }));
        }
    }
    if let Some(mistake) = definition.to.strip_prefix("topic:").and_then(target_mistake) {
        warnings.push(format!("the target topic {mistake}"));
    }
    warnings
}

fn target_mistake(template: &str) -> Option<&'static str> {
    let mut parts = template.split("${");
    let mut literal = parts.next().unwrap_or_default().to_owned();
    literal.extend(parts.filter_map(|part| Some(part.split_once('}')?.1)));
    if literal.contains(['+', '#']) {
        Some("has a wildcard, so every message will fail: use ${COLUMN} for a level that varies")
    } else if template.split('/').next() == Some("$SYS") {
        Some("is under $SYS, where only nodes publish, so every message will fail")
    } else if literal.contains('{') || literal.split('/').any(|level| matches!(level, "%u" | "%c")) {
        Some("has a placeholder that is not expanded: write ${COLUMN}")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_is_reported_if_its_source_or_target_cannot_work() {
        for (filter, to, count) in [
            ("a/+", "topic:b/${topic}", 0),
            ("a/+", "topic:", 0),
            ("a/*", "topic:b", 1),
            ("a/#", "topic:b/#", 1),
            ("a/+", "topic:${topic}/+", 1),
            ("a/+", "topic:b/{topic}", 1),
            ("a/+", "topic:$SYS/b", 1),
        ] {
            let sql = format!("SELECT topic FROM \"{filter}\"");
            let warnings = flow_warnings(&Definition { sql, to: to.to_owned(), ..Definition::default() });
            assert_eq!(warnings.len(), count, "{filter} {to}: {warnings:?}");
        }
    }
}
