//! Numbered messages that wait for a persistent session, and the files in which a node stores them.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::{AGREE_TIMEOUT, Cluster, PATIENT};
use crate::fresh;
use crate::mqtt::{self, AckKind, Client, Options, Packet, Publish};
use crate::wait::eventually;

/// Time for a message, an acknowledgement, or background work of the store.
pub const TIMEOUT: Duration = Duration::from_secs(30);
pub const MIB: usize = 1 << 20;
const MESSAGE_BYTES: usize = 8 << 10;
/// Unacknowledged publishes.
const WINDOW: usize = 32;

/// Configuration with a snapshot after every MiB of log. Each snapshot flushes the write buffer and purges the log, so
/// the older part of a small backlog exists only in message files. `more` is appended.
pub fn short_log(more: &str) -> String {
    format!("{PATIENT}snapshot_log_bytes = {MIB}\nkept_log_bytes = {MIB}\n{more}")
}

/// Connects with retries: after an election, a node may be without its lease for a moment.
#[track_caller]
pub fn connect(at: SocketAddr, options: &Options) -> Client {
    eventually("a client connects", AGREE_TIMEOUT, || Client::connect(at, options).ok())
}

/// Reconnects to a session that must still exist.
#[track_caller]
pub fn resume(at: SocketAddr, session: &Options) -> Client {
    let client = connect(at, session);
    assert!(client.session_present, "the session of {} is lost", session.client_id);
    client
}

/// The messages 0, 1, 2, … of one publisher on one topic.
pub struct Series {
    pub topic: String,
    /// Messages that were acknowledged.
    pub published: usize,
    qos: u8,
    message_bytes: usize,
}

impl Series {
    pub fn new(qos: u8) -> Self {
        Series::with_size(qos, MESSAGE_BYTES)
    }

    pub fn with_size(qos: u8, message_bytes: usize) -> Self {
        Series { topic: fresh("backlog"), published: 0, qos, message_bytes }
    }

    /// Creates an offline persistent session that is subscribed to the topic.
    pub fn session(&self, at: SocketAddr) -> Options {
        self.offline_subscriber(at, &self.topic)
    }

    /// Like [`session`](Self::session), as a member of a shared subscription.
    pub fn shared_session(&self, at: SocketAddr) -> Options {
        self.offline_subscriber(at, &self.shared_filter())
    }

    pub fn shared_filter(&self) -> String {
        format!("$share/workers/{}", self.topic)
    }

    fn offline_subscriber(&self, at: SocketAddr, filter: &str) -> Options {
        let options = Options::v5(&fresh("offline")).persistent();
        let mut client = connect(at, &options);
        assert_eq!(client.subscribe(&[(filter, self.qos)]).expect("SUBACK"), [self.qos]);
        client.disconnect().expect("disconnects");
        options
    }

    /// The number is repeated, so that no part of a payload can be mistaken for another message's.
    pub fn payload(&self, number: usize) -> String {
        format!("#{number:07}").repeat(self.message_bytes / 8)
    }

    /// The number of a message.
    ///
    /// # Panics
    /// When the payload is corrupt.
    #[track_caller]
    pub fn number(&self, payload: &str) -> usize {
        let number = payload.get(1..8).and_then(|digits| digits.parse().ok());
        let number = number.filter(|number| payload == self.payload(*number));
        number.unwrap_or_else(|| panic!("a corrupt payload of {} bytes: {payload:.32}", payload.len()))
    }

    /// How many messages have this much payload.
    pub fn count(&self, bytes: usize) -> usize {
        bytes / self.message_bytes
    }

    /// Always the same client id, because order is guaranteed per publisher.
    pub fn publisher(&self, at: SocketAddr) -> Client {
        connect(at, &Options::v5(&self.topic))
    }

    /// Publishes `bytes` of payload, pipelined.
    ///
    /// # Panics
    /// When a message is refused.
    pub fn publish(&mut self, at: SocketAddr, bytes: usize) {
        let mut client = self.publisher(at);
        let (mut next, end) = (self.published, self.published + self.count(bytes));
        while self.published < end {
            while next < end.min(self.published + WINDOW) {
                let (topic, payload, id) = (self.topic.clone(), self.payload(next).into(), client.take_id());
                let message = Publish { topic, payload, qos: self.qos, id, ..Publish::default() };
                client.send_publish(&message).expect("sent");
                next += 1;
            }
            match client.packet(TIMEOUT) {
                Ok(Packet::Ack(ack)) if ack.code == 0 && ack.kind == AckKind::PubRec => {
                    client.send_ack(AckKind::PubRel, ack.id).expect("sent");
                }
                Ok(Packet::Ack(ack)) if ack.code == 0 => self.published += 1,
                other => panic!("message {} is not acknowledged: {other:?}", self.published),
            }
        }
        client.disconnect().expect("disconnects");
    }

    /// For a [`short_log`]. The log is purged a tick after a snapshot, and so before the next one.
    pub fn publish_until_log_is_purged(&mut self, cluster: &Cluster, i: usize) {
        let written = || cluster.metric(i, "rookery_snapshots_written_total");
        for _ in 0..2 {
            let before = written();
            self.publish(cluster.mqtt(i), 2 * MIB);
            eventually("another snapshot", TIMEOUT, || (written() > before).then_some(()));
        }
    }

    /// Publishes the next message and returns the reason code. If it is refused, the next attempt has the same number.
    ///
    /// # Errors
    /// When the connection ends instead.
    pub fn try_publish(&mut self, client: &mut Client) -> mqtt::Result<u8> {
        let code = client.publish(&self.topic, self.payload(self.published), self.qos)?;
        self.published += usize::from(code < 0x80);
        Ok(code)
    }

    /// Receives a message and returns its number.
    #[track_caller]
    pub fn receive(&self, client: &mut Client) -> usize {
        self.number(&client.recv(TIMEOUT).expect("another message").text())
    }

    /// Receives exactly these messages, in order.
    #[track_caller]
    pub fn expect(&self, client: &mut Client, numbers: Range<usize>) {
        for number in numbers {
            let message = client.recv(TIMEOUT).unwrap_or_else(|error| panic!("message {number}: {error}"));
            assert_eq!((self.number(&message.text()), message.qos), (number, self.qos));
        }
    }

    /// Resumes a session and expects every message once, in order. A new message must follow them directly.
    #[track_caller]
    pub fn drain(&mut self, at: SocketAddr, session: &Options) -> Client {
        let mut client = resume(at, session);
        self.expect(&mut client, 0..self.published);
        self.publish(at, self.message_bytes);
        self.expect(&mut client, self.published - 1..self.published);
        client
    }
}

/// The files below `dir`, recursively. Files that a running node deletes meanwhile are skipped.
pub fn files_below(dir: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => files.extend(files_below(&entry.path())),
            Ok(metadata) => files.push((entry.path(), metadata)),
            Err(_) => {}
        }
    }
    files
}

/// Disk usage below `dir`, as `du` counts it.
pub fn allocated_bytes(dir: &Path) -> u64 {
    files_below(dir).iter().map(|(_, metadata)| metadata.blocks() * 512).sum()
}

/// The message files of node `i` with their sizes, oldest first.
pub fn message_files(cluster: &mut Cluster, i: usize) -> Vec<(PathBuf, usize)> {
    let mut files = files_below(&cluster.node(i).data_dir().join("messages"));
    files.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "messages"));
    files.sort_by_key(|(path, metadata)| (metadata.mtime(), metadata.mtime_nsec(), path.clone()));
    files.into_iter().map(|(path, metadata)| (path, metadata.len() as usize)).collect()
}

/// The size of all message files of node `i`.
pub fn stored_bytes(cluster: &mut Cluster, i: usize) -> usize {
    message_files(cluster, i).iter().map(|(_, bytes)| bytes).sum()
}

/// Waits until node `i` has at least `bytes` in message files and has finished a snapshot. Needs [`short_log`], with
/// which up to about a MiB stays in the write buffer.
#[track_caller]
pub fn wait_stored(cluster: &mut Cluster, i: usize, bytes: usize) {
    eventually(&format!("n{i} has a snapshot and {bytes} bytes in message files"), TIMEOUT, || {
        let is_stored = stored_bytes(cluster, i) >= bytes
            && cluster.metric(i, "rookery_snapshots_written_total") > 0.0
            && cluster.metric(i, "rookery_snapshot_writing") == 0.0;
        is_stored.then_some(())
    });
}

/// Flips a bit of `marker` in the message file of node `i` that contains it, once there is one. Returns that file.
#[track_caller]
pub fn corrupt(cluster: &mut Cluster, i: usize, marker: &str) -> PathBuf {
    eventually(&format!("a message file of n{i} has {marker}"), TIMEOUT, || {
        message_files(cluster, i).into_iter().rev().find_map(|(path, _)| {
            let content = fs::read(&path).ok()?;
            let at = content.windows(marker.len()).position(|window| window == marker.as_bytes())?;
            let file = fs::File::options().write(true).open(&path).ok()?;
            file.write_all_at(&[content[at] ^ 1], at as u64).expect("written");
            Some(path)
        })
    })
}
