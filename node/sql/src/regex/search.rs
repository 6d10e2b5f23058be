//! Runs a program over a text.

use std::ops::Range;

use super::{Op, Regex};
use crate::budget::{Budget, Exceeded};

const STEP_WORK: usize = 10;
/// A capture slot of a group that has not matched.
const UNSET: u32 = u32::MAX;

/// Iterates over the leftmost-first, non-overlapping matches in a text.
pub struct Search<'a> {
    regex: &'a Regex,
    text: &'a str,
    budget: &'a Budget,
    /// A bit for each position and split. A split that was reached before has failed, or is still on the stack.
    visited: Vec<u64>,
    stack: Vec<Undo>,
    slots: Vec<u32>,
    last_end: Option<usize>,
}

enum Undo {
    Branch { op: u32, at: u32 },
    Slot { slot: u32, old: u32 },
}

impl<'a> Search<'a> {
    pub fn new(regex: &'a Regex, text: &'a str, budget: &'a Budget) -> Result<Self, Exceeded> {
        if text.len() >= UNSET as usize {
            return Err(Exceeded::Memory);
        }
        budget.allocate(2 * regex.groups * size_of::<u32>())?;
        let slots = vec![UNSET; 2 * regex.groups];
        Ok(Self { regex, text, budget, visited: Vec::new(), stack: Vec::new(), slots, last_end: None })
    }

    /// The next match. An empty match directly after the previous match is skipped.
    pub fn next_match(&mut self) -> Result<Option<Range<usize>>, Exceeded> {
        for start in self.last_end.unwrap_or(0)..=self.text.len() {
            if !self.text.is_char_boundary(start) {
                continue;
            }
            let Some(end) = self.match_at(start)? else { continue };
            self.forget(end)?;
            if self.last_end != Some(end) {
                self.last_end = Some(end);
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// A group of the latest match; empty if it did not participate.
    pub fn group(&self, number: usize) -> &'a str {
        let slot = |at: usize| self.slots.get(at).map(|position| *position as usize);
        let found = || self.text.get(slot(number.checked_mul(2)?)?..slot(2 * number + 1)?);
        found().unwrap_or_default()
    }

    /// The end of the preferred match that begins at `start`.
    fn match_at(&mut self, start: usize) -> Result<Option<usize>, Exceeded> {
        // Only a match leaves slots set: a failed attempt undoes its own.
        if self.slots[1] != UNSET {
            self.budget.spend(self.slots.len())?;
            self.slots.fill(UNSET);
            self.stack.clear();
        }
        let (mut op, mut at) = (0, start);
        loop {
            if let Some(end) = self.follow(op, at)? {
                return Ok(Some(end));
            }
            (op, at) = loop {
                match self.stack.pop() {
                    Some(Undo::Branch { op, at }) => break (op, at as usize),
                    Some(Undo::Slot { slot, old }) => self.slots[slot as usize] = old,
                    None => return Ok(None),
                }
            };
        }
    }

    /// Follows the preferred path until it fails or matches.
    fn follow(&mut self, mut op: u32, mut at: usize) -> Result<Option<usize>, Exceeded> {
        let (regex, text) = (self.regex, self.text);
        loop {
            self.budget.spend(STEP_WORK)?;
            let mut jump = 1;
            match regex.program[op as usize] {
                Op::Char(wanted) => match text[at..].chars().next() {
                    Some(char) if char == wanted => at += char.len_utf8(),
                    _ => return Ok(None),
                },
                Op::Class(class) => match text[at..].chars().next() {
                    Some(char) if regex.classes[class as usize].contains(char) => at += char.len_utf8(),
                    _ => return Ok(None),
                },
                Op::Look(look) if look.holds(text.as_bytes(), at) => {}
                Op::Look(_) => return Ok(None),
                Op::Save(slot) => {
                    let old = std::mem::replace(&mut self.slots[slot as usize], at as u32);
                    self.budget.push(&mut self.stack, Undo::Slot { slot, old })?;
                }
                Op::Jump(by) => jump = by,
                Op::Split { first, second, id } => {
                    if !self.visit(at, id)? {
                        return Ok(None);
                    }
                    let branch = Undo::Branch { op: op.wrapping_add_signed(second), at: at as u32 };
                    self.budget.push(&mut self.stack, branch)?;
                    jump = first;
                }
                Op::Match => return Ok(Some(at)),
            }
            op = op.wrapping_add_signed(jump);
        }
    }

    /// Returns whether this is the first visit.
    fn visit(&mut self, at: usize, split: u32) -> Result<bool, Exceeded> {
        let bit = at.checked_mul(self.regex.splits).ok_or(Exceeded::Memory)? + split as usize;
        let (word, mask) = (bit / 64, 1 << (bit % 64));
        if let Some(beyond) = word.checked_sub(self.visited.len()) {
            self.budget.reserve(&mut self.visited, beyond + 1)?;
            self.budget.spend(beyond)?;
            self.visited.resize(word + 1, 0);
        }
        let is_first = self.visited[word] & mask == 0;
        self.visited[word] |= mask;
        Ok(is_first)
    }

    /// Clears the visits at the end of a match, which may have led to it. Those beyond it have failed for good, and the
    /// next search does not look before it.
    fn forget(&mut self, at: usize) -> Result<(), Exceeded> {
        let splits = self.regex.splits;
        self.budget.spend(splits)?;
        let first = at.saturating_mul(splits);
        for bit in first..first.saturating_add(splits).min(self.visited.len() * 64) {
            self.visited[bit / 64] &= !(1 << (bit % 64));
        }
        Ok(())
    }
}
