//! Turns a request into searches for the first matching rule. A scan and the index answer the same searches.

use mqtt::QoS;
use mqtt::topic::parse_share;

use super::name::Names;
use super::{Actions, Ask, Effect, Rule, Subject};

/// One search, in the client's local names.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub names: &'a Names<'a>,
    /// A topic name is a filter that matches only itself.
    pub topic: &'a str,
    pub qos: QoS,
    /// `None` for a subscription.
    pub retain: Option<bool>,
    /// The group of a shared subscription.
    pub share: Option<&'a str>,
    /// Only rules that name `$delayed` match.
    pub is_delay: bool,
    is_partial: bool,
    allowed_by: Actions,
    denied_by: Actions,
}

impl<'a> Query<'a> {
    fn new(names: &'a Names<'a>, action: Actions, topic: &'a str, qos: QoS) -> Self {
        Self {
            names,
            topic,
            qos,
            retain: None,
            share: None,
            is_delay: false,
            is_partial: false,
            allowed_by: action,
            denied_by: action,
        }
    }

    /// A rule with this effect needs one of these actions.
    pub fn actions(&self, effect: Effect) -> Actions {
        match effect {
            Effect::Allow => self.allowed_by,
            Effect::Deny => self.denied_by,
        }
    }

    /// An allow rule must cover the whole filter, and a deny rule matches on any overlap. [`Ask::SubscribePart`] is the
    /// converse.
    pub fn accepts_overlap(&self, effect: Effect) -> bool {
        (effect == Effect::Deny) != self.is_partial
    }
}

/// The rule that decides `ask`. `first` finds the first rule that matches a query.
#[inline]
pub(super) fn deciding<'r>(
    subject: &Subject<'_>,
    ask: Ask<'_>,
    first: impl Fn(&Query<'_>) -> Option<&'r Rule>,
) -> Option<&'r Rule> {
    subject.localized_with(ask, |subject, ask| {
        let names = &Names::of(subject);
        match ask {
            Ask::Subscribe { filter, qos } => {
                let (share, filter) =
                    parse_share(filter).map_or((None, filter), |(g, inner)| (Some(g), inner));
                first(&Query { share, ..Query::new(names, Actions::SUBSCRIBE, filter, qos) })
            }
            Ask::SubscribePart { filter, qos } => {
                first(&Query { is_partial: true, ..Query::new(names, Actions::SUBSCRIBE, filter, qos) })
            }
            Ask::Consume { queue, filter, qos, is_named } => {
                let either = Query::new(names, Actions::SUBSCRIBE.and(Actions::CONSUME), filter, qos);
                let rule = first(&either)?;
                let grants_name = |prefix: &str, suffix: &str| {
                    first(&Query { topic: &format!("{prefix}{queue}{suffix}"), ..either })
                        .is_some_and(|rule| rule.effect == Effect::Allow && rule.names_prefix(prefix))
                };
                if rule.effect == Effect::Deny
                    || rule.actions.has(Actions::CONSUME)
                    || is_named
                    || grants_name("$queue/", "")
                    || grants_name("$worker/", "/#")
                {
                    return Some(rule);
                }
                first(&Query { allowed_by: Actions::CONSUME, ..either })
            }
            Ask::Delay { topic, qos, retain } => {
                // Leading zeros must not get around a rule for one delay.
                let canonical = mqtt::topic::delayed(topic).and_then(Result::ok);
                let canonical = canonical.map(|delay| format!("$delayed/{}/{}", delay.seconds, delay.topic));
                let publish = Query::new(names, Actions::PUBLISH, canonical.as_deref().unwrap_or(topic), qos);
                first(&Query { retain: Some(retain), is_delay: true, ..publish })
            }
            Ask::Publish { topic, qos, retain } => {
                let of =
                    |action| first(&Query { retain: Some(retain), ..Query::new(names, action, topic, qos) });
                let publish = of(Actions::PUBLISH)?;
                if retain && publish.effect == Effect::Allow { of(Actions::RETAIN) } else { Some(publish) }
            }
        }
    })
}
