//! A serializable form of a client's own rules. Their text form loses `retain` conditions and catch-alls.

use serde::{Deserialize, Serialize};

use super::{Actions, Effect, Rule, TopicPattern};

/// A [`Rule`] without conditions on the client.
#[derive(Serialize, Deserialize)]
pub(crate) struct PackedRule {
    allows: bool,
    actions: u8,
    qos: u8,
    retained: Option<bool>,
    share: Option<Box<str>>,
    topics: Vec<PackedTopic>,
}

#[derive(Serialize, Deserialize)]
enum PackedTopic {
    Everything,
    Exact(String),
    Pattern(String),
}

impl PackedRule {
    pub fn new(rule: &Rule) -> Self {
        let Rule { effect, who: _, actions, qos, retained, share, topics, is_unchecked: _ } = rule;
        let everything = TopicPattern::everything();
        let pack = |topic: &TopicPattern| match topic.as_str().to_owned() {
            _ if *topic == everything => PackedTopic::Everything,
            text if topic.is_exact() => PackedTopic::Exact(text),
            text => PackedTopic::Pattern(text),
        };
        Self {
            allows: *effect == Effect::Allow,
            actions: actions.0,
            qos: *qos,
            retained: *retained,
            share: share.clone(),
            topics: topics.iter().map(pack).collect(),
        }
    }

    pub fn unpack(self) -> Option<Rule> {
        let Self { allows, actions, qos, retained, share, topics } = self;
        let unpack = |topic| match topic {
            PackedTopic::Everything => Some(TopicPattern::everything()),
            PackedTopic::Exact(text) => TopicPattern::exactly(&text).ok(),
            PackedTopic::Pattern(text) => text.parse().ok(),
        };
        let topics = topics.into_iter().map(unpack).collect::<Option<_>>()?;
        let effect = if allows { Effect::Allow } else { Effect::Deny };
        Some(Rule { qos, retained, share, ..Rule::new(effect, Actions(actions), topics) })
    }
}
