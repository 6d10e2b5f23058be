//! A subscriber's behaviour on each connection: it subscribes unless its session already has the subscription, receives
//! messages, and disconnects.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::receiver::Receiver;
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::Event;
use cluster_tests::mqtt::{self, Ack, AckKind, Packet, Props, Version};

/// The subscription of a client, and what the client knows about its session.
pub struct Attendance {
    filter: &'static str,
    qos: u8,
    receiver: Receiver,
    subscribed: bool,
    is_presubscribed: bool,
}

impl Attendance {
    pub fn new(filter: &'static str, qos: u8) -> Self {
        Self { filter, qos, receiver: Receiver::default(), subscribed: false, is_presubscribed: false }
    }

    /// Records that the server has made the subscription for this connection, which has a new session.
    pub fn presubscribed(&mut self, client: &Client) {
        self.is_presubscribed = true;
        client.note(Event::Subscribed { filter: self.filter });
    }

    /// Stays for at least `stay_ms`. Clients disconnect only while there are faults, not before or after.
    ///
    /// # Errors
    /// When the connection is lost or an unexpected packet arrives.
    pub async fn attend(
        &mut self,
        client: &mut Client,
        stay_ms: u64,
        parting: Parting,
        stage: &Stage,
    ) -> io::Result<Parting> {
        if !client.session_present {
            (self.receiver, self.subscribed) = (Receiver::default(), false);
        }
        let Self { filter, qos, receiver, subscribed, is_presubscribed } = self;
        if !*subscribed && !*is_presubscribed {
            client.send(&mqtt::subscribe(Version::V5, 1, &[(filter, *qos)], &Props::default())).await?;
        }
        let leave_at = Instant::now() + Duration::from_millis(stay_ms);
        loop {
            if stage.phases.now() == Phase::Faults && Instant::now() >= leave_at {
                return Ok(parting);
            }
            match client.packet(Duration::from_millis(50)).await? {
                None => {}
                Some(Packet::SubAck { codes, .. }) if codes == [*qos] => {
                    *subscribed = true;
                    client.note(Event::Subscribed { filter });
                }
                Some(Packet::Publish(message)) => receiver.take(client, message).await?,
                Some(Packet::Ack(Ack { kind: AckKind::PubRel, id, .. })) => {
                    receiver.release(client, id).await?;
                }
                Some(other) => return Err(io::Error::other(format!("unexpected packet: {other:?}"))),
            }
        }
    }
}
