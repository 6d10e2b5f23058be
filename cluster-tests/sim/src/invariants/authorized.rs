//! **No client receives a message that its user was denied from its publication to its delivery.**
//!
//! A user may hold a right from the moment that an operator asks for it until its withdrawal has returned. A delivery is
//! wrong if a right that it needs was certainly missing from the first PUBLISH until the node's write to the socket. For a
//! message that is older than the connection, such as a queued or a retained one, only the time since CONNECT counts. A
//! node without a lease passes QoS 0 by its last known ACL, so there the time begins when the node last had a lease.
//!
//! A session belongs to its user: no other user resumes or discards it, and a user whose name is reused gets nothing that
//! was published before it existed, except retained messages. [`delivered`](super::delivered), [`order`](super::order),
//! [`once`](super::once) and [`sessions_kept`](super::sessions_kept) check that a denial that is reverted costs nothing.
//! Seen to fail in release 0.4: seeds 7 and 10 deliver by withdrawn rules, memberships and tokens, and to a reused username;
//! in seed 7, another user also takes over a session.

use std::collections::BTreeMap;

use super::Invariant;
use crate::actors::cast::INTRUDER;
use crate::history::{Entry, Event, MessageId, Receipt};
use crate::now_ms;
use crate::rights::{Login, Right};
use crate::world::World;

#[derive(Default)]
pub struct Authorized {
    /// When each right may have been held.
    held: BTreeMap<Right, Vec<Period>>,
    sent_ms: BTreeMap<MessageId, u64>,
    /// Only of messages that were sent once: another copy may be published after the acknowledgement.
    acknowledged_ms: BTreeMap<MessageId, u64>,
    /// By node: the times at which it was seen with a lease.
    leased_ms: BTreeMap<usize, Vec<u64>>,
}

struct Period {
    from_ms: u64,
    to_ms: u64,
}

impl Authorized {
    fn periods(&self, right: Right) -> &[Period] {
        self.held.get(&right).map(Vec::as_slice).unwrap_or_default()
    }

    /// The latest time up to `at_ms` at which the node certainly knew every change that had returned.
    fn current_ms(&self, node: usize, at_ms: u64) -> u64 {
        let times = self.leased_ms.get(&node).into_iter().flatten();
        times.copied().rfind(|leased_ms| *leased_ms <= at_ms).unwrap_or(0)
    }

    fn check_rights(&self, client: &str, receipt: Receipt) -> Option<String> {
        let Receipt { message, qos, login, node, asked_ms, written_ms, .. } = receipt;
        let sent_ms = self.sent_ms[&message];
        let Some(needed) = login.needs(message.publisher) else {
            let kind = if matches!(login, Login::Token(_)) { "token" } else { "foreign session" };
            return Some(format!("authorized ({kind}): {client} got {receipt:?}, sent at {sent_ms} ms"));
        };
        let missing_since = |since_ms| {
            let since_ms = if qos == 0 { self.current_ms(node, since_ms) } else { since_ms };
            let overlaps = |period: &Period| period.from_ms <= written_ms && period.to_ms >= since_ms;
            needed.iter().copied().find(|right| !self.periods(*right).iter().any(overlaps))
        };
        let right = missing_since(sent_ms.max(asked_ms))?;
        let kind = match right {
            Right::Rule(..) => "rule",
            Right::Membership(_) => "membership",
            Right::Account(_) => "removed user",
        };
        let when = if missing_since(sent_ms).is_some() { "" } else { ", older message" };
        Some(format!(
            "authorized ({kind}{when}): {client} got {receipt:?}, sent at {sent_ms} ms, without {right:?}"
        ))
    }

    fn check_inheritance(&self, client: &str, receipt: Receipt) -> Option<String> {
        let Receipt { message, is_retained: false, login: Login::Generation(generation), .. } = receipt
        else {
            return None;
        };
        let added_ms = self.periods(Right::Account(generation)).first()?.from_ms;
        let acknowledged_ms = *self.acknowledged_ms.get(&message)?;
        (acknowledged_ms < added_ms).then(|| {
            format!(
                "authorized (predecessor): {client} got {receipt:?}, acknowledged at {acknowledged_ms} ms, but its user \
                 was added at {added_ms} ms"
            )
        })
    }
}

impl Invariant for Authorized {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        let Entry { at_ms, client, .. } = *entry;
        match entry.event {
            Event::Allowing(right) => {
                self.held.entry(right).or_default().push(Period { from_ms: at_ms, to_ms: u64::MAX });
            }
            Event::Withdrawn(right) => {
                let last = self.held.get_mut(&right)?.last_mut()?;
                last.to_ms = last.to_ms.min(at_ms);
            }
            Event::Sending { message } => _ = self.sent_ms.entry(message).or_insert(at_ms),
            Event::Acknowledged { message, again: false, .. } => {
                _ = self.acknowledged_ms.insert(message, at_ms);
            }
            Event::Received(receipt) => {
                return self
                    .check_inheritance(client, receipt)
                    .or_else(|| self.check_rights(client, receipt));
            }
            Event::Connected { node, .. } if client == INTRUDER => {
                return Some(format!(
                    "authorized (takeover): n{node} gave {client} another user's client ID"
                ));
            }
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        for machine in world.machines().iter().filter(|machine| machine.has_lease()) {
            self.leased_ms.entry(machine.number).or_default().push(now_ms());
        }
        None
    }
}
