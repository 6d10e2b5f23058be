//! The node's identity: its id, epoch, name, cluster and keys, and the known peers.

mod disk;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use util::env;

pub(super) use disk::lock;

use super::DataDir;
use super::error::OpenError;
use super::files::{create_private_dir, is_full, remove_if_present, replace_private, sync_dir};
use super::memory::MemoryDisk;
use super::segments::delete_spare;
use disk::{ALONE, CLUSTER_ID, Disk, EPOCH, FORGOTTEN, FOUNDING, NAME, PEER_IPS, PEERS};

/// Most bytes of the encoded address book. sled moves much larger values to files that it never syncs.
const MAX_PEERS_LEN: usize = 32 << 10;

/// Explains `log.incomplete` to an operator, below the reason.
const INCOMPLETE: &str = "
So the node neither votes nor acknowledges anything. It recovers by itself, and removes this file, as soon as a
majority of the voting nodes runs without it.

If those nodes are gone for good, remove this file. The node then continues with what it has. Anything else that it
acknowledged may be lost.
";

/// The encoded keyring, see `peer/keyring.rs`.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKeys(pub Vec<u8>);

impl fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKeys(…)")
    }
}

/// The last known address of a member, to find the cluster after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    pub name: String,
    /// host:port of the peer listener.
    pub peer_addr: String,
}

#[derive(Clone, Debug)]
pub(super) struct IdentityRecord {
    node_id: u64,
    epoch: u64,
    /// The epoch is on disk, so other nodes may learn it.
    is_taken: bool,
    /// Why the log is incomplete.
    incomplete: Option<String>,
    name: String,
    cluster_id: Option<[u8; 16]>,
    founding: Option<[u8; 16]>,
    alone: Option<[u8; 16]>,
    keys: Option<ClusterKeys>,
    forgotten: bool,
    peers: BTreeMap<u64, KnownPeer>,
    peer_ips: BTreeMap<u64, IpAddr>,
    clock: Option<Vec<u8>>,
}

/// The identity of this node. A setter returns once its change is durable. Do not call setters of the same value
/// concurrently.
pub struct Identity {
    backing: Backing,
    stored: Mutex<IdentityRecord>,
}

enum Backing {
    Disk(Disk),
    Memory(MemoryDisk),
}

impl Identity {
    /// Opens the identity in the data directory `dir`, or creates one if the directory is empty.
    ///
    /// # Errors
    /// Another process uses the directory, a newer version wrote it, or something is damaged or missing.
    pub fn open(dir: &DataDir) -> Result<Self, OpenError> {
        Self::open_as(dir, new_node_id())
    }

    /// As [`Self::open`]; a new identity gets the node id `id`.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_as(dir: &DataDir, id: u64) -> Result<Self, OpenError> {
        let root = dir.root();
        create_private_dir(root).map_err(OpenError::io(root))?;
        let lock = Arc::new(lock(&dir.lock())?);
        match Self::open_locked(dir, lock.clone(), id) {
            // sled writes whenever it opens.
            Err(OpenError::Io { source, .. }) if is_full(&source) && delete_spare(&dir.log()) => {
                Self::open_locked(dir, lock, id)
            }
            opened => opened,
        }
    }

    /// Completes the sealed replacement of this identity's directory `dir` and opens the new identity. The directory
    /// stays locked throughout. The old identity must not be used any more.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_successor(&self, dir: &DataDir) -> Result<Self, OpenError> {
        match &self.backing {
            Backing::Disk(disk) => Self::open_locked(dir, disk.lock.clone(), self.node_id()),
            Backing::Memory(disk) => Ok(Self::in_memory(disk)),
        }
    }

    fn open_locked(dir: &DataDir, lock: Arc<File>, new_id: u64) -> Result<Self, OpenError> {
        let disk = Disk::open(dir, lock, new_id)?;
        let stored = disk.load()?;
        Ok(Self { backing: Backing::Disk(disk), stored: Mutex::new(stored) })
    }

    /// As [`Self::open`], on a simulated disk.
    pub fn in_memory(disk: &MemoryDisk) -> Self {
        let mut stored = disk.identity().unwrap_or_else(|| IdentityRecord {
            node_id: new_node_id(),
            epoch: 1,
            is_taken: false,
            incomplete: None,
            name: String::new(),
            cluster_id: None,
            founding: None,
            alone: None,
            keys: None,
            forgotten: false,
            peers: BTreeMap::new(),
            peer_ips: BTreeMap::new(),
            clock: None,
        });
        stored.epoch += u64::from(std::mem::take(&mut stored.is_taken));
        disk.set_identity(stored.clone());
        Self { backing: Backing::Memory(disk.clone()), stored: Mutex::new(stored) }
    }

    /// 64 random bits, never 0.
    pub fn node_id(&self) -> u64 {
        self.stored.lock().node_id
    }

    /// The current epoch: higher than any that this node took before.
    pub fn epoch(&self) -> u64 {
        self.stored.lock().epoch
    }

    /// Whether other nodes may know the current epoch.
    pub fn has_taken_epoch(&self) -> bool {
        self.stored.lock().is_taken
    }

    /// Saves the current epoch, so that no later start uses it again. Call this before any other node learns the
    /// epoch, but not much earlier: a started copy of the data directory is recognised by an epoch that others know.
    ///
    /// # Errors
    /// I/O errors.
    pub fn take_epoch(&self) -> io::Result<u64> {
        if !self.has_taken_epoch() {
            self.save(EPOCH, &self.epoch().to_be_bytes())?;
            self.publish(|stored| stored.is_taken = true);
        }
        Ok(self.epoch())
    }

    /// Starts a new epoch without a restart, and returns it.
    ///
    /// # Errors
    /// I/O errors; the epoch is then unchanged.
    pub fn advance_epoch(&self) -> io::Result<u64> {
        let epoch = self.epoch() + 1;
        self.save(EPOCH, &epoch.to_be_bytes())?;
        self.publish(|stored| (stored.epoch, stored.is_taken) = (epoch, true));
        Ok(epoch)
    }

    /// Skips `epoch` and everything before it: another process has used it as this node.
    ///
    /// # Errors
    /// I/O errors; the epoch is then unchanged.
    pub fn skip_epoch(&self, epoch: u64) -> io::Result<()> {
        if epoch >= self.epoch() {
            self.save(EPOCH, &epoch.to_be_bytes())?;
            self.publish(|stored| (stored.epoch, stored.is_taken) = (epoch + 1, false));
        }
        Ok(())
    }

    /// Why the log lacks something that this node has acknowledged; `None` if it is complete. An operator removes
    /// the file to accept the loss.
    pub fn incomplete(&self) -> Option<String> {
        match &self.backing {
            Backing::Disk(disk) => {
                let text = fs::read_to_string(&disk.incomplete).ok()?;
                Some(text.lines().next().unwrap_or_default().to_owned())
            }
            Backing::Memory(_) => self.stored.lock().incomplete.clone(),
        }
    }

    /// Sets the reason, in one line; `None`: the log is complete again.
    ///
    /// # Errors
    /// I/O errors.
    pub fn set_incomplete(&self, why: Option<&str>) -> io::Result<()> {
        if let Backing::Disk(disk) = &self.backing {
            match why {
                Some(why) => replace_private(&disk.incomplete, format!("{why}\n{INCOMPLETE}").as_bytes())?,
                None => {
                    remove_if_present(&disk.incomplete)?;
                    sync_dir(disk.incomplete.parent().unwrap_or(Path::new(".")))?;
                }
            }
        }
        self.publish(|stored| stored.incomplete = why.map(str::to_owned));
        Ok(())
    }

    /// Empty until set.
    pub fn name(&self) -> String {
        self.stored.lock().name.clone()
    }

    /// # Errors
    /// I/O errors.
    pub fn set_name(&self, name: &str) -> io::Result<()> {
        self.save(NAME, name.as_bytes())?;
        self.publish(|stored| stored.name = name.to_owned());
        Ok(())
    }

    /// The cluster this node is or was a member of; `None` before it has founded or joined one.
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.stored.lock().cluster_id
    }

    pub fn keys(&self) -> Option<ClusterKeys> {
        self.stored.lock().keys.clone()
    }

    /// Makes this node a member of the cluster that its keys are for.
    ///
    /// # Errors
    /// I/O errors; the node is then in no cluster, or already in this one.
    pub fn join_cluster(&self, id: [u8; 16]) -> io::Result<()> {
        self.save(CLUSTER_ID, &id)?;
        self.publish(|stored| stored.cluster_id = Some(id));
        Ok(())
    }

    /// This node founded its cluster, and some of the expected voters do not vote yet. Its log may still lack the
    /// first entry, which only this node can write.
    pub fn is_founding(&self) -> bool {
        let stored = self.stored.lock();
        stored.founding.is_some() && stored.founding == stored.cluster_id
    }

    /// Call with the cluster's id before [`Self::join_cluster`], and with `None` once all expected voters vote.
    ///
    /// # Errors
    /// I/O errors.
    pub fn set_founding(&self, id: Option<[u8; 16]>) -> io::Result<()> {
        self.save(FOUNDING, id.as_ref().map_or(&[][..], |id| &id[..]))?;
        self.publish(|stored| stored.founding = id);
        Ok(())
    }

    /// This node founded its cluster only because none was configured.
    pub fn is_alone(&self) -> bool {
        let stored = self.stored.lock();
        stored.alone.is_some() && stored.alone == stored.cluster_id
    }

    /// Call with the cluster's id before [`Self::join_cluster`], and with `None` once an operator wants to keep that
    /// cluster.
    ///
    /// # Errors
    /// I/O errors.
    pub fn set_alone(&self, id: Option<[u8; 16]>) -> io::Result<()> {
        self.save(ALONE, id.as_ref().map_or(&[][..], |id| &id[..]))?;
        self.publish(|stored| stored.alone = id);
        Ok(())
    }

    /// Call before [`Self::join_cluster`]: a member must be able to authenticate.
    ///
    /// # Errors
    /// I/O errors; the old keys stay.
    pub fn set_keys(&self, keys: ClusterKeys) -> io::Result<()> {
        if let Backing::Disk(disk) = &self.backing {
            replace_private(&disk.keys, &keys.0)?;
        }
        self.publish(|stored| stored.keys = Some(keys));
        Ok(())
    }

    /// The cluster removed this node; its data must not be used to join again.
    pub fn is_forgotten(&self) -> bool {
        self.stored.lock().forgotten
    }

    /// # Errors
    /// I/O errors.
    pub fn set_forgotten(&self) -> io::Result<()> {
        self.save(FORGOTTEN, &[1])?;
        self.publish(|stored| stored.forgotten = true);
        Ok(())
    }

    /// By node id.
    pub fn peers(&self) -> BTreeMap<u64, KnownPeer> {
        self.stored.lock().peers.clone()
    }

    /// # Errors
    /// I/O errors; more than 32 KiB of peers.
    pub fn set_peers(&self, peers: &BTreeMap<u64, KnownPeer>) -> io::Result<()> {
        self.save(PEERS, &encode_peers(peers)?)?;
        self.publish(|stored| stored.peers = peers.clone());
        Ok(())
    }

    /// The IP address at which each peer was last seen, by node id.
    pub fn peer_ips(&self) -> BTreeMap<u64, IpAddr> {
        self.stored.lock().peer_ips.clone()
    }

    /// # Errors
    /// As [`Self::set_peers`].
    pub fn set_peer_ips(&self, ips: &BTreeMap<u64, IpAddr>) -> io::Result<()> {
        self.save(PEER_IPS, &encode_peers(ips)?)?;
        self.publish(|stored| stored.peer_ips = ips.clone());
        Ok(())
    }

    /// The last saved readings of this machine's clocks.
    pub fn clock(&self) -> Option<Vec<u8>> {
        self.stored.lock().clock.clone()
    }

    /// Saves the readings in a file of their own, since they change every minute.
    ///
    /// # Errors
    /// I/O errors; the old readings stay.
    pub fn set_clock(&self, clock: Vec<u8>) -> io::Result<()> {
        if let Backing::Disk(disk) = &self.backing {
            replace_private(&disk.clock, &clock)?;
        }
        self.publish(|stored| stored.clock = Some(clock));
        Ok(())
    }

    fn save(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match &self.backing {
            Backing::Disk(disk) => disk.set(key, value),
            Backing::Memory(_) => Ok(()),
        }
    }

    fn publish(&self, change: impl FnOnce(&mut IdentityRecord)) {
        let mut stored = self.stored.lock();
        change(&mut stored);
        if let Backing::Memory(disk) = &self.backing {
            disk.set_identity(stored.clone());
        }
    }
}

fn encode_peers(peers: &impl Serialize) -> io::Result<Vec<u8>> {
    let bytes = postcard::to_vec(peers).map_err(io::Error::other)?;
    if bytes.len() > MAX_PEERS_LEN {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the address book is too large"));
    }
    Ok(bytes)
}

fn new_node_id() -> u64 {
    env::random_u64().max(1)
}
