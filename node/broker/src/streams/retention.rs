//! Removes the messages that exceed a stream's age or size.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use state::{Address, Command, Record, Size, Stream, StreamCommand};
use util::env;

use super::Streams;
use super::scan::Scanner;

const INTERVAL: Duration = Duration::from_secs(1);

impl Streams {
    /// Never returns. Each stream is trimmed by one node.
    pub(super) async fn enforce_retention(&self) {
        let mut ticks = env::ticks(INTERVAL);
        loop {
            ticks.tick().await;
            let all = self.node.state().streams().clone();
            let filled = || all.iter().filter(|(_, stream)| !stream.offsets().is_empty());
            let heads =
                filled().map(|(_, stream)| Address { feed: stream.feed, position: stream.head.messages });
            self.oldest.refresh(&self.backlogs, heads.collect()).await;
            for (name, stream) in filled() {
                if self.node.may_acknowledge() && self.is_over_limits(stream) && self.node.is_chosen_for(name)
                {
                    self.trim(name, stream).await;
                }
            }
        }
    }

    /// Messages that were received before this are too old. The replicated clock lags, so none goes early.
    fn cutoff_ms(&self, stream: &Stream) -> u64 {
        let clock_ms =
            self.node.state().cluster().clock_ms().saturating_sub(state::limits::CLOCK_STEP_MAX_MS);
        stream.config.max_age_ms.map_or(0, |age_ms| clock_ms.saturating_sub(age_ms))
    }

    fn is_over_limits(&self, stream: &Stream) -> bool {
        stream.config.max_bytes.is_some_and(|max| stream.size().bytes > max)
            || self.oldest.get(stream.feed).is_some_and(|oldest| oldest.received_ms < self.cutoff_ms(stream))
    }

    async fn trim(&self, name: &Arc<str>, stream: &Stream) {
        let (feed, tail, offsets, cutoff_ms) =
            (stream.feed, stream.tail, stream.offsets(), self.cutoff_ms(stream));
        let first_byte = stream.config.max_bytes.map_or(0, |max| tail.bytes.saturating_sub(max));
        let scanner = Scanner { store: self.backlogs.store().clone(), feed, filter: None };
        let new_head = move || -> io::Result<Size> {
            let at = |record: &Record| record.target(feed).map(|target| target.at).unwrap_or_default();
            // The newest message stays even if it exceeds the size by itself, or its readers might never get it.
            let is_excess = |at: Size| at.bytes < first_byte && at.messages + 1 < tail.messages;
            let kept = scanner.partition_point(offsets, |r| r.received_ms < cutoff_ms || is_excess(at(r)))?;
            Ok(if kept == tail.messages { tail } else { at(&*scanner.record(kept)?) })
        };
        // A missing record postpones it until the store is repaired.
        if let Ok(to) = self.scan(name, stream.head.messages, new_head).await
            && to != stream.head
        {
            self.node.log.propose_detached(Command::Stream(StreamCommand::Trim {
                name: name.clone(),
                feed,
                to,
            }));
        }
    }
}
