//! Limits connections and TLS handshakes per source address, so that no address can block the others: the probes that
//! decide whether a node is restarted use the same port.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use session::overload::{Bucket, Rate};
use util::env;

/// Most connections of one address at a time; further ones are closed.
const CONNECTIONS_MAX: usize = 100;
/// TLS handshakes per second of one address; further ones wait.
const HANDSHAKES_PER_S: u64 = 50;
/// Handshakes that may begin at once: the number for this time, milliseconds.
const HANDSHAKES_BURST_MS: u64 = 1_000;
/// With more addresses than this, those without a connection are forgotten.
const IDLE_MAX: usize = 1_024;

#[derive(Default)]
struct Source {
    connections: usize,
    handshakes: Bucket,
}

/// The state of each source address.
#[derive(Clone, Default)]
pub(super) struct AddressLimits(Arc<Mutex<HashMap<IpAddr, Source>>>);

/// One connection. It is counted until this is dropped.
pub(super) struct LimitedConnection {
    all: AddressLimits,
    address: IpAddr,
}

impl AddressLimits {
    /// `None`: the address has too many connections.
    pub fn enter(&self, address: IpAddr) -> Option<LimitedConnection> {
        let address = address.to_canonical();
        let mut sources = self.0.lock();
        if sources.len() >= IDLE_MAX && !sources.contains_key(&address) {
            sources.retain(|_, source| source.connections > 0);
        }
        let source = sources.entry(address).or_default();
        (source.connections < CONNECTIONS_MAX).then(|| {
            source.connections += 1;
            LimitedConnection { all: self.clone(), address }
        })
    }
}

impl LimitedConnection {
    /// How long this connection must wait before its handshake.
    pub fn handshake_after(&self) -> Duration {
        self.handshake_delay(env::boot_ms() * 1_000_000)
    }

    fn handshake_delay(&self, now_ns: u64) -> Duration {
        let Some(rate) = Rate::new(HANDSHAKES_PER_S, HANDSHAKES_BURST_MS) else { return Duration::ZERO };
        let mut sources = self.all.0.lock();
        let source = sources.entry(self.address).or_default();
        Duration::from_nanos(source.handshakes.spend(rate, now_ns, 1, u64::MAX))
    }
}

impl Drop for LimitedConnection {
    fn drop(&mut self) {
        if let Some(source) = self.all.0.lock().get_mut(&self.address) {
            source.connections -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_leaves_room_for_others() {
        let visitors = AddressLimits::default();
        let [greedy, modest]: [IpAddr; 2] = ["10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap()];
        let mut held: Vec<_> = (0..CONNECTIONS_MAX).filter_map(|_| visitors.enter(greedy)).collect();
        assert_eq!(held.len(), CONNECTIONS_MAX);
        assert!(visitors.enter(greedy).is_none());
        let other = visitors.enter(modest).expect("room");
        let waits: Vec<_> = held.iter().map(|connection| connection.handshake_delay(0)).collect();
        assert!(waits[0].is_zero() && waits[99] > Duration::from_millis(500), "{waits:?}");
        assert!(other.handshake_delay(0).is_zero());
        held.pop();
        assert!(visitors.enter(greedy).is_some());
    }

    #[test]
    fn addresses_without_connections_are_forgotten() {
        let visitors = AddressLimits::default();
        let stays = visitors.enter(IpAddr::V4(1.into()));
        for address in 2..10_000u32 {
            drop(visitors.enter(IpAddr::V4(address.into())));
        }
        let sources = visitors.0.lock();
        assert!(sources.len() <= IDLE_MAX && sources[&IpAddr::V4(1.into())].connections == 1);
        drop(sources);
        drop(stays);
    }
}
