//! **No acknowledged message is lost to a persistent session.**
//!
//! Every message that was published after a session's SUBACK and got its PUBACK or PUBREC reaches that session on some
//! connection, whatever crashed in between. It would be lost if a node acknowledged before a quorum has synced, if
//! `apply` missed a session, if a snapshot lacked a queue, or if a route was not live everywhere at the SUBACK. Checked
//! at the end of the calm phase.
//! The same holds for the queue of a flow, for delayed messages, for a subscription that the server makes at CONNECT,
//! and for that of a group while the user is a member.
//! Seen to fail when `send_logged` (broker/publish/) acknowledges a publish before it is committed: seeds 1 and 8.
//! Also when a flow's messages leave the queue as soon as they are read (broker/deliver/consumer.rs): seeds 9 and 12; and when
//! `follow_groups_of` (state/apply/presubscribe.rs) adds no subscription: seed 5.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use super::group_membership::GroupMembership;
use crate::actors::cast::{self, Source, Subscriber};
use crate::history::{Entry, Event, MessageId};
use crate::world::World;

pub struct Delivered {
    sessions: Vec<Session>,
    membership: GroupMembership,
}

struct Session {
    who: Subscriber,
    subscribed_ms: Option<u64>,
    got: BTreeSet<MessageId>,
    /// Acknowledged but not received: when each was sent and acknowledged.
    missing: BTreeMap<MessageId, (u64, u64)>,
}

impl Delivered {
    pub fn new(sessions: &[Subscriber]) -> Self {
        let session = |who: &Subscriber| Session {
            who: *who,
            subscribed_ms: None,
            got: BTreeSet::new(),
            missing: BTreeMap::new(),
        };
        Self { sessions: sessions.iter().map(session).collect(), membership: GroupMembership::default() }
    }
}

impl Invariant for Delivered {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        self.membership.see(entry);
        for session in &mut self.sessions {
            let own = session.who.client_id == entry.client;
            match entry.event {
                Event::Subscribed { .. } if own => {
                    session.subscribed_ms.get_or_insert(entry.at_ms);
                }
                Event::Delivered { message, .. } | Event::Consumed { message, .. } if own => {
                    session.got.insert(message);
                    session.missing.remove(&message);
                }
                Event::Acknowledged { message, sent_ms, .. }
                    if cast::matches(session.who.filter, message)
                        && session.subscribed_ms.is_some_and(|since_ms| sent_ms > since_ms)
                        && (session.who.source != Source::Group
                            || self.membership.is_in(sent_ms, entry.at_ms))
                        && !session.got.contains(&message) =>
                {
                    session.missing.entry(message).or_insert((sent_ms, entry.at_ms));
                }
                _ => {}
            }
        }
        None
    }

    fn owed(&self, _: &World) -> Vec<String> {
        let mut owed = Vec::new();
        for Session { who, subscribed_ms, missing, .. } in &self.sessions {
            if subscribed_ms.is_none() {
                owed.push(format!("delivered: {} could not subscribe", who.client_id));
            }
            owed.extend(missing.iter().map(|(message, (sent_ms, at_ms))| {
                format!(
                    "delivered: {} never got {message}, sent at {sent_ms} ms and acknowledged at {at_ms} ms",
                    who.client_id
                )
            }));
        }
        owed
    }
}
