//! Finds the first matching rule without visiting the rules of other clients and topics.
//!
//! Each rule is filed under its most selective condition (`keys.rs`), and there under each of its topics (`trie.rs`). Both
//! only narrow the candidates: the predicate of the scan has the last word.

mod digest;
mod keys;
#[cfg(test)]
mod tests;
mod trie;

use std::collections::{BTreeSet, HashMap};
use std::sync::OnceLock;

use foldhash::fast::FixedState;
use mqtt::QoS;

use self::digest::Digests;
pub(super) use self::keys::Conditions;
use self::keys::{Key, Shape};
use self::trie::{Entry, NodeId, Tries, Walk};
use super::name::Names;
use super::query;
use super::{Actions, Ask, Effect, Rule, Rules, Subject, TopicPattern};

const EFFECTS: [Effect; 2] = [Effect::Allow, Effect::Deny];

/// Decides as [`Rules`] does, at a cost that does not grow with their number.
#[derive(Debug, Default)]
pub struct RuleIndex {
    rules: Rules,
    /// The shapes that some key has. A search makes one lookup for each.
    shapes: Vec<Shape>,
    /// By effect, because one must cover a filter where the other need only overlap it.
    roots: HashMap<Key, [Option<NodeId>; 2], FixedState>,
    tries: Tries,
    /// The positions of the rules under each key.
    filed: Vec<(Key, u32)>,
    /// Few ACLs are ever asked for one.
    digests: OnceLock<Digests>,
}

/// What to search for. The index may offer other rules too.
pub(super) struct Search<'a> {
    pub conditions: Conditions<'a>,
    /// `None`: `connect` rules.
    pub filter: Option<&'a str>,
    /// By effect: the actions of which a rule needs one.
    pub actions: [Actions; 2],
    /// By effect: whether a rule need not cover the filter.
    pub accepts_overlap: [bool; 2],
}

impl RuleIndex {
    pub fn new(rules: &Rules) -> Self {
        let choices: Vec<_> = rules.0.iter().map(keys::choices).collect();
        let mut counts: HashMap<Key, usize, FixedState> = HashMap::default();
        for (_, key) in choices.iter().flatten().flatten() {
            *counts.entry(*key).or_default() += 1;
        }
        let mut index = Self { rules: rules.clone(), ..Self::default() };
        let mut shapes = BTreeSet::new();
        for ((position, rule), choices) in (0..).zip(rules.0.iter()).zip(&choices) {
            let rarest = choices.iter().min_by_key(|keys| counts[&keys[0].1]);
            let unconditional = [keys::unconditional(rule)];
            for (shape, key) in rarest.map_or(&unconditional[..], Vec::as_slice) {
                shapes.insert(*shape);
                index.filed.push((*key, position));
                let root = &mut index.roots.entry(*key).or_default()[rule.effect as usize];
                let root = *root.get_or_insert_with(|| index.tries.add_node(position));
                if rule.is_connect() {
                    index.tries.insert(root, [], Entry { position, topic: 0 }, rule.actions);
                }
                for (topic, pattern) in (0..).zip(rule.topics.iter()) {
                    index.tries.insert(root, pattern.steps(), Entry { position, topic }, rule.actions);
                }
            }
        }
        index.tries.merge_wide_levels();
        Self { shapes: shapes.into_iter().collect(), ..index }
    }

    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// See [`Rules::deciding`].
    pub fn deciding(&self, subject: &Subject<'_>, ask: Ask<'_>) -> Option<&Rule> {
        query::deciding(subject, ask, |query| {
            let search = Search {
                conditions: Conditions::of_client(query.names, query.share),
                filter: Some(query.topic),
                actions: EFFECTS.map(|effect| query.actions(effect)),
                accepts_overlap: EFFECTS.map(|effect| query.accepts_overlap(effect)),
            };
            self.first(&search, |_, rule, topics| rule.matches(query, topics)).map(|at| &self.rules.0[at])
        })
    }

    /// Whether a rule allows the client a work queue by its name.
    pub fn names_queue(&self, subject: &Subject<'_>, queue: &str, qos: QoS) -> bool {
        self.deciding(subject, Ask::Subscribe { filter: &format!("$queue/{queue}"), qos })
            .is_some_and(|rule| rule.effect == Effect::Allow && rule.names_prefix("$queue/"))
    }

    /// See [`Rules::admits`].
    pub fn admits(&self, subject: &Subject<'_>) -> bool {
        subject.localized(|subject| {
            let names = Names::of(subject);
            let search = Search {
                conditions: Conditions::of_client(&names, None),
                filter: None,
                actions: [Actions::CONNECT; 2],
                accepts_overlap: [false; 2],
            };
            let first = self.first(&search, |_, rule, _| rule.matches_connect(&names));
            first.is_none_or(|at| self.rules.0[at].effect == Effect::Allow)
        })
    }

    /// The position of the first candidate that `matches`, which gets its position and one of its topics, if it has any.
    pub(super) fn first(
        &self,
        search: &Search<'_>,
        matches: impl Fn(usize, &Rule, &[TopicPattern]) -> bool,
    ) -> Option<usize> {
        let matches = |Entry { position, topic }| {
            #[cfg(test)]
            tests::count_step();
            let rule = &self.rules.0[position as usize];
            let topic = topic as usize;
            matches(position as usize, rule, rule.topics.get(topic..=topic).unwrap_or_default())
        };
        let mut best = u32::MAX;
        search.conditions.for_each_key(&self.shapes, |key| {
            for (effect, root) in self.roots.get(&key).into_iter().flatten().enumerate() {
                let Some(root) = *root else { continue };
                let actions = search.actions[effect];
                let accepts_overlap = search.accepts_overlap[effect];
                Walk { tries: &self.tries, actions, accepts_overlap, matches: &matches, best: &mut best }
                    .descend(root, search.filter);
            }
        });
        (best != u32::MAX).then_some(best as usize)
    }
}
