//! Publishes many messages at a time.

use std::time::Duration;

use mqtt::encode::{self, PublishOut};
use mqtt::{Packet, Publication, QoS, ReasonCode, decode_from_server};
use tokio::time::{timeout, timeout_at};
use util::env;

use super::connection::{silent, unexpected};
use super::{Connection, Error, within};

/// Messages that may wait for their acknowledgement, however many the broker allows. It bounds the acknowledgements that
/// can lie in a buffer while the client only writes.
const WINDOW: usize = 1_024;
/// Bytes after which a write begins.
const WRITE_BYTES: usize = 64 << 10;
/// The longest patience: more than anybody has, and little enough to be added to any time.
const PATIENCE_MAX: Duration = Duration::from_secs(86_400);
/// How long to wait for each packet that a broken connection may still have.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// How far a message has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Progress {
    #[default]
    New,
    /// It was sent with this packet id, and has no answer.
    Sent(u16),
    /// At QoS 2 the broker has it, and waits for the PUBREL of this packet id.
    Received(u16),
    /// The broker's answer. At QoS 0: success once it is written.
    Answered(ReasonCode),
}

impl Progress {
    fn packet_id(self) -> Option<u16> {
        match self {
            Self::Sent(id) | Self::Received(id) => Some(id),
            Self::New | Self::Answered(_) => None,
        }
    }
}

/// A message on its way to the broker.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    pub message: Publication<'a>,
    pub progress: Progress,
}

impl<'a> Outgoing<'a> {
    pub fn new(message: Publication<'a>) -> Self {
        Self { message, progress: Progress::New }
    }

    fn is_answered(&self) -> bool {
        matches!(self.progress, Progress::Answered(_))
    }
}

impl Connection {
    /// Publishes messages in order, as many at a time as the broker allows, and returns when all are answered. Those that
    /// are answered already are left out. If the broker has kept the session, handshakes of the earlier connection go on as
    /// its messages have left them, with its `last_id`.
    ///
    /// Messages that arrive meanwhile are dropped without an acknowledgement, so the broker sends them again with the next
    /// connection.
    ///
    /// # Errors
    /// The connection ends, or no answer comes for `patience`. `messages` tells how far each one has come.
    pub async fn publish(&mut self, messages: &mut [Outgoing<'_>], patience: Duration) -> Result<(), Error> {
        let window = WINDOW.min(self.limits.receive_maximum.into());
        // All before `first` are answered, and nothing from `next` on was sent.
        let (mut first, mut next) = (0, 0);
        let mut out = Vec::new();
        let patience = patience.min(PATIENCE_MAX);
        let mut deadline = env::now() + patience;
        loop {
            let begin = next;
            while next < messages.len() && next - first < window && out.len() < WRITE_BYTES {
                self.append(&mut messages[next], &mut out);
                next += 1;
            }
            if !out.is_empty() {
                if let Err(error) = within(patience, "sending", self.send(&out)).await {
                    let said = self.drain_received(&mut messages[first..next]).await;
                    return Err(said.unwrap_or(error));
                }
                out.clear();
                deadline = env::now() + patience;
                let written = messages[begin..next].iter_mut().filter(|sent| sent.progress == Progress::New);
                written.for_each(|sent| sent.progress = Progress::Answered(ReasonCode::Success));
            }
            first += messages[first..next].iter().take_while(|message| message.is_answered()).count();
            if first == messages.len() {
                return Ok(());
            }
            if next < messages.len() && next - first < window {
                continue;
            }
            let packet = timeout_at(deadline, self.wire.receive()).await.map_err(|_| silent())??;
            let mut has_answers = self.answered(&packet, &mut messages[first..next], &mut out)?;
            // What has arrived with it is read at once, so that the next write has as many messages.
            while let Some(packet) = self.wire.buffered()? {
                has_answers |= self.answered(&packet, &mut messages[first..next], &mut out)?;
            }
            if has_answers {
                deadline = env::now() + patience;
            }
        }
    }

    /// Appends what the message needs next. At QoS 0 it stays [`Progress::New`].
    fn append(&mut self, outgoing: &mut Outgoing<'_>, out: &mut Vec<u8>) {
        let (packet_id, dup) = match outgoing.progress {
            Progress::Answered(_) => return,
            Progress::Received(id) => return encode::pubrel(out, self.version, id, ReasonCode::Success),
            Progress::Sent(id) => (id, true),
            Progress::New if outgoing.message.qos == QoS::AtMostOnce => (0, false),
            Progress::New => (self.packet_id(), false),
        };
        let packet = PublishOut { packet_id, dup, ..PublishOut::new(self.version, &outgoing.message) };
        let fits = encode::publish_len(&packet) <= self.limits.maximum_packet_size as usize;
        if !fits || encode::publish(out, &packet).is_err() {
            // The broker would end the connection [MQTT-3.2.2-15].
            outgoing.progress = Progress::Answered(ReasonCode::PacketTooLarge);
        } else if packet_id != 0 {
            outgoing.progress = Progress::Sent(packet_id);
        }
    }

    /// Reads what the broker has sent before the connection broke: acknowledgements count, and it may have said why.
    async fn drain_received(&mut self, open: &mut [Outgoing<'_>]) -> Option<Error> {
        let mut out = Vec::new();
        while let Ok(Ok(packet)) = timeout(DRAIN_TIMEOUT, self.wire.receive()).await {
            if let Err(error) = self.answered(&packet, open, &mut out) {
                return Some(error);
            }
        }
        None
    }

    /// Notes an acknowledgement, and appends the answer to it. False: the packet is none of an open message.
    fn answered(&self, packet: &[u8], open: &mut [Outgoing<'_>], out: &mut Vec<u8>) -> Result<bool, Error> {
        let (ack, is_last) = match decode_from_server(packet, self.version)? {
            Packet::PubAck(ack) | Packet::PubComp(ack) => (ack, true),
            Packet::PubRec(ack) => (ack, ack.reason.is_error()),
            Packet::Publish(_) | Packet::PubRel(_) | Packet::PingResp => return Ok(false),
            other => return Err(unexpected(&other)),
        };
        let of_ack = |message: &&mut Outgoing<'_>| message.progress.packet_id() == Some(ack.packet_id);
        let Some(message) = open.iter_mut().find(of_ack) else { return Ok(false) };
        if is_last {
            message.progress = Progress::Answered(ack.reason);
        } else {
            encode::pubrel(out, self.version, ack.packet_id, ReasonCode::Success);
            message.progress = Progress::Received(ack.packet_id);
        }
        Ok(true)
    }
}
