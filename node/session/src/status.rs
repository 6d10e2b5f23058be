//! The states of an outbox, packed into one byte: a second one would make every `Conn` eight bytes larger.

/// Which thread writes the outbox next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteState {
    /// The next thread that appends.
    Idle,
    /// A thread has the outbox on its list, and writes it at the end of its turn.
    Scheduled,
    /// The owner was asked to write it. Appending does not schedule it again.
    Offloaded,
    /// A thread is in the system call, and checks the outbox again afterwards.
    Writing,
    /// The socket is full. The owner continues when it is writable.
    Blocked,
    /// Nothing is written any more. This state is final.
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    None,
    /// Packets travel in WebSocket frames. The stream ends only after the client's Close frame.
    WebSocket,
    /// As `WebSocket`, and the client's Close frame has arrived.
    WebSocketClosed,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Status(u8);

impl Status {
    const WRITE_STATE: u8 = 0b111;
    const FRAMING_SHIFT: u32 = 3;
    const FRAMING: u8 = 0b11 << Self::FRAMING_SHIFT;
    const STALLED: u8 = 1 << 5;
    const RECLAIMED: u8 = 1 << 6;

    pub fn write_state(self) -> WriteState {
        match self.0 & Self::WRITE_STATE {
            0 => WriteState::Idle,
            1 => WriteState::Scheduled,
            2 => WriteState::Offloaded,
            3 => WriteState::Writing,
            4 => WriteState::Blocked,
            _ => WriteState::Finished,
        }
    }

    pub fn set_write_state(&mut self, state: WriteState) {
        debug_assert!(self.write_state() != WriteState::Finished || state == WriteState::Finished);
        self.0 = (self.0 & !Self::WRITE_STATE) | state as u8;
    }

    pub fn framing(self) -> Framing {
        match (self.0 & Self::FRAMING) >> Self::FRAMING_SHIFT {
            0 => Framing::None,
            1 => Framing::WebSocket,
            _ => Framing::WebSocketClosed,
        }
    }

    pub fn set_framing(&mut self, framing: Framing) {
        self.0 = (self.0 & !Self::FRAMING) | ((framing as u8) << Self::FRAMING_SHIFT);
    }

    /// Whether the owner has stopped reading because of backpressure, and wants a wake-up when that ends.
    pub fn is_stalled(self) -> bool {
        self.0 & Self::STALLED != 0
    }

    pub fn set_stalled(&mut self, stalled: bool) {
        self.0 = if stalled { self.0 | Self::STALLED } else { self.0 & !Self::STALLED };
    }

    /// Whether the outbox was offloaded and taken back since its last write.
    pub fn is_reclaimed(self) -> bool {
        self.0 & Self::RECLAIMED != 0
    }

    pub fn set_reclaimed(&mut self, reclaimed: bool) {
        self.0 = if reclaimed { self.0 | Self::RECLAIMED } else { self.0 & !Self::RECLAIMED };
    }
}
