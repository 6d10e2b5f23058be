//! Support for tests of whole clusters: real processes that can be killed, paused and restarted, an independent MQTT
//! client, and bookkeeping that compares what was acknowledged with what arrived. Each file in `tests/` tests one
//! property.

pub mod attack;
pub mod backlog;
pub mod bench;
pub mod clients;
pub mod cluster;
pub mod conformance;
pub mod failover;
pub mod faults;
pub mod growth;
pub mod http;
pub mod load;
pub mod login;
pub mod mqtt;
pub mod peers;
pub mod proxy;
pub mod reconnect;
pub mod report;
pub mod tls;
pub mod tools;
pub mod traffic;
pub mod websocket;
pub mod worker;

use std::sync::atomic::{AtomicU32, Ordering};

pub use test_servers::{self as servers, wait};

/// A client id or topic level that no other test of this run uses.
pub fn fresh(prefix: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{prefix}-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}
