//! What a client has recently asked for, in one byte.

const SUBSCRIBING: u8 = 1;
const HAS_PUBLISHED: u8 = 1 << 1;
const AWAITS_REPLY: u8 = 1 << 2;

#[derive(Clone, Copy, Debug, Default)]
pub struct Requests(u8);

impl Requests {
    /// Whether a packet of this turn will be answered, if only by closing the connection.
    pub fn awaits_reply(self) -> bool {
        self.0 & AWAITS_REPLY != 0
    }

    pub fn has_published(self) -> bool {
        self.0 & HAS_PUBLISHED != 0
    }

    /// A persistent session's SUBSCRIBE or UNSUBSCRIBE may be unanswered.
    pub(super) fn is_subscribing(self) -> bool {
        self.0 & SUBSCRIBING != 0
    }

    pub(super) fn set_subscribing(&mut self, is_subscribing: bool) {
        self.0 = if is_subscribing { self.0 | SUBSCRIBING } else { self.0 & !SUBSCRIBING };
    }

    pub(super) fn begin_turn(&mut self) {
        self.0 &= !AWAITS_REPLY;
    }

    /// Notes a packet by the first byte of its fixed header.
    #[inline]
    pub(super) fn note(&mut self, header: u8) {
        self.0 |= match header {
            // PUBLISH at QoS 0, and above.
            0x30 | 0x31 => HAS_PUBLISHED,
            0x32..=0x3f => HAS_PUBLISHED | AWAITS_REPLY,
            // PUBACK and PUBCOMP.
            0x40 | 0x70 => 0,
            _ => AWAITS_REPLY,
        };
    }
}
