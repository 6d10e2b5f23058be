//! Measures a node whose state grows: how long a snapshot blocks `apply`, how long a restart takes, and whether memory
//! is freed when sessions end. `connected` has the clients in the process of the node, `sockets` in several others.

mod backup;
mod churn;
#[cfg(feature = "in-memory")]
pub mod connected;
mod restart;
mod rig;
pub mod sockets;
mod stall;
mod trend;

pub use churn::{Arenas, Churn, Sample, churn};
pub use restart::Grown;
pub use stall::{connected_bytes, stall};
pub use trend::slope;
