//! **A client id belongs to the newest connection.**
//!
//! Whoever has a CONNACK keeps the client id until another CONNECT with it comes. The claim of an earlier connection must
//! not take it back, however late the log gets it.
//! Seen to fail when clean sessions got their CONNACK before their claim was committed: seeds 3, 16 and 22.

use std::collections::BTreeMap;

use super::Invariant;
use crate::history::{ConnId, End, Entry, Event};

const TAKEN_OVER: &str = "disconnected with 0x8e";

#[derive(Default)]
pub struct NewestStays {
    /// The connections of each client id: when CONNECT was sent, and when CONNACK came.
    conns: BTreeMap<&'static str, BTreeMap<ConnId, (u64, Option<u64>)>>,
}

impl Invariant for NewestStays {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        let conns = self.conns.entry(entry.client).or_default();
        match &entry.event {
            Event::Asked { .. } => {
                conns.insert(entry.conn, (entry.at_ms, None));
                None
            }
            Event::Connected { .. } => {
                conns.get_mut(&entry.conn)?.1 = Some(entry.at_ms);
                None
            }
            Event::Closed { end: End::Broken(why), .. } if why == TAKEN_OVER => {
                let asked_ms = conns.get(&entry.conn)?.0;
                // Nobody knows when a CONNECT without an answer took effect.
                let may_be_newer = |(conn, (_, connected_ms)): (&ConnId, &(u64, Option<u64>))| {
                    *conn != entry.conn && connected_ms.is_none_or(|at_ms| at_ms >= asked_ms)
                };
                (!conns.iter().any(may_be_newer)).then(|| {
                    format!(
                        "newest stays: connection {} lost {} to an older one: it had asked at {asked_ms} ms",
                        entry.conn, entry.client
                    )
                })
            }
            _ => None,
        }
    }
}
