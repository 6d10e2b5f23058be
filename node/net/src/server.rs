//! The event loops of a node, as the rest of the node sees them.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use session::{Context, Limits};
use util::sharded;
use util::workers::{CpuShare, Workers};

use super::listener::{Bound, Kind, Listener, ListenerOptions, Offered};
use super::listener_limits::AcceptLimiter;
use super::loops::Loop;
use super::mailbox::{Mailbox, ToLoop};
use super::read_barrier::ReadBarrier;
use super::tls::Step;

/// At least this many steps of TLS handshakes may wait, even if few clients may be half-open: the steps of
/// clients that have gone wait too.
const STEPS_MIN: usize = 1024;

/// Runs the event loops, each on a thread of its own.
pub struct Server {
    mailboxes: Vec<Arc<Mailbox>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    open: Mutex<Vec<(SocketAddr, Offered)>>,
    context: Arc<Context>,
    shakers: Arc<Workers<Step>>,
    /// The loop that gets the next adopted connection.
    next: AtomicUsize,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("loops", &self.mailboxes.len()).finish_non_exhaustive()
    }
}

impl Server {
    /// Starts `loops` (at least one) threads, named `mqtt-0` and so on, and half as many for TLS handshakes,
    /// named `tls-0` and so on. These get idle cores only, so a flood of handshakes does not delay connected
    /// clients. Nobody is served before [`Server::open`].
    ///
    /// # Errors
    /// The system refuses threads or descriptors.
    pub fn start(context: &Arc<Context>, loops: usize) -> io::Result<Self> {
        let door = Arc::new(AcceptLimiter::new());
        let loops = loops.max(1);
        let steps_max = steps_max(&context.limits());
        let shakers =
            Arc::new(Workers::start("tls", loops.div_ceil(2), CpuShare::Idle, steps_max, Step::take)?);
        let mut mailboxes = Vec::new();
        let mut threads = Vec::new();
        for index in 0..loops {
            let event_loop = Loop::new(context.clone(), door.clone(), shakers.clone(), loops)?;
            mailboxes.push(event_loop.mailbox().clone());
            let thread = std::thread::Builder::new().name(format!("mqtt-{index}")).spawn(move || {
                sharded::become_loop(index);
                event_loop.run();
            })?;
            threads.push(thread);
        }
        let (threads, next) = (Mutex::new(threads), AtomicUsize::new(0));
        Ok(Self { mailboxes, threads, open: Mutex::default(), context: context.clone(), shakers, next })
    }

    /// Changes the limits. Existing connections keep most of theirs, see [`Limits`].
    pub fn set_limits(&self, limits: Limits) {
        self.shakers.set_waiting_max(steps_max(&limits));
        self.context.set_limits(limits);
    }

    /// Changes the options of the listeners for new connections.
    pub fn change_listeners(&self, change: impl Fn(&ListenerOptions) -> ListenerOptions) {
        for (_, options) in &*self.open.lock() {
            options.store(Arc::new(change(&options.load())));
        }
    }

    /// Starts to serve on an address.
    ///
    /// # Errors
    /// The system does not let a socket listen: another process got the address in between.
    pub fn open(&self, bound: Bound) -> io::Result<()> {
        let offered = (bound.address(), bound.options.clone());
        for (index, socket) in bound.sockets.into_iter().enumerate() {
            let listener = Listener::open(socket, bound.options.clone())?;
            self.mailboxes[index % self.mailboxes.len()].post(ToLoop::Listen(listener));
        }
        self.open.lock().push(offered);
        Ok(())
    }

    /// The open listeners.
    pub fn listeners(&self) -> Vec<(SocketAddr, Arc<ListenerOptions>)> {
        self.open.lock().iter().map(|(address, options)| (*address, options.load_full())).collect()
    }

    /// The longest turn of any loop since the last call.
    pub fn longest_turn(&self) -> Duration {
        self.mailboxes.iter().map(|mailbox| mailbox.drift.take()).max().unwrap_or_default()
    }

    /// Calls `passed`, on any thread, once every loop has read the sockets that are readable now. It does not wait for a
    /// connection that is throttled or has used up its share of a turn.
    pub fn after_reads(&self, passed: Box<dyn FnOnce() + Send>) {
        let barrier = ReadBarrier::new(passed);
        for mailbox in &self.mailboxes {
            mailbox.post(ToLoop::Barrier(barrier.clone()));
        }
    }

    /// Sets whether connections are accepted. If not, they wait in the system's backlog.
    pub fn set_accepting(&self, accepting: bool) {
        for mailbox in &self.mailboxes {
            mailbox.post(ToLoop::Accepting(accepting));
        }
    }

    /// Serves an unencrypted connection that was accepted elsewhere.
    pub fn adopt(&self, stream: TcpStream, kind: Kind) {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.mailboxes.len();
        self.mailboxes[index].post(ToLoop::Adopt { stream, kind });
    }

    /// Stops accepting, closes all connections with 0x8B, and ends the loops, all within `within`. Blocks
    /// until then. Listeners are closed last, so that connections that the system has already accepted are
    /// not reset one by one meanwhile.
    pub fn drain(&self, within: Duration) {
        let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        for mailbox in &self.mailboxes {
            mailbox.post(ToLoop::Drain { within_ms });
        }
        for thread in std::mem::take(&mut *self.threads.lock()) {
            if thread.join().is_err() {
                tracing::error!("an event loop panicked");
            }
        }
    }
}

fn steps_max(limits: &Limits) -> usize {
    (limits.handshakes_max as usize).max(STEPS_MIN)
}
