//! Blocking set-up of many connections, and idle connections to measure what one costs.

use std::io::{self, Read as _};

use super::Run;
use super::frames::{connect_frame, subscribe_frame};
use super::link::Link;
use crate::mqtt::Transport;

/// Requests in flight at a time.
const BATCH: usize = 64;

/// Connected clients that send nothing; dropping this closes them.
pub struct Idle {
    pub connections: Vec<Link>,
}

impl Idle {
    /// Connects `count` clients and waits for their CONNACKs.
    ///
    /// # Errors
    /// When one is refused or gets no answer.
    pub fn connect(broker: impl Into<Transport>, count: usize) -> io::Result<Self> {
        Ok(Idle { connections: connect_all(&Run::new(), &[broker.into()], count, connect_frame)? })
    }

    /// Subscribes each client to a topic of its own, and waits for the SUBACKs.
    ///
    /// # Errors
    /// When one is refused or gets no answer.
    pub fn subscribe(&mut self) -> io::Result<()> {
        subscribe_all(&mut self.connections, 1, |i| format!("idle/{i}"))
    }
}

/// Connects client i to target i, modulo their count. `frame` builds the CONNECT for a client id.
pub(super) fn connect_all(
    run: &Run,
    targets: &[Transport],
    count: usize,
    frame: fn(&str) -> Vec<u8>,
) -> io::Result<Vec<Link>> {
    let mut links = Vec::with_capacity(count);
    for start in (0..count).step_by(BATCH) {
        for i in start..(start + BATCH).min(count) {
            let target = targets[i % targets.len()];
            let mut link = Link::open(target, run.connect(i, target.address())?)?;
            link.send(&mut frame(&run.client_id(i)))?;
            links.push(link);
        }
        links[start..].iter_mut().try_for_each(|link| expect(link, &[0x20, 2, 0, 0]))?;
    }
    Ok(links)
}

pub(super) fn subscribe_all(links: &mut [Link], qos: u8, filter: impl Fn(usize) -> String) -> io::Result<()> {
    for (batch, links) in links.chunks_mut(BATCH).enumerate() {
        for (i, link) in links.iter_mut().enumerate() {
            link.send(&mut subscribe_frame(&filter(batch * BATCH + i), qos))?;
        }
        links.iter_mut().try_for_each(|link| expect(link, &[0x90, 3, 0, 1, qos]))?;
    }
    Ok(())
}

fn expect(link: &mut Link, wanted: &[u8]) -> io::Result<()> {
    let mut answer = vec![0; wanted.len()];
    link.read_exact(&mut answer)?;
    if answer != wanted {
        return Err(io::Error::other(format!("the broker answered {answer:02x?} instead of {wanted:02x?}")));
    }
    Ok(())
}
