//! What the WebSocket layer of a front end does to the outbox. `outbound.rs` frames the MQTT packets.

use std::sync::Arc;

use mqtt::ReasonCode;

use super::Conn;
use super::closing::Stage;
use super::status::{Framing, WriteState};

/// The WebSocket close status for the reason that ends an MQTT connection. A 3.x client learns nothing else.
pub(super) fn close_status(reason: ReasonCode) -> u16 {
    use ReasonCode::*;
    match reason {
        Success | DisconnectWithWill => 1000,
        // The server goes away.
        ServerShuttingDown | UseAnotherServer | ServerMoved => 1001,
        MalformedPacket
        | ProtocolError
        | UnsupportedProtocolVersion
        | TopicFilterInvalid
        | TopicNameInvalid
        | PacketIdentifierInUse
        | PacketIdentifierNotFound
        | ReceiveMaximumExceeded
        | TopicAliasInvalid
        | PayloadFormatInvalid => 1002,
        PacketTooLarge => 1009,
        UnspecifiedError | ImplementationSpecificError => 1011,
        // Try again later.
        ServerUnavailable | ServerBusy => 1013,
        // The general status, policy violation: not authorized, taken over, too slow, above a limit.
        _ => 1008,
    }
}

/// The output of a connection below MQTT: the HTTP upgrade and control frames.
#[derive(Clone, Copy, Debug)]
pub struct WebSocketOutput<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl WebSocketOutput<'_> {
    /// From now on packets travel in WebSocket frames.
    pub fn upgraded(self) {
        self.conn.out.lock().status.set_framing(Framing::WebSocket);
    }

    /// Appends a frame of the WebSocket protocol itself, unless the connection is closing.
    pub fn append_raw(self, bytes: &[u8]) {
        self.conn.with_out(|out| {
            if !out.is_closing() {
                out.append_raw(bytes);
            }
        });
    }

    /// The client closed the WebSocket, or its upgrade failed. The client is sent `answer`, unless this side
    /// closed first.
    pub fn closed(self, answer: &[u8]) {
        let only_close_frame_was_missing = self.conn.with_out(|out| {
            if out.stage == Stage::Open {
                out.append_raw(answer);
                out.stage = Stage::Closing(None);
            }
            let awaited = out.status.framing() == Framing::WebSocket;
            if awaited {
                out.status.set_framing(Framing::WebSocketClosed);
            }
            awaited && out.status.write_state() == WriteState::Finished
        });
        if only_close_frame_was_missing {
            self.conn.transport.finish();
        } else {
            self.conn.writer().finish_if_written();
        }
    }
}
