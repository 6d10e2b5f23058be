//! Divides the disk budget among owners: what is evicted, and whose publishes are refused. `node/backlog/DESIGN.md`
//! gives the reasons.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use accounting::{Owner, equal_share, water_level};

use super::ledger::{Account, Extent, Ledger};
use super::survey::scaled;
use super::{Backlog, Evictor, FrozenBacklogs, RecordSource, Size};
use crate::limits::{OVER_SHARE_FEEDS_MAX, OVER_SHARE_NAME_BYTES_MAX, WhenFull};
use crate::{ConsumerId, OverShare};

/// From this percentage of the budget on, a node measures the shares.
const WATCH_PERCENT: u64 = 80;
/// What cannot be evicted is refused at its fair share of this. The rest is left for owners that come later.
const REFUSE_PERCENT: u64 = 85;
/// The same while a node refuses, so that it does not flap.
const RESUME_PERCENT: u64 = 82;
/// Eviction aims at this.
const EVICT_PERCENT: u64 = 90;
/// Eviction starts this far above its target: compaction leaves as much garbage, which is no reason to drop messages.
const MARGIN_PERCENT: u64 = 5;
/// Owners within their share may fill the store up to this, if the excess of others cannot be evicted.
const OVERDRAFT_PERCENT: u64 = 120;
/// An owner may hold this many times what is left of the overdraft, so the smallest are the last to be refused.
const OVERDRAFT_FACTOR: u64 = 8;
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
        let over_share = planner.over_share(&refused);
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
}

impl<'a> Planner<'a> {
    fn new(budget: &'a DiskBudget, ledger: &'a Ledger) -> Self {
        let owners = ledger.accounts.len();
        Self {
            budget,
            ledger,
            live_bytes: ledger.store_bytes_if(|_, _| 1.0),
            held_max_bytes: ledger.accounts.iter().map(Account::held_bytes).max().unwrap_or(0),
            protected_bytes: if owners > 1 { equal_share(budget.bytes, owners) } else { 0 },
        }
    }

    fn percent(&self, part: u64) -> u64 {
        percent(self.budget.bytes, part)
    }

    /// The fraction of its evictable messages that an owner keeps at a level.
    fn kept(&self, account: &Account, level: u64) -> f64 {
        let (held, pinned) = (account.held_bytes(), account.pinned_bytes());
        if held <= self.protected_bytes {
            return 1.0;
        }
        fraction(level.saturating_sub(pinned), held.saturating_sub(pinned))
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
        // Backlogs keep some room however much is pinned, or a full work queue would get them all evicted.
        let pinned = self.ledger.store_bytes_if(|_, extent| f64::from(extent.backlog.is_none()));
        let margin = self.percent(MARGIN_PERCENT);
        let target = self.percent(EVICT_PERCENT).max(pinned + margin);
        if self.live_bytes <= target + margin {
            return u64::MAX;
        }
        let level = water_level(target, self.held_max_bytes, |level| self.live_bytes_at(level));
        level.max(percent(self.protected_bytes, EVICT_PERCENT))
    }

    /// Cuts the owner's largest backlogs to a common size, at which it holds `level`.
    fn cuts(&self, account: &Account, level: u64) -> Vec<Cut> {
        let ledger = self.ledger;
        let own: BTreeSet<u32> = ledger.extents_of(account).iter().filter_map(|e| e.backlog).collect();
        let backlogs = || own.iter().map(|index| &ledger.backlogs[*index as usize]);
        let held_at = |size: u64| {
            let kept = |index: u32| fraction(size, ledger.backlogs[index as usize].bytes);
            ledger.held_bytes_if(account, |extent| extent.backlog.map_or(1.0, kept))
        };
        let size = water_level(level, backlogs().map(|backlog| backlog.bytes).max().unwrap_or(0), held_at);
        let cuts = backlogs().filter(|backlog| backlog.bytes > size).map(|backlog| Cut {
            consumer: backlog.consumer.clone(),
            keep_bytes: scaled(backlog.message_bytes, size, backlog.bytes),
            end_bytes: backlog.end_bytes,
        });
        cuts.collect()
    }

    /// The owners that must not grow once eviction has reached `level`, largest first.
    fn refused(&self, level: u64) -> Vec<&'a Account> {
        let DiskBudget { bytes, used_bytes, when_full, is_refusing, .. } = *self.budget;
        let (accounts, settled_bytes) = (&self.ledger.accounts, self.live_bytes_at(level));
        let is_collection_behind =
            used_bytes.saturating_sub(bytes.max(settled_bytes)) > (bytes / 8).max(GARBAGE_SLACK_BYTES);
        let is_refusable = |account: &Account| {
            when_full == WhenFull::Refuse
                || is_collection_behind
                || matches!(account.owner, Owner::Queue(_) | Owner::Flow(_))
        };
        let capacity = self.percent(if is_refusing { RESUME_PERCENT } else { REFUSE_PERCENT });
        let share = if self.live_bytes > capacity && accounts.iter().any(is_refusable) {
            let usage =
                |level| self.ledger.store_bytes_if(|account, _| fraction(level, account.held_bytes()));
            water_level(capacity, self.held_max_bytes, usage)
        } else {
            u64::MAX
        };
        // The lower bound is for publishes under way, which can exhaust the overdraft of a small budget.
        let overdraft_left = self.percent(OVERDRAFT_PERCENT).saturating_sub(settled_bytes);
        let threshold = overdraft_left.saturating_mul(OVERDRAFT_FACTOR).max(self.protected_bytes / 4);
        largest_first(accounts.iter().filter(|account| {
            let held = account.held_bytes();
            let is_cut = self.kept(account, level) < 1.0;
            let settled = if is_cut { level.max(account.pinned_bytes()) } else { held };
            (held > share && is_refusable(account)) || settled > threshold
        }))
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

/// At most 1.
fn fraction(part: u64, whole: u64) -> f64 {
    if part >= whole { 1.0 } else { part as f64 / whole as f64 }
}

fn percent(bytes: u64, part: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(part) / 100).unwrap_or(u64::MAX)
}
