//! A recorded subscriber. It acknowledges all messages and records the new ones.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use client::{Connection, Receipts};
use mqtt::{Packet, Publish, QoS, decode_from_server, encode};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::super::exit::Failure;
use super::connection::{self, Caller, KEEP_ALIVE_S, VERSION};
use super::history::{StreamId, SubscriberId};
use super::record::Record;

pub struct Subscriber {
    pub id: SubscriberId,
    pub caller: Caller,
    pub filter: String,
    pub qos: QoS,
    pub record: Arc<Mutex<Record>>,
    /// True once the subscriber must stop.
    pub stop: watch::Receiver<bool>,
    /// Told of the first subscription.
    pub ready: Option<tokio::sync::oneshot::Sender<()>>,
}

impl Subscriber {
    /// Receives until told to stop.
    pub async fn run(mut self) {
        let mut stop = self.stop.clone();
        tokio::select! {
            () = self.receive_always() => {}
            // An error means that the run was aborted.
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// Receives, and reconnects when a connection is lost.
    async fn receive_always(&mut self) {
        let mut lost_at = None;
        let mut subscribed = false;
        let mut receipts = Receipts::default();
        loop {
            let mut connection = self.caller.connect().await;
            if let Some(lost_at) = lost_at.take() {
                self.record.lock().reconnected(lost_at);
            }
            if !connection.session_present {
                receipts.clear();
                if subscribed && self.caller.persistent {
                    self.record.lock().history.session_lost(&self.caller.client_id);
                }
                subscribed = false;
            }
            let Err(_) = self.receive(&mut connection, &mut subscribed, &mut receipts).await;
            let mut record = self.record.lock();
            record.history.disconnected(self.id);
            record.nodes[self.caller.node].broken += 1;
            lost_at = Some(record.now());
            drop(record);
            self.caller.choose_next_node();
        }
    }

    /// Returns when the connection fails.
    async fn receive(
        &mut self,
        connection: &mut Connection,
        subscribed: &mut bool,
        receipts: &mut Receipts,
    ) -> Result<Infallible, Failure> {
        if !*subscribed {
            connection::subscribe(connection, &self.filter, self.qos, self.caller.common.timeout).await?;
            *subscribed = true;
        }
        self.record.lock().history.connected(self.id);
        if let Some(ready) = self.ready.take() {
            // Nobody waits if the run was aborted.
            let _ = ready.send(());
        }
        let ping_after = Duration::from_secs(u64::from(KEEP_ALIVE_S) / 3);
        loop {
            let packet = match tokio::time::timeout(ping_after, connection.receive()).await {
                Ok(packet) => packet?,
                Err(_) => {
                    let mut out = Vec::new();
                    encode::pingreq(&mut out);
                    connection.send(&out).await?;
                    let answer = async { Ok(connection.receive().await?) };
                    connection::with_timeout(self.caller.common.timeout, answer).await?
                }
            };
            let mut out = Vec::new();
            match decode_from_server(&packet, VERSION)? {
                Packet::Publish(publish) => self.take(&publish, receipts, &mut out),
                Packet::PubRel(ack) => receipts.released(ack.packet_id, VERSION, &mut out),
                Packet::PingResp => {}
                other => return Err(connection::unexpected(&other)),
            }
            if !out.is_empty() {
                connection.send(&out).await?;
            }
        }
    }

    fn take(&self, publish: &Publish<'_>, receipts: &mut Receipts, out: &mut Vec<u8>) {
        if receipts.received(publish, VERSION, out)
            && let Some((stream, number)) = parse(publish.payload)
        {
            self.record.lock().history.received(self.id, stream, number, publish.dup);
        }
    }
}

/// The stream and number of a message; `None` if no recorded publisher sent it.
pub fn parse(payload: &[u8]) -> Option<(StreamId, u32)> {
    let (stream, number) = std::str::from_utf8(payload).ok()?.split_once(' ')?;
    Some((StreamId(stream.parse().ok()?), number.parse().ok()?))
}
