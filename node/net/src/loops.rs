//! The event loop: one thread that owns its connections, reads them, and writes what its turn
//! has produced.

mod accepting;
mod closing;
mod lookahead;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use accounting::Class;
use mio::event::Event;
use mio::{Events, Interest, Poll, Token};
use session::overload::Level;
use session::{Context, Flow, LookaheadCause, Metric, WriteBatch, flush_writes};
use util::env::{self, Instant};
use util::workers::Workers;

use super::deferred::{Deferral, Deferred, Work};
use super::faults::Faults;
use super::half_open::HalfOpen;
use super::listener::{Listener, ListenerOptions};
use super::listener_limits::AcceptLimiter;
use super::mailbox::{Mailbox, ToLoop};
use super::quick_ack::QuickAcks;
use super::read_barrier::PendingBarriers;
use super::slot::{Buffers, Progress, Reading, Setup, Slot};
use super::slots::Slots;
use super::sockets::TcpStream;
use super::tcp::{Entrances, canonical};
use super::tls::{Step, Stepped};
use super::wheel::Wheel;

/// Size of the read buffer, which all connections of the loop share.
const READ_BYTES: usize = 64 << 10;
/// Connections read between two flushes.
const READS_PER_FLUSH: usize = 64;
/// Connections read between two samples of the memory account.
const READS_PER_SAMPLE: usize = 32;
const EVENTS_PER_TURN: usize = 1024;
/// How long a turn continues with deferred work, after its events.
const DEFERRED_MS: u64 = 10;
/// After this long, the remaining connections of a turn are [hurried](session::Inbound::set_hurried). Otherwise a turn
/// could take a thousand shares.
const HURRY_AFTER_MS: u64 = 20;
/// A client that has hung up is not hurried: the next write to it fails, which discards its remaining packets. A turn
/// spends only this long on such exceptions, because thousands may hang up together.
const HUNG_UP_MS: u64 = 100;
/// Time between two attempts to accept without a descriptor, or to see whether a pause is over.
const RETRY_MS: u64 = 100;

const WAKER: Token = Token(0);
/// Tokens below this are listeners. Above, the upper half is the slot's generation, which is never 0.
const SLOTS: usize = 1 << 32;

pub(super) struct Loop {
    poll: Poll,
    mailbox: Arc<Mailbox>,
    listeners: Vec<Listener>,
    /// The listener that is served first in this turn, so that none is always last.
    first_listener: usize,
    door: Arc<AcceptLimiter>,
    slots: Slots,
    entrances: Entrances,
    next_generation: u32,
    wheel: Wheel,
    deferred: Deferred,
    /// Connections whose events were ignored while they waited. All are read in the next turn.
    resumed: Vec<Token>,
    barriers: PendingBarriers,
    /// Sockets in order of arrival. Some of them still wait for their CONNECT.
    half_open: HalfOpen,
    /// The part of [`Metric::Handshakes`] that belongs to this loop.
    handshakes: usize,
    /// The handshakes of this loop that are [pending](Setup::Pending).
    pending: usize,
    /// Loops of the node, this one included.
    loops: usize,
    /// Threads that take the steps of TLS handshakes, shared by all loops.
    shakers: Arc<Workers<Step>>,
    buffers: Buffers,
    quick_acks: QuickAcks,
    reads: usize,
    unsampled_reads: usize,
    began: Instant,
    now_ms: u64,
    /// What this turn has used of [`HUNG_UP_MS`].
    hung_up_ms: u64,
    accepting: bool,
    drain_until_ms: Option<u64>,
    faults: Faults,
}

fn token_of(key: usize, generation: u32) -> Token {
    Token((generation as usize) << 32 | key)
}

fn slot_of(slots: &Slots, token: Token) -> Option<&Slot> {
    slots.get(token.0 & (SLOTS - 1)).filter(|slot| slot.generation == (token.0 >> 32) as u32)
}

impl Loop {
    /// Creates one of `loops` event loops.
    ///
    /// # Errors
    /// The system has no descriptors left.
    pub fn new(
        context: Arc<Context>,
        door: Arc<AcceptLimiter>,
        shakers: Arc<Workers<Step>>,
        loops: usize,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = mio::Waker::new(poll.registry(), WAKER)?;
        Ok(Self {
            poll,
            mailbox: Mailbox::new(waker, context),
            listeners: Vec::new(),
            first_listener: 0,
            door,
            slots: Slots::default(),
            entrances: Entrances::default(),
            next_generation: 1,
            wheel: Wheel::new(),
            deferred: Deferred::default(),
            resumed: Vec::new(),
            barriers: PendingBarriers::default(),
            half_open: HalfOpen::default(),
            handshakes: 0,
            pending: 0,
            loops,
            shakers,
            buffers: Buffers {
                raw: vec![0; READ_BYTES].into_boxed_slice(),
                plain: Vec::new(),
                is_memory_short: false,
            },
            quick_acks: QuickAcks::default(),
            reads: 0,
            unsampled_reads: 0,
            began: env::now(),
            now_ms: 0,
            hung_up_ms: 0,
            accepting: true,
            drain_until_ms: None,
            faults: Faults::default(),
        })
    }

    pub fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }

    /// Runs until it is drained.
    pub fn run(mut self) {
        #[cfg(feature = "in-memory")]
        super::in_memory::notify(&self.mailbox);
        self.mailbox.claim();
        let _turn = WriteBatch::begin();
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        let mut due = Vec::new();
        while !self.is_drained() {
            let timeout = self.timeout();
            if let Err(e) = self.poll.poll(&mut events, timeout)
                && e.kind() != io::ErrorKind::Interrupted
            {
                tracing::error!(error = %e, "poll failed; event loop exits");
                break;
            }
            self.mailbox.wakes_up();
            self.mailbox.drift.turn_begins();
            (self.now_ms, self.hung_up_ms) = (self.clock_ms(), 0);
            for listener in &mut self.listeners {
                listener.ready |= std::mem::take(&mut listener.starved);
            }
            let time_of = |token| slot_of(&self.slots, token).map(|slot| slot.check_ms);
            self.wheel.advance(self.now_ms, time_of, &mut due);
            for event in &events {
                self.event(event);
            }
            self.read_resumed();
            self.run_deferred();
            if !self.barriers.is_empty() {
                // What the reads have batched must precede the callbacks.
                self.flush();
                self.barriers.advance(events.iter().count(), EVENTS_PER_TURN);
            }
            self.accept();
            for letter in self.mailbox.take() {
                self.handle_message(letter);
            }
            for (at_ms, token) in due.drain(..) {
                if self.slot(token).is_some_and(|slot| slot.check_ms == at_ms) {
                    self.check(token);
                }
            }
            self.flush();
            self.quick_acks.send(self.now_ms);
            self.mailbox.drift.turn_ends();
        }
        self.close_remaining();
    }

    fn clock_ms(&self) -> u64 {
        u64::try_from(env::now().duration_since(self.began).as_millis()).unwrap_or(u64::MAX)
    }

    fn timeout(&self) -> Option<Duration> {
        let busy = !self.deferred.is_empty()
            || !self.resumed.is_empty()
            || !self.barriers.is_empty()
            || self.accepts_at_ms().is_some_and(|at_ms| at_ms <= self.now_ms)
            || !self.mailbox.may_sleep();
        if busy {
            return Some(Duration::ZERO);
        }
        let check_ms = (!self.slots.is_empty()).then(|| self.wheel.next_ms());
        let timers = [self.drain_until_ms, self.accepts_at_ms(), check_ms, self.quick_acks.sweeps_at_ms()];
        let until_ms = timers.into_iter().flatten().min();
        // At least a millisecond, or the loop would wake up too early.
        until_ms.map(|ms| Duration::from_millis(ms.saturating_sub(self.clock_ms()).max(1)))
    }

    /// When to accept again although no event will report the waiting connections.
    fn accepts_at_ms(&self) -> Option<u64> {
        let listeners = self.listeners.iter().filter(|_| self.accepting);
        let retry_ms = self.now_ms + RETRY_MS;
        let look = |listener: &Listener| match (listener.ready, listener.starved) {
            (true, _) if self.pauses() => Some(retry_ms),
            (true, _) => Some(listener.admits_at_ms),
            (false, starved) => starved.then_some(retry_ms),
        };
        listeners.filter_map(look).min()
    }

    /// Whether accepting pauses because of overload.
    fn pauses(&self) -> bool {
        self.mailbox.context.pressure.level() == Level::Pause
    }

    fn slot(&mut self, token: Token) -> Option<&mut Slot> {
        let generation = (token.0 >> 32) as u32;
        self.slots.get_mut(token.0 & (SLOTS - 1)).filter(|slot| slot.generation == generation)
    }

    /// A socket in memory has something to accept or to read.
    #[cfg(feature = "in-memory")]
    fn ready(&mut self, token: Token) {
        if token.0 < SLOTS {
            self.listeners[token.0 - 1].ready = true;
        } else if let Some(slot) = self.slot(token) {
            slot.is_drained = false;
            if !slot.inbound.is_behind() {
                self.read(token);
            }
        }
    }

    fn event(&mut self, event: &Event) {
        let token = event.token();
        if token == WAKER {
            return;
        }
        if token.0 < SLOTS {
            if let Some(listener) = self.listeners.get_mut(token.0 - 1) {
                listener.ready = true;
            }
            return;
        }
        let is_late = self.is_late();
        let Some(slot) = self.slot(token) else { return };
        slot.is_drained = false;
        if event.is_error() || event.is_write_closed() {
            // Reset, or closed on both sides: what was sent may still be read.
            slot.hung_up = true;
            if slot.reading == Reading::Held {
                // A client that sent packets behind CONNECT and closed answers CONNACK with a reset, which may arrive
                // before the wake-up that resumes reading.
                self.hurry(token, self.is_late(), Self::attend);
                if self.slot(token).is_some_and(|slot| slot.reading == Reading::Held) {
                    self.remove(token);
                    return;
                }
            }
        } else if event.is_writable() && !(is_late && self.defers(token, Work::Write)) {
            self.write(token);
        }
        let Some(slot) = self.slot(token) else { return };
        slot.hung_up |= event.is_read_closed();
        if slot.hung_up && slot.closed_before_connack() {
            self.remove(token);
            return;
        }
        if slot.hung_up && slot.reading == Reading::Held {
            return self.look_ahead(token, LookaheadCause::HungUp);
        }
        // A connection with unprocessed packets has its turn after the others, unless it has hung up.
        if slot.hung_up || (event.is_readable() && !slot.inbound.is_behind()) {
            self.read(token);
        }
    }

    fn is_late(&self) -> bool {
        self.clock_ms() >= self.now_ms + HURRY_AFTER_MS
    }

    fn read(&mut self, token: Token) {
        let is_late = self.is_late();
        if !(is_late && self.defers(token, Work::Read)) {
            self.hurry(token, is_late, Self::serve);
        }
    }

    /// Calls `work` with whether the connection is hurried.
    fn hurry(&mut self, token: Token, is_late: bool, work: impl FnOnce(&mut Self, Token, bool)) {
        if !(is_late && self.hung_up_ms < HUNG_UP_MS && self.slot(token).is_some_and(|slot| slot.hung_up)) {
            return work(self, token, is_late);
        }
        let began_ms = self.clock_ms();
        work(self, token, false);
        self.hung_up_ms += self.clock_ms() - began_ms;
    }

    fn write(&mut self, token: Token) {
        if let Some(slot) = self.slot(token) {
            slot.writable();
        }
    }

    /// Writes an outbox for another thread. In a late turn, an offloaded one waits in the fair queue.
    fn write_delegated(&mut self, token: Token) {
        let Some(slot) = slot_of(&self.slots, token) else { return };
        if self.is_late() && slot.conn.writer().is_offloaded() {
            self.deferred.push(slot.conn.owner(), Deferral::Backlogged, token, Work::Flush);
        } else {
            slot.conn.writer().flush();
        }
    }

    /// Defers the work of a connection that cannot be hurried. One that has hung up goes first.
    fn defers(&mut self, token: Token, work: Work) -> bool {
        let slot = slot_of(&self.slots, token).filter(|slot| !slot.hung_up && slot.conn.is_bulk_reader());
        slot.inspect(|slot| self.deferred.push(slot.conn.owner(), Deferral::Postponed, token, work)).is_some()
    }

    fn serve(&mut self, token: Token, is_hurried: bool) {
        let now_ms = self.now_ms;
        // Not with `self.slot`, because the buffer is borrowed too.
        let slot = self.slots.get_mut(token.0 & (SLOTS - 1));
        let Some(slot) = slot.filter(|slot| slot.generation == (token.0 >> 32) as u32) else { return };
        if slot.reading == Reading::Held {
            return;
        }
        slot.inbound.set_hurried(is_hurried);
        let progress = slot.read(&mut self.buffers, now_ms);
        if matches!(progress, Progress::Drained | Progress::Step(_)) {
            self.quick_acks.note_read(slot, now_ms);
        }
        self.reads += 1;
        self.unsampled_reads += 1;
        if self.unsampled_reads >= READS_PER_SAMPLE {
            self.sample_memory();
        }
        self.handle_progress(token, progress);
        if self.reads >= READS_PER_FLUSH {
            self.flush();
        }
    }

    /// Samples the memory account, which costs too much to do for every read.
    fn sample_memory(&mut self) {
        let usage = self.mailbox.context.memory.usage();
        self.buffers.is_memory_short = usage.free(Class::Buffer) < usage.budget(Class::Buffer) / 4;
        self.unsampled_reads = 0;
    }

    /// Handles the result of a TLS handshake step.
    fn stepped(&mut self, token: Token, result: Result<Stepped, rustls::Error>) {
        let now_ms = self.now_ms;
        let Some(slot) = self.slot(token) else { return };
        let progress = slot.stepped(result, now_ms);
        self.handle_progress(token, progress);
    }

    /// Handles the result of reading a connection.
    fn handle_progress(&mut self, token: Token, progress: Progress) {
        match progress {
            Progress::Drained => self.handle_flow(token, Flow::Open),
            Progress::More => {
                self.handle_flow(token, Flow::Open);
                self.read_later(token);
            }
            Progress::Flow(flow) => self.handle_flow(token, flow),
            Progress::Step(step) => {
                self.advance_setup(token, Setup::Pending);
                if self.shakers.submit(step).is_err() {
                    self.mailbox.context.counters.increment(Metric::SocketsRefused);
                    self.remove(token);
                }
            }
            Progress::BrokenTls(error) => self.broken_tls(token, &error),
            Progress::Refused(refused) => self.refused(token, &refused),
            Progress::Ended => self.ended(token),
            Progress::Gone => self.remove(token),
        }
    }

    /// Handles the result of processing packets.
    fn handle_flow(&mut self, token: Token, flow: Flow) {
        let Some(slot) = self.slot(token) else { return };
        if slot.lingers() {
            return;
        }
        let must_check = slot.inbound.must_check() && matches!(flow, Flow::Open | Flow::Yield);
        if slot.setup != Setup::Over {
            let setup = match (slot.inbound.is_handshake(), slot.inbound.awaits_client()) {
                (true, true) => Setup::AwaitsClient,
                (true, false) => Setup::Pending,
                (false, _) => Setup::Over,
            };
            if setup == Setup::Over && slot.conn.is_accepted() {
                slot.transport.joins();
            }
            self.advance_setup(token, setup);
        }
        if must_check {
            self.check(token);
        }
        match flow {
            Flow::Open => {}
            Flow::Yield => self.read_later(token),
            Flow::Held => {
                if let Some(slot) = self.slot(token) {
                    slot.reading = Reading::Held;
                    // After a stall of this loop, CONNECT and the client's close arrive as one event.
                    if slot.hung_up && slot.closed_before_connack() {
                        return self.remove(token);
                    }
                    if slot.hung_up {
                        self.look_ahead(token, LookaheadCause::HungUp);
                    }
                }
                self.check(token);
            }
            Flow::Over => self.linger(token),
            Flow::Broken(fault) => {
                if let Some(slot) = self.slot(token) {
                    let conn = slot.conn.clone();
                    self.faults.log(&conn, &fault, self.now_ms);
                }
                self.linger(token);
            }
        }
    }

    fn read_later(&mut self, token: Token) {
        let Some(slot) = slot_of(&self.slots, token) else { return };
        if slot.inbound.is_handshake() && !slot.inbound.is_behind() {
            // It has no owner yet.
            self.resumed.push(token);
        } else {
            let why = if slot.inbound.is_hurried() { Deferral::Postponed } else { Deferral::Backlogged };
            self.deferred.push(slot.conn.owner(), why, token, Work::Read);
        }
    }

    fn read_resumed(&mut self) {
        let mut resumed = std::mem::take(&mut self.resumed);
        resumed.sort_unstable();
        resumed.dedup();
        resumed.into_iter().for_each(|token| self.read(token));
    }

    fn run_deferred(&mut self) {
        let until_ms = self.clock_ms() + DEFERRED_MS;
        for _ in 0..self.deferred.len() {
            match self.deferred.pop() {
                Some((token, Work::Read)) => self.serve(token, false),
                Some((token, Work::Write)) => self.write(token),
                Some((token, Work::Flush)) => {
                    if let Some(slot) = self.slot(token) {
                        slot.conn.writer().flush();
                    }
                }
                Some((token, Work::Attend)) => self.attend(token, false),
                None => break,
            }
            if self.clock_ms() >= until_ms {
                break;
            }
        }
    }

    fn attend(&mut self, token: Token, is_hurried: bool) {
        let now_ms = self.now_ms;
        let Some(slot) = self.slot(token) else { return };
        slot.attend_transport();
        if slot.lingers() {
            if slot.hung_up && !slot.conn.writer().has_output() {
                self.remove(token);
            }
            return;
        }
        slot.inbound.set_hurried(is_hurried);
        let flow = slot.attend(now_ms);
        let goes_on = matches!(flow, Flow::Open | Flow::Yield);
        if goes_on && slot.reading == Reading::Held {
            slot.reading = Reading::On;
            // Its events were ignored meanwhile. What TLS or a WebSocket holds back raises none.
            if flow == Flow::Open && !(slot.is_drained && slot.layers.is_none()) {
                self.resumed.push(token);
            }
        }
        self.handle_flow(token, flow);
    }

    /// Enforces time-outs, and schedules the next check.
    fn check(&mut self, token: Token) {
        let is_deferred = self.deferred.contains(token, Work::Read);
        let now_ms = self.now_ms;
        let Some(slot) = self.slot(token) else { return };
        if slot.lingers() {
            self.remove(token);
            return;
        }
        if is_deferred {
            slot.inbound.note_unread(now_ms);
        }
        match slot.inbound.check(&slot.conn, now_ms) {
            None => self.handle_flow(token, Flow::Over),
            Some(next_ms) => self.schedule(token, next_ms),
        }
    }

    fn schedule(&mut self, token: Token, at_ms: u64) {
        let now_ms = self.now_ms;
        let at_ms = at_ms.clamp(now_ms + 1, now_ms + Wheel::MAX_MS);
        let Some(slot) = self.slot(token) else { return };
        // A check that is due earlier schedules the next one itself.
        if at_ms < slot.check_ms || slot.check_ms <= now_ms {
            slot.check_ms = at_ms;
            self.wheel.schedule(at_ms, token);
        }
    }

    /// Updates the handshake state and its counters. [`Setup::Over`] is terminal.
    fn advance_setup(&mut self, token: Token, setup: Setup) {
        let Some(slot) = self.slot(token).filter(|slot| slot.setup != Setup::Over) else { return };
        let before = std::mem::replace(&mut slot.setup, setup);
        self.pending += usize::from(setup == Setup::Pending);
        self.pending -= usize::from(before == Setup::Pending);
        if setup == Setup::Over {
            self.handshakes -= 1;
            self.mailbox.context.counters.decrement(Metric::Handshakes);
        }
    }

    fn handle_message(&mut self, letter: ToLoop) {
        match letter {
            ToLoop::Attend(token) => {
                let is_late = self.is_late();
                if !(is_late && self.defers(token, Work::Attend)) {
                    self.hurry(token, is_late, Self::attend);
                }
            }
            ToLoop::Write(tokens) => tokens.into_iter().for_each(|token| self.write_delegated(token)),
            #[cfg(feature = "in-memory")]
            ToLoop::Ready(token) => self.ready(token),
            ToLoop::Stepped { token, result } => self.stepped(token, result),
            ToLoop::Adopt { stream, kind } => {
                let ready = stream.set_nonblocking(true).and_then(|()| stream.set_nodelay(true));
                if let Ok(address) = ready.and_then(|()| stream.peer_addr()) {
                    self.adopt(TcpStream::from_std(stream), canonical(address), &ListenerOptions::new(kind));
                }
            }
            ToLoop::LookAhead(token) => self.look_ahead(token, LookaheadCause::Takeover),
            ToLoop::Barrier(barrier) => {
                self.barriers.push(barrier, self.slots.len() + self.listeners.len() + 1)
            }
            ToLoop::Listen(mut listener) => {
                let token = Token(self.listeners.len() + 1);
                match self.poll.registry().register(&mut listener.socket, token, Interest::READABLE) {
                    Ok(()) => self.listeners.push(listener),
                    Err(e) => tracing::error!(error = %e, "cannot register a listener for events"),
                }
            }
            ToLoop::Accepting(accepting) => {
                self.accepting = accepting;
                for listener in &mut self.listeners {
                    listener.ready = true;
                }
            }
            ToLoop::Drain { within_ms } => {
                self.accepting = false;
                self.drain_until_ms = Some(self.now_ms + within_ms);
                self.close_all();
            }
        }
    }

    fn is_drained(&self) -> bool {
        self.drain_until_ms.is_some_and(|ms| self.slots.is_empty() || self.now_ms >= ms)
    }

    fn flush(&mut self) {
        self.reads = 0;
        flush_writes();
    }
}
