//! A workspace-hack crate: it has no code, and is a dev-dependency of every crate with tests.
//!
//! Cargo resolves features for the selected packages only. Without this crate, `cargo test -p` would build shared
//! dependencies with other features than `scripts/test`, and so compile them again. Builds without tests are not
//! affected. `node/tests/binary/dependencies.rs` reports what is missing here.
