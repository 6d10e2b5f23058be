//! The gRPC messages and services between Rookery's nodes.

/// Raft, membership and joining.
pub mod consensus {
    tonic::include_proto!("rookery.consensus.v1");
}

/// Connection checks for stalled flows.
pub mod flows {
    tonic::include_proto!("rookery.flows.v1");
}

/// Requests about the whole cluster, from one member to the others.
pub mod inquiry {
    tonic::include_proto!("rookery.inquiry.v1");
}

/// Copies of cached logins.
pub mod logins {
    tonic::include_proto!("rookery.logins.v1");
}

/// Forward streams, leases, traces and $SYS values.
pub mod peer {
    tonic::include_proto!("rookery.peer.v1");
}

/// Copies of stored messages, for a member that lacks them.
pub mod repair {
    tonic::include_proto!("rookery.repair.v1");
}

/// The keys of TLS session tickets.
pub mod tickets {
    tonic::include_proto!("rookery.tickets.v1");
}
