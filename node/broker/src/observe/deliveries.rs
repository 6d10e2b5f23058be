//! Delivery events: a message was sent to a client, acknowledged by it, or queued while it is offline.

use std::sync::Arc;

use mqtt::{Ack, Message, QoS};
use serde_json::{Map, Value};
use session::tap::{DeliveryEvents, Recipient, Tap};
use session::{Conn, SentMessage};
use state::State;
use util::sharded::ReadGuard;

const UNTRACKED: &str = "a client has too many unread or unacknowledged messages to report them all";
const TOO_MANY_RECIPIENTS: &str = "messages are queued for more offline clients than the node can report";

/// Hands delivery events to a tap that wants them.
pub(crate) struct DeliveryReporter<'a> {
    pub tap: &'a dyn Tap,
    pub name: &'static str,
}

impl DeliveryReporter<'_> {
    /// A message was sent to a connected client, or acknowledged by it with `ack`.
    pub(crate) fn sent(&self, conn: &Conn, sent: SentMessage, ack: Option<&Ack<'_>>) {
        let SentMessage { message, qos, retain, dup } = sent;
        let Some((client, _)) = conn.claim() else { return };
        let username = conn.principal().map(|principal| principal.name.clone());
        let recipient = Recipient {
            client: client.clone(),
            username,
            qos,
            retain,
            dup,
            ack_properties: ack.map(properties),
        };
        self.tap
            .deliveries(DeliveryEvents { name: self.name, message, recipients: vec![recipient] }, Some(conn));
    }

    pub(crate) fn untracked(&self) {
        self.tap.events_lost(self.name, 1, UNTRACKED);
    }

    /// A message has gone through the log. `apply` does not visit offline sessions, so they are looked up here.
    pub(crate) fn queued(&self, state: ReadGuard<'_, State>, message: &Arc<Message>) {
        if message.qos == QoS::AtMostOnce {
            return;
        }
        let room = self.tap.room_for_recipients();
        let (recipients, omitted): (Vec<_>, _) = {
            let (offline, omitted) = state.routing().offline_recipients(message, room);
            let recipients = offline.into_iter().map(|session| Recipient {
                username: state.sessions().login(&session.client).map(|login| login.user),
                client: session.client,
                qos: session.qos,
                retain: session.retain,
                dup: false,
                ack_properties: None,
            });
            (recipients.collect(), omitted)
        };
        drop(state);
        if !recipients.is_empty() {
            self.tap
                .deliveries(DeliveryEvents { name: self.name, message: message.clone(), recipients }, None);
        }
        if omitted > 0 {
            self.tap.events_lost(self.name, omitted as u64, TOO_MANY_RECIPIENTS);
        }
    }
}

/// With the names that EMQX gives them.
fn properties(ack: &Ack<'_>) -> Value {
    let mut properties = Map::new();
    if let Some(reason) = ack.reason_string {
        properties.insert("Reason-String".to_owned(), reason.into());
    }
    let of_user: Map<_, _> =
        ack.user_properties.iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    if !of_user.is_empty() {
        properties.insert("User-Property".to_owned(), of_user.into());
    }
    properties.into()
}
