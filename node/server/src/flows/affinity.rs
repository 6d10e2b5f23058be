//! Flows that share a connection must have the same reader. Such a group follows the placement of its *anchor*: the flow
//! whose name sorts first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The flows of each affinity.
#[derive(Default)]
pub(super) struct AffinityGroups(BTreeMap<String, BTreeSet<Arc<str>>>);

impl AffinityGroups {
    /// Moves a flow between groups; `None` is no group.
    pub fn update(&mut self, flow: &str, old: Option<&str>, new: Option<&str>) {
        if let Some(old) = old
            && let Some(group) = self.0.get_mut(old)
        {
            group.remove(flow);
            if group.is_empty() {
                self.0.remove(old);
            }
        }
        if let Some(new) = new {
            self.0.entry(new.to_owned()).or_default().insert(flow.into());
        }
    }

    pub fn anchor(&self, affinity: &str) -> Option<Arc<str>> {
        self.0.get(affinity)?.first().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_anchor_is_the_first_flow_that_is_still_in_the_group() {
        let mut groups = AffinityGroups::default();
        for (flow, old, new, anchor) in [
            ("up", None, Some("site"), Some("up")),
            ("down", None, Some("site"), Some("down")),
            ("down", Some("site"), Some("site"), Some("down")),
            ("down", Some("site"), Some("other"), Some("up")),
            ("up", Some("site"), None, None),
        ] {
            groups.update(flow, old, new);
            assert_eq!(groups.anchor("site").as_deref(), anchor, "{flow} {old:?} {new:?}");
        }
    }
}
