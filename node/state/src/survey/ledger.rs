//! How much of the message store each [`Owner`] holds.
//!
//! An owner is charged in full for each record that it keeps on disk, and only once, however many of its consumers
//! wait for it. So the charges of all owners may add up to more than the store. Garbage is charged to nobody.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use accounting::Owner;

use super::frozen::consumer;
use super::{FrozenBacklogs, Needed};
use crate::backlog::{Holes, scaled};
use crate::queues::Queue;
use crate::record::{Address, BY_TOPIC, Body, FeedId, FeedRange, RecordSource, Size};
use crate::sessions::logins::user_of;
use crate::{ConsumerId, flow_of_queue};

/// Approximate size of a record's frame without its message and its targets.
const FRAME_BYTES: u64 = 28;
/// Approximate cost of each feed that has a record: the target in the frame, and the slot in the index.
const TARGET_BYTES: u64 = 20;
/// The same for a stream, which also has a timestamp and an entry in the topic index.
const STREAM_TARGET_BYTES: u64 = 64;
/// The largest owners are sampled individually, and all others as one population.
const SAMPLED_OWNERS: usize = 16;
/// Bounds of one sample.
const SAMPLE: Size = Size { messages: 32, bytes: 4 << 20 };

/// Consecutive records of a feed that one consumer needs.
pub(super) struct Extent {
    pub feed: FeedId,
    positions: Range<u64>,
    pub bytes: u64,
    account: u32,
    /// Index in [`Ledger::backlogs`]. `None`: the records cannot be evicted.
    pub backlog: Option<u32>,
    /// Whether new messages extend it.
    pub is_open: bool,
}

pub(super) struct Account {
    pub owner: Owner,
    /// The feed of a stream or a work queue.
    pub sink: Option<FeedId>,
    extents: Range<usize>,
    /// The size of its extents, and of those that cannot be evicted. A record counts once for each feed.
    gross_bytes: f64,
    gross_pinned_bytes: f64,
    /// The fraction of that which is left if a record counts once for the owner, and once for the whole store.
    own_ratio: f64,
    store_ratio: f64,
}

impl Account {
    pub(super) fn held_bytes(&self) -> u64 {
        (self.gross_bytes * self.own_ratio).round() as u64
    }

    pub(super) fn pinned_bytes(&self) -> u64 {
        (self.gross_pinned_bytes * self.own_ratio).round() as u64
    }
}

/// The stored messages of a session, a shared subscription or a stream, if there are any to evict.
pub(super) struct Evictable {
    pub consumer: ConsumerId,
    /// The size of the messages, and their cost on disk.
    pub message_bytes: u64,
    pub bytes: u64,
    /// The sum of the byte positions at which its cursors end.
    pub end_bytes: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The owners that hold anything.
    pub accounts: Vec<Account>,
    pub backlogs: Vec<Evictable>,
    /// Sorted by account, and then by [`Extent::sweep_key`].
    extents: Vec<Extent>,
    /// Indexes of `extents`, sorted by [`Extent::sweep_key`].
    by_feed: Vec<u32>,
    /// The holes of streams, whose extents span them.
    holes: BTreeMap<FeedId, Holes>,
}

impl FrozenBacklogs {
    /// Approximate bytes of the store, index included, for each owner that holds any. This reads nothing, so a message
    /// that matches several different filters of one owner counts once for each. The disk budget charges no more.
    pub fn held_bytes(&self) -> BTreeMap<Owner, u64> {
        let accounts = self.ledger().accounts.into_iter();
        accounts.map(|account| (account.owner.clone(), account.held_bytes())).collect()
    }

    pub(super) fn ledger(&self) -> Ledger {
        let (mut builder, mut members) = (Builder::default(), self.group_members());
        for (name, is_group, queue) in self.queues() {
            let owner = || match is_group {
                true => group_owner(name, members.remove(&**name).unwrap_or_default()),
                false => self.owner_of(name),
            };
            builder.add_queue(self, queue, || consumer(name, is_group), owner);
        }
        for (name, stream) in self.streams.iter().filter(|(_, stream)| stream.size().messages > 0) {
            let (feed, size) = (stream.feed, stream.size());
            let (bytes, account) =
                (cost(feed, size), builder.account(Owner::Stream(name.clone()), Some(feed)));
            let backlog = (size.messages > 1).then(|| {
                let (consumer, end_bytes) = (ConsumerId::Stream(name.clone()), stream.tail.bytes);
                builder.add_backlog(Evictable { consumer, message_bytes: size.bytes, bytes, end_bytes })
            });
            builder.ledger.holes.insert(feed, stream.holes.clone());
            let positions = stream.offsets();
            builder.ledger.extents.push(Extent { feed, positions, bytes, account, backlog, is_open: true });
        }
        for (name, queue) in self.work_queues.iter() {
            for FeedRange { feed, positions } in queue.needed().filter(|range| !range.positions.is_empty()) {
                let owner = flow_of_queue(name)
                    .map_or_else(|| Owner::Queue(name.clone()), |flow| Owner::Flow(flow.into()));
                let size = if feed == queue.feed { queue.size() } else { queue.dead.size() };
                let bytes = scaled(cost(feed, size), positions.end - positions.start, size.messages);
                let account = builder.account(owner, Some(queue.feed));
                let extent = Extent { feed, positions, bytes, account, backlog: None, is_open: false };
                builder.ledger.extents.push(extent);
            }
        }
        builder.finish()
    }

    fn owner_of(&self, client: &Arc<str>) -> Owner {
        Owner::of_client(user_of(&self.logins, client).map(Arc::from).as_ref(), client)
    }

    /// The owners of the persistent members of each shared subscription that has a backlog.
    pub(super) fn group_members(&self) -> BTreeMap<&str, BTreeSet<Owner>> {
        let mut members = BTreeMap::<_, BTreeSet<_>>::new();
        if self.groups.len() == 0 {
            return members;
        }
        for (client, claimed) in self.claims.sorted() {
            let filters = claimed.session().into_iter().flat_map(|session| session.shared_filters());
            for filter in filters.filter(|filter| self.groups.get(filter).is_some()) {
                members.entry(filter).or_default().insert(self.owner_of(client));
            }
        }
        members
    }
}

/// Members with different owners form an owner of their own, so joining a group adds nothing to another's account.
fn group_owner(full: &Arc<str>, mut members: BTreeSet<Owner>) -> Owner {
    match members.len() {
        0 | 1 => members.pop_first().unwrap_or_else(|| Owner::Client(full.clone())),
        _ => Owner::Joint(members.into_iter().collect()),
    }
}

#[derive(Default)]
struct Builder {
    ledger: Ledger,
    accounts: BTreeMap<Owner, u32>,
}

impl Builder {
    fn account(&mut self, owner: Owner, sink: Option<FeedId>) -> u32 {
        let accounts = &mut self.ledger.accounts;
        *self.accounts.entry(owner).or_insert_with_key(|owner| {
            accounts.push(Account {
                owner: owner.clone(),
                sink,
                extents: 0..0,
                gross_bytes: 0.0,
                gross_pinned_bytes: 0.0,
                own_ratio: 1.0,
                store_ratio: 1.0,
            });
            accounts.len() as u32 - 1
        })
    }

    fn add_backlog(&mut self, backlog: Evictable) -> u32 {
        self.ledger.backlogs.push(backlog);
        self.ledger.backlogs.len() as u32 - 1
    }

    fn add_queue(
        &mut self,
        frozen: &FrozenBacklogs,
        queue: &Queue,
        consumer: impl FnOnce() -> ConsumerId,
        owner: impl FnOnce() -> Owner,
    ) {
        let first = self.ledger.extents.len();
        for body in queue.bodies() {
            let Body::Stored { address: Address { feed, position }, .. } = *body else { continue };
            let bytes = cost(feed, Size::of(body.size_bytes()));
            match self.ledger.extents[first..].last_mut() {
                Some(last) if (last.feed, last.positions.end) == (feed, position) => {
                    (last.positions.end, last.bytes) = (position + 1, last.bytes + bytes);
                }
                _ => {
                    let positions = position..position + 1;
                    let extent = Extent { feed, positions, bytes, account: 0, backlog: None, is_open: false };
                    self.ledger.extents.push(extent);
                }
            }
        }
        if let Some(cursors) = queue.cursors() {
            let (pending, spans) = (cursors.pending(&frozen.feeds), || cursors.spans(&frozen.feeds));
            // The newest message always stays.
            let backlog = (pending.messages > 1).then(|| {
                self.add_backlog(Evictable {
                    consumer: consumer(),
                    message_bytes: pending.bytes,
                    bytes: spans().map(|span| cost(span.feed, span.pending())).sum(),
                    end_bytes: spans().map(|span| span.end.bytes).sum(),
                })
            });
            for (span, is_open) in spans().zip(cursors.are_open()).filter(|(s, _)| s.pending().messages > 0) {
                let (feed, positions) = (span.feed, span.next.messages..span.end.messages);
                let bytes = cost(feed, span.pending());
                self.ledger.extents.push(Extent { feed, positions, bytes, account: 0, backlog, is_open });
            }
        }
        if self.ledger.extents.len() > first {
            let account = self.account(owner(), None);
            self.ledger.extents[first..].iter_mut().for_each(|extent| extent.account = account);
        }
    }

    fn finish(self) -> Ledger {
        let mut ledger = self.ledger;
        let Ledger { accounts, extents, by_feed, .. } = &mut ledger;
        extents.sort_unstable_by_key(|extent| (extent.account, extent.sweep_key()));
        by_feed.extend(0..extents.len() as u32);
        by_feed.sort_unstable_by_key(|index| extents[*index as usize].sweep_key());
        let mut first = 0;
        for own in extents.chunk_by(|a, b| a.account == b.account) {
            let account = &mut accounts[own[0].account as usize];
            account.extents = first..first + own.len();
            account.gross_bytes = union_bytes(own, |_| 1.0);
            account.gross_pinned_bytes = union_bytes(own, |extent| f64::from(extent.backlog.is_none()));
            first += own.len();
        }
        ledger
    }
}

impl Ledger {
    pub(super) fn extents_of(&self, account: &Account) -> &[Extent] {
        &self.extents[account.extents.clone()]
    }

    /// What the owner would hold if each extent kept this fraction of its newest records.
    pub(super) fn held_bytes_if(&self, account: &Account, kept: impl Fn(&Extent) -> f64) -> u64 {
        (union_bytes(self.extents_of(account), kept) * account.own_ratio).round() as u64
    }

    /// The same for the whole store.
    pub(super) fn store_bytes_if(&self, kept: impl Fn(&Account, &Extent) -> f64) -> u64 {
        let account = |extent: &Extent| &self.accounts[extent.account as usize];
        let extents = self.by_feed.iter().map(|index| &self.extents[*index as usize]);
        let pieces = union(extents, |extent| kept(account(extent), extent));
        pieces.map(|piece| piece.bytes * account(piece.extent).store_ratio).sum::<f64>().round() as u64
    }

    /// Corrects the estimate of the whole store, but not the charges: the error has no known owner.
    pub(super) fn calibrate(&mut self, ratio: f64) {
        self.accounts.iter_mut().for_each(|account| account.store_ratio *= ratio);
    }

    /// Estimates how many records are in several feeds, which only the records themselves can tell. Blocks.
    pub(super) fn deduplicate(&mut self, source: &dyn RecordSource) {
        if !has_several_feeds(&self.extents) {
            return;
        }
        let ranges = self.extents.iter().map(|e| FeedRange { feed: e.feed, positions: e.positions.clone() });
        let needed = Needed::new(ranges.collect(), 0);
        let mut ranked: Vec<usize> = (0..self.accounts.len()).collect();
        ranked.sort_by_key(|index| Reverse(self.accounts[*index].held_bytes()));
        let (largest, rest) = ranked.split_at(SAMPLED_OWNERS.min(ranked.len()));
        // An owner with one feed has no duplicates, whatever the others have.
        let (several, one): (Vec<usize>, Vec<usize>) =
            rest.iter().partition(|index| has_several_feeds(self.extents_of(&self.accounts[**index])));
        for population in largest.chunks(1).chain([&several[..], &one[..]]) {
            let Some(ratios) = self.sample(population, &needed, source) else { continue };
            for index in population {
                let account = &mut self.accounts[*index];
                (account.own_ratio, account.store_ratio) = ratios;
            }
        }
    }

    /// The mean own ratio and store ratio of these accounts, weighted by size. `None`: no record could be read.
    fn sample(&self, population: &[usize], needed: &Needed, source: &dyn RecordSource) -> Option<(f64, f64)> {
        let accounts = || population.iter().map(|index| &self.accounts[*index]);
        let total: f64 = accounts().map(|account| account.gross_bytes).sum();
        // A low-discrepancy sequence: evenly spaced points would alias with periodic traffic.
        let point = |n: u64| ((n as f64 + 0.5) * 0.618_033_988_749_895).fract() * total;
        let mut points: Vec<(f64, u64)> = (0..SAMPLE.messages).map(|n| (point(n), n)).collect();
        points.sort_by(|a, b| b.0.total_cmp(&a.0));
        let (mut chosen, mut passed) = (BTreeMap::new(), 0.0);
        for piece in accounts().flat_map(|account| union(self.extents_of(account).iter(), |_| 1.0)) {
            while let Some((point, n)) = points.pop_if(|(point, _)| *point < passed + piece.bytes) {
                let Range { start, end } = piece.positions;
                let position = (start + (end - start) * (point - passed) / piece.bytes) as u64;
                chosen.insert(n, (piece.extent, position));
            }
            passed += piece.bytes;
        }
        let (mut read, mut own_sum, mut store_sum) = (Size::default(), 0.0, 0.0);
        for (extent, position) in chosen.into_values() {
            if read.bytes >= SAMPLE.bytes {
                break;
            }
            // A failed read would make the store suspect damage.
            let live = self
                .holes
                .get(&extent.feed)
                .map_or(Some(position), |holes| holes.proportional(extent.positions.clone(), position));
            let Some(position) = live else { continue };
            let records = source.read(extent.feed, position..position + 1, 0).unwrap_or_default();
            let Some(record) = records.first() else { continue };
            let (size, own) = (Size::of(record.message.size_bytes()), self.account_extents(extent));
            let ratio = |is_held: &dyn Fn(Address) -> bool| {
                let copies = record.targets.iter().filter(|target| is_held(target.address())).count();
                let shared = (size.bytes + FRAME_BYTES) as f64 / copies.max(1) as f64;
                (shared + target_bytes(extent.feed) as f64) / cost(extent.feed, size) as f64
            };
            own_sum += ratio(&|address| contains(own, address));
            store_sum += ratio(&|address| needed.contains(address));
            read += size;
        }
        let count = read.messages as f64;
        (read.messages > 0).then(|| (own_sum / count, store_sum / count))
    }

    fn account_extents(&self, extent: &Extent) -> &[Extent] {
        self.extents_of(&self.accounts[extent.account as usize])
    }
}

impl Extent {
    /// Eviction moves only the start of an extent, so this order holds at every level.
    fn sweep_key(&self) -> (FeedId, Reverse<u64>, u64) {
        (self.feed, Reverse(self.positions.end), self.positions.start)
    }
}

/// The part of an extent that no earlier one covers. Records are assumed to be of equal size within an extent.
struct Piece<'a> {
    extent: &'a Extent,
    positions: Range<f64>,
    bytes: f64,
}

/// Disjoint pieces of the newest `kept` fraction of each extent. The extents are sorted by [`Extent::sweep_key`].
fn union<'a>(
    extents: impl Iterator<Item = &'a Extent>,
    kept: impl Fn(&Extent) -> f64,
) -> impl Iterator<Item = Piece<'a>> {
    let mut covered_from: Option<(FeedId, f64)> = None;
    extents.filter_map(move |extent| {
        let (end, len) =
            (extent.positions.end as f64, (extent.positions.end - extent.positions.start) as f64);
        let to = covered_from.filter(|(feed, _)| *feed == extent.feed).map_or(end, |(_, from)| from.min(end));
        let from = end - len * kept(extent);
        (from < to).then(|| {
            covered_from = Some((extent.feed, from));
            Piece { extent, positions: from..to, bytes: extent.bytes as f64 * (to - from) / len }
        })
    })
}

fn union_bytes(extents: &[Extent], kept: impl Fn(&Extent) -> f64) -> f64 {
    union(extents.iter(), kept).map(|piece| piece.bytes).sum()
}

fn has_several_feeds(extents: &[Extent]) -> bool {
    extents.iter().any(|extent| extent.feed != extents[0].feed)
}

/// `extents` are sorted by feed.
fn contains(extents: &[Extent], Address { feed, position }: Address) -> bool {
    let of_feed = extents[extents.partition_point(|extent| extent.feed < feed)..].iter();
    of_feed.take_while(|extent| extent.feed == feed).any(|extent| extent.positions.contains(&position))
}

fn target_bytes(feed: FeedId) -> u64 {
    if feed & BY_TOPIC == 0 { TARGET_BYTES } else { STREAM_TARGET_BYTES }
}

/// Approximate size of a feed's records in the files and the index.
fn cost(feed: FeedId, size: Size) -> u64 {
    size.bytes + size.messages * (FRAME_BYTES + target_bytes(feed))
}
