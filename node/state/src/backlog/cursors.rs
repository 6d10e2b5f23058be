//! One consumer's places in the feeds.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::feeds::Feeds;
use super::{FeedId, Gap, Size};
use crate::routing::subscribers::Sub;

/// What a consumer has yet to get of one subscription. A change of the subscription closes its cursor and opens
/// another, so every message is delivered with the options that were in force when it was published.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cursor {
    filter: Arc<str>,
    sub: Sub,
    next: Size,
    /// `None`: the cursor is open, and follows the tail of the feed.
    end: Option<Size>,
}

/// A cursor at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub feed: FeedId,
    pub sub: Sub,
    pub next: Size,
    pub end: Size,
}

impl Span {
    pub(super) fn pending(&self) -> Size {
        self.end - self.next
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cursors {
    /// Sorted by filter; the open cursor of a filter is its last. No closed one is empty.
    cursors: Vec<Cursor>,
    /// Changes with every change of `cursors`. No two consumers ever have the same one.
    version: u64,
    /// New messages go to the feeds: every subscription at QoS 1 or 2 has an open cursor.
    is_following: bool,
}

impl Cursors {
    pub(crate) fn is_following(&self) -> bool {
        self.is_following
    }

    /// Whether there is nothing to read, now or later.
    pub(crate) fn is_done(&self) -> bool {
        !self.is_following && self.cursors.is_empty()
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn len(&self) -> usize {
        self.cursors.len()
    }

    pub(super) fn spans<'a>(&'a self, feeds: &'a Feeds) -> impl Iterator<Item = Span> + 'a {
        self.cursors.iter().map(|cursor| {
            let feed = feeds.of(&cursor.filter);
            Span { feed: feed.id, sub: cursor.sub, next: cursor.next, end: cursor.end.unwrap_or(feed.tail) }
        })
    }

    /// For each of [`Self::spans`], whether it follows the tail of its feed.
    pub(super) fn are_open(&self) -> impl Iterator<Item = bool> {
        self.cursors.iter().map(|cursor| cursor.end.is_none())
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
    pub(crate) fn follow<'a>(&mut self, subs: impl Iterator<Item = (&'a str, Sub)>, feeds: &mut Feeds) {
        debug_assert!(!self.is_following);
        self.cursors.extend(subs.map(|(filter, sub)| open(filter, sub, feeds)));
        self.cursors.sort_by(|a, b| a.filter.cmp(&b.filter));
        // There may be millions of offline sessions.
        self.cursors.shrink_to_fit();
        (self.is_following, self.version) = (true, feeds.next_version());
    }

    /// Closes all cursors. What is ahead of them can still be read.
    pub(crate) fn stop_following(&mut self, feeds: &mut Feeds) {
        self.cursors.iter_mut().for_each(|cursor| close(cursor, feeds));
        self.is_following = false;
        self.remove_finished(feeds);
    }

    /// The subscription to `filter` is `sub` from now on; `None`: there is none at QoS 1 or 2.
    pub(crate) fn resubscribe(&mut self, filter: &str, sub: Option<Sub>, feeds: &mut Feeds) {
        if !self.is_following {
            return;
        }
        let mut at = self.cursors.partition_point(|cursor| *cursor.filter <= *filter);
        let last = at.checked_sub(1).map(|last| &mut self.cursors[last]);
        let old = last.filter(|cursor| *cursor.filter == *filter && cursor.end.is_none());
        if old.as_ref().map(|cursor| cursor.sub) == sub {
            return;
        }
        if let Some(old) = old {
            close(old, feeds);
            if is_finished(old) {
                at -= 1;
                feeds.remove_cursor(&self.cursors.remove(at).filter);
            }
        }
        if let Some(sub) = sub {
            self.cursors.insert(at, open(filter, sub, feeds));
        }
        self.version = feeds.next_version();
    }

    /// Whether an [`Advance`](super::Advance) was computed from these cursors.
    pub(crate) fn accepts(&self, version: u64, moves: &[(u32, Size)], feeds: &Feeds) -> bool {
        let is_ahead = |(index, to): &(u32, Size)| {
            self.cursors.get(*index as usize).is_some_and(|cursor| {
                !cursor.next.exceeds(*to) && !to.exceeds(cursor.end.unwrap_or(feeds.of(&cursor.filter).tail))
            })
        };
        version == self.version && moves.is_sorted_by(|a, b| a.0 < b.0) && moves.iter().all(is_ahead)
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
        let mut count = 0;
        for mut cursor in std::mem::take(&mut self.cursors) {
            let feed = feeds.of(&cursor.filter);
            for gap in gaps.iter().filter(|gap| gap.feed == feed.id) {
                let Some((from, to)) = gap.within(cursor.next, cursor.end.unwrap_or(feed.tail)) else {
                    continue;
                };
                if from.messages > cursor.next.messages {
                    feeds.add_cursor(&cursor.filter, false);
                    self.cursors.push(Cursor { end: Some(from), ..cursor.clone() });
                }
                feeds.note_pending(&cursor.filter, (to - from).messages, 0);
                (cursor.next, count) = (to, count + (to - from).messages);
            }
            self.cursors.push(cursor);
        }
        self.remove_finished(feeds);
        count
    }

    /// Unregisters all cursors: their consumer has ended.
    pub(crate) fn release(&self, feeds: &mut Feeds) {
        for cursor in &self.cursors {
            let end = cursor.end.unwrap_or_else(|| feeds.close_cursor(&cursor.filter));
            feeds.note_pending(&cursor.filter, (end - cursor.next).messages, 0);
            feeds.remove_cursor(&cursor.filter);
        }
        feeds.next_version();
    }

    /// Registers cursors from a snapshot. False if one lies outside its feed.
    pub(crate) fn restore(&mut self, feeds: &mut Feeds) -> bool {
        self.cursors.shrink_to_fit();
        self.cursors.iter_mut().all(|cursor| {
            let is_known = feeds.all().get(&cursor.filter).is_some();
            let (filter, tail) = feeds.add_cursor(&cursor.filter, cursor.end.is_none());
            let end = cursor.end.unwrap_or(tail);
            feeds.note_pending(&filter, 0, (end - cursor.next).messages);
            cursor.filter = filter;
            is_known && !cursor.next.exceeds(end) && !end.exceeds(tail)
        })
    }

    fn remove_finished(&mut self, feeds: &mut Feeds) {
        for cursor in self.cursors.extract_if(.., |cursor| is_finished(cursor)) {
            feeds.remove_cursor(&cursor.filter);
        }
        self.version = feeds.next_version();
    }
}

fn open(filter: &str, sub: Sub, feeds: &mut Feeds) -> Cursor {
    let (filter, next) = feeds.add_cursor(filter, true);
    Cursor { filter, sub, next, end: None }
}

fn close(cursor: &mut Cursor, feeds: &mut Feeds) {
    if cursor.end.is_none() {
        cursor.end = Some(feeds.close_cursor(&cursor.filter));
    }
}

fn is_finished(cursor: &Cursor) -> bool {
    cursor.end.is_some_and(|end| end.messages == cursor.next.messages)
}
