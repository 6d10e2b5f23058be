//! The history of a run: what clients observed and what happened to the nodes, in order of simulated time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use site_link::Annotation;
use state::{Epoch, Incarnation};

use super::actors::{Phase, cast};
use super::rights::{Login, Right};

/// The number of a connection attempt, unique within the run.
pub type ConnId = usize;

/// A message: its publisher, and its number in that publisher's order, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    pub publisher: &'static str,
    pub number: u64,
}

impl MessageId {
    pub fn payload(&self) -> Vec<u8> {
        self.to_string().into_bytes()
    }

    /// # Errors
    /// When the payload is not from this scenario.
    pub fn parse(payload: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(payload);
        text.split_once(':')
            .and_then(|(publisher, number)| {
                Some(MessageId { publisher: cast::publisher(publisher)?, number: number.parse().ok()? })
            })
            .ok_or_else(|| format!("a message that nobody published: {text:?}"))
    }
}

impl std::fmt::Display for MessageId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.publisher, self.number)
    }
}

/// How a connection ended, from the client's view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// DISCONNECT, then the broker closed the connection: the cluster has processed it.
    Left,
    /// DISCONNECT without any reaction of the broker.
    LeftUnheard,
    /// DISCONNECT with the request to publish the will.
    LeftWithWill,
    /// The client dropped it.
    Dropped,
    /// The broker or the network closed it.
    Broken(String),
}

/// The will of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WillInfo {
    pub message: MessageId,
    /// Will Delay Interval, or the Session Expiry Interval if that is shorter.
    pub delay_ms: u64,
}

/// A message on a `$presence` topic, about a client or its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresenceReport {
    pub is_online: bool,
    /// The device kind, which is the number of the client's connection attempt.
    pub device: Option<u64>,
    pub incarnation: Incarnation,
    /// The current state that a subscription begins with, not a change.
    pub is_snapshot: bool,
}

impl PresenceReport {
    /// # Errors
    /// When the payload is not a presence message.
    pub fn parse(payload: &[u8], is_snapshot: bool) -> Result<Self, String> {
        let json: Value = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        let device = json["device"].as_str().or(json["devices"][0].as_str());
        Ok(Self {
            is_online: json["event"] == "connected" || json["online"] == true,
            device: device.and_then(|kind| kind.parse().ok()),
            incarnation: json["incarnation"].as_u64().ok_or_else(|| format!("no incarnation in {json}"))?,
            is_snapshot,
        })
    }
}

/// An operator's request to add the user to a group or to remove it, or the confirmation of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupStep {
    Joining,
    Joined,
    Leaving,
    Left,
}

/// Where a subscription to a stream begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Earliest,
    Latest,
    Offset(u64),
    Last(u64),
}

/// A subscription to a stream. It is displayed as its topic filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    pub stream: &'static str,
    pub filter: Option<&'static str>,
    pub start: Start,
    pub qos: u8,
    pub is_persistent: bool,
    /// `$reader` instead of `$stream`.
    pub has_notices: bool,
}

impl Reading {
    /// The first two levels of its topic filter.
    pub fn prefix(&self) -> String {
        let start = match self.start {
            Start::Earliest => "@earliest".into(),
            Start::Latest => String::new(),
            Start::Offset(offset) => format!("@offset:{offset}"),
            Start::Last(count) => format!("@last:{count}"),
        };
        format!("{}/{}{start}", if self.has_notices { "$reader" } else { "$stream" }, self.stream)
    }
}

impl std::fmt::Display for Reading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = self.prefix();
        match (self.has_notices, self.filter) {
            (false, None) => write!(f, "{prefix}"),
            (false, Some(filter)) => write!(f, "{prefix}/{filter}"),
            (true, None) => write!(f, "{prefix}/#"),
            (true, Some(filter)) => write!(f, "{prefix}/+/{filter}"),
        }
    }
}

/// A request to erase the messages of a stream that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purge {
    pub stream: &'static str,
    pub filter: &'static str,
    /// The stream's tail on the operator's node, before the request.
    pub tail: u64,
}

impl Purge {
    pub fn selects(&self, stream: &str, message: MessageId) -> bool {
        self.stream == stream && cast::matches(self.filter, message)
    }
}

/// An attempt at a job. Deliveries that do not count share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt {
    /// The `job-id`.
    pub job: u64,
    /// Counts from 1.
    pub number: u64,
}

impl std::fmt::Display for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "attempt {} of job {}", self.number, self.job)
    }
}

/// What a worker says about a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// `done`, or the successful PUBACK of a `$queue` worker.
    Done,
    /// The negative PUBACK of a `$queue` worker.
    Reject,
    Extend {
        by_ms: u64,
    },
    Release {
        delay_ms: u64,
    },
    /// A `release` whose delay outlasts the run.
    Park,
    Retry,
    Fail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Credential {
    Password { user: u64, version: u64 },
    ApiKey(u64),
}

/// What a credential was used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Connect,
    Publish,
    Read,
    Write,
}

/// A message on a guarded topic that a reader has received.
#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub message: MessageId,
    pub qos: u8,
    pub is_retained: bool,
    pub login: Login,
    pub node: usize,
    /// When the reader began to connect.
    pub asked_ms: u64,
    /// When the node wrote the message to its socket.
    pub written_ms: u64,
}

/// A kind of request that a healthy node must serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probe {
    Connect,
    Subscribe,
    /// At QoS 1, bypassing the log.
    Publish,
    Retain,
    /// A delayed message, until it arrives.
    Delay,
    ApiRead,
    ApiWrite,
}

impl Probe {
    pub const ALL: [Self; 7] = [
        Self::Connect,
        Self::Subscribe,
        Self::Publish,
        Self::Retain,
        Self::Delay,
        Self::ApiRead,
        Self::ApiWrite,
    ];
}

/// Something that a client observed or did, or that happened to the nodes. Some fields are only for readers of a trace.
#[derive(Clone, Debug)]
#[expect(dead_code, reason = "read in traces")]
pub enum Event {
    /// A CONNECT is about to be sent. The clocks are lower bounds of the cluster's: for sessions, and for messages.
    Asked { node: usize, clean_start: bool, will: Option<WillInfo>, clock_ms: u64, message_clock_ms: u64 },
    /// A successful CONNACK from this epoch of the node. The CONNECT was sent at `asked_ms`.
    Connected { node: usize, epoch: Epoch, session_present: bool, asked_ms: u64, clock_ms: u64 },
    /// The client that `$presence` reports on has a CONNACK for this device kind.
    LoggedIn { device: u64 },
    /// A SUBACK, or the CONNACK of a client that the server subscribes.
    Subscribed { filter: &'static str },
    /// A PUBLISH is about to be sent. Recorded only for birth messages, guarded topics and at QoS 2.
    Sending { message: MessageId },
    /// A message at QoS 1 is about to be sent again, on a new connection.
    Repeating { message: MessageId },
    /// A successful PUBACK (QoS 1) or PUBREC (QoS 2). `sent_ms` is when this connection sent the PUBLISH; `again` says
    /// that an earlier connection had sent it too. `latest_ms` is the highest value of the message clock on any node.
    Acknowledged { message: MessageId, qos: u8, sent_ms: u64, again: bool, latest_ms: u64 },
    /// A PUBACK or PUBREC with an error.
    Refused { message: MessageId, code: u8 },
    /// The connection broke before a PUBACK arrived. The message may have been refused or have expired while later ones
    /// were accepted: nodes assume that a refusal arrives within a second.
    Unheard { message: MessageId },
    /// A PUBLISH that arrived. `new` is false if QoS 2 treats it as a redelivery. `clock_ms` is a lower bound of the
    /// cluster's clock.
    Delivered { message: MessageId, qos: u8, dup: bool, new: bool, clock_ms: u64 },
    /// A flow's worker has passed a message to its sink.
    Consumed { message: MessageId, id: flows::Id },
    /// The first SUBSCRIBE for a new subscription to a stream is about to be sent. The stream ends at `tail` on that node.
    Opening { reading: Reading, tail: u64 },
    /// Its SUBACK. `tail` is the highest on any node.
    Opened { reading: Reading, tail: u64 },
    /// A PUBLISH from a stream that arrived. `new` is as in `Delivered`. `retained` has the highest head and tail of the
    /// stream on any node. The node wrote it to its socket at `written_ms`.
    Streamed { message: MessageId, offset: u64, dup: bool, new: bool, retained: Range<u64>, written_ms: u64 },
    /// A `caught-up` notice that arrived. `retained` is as in `Streamed`.
    CaughtUp { next_offset: u64, retained: Range<u64> },
    /// An operator has requested a purge. Unless `Purged` follows, it may take effect at any later time.
    Purging(Purge),
    /// The purge has returned. `tail` is the highest on any node.
    Purged { purge: Purge, tail: u64 },
    /// A PUBLISH from the work queue that arrived. `buried` is the highest count of burials on any node. `written_ms`
    /// is as in `Streamed`.
    Job { message: MessageId, attempt: Attempt, buried: u64, token: Option<u64>, written_ms: u64 },
    /// A worker's answer is about to be sent.
    Answering { attempt: Attempt, answer: Answer },
    /// Its PUBACK, with reason code 0.
    AnswerConfirmed { attempt: Attempt, answer: Answer, sent_ms: u64 },
    /// A redrive has returned. It covers the dead letters with these ids.
    Redriven { letters: Range<u64> },
    /// A reader, worker or site got a packet that it never should, such as a SUBACK with an error.
    Unexpected { packet: String },
    /// A PUBLISH on a `$presence` topic that arrived.
    Presence(PresenceReport),
    /// A PINGRESP from a node that has a lease. The PINGREQ was sent at `pinged_ms`.
    Heard { pinged_ms: u64 },
    /// The retained message that a SUBSCRIBE sent at `asked_ms` returned.
    Read { message: Option<MessageId>, asked_ms: u64 },
    /// The end of the connection. The broker still had it at `alive_ms` of the cluster's clock. `clock_ms` is that
    /// clock before and after the client closed.
    Closed { end: End, alive_ms: u64, clock_ms: (u64, u64) },
    /// An operator changes the user's groups.
    Group(GroupStep),
    /// An operator is about to grant a right.
    Allowing(Right),
    /// Its withdrawal has returned.
    Withdrawn(Right),
    /// A PUBLISH on a guarded topic that arrived.
    Received(Receipt),
    /// The creation of a credential has returned.
    Granted(Credential),
    /// A password change, removal, ban or key revocation is about to be requested.
    Revoking(Credential),
    /// It has returned.
    Revoked(Credential),
    /// A request with a credential has succeeded, and a read is not marked as stale.
    Accepted { credential: Credential, usage: Usage, node: usize, sent_ms: u64 },
    /// A node has said that a credential is wrong.
    Rejected { credential: Credential, node: usize, sent_ms: u64 },
    /// An API write is sent. Unless `Written` follows, it may take effect at any later time.
    Writing { marker: u64, credential: Credential },
    /// It has returned.
    Written { marker: u64 },
    /// An API read of all markers that is not marked as stale.
    Listed { markers: BTreeSet<u64>, node: usize, sent_ms: u64 },
    /// An API read of the archive's messages, with their offsets.
    Fetched { messages: Vec<(u64, MessageId)>, node: usize, sent_ms: u64 },
    /// An API read of the archive's tail that is not marked as stale.
    Counted { next_offset: u64, node: usize, sent_ms: u64 },
    /// A replay of the archive has begun at `offset`. It asked for everything from `since_ms` on, at least.
    Replayed { filter: String, since_ms: u64, offset: u64, node: usize },
    /// An order is about to be sent, perhaps again.
    Ordering { message: MessageId },
    /// A successful PUBACK on a site link.
    Uplinked { message: MessageId },
    /// A delivery on a site link. `None` is the deletion of a retained message.
    Downlinked { message: Option<MessageId>, annotation: Annotation },
    /// A probe has succeeded.
    Served { node: usize, probe: Probe },
    /// One node of a healthy cluster is now hung, slow or reachable in one direction only.
    Impaired { node: usize },
    /// All disks of a healthy cluster are now slow.
    AllDisksSlow,
    /// The end of `Impaired` or `AllDisksSlow`.
    ImpairmentEnded,
    /// The run enters a phase.
    Phase(Phase),
    /// The number of active faults has changed.
    Faults { active: usize },
    /// A node loses power, or is switched off after it has left the cluster.
    Crashed { node: usize },
    /// A new cluster has replaced the old one, by a restore or a recovery. Its terms and log indexes begin anew.
    Refounded,
    /// A machine's clock drifts or jumps.
    ClockFault,
    /// A node has been elected.
    Leads { node: usize },
    /// An epoch of a node has ended: some node has applied that.
    EpochEnded { node: usize, epoch: Epoch },
    /// A node has ended its own epoch and closed its connections, as after a snapshot. The log records it later.
    EpochGivenUp { node: usize, epoch: Epoch },
}

/// An event with its time, connection and client. Events of the nodes have no client.
#[derive(Clone, Debug)]
pub struct Entry {
    pub at_ms: u64,
    pub conn: ConnId,
    pub client: &'static str,
    pub event: Event,
}

/// All events of a run, shared by the clients.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<Log>>);

#[derive(Default)]
pub struct Log {
    pub entries: Vec<Entry>,
    clients: Vec<&'static str>,
}

impl History {
    pub fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a connection attempt and returns its number.
    pub fn asked(&self, client: &'static str, event: Event) -> ConnId {
        let conn = {
            let mut log = self.lock();
            log.clients.push(client);
            log.clients.len() - 1
        };
        self.note(conn, event);
        conn
    }

    pub fn note(&self, conn: ConnId, event: Event) {
        let client = self.lock().clients.get(conn).copied().unwrap_or_default();
        self.push(conn, client, event);
    }

    /// Records an event of a session that a node reads itself.
    pub fn without_connection(&self, client: &'static str, event: Event) {
        self.push(ConnId::MAX, client, event);
    }

    fn push(&self, conn: ConnId, client: &'static str, event: Event) {
        let entry = Entry { at_ms: super::now_ms(), conn, client, event };
        super::trace(&format!("{entry:?}"));
        self.lock().entries.push(entry);
    }

    /// Records an event that belongs to no client.
    pub fn world(&self, event: Event) {
        self.note(ConnId::MAX, event);
    }
}

impl Log {
    /// The number of connection attempts.
    pub fn attempts(&self) -> usize {
        self.clients.len()
    }
}
