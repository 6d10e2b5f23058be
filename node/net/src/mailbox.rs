//! Requests of other threads to an event loop.

use std::collections::HashSet;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, ThreadId};

use mio::{Token, Waker};
use parking_lot::Mutex;
use session::Context;
use util::batch::{Flush, wake_later};

use super::listener::{Kind, Listener};
use super::read_barrier::ReadBarrier;
use super::tls::Stepped;
use super::turn_timer::TurnTimer;

pub(super) enum ToLoop {
    /// A connection needs its owner.
    Attend(Token),
    /// A connection is about to be taken over.
    LookAhead(Token),
    /// Another thread has filled the outboxes of these connections, and has left the writing to their owner.
    Write(Vec<Token>),
    /// A socket in memory has something to read, or to accept.
    #[cfg(feature = "in-memory")]
    Ready(Token),
    /// A step of a TLS handshake was taken.
    Stepped {
        token: Token,
        result: Result<Stepped, rustls::Error>,
    },
    Adopt {
        stream: TcpStream,
        kind: Kind,
    },
    Barrier(Arc<ReadBarrier>),
    Listen(Listener),
    /// Whether listeners accept. If not, connections wait in the system's backlog.
    Accepting(bool),
    /// Close everything and end the loop, within this many milliseconds.
    Drain {
        within_ms: u64,
    },
}

pub(super) struct Mailbox {
    letters: Mutex<Vec<ToLoop>>,
    /// The loop waits for events, or is about to: the next letter has to wake it. Set under the lock of the letters.
    sleeps: AtomicBool,
    waker: Waker,
    owner: OnceLock<ThreadId>,
    pub context: Arc<Context>,
    /// The turns of the loop that owns this mailbox.
    pub drift: TurnTimer,
}

impl Mailbox {
    pub fn new(waker: Waker, context: Arc<Context>) -> Arc<Self> {
        let (letters, sleeps) = (Mutex::default(), AtomicBool::new(false));
        Arc::new(Self { letters, sleeps, waker, owner: OnceLock::new(), context, drift: TurnTimer::new() })
    }

    /// Called by the loop on its thread, before its first turn.
    pub fn claim(&self) {
        self.owner.get_or_init(|| thread::current().id());
    }

    pub fn post(&self, letter: ToLoop) {
        self.letters.lock().push(letter);
        self.flush();
    }

    /// Asks the loop to attend to a connection. Like a write, the wake-up waits for the end of the caller's batch.
    pub fn request_attention(self: &Arc<Self>, token: Token) {
        self.letters.lock().push(ToLoop::Attend(token));
        self.wake_after_batch();
    }

    /// Reports an event of a socket in memory. The wake-up waits for the end of the caller's batch.
    #[cfg(feature = "in-memory")]
    pub fn report_ready(self: &Arc<Self>, token: Token) {
        self.letters.lock().push(ToLoop::Ready(token));
        self.wake_after_batch();
    }

    /// Asks the loop to write the outbox of a connection. `false`: the caller is that loop.
    pub fn request_write(self: &Arc<Self>, token: Token) -> bool {
        if self.owner.get() == Some(&thread::current().id()) {
            return false;
        }
        let mut letters = self.letters.lock();
        match letters.last_mut() {
            Some(ToLoop::Write(tokens)) => tokens.push(token),
            _ => letters.push(ToLoop::Write(vec![token])),
        }
        drop(letters);
        self.wake_after_batch();
        true
    }

    /// Call this after adding a letter. A loop that is awake finds it before it sleeps. `sleeps` stays set meanwhile, so
    /// the letters of other threads do not wait for this batch.
    fn wake_after_batch(self: &Arc<Self>) {
        if self.sleeps.load(Ordering::Relaxed) {
            wake_later(self);
        }
    }

    /// Keeps only the first write of each connection, which covers all that was appended so far. A repeated one would find
    /// newer bytes during a steady fan-out, so each turn would take longer than the last, and none would read meanwhile.
    pub fn take(&self) -> Vec<ToLoop> {
        let mut letters = std::mem::take(&mut *self.letters.lock());
        let mut seen = HashSet::new();
        for letter in &mut letters {
            if let ToLoop::Write(tokens) = letter {
                seen.reserve(tokens.len());
                tokens.retain(|token| seen.insert(*token));
            }
        }
        letters
    }

    /// Whether there are no letters. If so, the loop may sleep, and the next letter wakes it.
    pub fn may_sleep(&self) -> bool {
        let letters = self.letters.lock();
        let is_empty = letters.is_empty();
        self.sleeps.store(is_empty, Ordering::Relaxed);
        is_empty
    }

    /// The loop is awake, and looks for letters before it sleeps again.
    pub fn wakes_up(&self) {
        self.sleeps.store(false, Ordering::Relaxed);
    }
}

impl Flush for Mailbox {
    fn flush(&self) {
        if self.sleeps.swap(false, Ordering::Relaxed) && self.waker.wake().is_err() {
            // This fails only if the counter is full, and then the loop is awake.
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mio::{Events, Poll};
    use session::Limits;
    use session::testing::FakeService;

    use super::*;

    /// A mailbox, and a function that returns whether its loop was woken since the last call.
    fn mailbox() -> (Arc<Mailbox>, impl FnMut() -> bool) {
        let mut poll = Poll::new().expect("a descriptor");
        let waker = Waker::new(poll.registry(), Token(0)).expect("a descriptor");
        let mailbox = Mailbox::new(waker, Context::new(Limits::default(), Arc::new(FakeService::default())));
        let mut events = Events::with_capacity(1);
        let is_woken = move || {
            poll.poll(&mut events, Some(Duration::ZERO)).expect("an event or none");
            !events.is_empty()
        };
        (mailbox, is_woken)
    }

    #[test]
    fn only_a_loop_that_sleeps_is_woken() {
        let (mailbox, mut is_woken) = mailbox();
        let post = || mailbox.post(ToLoop::Attend(Token(1)));

        post();
        assert!(!is_woken() && !mailbox.may_sleep(), "awake, and there is a letter");
        assert_eq!(mailbox.take().len(), 1);
        assert!(mailbox.may_sleep());
        post();
        assert!(is_woken());
        post();
        assert!(!is_woken(), "once is enough");
        assert_eq!(mailbox.take().len(), 2);
        assert!(mailbox.may_sleep());
        mailbox.wakes_up();
        post();
        assert!(!is_woken(), "it had another reason to wake up");
    }

    #[test]
    fn a_batch_wakes_the_loop_at_its_end_and_delays_no_other_thread() {
        let (mailbox, mut is_woken) = mailbox();

        assert!(mailbox.may_sleep());
        session::batch_writes(|| {
            mailbox.request_attention(Token(1));
            mailbox.request_write(Token(1));
            assert!(!is_woken());
        });
        assert!(is_woken());
        assert_eq!(mailbox.take().len(), 2);

        assert!(mailbox.may_sleep());
        session::batch_writes(|| {
            mailbox.request_attention(Token(1));
            thread::scope(|scope| {
                scope.spawn(|| mailbox.request_attention(Token(2)));
            });
            assert!(is_woken());
        });
        assert!(!is_woken(), "once is enough");
    }

    #[test]
    fn a_turn_writes_each_connection_once_however_often_it_was_asked() {
        let poll = Poll::new().expect("a poll");
        let waker = Waker::new(poll.registry(), Token(0)).expect("a waker");
        let mailbox = Mailbox::new(waker, Context::new(Limits::default(), Arc::new(FakeService::default())));
        for _turn in 0..2 {
            for connection in [2, 1, 2, 1, 3] {
                assert!(mailbox.request_write(Token(connection)) && mailbox.request_write(Token(2)));
                mailbox.post(ToLoop::Attend(Token(connection)));
            }
            let writes = mailbox.take().into_iter().flat_map(|letter| match letter {
                ToLoop::Write(tokens) => tokens,
                _ => Vec::new(),
            });
            assert_eq!(writes.collect::<Vec<_>>(), [2, 1, 3].map(Token));
        }
    }
}
