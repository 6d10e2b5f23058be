//! The strategies.

use std::fmt;
use std::str::FromStr;

use mqtt::Publication;
use serde::{Deserialize, Serialize};
use util::settings::{Input, Setting, SettingError, Values, quote, text_of};

use super::SharingError;
use super::hash::key_of;

/// How a group's next member is chosen. New ones go to the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// Any, each as likely as the others.
    Random,
    /// One after the other.
    #[default]
    RoundRobin,
    /// The same one as long as it is there.
    Sticky,
    /// One after the other of those connected to the publisher's node, if there are any.
    Local,
    /// The same one for every message of a publisher.
    HashClientId,
    /// The same one for every message of a topic.
    HashTopic,
}

impl Strategy {
    pub const ALL: [Self; 6] =
        [Self::Random, Self::RoundRobin, Self::Sticky, Self::Local, Self::HashClientId, Self::HashTopic];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::RoundRobin => "round_robin",
            Self::Sticky => "sticky",
            Self::Local => "local",
            Self::HashClientId => "hash_client_id",
            Self::HashTopic => "hash_topic",
        }
    }

    /// Whether messages belong to a certain member, which is then not skipped for being busy.
    pub const fn is_affine(self) -> bool {
        matches!(self, Self::Sticky | Self::HashClientId | Self::HashTopic)
    }

    /// What the choice depends on: messages of equal keys go to the same member.
    pub fn key(self, group: &str, publication: &Publication<'_>) -> u64 {
        match self {
            Self::HashClientId => key_of(publication.publisher),
            Self::HashTopic => key_of(publication.topic),
            // All nodes begin with the same member.
            Self::Sticky => key_of(group),
            Self::Random | Self::RoundRobin | Self::Local => 0,
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Strategy {
    type Err = SharingError;

    fn from_str(name: &str) -> Result<Self, SharingError> {
        let strategy = Self::ALL.into_iter().find(|strategy| strategy.name() == name);
        strategy.ok_or_else(|| SharingError::UnknownStrategy(name.to_owned()))
    }
}

impl Setting for Strategy {
    fn values() -> Values {
        Values::Word(Self::ALL.map(Self::name).into())
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        text_of(input, "a strategy name in quotes")?.parse().map_err(SettingError::invalid)
    }

    fn show(&self) -> String {
        quote(self.name())
    }
}
