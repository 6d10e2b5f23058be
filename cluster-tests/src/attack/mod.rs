//! Attacks on one node of a real cluster, and checks that other clients do not suffer.
//!
//! [`Arena`] is the cluster with its well-behaved clients ([`Bystanders`]). Every other module is one kind of attack,
//! driven by a [`Plan`]: the target, the size and the seed.

mod arena;
mod bystanders;
mod crowd;
pub mod deep;
pub mod flood;
pub mod half_open;
pub mod loris;
pub mod malformed;
mod noise;
pub mod peers;
mod process;
mod rng;
pub mod siege;
pub mod storm;
pub mod subscribe;

use std::net::SocketAddr;

pub use arena::Arena;
pub use bystanders::Bystanders;
pub use crowd::Crowd;
pub use process::Process;
pub use rng::Rng;

/// Seed of the attacks; 1 by default. `scripts/search attack` tries others.
pub const SEED_VARIABLE: &str = "ROOKERY_ATTACK_SEED";

/// If not empty, attacks run at full length instead of the short form.
pub const LONG_VARIABLE: &str = "ROOKERY_ATTACK_LONG";

/// The target of an attack, its size and its seed.
#[derive(Clone, Debug)]
pub struct Plan {
    pub process: Process,
    pub mqtt: SocketAddr,
    pub ws: SocketAddr,
    /// The listeners for TCP, WebSocket, TLS and WSS.
    pub listeners: [SocketAddr; 4],
    pub api: SocketAddr,
    pub peer: SocketAddr,
    pub seed: u64,
    pub long: bool,
}

impl Plan {
    /// Selects a size for the short or the long form.
    pub fn size(&self, short: usize, long: usize) -> usize {
        if self.long { long } else { short }
    }

    /// The random numbers of one part of the attack.
    pub fn rng(&self, part: u64) -> Rng {
        Rng::new(self.seed, part)
    }

    /// A metric of the attacked node; 0 without a sample.
    ///
    /// # Panics
    /// When the node does not answer, which no attack may cause.
    pub fn metric(&self, name: &str) -> f64 {
        let (status, text) = crate::http::get(self.api, "/metrics").expect("/metrics answers");
        assert_eq!(status, 200, "/metrics");
        crate::http::metric(&text, name).unwrap_or(0.0)
    }
}

/// The seed, and whether attacks run at full length.
pub(crate) fn seed_and_length() -> (u64, bool) {
    let seed = std::env::var(SEED_VARIABLE)
        .ok()
        .map_or(1, |text| text.parse().unwrap_or_else(|e| panic!("{SEED_VARIABLE}={text}: {e}")));
    let long = std::env::var_os(LONG_VARIABLE).is_some_and(|value| !value.is_empty());
    (seed, long)
}
