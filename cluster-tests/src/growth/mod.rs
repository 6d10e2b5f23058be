//! Measures a node whose state grows: how long a snapshot blocks `apply`, how long a restart takes, and whether memory
//! is freed when sessions end. `connected` has the clients in the process of the node, `sockets` in several others.

mod backup;
mod churn;
#[cfg(feature = "in-memory")]
pub mod connected;
mod restart;
mod rig;
pub mod sockets;
mod split;
mod stall;
mod trend;

pub use backup::BackedUp;
pub use churn::{Arenas, Churn, Sample, churn};
pub use restart::{Grown, Latency, Restarted};
pub use rig::Applied;
pub use split::{Share, Split, share};
pub use stall::{Stall, connected_bytes, stall};
pub use trend::slope;

use std::time::Duration;

/// The given quantile (0 to 1) of the times.
///
/// # Panics
/// When there are none.
pub fn quantile(times: &[Duration], share: f64) -> Duration {
    let mut times = times.to_vec();
    times.sort_unstable();
    times[((times.len() - 1) as f64 * share) as usize]
}
