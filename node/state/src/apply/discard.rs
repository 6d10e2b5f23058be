//! Discards queued messages at an operator's request.

use std::sync::Arc;

use super::backlog::BacklogHandler;
use crate::backlog::discard::{Discard, Gap};
use crate::{ConsumerId, DropReason, Dropped, Effect, Outcome, Unchanged};

impl BacklogHandler<'_> {
    /// `Command::Discard`. Counts the messages that it has removed, once per matching subscription.
    pub(crate) fn discard(&mut self, Discard { gaps, consumers }: &Discard) -> Outcome {
        let mut total = 0u64;
        for consumer in consumers {
            let count = match consumer {
                ConsumerId::Session(client) => self.discard_of_session(client, gaps),
                ConsumerId::Group(full) => {
                    let count = self.routing.shared.discard(full, gaps, self.queues);
                    self.group_advanced(full);
                    count
                }
                ConsumerId::Stream(name) => self.routing.streams.discard(name, gaps),
                ConsumerId::WorkQueue(name) => {
                    self.routing.work_queues.get_mut(name).map_or(0, |queue| queue.discard(gaps))
                }
            };
            if count > 0 {
                let (consumer, reason) = (consumer.clone(), DropReason::Unreadable);
                self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
            }
            total = total.saturating_add(count);
        }
        self.queues.feeds.note_release();
        Outcome::Counted(total)
    }

    /// `Command::PurgeSession`.
    pub(crate) fn purge_session(&mut self, client: &Arc<str>) -> Outcome {
        let Some(session) = self.sessions.session_mut(client) else {
            return Outcome::Unchanged(Unchanged::NotFound);
        };
        let is_online = session.owner().is_some();
        let count = session.queue.purge(is_online, self.queues);
        if is_online {
            session.queue.rejoin(&mut self.queues.feeds);
        }
        if count > 0 {
            let (consumer, reason) = (ConsumerId::Session(Arc::clone(client)), DropReason::Purged);
            self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
        }
        self.queues.feeds.note_release();
        self.session_advanced(client);
        Outcome::Counted(count)
    }

    fn discard_of_session(&mut self, client: &Arc<str>, gaps: &[Gap]) -> u64 {
        let Some(session) = self.sessions.session_mut(client) else { return 0 };
        let count = session.queue.discard(gaps, self.queues);
        if session.owner().is_some() {
            session.queue.rejoin(&mut self.queues.feeds);
        }
        self.session_advanced(client);
        count
    }
}
