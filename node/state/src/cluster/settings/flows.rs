//! The definitions of flows: text under a name. Only the crates above know what it says.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::cow::CowMap;
use crate::limits::{FLOW_BYTES_MAX, FLOWS_BYTES_MAX, FLOWS_MAX};
use crate::outcome::Unchanged;

/// The memory of a flow besides its name and text.
const FLOW_BYTES: usize = 1 << 10;
/// What every node takes to run a flow, outside the state: a fixed part, and its plan per byte of text.
const RUNNING_BYTES: usize = 8 << 10;
const PLAN_BYTES_PER_BYTE: usize = 20;

/// A flow as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    pub text: Arc<str>,
    /// That of all flows when this one was set.
    pub revision: u64,
    /// Distinguishes this flow from removed ones of the same name: the revision at which it was added, or 0 if that was
    /// before [`V0_4`](crate::release::V0_4).
    #[serde(skip)]
    pub id: u64,
}

impl Flow {
    /// A search rather than a parse, so that the state depends on no release of the language. A false positive only has
    /// births recorded in vain.
    pub(crate) fn decodes_sparkplug(&self) -> bool {
        self.text.to_ascii_lowercase().contains("sparkplug_decode")
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Flows {
    all: CowMap<Flow>,
    /// Bytes of names and texts.
    bytes: usize,
    /// How many of them [decode Sparkplug](Flow::decodes_sparkplug).
    sparkplug_flows: usize,
    /// How often flows have been changed. It never decreases, so no two texts of a name have the same revision.
    revision: u64,
}

/// The memory of a flow's definition, its empty queue and its plan.
pub(crate) fn flow_cost(name: &str, text: &str) -> usize {
    FLOW_BYTES + RUNNING_BYTES + (1 + PLAN_BYTES_PER_BYTE) * size(name, text)
}

fn size(name: &str, text: &str) -> usize {
    name.len() + text.len()
}

impl Flows {
    /// Returns whether anything is different now.
    pub(crate) fn set(
        &mut self,
        name: &Arc<str>,
        text: &Arc<str>,
        expected: Option<u64>,
    ) -> Result<bool, Unchanged> {
        let before = self.all.get(name);
        match (before, expected) {
            (Some(_), Some(0)) => return Err(Unchanged::Exists),
            (None, Some(1..)) => return Err(Unchanged::NotFound),
            (Some(flow), Some(expected)) if flow.revision != expected => return Err(Unchanged::Conflict),
            (Some(flow), _) if flow.text == *text => return Ok(false),
            _ => {}
        }
        let replaced = before.map_or(0, |flow| size(name, &flow.text));
        let is_full = before.is_none() && self.all.len() >= FLOWS_MAX;
        if is_full
            || text.len() > FLOW_BYTES_MAX
            || self.bytes - replaced + size(name, text) > FLOWS_BYTES_MAX
        {
            return Err(Unchanged::Full);
        }
        let id = before.map_or(0, |flow| flow.id);
        self.revision += 1;
        self.put(Arc::clone(name), Flow { text: Arc::clone(text), revision: self.revision, id });
        Ok(true)
    }

    /// Sets the [ID](Flow::id) of a flow that was just added.
    pub(super) fn assign_id(&mut self, name: &Arc<str>) {
        if let Some(flow) = self.all.get(name).cloned() {
            self.put(Arc::clone(name), Flow { id: flow.revision, ..flow });
        }
    }

    pub(crate) fn remove(&mut self, name: &str) -> Result<(), Unchanged> {
        let removed = self.all.remove(name).ok_or(Unchanged::NotFound)?;
        self.bytes -= size(name, &removed.text);
        self.sparkplug_flows -= usize::from(removed.decodes_sparkplug());
        self.revision += 1;
        Ok(())
    }

    /// Stores a flow as it is.
    pub(crate) fn put(&mut self, name: Arc<str>, flow: Flow) {
        self.bytes += size(&name, &flow.text);
        self.sparkplug_flows += usize::from(flow.decodes_sparkplug());
        if let Some(replaced) = self.all.insert(Arc::clone(&name), flow) {
            self.bytes -= size(&name, &replaced.text);
            self.sparkplug_flows -= usize::from(replaced.decodes_sparkplug());
        }
    }

    #[inline]
    pub(crate) fn any_decodes_sparkplug(&self) -> bool {
        self.sparkplug_flows > 0
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.all.len() * FLOW_BYTES + self.bytes
    }

    /// The rest of the sum of [`flow_cost`].
    pub(crate) fn running_bytes(&self) -> usize {
        self.all.len() * RUNNING_BYTES + PLAN_BYTES_PER_BYTE * self.bytes
    }

    /// Makes nodes reload their flows.
    pub(crate) fn advance_revision(&mut self) {
        self.revision += 1;
    }

    pub(crate) fn restore_revision(&mut self, revision: u64) {
        self.revision = revision;
    }

    pub(crate) fn all(&self) -> &CowMap<Flow> {
        &self.all
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(length: usize) -> Arc<str> {
        "x".repeat(length).into()
    }

    #[test]
    fn a_flow_is_set_only_at_the_expected_revision() {
        let mut flows = Flows::default();
        let mut set = |name: &str, text: &str, expected| flows.set(&name.into(), &text.into(), expected);
        for (name, text, expected, result) in [
            ("a", "1", Some(1), Err(Unchanged::NotFound)),
            ("a", "1", Some(0), Ok(true)),
            ("a", "2", Some(0), Err(Unchanged::Exists)),
            ("a", "1", None, Ok(false)),
            ("b", "1", None, Ok(true)),
            ("a", "2", Some(2), Err(Unchanged::Conflict)),
            ("a", "2", Some(1), Ok(true)),
            ("a", "3", Some(1), Err(Unchanged::Conflict)),
        ] {
            assert_eq!(set(name, text, expected), result, "{name} {text} {expected:?}");
        }
        assert_eq!((flows.revision(), flows.all().get("a").map(|flow| flow.revision)), (3, Some(3)));
        assert_eq!(flows.remove("a"), Ok(()));
        assert_eq!(flows.remove("a"), Err(Unchanged::NotFound));
        assert_eq!(flows.set(&"a".into(), &"2".into(), Some(0)), Ok(true));
        assert_eq!(flows.all().get("a").map(|flow| flow.revision), Some(5), "one of its own again");
    }

    #[test]
    fn flows_have_a_bound_in_number_and_in_bytes() {
        let mut flows = Flows::default();
        assert_eq!(flows.set(&"a".into(), &text(FLOW_BYTES_MAX + 1), None), Err(Unchanged::Full));
        let many = FLOWS_BYTES_MAX / (FLOW_BYTES_MAX + 4);
        for i in 0..many {
            assert_eq!(flows.set(&format!("{i:04}").into(), &text(FLOW_BYTES_MAX), None), Ok(true), "{i}");
        }
        assert_eq!(flows.set(&"last".into(), &text(FLOW_BYTES_MAX), None), Err(Unchanged::Full));
        assert_eq!(flows.set(&"0000".into(), &text(FLOW_BYTES_MAX - 1), None), Ok(true), "it replaces one");
        for i in 0..many {
            assert_eq!(flows.remove(&format!("{i:04}")), Ok(()));
        }
        assert_eq!(flows.bytes, 0);
        for i in 0..FLOWS_MAX {
            assert_eq!(flows.set(&i.to_string().into(), &text(1), None), Ok(true), "{i}");
        }
        assert_eq!(flows.set(&"last".into(), &text(1), None), Err(Unchanged::Full));
        assert_eq!(flows.set(&"0".into(), &text(2), None), Ok(true));
    }
}
