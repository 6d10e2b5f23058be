//! **A user that has left a group gets none of its messages.**
//!
//! A message that is sent after the operator's change was confirmed does not reach the user's persistent session.
//! [`delivered`](super::delivered) and [`subacked`](super::subacked) check that members do get the messages, and
//! [`routes_equal`](super::routes_equal) that a clean session loses the subscription.
//! Seen to fail when `follow_groups_of` (state/apply/presubscribe.rs) removes no subscription: seed 5.

use std::collections::BTreeSet;

use super::Invariant;
use super::group_membership::GroupMembership;
use crate::actors::cast::GROUP_SESSION;
use crate::history::{Entry, Event, MessageId};

#[derive(Default)]
pub struct GroupLeft {
    membership: GroupMembership,
    forbidden: BTreeSet<MessageId>,
    delivered: BTreeSet<MessageId>,
}

impl Invariant for GroupLeft {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        self.membership.see(entry);
        // The delivery may be observed before the acknowledgement.
        let message = match entry.event {
            Event::Acknowledged { message, sent_ms, again: false, .. }
                if self.membership.is_out(sent_ms, entry.at_ms) =>
            {
                self.forbidden.insert(message);
                message
            }
            Event::Delivered { message, .. } if entry.client == GROUP_SESSION.client_id => {
                self.delivered.insert(message);
                message
            }
            _ => return None,
        };
        (self.forbidden.contains(&message) && self.delivered.contains(&message)).then(|| {
            format!("group left: {} got {message}, sent after its user had left", GROUP_SESSION.client_id)
        })
    }
}
