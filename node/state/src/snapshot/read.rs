//! Reads a state back.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use auth::{Banned, Rules, User};
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use serde::de::DeserializeOwned;

use super::super::Drain;
use super::super::cow_queue::CowQueue;
use super::super::flows::Flow;
use super::super::logins::Login;
use super::super::machine::State;
use super::super::nodes::EpochId;
use super::super::queue::{Entry, Extra, Queue};
use super::super::queue_memory::{QueueMemory, QueuedMessage};
use super::super::session::Session;
use super::super::sessions::{Claimed, CleanClaim};
use super::super::settings::{ApiKey, Ban};
use super::super::shared::Counts;
use super::super::user_groups::UserGroup;
use super::{
    BacklogItem, ClaimItem, DelayedItem, End, EntryItem, Incarnation, MAGIC, MessageItem, Meta, PartItem,
    RECORD_BYTES_MAX, RetainedItem, SessionItem, VERSION, Will, kind,
};
use crate::sharing::GroupCursor;

impl State {
    /// Reads what [`Frozen::write`] wrote, and nothing beyond. Messages above the memory limit of
    /// `queue_memory` are spilled meanwhile, so this may block.
    ///
    /// # Errors
    /// Those of `from`; `InvalidData` if the bytes are damaged, not a snapshot, or of a newer format.
    pub fn read(from: &mut dyn Read, queue_memory: Arc<QueueMemory>) -> io::Result<Self> {
        check_head(from)?;
        let mut loader = Loader { state: Self::new(queue_memory), ..Loader::default() };
        while !loader.record(from)? {}
        Ok(loader.state)
    }
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Reads and checks the header.
pub(super) fn check_head(from: &mut dyn Read) -> io::Result<()> {
    let mut head = [0; 12];
    from.read_exact(&mut head)?;
    if head[..8] != MAGIC {
        return Err(damaged("these bytes are not a snapshot of the state"));
    }
    let version = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
    if version != VERSION {
        let text = format!("the snapshot has format version {version}, this node knows {VERSION}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(())
}

/// Reads one record: its kind and its items.
pub(super) fn record(from: &mut dyn Read) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 9];
    from.read_exact(&mut head)?;
    let len = u32::from_le_bytes([head[1], head[2], head[3], head[4]]);
    let crc = u32::from_le_bytes([head[5], head[6], head[7], head[8]]);
    if len > RECORD_BYTES_MAX {
        return Err(damaged("a record of the snapshot has an impossible length"));
    }
    // Grows with the data that arrives, not with what a damaged length claims.
    let mut body = Vec::new();
    from.take(u64::from(len)).read_to_end(&mut body)?;
    if body.len() < len as usize {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the snapshot is cut short"));
    }
    if crc32c::crc32c_append(crc32c::crc32c(&head[..5]), &body) != crc {
        return Err(damaged("a record of the snapshot has a wrong checksum"));
    }
    Ok((head[0], body))
}

pub(super) fn unknown(kind: u8) -> io::Error {
    let text = format!("the snapshot has records of kind {kind}, unknown to this node");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Builds a state from records.
#[derive(Default)]
struct Loader {
    state: State,
    messages: Vec<Arc<QueuedMessage>>,
    /// Shared filters that queued deliveries name, one copy each.
    groups: HashMap<Arc<str>, (), RandomState>,
    /// The nodes were read; what refers to them follows.
    has_nodes: bool,
    items: u64,
}

impl Loader {
    /// Reads one record; true if it was the last.
    fn record(&mut self, from: &mut dyn Read) -> io::Result<bool> {
        let (kind, body) = record(from)?;
        let mut rest = body.as_slice();
        while !rest.is_empty() {
            rest = self.item(kind, rest)?;
            self.items += 1;
        }
        Ok(kind == kind::END)
    }

    fn item<'b>(&mut self, kind: u8, bytes: &'b [u8]) -> io::Result<&'b [u8]> {
        match kind {
            kind::META => {
                let (meta, rest): (Meta, _) = take(bytes)?;
                self.state.clock_ms = meta.clock_ms;
                self.state.queue_memory.set_clock(meta.clock_ms);
                self.state.last_incarnation = meta.last_incarnation;
                self.state.feature_level = meta.feature_level;
                self.state.retained.restore(meta.retained_revision);
                Ok(rest)
            }
            kind::NODES => {
                let (nodes, rest) = take(bytes)?;
                if std::mem::replace(&mut self.has_nodes, true) {
                    return Err(damaged("the snapshot lists the nodes twice"));
                }
                self.state.nodes = nodes;
                Ok(rest)
            }
            kind::WALL_CLOCKS => {
                let (walls, rest) = take(bytes)?;
                self.state.wall_clocks = walls;
                Ok(rest)
            }
            kind::ROUTE => {
                let ((filter, epochs), rest): ((Box<str>, Vec<EpochId>), _) = take(bytes)?;
                for epoch_id in epochs {
                    self.check_epoch_id(epoch_id)?;
                    self.state.route_add(epoch_id, &filter);
                }
                Ok(rest)
            }
            kind::MESSAGE => {
                let (item, rest): (MessageItem, _) = take(bytes)?;
                let queue_memory = &self.state.queue_memory;
                let pack = if item.is_shared { QueuedMessage::shared } else { QueuedMessage::new };
                self.messages.push(pack(item.message, queue_memory));
                if queue_memory.is_overfull() {
                    // If the disk fails, the messages stay in memory.
                    let _ = queue_memory.spill(queue_memory.take_surplus());
                }
                Ok(rest)
            }
            kind::RETAINED => {
                let (item, rest): (RetainedItem, _) = take(bytes)?;
                self.state.retained.insert(&item.message, item.revision);
                Ok(rest)
            }
            kind::CLAIM => {
                let (item, rest) = take(bytes)?;
                self.claim(item)?;
                Ok(rest)
            }
            kind::LOGIN => {
                let ((client, login), rest): ((Arc<str>, Box<[u8]>), _) = take(bytes)?;
                let (login, _): (Login, _) = take(&login)?;
                if self.state.sessions.get(&client).is_none() {
                    return Err(damaged("the snapshot says who is behind a client id that it does not have"));
                }
                self.state.sessions.set_login(&client, &login);
                Ok(rest)
            }
            kind::DATE => {
                let (date_ahead_ms, rest): (u64, _) = take(bytes)?;
                self.state.date_ahead_ms = date_ahead_ms;
                Ok(rest)
            }
            kind::OUTAGE => {
                let (outage_ms, rest) = take(bytes)?;
                self.state.outage_ms = outage_ms;
                Ok(rest)
            }
            kind::TURN => {
                let ((filter, turn), rest): ((Arc<str>, GroupCursor), _) = take(bytes)?;
                self.state.shared.set_turn(&filter, turn);
                Ok(rest)
            }
            kind::SHARED_MEMBERS => {
                let ((filter, counts), rest): ((Box<str>, Counts), _) = take(bytes)?;
                for (epoch_id, members) in counts {
                    self.state.shared.count_members(&mut self.state.index, &filter, epoch_id, members);
                }
                Ok(rest)
            }
            kind::BACKLOG => {
                let (item, rest): (BacklogItem, _) = take(bytes)?;
                let mut waiting = CowQueue::default();
                for entry in item.waiting {
                    waiting.push_back(self.entry(entry)?);
                }
                let queue = Queue::from_parts(0..0, BTreeMap::new(), waiting, item.dropped);
                self.state.shared.set_backlog(&self.state.index, item.filter, queue);
                Ok(rest)
            }
            kind::PART => {
                let (part, rest): (PartItem, _) = take(bytes)?;
                self.check_epoch_id(part.epoch_id)?;
                self.state.parts.entry(part.epoch_id).or_default().push(part.bytes);
                Ok(rest)
            }
            kind::USER => {
                let ((name, user), rest): ((Arc<str>, User), _) = take(bytes)?;
                self.state.settings.set_user(name, user);
                Ok(rest)
            }
            kind::RULES => {
                let ((rules, revision), rest): ((Rules, u64), _) = take(bytes)?;
                self.state.settings.set_rules(rules, revision);
                Ok(rest)
            }
            kind::BAN => {
                let ((banned, ban), rest): ((Banned, Ban), _) = take(bytes)?;
                self.state.settings.ban(&banned, ban);
                Ok(rest)
            }
            kind::API_KEY => {
                let ((name, key), rest): ((Arc<str>, ApiKey), _) = take(bytes)?;
                self.state.settings.set_api_key(name, key);
                Ok(rest)
            }
            kind::FLOWS => {
                let (revision, rest): (u64, _) = take(bytes)?;
                self.state.settings.restore_flows(revision);
                Ok(rest)
            }
            kind::FLOW => {
                let ((name, flow), rest): ((Arc<str>, Flow), _) = take(bytes)?;
                self.state.settings.restore_flow(name, flow);
                Ok(rest)
            }
            kind::USER_GROUP => {
                let ((name, group), rest): ((Arc<str>, UserGroup), _) = take(bytes)?;
                self.state.settings.groups_mut().restore(&name, group);
                Ok(rest)
            }
            kind::BEHIND_GROUPS => {
                let (behind, rest) = take(bytes)?;
                self.state.settings.groups_mut().restore_behind(behind);
                Ok(rest)
            }
            kind::DRAIN => {
                let ((epoch_id, drain), rest): ((EpochId, Drain), _) = take(bytes)?;
                self.check_epoch_id(epoch_id)?;
                self.state.drains.insert(epoch_id, drain);
                Ok(rest)
            }
            kind::DELAYED => {
                let (item, rest): (DelayedItem, _) = take(bytes)?;
                self.state.delayed.insert(item.id, &item.delayed);
                Ok(rest)
            }
            kind::END => {
                let (end, rest): (End, _) = take(bytes)?;
                if end.items != self.items {
                    return Err(damaged("the snapshot lacks records"));
                }
                Ok(rest)
            }
            other => Err(unknown(other)),
        }
    }

    fn check_epoch_id(&self, epoch_id: EpochId) -> io::Result<()> {
        match self.state.nodes.record(epoch_id) {
            Some(_) => Ok(()),
            None => Err(damaged("the snapshot refers to a node's epoch that it does not have")),
        }
    }

    fn message(&self, id: u32) -> io::Result<Arc<QueuedMessage>> {
        let message = self.messages.get(id as usize);
        message.cloned().ok_or_else(|| damaged("the snapshot refers to a message that it does not have"))
    }

    fn claim(&mut self, item: ClaimItem) -> io::Result<()> {
        let ClaimItem { client, incarnation, owner, will, session } = item;
        if self.state.sessions.get(&client).is_some() {
            return Err(damaged("the snapshot has a client id twice"));
        }
        if let Some(owner) = owner {
            self.check_epoch_id(owner)?;
            self.state.nodes.claim_added(owner);
        }
        let claimed = match (session, owner) {
            (Some(item), _) => {
                for (filter, sub) in &item.subs {
                    self.state.link(filter, &client, *sub, owner);
                }
                Claimed::Persistent(Arc::new(self.session(incarnation, owner, will, item)?))
            }
            (None, Some(owner)) => Claimed::Clean(CleanClaim::new(incarnation, owner, will)),
            (None, None) => return Err(damaged("the snapshot has a claim without an owner")),
        };
        self.state.sessions.insert(client, claimed);
        Ok(())
    }

    fn session(
        &mut self,
        incarnation: Incarnation,
        owner: Option<EpochId>,
        will: Option<Arc<Will>>,
        item: SessionItem,
    ) -> io::Result<Session> {
        let mut window = BTreeMap::new();
        for (seq, entry) in item.window {
            window.insert(seq, self.entry(entry)?);
        }
        let mut waiting = CowQueue::default();
        for entry in item.waiting {
            waiting.push_back(self.entry(entry)?);
        }
        Ok(Session {
            incarnation,
            owner,
            expiry_s: item.expiry_s,
            receive_maximum: item.receive_maximum,
            expires_at_ms: item.expires_at_ms,
            will,
            will_at_ms: item.will_at_ms,
            subs: item.subs.into_iter().collect(),
            queue: Queue::from_parts(item.dup_upto..item.sent_upto, window, waiting, item.dropped),
            replaying: item.replaying,
            received: item.received.into_iter().collect(),
        })
    }

    fn entry(&mut self, item: EntryItem) -> io::Result<Entry> {
        let group = item.group.map(|group| {
            let shared = self.groups.get_key_value(&group).map(|(shared, ())| Arc::clone(shared));
            shared.unwrap_or_else(|| {
                self.groups.insert(Arc::clone(&group), ());
                group
            })
        });
        let extra = Extra { ids: item.ids.into(), group, moves: item.moves };
        let message = self.message(item.message)?;
        let mut entry = Entry::new(message, item.qos, item.retain, extra);
        entry.received = item.received;
        Ok(entry)
    }
}

pub(super) fn take<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<(T, &[u8])> {
    postcard::take_from_bytes(bytes).map_err(|e| {
        io::Error::new(io::ErrorKind::InvalidData, format!("a record of the snapshot is damaged: {e}"))
    })
}
