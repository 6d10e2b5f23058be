//! Which of a client's overlapping subscriptions share one copy of a message.

use mqtt::SubOptions;

/// A spare bit in the byte of Retain Handling, like those of [`Maker`](crate::Maker): the stored format stays as it is.
const PER_IDENTIFIER: u8 = 0b100;

/// It is part of a subscription, so all nodes agree on it whatever their configuration. A copy has the highest QoS of its
/// subscriptions [MQTT-3.3.4-2].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overlap {
    /// The subscription shares its copy only with those that have the same identifier [MQTT-3.3.4-5].
    #[default]
    PerIdentifier,
    /// All such subscriptions, and those without an identifier, share one copy, which has all their identifiers
    /// [MQTT-3.3.4-4].
    Merged,
}

impl Overlap {
    /// The options as they are stored. Unmarked ones, such as those of earlier releases, are `Merged`.
    #[must_use]
    pub fn mark(self, options: SubOptions) -> SubOptions {
        let bit = if self == Self::PerIdentifier { PER_IDENTIFIER } else { 0 };
        SubOptions { retain_handling: (options.retain_handling & !PER_IDENTIFIER) | bit, ..options }
    }

    /// Subscriptions of one client with the same key share a copy.
    #[inline]
    pub fn key(options: SubOptions, id: u32) -> u32 {
        if options.retain_handling & PER_IDENTIFIER == 0 { 0 } else { id }
    }
}

util::settings::word_setting!(Overlap { PerIdentifier = "per_identifier", Merged = "merged" });
