//! The options of a subscription in commands and snapshots. Frozen.

use mqtt::{QoS, SubOptions};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::subscription::{Maker, Overlap, StoredOptions};

#[derive(Serialize, Deserialize)]
struct Options {
    qos: QoS,
    no_local: bool,
    retain_as_published: bool,
    /// Retain Handling, and the flags that later releases put into its spare bits.
    packed: u8,
}

const RETAIN_HANDLING: u8 = 0b0000_0011;
const PER_IDENTIFIER: u8 = 0b0000_0100;
const QUEUE_ALIAS: u8 = 0b0000_1000;
const MAKER: u8 = 0b0011_0000;
const BY_CONNECT: u8 = 0b0001_0000;
const BY_GROUP: u8 = 0b0010_0000;
const BY_OPERATOR: u8 = 0b0011_0000;
const SUSPENDED: u8 = 0b1000_0000;

impl Serialize for StoredOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { qos, no_local, retain_as_published, flags } = *self;
        let mut packed = flags.retain_handling();
        packed |= match flags.maker() {
            Maker::Client => 0,
            Maker::Connect => BY_CONNECT,
            Maker::Group => BY_GROUP,
            Maker::Operator => BY_OPERATOR,
        };
        if flags.overlap() == Overlap::PerIdentifier {
            packed |= PER_IDENTIFIER;
        }
        if flags.is_queue_alias() {
            packed |= QUEUE_ALIAS;
        }
        if flags.is_suspended() {
            packed |= SUSPENDED;
        }
        Options { qos, no_local, retain_as_published, packed }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Options { qos, no_local, retain_as_published, packed } = Options::deserialize(deserializer)?;
        let retain_handling = packed & RETAIN_HANDLING;
        let maker = match packed & MAKER {
            BY_CONNECT => Maker::Connect,
            BY_GROUP => Maker::Group,
            BY_OPERATOR => Maker::Operator,
            _ => Maker::Client,
        };
        let overlap = if packed & PER_IDENTIFIER == 0 { Overlap::Merged } else { Overlap::PerIdentifier };
        let mut options =
            Self::new(SubOptions { qos, no_local, retain_as_published, retain_handling }, maker);
        options.flags.set_overlap(overlap);
        options.flags.set_queue_alias(packed & QUEUE_ALIAS != 0);
        options.flags.set_suspended(packed & SUSPENDED != 0);
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_that_a_release_wrote_keeps_its_meaning_and_is_written_back() {
        for packed in (0..=u8::MAX).filter(|packed| packed & 0x40 == 0 && packed & 3 != 3) {
            let bytes = [2, 1, 0, packed];
            let options: StoredOptions = postcard::from_bytes(&bytes).expect("options");
            let retain_handling = packed & 3;
            let requested = SubOptions {
                qos: QoS::ExactlyOnce,
                no_local: true,
                retain_as_published: false,
                retain_handling,
            };
            let makers = [Maker::Client, Maker::Connect, Maker::Group, Maker::Operator];
            assert_eq!(SubOptions::from(options), requested);
            assert_eq!(options.flags.overlap() == Overlap::PerIdentifier, packed & 0x04 != 0);
            assert_eq!(options.flags.is_queue_alias(), packed & 0x08 != 0);
            assert_eq!(options.flags.maker(), makers[usize::from((packed >> 4) & 3)]);
            assert_eq!(options.flags.is_suspended(), packed & 0x80 != 0);
            assert_eq!(postcard::to_vec(&options).expect("encodable"), bytes);
        }
    }
}
