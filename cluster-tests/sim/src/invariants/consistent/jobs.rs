//! A job that is done is not handed out, and a worker cannot extend a job that has gone to another.

use std::collections::BTreeMap;

use super::{Cause, Invariant, contradiction};
use crate::history::{Answer, ConnId, Entry, Event};

/// The maps are by job id.
#[derive(Default)]
pub struct Jobs {
    done_ms: BTreeMap<u64, u64>,
    deliveries: BTreeMap<u64, Vec<Delivery>>,
}

struct Delivery {
    conn: ConnId,
    written_ms: u64,
    received_ms: u64,
}

impl Jobs {
    /// The worker has by now received every delivery that preceded the PUBACK, so a job that has returned to it counts as
    /// its own.
    fn check_extended(&self, entry: &Entry, job: u64, cause: Cause) -> Option<String> {
        let deliveries = self.deliveries.get(&job)?;
        let own = deliveries.iter().rfind(|delivery| delivery.conn == entry.conn)?;
        let newer = deliveries.iter().find(|other| {
            Cause::Push { written_ms: other.written_ms }.follows(own.written_ms)
                && cause.follows(other.received_ms)
        })?;
        let operation = format!("the delivery to connection {}", newer.conn);
        Some(contradiction("lost job extended", entry, &operation, newer.received_ms))
    }
}

impl Invariant for Jobs {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::AnswerConfirmed { attempt, answer: Answer::Done, .. } => {
                self.done_ms.entry(attempt.job).or_insert(entry.at_ms);
            }
            Event::AnswerConfirmed { attempt, answer: Answer::Extend { .. }, sent_ms } => {
                return self.check_extended(entry, attempt.job, Cause::Request { sent_ms });
            }
            Event::Job { attempt, written_ms, .. } => {
                let delivery = Delivery { conn: entry.conn, written_ms, received_ms: entry.at_ms };
                self.deliveries.entry(attempt.job).or_default().push(delivery);
                let done_ms = *self.done_ms.get(&attempt.job)?;
                let is_later = Cause::Push { written_ms }.follows(done_ms);
                return is_later
                    .then(|| contradiction("finished job handed out", entry, "its `done`", done_ms));
            }
            _ => {}
        }
        None
    }
}
