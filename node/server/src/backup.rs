//! Backup files: a header, the replicated state at one point in time, and the stored messages that it refers to.
//!
//! The format is that of a snapshot with another magic number (see `store/snapshot.rs`), so checksums cover
//! every byte. The header is JSON; later versions may add fields.

use std::io::{self, ErrorKind, Read, Write};
use std::ops::Deref;
use std::sync::Arc;

use backlog::{Export, MessageStore, read_record};
use cluster::peer::ClusterId;
use cluster::store::{SnapshotReader, SnapshotWriter, StateFile};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{Contents, FEATURE_LEVEL, Frozen, State};
use util::env;

/// The header of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Header {
    /// The ID of the cluster.
    pub cluster: String,
    /// Creation time by the originating node's clock, as Unix time in milliseconds.
    pub made_at_ms: u64,
    /// The version of the node that created the backup.
    pub version: String,
    /// The feature level that a node needs to read it.
    pub feature_level: u32,
}

impl Header {
    /// For a backup of this state, made now.
    pub fn new(member: &crate::Member, state: &Frozen) -> Self {
        Self {
            cluster: member.channels.identity().cluster.to_string(),
            made_at_ms: env::wall_ms(),
            version: util::version::release(&member.info().version).to_owned(),
            feature_level: state.feature_level(),
        }
    }

    /// Whether `cluster` made this backup, or is related to the one that did by restores and recoveries.
    pub fn shares_lineage(&self, cluster: &str) -> bool {
        match (self.cluster.parse::<ClusterId>(), cluster.parse()) {
            (Ok(own), Ok(other)) => own.shares_lineage(other),
            _ => false,
        }
    }
}

/// Writes a backup of `state`.
///
/// # Errors
/// Writing to `to` fails, or a stored message cannot be read.
pub fn write(
    header: &Header,
    state: impl Deref<Target = Frozen>,
    messages: &Arc<MessageStore>,
    to: &mut dyn Write,
) -> io::Result<()> {
    let header = serde_json::to_vec(header)?;
    let mut writer = SnapshotWriter::new(StateFile::Backup, to, &header)?;
    state.write(&mut writer)?;
    let needed = state.needed();
    // The records may take hours, and a view keeps the old version of everything that changes.
    drop(state);
    for batch in Export::complete(messages.clone(), needed) {
        writer.write_all(&batch?)?;
    }
    writer.finish().map(drop)
}

/// A backup being read.
#[derive(Debug)]
pub struct Backup<R: Read> {
    header: Header,
    state: SnapshotReader<R>,
}

impl<R: Read> Backup<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// Those of `from`; `InvalidData` if it is damaged or no backup; `Unsupported` if a newer version made it.
    pub fn open(from: R) -> io::Result<Self> {
        let state = SnapshotReader::new(StateFile::Backup, from)?;
        let header: Header = serde_json::from_slice(state.header()).map_err(|e| {
            io::Error::new(ErrorKind::InvalidData, format!("the backup's header is invalid: {e}"))
        })?;
        if header.feature_level > FEATURE_LEVEL {
            let what = format!(
                "the backup was made by version {}, and this version is too old to read it; use that \
                 version or later",
                header.version
            );
            return Err(io::Error::new(ErrorKind::Unsupported, what));
        }
        Ok(Self { header, state })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Checks the whole backup and counts what is in it. Streams it instead of loading it into memory.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn contents(mut self) -> io::Result<Contents> {
        let contents = Contents::read_with_records(&mut self.state, read_record)?;
        self.state.verify()?;
        Ok(contents)
    }

    /// Reads the state as it was. Its stored messages go to `messages`. Blocks.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn load(mut self, messages: &MessageStore) -> io::Result<State> {
        let state = State::read(&mut self.state, Arc::default())?;
        while let Some(record) = read_record(&mut self.state)? {
            messages.append(Arc::new(record));
            messages.flush_full()?;
        }
        self.state.verify()?;
        Ok(state)
    }

    /// As [`Self::load`], but for a new cluster, and durably.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn restore(self, messages: &MessageStore) -> io::Result<State> {
        let made_at_ms = self.header.made_at_ms;
        let mut state = self.load(messages)?;
        // If this node's clock is behind the backup's, no time has passed.
        let wills = state.prepare_for_new_cluster(env::wall_ms().saturating_sub(made_at_ms));
        wills.into_iter().for_each(|record| messages.append(record));
        messages.flush()?;
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use mqtt::{Message, QoS};
    use state::limits::{NodeLimits, QueueLimits};
    use state::{Claim, Claimant, Command, NodeInfo, Pack, Publish, Start, StoredOptions, Subscription};

    fn header() -> Header {
        Header {
            cluster: "0123456789abcdef".to_owned(),
            made_at_ms: 1_800_000_000_000,
            version: "0.1.0".to_owned(),
            feature_level: 1,
        }
    }

    /// A session with one queued message, which is also retained.
    fn state() -> State {
        let client: Arc<str> = "client".into();
        let claim = Claim {
            clean_start: false,
            expiry_s: u32::MAX,
            ..Claim::new(client.clone(), Claimant::client(10))
        };
        let options = StoredOptions { qos: QoS::AtLeastOnce, ..StoredOptions::default() };
        let message = Message {
            content: mqtt::Content::new("a/b", b"payload", &[], "publisher"),
            qos: QoS::AtLeastOnce,
            retain: true,
            expires_at_ms: 0,
        };
        let incarnation = 1 << 16 | 1;
        // The defaults of the first release.
        let queue = QueueLimits { messages: 100_000, bytes: 64 << 20, ..QueueLimits::default() };
        let info = NodeInfo { limits: NodeLimits { queue, ..NodeLimits::default() }, ..NodeInfo::default() };
        let commands = vec![
            Command::NodeUp { info },
            Command::Claim(claim),
            Command::Subscribe {
                client,
                incarnation,
                subscriptions: vec![Subscription { filter: "a/#".into(), options, id: 0 }],
                start: Start::default(),
            },
            Command::Publish(Publish::new(Arc::new(message))),
        ];
        let mut state = State::default();
        let pack = Pack { origin: 1, epoch: 1, seq: 0, commands };
        state.apply(1, 1, &pack, &mut Vec::new()).expect("known commands").expect("the first pack");
        state
    }

    fn backup(header: &Header) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(header, &state().freeze(), &Arc::default(), &mut bytes).expect("writing to memory");
        bytes
    }

    #[test]
    fn a_backup_is_read_as_the_first_release_wrote_it() {
        for (_, kept) in util::fixture::read("format-1/backup.hex") {
            let read = Backup::open(kept.as_slice()).expect("a backup");
            assert_eq!(read.header(), &header());
            let contents = read.contents().expect("whole");
            assert_eq!((contents.sessions, contents.queued_messages, contents.retained_messages), (1, 1, 1));
            let state = Backup::open(kept.as_slice())
                .expect("a backup")
                .restore(&MessageStore::default())
                .expect("whole");
            let session = state.sessions().client("client").expect("the session");
            assert_eq!((session.owner, session.subscriptions, session.queued), (None, 1, 1));
            assert!(state.retained().get("a/b").is_some());
        }
    }

    #[test]
    fn a_backup_of_a_newer_version_is_unsupported_not_damaged() {
        let newer =
            backup(&Header { feature_level: FEATURE_LEVEL + 1, version: "9.9".to_owned(), ..header() });
        let error = Backup::open(newer.as_slice()).expect_err("refused");
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert!(error.to_string().contains("9.9"), "{error}");
        // Later versions may add fields.
        let more = br#"{"cluster":"c","made_at_ms":1,"version":"1","feature_level":1,"note":"x"}"#;
        let mut writer = SnapshotWriter::new(StateFile::Backup, Vec::new(), more).expect("short");
        state().freeze().write(&mut writer).expect("writing to memory");
        let bytes = writer.finish().expect("writing to memory");
        Backup::open(bytes.as_slice()).expect("a backup").contents().expect("whole");
    }

    proptest! {
        #[test]
        fn damage_is_noticed(at in any::<prop::sample::Index>(), bit in 0..8u8, cut: bool) {
            let mut bytes = backup(&header());
            let at = at.index(bytes.len());
            if cut { bytes.truncate(at) } else { bytes[at] ^= 1 << bit }
            prop_assert!(Backup::open(bytes.as_slice()).and_then(Backup::contents).is_err());
            prop_assert!(Backup::open(bytes.as_slice()).and_then(|b| b.restore(&MessageStore::default())).is_err());
        }
    }
}
