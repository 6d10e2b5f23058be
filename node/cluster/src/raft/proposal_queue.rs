//! The proposer's queue: commands that wait to be sent, already packed, and packs that were sent but not yet applied.
//! No I/O, no clock.

mod patience;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use state::{Command, Epoch, NodeId, Pack};
use util::durations::Durations;
use util::env::Instant;

use self::patience::{AMORTIZED_COMMANDS, Gathered, PATIENCE, Patience};
use super::apply_time::ApplyTime;
use super::window::{Flight, MIN_SLOTS, Window};
use super::{Done, Persisted, StillNeeded};

/// Bulk publishers may always have this many slots of the window outstanding, so that the next pack is ready when one
/// is applied.
const SATURATED_SLOTS_MIN: usize = 2 * MIN_SLOTS;
/// Most commands in one pack.
pub const MAX_PACK_COMMANDS: usize = 512;
/// Most bytes in one pack; a single larger command goes alone.
pub const MAX_PACK_BYTES: usize = 64 * 1024;
/// Most bytes of a command in one pack; a larger one is sent in parts of this size. A message of the default maximum
/// packet size still fits into one.
pub const MAX_PART_BYTES: usize = (1 << 20) + (128 << 10);
/// After a busy pack, or while several are in flight, the next one waits this long to fill up.
pub const LINGER: Duration = Duration::from_millis(2);
/// Replaces [`LINGER`] while a busy pack is in flight. Commits are that slow on busy cores, where fewer entries help most.
/// It also applies to a steady trickle, which would otherwise pay for an entry every few commands.
const LONG_LINGER: Duration = Duration::from_millis(4);
/// After any pack, one of commands that nobody waits for waits this long. Most often another command comes and takes
/// them along, so they cost no entry of their own. They do not even wake the sender
/// ([`super::Propose::flush_deferred`]).
pub const DEFERRED_DELAY: Duration = Duration::from_millis(40);
/// A pack with at least this many commands was busy.
const BUSY_COMMANDS: usize = 4;
/// Packs with fewer commands than this are a trickle.
const TRICKLE_COMMANDS: usize = 16;
/// If packs are in flight and none was applied for this long, all are sent again.
pub const STALL: Duration = Duration::from_millis(1500);
/// More commands waiting than this is congestion.
pub const MAX_WAITING_COMMANDS: usize = 64 * 1024;
/// More bytes waiting than this is congestion. The command that is being sent does not count.
pub const MAX_WAITING_BYTES: usize = 64 << 20;
/// The memory of a waiting command's callback and of what that captures, besides the message.
const WAITER_BYTES: usize = 256;
/// Varints of origin, epoch, sequence and count.
const HEADER_BYTES: usize = 40;

/// Whether packs must be sent again immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resend {
    Now,
    No,
}

pub struct ProposalQueue {
    origin: NodeId,
    /// `None`: this node has no open epoch.
    epoch: Option<Epoch>,
    next_seq: u64,
    queue: VecDeque<PendingPack>,
    unapplied: VecDeque<SentPack>,
    /// How many of `unapplied`, from the front, were sent on the current route.
    sent: usize,
    window: Window,
    /// The last pack that was refused for a gap, while that gap is open.
    last_refused: Option<u64>,
    commands: usize,
    bytes: usize,
    /// [`MAX_WAITING_BYTES`], or less on a node with little memory.
    pub max_bytes: usize,
    last_busy: bool,
    /// The commands of the last applied pack, less those queued since. Clients that wait for each outcome send no more.
    awaited: usize,
    /// The last applied pack had too few commands to amortize its entry.
    is_trickle: bool,
    patience: Patience,
    /// When the newest patient command was queued.
    last_patient: Option<Instant>,
    /// The sender has a timer for the end of the current wait, so patient commands need not wake it.
    is_timer_set: bool,
    /// No command is accepted, except for the first one of a new epoch.
    pub paused: bool,
    last_sealed: Option<Instant>,
    last_progress: Option<Instant>,
    /// Time from making a pack to applying it.
    commits: Durations,
    pub apply_time: ApplyTime,
    pub last_latency: Duration,
}

/// Commands that will be one pack.
struct PendingPack {
    encoded: Vec<u8>,
    /// How many bytes were already sent, of a command that is sent in parts.
    parted: usize,
    waiters: Vec<Done>,
    persisted: Vec<Persisted>,
    revocable: Vec<Revocable>,
    closed: bool,
    /// How long after the last pack it may wait for more commands: as long as its least patient command.
    patience: Duration,
}

/// A command that is sent only while somebody wants it.
struct Revocable {
    /// Its offset in the encoded commands, and later in the pack.
    at: usize,
    len: usize,
    needed: StillNeeded,
}

struct SentPack {
    seq: u64,
    sealed: Instant,
    flight: Flight,
    pack: Bytes,
    /// Size of the commands alone.
    bytes: usize,
    waiters: Vec<Done>,
    persisted: Vec<Persisted>,
    revocable: Vec<Revocable>,
}

impl ProposalQueue {
    pub fn new(origin: NodeId) -> Self {
        Self {
            origin,
            epoch: None,
            next_seq: 0,
            queue: VecDeque::new(),
            unapplied: VecDeque::new(),
            sent: 0,
            window: Window::default(),
            last_refused: None,
            commands: 0,
            bytes: 0,
            max_bytes: MAX_WAITING_BYTES,
            last_busy: false,
            awaited: 0,
            is_trickle: false,
            patience: Patience::default(),
            last_patient: None,
            is_timer_set: false,
            paused: false,
            last_sealed: None,
            last_progress: None,
            commits: Durations::default(),
            apply_time: ApplyTime::default(),
            last_latency: Duration::ZERO,
        }
    }

    pub fn commits(&self) -> &Durations {
        &self.commits
    }

    /// Ends the current epoch. Returns all waiters, oldest first.
    pub fn close(&mut self) -> Vec<Done> {
        let mut waiters = Vec::with_capacity(self.commands);
        waiters.extend(self.unapplied.drain(..).flat_map(|s| s.waiters));
        waiters.extend(self.queue.drain(..).flat_map(|f| f.waiters));
        *self = Self {
            commits: self.commits.clone(),
            paused: self.paused,
            max_bytes: self.max_bytes,
            ..Self::new(self.origin)
        };
        waiters
    }

    /// Begins an epoch with a pack that has only the encoded command `first`. Returns the waiters of the old epoch.
    pub fn begin_epoch(&mut self, epoch: Epoch, first: Vec<u8>, done: Done) -> Vec<Done> {
        let waiters = self.close();
        self.epoch = Some(epoch);
        self.add(first, None, done, Duration::ZERO);
        if let Some(first) = self.queue.back_mut() {
            first.closed = true;
        }
        waiters
    }

    /// Queues an encoded command. `true`: the sender must be woken.
    ///
    /// # Errors
    /// No epoch is open, or the node has paused its commands; the waiter is returned.
    pub fn push(&mut self, encoded: Vec<u8>, persisted: Option<Persisted>, done: Done) -> Result<bool, Done> {
        self.accept(encoded, persisted, done, Duration::ZERO)
    }

    /// As [`Self::push`], for a patient command that is sent only while it is `needed`. One that is sent in parts is
    /// always sent.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub fn push_while(
        &mut self,
        encoded: Vec<u8>,
        needed: StillNeeded,
        done: Done,
        now: Instant,
    ) -> Result<bool, Done> {
        let len = encoded.len();
        let wakes = self.accept(encoded, None, done, PATIENCE)?;
        self.last_patient = Some(now);
        let is_next = self.queue.len() == 1;
        let Some(last) = self.queue.back_mut().filter(|last| last.encoded.len() <= MAX_PART_BYTES) else {
            return Ok(wakes);
        };
        last.revocable.push(Revocable { at: last.encoded.len() - len, len, needed });
        if self.is_timer_set && is_next && last.patience == PATIENCE {
            return Ok(last.revocable.len() == AMORTIZED_COMMANDS);
        }
        Ok(wakes)
    }

    /// As [`Self::push`], for a command that nobody waits for.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub fn push_deferred(&mut self, encoded: Vec<u8>, done: Done) -> Result<bool, Done> {
        self.accept(encoded, None, done, DEFERRED_DELAY)
    }

    fn accept(
        &mut self,
        encoded: Vec<u8>,
        persisted: Option<Persisted>,
        done: Done,
        patience: Duration,
    ) -> Result<bool, Done> {
        if self.epoch.is_none() || self.paused {
            return Err(done);
        }
        Ok(self.add(encoded, persisted, done, patience))
    }

    fn add(
        &mut self,
        encoded: Vec<u8>,
        persisted: Option<Persisted>,
        done: Done,
        patience: Duration,
    ) -> bool {
        self.commands += 1;
        self.bytes += encoded.len();
        let ends_linger = self.awaited == 1 && self.last_busy && self.unapplied.is_empty();
        self.awaited = self.awaited.saturating_sub(1);
        if let Some(last) = self.queue.back_mut()
            && !last.closed
            && last.waiters.len() < MAX_PACK_COMMANDS
            && last.encoded.len() + encoded.len() + HEADER_BYTES <= MAX_PACK_BYTES
        {
            last.encoded.extend_from_slice(&encoded);
            last.waiters.push(done);
            last.persisted.extend(persisted);
            let is_hurried = patience < last.patience;
            last.patience = last.patience.min(patience);
            return is_hurried || ends_linger;
        }
        let closed = encoded.len() > MAX_PART_BYTES;
        let (waiters, persisted) = (vec![done], persisted.into_iter().collect());
        self.queue.push_back(PendingPack {
            encoded,
            parted: 0,
            waiters,
            persisted,
            revocable: Vec::new(),
            closed,
            patience,
        });
        self.is_due()
    }

    pub fn commands(&self) -> usize {
        self.commands
    }

    /// A publish is held twice: encoded, and by its callback.
    pub fn memory_bytes(&self) -> usize {
        2 * self.bytes + self.commands * WAITER_BYTES
    }

    pub fn is_congested(&self) -> bool {
        let first = self.queue.front().map_or(0, |f| f.encoded.len() - f.parted);
        self.commands > MAX_WAITING_COMMANDS || self.bytes - first > self.max_bytes
    }

    /// Whether enough is in flight or queued to keep the link to the log busy. More would only delay other commands.
    pub fn is_saturated(&self) -> bool {
        let slots = (self.unapplied.len() + self.queue.len()).max(self.bytes / MAX_PACK_BYTES);
        slots >= self.window.size().max(SATURATED_SLOTS_MIN)
    }

    /// Whether more packs wait than one round trip carries.
    pub fn is_backlogged(&self) -> bool {
        self.queue.len() > self.window.size().max(SATURATED_SLOTS_MIN)
    }

    /// Fill level, by commands or by bytes; 1: full.
    pub fn congestion(&self) -> f64 {
        let commands = self.commands as f64 / MAX_WAITING_COMMANDS as f64;
        commands.max(self.bytes as f64 / self.max_bytes as f64)
    }

    /// Whether no command waits to be sent.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the sender has something to do.
    pub fn has_more(&self) -> bool {
        self.sent < self.unapplied.len() || (self.is_due() && self.has_room())
    }

    fn has_room(&self) -> bool {
        self.unapplied.len() < MIN_SLOTS || self.window.has_room()
    }

    /// Whether somebody waits for a command that is queued, or a pack is full.
    fn is_due(&self) -> bool {
        self.queue.len() > 1 || self.queue.front().is_some_and(|front| front.patience < DEFERRED_DELAY)
    }

    /// The packs to send now, and when to call this again if nothing happens before.
    pub fn next_packs(&mut self, now: Instant) -> (Vec<Bytes>, Option<Instant>) {
        let mut linger_until = None;
        while self.has_room() && !self.queue.is_empty() {
            let full = self.queue.len() > 1 || self.queue.front().is_some_and(|f| f.closed);
            let patience = match self.queue.front() {
                Some(front) if front.patience == PATIENCE => self.patience.wait(front.revocable.len()),
                Some(front) => front.patience,
                None => Duration::ZERO,
            };
            let linger = patience.max(self.linger());
            if let Some(sealed) = self.last_sealed
                && !full
                && now < sealed + linger
            {
                linger_until = Some(sealed + linger);
                break;
            }
            self.seal(now);
        }
        if self.sent < self.unapplied.len() && self.last_progress.is_none() {
            self.last_progress = Some(now);
        }
        self.unapplied.iter_mut().skip(self.sent).for_each(SentPack::revoke);
        let packs = self.unapplied.iter().skip(self.sent).map(|s| s.pack.clone()).collect();
        self.sent = self.unapplied.len();
        let stall_at = self.last_progress.map(|at| at + STALL);
        let gather_until =
            self.last_sealed.zip(self.patience.sustained()).map(|(sealed, wait)| sealed + wait);
        let gather_until = gather_until.filter(|until| now < *until);
        self.is_timer_set = gather_until.is_some();
        (packs, [linger_until, gather_until, stall_at].into_iter().flatten().min())
    }

    fn linger(&self) -> Duration {
        match self.unapplied.len() {
            0 if self.last_busy && self.awaited > 0 && self.is_trickle => LONG_LINGER,
            0 if self.last_busy && self.awaited > 0 => LINGER,
            1.. if self.last_busy => LONG_LINGER,
            MIN_SLOTS.. => LINGER,
            _ => Duration::ZERO,
        }
    }

    fn seal(&mut self, now: Instant) {
        let (Some(front), Some(epoch)) = (self.queue.front_mut(), self.epoch) else { return };
        let seq = self.next_seq;
        self.next_seq += 1;
        let arrivals = self.last_patient.zip(self.last_sealed);
        self.patience.observe(Gathered {
            commands: front.revocable.len(),
            took: arrivals.map_or(Duration::ZERO, |(last, sealed)| last.saturating_duration_since(sealed)),
            is_cut_short: front.patience < PATIENCE,
        });
        if front.encoded.len() > MAX_PART_BYTES {
            let (part, bytes) = front.next_part();
            let (waiters, persisted) = if front.parted == front.encoded.len() {
                self.queue.pop_front().map_or_else(Default::default, |f| (f.waiters, f.persisted))
            } else {
                // Nobody waits for this part, but it counts as a command.
                self.commands += 1;
                (vec![Box::new(|_| {}) as Done], Vec::new())
            };
            let pack = encode(self.origin, epoch, seq, 1, &part);
            self.last_busy = false;
            self.last_sealed = Some(now);
            let revocable = Vec::new();
            return self.unapplied.push_back(SentPack {
                seq,
                sealed: now,
                flight: self.window.sent(bytes),
                pack,
                bytes,
                waiters,
                persisted,
                revocable,
            });
        }
        let Some(filled) = self.queue.pop_front() else { return };
        self.last_busy = filled.waiters.len() >= BUSY_COMMANDS;
        self.last_sealed = Some(now);
        let pack = encode(self.origin, epoch, seq, filled.waiters.len(), &filled.encoded);
        let PendingPack { encoded, waiters, persisted, mut revocable, .. } = filled;
        let header = pack.len() - encoded.len();
        revocable.iter_mut().for_each(|command| command.at += header);
        let bytes = encoded.len();
        let flight = self.window.sent(bytes);
        self.unapplied.push_back(SentPack {
            seq,
            sealed: now,
            flight,
            pack,
            bytes,
            waiters,
            persisted,
            revocable,
        });
    }

    /// Has everything unapplied sent again, after the route was lost or changed.
    pub fn send_all_again(&mut self, now: Instant) {
        self.sent = 0;
        self.last_refused = None;
        self.window.restart();
        self.last_progress = if self.unapplied.is_empty() { None } else { Some(now) };
    }

    /// Whether packs are in flight and none was applied for too long.
    pub fn stalled(&self, now: Instant) -> bool {
        self.sent > 0 && self.last_progress.is_some_and(|at| now >= at + STALL)
    }

    /// Call this when `apply` has accepted the pack. Returns the waiters for its commands.
    pub fn applied(&mut self, epoch: Epoch, seq: u64, now: Instant) -> Option<Vec<Done>> {
        if self.epoch != Some(epoch) || self.unapplied.front().is_none_or(|s| s.seq != seq) {
            return None;
        }
        let sent = self.unapplied.pop_front()?;
        self.sent = self.sent.saturating_sub(1);
        self.last_progress = if self.unapplied.is_empty() { None } else { Some(now) };
        self.last_refused = None;
        let latency = now.saturating_duration_since(sent.sealed);
        self.commits.observe(latency);
        self.last_latency = latency;
        self.window.applied(sent.flight, latency);
        self.awaited = sent.waiters.len();
        self.is_trickle = sent.waiters.len() < TRICKLE_COMMANDS;
        self.commands -= sent.waiters.len();
        self.bytes -= sent.bytes;
        Some(sent.waiters)
    }

    /// Call this when the pack, and so all before it, is on this node's disk. Returns the callbacks to run.
    pub fn persisted(&mut self, epoch: Epoch, seq: u64) -> Vec<Persisted> {
        if self.epoch != Some(epoch) {
            return Vec::new();
        }
        let packs = self.unapplied.iter_mut().take_while(|sent| sent.seq <= seq);
        packs.flat_map(|sent| std::mem::take(&mut sent.persisted)).collect()
    }

    /// Call this when `apply` has refused the pack. If there is a gap before it, an earlier pack was lost. If it is
    /// older than the oldest unapplied one, it was a harmless repetition. The oldest itself is refused only when this
    /// epoch has ended, which the node learns elsewhere.
    pub fn refused(&mut self, epoch: Epoch, seq: u64) -> Resend {
        if self.epoch != Some(epoch) || self.unapplied.front().is_none_or(|s| seq <= s.seq) {
            return Resend::No;
        }
        // Every pack behind a gap is refused, in order. Only the first of them needs a retransmission.
        if self.last_refused.replace(seq).is_some_and(|last| last < seq) {
            return Resend::No;
        }
        self.sent = 0;
        Resend::Now
    }
}

impl SentPack {
    /// Replaces commands that nobody wants any more by one that changes nothing. The pack keeps its sequence number,
    /// and `apply` accepts only one pack with it: this one, or the original if that is already in a log.
    fn revoke(&mut self) {
        if self.revocable.iter().all(|command| (command.needed)()) {
            return;
        }
        let nothing = Command::Sweep { clients: Vec::new(), routes: Vec::new() }.encode();
        let (mut pack, mut copied) = (Vec::with_capacity(self.pack.len()), 0);
        for mut command in std::mem::take(&mut self.revocable) {
            let end = command.at + command.len;
            pack.extend_from_slice(&self.pack[copied..command.at]);
            if (command.needed)() {
                let at = pack.len();
                pack.extend_from_slice(&self.pack[command.at..end]);
                command.at = at;
                self.revocable.push(command);
            } else {
                pack.extend_from_slice(&nothing);
            }
            copied = end;
        }
        pack.extend_from_slice(&self.pack[copied..]);
        self.pack = pack.into();
    }
}

impl PendingPack {
    /// The next part of the command, encoded, and how many bytes of the command it has.
    fn next_part(&mut self) -> (Vec<u8>, usize) {
        let rest = &self.encoded[self.parted..];
        let bytes = rest.len().min(MAX_PART_BYTES);
        let last = bytes == rest.len();
        let part = Command::Part { bytes: Bytes::copy_from_slice(&rest[..bytes]), last };
        self.parted += bytes;
        (part.encode(), bytes)
    }
}

/// The wire form of a [`Pack`] whose commands are already encoded.
fn encode(origin: NodeId, epoch: Epoch, seq: u64, count: usize, commands: &[u8]) -> Bytes {
    let mut pack = Pack::encode_header(origin, epoch, seq, count as u32);
    pack.extend_from_slice(commands);
    pack.into()
}
