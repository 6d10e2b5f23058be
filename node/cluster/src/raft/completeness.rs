//! Whether a node holds every stored message that its state refers to.

use std::fmt;

use rookery_proto::consensus as pb;

/// A snapshot has cursors into the message store, but not the messages. So a node that has the whole log may still be
/// no copy of the cluster's data. The numbers count missing messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Completeness {
    /// The store has not been checked since the node started or received a snapshot.
    #[default]
    Unverified,
    Complete,
    /// A peer that is up may have them.
    Fetching(u64),
    /// This node's own disk keeps it from checking its store, or from adding to it.
    Failing(u64),
    /// Only a member that is down, or has stopped responding, can have them.
    Stranded(u64),
    /// Every member was asked, and none has them.
    Lost(u64),
}

impl Completeness {
    pub fn missing(self) -> u64 {
        match self {
            Self::Unverified | Self::Complete => 0,
            Self::Fetching(n) | Self::Failing(n) | Self::Stranded(n) | Self::Lost(n) => n,
        }
    }

    /// Whether the node is still catching up. It does not serve clients before that ends.
    pub fn is_catching_up(self) -> bool {
        matches!(self, Self::Unverified | Self::Fetching(_))
    }

    /// Whether the node may report itself ready. If no peer that is up has a message, no other node would serve its
    /// consumer either, and one bad record must not take the whole cluster out of its load balancer.
    pub fn is_ready(self) -> bool {
        matches!(self, Self::Complete | Self::Stranded(_) | Self::Lost(_))
    }

    /// Whether the node may be promoted to voter. With [`Self::Lost`], it has everything that any member has.
    pub(super) fn may_vote(self) -> bool {
        matches!(self, Self::Complete | Self::Lost(_))
    }
}

/// For operators, after the name of the node.
impl fmt::Display for Completeness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unverified => write!(f, "verifying its message store"),
            Self::Complete => write!(f, "has all stored messages"),
            Self::Fetching(n) => write!(f, "fetching {n} stored messages from its peers"),
            Self::Failing(_) => {
                write!(f, "cannot repair its message store because of a disk error; see its log")
            }
            Self::Stranded(n) => write!(f, "missing {n} stored messages; start the members that are down"),
            Self::Lost(n) => write!(
                f,
                "missing {n} stored messages that no member can read; see `rookery cluster discard-unreadable --dry-run`"
            ),
        }
    }
}

impl From<Completeness> for pb::Completeness {
    fn from(completeness: Completeness) -> Self {
        use pb::completeness::State;
        let state = match completeness {
            Completeness::Unverified => State::Unverified,
            Completeness::Complete => State::Complete,
            Completeness::Fetching(_) => State::Fetching,
            Completeness::Failing(_) => State::Failing,
            Completeness::Stranded(_) => State::Stranded,
            Completeness::Lost(_) => State::Lost,
        };
        Self { state: state.into(), missing: completeness.missing() }
    }
}

impl From<pb::Completeness> for Completeness {
    /// A state of a later release counts as [`Self::Unverified`].
    fn from(reported: pb::Completeness) -> Self {
        use pb::completeness::State;
        match reported.state() {
            State::Unverified => Self::Unverified,
            State::Complete => Self::Complete,
            State::Fetching => Self::Fetching(reported.missing),
            State::Failing => Self::Failing(reported.missing),
            State::Stranded => Self::Stranded(reported.missing),
            State::Lost => Self::Lost(reported.missing),
        }
    }
}
