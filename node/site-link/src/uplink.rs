//! A site's messages on the link. Each begins with a short user property, the *tag*, from which the center restores the
//! properties that a plain bridge sends in full.

use mqtt::bridge::{HOPS, ORIGIN_ID, ORIGIN_TIME};
use mqtt::{Properties, Property, encode};
use serde::{Deserialize, Serialize};

use crate::seal::{Content, Sealer};
use crate::{BacklogReport, Frame, Malformed, Position, Request};

const TAG_NAME: &str = "";
/// The offsets that fit into two and three bytes. A new base is cheaper than larger ones.
const INDEX_OFFSET_MAX: u64 = (1 << 14) - 1;
const TIME_OFFSET_MAX_MS: u64 = (1 << 21) - 1;

/// Where a message is from, which decides what the center adds to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The site received it from a client at this time. The center adds all marks.
    Local { time_ms: u64 },
    /// The message has its marks, and the site has assigned its origin ID.
    Marked,
    /// The message has its marks, and the origin ID of an earlier bridge, whose retries the link cannot recognize.
    Relayed,
    /// The message is a [`BacklogReport`] in binary form.
    Report,
    /// The message is from another flow that shares the connection.
    Unrelated,
}

/// What a link says about a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    pub origin: Origin,
    /// Meaningless unless [`Self::is_sequenced`].
    pub position: Position,
    /// 0, or the number of the batch in which a held message is retried.
    pub attempt: u32,
    /// The expiry by the center's clock; 0: none.
    pub deadline_ms: u64,
}

impl Context {
    pub fn is_sequenced(&self) -> bool {
        !matches!(self.origin, Origin::Report | Origin::Unrelated)
    }
}

/// A [`Context`] whose index and time are relative to the base. They are not relative to the previous message, because the
/// center may refuse that one before it reads the tag.
#[derive(Serialize, Deserialize)]
struct Tag {
    origin: Origin,
    index: u64,
    attempt_and_deadline: Option<(u32, u64)>,
}

impl Frame for Tag {}

/// Appends the properties of a message as it leaves a cluster, without the seal. `origin`: its ID and receive time.
pub fn add_marks(out: &mut Vec<u8>, origin: Option<(&str, u64)>, properties: &[u8], cluster: &str) {
    // All these texts are short.
    if let Some((id, time_ms)) = origin {
        let _ = encode::user_property(out, ORIGIN_ID, id);
        let _ = encode::user_property(out, ORIGIN_TIME, &time_ms.to_string());
    }
    out.extend_from_slice(properties);
    if !cluster.is_empty() {
        let _ = encode::user_property(out, HOPS, cluster);
    }
}

impl Position {
    /// The position and the receive time in a row ID. `None`: the ID has another form.
    pub fn from_row_id(id: &str) -> Option<(Self, u64)> {
        let mut parts = id.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let sequence = parts.next()??;
        let time_ms = parts.next()??;
        let position = Self { sequence, index: parts.next()?? };
        (position.row_id(time_ms) == id).then_some((position, time_ms))
    }

    /// A position in a sequence of its own, for a message that has only an opaque ID.
    pub fn solitary(id: &str) -> Self {
        Self { sequence: crate::stable_hash([id.as_bytes()]), index: 0 }
    }

    fn row_id(self, time_ms: u64) -> String {
        format!("{:x}-{time_ms:x}-{:x}", self.sequence, self.index)
    }
}

/// The site's end of one connection.
#[derive(Debug, Default)]
pub struct Encoder {
    base: Position,
    base_ms: u64,
}

impl Encoder {
    /// Returns `properties` with a tag. If that needs a new base, the request is appended to `out`.
    pub fn encode(&mut self, context: Context, properties: &[u8], out: &mut Vec<u8>) -> Vec<u8> {
        let Context { mut origin, position, attempt, deadline_ms } = context;
        let position = if context.is_sequenced() { position } else { self.base };
        let time_ms = if let Origin::Local { time_ms } = origin { time_ms } else { self.base_ms };
        if position.sequence != self.base.sequence
            || position.index.wrapping_sub(self.base.index) > INDEX_OFFSET_MAX
            || time_ms.wrapping_sub(self.base_ms) > TIME_OFFSET_MAX_MS
        {
            *self = Self { base: position, base_ms: time_ms };
            Request::Base { position, time_ms }.write_packet(out);
        }
        if let Origin::Local { time_ms } = &mut origin {
            *time_ms = time_ms.wrapping_sub(self.base_ms);
        }
        let tag = Tag {
            origin,
            index: position.index.wrapping_sub(self.base.index),
            attempt_and_deadline: (attempt > 0 || deadline_ms > 0).then_some((attempt, deadline_ms)),
        };
        let mut tagged = Vec::new();
        // A tag is short.
        let _ = encode::user_property(&mut tagged, TAG_NAME, &tag.to_text());
        tagged.extend_from_slice(properties);
        tagged
    }
}

/// A message as a plain bridge would have sent it.
#[derive(Debug)]
pub struct Decoded {
    pub context: Context,
    pub properties: Vec<u8>,
    /// `None`: the payload is the one that arrived.
    pub payload: Option<Vec<u8>>,
}

/// The center's end of one connection.
#[derive(Debug)]
pub struct Decoder {
    pub sealer: Sealer,
    base: Position,
    base_ms: u64,
}

impl Decoder {
    /// `sealer` is the site's [delegate](Sealer::delegate).
    pub fn new(sealer: Sealer) -> Self {
        Self { sealer, base: Position::default(), base_ms: 0 }
    }

    /// Handles [`Request::Base`].
    pub fn rebase(&mut self, position: Position, time_ms: u64) {
        self.base = position;
        self.base_ms = time_ms;
    }

    /// # Errors
    /// The message has no valid tag.
    pub fn decode(&self, content: Content<'_>, tagged: &[u8]) -> Result<Decoded, Malformed> {
        let mut all = Properties::new(tagged);
        let Some(Property::UserProperty(TAG_NAME, text)) = all.next() else { return Err(Malformed) };
        let Tag { mut origin, index, attempt_and_deadline } = Tag::from_text(text)?;
        let mut properties = Vec::new();
        all.try_for_each(|property| encode::property(&mut properties, property)).map_err(|_| Malformed)?;

        let position = Position { index: self.base.index.wrapping_add(index), ..self.base };
        let mut payload = None;
        match &mut origin {
            Origin::Local { time_ms } => {
                *time_ms = time_ms.wrapping_add(self.base_ms);
                properties = self.marked(content, Some((&position.row_id(*time_ms), *time_ms)), &properties);
            }
            Origin::Report => {
                let json = payload.insert(BacklogReport::from_bytes(content.payload)?.to_json());
                properties = self.marked(Content { payload: json, ..content }, None, &properties);
            }
            Origin::Marked | Origin::Relayed | Origin::Unrelated => {}
        }
        let (attempt, deadline_ms) = attempt_and_deadline.unwrap_or_default();
        Ok(Decoded { context: Context { origin, position, attempt, deadline_ms }, properties, payload })
    }

    fn marked(&self, content: Content<'_>, origin: Option<(&str, u64)>, properties: &[u8]) -> Vec<u8> {
        let mut marked = Vec::new();
        add_marks(&mut marked, origin, properties, &self.sealer.cluster);
        self.sealer.seal(content, &marked)
    }
}
