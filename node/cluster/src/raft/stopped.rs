//! Reads the replicated state from a stopped node's disk, without starting Raft.

use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use state::{Effect, LogIndex, Pack, Record, State};

use super::RaftLog;
use super::codec::{self, Membership};
use super::snapshot::{Snapshots, with_reader};
use crate::peer::Member;
use crate::store::LogStore;

/// Bytes of log read at a time.
const READ_BYTES: usize = 8 << 20;

/// A stopped node's copy of the replicated state.
pub struct Stopped {
    pub state: State,
    /// What the log after the snapshot adds to the message store. It must not go to the node's own store: some of it
    /// may never be committed.
    pub records: Vec<Arc<Record>>,
    /// The term of the last log entry. Of two nodes, the one with the higher term is more up to date; if the terms are
    /// equal, the one with the higher index is (Raft §5.4.1).
    pub term: u64,
    pub index: LogIndex,
    /// The last membership in the log.
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
}

impl Stopped {
    /// Applies the whole log, including entries that are not known to be committed: a leader elected with this log
    /// would commit them, and some may have been acknowledged. Blocks.
    ///
    /// # Errors
    /// I/O errors; `InvalidData`: damage, or a newer version wrote it.
    pub fn read(log: LogStore, snapshots: &Snapshots) -> io::Result<Self> {
        let log = RaftLog::new(log);
        let (mut last, mut membership) = (None, Membership::default());
        let mut state = State::default();
        if let Some(snapshot) = snapshots.newest(log.purged()?)? {
            with_reader(&snapshot.data, |from| {
                state = State::read(from, Arc::default())?;
                Ok(())
            })?;
            last = snapshot.meta.last_log_id;
            membership = snapshot.meta.last_membership.membership().clone();
        }
        let store = log.store();
        let end = store.range().end;
        let mut next = last.map_or(0, |id| id.index + 1).max(store.range().start);
        let (mut effects, mut records) = (Vec::new(), Vec::new());
        while next < end {
            for entry in store.read(next..end, READ_BYTES)? {
                let entry = codec::decode_entry(entry)?;
                let (term, index) = (entry.log_id.leader_id.term, entry.log_id.index);
                last = Some(entry.log_id);
                next = index + 1;
                match entry.payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Membership(newer) => membership = newer,
                    EntryPayload::Normal(packed) => {
                        let unknown =
                            |e| io::Error::new(io::ErrorKind::InvalidData, format!("entry {index}: {e}"));
                        let pack = Pack::decode(&packed.0).and_then(|pack| state.reassemble(pack));
                        let applied =
                            pack.and_then(|pack| state.apply(index, term, &pack, &mut effects).map(drop));
                        applied.map_err(unknown)?;
                        // The other effects concern connected clients, and there are none.
                        records.extend(effects.drain(..).filter_map(Effect::into_record));
                    }
                }
            }
        }
        let member = |id: u64| {
            let node = membership.get_node(&id).cloned().unwrap_or_default();
            Member { node: id, name: node.name, peer_addr: node.peer_addr }
        };
        let voters = membership.voter_ids().map(member).collect();
        let learners = membership.non_write_voter_ids().map(member).collect();
        let (term, index) = last.map_or((0, 0), |id| (id.leader_id.term, id.index));
        Ok(Self { state, records, term, index, voters, learners })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::alias::CommittedLeaderIdOf;

    use super::super::codec::{Entry, LogId, SnapshotMeta, StoredMembership};
    use super::super::types::{Packed, PeerNode, TypeConfig};
    use super::*;
    use crate::store::{MemoryDisk, MemorySync, ignore_flushed};
    use state::{Command, NodeInfo};

    fn at(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderIdOf::<TypeConfig> { term, node_id: 7 }, index)
    }

    fn pack(seq: u64, command: Command) -> EntryPayload<Packed, Membership> {
        let pack = Pack { origin: 7, epoch: 1, seq, commands: vec![command] };
        EntryPayload::Normal(Packed(pack.encode().into()))
    }

    #[test]
    fn the_whole_log_counts_with_and_without_a_snapshot() {
        let node = |name: &str| PeerNode { name: name.to_owned(), peer_addr: format!("{name}:1") };
        let nodes = BTreeMap::from([(7, node("n1")), (8, node("n2"))]);
        let membership = Membership::new(vec![BTreeSet::from([7])], nodes).expect("valid");
        let payloads = [
            EntryPayload::Membership(membership.clone()),
            pack(0, Command::NodeUp { info: NodeInfo::default() }),
            pack(1, Command::Tick { elapsed_ms: 5 }),
            EntryPayload::Blank,
            pack(2, Command::Tick { elapsed_ms: 7 }),
        ];
        let disk = MemoryDisk::default();
        let log = LogStore::in_memory(&disk, MemorySync::AtOnce);
        let entries = (0..).zip(payloads).map(|(index, payload)| {
            codec::encode_entry(&Entry { log_id: at(1 + index / 3, index), payload })
        });
        log.append(0, entries.collect(), ignore_flushed()).expect("no hole");
        let snapshots = Snapshots::in_memory(&disk);
        let check = |seen: Stopped| {
            assert_eq!((seen.term, seen.index, seen.state.cluster().clock_ms()), (2, 4, 12));
            let names = |members: &[Member]| members.iter().map(|m| m.name.clone()).collect::<Vec<_>>();
            assert_eq!((names(&seen.voters), names(&seen.learners)), (vec!["n1".into()], vec!["n2".into()]));
        };
        check(Stopped::read(log.clone(), &snapshots).expect("readable"));

        let earlier = LogStore::in_memory(&MemoryDisk::default(), MemorySync::AtOnce);
        earlier.append(0, log.read(0..3, usize::MAX).expect("there"), ignore_flushed()).expect("no hole");
        let state = Stopped::read(earlier, &snapshots).expect("readable").state;
        let last_membership = StoredMembership::new(Some(at(1, 0)), membership);
        let meta = SnapshotMeta { last_log_id: Some(at(1, 2)), last_membership };
        snapshots.write(meta, &state.freeze()).expect("written");
        log.purge(2, codec::encode_log_id(Some(&at(1, 2))), ignore_flushed()).expect("open");
        check(Stopped::read(log, &snapshots).expect("readable"));
    }
}
