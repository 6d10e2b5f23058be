//! Removes the messages that exceed a stream's age or size.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use state::{Address, Command, FeedId, Record, Size, Stream, StreamCommand, bisect_readable};
use util::env;

use super::Streams;
use crate::log::Proposal;

const INTERVAL: Duration = Duration::from_secs(1);

/// A stream's tail at the moment when retention met an unreadable record. That record's own time is unknown, but
/// everything before `tail` was received by `clock_ms`.
#[derive(Clone, Copy)]
struct AgeBound {
    tail: Size,
    clock_ms: u64,
}

impl Streams {
    /// Never returns. Each stream is trimmed by one node.
    pub(super) async fn enforce_retention(&self) {
        let (mut ticks, mut bounds) = (env::ticks(INTERVAL), BTreeMap::<FeedId, AgeBound>::new());
        loop {
            ticks.tick().await;
            let all = self.node.state().streams().clone();
            let filled = || all.iter().filter(|(_, stream)| !stream.offsets().is_empty());
            let heads =
                filled().map(|(_, stream)| Address { feed: stream.feed, position: stream.head.messages });
            self.oldest.refresh(&self.backlogs, heads.collect()).await;
            bounds.retain(|feed, bound| {
                filled().any(|(_, stream)| stream.feed == *feed && stream.head.messages < bound.tail.messages)
            });
            for (name, stream) in filled() {
                if self.node.may_acknowledge() && self.is_over_limits(stream) && self.node.is_chosen_for(name)
                {
                    self.trim(name, stream, &mut bounds).await;
                }
            }
        }
    }

    /// Messages that were received before this are too old. The replicated clock lags, so none goes early.
    fn cutoff_ms(&self, stream: &Stream) -> u64 {
        let clock_ms =
            self.node.ticked_clock_ms(&self.node.state()).saturating_sub(state::limits::CLOCK_STEP_MAX_MS);
        stream.config.max_age_ms.map_or(0, |age_ms| clock_ms.saturating_sub(age_ms))
    }

    fn is_over_limits(&self, stream: &Stream) -> bool {
        // If the oldest record is unreadable, only a search can tell.
        let may_be_old =
            || self.oldest.get(stream.feed).is_none_or(|oldest| oldest.received_ms < self.cutoff_ms(stream));
        stream.config.max_bytes.is_some_and(|max| stream.size().bytes > max)
            || (stream.config.max_age_ms.is_some() && may_be_old())
    }

    /// An unreadable record goes once its neighbours or an [`AgeBound`] prove that it is over the limits.
    async fn trim(&self, name: &Arc<str>, stream: &Stream, bounds: &mut BTreeMap<FeedId, AgeBound>) {
        let (&Stream { feed, head, tail, .. }, cutoff_ms) = (stream, self.cutoff_ms(stream));
        let (max_bytes, holes) = (stream.config.max_bytes.unwrap_or(u64::MAX), stream.holes.clone());
        let end = holes.last_run(stream.offsets()).map_or(head.messages, |run| run.end);
        let store = self.backlogs.store().clone();
        let search = move || {
            let at = |record: &Record| record.target(feed).map(|target| target.at).unwrap_or_default();
            // The newest message stays even if it exceeds the size by itself, or its readers might never get it.
            let is_excess = |at: Size| holes.unerased(at, tail).bytes > max_bytes && at.messages + 1 < end;
            let read = |offset: u64| {
                let offset = holes.first_run(offset..end).start;
                store.try_read(feed, offset..offset + 1, 0).ok()?.pop()
            };
            let is_over = |record: &Arc<Record>| record.received_ms < cutoff_ms || is_excess(at(record));
            let (removed, kept) = bisect_readable(head.messages..end, read, is_over);
            let to = removed.map_or(head, |record| at(&record) + Size::of(record.message.size_bytes()));
            // Records between the two are unreadable or erased, and the last of them has at least one byte.
            let kept = kept.map_or(tail, |record| at(&record));
            (if is_excess(kept - Size::of(1)) { kept } else { to }, kept)
        };
        let (mut to, kept) = self.backlogs.read(move |_| search()).await;
        if to.messages < kept.messages {
            let clock_ms = self.node.state().cluster().clock_ms();
            let bound = *bounds.entry(feed).or_insert(AgeBound { tail, clock_ms });
            if bound.clock_ms < cutoff_ms && bound.tail.messages > to.messages {
                to = bound.tail;
            }
        }
        if to.messages > head.messages {
            let trim = StreamCommand::Trim { name: name.clone(), feed, to };
            self.node.log.submit(Proposal::of_node(Command::Stream(trim)), drop);
        }
    }
}
