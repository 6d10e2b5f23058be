//! The bodies of the fuzz targets. `main.rs` is the `rookery` binary; `ARCHITECTURE.md` has the map of its crates.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
