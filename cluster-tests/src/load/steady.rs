//! Clients that publish to each other at a steady rate. Their latency shows whether bystanders suffer from anything
//! else.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::engine::{Arrival, Engine, TICK};
use super::{Job, Shape, repeat};
use crate::worker::Worker;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Shared {
    sent: usize,
    arrivals: Vec<Arrival>,
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("no panic with the lock held")
}

/// The clients, on their own thread. Half of them publish at QoS 1, each to its own subscriber.
pub struct Steady {
    shared: Arc<Mutex<Shared>>,
    thread: Worker<()>,
}

impl Steady {
    /// Connects `clients` and lets them publish `per_s` messages a second in total. The pairs cover all combinations of
    /// two `nodes`.
    ///
    /// # Errors
    /// When a client is refused or gets no answer.
    pub fn start(nodes: &[SocketAddr], clients: usize, per_s: u32) -> io::Result<Self> {
        let mut engine = Engine::connect(Job {
            subscribe_at: nodes.iter().flat_map(|node| [(*node).into(), (*node).into()]).collect(),
            publish_at: nodes.iter().map(|node| (*node).into()).collect(),
            rate: Some(per_s as usize),
            ..Job::new(Shape::Pairs(clients / 2), 1, nodes[0])
        })?;
        engine.arrivals = Some(Vec::new());
        let shared = Arc::<Mutex<Shared>>::default();
        let of_thread = shared.clone();
        let turn = move || {
            engine.turn(TICK)?;
            let mut shared = lock(&of_thread);
            shared.sent = engine.sent();
            shared.arrivals.append(engine.arrivals.get_or_insert_default());
            Ok(())
        };
        Ok(Self { shared, thread: Worker::spawn(|stop| repeat(stop, turn)) })
    }

    /// Runs `work`, and returns the latencies of the messages sent meanwhile together with its result.
    ///
    /// # Panics
    /// When a client lost a connection or a message.
    #[track_caller]
    pub fn during<T>(&self, work: impl FnOnce() -> T) -> (Vec<Duration>, T) {
        let from = Instant::now();
        let result = work();
        let sent = lock(&self.shared).sent;
        let to = Instant::now();
        crate::wait::eventually("all published messages to arrive", DELIVERY_TIMEOUT, || {
            self.check();
            (lock(&self.shared).arrivals.iter().filter(|arrival| arrival.sent < to).count() >= sent)
                .then_some(())
        });
        let shared = lock(&self.shared);
        let within = shared.arrivals.iter().filter(|arrival| (from..to).contains(&arrival.sent));
        (within.map(|arrival| arrival.latency).collect(), result)
    }

    /// # Panics
    /// When a client lost a connection or a message.
    #[track_caller]
    pub fn check(&self) {
        assert!(!self.thread.is_finished(), "a bystander failed");
    }
}
