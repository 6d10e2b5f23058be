//! Reads the frames of a WebSocket client piece by piece, without I/O and without assembling messages.

use super::Violation;

/// Two bytes, eight of extended length, four of mask.
const HEADER_MAX: usize = 14;
const MASK_BYTES: u8 = 4;
/// The header of a payload of at most 125 bytes.
const SMALL_HEADER_BYTES: usize = 2 + 4;
/// The first byte of a binary message in one frame, and the second of the longest small one.
const FIN_BINARY: u8 = 0x80 | BINARY;
const MASKED_SMALL_MAX: u8 = 0x80 | 125;
/// Largest payload of a control frame.
pub(super) const CONTROL_MAX: usize = 125;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
pub(super) const CLOSE: u8 = 8;
const PING: u8 = 9;
pub(super) const PONG: u8 = 10;

/// What a client has sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// The next bytes of the binary stream, never empty, maybe of many messages. Where frames and messages
    /// begin and end has no meaning for MQTT [MQTT-6.0.0-2].
    Data(&'a [u8]),
    /// To be answered by a pong with the same payload.
    Ping(Box<Control>),
    /// The client's Close frame with its status, if it has one. Nothing follows.
    Close(Option<u16>),
}

/// The payload of a control frame. Nothing else is kept until it is complete.
#[derive(Clone, PartialEq, Eq)]
pub struct Control {
    opcode: u8,
    len: u8,
    bytes: [u8; CONTROL_MAX],
}

impl Control {
    pub fn payload(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    fn push(&mut self, piece: &[u8]) {
        let len = usize::from(self.len);
        self.bytes[len..len + piece.len()].copy_from_slice(piece);
        self.len += piece.len() as u8;
    }

    /// The status of a Close frame.
    fn status(&self) -> Result<Option<u16>, Violation> {
        let (status, reason) = match self.payload() {
            [] => return Ok(None),
            [_] => return Err(Violation::protocol("truncated status code in a Close frame")),
            [high, low, reason @ ..] => (u16::from_be_bytes([*high, *low]), reason),
        };
        // Statuses of the standard that may be sent, those registered since, and those for libraries and
        // applications.
        if !matches!(status, 1000..=1003 | 1007..=1014 | 3000..=4999) {
            return Err(Violation::protocol("invalid status code in a Close frame"));
        }
        if str::from_utf8(reason).is_err() {
            return Err(Violation::new(Violation::NOT_UTF8, "Close frame reason is not UTF-8"));
        }
        Ok(Some(status))
    }
}

impl std::fmt::Debug for Control {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#x} {}", self.opcode, self.payload().escape_ascii())
    }
}

/// Reads the frames of one client by the rules of RFC 6455 for a server without extensions. Refuses text
/// [MQTT-6.0.0-1]. Every rule is enforced at the first byte that breaks it.
#[derive(Debug)]
pub struct FrameReader {
    /// The control frame that is being read.
    control: Option<Box<Control>>,
    /// Bytes of the current frame's payload that are still to come. 0: the next byte belongs to a header.
    rest: u32,
    /// Payload bytes of the current message in the frames before this one.
    message: u32,
    message_max: u32,
    /// The mask, rotated to start with the byte for the next byte of payload.
    mask: [u8; 4],
    header: [u8; HEADER_MAX],
    /// Bytes of the header that have arrived.
    have: u8,
    /// The last fragment of a message is still to come.
    fragmented: bool,
    /// The client has closed or broken the protocol. Everything else is ignored.
    over: bool,
}

impl FrameReader {
    /// `message_max`: the largest message, bytes over all its fragments.
    pub fn new(message_max: u32) -> Self {
        Self {
            control: None,
            rest: 0,
            message: 0,
            message_max,
            mask: [0; 4],
            header: [0; HEADER_MAX],
            have: 0,
            fragmented: false,
            over: false,
        }
    }

    /// Takes the next event from `input`, and unmasks its payload in place. `None`: `input` has no more, or
    /// is ignored.
    ///
    /// # Errors
    /// The client broke the protocol. Close the connection with the status of the violation.
    pub fn next<'a>(&mut self, input: &mut &'a mut [u8]) -> Option<Result<Event<'a>, Violation>> {
        while !self.over && !input.is_empty() {
            if self.rest == 0 {
                let byte = input[0];
                *input = &mut std::mem::take(input)[1..];
                match self.header_byte(byte) {
                    Ok(true) => self.begin(),
                    Ok(false) => continue,
                    Err(violation) => return Some(Err(self.fail(violation))),
                }
            } else {
                let piece = self.payload(input);
                match &mut self.control {
                    Some(control) => control.push(piece),
                    None => return Some(Ok(Event::Data(piece))),
                }
            }
            if self.rest == 0
                && let Some(control) = self.control.take()
            {
                match control.opcode {
                    PING => return Some(Ok(Event::Ping(control))),
                    CLOSE => {
                        self.over = true;
                        return Some(control.status().map(Event::Close));
                    }
                    // A pong that nobody asked for.
                    _ => {}
                }
            }
        }
        None
    }

    fn fail(&mut self, violation: Violation) -> Violation {
        self.over = true;
        violation
    }

    /// Takes one byte of a header. Returns whether it was the last.
    fn header_byte(&mut self, byte: u8) -> Result<bool, Violation> {
        self.header[usize::from(self.have)] = byte;
        self.have += 1;
        match self.have {
            1 => self.check_first(byte)?,
            2 => self.check_second(byte)?,
            _ => {}
        }
        if self.have < 2 {
            return Ok(false);
        }
        let before_mask = 2 + self.extended_bytes();
        if self.have == before_mask {
            self.check_length()?;
        }
        Ok(self.have == before_mask + MASK_BYTES)
    }

    fn check_first(&self, byte: u8) -> Result<(), Violation> {
        let (is_last, opcode) = (byte & 0x80 != 0, byte & 0x0F);
        let fault = match opcode {
            _ if byte & 0x70 != 0 => "reserved bit set without an extension",
            CONTINUATION if !self.fragmented => "unexpected continuation frame",
            TEXT | BINARY if self.fragmented => "new message inside a fragmented message",
            TEXT => return Err(Violation::new(Violation::UNSUPPORTED, "text frames are not allowed")),
            CLOSE | PING | PONG if !is_last => "fragmented control frame",
            CONTINUATION | BINARY | CLOSE | PING | PONG => return Ok(()),
            _ => "reserved opcode",
        };
        Err(Violation::protocol(fault))
    }

    fn check_second(&self, byte: u8) -> Result<(), Violation> {
        if byte & 0x80 == 0 {
            return Err(Violation::protocol("unmasked frame"));
        }
        if self.is_control() && usize::from(byte & 0x7F) > CONTROL_MAX {
            return Err(Violation::protocol("control frame exceeds 125 bytes"));
        }
        Ok(())
    }

    fn check_length(&self) -> Result<(), Violation> {
        let len = self.len();
        let least = match self.extended_bytes() {
            0 => 0,
            2 => 126,
            _ => 1 << 16,
        };
        if len < least {
            return Err(Violation::protocol("frame length is not minimally encoded"));
        }
        if len >> 63 != 0 {
            return Err(Violation::protocol("frame length has its most significant bit set"));
        }
        if !self.is_control() && len > u64::from(self.message_max - self.message) {
            return Err(Violation::new(Violation::TOO_BIG, "message exceeds the maximum packet size"));
        }
        Ok(())
    }

    /// Begins the payload of a frame whose header is complete.
    fn begin(&mut self) {
        let end = usize::from(self.have);
        self.mask.copy_from_slice(&self.header[end - usize::from(MASK_BYTES)..end]);
        // The length was checked, so it fits.
        self.rest = self.len() as u32;
        self.have = 0;
        let first = self.header[0];
        if self.is_control() {
            let control = Control { opcode: first & 0x0F, len: 0, bytes: [0; CONTROL_MAX] };
            self.control = Some(Box::new(control));
        } else {
            self.fragmented = first & 0x80 == 0;
            self.message = if self.fragmented { self.message + self.rest } else { 0 };
        }
    }

    fn is_control(&self) -> bool {
        self.header[0] & 0x08 != 0
    }

    fn extended_bytes(&self) -> u8 {
        match self.header[1] & 0x7F {
            126 => 2,
            127 => 8,
            _ => 0,
        }
    }

    fn len(&self) -> u64 {
        match self.extended_bytes() {
            0 => u64::from(self.header[1] & 0x7F),
            extended => {
                let bytes = &self.header[2..2 + usize::from(extended)];
                bytes.iter().fold(0, |len, byte| len << 8 | u64::from(*byte))
            }
        }
    }

    /// Takes the part of the payload that `input` has, and that of small messages behind it.
    fn payload<'a>(&mut self, input: &mut &'a mut [u8]) -> &'a [u8] {
        let bytes = std::mem::take(input);
        let len = bytes.len().min(self.rest as usize);
        self.rest -= len as u32;
        unmask(&mut bytes[..len], self.mask);
        self.mask.rotate_left(len % usize::from(MASK_BYTES));
        let is_whole = self.rest == 0 && !self.fragmented && !self.is_control();
        let (joined, used) = if is_whole { join_small(bytes, len) } else { (len, len) };
        let (piece, after) = bytes.split_at_mut(used);
        *input = after;
        &piece[..joined]
    }
}

/// Moves the payloads of the small messages after the first `joined` bytes to them, up to the first frame that is
/// anything else. Clients send each packet in a message of its own, and it costs less to process many at once. Returns
/// how many bytes are joined, and where the next frame begins.
fn join_small(bytes: &mut [u8], mut joined: usize) -> (usize, usize) {
    let mut at = joined;
    while let [FIN_BINARY, len @ 0x80..=MASKED_SMALL_MAX, a, b, c, d, rest @ ..] = &mut bytes[at..] {
        let (len, mask) = (usize::from(*len & 0x7F), [*a, *b, *c, *d]);
        let Some(payload) = rest.get_mut(..len) else { break };
        unmask(payload, mask);
        let from = at + SMALL_HEADER_BYTES;
        at = from + len;
        bytes.copy_within(from..at, joined);
        joined += len;
    }
    (joined, at)
}

fn unmask(bytes: &mut [u8], mask: [u8; 4]) {
    let word_mask = u32::from_ne_bytes(mask);
    let (words, tail) = bytes.as_chunks_mut::<4>();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ word_mask).to_ne_bytes();
    }
    for (byte, mask) in tail.iter_mut().zip(mask) {
        *byte ^= mask;
    }
}
