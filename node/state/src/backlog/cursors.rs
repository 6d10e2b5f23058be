//! One consumer's places in the feeds.

use std::ops::{Deref, DerefMut};

use arcstr::ArcStr;
use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;

use super::Gap;
use super::feeds::Feeds;
use crate::compact::{exact, insert_at, remove_at};
use crate::record::{FeedId, Size};
use crate::subscription::Sub;

/// What a consumer has yet to get of one subscription. A change of the subscription closes its cursor and opens
/// another, so every message is delivered with the options that were in force when it was published.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "(Mark, Option<Size>)")]
enum Cursor {
    /// It follows the tail of the feed.
    Open(Mark),
    /// With its end. Boxed, because most cursors are open.
    Closed(Box<(Mark, Size)>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Mark {
    filter: ArcStr,
    sub: Sub,
    next: Size,
}

impl Cursor {
    fn end(&self) -> Option<Size> {
        match self {
            Self::Open(_) => None,
            Self::Closed(closed) => Some(closed.1),
        }
    }

    fn closed_at(&self, end: Size) -> Self {
        Self::Closed(Box::new((Mark::clone(self), end)))
    }
}

impl From<(Mark, Option<Size>)> for Cursor {
    fn from((mark, end): (Mark, Option<Size>)) -> Self {
        match end {
            None => Self::Open(mark),
            Some(end) => Self::Closed(Box::new((mark, end))),
        }
    }
}

impl Serialize for Cursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&**self, self.end()).serialize(serializer)
    }
}

impl Deref for Cursor {
    type Target = Mark;

    fn deref(&self) -> &Mark {
        match self {
            Self::Open(mark) => mark,
            Self::Closed(closed) => &closed.0,
        }
    }
}

impl DerefMut for Cursor {
    fn deref_mut(&mut self) -> &mut Mark {
        match self {
            Self::Open(mark) => mark,
            Self::Closed(closed) => &mut closed.0,
        }
    }
}

/// A cursor at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub feed: FeedId,
    pub sub: Sub,
    pub next: Size,
    pub end: Size,
}

impl Span {
    pub(crate) fn pending(&self) -> Size {
        self.end - self.next
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cursors {
    /// Sorted by filter; the open cursor of a filter is its last. No closed one is empty.
    cursors: Box<[Cursor]>,
    stamp: Stamp,
}

/// A version and a flag in one word, which keeps a session in its size class.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(from = "(u64, bool)", into = "(u64, bool)")]
struct Stamp(u64);

impl Stamp {
    fn new(version: u64, is_following: bool) -> Self {
        Self(version << 1 | u64::from(is_following))
    }

    /// Changes with every change of the cursors. No two consumers ever have the same one.
    fn version(self) -> u64 {
        self.0 >> 1
    }

    /// New messages go to the feeds: every subscription at QoS 1 or 2 has an open cursor.
    fn is_following(self) -> bool {
        self.0 & 1 == 1
    }
}

impl From<(u64, bool)> for Stamp {
    fn from((version, is_following): (u64, bool)) -> Self {
        Self::new(version, is_following)
    }
}

impl From<Stamp> for (u64, bool) {
    fn from(stamp: Stamp) -> Self {
        (stamp.version(), stamp.is_following())
    }
}

impl Cursors {
    pub(crate) fn is_following(&self) -> bool {
        self.stamp.is_following()
    }

    /// Whether there is nothing to read, now or later.
    pub(crate) fn is_done(&self) -> bool {
        !self.is_following() && self.cursors.is_empty()
    }

    pub(crate) fn version(&self) -> u64 {
        self.stamp.version()
    }

    pub(crate) fn len(&self) -> usize {
        self.cursors.len()
    }

    pub(crate) fn spans<'a>(&'a self, feeds: &'a Feeds) -> impl Iterator<Item = Span> + 'a {
        self.cursors.iter().map(|cursor| {
            let feed = feeds.of(&cursor.filter);
            Span { feed: feed.id, sub: cursor.sub, next: cursor.next, end: cursor.end().unwrap_or(feed.tail) }
        })
    }

    /// For each of [`Self::spans`], whether it follows the tail of its feed.
    pub(crate) fn are_open(&self) -> impl Iterator<Item = bool> {
        self.cursors.iter().map(|cursor| cursor.end().is_none())
    }

    /// What is ahead of the cursors. A message counts once for each subscription that it matches.
    pub(crate) fn pending(&self, feeds: &Feeds) -> Size {
        self.spans(feeds).fold(Size::default(), |sum, span| sum + span.pending())
    }

    /// Whether at least `messages` are ahead of the cursors. Stops counting there.
    pub(crate) fn has_pending(&self, messages: u64, feeds: &Feeds) -> bool {
        let mut sum = 0;
        self.spans(feeds).any(|span| {
            sum += span.pending().messages;
            sum >= messages
        })
    }

    /// Opens a cursor for each of these subscriptions.
    pub(crate) fn follow<'a>(&mut self, subs: impl Iterator<Item = (&'a ArcStr, Sub)>, feeds: &mut Feeds) {
        debug_assert!(!self.is_following());
        let mut cursors: SmallVec<Cursor, 8> = std::mem::take(&mut self.cursors).into_iter().collect();
        cursors.extend(subs.map(|(filter, sub)| open(filter, sub, feeds)));
        cursors.sort_by(|a, b| a.filter.cmp(&b.filter));
        self.cursors = exact(cursors.into_iter());
        self.stamp = Stamp::new(feeds.next_version(), true);
    }

    /// Closes all cursors. What is ahead of them can still be read.
    pub(crate) fn stop_following(&mut self, feeds: &mut Feeds) {
        self.cursors.iter_mut().for_each(|cursor| close(cursor, feeds));
        self.stamp = Stamp::new(self.version(), false);
        self.remove_finished(feeds);
    }

    /// The subscription to `filter` is `sub` from now on; `None`: there is none at QoS 1 or 2.
    pub(crate) fn resubscribe(&mut self, filter: &ArcStr, sub: Option<Sub>, feeds: &mut Feeds) {
        if !self.is_following() {
            return;
        }
        let mut at = self.cursors.partition_point(|cursor| cursor.filter <= *filter);
        let last = at.checked_sub(1).map(|last| &mut self.cursors[last]);
        let old = last.filter(|cursor| cursor.filter == *filter && cursor.end().is_none());
        if old.as_ref().map(|cursor| cursor.sub) == sub {
            return;
        }
        if let Some(old) = old {
            close(old, feeds);
            if is_finished(old) {
                at -= 1;
                feeds.remove_cursor(&remove_at(&mut self.cursors, at).filter);
            }
        }
        if let Some(sub) = sub {
            insert_at(&mut self.cursors, at, open(filter, sub, feeds));
        }
        self.stamp = Stamp::new(feeds.next_version(), self.is_following());
    }

    /// Whether an [`Advance`](super::Advance) was computed from these cursors.
    pub(crate) fn accepts(&self, version: u64, moves: &[(u32, Size)], feeds: &Feeds) -> bool {
        let is_ahead = |(index, to): &(u32, Size)| {
            self.cursors.get(*index as usize).is_some_and(|cursor| {
                !cursor.next.exceeds(*to)
                    && !to.exceeds(cursor.end().unwrap_or(feeds.of(&cursor.filter).tail))
            })
        };
        version == self.version() && moves.is_sorted_by(|a, b| a.0 < b.0) && moves.iter().all(is_ahead)
    }

    /// Carries out `moves`, which these cursors [accept](Self::accepts).
    pub(crate) fn advance(&mut self, moves: &[(u32, Size)], feeds: &mut Feeds) {
        for (index, to) in moves {
            let cursor = &mut self.cursors[*index as usize];
            feeds.note_pending(&cursor.filter, (*to - cursor.next).messages, 0);
            cursor.next = *to;
        }
        self.remove_finished(feeds);
    }

    /// Splits the cursors around these gaps. Returns how many messages they lose.
    pub(crate) fn discard(&mut self, gaps: &[Gap], feeds: &mut Feeds) -> u64 {
        let (mut count, mut cursors) = (0, Vec::with_capacity(self.cursors.len()));
        for mut cursor in std::mem::take(&mut self.cursors) {
            let feed = feeds.of(&cursor.filter);
            for gap in gaps.iter().filter(|gap| gap.feed == feed.id) {
                let Some((from, to)) = gap.within(cursor.next, cursor.end().unwrap_or(feed.tail)) else {
                    continue;
                };
                if from.messages > cursor.next.messages {
                    feeds.add_cursor(&cursor.filter, false);
                    cursors.push(cursor.closed_at(from));
                }
                feeds.note_pending(&cursor.filter, (to - from).messages, 0);
                (cursor.next, count) = (to, count + (to - from).messages);
            }
            cursors.push(cursor);
        }
        self.cursors = cursors.into_boxed_slice();
        self.remove_finished(feeds);
        count
    }

    /// Unregisters all cursors: their consumer has ended.
    pub(crate) fn release(&self, feeds: &mut Feeds) {
        for cursor in &self.cursors {
            let end = cursor.end().unwrap_or_else(|| feeds.close_cursor(&cursor.filter));
            feeds.note_pending(&cursor.filter, (end - cursor.next).messages, 0);
            feeds.remove_cursor(&cursor.filter);
        }
        feeds.next_version();
    }

    /// Registers cursors from a snapshot. False if one lies outside its feed.
    pub(crate) fn restore(&mut self, feeds: &mut Feeds) -> bool {
        self.cursors.iter_mut().all(|cursor| {
            let Some((filter, tail)) = feeds.join(&cursor.filter, cursor.end().is_none()) else {
                return false;
            };
            let end = cursor.end().unwrap_or(tail);
            feeds.note_pending(&filter, 0, (end - cursor.next).messages);
            cursor.filter = filter;
            !cursor.next.exceeds(end) && !end.exceeds(tail)
        })
    }

    pub(crate) fn filters(&self) -> impl Iterator<Item = &str> {
        self.cursors.iter().map(|cursor| cursor.filter.as_str())
    }

    /// The feed's copy of a filter, if it has a cursor here.
    pub(crate) fn filter(&self, filter: &str) -> Option<&ArcStr> {
        let at = self.cursors.binary_search_by(|cursor| cursor.filter.as_str().cmp(filter)).ok()?;
        Some(&self.cursors[at].filter)
    }

    fn remove_finished(&mut self, feeds: &mut Feeds) {
        let mut cursors = std::mem::take(&mut self.cursors).into_vec();
        for cursor in cursors.extract_if(.., |cursor| is_finished(cursor)) {
            feeds.remove_cursor(&cursor.filter);
        }
        self.cursors = cursors.into_boxed_slice();
        self.stamp = Stamp::new(feeds.next_version(), self.is_following());
    }
}

fn open(filter: &ArcStr, sub: Sub, feeds: &mut Feeds) -> Cursor {
    let (filter, next) = feeds.add_cursor(filter, true);
    Cursor::Open(Mark { filter, sub, next })
}

fn close(cursor: &mut Cursor, feeds: &mut Feeds) {
    if cursor.end().is_none() {
        *cursor = cursor.closed_at(feeds.close_cursor(&cursor.filter));
    }
}

fn is_finished(cursor: &Cursor) -> bool {
    cursor.end().is_some_and(|end| end.messages == cursor.next.messages)
}
