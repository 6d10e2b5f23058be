//! Tries of topic patterns, searched for the earliest rule.

use std::collections::HashMap;
use std::hash::BuildHasher;

use foldhash::fast::FixedState;

use crate::rules::Actions;
use crate::rules::pattern::Step;

/// A longer pattern is filed as if `#` followed this many levels, which bounds memory and recursion.
const DEPTH_MAX: usize = 32;

/// A wildcard visits up to this many children one by one.
const FAN_OUT_MAX: usize = 4;
/// Merging stops once it has multiplied the nodes by this.
const GROWTH_MAX: usize = 4;

pub(super) type NodeId = u32;

/// One topic of one rule.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub position: u32,
    pub topic: u32,
}

/// Entries and children are sorted by position.
#[derive(Clone, Debug)]
struct Node {
    /// The earliest position at or below this node.
    first: u32,
    /// The actions of all rules at or below this node.
    actions: Actions,
    /// Patterns that end here.
    ends: Vec<Entry>,
    /// Patterns that continue with `#`.
    rests: Vec<Entry>,
    variable: Option<NodeId>,
    /// The literal children, each with the hash of its level.
    literals: Vec<(NodeId, u64)>,
    /// The union of the literal children, if there are many.
    merged: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Tries {
    nodes: Vec<Node>,
    /// By parent and hash of the level. A collision merges two siblings, which only adds candidates.
    edges: HashMap<(NodeId, u64), NodeId, FixedState>,
}

fn hash(level: &str) -> u64 {
    FixedState::default().hash_one(level)
}

impl Tries {
    pub fn add_node(&mut self, first: u32) -> NodeId {
        self.nodes.push(Node {
            first,
            actions: Actions::NONE,
            ends: Vec::new(),
            rests: Vec::new(),
            variable: None,
            literals: Vec::new(),
            merged: None,
        });
        (self.nodes.len() - 1) as NodeId
    }

    /// Rules must be inserted in their order.
    pub fn insert<'a>(
        &mut self,
        root: NodeId,
        steps: impl IntoIterator<Item = Step<'a>>,
        entry: Entry,
        actions: Actions,
    ) {
        let mut at = root;
        let mut steps = steps.into_iter().enumerate();
        loop {
            let node = &mut self.nodes[at as usize];
            node.actions = node.actions.and(actions);
            at = match steps.next() {
                None => return node.ends.push(entry),
                Some((DEPTH_MAX, _) | (_, Step::Rest)) => return node.rests.push(entry),
                Some((_, Step::Variable)) => self.child(at, None, entry.position),
                Some((_, Step::Literal(level))) => self.child(at, Some(hash(level)), entry.position),
            };
        }
    }

    /// Finds or adds the child for a literal level, or else the variable one.
    fn child(&mut self, parent: NodeId, level: Option<u64>, first: u32) -> NodeId {
        let new = self.nodes.len() as NodeId;
        let node = &mut self.nodes[parent as usize];
        let child = match level {
            None => *node.variable.get_or_insert(new),
            Some(level) => *self.edges.entry((parent, level)).or_insert_with(|| {
                node.literals.push((new, level));
                new
            }),
        };
        if child == new { self.add_node(first) } else { child }
    }

    /// Call this after the last insertion. It lets `devices/+/x` skip the level that has a child for each device.
    pub fn merge_wide_levels(&mut self) {
        let nodes_max = self.nodes.len() * GROWTH_MAX;
        let mut at = 0;
        while at < self.nodes.len() && self.nodes.len() < nodes_max {
            if self.nodes[at].literals.len() > FAN_OUT_MAX {
                let merged = self.add_node(u32::MAX);
                for (child, _) in self.nodes[at].literals.clone() {
                    self.copy(child, merged);
                }
                self.nodes[at].merged = Some(merged);
                (merged as usize..self.nodes.len()).for_each(|copy| self.sort(copy));
            }
            at += 1;
        }
    }

    fn copy(&mut self, from: NodeId, to: NodeId) {
        let Node { first, actions, ends, rests, variable, literals, merged: _ } =
            self.nodes[from as usize].clone();
        let node = &mut self.nodes[to as usize];
        (node.first, node.actions) = (node.first.min(first), node.actions.and(actions));
        node.ends.extend(ends);
        node.rests.extend(rests);
        let literals = literals.into_iter().map(|(child, level)| (child, Some(level)));
        for (child, level) in literals.chain(variable.map(|child| (child, None))) {
            let copy = self.child(to, level, u32::MAX);
            self.copy(child, copy);
        }
    }

    fn sort(&mut self, at: usize) {
        let mut literals = std::mem::take(&mut self.nodes[at].literals);
        literals.sort_by_key(|(child, _)| self.nodes[*child as usize].first);
        let node = &mut self.nodes[at];
        node.literals = literals;
        node.ends.sort_by_key(|entry| entry.position);
        node.rests.sort_by_key(|entry| entry.position);
    }
}

/// A search of one trie.
pub(super) struct Walk<'a, M> {
    pub tries: &'a Tries,
    pub actions: Actions,
    /// Whether a wildcard in the filter also leads to the patterns that it merely overlaps.
    pub accepts_overlap: bool,
    pub matches: &'a M,
    /// The earliest match so far.
    pub best: &'a mut u32,
}

impl<M: Fn(Entry) -> bool> Walk<'_, M> {
    /// `filter`: the levels that remain.
    pub fn descend(&mut self, at: NodeId, filter: Option<&str>) {
        #[cfg(test)]
        super::tests::count_step();
        let tries = self.tries;
        let node = &tries.nodes[at as usize];
        if node.first >= *self.best || !node.actions.has(self.actions) {
            return;
        }
        self.try_entries(&node.rests);
        let Some(filter) = filter else { return self.try_entries(&node.ends) };
        let (level, mut below) =
            filter.split_once('/').map_or((filter, None), |(level, rest)| (level, Some(rest)));
        if self.accepts_overlap && matches!(level, "+" | "#") {
            if level == "#" {
                // `a/#` matches `a` too.
                self.try_entries(&node.ends);
                below = Some(level);
            }
            let unmerged =
                node.literals.iter().map(|(child, _)| *child).take_while(|_| node.merged.is_none());
            for child in node.merged.into_iter().chain(unmerged) {
                if tries.nodes[child as usize].first >= *self.best {
                    break;
                }
                self.descend(child, below);
            }
        } else if !node.literals.is_empty()
            && let Some(&child) = tries.edges.get(&(at, hash(level)))
        {
            self.descend(child, below);
        }
        if let Some(child) = node.variable {
            self.descend(child, below);
        }
    }

    fn try_entries(&mut self, entries: &[Entry]) {
        let mut earlier = entries.iter().take_while(|entry| entry.position < *self.best);
        if let Some(entry) = earlier.find(|entry| (self.matches)(**entry)) {
            *self.best = entry.position;
        }
    }
}
