//! Subscriptions that a remote session retains from earlier definitions of its flow.

use std::collections::BTreeSet;

/// How many leading levels of a stray topic are also tried as `+`. Each doubles the number of candidates.
const WILDCARD_LEVELS_MAX: usize = 5;
/// AWS IoT Core closes the connection at a filter with more levels.
const LEVELS_MAX: usize = 8;
/// Bounds memory and traffic if stray messages continue, as they do for a subscription that the broker imposes.
const CANDIDATE_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub struct ObsoleteFilters {
    /// The filters to unsubscribe from.
    pub pending: BTreeSet<Box<str>>,
    /// The latest topic that arrived although no filter of the flow matches it.
    stray: Option<Box<str>>,
    tried: BTreeSet<Box<str>>,
    tried_bytes: usize,
}

impl ObsoleteFilters {
    pub fn note_stray(&mut self, topic: &str) {
        // Discovery subscribes to a `$SYS` topic, and leading wildcards do not match those.
        if !topic.starts_with('$') && !self.tried.contains(topic) {
            self.stray = Some(topic.into());
        }
    }

    /// Adds the filters that could have delivered the stray topic. The flow wants none of them, or the topic would not
    /// be stray. The alternative, a clean start, would discard the queued messages.
    pub fn add_candidates(&mut self) {
        let Some(topic) = self.stray.take() else { return };
        for filter in matching_filters(&topic) {
            if self.tried_bytes + filter.len() <= CANDIDATE_BYTES_MAX && self.tried.insert(filter.clone()) {
                self.tried_bytes += filter.len();
                self.pending.insert(filter);
            }
        }
    }
}

fn matching_filters(topic: &str) -> Vec<Box<str>> {
    let mut filters = vec![topic.into(), "#".into()];
    let mut prefixes = vec![Vec::new()];
    for (depth, level) in topic.split('/').enumerate() {
        if depth == LEVELS_MAX {
            return filters;
        }
        let choices = if depth < WILDCARD_LEVELS_MAX { &[level, "+"][..] } else { &[level] };
        prefixes = prefixes
            .iter()
            .flat_map(|prefix| choices.iter().map(move |choice| [&prefix[..], &[*choice]].concat()))
            .collect();
        if depth + 1 < LEVELS_MAX {
            filters.extend(prefixes.iter().map(|prefix| format!("{}/#", prefix.join("/")).into()));
        }
    }
    filters.extend(prefixes.iter().map(|prefix| prefix.join("/").into()));
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_candidate_matches_the_stray_topic() {
        for topic in ["a", "/", "a//b", "a/b/c/d/e/f/g/h", "a/b/c/d/e/f/g/h/i/j"] {
            for filter in matching_filters(topic) {
                assert!(::mqtt::topic::matches(&filter, topic), "{filter} {topic}");
            }
        }
        assert_eq!(BTreeSet::from_iter(matching_filters("a/b")).len(), 11);
    }
}
