//! Encoding of packs, as the log stores them and nodes exchange them.

use serde::{Deserialize, Serialize};
use util::wire::Malformed;

use super::commands::put;
use super::fields::FieldError;
use crate::release::UnreleasedLevel;
use crate::{Command, Epoch, NodeId, Pack};

/// First byte of an encoded pack.
const VERSION: u8 = 1;

/// Why bytes are not a pack.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PackError {
    #[error("the pack has format version {0}, this node supports {VERSION}")]
    Version(u8),
    #[error("the pack has a command of kind {0} that is unknown to this node; upgrade it")]
    UnknownCommand(u32),
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error(transparent)]
    Unreleased(#[from] UnreleasedLevel),
    #[error("the pack is corrupt: {0}")]
    Damaged(#[from] Malformed),
    #[error("the pack is corrupt: {0} trailing bytes")]
    TrailingBytes(usize),
    #[error("the pack is corrupt: nested multipart command")]
    NestedParts,
    #[error("this build supports feature level {understood}, but the cluster uses {used}; upgrade this node")]
    Outdated { understood: u32, used: u32 },
}

#[derive(Serialize, Deserialize)]
struct Header {
    origin: NodeId,
    epoch: Epoch,
    seq: u64,
    commands: u32,
}

impl Pack {
    /// See [`Command::encode`].
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Self::encode_header(self.origin, self.epoch, self.seq, self.commands.len() as u32);
        for command in &self.commands {
            bytes.extend_from_slice(&command.encode());
        }
        bytes
    }

    /// The header of a pack. The caller appends this many encoded commands.
    pub fn encode_header(origin: NodeId, epoch: Epoch, seq: u64, commands: u32) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        put(&mut bytes, &Header { origin, epoch, seq, commands });
        bytes
    }

    /// A pack's origin, epoch and sequence; `None` if the bytes are not a pack of this format.
    pub fn origin_of(bytes: &[u8]) -> Option<(NodeId, Epoch, u64)> {
        let (version, rest) = bytes.split_first()?;
        let (header, _): (Header, _) = postcard::take_from_bytes(rest).ok()?;
        (*version == VERSION).then_some((header.origin, header.epoch, header.seq))
    }

    /// # Errors
    /// The bytes are damaged, of a newer format, or have a command that this build does not know. A node must
    /// stop then: skipping the command would let its state diverge.
    pub fn decode(bytes: &[u8]) -> Result<Self, PackError> {
        let (version, rest) = bytes.split_first().ok_or(Malformed::Truncated)?;
        if *version != VERSION {
            return Err(PackError::Version(*version));
        }
        let (header, mut rest): (Header, _) = postcard::take_from_bytes(rest).map_err(Malformed::from)?;
        // A command takes at least a byte: a damaged count must not reserve more than that.
        let mut commands = Vec::with_capacity((header.commands as usize).min(rest.len()).min(512));
        for _ in 0..header.commands {
            commands.push(Command::take(&mut rest)?);
        }
        if !rest.is_empty() {
            return Err(PackError::TrailingBytes(rest.len()));
        }
        Ok(Self { origin: header.origin, epoch: header.epoch, seq: header.seq, commands })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack() -> Pack {
        let commands = vec![
            Command::Tick { elapsed_ms: 5 },
            Command::Sweep { clients: vec!["c".into()], routes: vec!["a/+".into()] },
        ];
        Pack { origin: 7, epoch: 3, seq: 9, commands }
    }

    #[test]
    fn a_pack_survives_encoding() {
        assert_eq!(Pack::decode(&pack().encode()), Ok(pack()));
        assert_eq!(Pack::origin_of(&pack().encode()), Some((7, 3, 9)));
    }

    #[test]
    fn an_unknown_command_is_named() {
        let empty = Pack { commands: vec![], ..pack() };
        let mut bytes = empty.encode();
        *bytes.last_mut().expect("not empty") = 1;
        bytes.push(99);
        assert_eq!(Pack::decode(&bytes), Err(PackError::UnknownCommand(99)));
    }

    #[test]
    fn a_newer_version_is_named() {
        let mut bytes = pack().encode();
        bytes[0] = 2;
        assert_eq!(Pack::decode(&bytes), Err(PackError::Version(2)));
    }

    #[test]
    fn damaged_bytes_are_an_error() {
        let bytes = pack().encode();
        for cut in 0..bytes.len() {
            assert!(Pack::decode(&bytes[..cut]).is_err());
        }
        let mut longer = bytes;
        longer.push(0);
        assert_eq!(Pack::decode(&longer), Err(PackError::TrailingBytes(1)));
    }
}
