//! The bytes and queues for one client, which its lock protects.

mod chain;
mod memory;
mod offload;

use std::num::NonZeroU64;
use std::sync::Arc;

use auth::Outcome;
use mqtt::{Oversize, PublishOut, ReasonCode, encode, frame_len};
use state::Replays;

use self::chain::Chain;
use self::memory::OutboundMemory;
pub(crate) use self::memory::{HEADER_BYTES, Request, packet_bytes};
#[cfg(test)]
pub(crate) use self::offload::BULK_BYTES;
use super::acks::Receiving;
use super::closing::Stage;
use super::deliver::{Sending, SharedMessage};
use super::handshake::PendingConnack;
use super::status::{Framing, Status, WriteState};
use super::{pool, websocket};
use crate::overhead::Counted;

/// Room for the longest header of a WebSocket frame from a server.
const FRAME_HEADER_MAX: usize = 10;

/// State that most connections never need, or only for moments.
#[derive(Debug, Default)]
pub(super) struct Cold {
    /// Bytes at the front of the buffer that are already written.
    pub head: usize,
    /// Where the open WebSocket frame begins in the buffer: [`FRAME_HEADER_MAX`] bytes of room, then its payload.
    frame: Option<u32>,
    /// The output up to the last shared payload, which precedes the buffer. Never empty.
    chain: Option<Box<Chain>>,
    /// The client's Maximum Packet Size.
    pub maximum_packet: Option<u32>,
    pub connack: Option<Box<PendingConnack>>,
    pub link: Option<Arc<crate::SiteLink>>,
    pub sending: Option<Box<Sending>>,
    pub receiving: Option<Box<Receiving>>,
    pub memory: Option<Box<OutboundMemory>>,
    /// Subscriptions whose retained messages have not all been sent.
    pub replays: Option<Box<Replays>>,
    /// The answer to an authentication step, which the owner has not seen yet.
    pub outcome: Option<Box<Outcome>>,
    /// Since when something has waited because the client does not keep up, on
    /// [`Service::monotonic_ms`](super::Service::monotonic_ms).
    pub behind_since_ms: Option<NonZeroU64>,
    /// Deliveries of a persistent session or a shared subscription, or retained messages, found the outbox or the window full.
    pub wants_more: bool,
    /// The socket has been full since the client last caught up.
    is_slow: bool,
    /// Why this side has closed the connection.
    pub closed_for: Option<ReasonCode>,
    /// Nothing is written until [`Handshake::release_output`](super::Handshake::release_output).
    pub held: bool,
    _counted: Counted<Self>,
}

#[derive(Debug)]
pub(super) struct Outbound {
    buf: Vec<u8>,
    pub cold: Option<Box<Cold>>,
    /// How many deliveries may be in flight: the lower of the client's limit and ours.
    pub receive_maximum: u16,
    /// How many topic aliases may be used: the lower of the client's limit and ours.
    pub alias_maximum: u16,
    /// Packets appended since they were last counted.
    pub packets: u16,
    pub status: Status,
    pub stage: Stage,
}

/// Bytes that the writer has taken from an outbox.
#[derive(Debug)]
pub(super) struct Taken {
    pub bytes: Vec<u8>,
    /// Bytes at the front that are already written.
    pub head: usize,
    /// The bytes are a temporary copy of the start of the chain.
    is_gathered: bool,
}

impl Taken {
    pub fn unwritten(&self) -> &[u8] {
        &self.bytes[self.head..]
    }
}

impl Default for Outbound {
    fn default() -> Self {
        Self {
            buf: Vec::new(),
            cold: None,
            receive_maximum: 1,
            alias_maximum: 0,
            packets: 0,
            status: Status::default(),
            stage: Stage::default(),
        }
    }
}

impl Outbound {
    pub fn cold(&mut self) -> &mut Cold {
        self.cold.get_or_insert_default()
    }

    pub fn sending(&mut self) -> &mut Sending {
        self.cold().sending.get_or_insert_default()
    }

    pub fn receiving(&mut self) -> &mut Receiving {
        self.cold().receiving.get_or_insert_default()
    }

    pub fn try_sending(&self) -> Option<&Sending> {
        self.cold.as_ref()?.sending.as_deref()
    }

    pub fn try_sending_mut(&mut self) -> Option<&mut Sending> {
        self.cold.as_mut()?.sending.as_deref_mut()
    }

    pub fn try_receiving(&self) -> Option<&Receiving> {
        self.cold.as_ref()?.receiving.as_deref()
    }

    pub fn try_receiving_mut(&mut self) -> Option<&mut Receiving> {
        self.cold.as_mut()?.receiving.as_deref_mut()
    }

    /// The client's Maximum Packet Size; `u32::MAX`: none.
    pub fn maximum_packet(&self) -> u32 {
        self.cold.as_ref().and_then(|cold| cold.maximum_packet).unwrap_or(u32::MAX)
    }

    /// Whether nothing may be appended any more.
    pub fn is_closing(&self) -> bool {
        self.stage != Stage::Open
    }

    /// Whether CONNECT has arrived and is not answered.
    pub fn awaits_connack(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.connack.is_some())
    }

    /// Whether what waits may not be written yet. It is, once the connection closes.
    pub fn is_held(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.held) && !self.is_closing()
    }

    fn head(&self) -> usize {
        self.cold.as_ref().map_or(0, |cold| cold.head)
    }

    fn set_head(&mut self, head: usize) {
        if head > 0 || self.cold.is_some() {
            self.cold().head = head;
        }
    }

    fn chain(&self) -> Option<&Chain> {
        self.cold.as_ref()?.chain.as_deref()
    }

    /// Bytes that wait, without a buffer that was [taken](Self::take).
    pub fn len(&self) -> usize {
        self.buf.len() - self.head() + self.chain().map_or(0, Chain::len)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes that wait to be written, including those deferred until a SUBACK.
    pub fn backlog_bytes(&self) -> usize {
        self.len() + self.try_receiving().map_or(0, |receiving| receiving.deferred.len())
    }

    /// The buffer, to append one packet to. The caller appends a whole packet, or truncates the buffer again.
    ///
    /// On a WebSocket each packet gets its own frame. Receivers must not rely on that [MQTT-6.0.0-2], but
    /// Paho C forgets the second packet of a frame until the next frame arrives.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        if self.buf.capacity() == 0 {
            self.buf = pool::take();
        }
        if self.status.framing() != Framing::None {
            self.seal();
            self.cold().frame = Some(self.buf.len() as u32);
            self.buf.extend_from_slice(&[0; FRAME_HEADER_MAX]);
        }
        &mut self.buf
    }

    /// As [`Outbound::buffer`], for a PUBLISH, which may have to wait for a SUBACK.
    pub fn publish_buffer(&mut self, retained: bool) -> &mut Vec<u8> {
        if self.defers(retained) { &mut self.receiving().deferred } else { self.buffer() }
    }

    /// Whether a PUBLISH has to wait for a SUBACK.
    pub fn defers(&self, retained: bool) -> bool {
        self.try_receiving().is_some_and(|receiving| receiving.defers(retained))
    }

    /// Appends a PUBLISH without copying its payload. It must not be one that the outbox [defers](Self::defers).
    ///
    /// # Errors
    /// The packet exceeds the limit of MQTT, and nothing was appended.
    pub fn append_shared(
        &mut self,
        publish: &PublishOut<'_>,
        shared: &Arc<SharedMessage>,
    ) -> Result<(), Oversize> {
        debug_assert!(!self.defers(publish.retain));
        encode::publish_header(self.buffer(), publish)?;
        self.seal_before(shared.message.payload().len());
        let buf = std::mem::take(&mut self.buf);
        let cold = self.cold();
        let head = std::mem::take(&mut cold.head);
        cold.chain.get_or_insert_default().push_back(&buf[head..], shared.clone());
        pool::give(buf);
        Ok(())
    }

    /// Appends packets that have been counted, on a WebSocket each in its own frame.
    pub fn append_packets(&mut self, mut packets: &[u8]) {
        while let Ok(Some(len)) = frame_len(packets, u32::MAX) {
            let (packet, rest) = packets.split_at(len);
            self.buffer().extend_from_slice(packet);
            packets = rest;
        }
    }

    /// Appends one control packet; nothing once the connection is closing.
    pub fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_closing() {
            write(self.buffer());
            self.packets = self.packets.saturating_add(1);
        }
    }

    /// As [`Outbound::append`], unless the packet exceeds the client's Maximum Packet Size. Returns whether
    /// it fits.
    pub fn append_within(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        if self.is_closing() {
            return true;
        }
        let maximum = self.maximum_packet() as usize;
        let buffer = self.buffer();
        let start = buffer.len();
        write(buffer);
        let fits = buffer.len() - start <= maximum;
        if fits {
            self.packets = self.packets.saturating_add(1);
        } else {
            buffer.truncate(start);
        }
        fits
    }

    /// Appends bytes that are not MQTT packets: those of the WebSocket protocol itself.
    pub fn append_raw(&mut self, bytes: &[u8]) {
        self.seal();
        if self.buf.capacity() == 0 {
            self.buf = pool::take();
        }
        self.buf.extend_from_slice(bytes);
    }

    /// Completes the open WebSocket frame: the bytes appended since it was opened become the payload of one
    /// binary frame [MQTT-6.0.0-1].
    #[inline]
    fn seal(&mut self) {
        if self.status.framing() != Framing::None {
            self.seal_before(0);
        }
    }

    /// As [`Self::seal`], for a frame that continues with `shared_bytes` outside the buffer.
    fn seal_before(&mut self, shared_bytes: usize) {
        let Some(start) = self.cold.as_mut().and_then(|cold| cold.frame.take()) else { return };
        let start = start as usize;
        let payload = self.buf.len() - start - FRAME_HEADER_MAX + shared_bytes;
        if payload == 0 {
            self.buf.truncate(start);
            return;
        }
        let mut header = [0; FRAME_HEADER_MAX];
        header[0] = 0x82; // FIN, binary
        let len = match payload {
            0..=125 => {
                header[1] = payload as u8;
                2
            }
            126..=0xFFFF => {
                header[1] = 126;
                header[2..4].copy_from_slice(&(payload as u16).to_be_bytes());
                4
            }
            _ => {
                header[1] = 127;
                header[2..10].copy_from_slice(&(payload as u64).to_be_bytes());
                10
            }
        };
        let gap = FRAME_HEADER_MAX - len;
        self.buf[start + gap..start + FRAME_HEADER_MAX].copy_from_slice(&header[..len]);
        if gap == 0 {
            return;
        }
        if start == self.head() {
            self.set_head(start + gap);
        } else {
            self.buf.copy_within(start + gap.., start);
            self.buf.truncate(self.buf.len() - gap);
        }
    }

    /// Appends a Close frame if the connection is a WebSocket.
    pub fn close_frame(&mut self, reason: ReasonCode) {
        if self.status.framing() != Framing::None {
            let [high, low] = websocket::close_status(reason).to_be_bytes();
            self.append_raw(&[0x88, 2, high, low]); // FIN, close
        }
    }

    /// The client does not keep up: something has to wait.
    pub fn falls_behind(&mut self, now_ms: u64) {
        let since_ms = &mut self.cold().behind_since_ms;
        *since_ms = since_ms.or(NonZeroU64::new(now_ms));
    }

    /// Call it when everything is written. Deliveries may still wait for room in the window.
    pub fn may_have_caught_up(&mut self) {
        if let Some(cold) = &mut self.cold
            && !cold.wants_more
            && cold.sending.as_ref().is_none_or(|sending| !sending.has_queued())
        {
            cold.behind_since_ms = None;
            cold.is_slow = false;
        }
    }

    /// Whether the socket has been full lately, so that a copy is likely to stay in the outbox.
    pub fn is_slow(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.is_slow)
    }

    pub fn replays(&self) -> Option<&Replays> {
        self.cold.as_ref()?.replays.as_deref()
    }

    /// Takes the replays; the caller puts them back. `None` if there are none, or the connection is closing.
    pub fn take_replays(&mut self) -> Option<Box<Replays>> {
        let replays = self.cold.as_mut()?.replays.take();
        replays.filter(|_| !self.is_closing())
    }

    pub fn wants_more(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.wants_more)
    }

    /// Whether deliveries that found no room might find it now. Ignores the size of the outbox.
    pub fn may_resume(&self) -> bool {
        let has_room =
            || self.try_sending().is_none_or(|sending| sending.window.has_room(self.receive_maximum));
        // Retained messages at QoS 0 need no room in the window.
        self.wants_more() && (has_room() || self.replays().is_some())
    }

    /// Takes the next bytes for writing. The caller must [put them back](Self::put_back).
    pub fn take(&mut self) -> Taken {
        if let Some(chain) = self.chain() {
            let mut bytes = pool::take();
            chain.gather(&mut bytes);
            return Taken { bytes, head: 0, is_gathered: true };
        }
        self.seal();
        let head = self.head();
        self.set_head(0);
        Taken { bytes: std::mem::take(&mut self.buf), head, is_gathered: false }
    }

    /// Removes what was written. The rest stays in front of what was appended meanwhile.
    #[inline]
    pub fn put_back(&mut self, taken: Taken) {
        if taken.is_gathered || !taken.unwritten().is_empty() {
            self.keep_rest(taken);
        } else {
            pool::give(taken.bytes);
        }
    }

    #[cold]
    fn keep_rest(&mut self, Taken { mut bytes, mut head, is_gathered }: Taken) {
        if let Some(cold) = &mut self.cold
            && let Some(chain) = &mut cold.chain
        {
            if is_gathered {
                chain.consume(head);
            } else {
                chain.push_front(&bytes[head..]);
            }
            if chain.is_empty() {
                cold.chain = None;
            }
            return pool::give(bytes);
        }
        self.seal();
        let newer_head = self.head();
        if head > bytes.len() / 2 {
            bytes.drain(..head);
            head = 0;
        }
        bytes.extend_from_slice(&self.buf[newer_head..]);
        pool::give(std::mem::replace(&mut self.buf, bytes));
        self.set_head(head);
    }

    /// Returns the buffer to the pool if nothing waits.
    pub fn recycle(&mut self) {
        if self.is_empty() {
            self.discard();
        }
    }

    /// Discards everything that waits.
    fn discard(&mut self) {
        if let Some(cold) = &mut self.cold {
            (cold.head, cold.frame) = (0, None);
            cold.chain = None;
        }
        pool::give(std::mem::take(&mut self.buf));
    }

    /// Ends all writing, and discards what waits.
    pub fn stop_writing(&mut self) {
        self.status.set_write_state(WriteState::Finished);
        if !matches!(self.stage, Stage::Closing(_)) {
            self.stage = Stage::Closing(None);
        }
        self.discard();
    }

    /// Frees what an idle connection does not need.
    pub fn shrink(&mut self) {
        let is_written = self.is_empty();
        self.close_idle_memory();
        if let Some(cold) = &mut self.cold {
            if cold.sending.as_ref().is_some_and(|sending| sending.is_idle()) {
                cold.sending = None;
            }
            if cold.receiving.as_ref().is_some_and(|receiving| receiving.is_idle()) {
                cold.receiving = None;
            }
            let in_use = cold.head > 0
                || cold.memory.is_some()
                || cold.frame.is_some()
                || cold.chain.is_some()
                || cold.maximum_packet.is_some()
                || cold.connack.is_some()
                || cold.link.is_some()
                || cold.sending.is_some()
                || cold.receiving.is_some()
                || cold.replays.is_some()
                || cold.outcome.is_some()
                || cold.closed_for.is_some()
                || cold.held
                || cold.wants_more
                || (cold.behind_since_ms.is_some() && !is_written);
            if !in_use {
                self.cold = None;
            }
        }
        if self.is_empty() && self.buf.capacity() > 0 {
            self.recycle();
        }
    }

    /// Whether the connection uses no memory besides its own struct.
    #[cfg(test)]
    pub fn owns_nothing(&self) -> bool {
        self.buf.capacity() == 0 && self.cold.is_none()
    }
}
