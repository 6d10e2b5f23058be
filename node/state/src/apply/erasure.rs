//! Applies the steps of an [erasure](crate::streams::erasure).

use std::cell::Cell;
use std::sync::Arc;

use super::streams::StreamHandler;
use crate::streams::Stream;
use crate::streams::erasure::{Erase, Revoked, Swept};
use crate::{Address, ConsumerId, DropReason, Dropped, Effect, FeedId, Outcome, Unchanged};

impl StreamHandler<'_> {
    pub(super) fn erase(&mut self, Erase { name, feed, tombstones, max_per_topic }: &Erase) -> Outcome {
        self.erase_with(name, *feed, max_per_topic.is_none(), |stream| {
            if max_per_topic.is_some() && *max_per_topic != stream.options.max_per_topic {
                return Outcome::Stale;
            }
            stream.erase(tombstones).map_or_else(Outcome::Unchanged, Outcome::Counted)
        })
    }

    pub(super) fn purge(&mut self, name: &str, feed: FeedId) -> Outcome {
        self.erase_with(name, feed, true, |stream| Outcome::Counted(stream.purge()))
    }

    fn erase_with(
        &mut self,
        name: &str,
        feed: FeedId,
        is_requested: bool,
        erase: impl FnOnce(&mut Stream) -> Outcome,
    ) -> Outcome {
        let outcome = self.routing.streams.update(name, |stream| {
            let outcome = (stream.feed == feed).then(|| erase(stream))?;
            if is_requested {
                stream.erasures.note_request();
            }
            Some(outcome)
        });
        self.note_erased(is_requested);
        outcome.flatten().unwrap_or(Outcome::Unchanged(Unchanged::NotFound))
    }

    pub(super) fn revoke(&mut self, clients: &[Arc<str>]) -> Outcome {
        let revoked = Revoked::new(&self.routing.streams);
        let is_requested = Cell::new(false);
        let mut total = 0;
        let is_revoked = |address: Address| {
            let is_revoked = revoked.contains(address);
            is_requested.update(|so_far| so_far || (is_revoked && revoked.is_requested(address.feed)));
            is_revoked
        };
        for client in clients {
            let Some(session) = self.sessions.session_mut(client) else { continue };
            let is_online = session.owner().is_some();
            let count = session.queue.revoke(is_revoked, is_online, self.queues);
            if count > 0 {
                let (consumer, reason) = (ConsumerId::Session(Arc::clone(client)), DropReason::Purged);
                self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
            }
            self.sessions.wake(client, self.cluster, self.queues, self.cx);
            total += count;
        }
        let is_requested = is_requested.get();
        self.note_erased(is_requested);
        Outcome::Counted(total)
    }

    pub(super) fn swept(&mut self, all: &[Swept]) -> Outcome {
        for Swept { name, feed, version } in all {
            self.routing.streams.update(name, |stream| {
                if (stream.feed, stream.erasures.version) == (*feed, *version) {
                    stream.erasures.clear_pending();
                }
            });
        }
        Outcome::Ok
    }

    fn note_erased(&mut self, is_requested: bool) {
        self.queues.feeds.note_release();
        if is_requested {
            self.queues.feeds.note_erasure(self.cluster);
        }
    }
}
