//! Rules as people bring them from EMQX, each with a message and the rows that it gives there. `also_ok` is a friendlier
//! answer.

use serde_json::Value as Json;

use super::{json, parsed};
use crate::{Input, Statement, Template, Value};

const RULES: &str = include_str!("rules.jsonl");

#[test]
fn rules_from_elsewhere_give_the_same_rows() {
    let wrong: Vec<String> = RULES.lines().filter_map(|line| check(&parsed(line)).err()).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn check(rule: &Json) -> Result<(), String> {
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    let [id, sql, topic, payload] = ["id", "sql", "topic", "payload"].map(|key| text(&rule[key]));
    let [client_id, username] = ["clientid", "username"].map(|key| text(&rule["client"][key]));
    let event = rule.get("event").map(|event| Value::from_json(event.to_string().as_bytes()).expect("JSON"));
    let input = Input {
        id: "1",
        topic: &topic,
        payload: payload.as_bytes(),
        qos: mqtt::QoS::AtLeastOnce,
        client_id: &client_id,
        username: Some(&username),
        event: event.as_ref(),
        ..Input::default()
    };
    let statement = Statement::parse(&sql).map_err(|error| error.to_string());
    let found = statement.and_then(|statement| match statement.takes(&input) {
        true => statement.rows(&input).map_err(|error| error.to_string()),
        false => Ok(Vec::new()),
    });
    let is_known = match &found {
        Ok(rows) => {
            let rows: Json = rows.iter().map(json).collect();
            rule.get("expect").is_some_and(|expected| fits(expected, &rows))
                || rule.get("also_ok").is_some_and(|expected| fits(expected, &rows))
        }
        Err(error) => rule.get("expect_error").is_some_and(|named| error.contains(&text(named))),
    };
    if !is_known {
        return Err(format!("{id}: {found:?}"));
    }
    if let (Some(template), Ok(rows)) = (rule.get("template"), &found) {
        let rendered = Template::parse(&text(template)).map_err(|error| error.to_string())?.render(&rows[0]);
        if rendered != text(&rule["rendered"]) {
            return Err(format!("{id}: {rendered}"));
        }
    }
    Ok(())
}

/// `"@undefined"` stands for no value.
fn fits(expected: &Json, found: &Json) -> bool {
    match (expected, found) {
        (Json::String(expected), Json::Null) if expected == "@undefined" => true,
        (Json::Array(expected), Json::Array(found)) => {
            expected.len() == found.len()
                && expected.iter().zip(found).all(|(expected, found)| fits(expected, found))
        }
        (Json::Object(expected), Json::Object(found)) => {
            expected.len() == found.len()
                && expected
                    .iter()
                    .all(|(key, expected)| found.get(key).is_some_and(|found| fits(expected, found)))
        }
        _ => expected == found,
    }
}
