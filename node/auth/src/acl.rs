//! Reads the rules that a client brings along: in a claim of its token, or in the answer of an HTTP callback.
//! Pure.

use mqtt::QoS;
use serde::Deserialize;
use serde_json::Value;

use super::{Actions, Effect, Rule, RuleError, Rules, TopicPattern};

/// Most rules that a client may bring.
pub const RULES_MAX: usize = 256;

/// A rule in EMQX's form. An unknown field might be a condition, so it is refused.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    permission: Permission,
    action: Action,
    topic: Option<String>,
    /// Instead of `topic`.
    #[serde(default)]
    topics: Vec<String>,
    #[serde(default)]
    qos: Value,
    #[serde(default)]
    retain: Value,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Permission {
    Allow,
    Deny,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    #[serde(alias = "pub")]
    Publish,
    #[serde(alias = "sub")]
    Subscribe,
    Consume,
    All,
}

/// EMQX's older form: lists of what is allowed; everything else is denied.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lists {
    #[serde(default, rename = "pub")]
    publish: Vec<String>,
    #[serde(default, rename = "sub")]
    subscribe: Vec<String>,
    #[serde(default)]
    all: Vec<String>,
}

/// Reads rules in one of these forms:
///
/// - a list of lines such as `"allow subscribe user/%c/#"`, without conditions on the client;
/// - a list of objects such as `{"permission": "allow", "action": "publish", "topic": "a/#"}`, with
///   `qos` and `retain` if need be; the two may be mixed;
/// - `{"pub": ["a"], "sub": ["b/#"], "all": []}`: everything else is denied.
///
/// # Errors
/// It has none of these forms, or more than [`RULES_MAX`] rules. None of its rules apply then.
pub fn read_acl(acl: &Value) -> Result<Rules, RuleError> {
    let rules: Vec<Rule> = match acl {
        Value::Array(items) if items.len() <= RULES_MAX => {
            items.iter().map(rule).collect::<Result<_, _>>()?
        }
        Value::Object(_) => lists(&Lists::deserialize(acl).map_err(unreadable)?)?,
        Value::Array(items) => return Err(RuleError::TooMany(items.len())),
        _ => return Err(RuleError::NotAnAcl),
    };
    Ok(Rules(rules.into()))
}

#[expect(clippy::needless_pass_by_value, reason = "as map_err wants it")]
fn unreadable(error: serde_json::Error) -> RuleError {
    RuleError::Json(error.to_string())
}

fn rule(item: &Value) -> Result<Rule, RuleError> {
    if let Value::String(line) = item {
        let rule = Rule::read(line)?;
        if !rule.is_for_everybody() {
            return Err(RuleError::ClientCondition(line.clone()));
        }
        if rule.is_connect() {
            return Err(RuleError::ConnectInClientAcl(line.clone()));
        }
        return Ok(rule);
    }
    if !item.is_object() {
        return Err(RuleError::NotARule);
    }
    let entry = Entry::deserialize(item).map_err(unreadable)?;
    let (effect, publish) = match entry.permission {
        Permission::Allow => (Effect::Allow, Actions::PUBLISH.and(Actions::RETAIN)),
        // A denied publish is denied with RETAIN too.
        Permission::Deny => (Effect::Deny, Actions::PUBLISH),
    };
    let actions = match entry.action {
        Action::Publish => publish,
        Action::Subscribe => Actions::SUBSCRIBE,
        Action::Consume => Actions::CONSUME,
        Action::All if effect == Effect::Allow => Actions::ANY,
        Action::All => publish.and(Actions::SUBSCRIBE),
    };
    let topics = entry.topic.map_or(entry.topics, |topic| vec![topic]);
    if topics.is_empty() {
        return Err(RuleError::NoTopic);
    }
    let topics = topics.iter().map(|text| topic(text)).collect::<Result<_, _>>()?;
    Ok(Rule::new(effect, actions, topics).at_qos(&qos(&entry.qos)?).of_retained(retained(&entry.retain)?))
}

/// QoS levels in EMQX's forms: a number, a list, or a text with commas; none: any QoS.
fn qos(value: &Value) -> Result<Vec<QoS>, RuleError> {
    let level = |level: &Value| {
        let number = level.as_u64().or_else(|| level.as_str()?.trim().parse().ok());
        let qos = number.and_then(|number| QoS::from_u8(number.try_into().ok()?));
        qos.ok_or_else(|| RuleError::Qos(level.clone()))
    };
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(levels) => levels.iter().map(level).collect(),
        Value::String(levels) => levels.split(',').map(|one| level(&one.into())).collect(),
        one => Ok(vec![level(one)?]),
    }
}

/// Whether messages need RETAIN, or must not have it; `None`: it does not matter.
fn retained(value: &Value) -> Result<Option<bool>, RuleError> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match &*text {
        "null" | "all" => Ok(None),
        "true" | "1" => Ok(Some(true)),
        "false" | "0" => Ok(Some(false)),
        _ => Err(RuleError::Retain(value.clone())),
    }
}

fn lists(lists: &Lists) -> Result<Vec<Rule>, RuleError> {
    let count = lists.publish.len() + lists.subscribe.len() + lists.all.len();
    if count > RULES_MAX {
        return Err(RuleError::TooMany(count));
    }
    let publish = Actions::PUBLISH.and(Actions::RETAIN);
    let mut rules = Vec::new();
    for (list, actions) in
        [(&lists.publish, publish), (&lists.subscribe, Actions::SUBSCRIBE), (&lists.all, Actions::ANY)]
    {
        if !list.is_empty() {
            let topics = list.iter().map(|text| topic(text)).collect::<Result<_, _>>()?;
            rules.push(Rule::new(Effect::Allow, actions, topics));
        }
    }
    // A deny rule matches any overlap, also with topics that begin with `$`; so the rules that allow come
    // first.
    rules.push(Rule::new(Effect::Deny, Actions::ANY, vec![TopicPattern::everything()]));
    Ok(rules)
}

fn topic(text: &str) -> Result<TopicPattern, RuleError> {
    // `eq` means the filter itself, not the topics that it matches.
    text.strip_prefix("eq ").map_or_else(|| TopicPattern::read(text), TopicPattern::exactly)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Ask, Subject};

    fn lines(acl: &Value) -> Vec<String> {
        read_acl(acl).expect("rules").0.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_same_rules_in_every_form() {
        for (acl, rules) in [
            (json!([]), vec![]),
            (
                json!(["allow publish,subscribe a/%c/#", "deny any qos=2 b"]),
                vec!["allow publish,subscribe a/%c/#", "deny any qos=2 b"],
            ),
            (
                json!([{"permission": "allow", "action": "publish", "topic": "t/${clientid}"}]),
                vec!["allow publish,retain t/${clientid}"],
            ),
            (
                json!([{"permission": "allow", "action": "pub", "topics": ["a b", "c"], "qos": "0,2", "retain": "all"}]),
                vec!["allow publish,retain qos=0,2 \"a b\" c"],
            ),
            (
                json!([{"permission": "deny", "action": "sub", "topic": "a", "qos": 1, "retain": null}]),
                vec!["deny subscribe qos=1 a"],
            ),
            (
                json!([{"permission": "allow", "action": "all", "topic": "t", "qos": [1, 0]}]),
                vec!["allow any qos=0,1 t"],
            ),
            (
                json!([{"permission": "deny", "action": "subscribe", "topic": "#"}, "allow any a"]),
                vec!["deny subscribe #", "allow any a"],
            ),
            (
                json!([{"permission": "deny", "action": "all", "topic": "t"}]),
                vec!["deny publish,subscribe t"],
            ),
            (
                json!({"pub": ["a", "b/%u"], "sub": ["c/#"], "all": ["d"]}),
                vec!["allow publish,retain a b/%u", "allow subscribe c/#", "allow any d", "deny any #"],
            ),
            (json!([{"permission": "allow", "action": "consume", "topic": "t"}]), vec!["allow consume t"]),
            (json!({}), vec!["deny any #"]),
        ] {
            assert_eq!(lines(&acl), rules, "{acl}");
        }
    }

    #[test]
    fn lists_deny_everything_else() {
        let rules = read_acl(&json!({"sub": ["a/+"], "pub": ["x"]})).expect("rules");
        let subject = Subject::default();
        for (filter, decided) in [
            ("a/b", Effect::Allow),
            ("a/+", Effect::Allow),
            ("a/#", Effect::Deny),
            ("x", Effect::Deny),
            ("$SYS/#", Effect::Deny),
            ("$x/y", Effect::Deny),
        ] {
            let ask = Ask::Subscribe { filter, qos: QoS::AtMostOnce };
            assert_eq!(rules.decide(&subject, ask), Some(decided), "{filter}");
        }
    }

    /// As in EMQX: a rule whose `retain` does not fit the message is skipped.
    #[test]
    fn retain_is_a_condition() {
        let rule = |permission: &str, retain: Value| json!({"permission": permission, "action": "all", "topic": "t", "retain": retain});
        let (allow, deny) = (Some(Effect::Allow), Some(Effect::Deny));
        for (acl, without, with) in [
            (json!([rule("allow", json!(true))]), None, allow),
            (json!([rule("allow", json!(false))]), allow, None),
            (json!([rule("allow", json!("all"))]), allow, allow),
            (json!([rule("deny", json!(true))]), None, deny),
            (json!([rule("deny", json!(0))]), deny, None),
            (json!([rule("deny", json!(null))]), deny, deny),
            (json!([rule("allow", json!(false)), rule("deny", json!(null))]), allow, deny),
            (json!([rule("deny", json!("1")), rule("allow", json!(null))]), allow, deny),
            (json!([rule("allow", json!("true")), rule("deny", json!(null))]), deny, allow),
        ] {
            let rules = read_acl(&acl).expect("rules");
            let of = |retain| {
                rules.decide(&Subject::default(), Ask::Publish { topic: "t", qos: QoS::AtMostOnce, retain })
            };
            assert_eq!((of(false), of(true)), (without, with), "{acl}");
            // A subscription has no RETAIN.
            let subscribe =
                rules.decide(&Subject::default(), Ask::Subscribe { filter: "t", qos: QoS::AtMostOnce });
            assert!(subscribe.is_some(), "{acl}");
        }
    }

    #[test]
    fn eq_is_the_filter_itself() {
        let of = |permission: &str, topic: &str, filter: &str| {
            let acl = json!([{"permission": permission, "action": "all", "topic": topic}]);
            let ask = Ask::Subscribe { filter, qos: QoS::AtMostOnce };
            read_acl(&acl).expect("rules").decide(&Subject::default(), ask).is_some()
        };
        for (topic, filter, matches) in [
            ("eq a/#", "a/#", true),
            ("eq a/#", "$share/g/a/#", true),
            ("eq a/#", "a/b", false),
            ("eq a/#", "#", false),
            ("eq #", "#", true),
            ("eq #", "a/#", false),
            ("eq a/${zone}", "a/${zone}", true),
        ] {
            for permission in ["allow", "deny"] {
                assert_eq!(of(permission, topic, filter), matches, "{permission} {topic} {filter}");
            }
        }
        let lists = read_acl(&json!({"sub": ["eq a/#"]})).expect("rules");
        let ask = Ask::Subscribe { filter: "a/b", qos: QoS::AtMostOnce };
        assert_eq!(lists.decide(&Subject::default(), ask), Some(Effect::Deny));
    }

    #[test]
    fn an_unknown_form_is_refused() {
        let many = vec!["allow any a"; RULES_MAX + 1];
        for acl in [
            json!(null),
            json!("allow any #"),
            json!(7),
            json!([7]),
            json!([["allow any #"]]),
            json!([["allow", "publish", "a", [], null]]),
            json!(["allow any a/#/b"]),
            json!(["allow user ann any #"]),
            json!(["allow anonymous any #"]),
            json!([{"permission": "allow", "action": "publish"}]),
            json!([{"permission": "Allow", "action": "publish", "topic": "a"}]),
            json!([{"permission": "allow", "action": "write", "topic": "a"}]),
            json!([{"permission": "allow", "action": "all", "topic": "a", "ipaddr": "10.0.0.0/8"}]),
            json!([{"permission": "allow", "action": "all", "topic": "a", "qos": [3]}]),
            json!([{"permission": "allow", "action": "all", "topic": "a", "qos": "1,3"}]),
            json!([{"permission": "allow", "action": "all", "topic": "a", "qos": {"0": 1}}]),
            json!([{"permission": "allow", "action": "all", "topic": "eq a/#/b"}]),
            json!([{"permission": "allow", "action": "all", "topics": []}]),
            json!([{"permission": "deny", "action": "publish", "topic": "a", "retain": "never"}]),
            json!([{"permission": "allow", "action": "all", "topic": "a/${zone}"}]),
            json!({"pub": "a"}),
            json!({"pub": ["a"], "allow": ["b"]}),
            json!({"all": ["$share/g/a"]}),
            json!(["deny connect"]),
            json!({"all": many}),
            json!(many),
        ] {
            assert!(read_acl(&acl).is_err(), "{acl}");
        }
        read_acl(&json!(many[1..])).expect("as many as there may be");
    }
}
