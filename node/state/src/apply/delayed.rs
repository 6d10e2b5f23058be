//! Adds, publishes and cancels delayed messages.

use std::sync::Arc;

use super::publish::{PublishHandler, Source};
use crate::delayed::usage::owner_of;
use crate::delayed::{Delayed, DelayedChange, DelayedMessages};
use crate::limits::DelayedLimit;
use crate::{DelayedId, Incarnation, Outcome, Refusal, RefusalCause, Seen, Unchanged};

/// Applies `Command::Delayed`.
pub(crate) struct DelayedHandler<'a> {
    pub delayed: &'a mut DelayedMessages,
    pub seen: &'a mut Seen,
    pub publisher: PublishHandler<'a>,
}

impl DelayedHandler<'_> {
    pub(crate) fn change(&mut self, change: &DelayedChange) -> Outcome {
        let cluster = self.publisher.cluster;
        match change {
            DelayedChange::Add { delayed, exactly_once, or_refuse, limits, quota } => {
                let room = self.delayed.check_room(delayed, limits, quota.as_ref(), cluster);
                self.delay(delayed, *exactly_once, *or_refuse, room)
            }
            DelayedChange::Deliver { rules, .. } if *rules != cluster.settings.rules().1 => {
                Outcome::Unchanged(Unchanged::Conflict)
            }
            DelayedChange::Deliver { due, forbidden, .. } => {
                for id in forbidden {
                    let dropped = self.take_due(*id);
                    self.seen.delayed_forbidden += u64::from(dropped.is_some());
                }
                for id in due {
                    if let Some(delayed) = self.take_due(*id) {
                        self.seen.delayed_published += 1;
                        self.publisher.publish_deferred(
                            &delayed.message,
                            delayed.sender.as_ref().and_then(|sender| sender.user.as_ref()),
                            delayed.lifetime_ms(),
                            Source::Publisher,
                        );
                    }
                }
                Outcome::Ok
            }
            DelayedChange::Cancel { id } => match self.delayed.remove(*id) {
                Some(delayed) => {
                    self.publisher.routing.usage.release_delayed(&delayed);
                    Outcome::Ok
                }
                None => Outcome::Unchanged(Unchanged::NotFound),
            },
        }
    }

    fn take_due(&mut self, id: DelayedId) -> Option<Arc<Delayed>> {
        let delayed = self.delayed.take(id, self.publisher.cluster.clock_ms())?;
        self.publisher.routing.usage.release_delayed(&delayed);
        Some(delayed)
    }

    fn delay(
        &mut self,
        delayed: &Arc<Delayed>,
        exactly_once: Option<(Incarnation, u16)>,
        or_refuse: bool,
        room: Result<(), DelayedLimit>,
    ) -> Outcome {
        let publisher = delayed.message.publisher();
        if let Some(void) = self.publisher.sessions.void_publish(publisher, exactly_once) {
            return void;
        }
        if or_refuse && let Err(refusal) = self.publisher.admit_delayed(delayed) {
            return self.publisher.refuse(refusal);
        }
        if let Err(limit) = room {
            match limit {
                DelayedLimit::Store => self.seen.delayed_refused += 1,
                DelayedLimit::User | DelayedLimit::Anonymous => self.seen.delayed_over_quota += 1,
            }
            if or_refuse {
                let owner = if limit == DelayedLimit::User { owner_of(delayed) } else { None };
                return self.publisher.refuse(Refusal { cause: RefusalCause::DelayedLimit(limit), owner });
            }
        }
        self.publisher.sessions.note_received(self.publisher.cluster, &delayed.message, exactly_once);
        let id = room.is_ok().then(|| self.publisher.sessions.next_incarnation(self.publisher.cx));
        if let Some(id) = id {
            self.delayed.insert(id, delayed);
            self.publisher.routing.usage.charge_delayed(delayed);
        }
        Outcome::Delayed { id }
    }
}
