//! The stamp at the beginning of a measured message's payload.

use std::time::Duration;

/// Bytes of a stamp.
pub const BYTES: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The run: others may use the same topics.
    pub run: u64,
    pub publisher: u32,
    /// Counts the publisher's messages.
    pub number: u32,
    /// When the message was due or sent, since the start of the run.
    pub at: Duration,
}

impl Stamp {
    /// Overwrites the beginning of a payload, as far as there is room.
    pub fn write(&self, payload: &mut [u8]) {
        let mut bytes = [0; BYTES];
        bytes[..8].copy_from_slice(&self.run.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.publisher.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.number.to_be_bytes());
        bytes[16..].copy_from_slice(&(self.at.as_micros() as u64).to_be_bytes());
        let room = payload.len().min(BYTES);
        payload[..room].copy_from_slice(&bytes[..room]);
    }

    /// `None` if the payload is too short.
    pub fn read(payload: &[u8]) -> Option<Self> {
        let (run, rest) = payload.split_first_chunk()?;
        let (publisher, rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (at, _) = rest.split_first_chunk()?;
        Some(Self {
            run: u64::from_be_bytes(*run),
            publisher: u32::from_be_bytes(*publisher),
            number: u32::from_be_bytes(*number),
            at: Duration::from_micros(u64::from_be_bytes(*at)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_read_as_it_was_written() {
        let stamp = Stamp { run: 7, publisher: 8, number: 9, at: Duration::from_micros(10_000_001) };
        let mut payload = vec![b'x'; 30];
        stamp.write(&mut payload);
        assert_eq!(Stamp::read(&payload), Some(stamp));
        assert!(payload.ends_with(b"xxxxxx"));
        let mut short = vec![0; 5];
        stamp.write(&mut short);
        assert_eq!(Stamp::read(&short), None);
    }
}
