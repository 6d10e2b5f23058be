//! Divides the disk budget among owners: what is evicted, and whose publishes are refused. `node/backlog/DESIGN.md`
//! gives the reasons.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use accounting::{Owner, Subdivision, equal_share, water_level};

use super::ledger::{Account, Extent, Ledger};
use super::{Backlog, Evictor, FrozenBacklogs};
use crate::backlog::scaled;
use crate::limits::{OVER_SHARE_FEEDS_MAX, OVER_SHARE_NAME_BYTES_MAX, WhenFull};
use crate::record::{FeedId, RecordSource, Size};
use crate::{ConsumerId, OverShare};

/// From this percentage of the budget on, a node measures the shares.
const WATCH_PERCENT: u64 = 80;
/// What cannot be evicted is shared by dynamic threshold: an owner may hold this many times the space that is left.
const REFUSE_FACTOR: u64 = 5;
/// The same while a node refuses, so that it does not flap. No owner is refused below [`WATCH_PERCENT`] then.
const RESUME_FACTOR: u64 = 4;
/// Beyond this, a stream or a queue no longer takes wills either.
const CLOSE_FACTOR: u64 = 8;
/// Owners within an equal share may fill the budget this far, in percent, if others hold space that cannot be taken back.
const OVERDRAFT_PERCENT: u64 = 120;
/// This fraction of an equal share is always admitted, because in-flight publishes can use up the space that is left.
const MINIMUM_SHARE_DIVISOR: u64 = 8;
/// Eviction aims at this.
const EVICT_PERCENT: u64 = 90;
/// Eviction starts this far above its target: compaction leaves as much garbage, which is no reason to drop messages.
const MARGIN_PERCENT: u64 = 5;
/// The least garbage beyond the budget that counts as collection falling behind. A burst must not reach it.
const GARBAGE_SLACK_BYTES: u64 = 32 << 20;
/// Bounds how far a measurement raises the estimate. It includes index entries that wait for a compaction.
const CALIBRATION_MAX: f64 = 1.5;

/// One node's disk budget, and its store at the moment of a frozen state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    pub bytes: u64,
    /// The size of the store, with its garbage and its index.
    pub used_bytes: u64,
    /// The size without garbage, if a collection has measured it for this very state.
    pub live_bytes: Option<u64>,
    pub when_full: WhenFull,
    /// Whether the node has reported owners as [over their share](OverShare).
    pub is_refusing: bool,
}

/// What a node has to do to keep its budget.
#[derive(Clone, Debug, Default)]
pub struct Enforcement {
    pub cuts: Vec<Cut>,
    pub over_share: OverShare,
    /// The largest owner that loses messages, and the largest that is refused, with the bytes that they hold.
    pub evicted: Option<(Owner, u64)>,
    pub refused: Option<(Owner, u64)>,
}

/// Evicts the oldest messages of one backlog.
#[derive(Clone, Debug)]
pub struct Cut {
    pub consumer: ConsumerId,
    keep_bytes: u64,
    end_bytes: u64,
}

impl Cut {
    /// Drops the planned messages from the current backlog, and returns whether any were left. It also keeps what has
    /// arrived since the plan, so nodes that cut concurrently drop no more than one of them would. Blocks.
    pub fn apply(&self, evictor: &mut Evictor<'_>, backlog: &mut Backlog) -> bool {
        let end_bytes: u64 = backlog.spans.iter().map(|span| span.end.bytes).sum();
        let bytes = self.keep_bytes + end_bytes.saturating_sub(self.end_bytes);
        evictor.cut(backlog, Size { bytes, ..Size::MAX })
    }
}

impl DiskBudget {
    /// The size of the store below which there is nothing to enforce.
    pub fn watched_from(budget_bytes: u64) -> u64 {
        percent(budget_bytes, WATCH_PERCENT)
    }

    /// The hard limit: above it, a node refuses every publish that would be stored, regardless of its owner.
    pub fn hard_limit(budget_bytes: u64) -> u64 {
        budget_bytes.saturating_add((budget_bytes / 3).max(2 * GARBAGE_SLACK_BYTES))
    }

    /// Takes time in proportion to the number of cursors, and reads a bounded sample of records. Blocks.
    pub fn enforce(&self, frozen: &FrozenBacklogs, source: &dyn RecordSource) -> Enforcement {
        let mut ledger = frozen.ledger();
        ledger.deduplicate(source);
        let estimate = ledger.store_bytes_if(|_, _| 1.0);
        let live_bytes = self.live_bytes.unwrap_or(estimate).min(self.used_bytes);
        ledger.calibrate((live_bytes as f64 / estimate.max(1) as f64).min(CALIBRATION_MAX));
        let planner = Planner::new(self, &ledger);
        let level = planner.eviction_level();
        let victims = ledger.accounts.iter().filter(|account| planner.kept(account, level) < 1.0);
        let (mut cuts, mut evicted) = (Vec::new(), None);
        for account in largest_first(victims) {
            cuts.extend(planner.cuts(account, level));
            if !cuts.is_empty() {
                evicted.get_or_insert_with(|| holding(account));
            }
        }
        let refused = planner.refused(level);
        let over_share = OverShare { closed: planner.closed(&refused), ..planner.over_share(&refused) };
        Enforcement { cuts, over_share, evicted, refused: refused.first().map(|account| holding(account)) }
    }
}

struct Planner<'a> {
    budget: &'a DiskBudget,
    ledger: &'a Ledger,
    live_bytes: u64,
    held_max_bytes: u64,
    /// An owner that holds no more than this loses nothing: an equal share, unless it has the store to itself.
    protected_bytes: u64,
    /// Tenants, and owners outside them. Levels and thresholds apply to these.
    owners: usize,
    /// Empty if one tenant has the store to itself, whose owners then share it directly.
    tenants: BTreeMap<&'a str, Subdivision>,
}

impl<'a> Planner<'a> {
    fn new(budget: &'a DiskBudget, ledger: &'a Ledger) -> Self {
        let mut holdings = BTreeMap::<_, Vec<u64>>::new();
        for account in &ledger.accounts {
            if let Some(tenant) = account.owner.tenant() {
                holdings.entry(tenant).or_default().push(account.held_bytes());
            }
        }
        holdings.retain(|_, own| own.len() < ledger.accounts.len());
        let owners = ledger.accounts.len() - holdings.values().map(|own| own.len() - 1).sum::<usize>();
        let tenants: BTreeMap<_, _> =
            holdings.into_iter().map(|(name, own)| (name, Subdivision::new(own))).collect();
        let held =
            ledger.accounts.iter().map(Account::held_bytes).chain(tenants.values().map(Subdivision::total));
        Self {
            budget,
            ledger,
            live_bytes: ledger.store_bytes_if(|_, _| 1.0),
            held_max_bytes: held.max().unwrap_or(0),
            protected_bytes: if owners > 1 { equal_share(budget.bytes, owners) } else { 0 },
            owners,
            tenants,
        }
    }

    /// An account's part of a level or threshold.
    fn part(&self, account: &Account, bytes: u64) -> u64 {
        let tenant = account.owner.tenant().and_then(|tenant| self.tenants.get(tenant));
        tenant.map_or(bytes, |tenant| tenant.level(bytes))
    }

    fn exceeds(&self, account: &Account, threshold: u64) -> bool {
        account.held_bytes() > self.part(account, threshold)
    }

    /// As [`Self::exceeds`], once the account's evictable messages are cut down to `level`.
    fn exceeds_at(&self, account: &Account, level: u64, threshold: u64) -> bool {
        held_at(account, self.part(account, level)) > self.part(account, threshold)
    }

    fn percent(&self, part: u64) -> u64 {
        percent(self.budget.bytes, part)
    }

    /// The fraction of its evictable messages that an owner keeps at a level.
    fn kept(&self, account: &Account, level: u64) -> f64 {
        if self.exceeds(account, self.protected_bytes) {
            fraction_below(account, self.part(account, level))
        } else {
            1.0
        }
    }

    fn live_bytes_at(&self, level: u64) -> u64 {
        self.ledger
            .store_bytes_if(|account, extent| extent.backlog.map_or(1.0, |_| self.kept(account, level)))
    }

    /// What the largest owners are cut down to. `u64::MAX`: nothing is evicted.
    fn eviction_level(&self) -> u64 {
        if self.budget.when_full == WhenFull::Refuse || self.budget.used_bytes <= self.budget.bytes {
            return u64::MAX;
        }
        // Backlogs keep some room while the budget has any, or a full work queue would get them all evicted.
        let pinned = self.ledger.store_bytes_if(|_, extent| f64::from(extent.backlog.is_none()));
        let margin = self.percent(MARGIN_PERCENT);
        let target = (pinned + margin).clamp(self.percent(EVICT_PERCENT), self.budget.bytes - margin);
        if self.live_bytes <= target + margin {
            return u64::MAX;
        }
        let level = water_level(target, self.held_max_bytes, |level| self.live_bytes_at(level));
        level.max(percent(self.protected_bytes, EVICT_PERCENT))
    }

    /// Cuts the owner's largest backlogs to a common size, at which it holds `level`.
    fn cuts(&self, account: &Account, level: u64) -> Vec<Cut> {
        let (ledger, level) = (self.ledger, self.part(account, level));
        let own: BTreeSet<u32> = ledger.extents_of(account).iter().filter_map(|e| e.backlog).collect();
        let backlogs = || own.iter().map(|index| &ledger.backlogs[*index as usize]);
        let usage = |size: u64| {
            let kept = |index: u32| fraction(size, ledger.backlogs[index as usize].bytes);
            ledger.held_bytes_if(account, |extent| extent.backlog.map_or(1.0, kept))
        };
        let size = water_level(level, backlogs().map(|backlog| backlog.bytes).max().unwrap_or(0), usage);
        let cuts = backlogs().filter(|backlog| backlog.bytes > size).map(|backlog| Cut {
            consumer: backlog.consumer.clone(),
            keep_bytes: scaled(backlog.message_bytes, size, backlog.bytes),
            end_bytes: backlog.end_bytes,
        });
        cuts.collect()
    }

    fn is_evictable(&self, account: &Account) -> bool {
        self.budget.when_full == WhenFull::DropOldest
            && !matches!(account.owner, Owner::Queue(_) | Owner::Flow(_))
    }

    /// The part of the budget that is free, or that eviction down to `level` would free.
    fn headroom(&self, level: u64) -> u64 {
        let level = if self.budget.when_full == WhenFull::Refuse { u64::MAX } else { level };
        let kept = |account: &Account, extent: &Extent| {
            extent.backlog.map_or(1.0, |_| fraction_below(account, self.part(account, level)))
        };
        self.budget.bytes.saturating_sub(self.ledger.store_bytes_if(kept))
    }

    /// The headroom for what cannot be evicted. It excludes what backlogs may regain after a cut, since eviction spares
    /// them up to an equal share.
    fn unreserved_bytes(&self) -> u64 {
        let headroom = self.headroom(percent(self.protected_bytes, EVICT_PERCENT));
        let backlog_bytes = self.headroom(0).saturating_sub(headroom);
        headroom.saturating_sub(scaled(backlog_bytes, 100 - EVICT_PERCENT, EVICT_PERCENT))
    }

    /// What an owner may hold while garbage takes the store towards the hard limit. It falls from the whole budget to
    /// zero before that, so the largest owners are refused first.
    fn garbage_threshold(&self) -> u64 {
        let DiskBudget { bytes, used_bytes, .. } = *self.budget;
        let from = bytes.saturating_add((bytes / 8).max(GARBAGE_SLACK_BYTES));
        if used_bytes <= from {
            return u64::MAX;
        }
        let range = (DiskBudget::hard_limit(bytes) - from) / 4 * 3;
        scaled(bytes, range.saturating_sub(used_bytes - from), range)
    }

    /// The owners that must not grow once eviction has reached `level`, largest first.
    fn refused(&self, level: u64) -> Vec<&'a Account> {
        let accounts = &self.ledger.accounts;
        let factor = if self.budget.is_refusing { RESUME_FACTOR } else { REFUSE_FACTOR };
        let threshold = self.unreserved_bytes().saturating_mul(factor);
        // Eviction spares an equal share. If others hold more than theirs and cannot be evicted, it may not free enough.
        let lowest_level = percent(self.protected_bytes, EVICT_PERCENT);
        let evictable_threshold = accounts
            .iter()
            .any(|account| account.pinned_bytes() > self.part(account, self.protected_bytes))
            .then(|| self.headroom(lowest_level))
            .filter(|headroom| *headroom < self.percent(MARGIN_PERCENT))
            .map_or(u64::MAX, |headroom| headroom * factor);
        let minimum = equal_share(self.budget.bytes, self.owners) / MINIMUM_SHARE_DIVISOR;
        let overdraft = self.percent(OVERDRAFT_PERCENT).saturating_sub(self.live_bytes_at(level));
        let guaranteed = overdraft.saturating_mul(REFUSE_FACTOR).min(self.protected_bytes);
        let garbage_threshold = self.garbage_threshold();
        largest_first(accounts.iter().filter(|account| self.exceeds(account, minimum)).filter(|account| {
            let is_over = match self.is_evictable(account) {
                true => self.exceeds_at(account, lowest_level, evictable_threshold.max(guaranteed)),
                false => self.exceeds(account, threshold.max(guaranteed)),
            };
            is_over || self.exceeds_at(account, level, garbage_threshold)
        }))
    }

    /// The feeds of the streams and queues that are far beyond their threshold, and above an equal share.
    fn closed(&self, refused: &[&Account]) -> BTreeSet<FeedId> {
        if refused.is_empty() {
            return BTreeSet::new();
        }
        let threshold = self.unreserved_bytes().saturating_mul(CLOSE_FACTOR).max(self.protected_bytes);
        let closed =
            refused.iter().filter(|account| !self.is_evictable(account) && self.exceeds(account, threshold));
        closed.filter_map(|account| account.sink).collect()
    }

    /// What does not fit in the command is listed in a later round, once it has become the largest.
    fn over_share(&self, refused: &[&Account]) -> OverShare {
        let (mut over, mut name_bytes) = (OverShare::default(), 0);
        for account in refused {
            over.feeds.extend(account.sink);
            let (names, name) = match &account.owner {
                Owner::User(name) => (&mut over.users, name),
                Owner::Client(name) => (&mut over.clients, name),
                _ => continue,
            };
            if name_bytes + name.len() <= OVER_SHARE_NAME_BYTES_MAX {
                name_bytes += name.len();
                names.insert(name.clone());
            }
        }
        let extents = refused.iter().flat_map(|account| self.ledger.extents_of(account));
        let mut open: Vec<&Extent> = extents.filter(|extent| extent.is_open).collect();
        open.sort_unstable_by_key(|extent| (Reverse(extent.bytes), extent.feed));
        for extent in open {
            if over.feeds.len() >= OVER_SHARE_FEEDS_MAX {
                break;
            }
            over.feeds.insert(extent.feed);
        }
        over
    }
}

fn largest_first<'a>(accounts: impl Iterator<Item = &'a Account>) -> Vec<&'a Account> {
    let mut accounts: Vec<_> = accounts.collect();
    accounts.sort_by_key(|account| Reverse(account.held_bytes()));
    accounts
}

fn holding(account: &Account) -> (Owner, u64) {
    (account.owner.clone(), account.held_bytes())
}

/// What an owner holds if its evictable messages are cut down to `level`.
fn held_at(account: &Account, level: u64) -> u64 {
    account.held_bytes().min(level).max(account.pinned_bytes())
}

/// The fraction of its evictable messages that is left then.
fn fraction_below(account: &Account, level: u64) -> f64 {
    let pinned = account.pinned_bytes();
    fraction(level.saturating_sub(pinned), account.held_bytes().saturating_sub(pinned))
}

/// At most 1.
fn fraction(part: u64, whole: u64) -> f64 {
    if part >= whole { 1.0 } else { part as f64 / whole as f64 }
}

fn percent(bytes: u64, part: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(part) / 100).unwrap_or(u64::MAX)
}
