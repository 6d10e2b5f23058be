//! Support for tests of whole clusters: real processes that can be killed, paused and restarted, an independent MQTT
//! client, and bookkeeping that compares what was acknowledged with what arrived. Each file in `tests/` tests one
//! property.

pub mod args;
pub mod attack;
pub mod backlog;
pub mod clients;
pub mod cluster;
pub mod conformance;
pub mod expected;
pub mod failover;
pub mod faults;
pub mod growth;
pub mod http;
pub mod lifecycle;
pub mod load;
pub mod login;
pub mod mqtt;
mod names;
pub mod peers;
pub mod proxy;
pub mod reconnect;
pub mod report;
pub mod tls;
pub mod tools;
pub mod traffic;
pub mod websocket;
pub mod worker;

pub use names::{NameSeries, fresh};
pub use test_servers::{self as servers, wait};
