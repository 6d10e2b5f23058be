//! Finds all members of a payload that a statement names in one walk, and skips the rest.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;

use crate::Value;
use crate::budget::{Budget, Exceeded};
use crate::json::{self, Tree, lenient};
use crate::val::{Step, Val, find};

const VISIT_WORK: usize = 30;

/// What a walk has found. A few values need no memory of their own.
pub type Found<'a> = SmallVec<Val<'a>, 8>;

/// The ways to all members that a statement names.
#[derive(Debug, Default)]
pub struct Members {
    root: Node,
    /// By the number of the member.
    lookups: Box<[Lookup]>,
}

#[derive(Debug)]
struct Lookup {
    way: Box<[Step]>,
    slot: usize,
    /// How many steps lead to what is in the slot.
    walked: usize,
}

/// A value on the way to others, or one that is wanted itself.
#[derive(Debug, Default)]
struct Node {
    is_wanted: bool,
    /// Sorted.
    keys: Vec<(Arc<str>, Node)>,
    /// By position, from 0.
    elements: Vec<(usize, Node)>,
    /// The slots of this node and all below it.
    from: usize,
    to: usize,
}

impl Members {
    /// `ways`: by the number of the member.
    pub fn new(ways: Vec<Box<[Step]>>) -> Self {
        let mut walks: Vec<&[Step]> = ways.iter().map(|way| walkable(way)).collect();
        walks.sort();
        walks.dedup();
        let mut slots = HashMap::new();
        let root = if walks.is_empty() { Node::default() } else { Node::new(&walks, 0, &mut slots) };
        let slot_of = |way: &[Step]| {
            (0..=way.len()).find_map(|walked| slots.get(&way[..walked]).map(|slot| (*slot, walked)))
        };
        let slots: Vec<_> = ways.iter().map(|way| slot_of(way).unwrap_or_default()).collect();
        let lookups = ways.into_iter().zip(slots).map(|(way, (slot, walked))| Lookup { way, slot, walked });
        Self { root, lookups: lookups.collect() }
    }

    /// # Errors
    /// The payload is no JSON, or the budget is exceeded.
    pub fn find<'a>(&self, payload: &'a [u8], budget: &Budget) -> serde_json::Result<Found<'a>> {
        budget.spend(payload.len()).map_err(Error::custom)?;
        let (payload, mark) = (lenient::trim(payload), budget.mark());
        self.walk(payload, budget).or_else(|error| {
            budget.rewind(mark);
            let repaired = lenient::repair(payload, budget).ok_or(error)?;
            let found = self.walk(&repaired, budget)?.into_iter();
            found.map(|value| budget.own(value).map(Val::from).map_err(Error::custom)).collect()
        })
    }

    fn walk<'a>(&self, json: &'a [u8], budget: &Budget) -> serde_json::Result<Found<'a>> {
        let mut found = self.slots(budget).map_err(Error::custom)?;
        json::read_with(Walk { node: &self.root, found: &mut found, budget }, json, budget)?;
        Ok(found)
    }

    /// As [`Self::find`], in a value that was read before.
    pub fn find_in<'a>(&self, value: &Value, budget: &Budget) -> Result<Found<'a>, Exceeded> {
        let mut found = self.slots(budget)?;
        self.root.take(value, &mut found, budget)?;
        Ok(found)
    }

    fn slots<'a>(&self, budget: &Budget) -> Result<Found<'a>, Exceeded> {
        budget.allocate(self.root.to * size_of::<Val<'_>>())?;
        Ok(std::iter::repeat_n(Val::Null, self.root.to).collect())
    }

    /// The way to a member, as it is written after `payload`.
    pub fn name(&self, number: usize) -> String {
        let step = |step: &Step| match step {
            Step::Key(key) => format!(".{key}"),
            Step::Index(index) => format!("[{index}]"),
            Step::Slice(from, to) => format!("[{from}..{to}]"),
        };
        self.lookups[number].way.iter().map(step).collect()
    }

    pub fn get<'a>(&self, number: usize, found: &'a Found<'_>, budget: &Budget) -> Val<'a> {
        let lookup = &self.lookups[number];
        found.get(lookup.slot).map_or(Val::Null, Val::borrow).walk(&lookup.way[lookup.walked..], budget)
    }
}

/// The steps at the start that a walk from front to back can follow.
fn walkable(way: &[Step]) -> &[Step] {
    let is_backward = |step: &Step| !matches!(step, Step::Key(_) | Step::Index(1..));
    &way[..way.iter().position(is_backward).unwrap_or(way.len())]
}

impl Node {
    /// `walks`: sorted, and the same up to `depth`. What is part of another wanted value is taken from there.
    fn new<'w>(walks: &[&'w [Step]], depth: usize, slots: &mut HashMap<&'w [Step], usize>) -> Self {
        let from = slots.len();
        let mut node = Self { from, ..Self::default() };
        if walks[0].len() == depth {
            node.is_wanted = true;
            slots.insert(walks[0], from);
        } else {
            for walks in walks.chunk_by(|one, other| one[depth] == other[depth]) {
                let below = Self::new(walks, depth + 1, slots);
                match &walks[0][depth] {
                    Step::Key(key) => node.keys.push((key.clone(), below)),
                    Step::Index(index) => {
                        node.elements.push((usize::try_from(*index).unwrap_or(1).saturating_sub(1), below));
                    }
                    Step::Slice(..) => {}
                }
            }
        }
        node.to = slots.len();
        node
    }

    fn take(&self, value: &Value, found: &mut [Val<'_>], budget: &Budget) -> Result<(), Exceeded> {
        budget.spend(VISIT_WORK + self.keys.len() + self.elements.len())?;
        match value {
            _ if self.is_wanted => found[self.from] = budget.own(value.into())?.into(),
            Value::Map(members) => {
                for (key, node) in &self.keys {
                    if let Some(at) = find(members, key, budget) {
                        node.take(&members[at].1, found, budget)?;
                    }
                }
            }
            Value::List(values) => {
                for (at, node) in &self.elements {
                    if let Some(value) = values.get(*at) {
                        node.take(value, found, budget)?;
                    }
                }
            }
            Value::Text(text) | Value::Document(text) => self.take_from_text(text, found, budget)?,
            _ => {}
        }
        Ok(())
    }

    fn take_from_text(&self, text: &str, found: &mut [Val<'_>], budget: &Budget) -> Result<(), Exceeded> {
        match json::container(text, budget) {
            Some(value) => self.take(&value, found, budget),
            None => budget.check(),
        }
    }
}

/// Takes one value of the JSON text.
struct Walk<'n, 'f, 'a> {
    node: &'n Node,
    found: &'f mut [Val<'a>],
    budget: &'f Budget,
}

impl<'a> Walk<'_, '_, 'a> {
    fn scalar<E>(mut self, value: Val<'a>) -> Result<(), E> {
        if self.node.is_wanted {
            self.found[self.node.from] = value;
        } else {
            self.forget();
        }
        Ok(())
    }

    /// Looks into a string that is on the way to a member.
    fn nested<E: Error>(mut self, text: &str) -> Result<(), E> {
        self.forget();
        self.node.take_from_text(text, self.found, self.budget).map_err(E::custom)
    }

    /// Of a key that comes twice, the last counts.
    fn forget(&mut self) {
        self.found[self.node.from..self.node.to].fill(Val::Null);
    }
}

impl<'a> DeserializeSeed<'a> for Walk<'_, '_, 'a> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<(), D::Error> {
        self.budget.spend(VISIT_WORK + 4 * (self.node.to - self.node.from)).map_err(Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Walk<'_, '_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.scalar(Val::Null)
    }

    fn visit_bool<E>(self, is: bool) -> Result<(), E> {
        self.scalar(Val::Bool(is))
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.scalar(Val::Int(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.scalar(Val::Int(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        self.scalar(Val::Float(number))
    }

    fn visit_borrowed_str<E: Error>(self, text: &'a str) -> Result<(), E> {
        if self.node.is_wanted { self.scalar(Val::Text(text.into())) } else { self.nested(text) }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        if !self.node.is_wanted {
            return self.nested(text);
        }
        let value = Tree(self.budget).visit_str::<E>(text)?;
        self.scalar(value.into())
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut seq: A) -> Result<(), A::Error> {
        if self.node.is_wanted {
            let value = Tree(self.budget).visit_seq(seq)?;
            return self.scalar(value.into());
        }
        self.forget();
        let mut wanted = self.node.elements.iter().peekable();
        let mut at = 0;
        loop {
            let node = wanted.next_if(|(position, _)| *position == at).map(|(_, node)| node);
            let more = match node {
                Some(node) => seq
                    .next_element_seed(Walk { node, found: &mut *self.found, budget: self.budget })?
                    .is_some(),
                None => seq.next_element::<IgnoredAny>()?.is_some(),
            };
            if !more {
                return Ok(());
            }
            at += 1;
        }
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        if self.node.is_wanted {
            let value = Tree(self.budget).visit_map(map)?;
            return self.scalar(value.into());
        }
        self.forget();
        while let Some(node) = map.next_key_seed(Key(&self.node.keys))? {
            match node {
                Some(node) => {
                    map.next_value_seed(Walk { node, found: &mut *self.found, budget: self.budget })?
                }
                None => map.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(())
    }
}

/// Looks a key up among those that are wanted.
struct Key<'n>(&'n [(Arc<str>, Node)]);

impl<'a, 'n> DeserializeSeed<'a> for Key<'n> {
    type Value = Option<&'n Node>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'n> Visitor<'_> for Key<'n> {
    type Value = Option<&'n Node>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<Self::Value, E> {
        let found = self.0.binary_search_by(|(name, _)| (**name).cmp(key));
        Ok(found.ok().map(|at| &self.0[at].1))
    }
}
