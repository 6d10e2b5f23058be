//! Broadcasts: messages for very many clients of this node, and large ones for many.
//!
//! It takes seconds to write to a million clients. An event loop that did so would serve none of its others meanwhile, and
//! `apply` would hold up the log for longer than a lease. So one thread delivers all broadcasts, the oldest first.
//!
//! The next message of the same publisher waits for that in its [`PublishOrder`](session::PublishOrder), and the next
//! frame of a forward stream in the stream. So a subscriber gets the messages of a publisher in order, and no more
//! broadcasts wait than there are publishers and streams. What sessions have in their queues keeps its order whenever it
//! is read.

use std::collections::VecDeque;
use std::sync::Arc;

use mqtt::{Message, Publication};
use parking_lot::Mutex;
use state::limits::ONLINE_MAX;
use state::{Effect, Incarnation, Online};
use util::env;

use super::Dispatcher;
use super::fanout::Fanout;
use crate::index::Matches;

/// Sessions that are listed because their queues have something new. With more, all sessions are looked at.
const WOKEN_MAX: usize = 2_000_000;

/// Copying this much into sockets takes about as long as the turn of an event loop.
const BULK_BYTES: usize = 8 << 20;
/// A smaller message is a broadcast only by its number of subscribers.
const BULK_MESSAGE_BYTES: usize = 4 << 10;

/// Whether a message is a broadcast because of its size.
#[inline]
pub(crate) fn is_bulk(bytes: usize, subscribers: impl FnOnce() -> usize) -> bool {
    bytes >= BULK_MESSAGE_BYTES && subscribers().saturating_sub(1) * bytes >= BULK_BYTES
}

/// Runs when a broadcast was delivered.
pub(crate) type OnDelivered = Box<dyn FnOnce() + Send>;

struct Broadcast {
    message: Arc<Message>,
    matches: Matches,
    online: Online,
    then: OnDelivered,
}

enum Job {
    Deliver(Broadcast),
    /// Hands sessions their queues.
    Wake(Vec<(Arc<str>, Incarnation)>),
    WakeAll,
}

/// The jobs that wait for the broadcast thread.
#[derive(Default)]
pub(crate) struct Broadcasts(Mutex<JobQueue>);

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<Job>,
    /// A thread is working through the jobs.
    has_worker: bool,
}

impl JobQueue {
    /// One job has all sessions that wait for it, so their number is bounded.
    fn wake(&mut self, more: Vec<(Arc<str>, Incarnation)>) {
        let present = self.jobs.iter_mut().find(|job| !matches!(job, Job::Deliver(_)));
        match present {
            None => self.jobs.push_back(Job::Wake(more)),
            Some(Job::Wake(woken)) if woken.len() + more.len() <= WOKEN_MAX => woken.extend(more),
            Some(job) => *job = Job::WakeAll,
        }
    }
}

impl Broadcasts {
    /// `None`: there is none, and the thread ends.
    fn next(&self) -> Option<Job> {
        let mut queue = self.0.lock();
        let next = queue.jobs.pop_front();
        queue.has_worker = next.is_some();
        next
    }
}

impl Dispatcher {
    /// Delivers a message to clean subscribers, and to persistent sessions that get it at QoS 0, from a thread of its
    /// own.
    pub(crate) fn broadcast(
        self: &Arc<Self>,
        publication: &Publication<'_>,
        matches: Matches,
        online: Online,
        then: OnDelivered,
    ) {
        let message = publication.to_message();
        let job = Job::Deliver(Broadcast { message, matches, online, then });
        self.enqueue(|queue| queue.jobs.push_back(job));
    }

    /// If a logged message is for very many sessions, leaves it to the thread to hand it to them.
    pub(crate) fn offload_wakes(self: &Arc<Self>, effects: &mut Vec<Effect>) {
        let is_wake = |effect: &Effect| matches!(effect, Effect::Wake { .. });
        if effects.len() <= ONLINE_MAX
            || effects.iter().filter(|effect| is_wake(effect)).count() <= ONLINE_MAX
        {
            return;
        }
        let (wakes, others): (Vec<_>, Vec<_>) = std::mem::take(effects).into_iter().partition(is_wake);
        *effects = others;
        let (me, current) = (self.node.me, self.node.epoch());
        let here = wakes.into_iter().filter_map(|effect| match effect {
            Effect::Wake { client, node, epoch, incarnation } if (node, epoch) == (me, current) => {
                self.consumers.wake(&client, incarnation);
                Some((client, incarnation))
            }
            _ => None,
        });
        let here = here.collect();
        self.enqueue(|queue| queue.wake(here));
    }

    fn enqueue(self: &Arc<Self>, add: impl FnOnce(&mut JobQueue)) {
        let has_worker = {
            let mut queue = self.broadcasts.0.lock();
            add(&mut queue);
            std::mem::replace(&mut queue.has_worker, true)
        };
        if !has_worker {
            let this = self.clone();
            env::spawn_on(
                &self.node.runtime,
                env::blocking(move || {
                    while let Some(job) = this.broadcasts.next() {
                        this.run_job(job);
                    }
                }),
            );
        }
    }

    /// Each client gets one packet, or a few. So they are written at once, and not at the end of a batch.
    fn run_job(self: &Arc<Self>, job: Job) {
        match job {
            Job::Deliver(broadcast) => {
                self.deliver_broadcast(&broadcast);
                session::batch_writes(broadcast.then);
            }
            Job::Wake(woken) => {
                let owners =
                    woken.iter().filter_map(|(client, owner)| self.node.clients.owner(client, *owner));
                owners.for_each(|conn| self.queues.deliver_queued(&conn));
            }
            Job::WakeAll => self.queues.deliver_all_queued(),
        }
    }

    fn deliver_broadcast(&self, broadcast: &Broadcast) {
        let Broadcast { message, matches, online, .. } = broadcast;
        let publication = message.borrow();
        let fanout = Fanout::of(self, message, &publication);
        fanout.deliver_to_all(matches, &online.sessions);
        let Publication { topic, publisher, qos, .. } = publication;
        let mut after: Option<Arc<str>> = online.many.then(|| "".into());
        while let Some(last) = after {
            let (sessions, next) =
                self.node.state().routing().online_page(topic, publisher, qos, self.node.me, &last);
            fanout.deliver_to_all(&Matches::new(), &sessions);
            after = next;
        }
    }
}
