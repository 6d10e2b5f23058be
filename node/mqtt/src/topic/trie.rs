//! Filters with wildcards, in a trie.
//!
//! Most filters soon diverge from all others, as `devices/ID/config/#` does at its second level. The rest of such a filter
//! is a *tail*: one table entry that is matched against its text, instead of a node per level.

use std::borrow::Borrow;
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use smallvec::SmallVec;
use util::heap;
use util::linear::{Position, Table};

const ROOT: u32 = 0;
/// No node.
const NONE: u32 = u32::MAX;
/// With fewer nodes it is not worth renumbering them.
const COMPACT_FROM: usize = 64;
/// Comparing this much text counts as a step of a search.
const BYTES_PER_STEP: usize = 256;

#[derive(Debug)]
struct Node<V, F> {
    /// The filter that ends here.
    value: Option<(F, V)>,
    /// The filter that ends with `#` below this node.
    rest: Option<(F, V)>,
    /// The child for `+`.
    plus: u32,
    /// The number of edges from here, `+` aside.
    edges: u32,
    tails: u32,
}

impl<V, F> Node<V, F> {
    fn new() -> Self {
        Self { value: None, rest: None, plus: NONE, edges: 0, tails: 0 }
    }

    fn has_children(&self) -> bool {
        self.plus != NONE || self.edges > 0 || self.tails > 0
    }

    fn slot(&mut self, is_rest: bool) -> &mut Option<(F, V)> {
        if is_rest { &mut self.rest } else { &mut self.value }
    }
}

#[derive(Debug)]
struct Edge {
    parent: u32,
    child: u32,
    word: Box<str>,
}

/// The only filter that continues from `parent` with its word. The parent has no edge with that word.
#[derive(Debug)]
struct Tail<V, F> {
    parent: u32,
    /// Where the word begins in the filter.
    start: u32,
    filter: F,
    value: V,
}

impl<V, F: Borrow<str>> Tail<V, F> {
    fn text(&self) -> &str {
        &self.filter.borrow()[self.start as usize..]
    }

    #[inline(always)]
    fn has_word(&self, word: &str) -> bool {
        matches!(self.bytes().strip_prefix(word.as_bytes()), Some([] | [b'/', ..]))
    }

    /// As [`Self::text`], without the check for a character boundary.
    fn bytes(&self) -> &[u8] {
        &self.filter.borrow().as_bytes()[self.start as usize..]
    }
}

/// A non-wildcard level of a filter or a topic. A search may try it at many nodes, so it is hashed once.
#[derive(Clone, Copy)]
struct Word<'a> {
    text: &'a str,
    hash: u64,
}

/// Where a filter is.
enum Place {
    Node { at: u32, is_rest: bool },
    Tail(Position),
}

#[derive(Debug)]
pub(super) struct Trie<V, F> {
    nodes: Vec<Node<V, F>>,
    free_nodes: Vec<u32>,
    edges: Table<Edge>,
    tails: Table<Tail<V, F>>,
    hasher: RandomState,
    /// What the words of edges and the filters allocate.
    text_bytes: usize,
    len: usize,
}

/// The levels of a filter up to its `#`.
fn significant(filter: &str) -> impl Iterator<Item = &str> {
    let mut is_over = false;
    filter.split('/').take_while(move |level| !std::mem::replace(&mut is_over, *level == "#"))
}

fn first_level(text: &str) -> &str {
    text.split_once('/').map_or(text, |(first, _)| first)
}

impl<V, F> Trie<V, F> {
    pub(super) fn new() -> Self {
        Self {
            nodes: Vec::new(),
            free_nodes: Vec::new(),
            edges: Table::default(),
            tails: Table::default(),
            hasher: RandomState::default(),
            text_bytes: 0,
            len: 0,
        }
    }
}

impl<V, F: Borrow<str>> Trie<V, F> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.nodes.len() * size_of::<Node<V, F>>()
            + heap::table::<Edge>(self.edges.len())
            + heap::table::<Tail<V, F>>(self.tails.len())
            + self.text_bytes
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        let of_nodes = self.nodes.iter().flat_map(|node| node.value.iter().chain(&node.rest));
        of_nodes.map(|(_, value)| value).chain(self.tails.iter().map(|tail| &tail.value))
    }

    pub(super) fn get(&self, filter: &str) -> Option<(&F, &V)> {
        match self.find(filter, |_, _| {})? {
            Place::Node { at, is_rest } => {
                let node = &self.nodes[at as usize];
                (if is_rest { &node.rest } else { &node.value })
                    .as_ref()
                    .map(|(filter, value)| (filter, value))
            }
            Place::Tail(position) => {
                let tail = self.tails.at(position);
                Some((&tail.filter, &tail.value))
            }
        }
    }

    pub(super) fn get_mut(&mut self, filter: &str) -> Option<&mut V> {
        match self.find(filter, |_, _| {})? {
            Place::Node { at, is_rest } => {
                self.nodes[at as usize].slot(is_rest).as_mut().map(|(_, value)| value)
            }
            Place::Tail(position) => Some(&mut self.tails.at_mut(position).value),
        }
    }

    /// Calls `descend(parent, level)` for each edge followed.
    fn find<'f>(&self, filter: &'f str, mut descend: impl FnMut(u32, &'f str)) -> Option<Place> {
        if self.nodes.is_empty() {
            return None;
        }
        let mut at = ROOT;
        for level in filter.split('/') {
            let child = match level {
                "#" => return Some(Place::Node { at, is_rest: true }),
                "+" => self.nodes[at as usize].plus,
                text => {
                    let word = self.word(text);
                    if let Some(position) = self.tail(at, word) {
                        return self.is_tail_of(position, filter).then_some(Place::Tail(position));
                    }
                    self.child(at, word)
                }
            };
            if child == NONE {
                return None;
            }
            descend(at, level);
            at = child;
        }
        Some(Place::Node { at, is_rest: false })
    }

    /// Prefetches where each filter would become a tail.
    pub(super) fn prefetch(&self, filters: &[&str]) {
        let tail_key = |filter: &&str| {
            let mut at = ROOT;
            for level in filter.split('/') {
                let (node, word) = (self.nodes.get(at as usize)?, self.word(level));
                let child = if level == "+" { node.plus } else { self.child(at, word) };
                if child == NONE {
                    return Some((&self.tails, self.key(at, word)));
                }
                at = child;
            }
            None
        };
        Table::prefetch(filters.iter().filter_map(tail_key), |tail| tail.parent as usize);
    }

    fn is_tail_of(&self, position: Position, filter: &str) -> bool {
        let other = self.tails.at(position).filter.borrow();
        other == filter || significant(other).eq(significant(filter))
    }

    #[inline]
    fn word<'a>(&self, text: &'a str) -> Word<'a> {
        Word { text, hash: self.hasher.hash_one(text) }
    }

    #[inline]
    fn key(&self, parent: u32, word: Word<'_>) -> u64 {
        self.hasher.hash_one((parent, word.hash))
    }

    #[inline(always)]
    fn edge(&self, parent: u32, word: Word<'_>) -> Option<Position> {
        if self.nodes[parent as usize].edges == 0 {
            return None;
        }
        self.edges.position(self.key(parent, word), |edge| edge.parent == parent && *edge.word == *word.text)
    }

    #[inline(always)]
    fn child(&self, parent: u32, word: Word<'_>) -> u32 {
        self.edge(parent, word).map_or(NONE, |position| self.edges.at(position).child)
    }

    #[inline(always)]
    fn tail(&self, parent: u32, word: Word<'_>) -> Option<Position> {
        if self.nodes[parent as usize].tails == 0 {
            return None;
        }
        self.tails.position(self.key(parent, word), |tail| tail.parent == parent && tail.has_word(word.text))
    }

    pub(super) fn entry(&mut self, filter: &str, make: impl FnOnce() -> (F, V)) -> (&F, &mut V) {
        if self.nodes.is_empty() {
            self.nodes.push(Node::new());
        }
        let (mut at, mut start, mut is_rest) = (ROOT, 0, false);
        // Set once the filter is known to differ from the tail, to avoid comparing them again.
        let mut is_new = false;
        for level in filter.split('/') {
            at = match level {
                "#" => {
                    is_rest = true;
                    break;
                }
                "+" => self.plus_or_insert(at),
                text => {
                    let word = self.word(text);
                    match (self.child(at, word), self.tail(at, word)) {
                        (NONE, None) => {
                            self.count_in(filter);
                            let tail = self.add_tail(at, word, start, make());
                            return (&tail.filter, &mut tail.value);
                        }
                        (NONE, Some(position)) if !is_new && self.is_tail_of(position, filter) => {
                            let tail = self.tails.at_mut(position);
                            return (&tail.filter, &mut tail.value);
                        }
                        (NONE, Some(position)) => {
                            is_new = true;
                            self.expand(position, word)
                        }
                        (child, _) => child,
                    }
                }
            };
            start += level.len() + 1;
        }
        if self.nodes[at as usize].slot(is_rest).is_none() {
            self.count_in(filter);
        }
        let (filter, value) = self.nodes[at as usize].slot(is_rest).get_or_insert_with(make);
        (filter, value)
    }

    fn count_in(&mut self, filter: &str) {
        self.len += 1;
        self.text_bytes += heap::arc(filter.len());
    }

    fn new_node(&mut self) -> u32 {
        self.free_nodes.pop().unwrap_or_else(|| {
            self.nodes.push(Node::new());
            (self.nodes.len() - 1) as u32
        })
    }

    fn plus_or_insert(&mut self, at: u32) -> u32 {
        if self.nodes[at as usize].plus == NONE {
            self.nodes[at as usize].plus = self.new_node();
        }
        self.nodes[at as usize].plus
    }

    fn add_tail(
        &mut self,
        parent: u32,
        word: Word<'_>,
        start: usize,
        (filter, value): (F, V),
    ) -> &mut Tail<V, F> {
        self.nodes[parent as usize].tails += 1;
        self.tails.insert(self.key(parent, word), Tail { parent, start: start as u32, filter, value })
    }

    /// Gives the first `word` of a tail a node, because another filter has it too. Returns that node.
    fn expand(&mut self, position: Position, word: Word<'_>) -> u32 {
        let Tail { parent, start, filter, value } = self.tails.remove_at(position);
        let child = self.new_node();
        self.nodes[parent as usize].tails -= 1;
        self.nodes[parent as usize].edges += 1;
        self.edges.insert(self.key(parent, word), Edge { parent, child, word: word.text.into() });
        self.text_bytes += heap::block(word.text.len());

        let (mut at, mut start) = (child, start as usize + word.text.len() + 1);
        loop {
            match filter.borrow().get(start..).map(first_level) {
                Some("+") => (at, start) = (self.plus_or_insert(at), start + 2),
                level @ (None | Some("#")) => {
                    let is_rest = level.is_some();
                    *self.nodes[at as usize].slot(is_rest) = Some((filter, value));
                    return child;
                }
                Some(text) => {
                    // Only the hash is needed, and the text moves.
                    let word = Word { text: "", hash: self.word(text).hash };
                    self.add_tail(at, word, start, (filter, value));
                    return child;
                }
            }
        }
    }

    /// Branches are not recompressed. Owners are charged for a node per level anyway.
    pub(super) fn remove(&mut self, filter: &str) -> Option<V> {
        let mut path: SmallVec<(u32, &str), 16> = SmallVec::new();
        let (mut at, (text, value)) = match self.find(filter, |node, level| path.push((node, level)))? {
            Place::Node { at, is_rest } => (at, self.nodes[at as usize].slot(is_rest).take()?),
            Place::Tail(position) => {
                let Tail { parent, filter, value, .. } = self.tails.remove_at(position);
                self.nodes[parent as usize].tails -= 1;
                (parent, (filter, value))
            }
        };
        self.len -= 1;
        self.text_bytes -= heap::arc(text.borrow().len());

        // Free the nodes of the filter from its end, up to the first that is still in use.
        while let Some((parent, level)) = path.pop() {
            let node = &self.nodes[at as usize];
            if node.value.is_some() || node.rest.is_some() || node.has_children() {
                break;
            }
            self.free_nodes.push(at);
            if level == "+" {
                self.nodes[parent as usize].plus = NONE;
            } else if let Some(position) = self.edge(parent, self.word(level)) {
                self.edges.remove_at(position);
                self.text_bytes -= heap::block(level.len());
                self.nodes[parent as usize].edges -= 1;
            }
            at = parent;
        }
        self.give_back();
        Some(value)
    }

    fn give_back(&mut self) {
        // Renumbering rehashes the tails and the text too, so enough removals must have paid for that.
        let in_use =
            self.nodes.len() - self.free_nodes.len() + self.tails.len() + self.text_bytes / BYTES_PER_STEP;
        if self.len == 0 {
            *self = Self::new();
        } else if self.nodes.len() > COMPACT_FROM && self.free_nodes.len() > 3 * in_use {
            self.renumber();
        }
    }

    /// Removes the free nodes.
    fn renumber(&mut self) {
        let mut free = vec![false; self.nodes.len()];
        for id in std::mem::take(&mut self.free_nodes) {
            free[id as usize] = true;
        }
        let mut new_ids = vec![NONE; self.nodes.len()];
        let mut kept = Vec::with_capacity(self.nodes.len() / 4);
        for (old, node) in std::mem::take(&mut self.nodes).into_iter().enumerate() {
            if !free[old] {
                new_ids[old] = kept.len() as u32;
                kept.push(node);
            }
        }
        kept.shrink_to_fit();
        for node in kept.iter_mut().filter(|n| n.plus != NONE) {
            node.plus = new_ids[node.plus as usize];
        }
        self.nodes = kept;
        for Edge { parent, child, word } in std::mem::take(&mut self.edges).into_entries() {
            let (parent, child) = (new_ids[parent as usize], new_ids[child as usize]);
            self.edges.insert(self.key(parent, self.word(&word)), Edge { parent, child, word });
        }
        for tail in std::mem::take(&mut self.tails).into_entries() {
            let parent = new_ids[tail.parent as usize];
            self.tails.insert(self.key(parent, self.word(first_level(tail.text()))), Tail { parent, ..tail });
        }
    }

    /// Visits `#` first, then the topic's word, then `+`, whether a filter has nodes or is a tail. Returns the steps taken.
    pub(super) fn matches<'a>(&'a self, topic: &str, mut f: impl FnMut(&'a F, &'a V)) -> usize {
        if self.nodes.is_empty() {
            return 0;
        }
        let mut steps = 0;
        let mut words = Words { known: SmallVec::new(), rest: Some(topic), hasher: &self.hasher };
        // A leading wildcard does not match topics that begin with `$` [MQTT-4.7.2-1].
        let hidden = topic.starts_with('$');
        let mut branches: SmallVec<(u32, usize), 32> = SmallVec::new();
        let mut next = Some((ROOT, 0));
        while let Some((at, level)) = next.take().or_else(|| branches.pop()) {
            steps += 1;
            let node = &self.nodes[at as usize];
            let wild = !(hidden && at == ROOT);
            if let Some((filter, value)) = node.rest.as_ref().filter(|_| wild) {
                f(filter, value);
            }
            if node.value.is_none() && !node.has_children() {
                continue;
            }
            let Some(word) = words.at(level) else {
                if let Some((filter, value)) = &node.value {
                    f(filter, value);
                }
                continue;
            };
            let child = self.child(at, word);
            if child != NONE {
                steps += word.text.len() / BYTES_PER_STEP;
                next = Some((child, level + 1));
            } else if let Some(tail) = self.tail(at, word).map(|position| self.tails.at(position))
                && words.match_tail(tail.bytes(), word, level, &mut steps)
            {
                f(&tail.filter, &tail.value);
            }
            if node.plus != NONE && wild {
                let plus = (node.plus, level + 1);
                match next {
                    None => next = Some(plus),
                    Some(_) => branches.push(plus),
                }
            }
        }
        steps
    }
}

/// The levels of a topic. They are split off when they are needed, because the first one ends most searches.
struct Words<'t> {
    known: SmallVec<Word<'t>, 16>,
    rest: Option<&'t str>,
    hasher: &'t RandomState,
}

impl<'t> Words<'t> {
    /// `None`: the topic has fewer levels.
    #[inline(always)]
    fn at(&mut self, level: usize) -> Option<Word<'t>> {
        while level >= self.known.len() {
            let rest = self.rest?;
            let end = rest.bytes().position(|byte| byte == b'/');
            let text = &rest[..end.unwrap_or(rest.len())];
            self.known.push(Word { text, hash: self.hasher.hash_one(text) });
            self.rest = end.map(|end| &rest[end + 1..]);
        }
        Some(self.known[level])
    }

    /// Whether the topic from `level` on matches a tail that is known to begin with `first`, its word at that level. Reads
    /// no further than the first difference.
    #[inline]
    fn match_tail(&mut self, tail: &[u8], first: Word<'_>, mut level: usize, steps: &mut usize) -> bool {
        *steps += 1 + first.text.len() / BYTES_PER_STEP;
        let mut rest = &tail[first.text.len()..];
        loop {
            level += 1;
            let [b'/', tail @ ..] = rest else { return rest.is_empty() && self.at(level).is_none() };
            *steps += 1;
            if let b"#" | [b'#', b'/', ..] = tail {
                return true;
            }
            let Some(word) = self.at(level) else { return false };
            *steps += word.text.len().min(tail.len()) / BYTES_PER_STEP;
            match tail.strip_prefix(b"+").or_else(|| tail.strip_prefix(word.text.as_bytes())) {
                Some(after) => rest = after,
                None => return false,
            }
        }
    }
}
