//! The options of a subscription: those of MQTT, and what the broker records about it.

use mqtt::{QoS, SubOptions};

/// The options of a subscription as the state and the nodes store them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredOptions {
    pub qos: QoS,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub flags: SubscriptionFlags,
}

const _: () = assert!(size_of::<StoredOptions>() == 4, "a fifth byte adds eight to each index entry");

impl StoredOptions {
    pub fn new(requested: SubOptions, maker: Maker) -> Self {
        let SubOptions { qos, no_local, retain_as_published, retain_handling } = requested;
        let mut flags = SubscriptionFlags::EMPTY;
        flags.set(RETAIN_HANDLING, retain_handling.min(2));
        flags.set_maker(maker);
        Self { qos, no_local, retain_as_published, flags }
    }

    /// Whether the subscription gets the messages from before it [MQTT-3.3.1-9 to MQTT-3.3.1-11].
    pub fn wants_retained(self, is_new: bool) -> bool {
        match self.flags.retain_handling() {
            0 => true,
            1 => is_new,
            _ => false,
        }
    }

    /// A client's subscriptions with the same key share a copy of a message. `id` is the subscription identifier.
    #[inline]
    pub fn copy_key(self, id: u32) -> u32 {
        match self.flags.overlap() {
            Overlap::PerIdentifier => id,
            Overlap::Merged => 0,
        }
    }
}

/// As a client requests them in a SUBSCRIBE.
impl From<SubOptions> for StoredOptions {
    fn from(requested: SubOptions) -> Self {
        Self::new(requested, Maker::Client)
    }
}

/// Only what MQTT defines.
impl From<StoredOptions> for SubOptions {
    fn from(options: StoredOptions) -> Self {
        let StoredOptions { qos, no_local, retain_as_published, flags } = options;
        Self { qos, no_local, retain_as_published, retain_handling: flags.retain_handling() }
    }
}

/// The settings of a subscription that delivery seldom reads, packed to save memory. The layout is private, and
/// independent of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionFlags(u8);

const RETAIN_HANDLING: u8 = 0b000_0011;
const MAKER: u8 = 0b000_1100;
const PER_IDENTIFIER: u8 = 0b001_0000;
const QUEUE_ALIAS: u8 = 0b010_0000;
const SUSPENDED: u8 = 0b100_0000;
const PARKED: u8 = 0b1000_0000;

impl SubscriptionFlags {
    /// Retain Handling 0, made by the client, and [`Overlap::Merged`].
    pub const EMPTY: Self = Self(0);

    /// 0 to 2, as in [`SubOptions::retain_handling`].
    pub fn retain_handling(self) -> u8 {
        self.get(RETAIN_HANDLING)
    }

    /// Sets Retain Handling 2.
    pub fn skip_retained(&mut self) {
        self.set(RETAIN_HANDLING, 2);
    }

    pub fn maker(self) -> Maker {
        match self.get(MAKER) {
            0 => Maker::Client,
            1 => Maker::Connect,
            2 => Maker::Group,
            _ => Maker::Operator,
        }
    }

    pub fn set_maker(&mut self, maker: Maker) {
        self.set(MAKER, maker as u8);
    }

    #[inline]
    pub fn overlap(self) -> Overlap {
        if self.get(PER_IDENTIFIER) == 0 { Overlap::Merged } else { Overlap::PerIdentifier }
    }

    pub fn set_overlap(&mut self, overlap: Overlap) {
        self.set(PER_IDENTIFIER, u8::from(overlap == Overlap::PerIdentifier));
    }

    /// Whether this subscription to `$share/$queue/FILTER` was requested as `$queue/FILTER`.
    pub fn is_queue_alias(self) -> bool {
        self.get(QUEUE_ALIAS) != 0
    }

    pub fn set_queue_alias(&mut self, is_alias: bool) {
        self.set(QUEUE_ALIAS, u8::from(is_alias));
    }

    /// Whether this member of a shared subscription is assigned no messages. A new SUBSCRIBE replaces the options, and so
    /// reinstates it.
    #[inline]
    pub fn is_suspended(self) -> bool {
        self.get(SUSPENDED) != 0
    }

    pub(crate) fn set_suspended(&mut self, is_suspended: bool) {
        self.set(SUSPENDED, u8::from(is_suspended));
    }

    /// Set only in the topic index, whose entry for a sole subscriber has no other spare bit.
    #[inline]
    pub(crate) fn is_parked(self) -> bool {
        self.get(PARKED) != 0
    }

    pub(crate) fn set_parked(&mut self, is_parked: bool) {
        self.set(PARKED, u8::from(is_parked));
    }

    #[inline]
    fn get(self, mask: u8) -> u8 {
        (self.0 & mask) >> mask.trailing_zeros()
    }

    fn set(&mut self, mask: u8, value: u8) {
        self.0 = (self.0 & !mask) | (value << mask.trailing_zeros());
    }
}

/// Who made a subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Maker {
    /// The client, by SUBSCRIBE.
    #[default]
    Client = 0,
    /// The server, when the client connected.
    Connect = 1,
    /// The server, because the client's user is a member of a group.
    Group = 2,
    /// An operator. It stays like one that the client made.
    Operator = 3,
}

impl Maker {
    /// As the HTTP API calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Connect => "connect",
            Self::Group => "group",
            Self::Operator => "api",
        }
    }

    /// Whether the subscription ends at the next CONNECT unless the server makes it again.
    pub fn is_renewed(self) -> bool {
        matches!(self, Self::Connect | Self::Group)
    }
}

/// Which of a client's overlapping subscriptions share one copy of a message.
///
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

util::settings::word_setting!(Overlap { PerIdentifier = "per_identifier", Merged = "merged" });
