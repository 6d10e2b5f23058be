//! The protocol of one connection, seen from its client and from the broker.

mod authenticating;
mod closing;
mod connecting;
mod delivering;
mod limits;
mod memory;
mod offloading;
mod overload;
mod publishing;
mod reading;
mod retained;
mod sharing;
mod tracing;
mod traffic;
mod writing;
