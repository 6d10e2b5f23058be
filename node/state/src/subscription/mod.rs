//! Subscriptions as the state stores them.

mod options;

use mqtt::QoS;
use mqtt::topic::parse_share;
use serde::{Deserialize, Serialize};

pub use options::{Maker, Overlap, StoredOptions, SubscriptionFlags};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The whole filter as subscribed, `$share/group/…` included.
    pub filter: Box<str>,
    pub options: StoredOptions,
    /// Subscription identifier; 0: none.
    pub id: u32,
}

/// What a subscription says besides its filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sub {
    pub options: StoredOptions,
    /// Subscription identifier; 0: none.
    pub id: u32,
}

impl Sub {
    pub(crate) fn with_filter(&self, filter: &str) -> Subscription {
        Subscription { filter: filter.into(), options: self.options, id: self.id }
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.options.qos > QoS::AtMostOnce
    }

    /// See [`StoredOptions::copy_key`].
    #[inline]
    pub(crate) fn copy_key(&self) -> u32 {
        self.options.copy_key(self.id)
    }

    /// Whether the retained messages go to a subscription [MQTT-3.3.1-9 to MQTT-3.3.1-11]: to a
    /// shared one they do not [MQTT-4.8.2].
    pub(crate) fn wants_retained(&self, filter: &str, is_new: bool) -> bool {
        parse_share(filter).is_none() && self.options.wants_retained(is_new)
    }

    /// Whether a message of `publisher` must not go to `client` [MQTT-3.8.3-3].
    #[inline]
    pub(crate) fn excludes(&self, client: &str, publisher: &str) -> bool {
        self.options.no_local && client == publisher
    }
}
