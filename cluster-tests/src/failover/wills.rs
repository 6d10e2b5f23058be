//! Clients whose wills must be sent when their node dies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::probe::SESSION_EXPIRY_S;
use crate::fresh;
use crate::mqtt::{Client, Options, Prop, Version, Will, prop};
use crate::worker::Worker;

/// Clients of each kind: 3.1.1 and 5.0, clean and persistent.
const EACH: usize = 3;

const TURN: Duration = Duration::from_millis(100);

pub struct Wills {
    /// The clients' connections, which are lost with the node.
    _dying: Vec<Client>,
    watching: Worker<BTreeMap<String, Vec<Instant>>>,
    topics: Vec<String>,
}

impl Wills {
    /// Connects clients with wills to `node`, and a subscriber for the wills to `watch_at`.
    pub fn prepare(node: SocketAddr, watch_at: SocketAddr) -> Self {
        let prefix = fresh("will");
        let mut watcher = Client::connect(watch_at, &Options::v5(&fresh("heir"))).expect("connects");
        watcher.subscribe(&[(&format!("{prefix}/+"), 1)]).expect("SUBACK");
        let mut topics = Vec::new();
        let mut dying = Vec::new();
        for number in 0..4 * EACH {
            let topic = format!("{prefix}/{number}");
            let will = Will::new(&topic, "gone", (number % 3) as u8);
            let client_id = fresh("dying");
            let mut options = match number % 4 {
                0 => Options::v5(&client_id),
                1 => Options::v5(&client_id).prop(prop::SESSION_EXPIRY_S, Prop::U32(SESSION_EXPIRY_S)),
                2 => Options::v311(&client_id),
                _ => Options::new(Version::V311, &client_id).persistent(),
            };
            options = options.will(will);
            dying.push(Client::connect(node, &options).expect("connects"));
            topics.push(topic);
        }
        let watching = Worker::spawn(move |stop| {
            let mut came: BTreeMap<String, Vec<Instant>> = BTreeMap::new();
            while !stop.is_requested() {
                if let Ok(message) = watcher.recv(TURN) {
                    came.entry(message.topic).or_default().push(Instant::now());
                }
            }
            came
        });
        Wills { _dying: dying, watching, topics }
    }

    /// When each will arrived, in the order of the clients. Call it when no more can arrive.
    pub fn came(self) -> Vec<Vec<Instant>> {
        let mut came = self.watching.stop();
        self.topics.iter().map(|topic| came.remove(topic).unwrap_or_default()).collect()
    }
}
