//! The protocol of a site link: a bridge between two Rookery clusters, carried in MQTT 5.0. Both ends share this crate, which
//! does no I/O. `DESIGN.md` has the protocol and the decisions.

mod clock;
mod frames;
mod report;
pub mod seal;
#[cfg(test)]
mod tests;
mod uplink;

pub use clock::RemoteClock;
pub use frames::{
    Accept, Annotation, CONTROL_TOPIC, EXPIRED, Frame, Malformed, Notice, Offer, Position, Progress,
    Received, Release, Request, Role, Scope, declare_replacement, declares_replacement,
};
pub use report::{BacklogReport, report_topic};
pub use uplink::{Context, Decoded, Decoder, Encoder, Origin, add_marks};

/// FNV-1a, which is the same on every node and in every release.
pub fn stable_hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    parts.into_iter().flatten().fold(0xcbf2_9ce4_8422_2325, step)
}
