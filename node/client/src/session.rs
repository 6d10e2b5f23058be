//! A client that does one thing at a time, and can connect again.

use std::time::Duration;

use bytes::BytesMut;
use mqtt::{Message, Packet, Publication, QoS, SubOptions, decode_from_server};

use super::connection::unexpected;
use super::{Connection, Error, Login, Outgoing, Progress, Receipts, Target, within};

/// A received message.
pub struct Delivery {
    pub message: Message,
    pub dup: bool,
}

/// An open session.
pub struct Session {
    target: Target,
    login: Login,
    timeout: Duration,
    connection: Connection,
    receipts: Receipts,
}

impl Session {
    /// `timeout`: how long the broker may take for an answer.
    ///
    /// # Errors
    /// There is no connection, or the broker refuses it.
    pub async fn connect(target: Target, login: Login, timeout: Duration) -> Result<Self, Error> {
        let connection = within(timeout, "connecting", login.open(&target)).await?;
        Ok(Self { target, login, timeout, connection, receipts: Receipts::default() })
    }

    /// Connects again. Returns whether the broker still has the session, with its subscriptions.
    ///
    /// # Errors
    /// See [`Self::connect`].
    pub async fn reconnect(&mut self) -> Result<bool, Error> {
        // The broker sends unacknowledged messages again.
        self.connection = within(self.timeout, "connecting", self.login.open(&self.target)).await?;
        if !self.connection.session_present {
            self.receipts.clear();
        }
        Ok(self.connection.session_present)
    }

    /// Returns when the handshake of the message's QoS is complete.
    ///
    /// # Errors
    /// The broker refuses the message, or the connection ends.
    pub async fn publish(&mut self, message: &Publication<'_>) -> Result<(), Error> {
        let mut messages = [Outgoing::new(*message)];
        let publishing = self.connection.publish(&mut messages, Duration::MAX);
        within(self.timeout, "the acknowledgement", publishing).await?;
        match messages[0].progress {
            Progress::Answered(reason) if reason.is_error() => {
                Err(Error::refused("the broker refused the message", reason))
            }
            _ => Ok(()),
        }
    }

    /// Returns when the broker has granted all `filters`.
    ///
    /// # Errors
    /// The broker refuses one of them, or the connection ends.
    pub async fn subscribe(&mut self, filters: &[String], qos: QoS) -> Result<(), Error> {
        let options = SubOptions { qos, ..SubOptions::default() };
        within(self.timeout, "the subscription", self.connection.subscribe(filters, options)).await
    }

    /// Receives and acknowledges the next message. Sends pings meanwhile.
    ///
    /// # Errors
    /// The connection ends.
    pub async fn next_message(&mut self) -> Result<Delivery, Error> {
        loop {
            let packet = self.connection.next().await?;
            if let Some(delivery) = self.take(&packet).await? {
                return Ok(delivery);
            }
        }
    }

    async fn take(&mut self, packet: &BytesMut) -> Result<Option<Delivery>, Error> {
        let version = self.connection.version;
        let mut out = Vec::new();
        let mut delivery = None;
        match decode_from_server(packet, version)? {
            Packet::Publish(publish) => {
                if self.receipts.received(&publish, version, &mut out) {
                    let message = Message {
                        content: mqtt::Content::new(
                            publish.topic,
                            publish.payload,
                            &publish.forward_properties(),
                            "",
                        ),
                        qos: publish.qos,
                        retain: publish.retain,
                        expires_at_ms: 0,
                    };
                    delivery = Some(Delivery { message, dup: publish.dup });
                }
            }
            Packet::PubRel(ack) => self.receipts.released(ack.packet_id, version, &mut out),
            other => return Err(unexpected(&other)),
        }
        if !out.is_empty() {
            self.connection.send(&out).await?;
        }
        Ok(delivery)
    }

    /// Sends DISCONNECT and closes the connection.
    ///
    /// # Errors
    /// The connection was broken.
    pub async fn disconnect(self) -> Result<(), Error> {
        self.connection.disconnect().await
    }
}
