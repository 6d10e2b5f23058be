//! The rules of the rule engine, as `/rules` lists them: a flow for each republish action.

use std::collections::BTreeMap;

use crate::json::Json;
use crate::source::Source;
use crate::{Flow, Location, Notes, Plan};

pub(super) fn import(source: &Source, rule: &Json, plan: &mut Plan) {
    let at = source.at(rule.line);
    let name = ["id", "name"].into_iter().find_map(|key| rule.str(key).filter(|name| !name.is_empty()));
    let name = name.unwrap_or("rule");
    if rule.bool("enable") == Some(false) {
        return plan.notes.skipped(
            &at,
            format!("the rule {name:?} is disabled: enable it and export again if it is needed"),
        );
    }
    if rule.items("actions").is_empty() {
        return plan
            .notes
            .skipped(&at, format!("the rule {name:?} has no action, and a flow needs a target"));
    }
    let sql = rule.str("sql").unwrap_or_default();
    for action in rule.items("actions") {
        let at = source.at(action.line);
        let Some(args) = action.get("args").filter(|_| action.str("function") == Some("republish")) else {
            let action = action.text().or_else(|| action.get("function")?.text()).unwrap_or_default();
            let what = format!(
                "the export of the rule {name:?} does not include the destination of {action:?}: \
                 use its statement in `rookery flow add NAME SQL --to URL`"
            );
            plan.notes.skipped(&at, what);
            continue;
        };
        if let Some(flow) = republish(sql, args, &at, &mut plan.notes) {
            plan.add_flow(name, flow);
        }
    }
}

fn republish(sql: &str, args: &Json, at: &Location, notes: &mut Notes) -> Option<Flow> {
    let arg = |key: &str| args.get(key).and_then(Json::text).unwrap_or_else(|| format!("${{{key}}}"));
    let computes = |column: &str| {
        let words: Vec<&str> =
            sql.split(|c: char| c.is_whitespace() || c == ',').filter(|w| !w.is_empty()).collect();
        words.windows(2).any(|pair| pair[0].eq_ignore_ascii_case("as") && pair[1] == column)
    };
    let (qos, retain, payload) = (arg("qos"), arg("retain"), arg("payload"));
    let qos = match &*qos {
        "0" | "1" | "2" => Some(&*qos),
        "${qos}" if !computes("qos") => Some("message"),
        _ => None,
    };
    let retain = match &*retain {
        "true" | "false" => Some(&*retain),
        "${flags.retain}" => Some("message"),
        // A message has no such field in EMQX.
        "${retain}" if !computes("retain") => Some("false"),
        _ => None,
    };
    let (Some(topic), Some(qos), Some(retain)) =
        (args.str("topic").filter(|topic| !topic.is_empty()), qos, retain)
    else {
        notes.skipped(
            at,
            "a flow needs a topic, and cannot compute qos or retain: add one for each value by hand",
        );
        return None;
    };
    let mut with = BTreeMap::from([("qos", qos), ("retain", retain)]);
    if !matches!(&*payload, "" | "${.}") {
        with.insert("payload", &payload);
    }
    if topic.contains("${") {
        with.insert("topic_levels", "any");
    }
    let sets_properties =
        args.get("mqtt_properties").is_some_and(|properties| !properties.members().is_empty())
            || args
                .str("user_properties")
                .is_some_and(|p| !matches!(p, "" | "${user_properties}" | "${pub_props.'User-Property'}"));
    if sets_properties {
        notes.skipped(
            at,
            "a flow passes on the message's own properties and sets no others: put them into the payload",
        );
    }
    Some(Flow {
        at: at.clone(),
        sql: sql.to_owned(),
        to: format!("topic:{topic}"),
        with: with.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        from: None,
        from_with: BTreeMap::new(),
        paused: false,
    })
}
