//! Shared by all crates: clock and randomness that a simulation replaces (`env`), decoding of text and keys
//! as people save them, settings, threads for long computations, maps that grow a little at a time.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

pub mod batch;
pub mod durations;
pub mod env;
#[cfg(feature = "testing")]
pub mod fixture;
pub mod heap;
pub mod histogram;
pub mod linear;
pub mod open_enum;
pub mod pem;
pub mod rate_limit;
pub mod settings;
pub mod sharded;
pub mod steps;
pub mod text;
pub mod tls_error;
pub mod url;
pub mod version;
pub mod wire;
pub mod workers;

#[cfg(test)]
mod tests {
    use proptest::test_runner::{Config, RngSeed};

    /// Stands for the whole workspace, whose property tests all get their seed from `.cargo/config.toml`.
    #[test]
    fn property_tests_are_seeded() {
        assert!(matches!(Config::default().rng_seed, RngSeed::Fixed(_)), "PROPTEST_RNG_SEED is not set");
    }
}
