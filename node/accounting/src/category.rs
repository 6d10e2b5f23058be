/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// Sessions, subscriptions, routes and wills.
    Sessions,
    /// Retained and delayed messages.
    Retained,
    /// Connections without their buffers.
    Connections,
    /// The in-memory part of the queues of persistent sessions and shared subscriptions.
    Queues,
    /// Bytes that wait for a client or another node.
    Outbound,
    /// Incomplete packets, and publishes that wait for their turn.
    Inbound,
    /// Stream readers, and pages that are being read from the message store.
    Replays,
    Flows,
    /// Stored messages that are not yet in a file.
    Unwritten,
    /// Proposals and cached Raft entries.
    Log,
    /// The caches and tables of the message store and its index.
    Store,
    /// The caches of verified logins.
    Logins,
    /// Responses of the HTTP API that are not yet written.
    Api,
}

/// Decides how a category competes for memory. The classes are restricted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Work in progress. It waits when there is no room.
    Buffer,
    /// Outlives connections and restarts. It is refused when there is no room.
    State,
    /// Refused last, so that clients can still connect and drain.
    Connection,
    /// What the node needs to make progress, under bounds of its own. It is never refused, and shrinks the other classes.
    System,
}

impl Category {
    pub const ALL: [Self; 13] = [
        Self::Sessions,
        Self::Retained,
        Self::Connections,
        Self::Queues,
        Self::Outbound,
        Self::Inbound,
        Self::Replays,
        Self::Flows,
        Self::Unwritten,
        Self::Log,
        Self::Store,
        Self::Logins,
        Self::Api,
    ];

    /// The value of the metric label `category`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sessions => "sessions",
            Self::Retained => "retained",
            Self::Connections => "connections",
            Self::Queues => "queues",
            Self::Outbound => "outbound",
            Self::Inbound => "inbound",
            Self::Replays => "replays",
            Self::Flows => "flows",
            Self::Unwritten => "unwritten",
            Self::Log => "log",
            Self::Store => "store",
            Self::Logins => "logins",
            Self::Api => "api",
        }
    }

    pub const fn class(self) -> Class {
        match self {
            Self::Sessions | Self::Retained => Class::State,
            Self::Connections => Class::Connection,
            Self::Outbound | Self::Inbound | Self::Replays => Class::Buffer,
            Self::Queues
            | Self::Flows
            | Self::Unwritten
            | Self::Log
            | Self::Store
            | Self::Logins
            | Self::Api => Class::System,
        }
    }
}
