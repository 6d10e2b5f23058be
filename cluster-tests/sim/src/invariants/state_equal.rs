//! **All nodes have the same state.**
//!
//! Two nodes that have applied the same entry agree on the clock, the counts and the sizes of streams and work queues at
//! any moment. Once nothing happens any more, they also agree on owners, subscriptions, queues, epochs, retained messages,
//! streams, the places of their readers, work queues and linked sites. They would drift apart if
//! `apply` depended on anything but the log (a local clock, the order of a hash map), or if a snapshot was incomplete.
//! Seen to fail when `Command::Tick` adds a random millisecond on each node (state/machine/mod.rs): seeds 1 and 2.

use std::collections::BTreeMap;

use state::{Counts, LogIndex, Size, State};

use super::Invariant;
use crate::actors::cast::{self, MEMBERS, QOS2_PUBLISHERS, SHARED_PUBLISHERS, Subscriber, WILL_CLIENTS};
use crate::history::{Entry, Event};
use crate::node::Machine;
use crate::world::World;

/// Log positions to remember for nodes that reach them later.
const REMEMBERED: usize = 4_000;

pub struct StateEqual {
    sessions: Vec<&'static str>,
    /// The digest after each entry, and the node that it was taken from.
    seen: BTreeMap<LogIndex, (Digest, usize)>,
}

type Digest = ([u64; 2], Counts, Vec<Size>);

fn clocks(state: &State) -> [u64; 2] {
    [state.cluster().clock_ms(), state.cluster().session_clock_ms()]
}

fn sink_sizes(state: &State) -> Vec<Size> {
    let streams = state.streams().iter().flat_map(|(_, stream)| [stream.head, stream.tail]);
    let queues = state.work_queues().iter().flat_map(|(_, queue)| [queue.size(), queue.dead.size()]);
    streams.chain(queues).collect()
}

impl StateEqual {
    pub fn new(sessions: &[Subscriber]) -> Self {
        let mut sessions: Vec<_> = sessions.iter().map(|s| s.client_id).collect();
        sessions.extend(QOS2_PUBLISHERS);
        sessions.extend(WILL_CLIENTS);
        sessions.extend([SHARED_PUBLISHERS[1], MEMBERS[0], cast::LAPSING, cast::PASSING]);
        sessions.extend(cast::PERSISTENT_READERS);
        sessions.extend([cast::STREAM_PUBLISHER, cast::PERSISTENT_WORKER, cast::SITE_DOWNLINK]);
        Self { sessions, seen: BTreeMap::new() }
    }

    /// `None` if the node is not running.
    fn digest(&self, machine: &Machine) -> Option<String> {
        let member = machine.member()?;
        let state = member.broker.state();
        let counts = Counts { retained_refused: 0, ..state.counts() };
        let mut text = format!("{:?} {:?}\n{counts:?}\n", clocks(&state), state.cluster().nodes());
        for client in &self.sessions {
            let (owner, subscriptions) =
                (state.sessions().owner(client), state.sessions().subscriptions(client));
            let queue = (
                state.sessions().queue_head(client),
                state.sessions().sent_upto(client),
                state.sessions().client(client),
            );
            text.push_str(&format!("{client}: {owner:?} {queue:?} {subscriptions:?}\n"));
        }
        let retained = state.retained().get(&cast::topic_of(cast::RETAINING_PUBLISHER));
        text.push_str(&format!("retained: {retained:?}\n"));
        let places: Vec<_> = state.places().iter().collect();
        text.push_str(&format!("{:?}\n{places:?}\n{:?}\n", state.streams(), state.work_queues()));
        text.push_str(&format!("{:?}\n", state.sites()));
        Some(text)
    }
}

impl Invariant for StateEqual {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if matches!(entry.event, Event::Refounded) {
            self.seen.clear();
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        for machine in world.members() {
            let Some(member) = machine.member() else { continue };
            let state = member.broker.state();
            // The index changes together with the state. It is 0 as long as the state comes from a snapshot.
            let index = *member.lease.applied_watch().borrow();
            if index == 0 {
                continue;
            }
            let digest =
                (clocks(&state), Counts { retained_refused: 0, ..state.counts() }, sink_sizes(&state));
            let (first, node) = self.seen.entry(index).or_insert_with(|| (digest.clone(), machine.number));
            if *first != digest {
                return Some(format!(
                    "state equal: after entry {index}, n{node} had {first:?} but {} has {digest:?}",
                    machine.host()
                ));
            }
        }
        while self.seen.len() > REMEMBERED {
            self.seen.pop_first();
        }
        None
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let mut members = world.members();
        let Some(first) = members.next() else { return Vec::new() };
        let expected = self.digest(first);
        members
            .filter_map(|machine| {
                let other = self.digest(machine);
                (other.is_none() || other != expected).then(|| {
                    format!(
                        "state equal: {} has\n{other:?}\nand {}\n{expected:?}",
                        machine.host(),
                        first.host()
                    )
                })
            })
            .collect()
    }
}
