//! The memory of claims and sessions, and what their owners are charged for it.

use std::sync::Arc;

use accounting::Owner;
use arcstr::ArcStr;
use mqtt::topic::parse_share;
use util::heap;

use super::session::{Session, Unfinished};
use super::usage::Held;
use super::view::SessionsView;
use super::will::Will;
use super::{Claimed, Sessions};
use crate::Claim;
use crate::backlog::feeds::Feed;
use crate::memory::{CURSOR_BYTES, UserTotals, message_bytes, persistent_subscription_cost};

const SESSION_BYTES: usize = heap::arc(size_of::<Session>());
/// The entry of an offline session in the index of deadlines.
const DEADLINE_BYTES: usize = 28;
/// What a subscription of an offline session adds, if no other has the same filter.
const FOLLOWING_BYTES: usize = heap::table::<(ArcStr, Feed)>(1) + CURSOR_BYTES;
/// The table entries of a claim and its login.
const CLAIM_BYTES: usize = 224;

/// Totals over the filters of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FilterSizes {
    text: usize,
    /// The text of shared subscriptions. The topic index has that of the others.
    own_text: usize,
    cost: usize,
}

impl FilterSizes {
    fn of_one(filter: &str) -> Self {
        let own_text = parse_share(filter).map_or(0, |_| heap::arc(filter.len()));
        Self { text: heap::block(filter.len()), own_text, cost: persistent_subscription_cost(filter) }
    }

    pub(super) fn add(&mut self, filter: &str) {
        let one = Self::of_one(filter);
        self.text += one.text;
        self.own_text += one.own_text;
        self.cost += one.cost;
    }

    pub(super) fn remove(&mut self, filter: &str) {
        let one = Self::of_one(filter);
        self.text -= one.text;
        self.own_text -= one.own_text;
        self.cost -= one.cost;
    }

    pub(super) fn of<'a>(filters: impl Iterator<Item = &'a str>) -> Self {
        let mut sizes = Self::default();
        filters.for_each(|filter| sizes.add(filter));
        sizes
    }
}

/// The memory of one claim, besides its entry in the table of claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Footprint {
    /// What the claim alone holds. The topic index and the feeds count themselves.
    allocated: usize,
    /// See [`StateMemory::on_disconnect`](crate::StateMemory::on_disconnect).
    on_disconnect: usize,
    /// What its owner is charged. The bytes are all that it would take if it shared nothing.
    pub held: Held,
}

impl Session {
    pub(super) fn footprint(&self) -> Footprint {
        let FilterSizes { own_text, cost, .. } = self.subs.sizes();
        let of_will = self.will().map_or(0, |will| heap::block(size_of::<Unfinished>()) + will_bytes(will));
        let base = SESSION_BYTES + of_will;
        let of_deadline = self.deadline_ms().map_or(0, |_| DEADLINE_BYTES);
        Footprint {
            allocated: base + self.subs.heap_bytes() + own_text + of_deadline,
            on_disconnect: self.owner.map_or(0, |_| DEADLINE_BYTES + self.subs.len() * FOLLOWING_BYTES),
            held: Held {
                owner: self.owner,
                is_persistent: true,
                subscriptions: self.subs.len(),
                charged_bytes: base + DEADLINE_BYTES + cost,
            },
        }
    }
}

impl Claimed {
    pub(super) fn footprint(&self) -> Footprint {
        match self {
            Self::Persistent(session) => session.footprint(),
            Self::Clean(claim) => {
                let bytes = claim.will().map_or(0, |will| will_bytes(will));
                let held = Held { owner: Some(claim.owner()), charged_bytes: bytes, ..Held::default() };
                Footprint { allocated: bytes, on_disconnect: 0, held }
            }
        }
    }

    pub(crate) fn will(&self) -> Option<&Will> {
        match self {
            Self::Persistent(session) => session.will().map(Arc::as_ref),
            Self::Clean(claim) => claim.will().map(Arc::as_ref),
        }
    }
}

fn will_bytes(will: &Will) -> usize {
    heap::arc(size_of::<Will>()) + message_bytes(&will.message.borrow())
}

/// The sums of the footprints of all claims.
#[derive(Debug, Default)]
pub(super) struct Footprints {
    allocated: usize,
    on_disconnect: usize,
    /// What persistent sessions are charged, and their claims.
    persistent: usize,
    by_user: UserTotals,
}

impl Sessions {
    /// The footprint of the client's claim has changed.
    pub(super) fn note_footprint(&mut self, client: &str, before: Footprint, after: Footprint) {
        let sums = &mut self.footprints;
        sums.allocated = sums.allocated + after.allocated - before.allocated;
        sums.on_disconnect = sums.on_disconnect + after.on_disconnect - before.on_disconnect;
        let persistent = |held: Held| {
            if held.is_persistent { held.charged_bytes + CLAIM_BYTES + 2 * client.len() } else { 0 }
        };
        sums.persistent = sums.persistent + persistent(after.held) - persistent(before.held);
        self.charge_user(client, before.held.charged_bytes, after.held.charged_bytes);
        self.count(client, before.held, after.held);
    }

    /// Changes the client's login, and moves its charge to the new user.
    pub(super) fn change_login(&mut self, client: &str, change: impl FnOnce(&mut Self)) {
        let charged = self.charged(client);
        self.charge_user(client, charged, 0);
        self.count_login(client, false);
        change(self);
        self.count_login(client, true);
        self.charge_user(client, 0, charged);
    }

    fn charged(&self, client: &str) -> usize {
        self.get(client).map_or(0, |claimed| claimed.footprint().held.charged_bytes)
    }

    /// What `owner` is charged for its sessions, their subscriptions, and wills.
    pub(crate) fn charged_bytes(&self, owner: &Owner) -> usize {
        match owner {
            Owner::User(user) => self.footprints.by_user.get(user),
            Owner::Client(client) => self.charged(client),
            Owner::Tenant(tenant) => self.tenant_charged_bytes(tenant) as usize,
            _ => 0,
        }
    }

    pub(super) fn prefetch_charges(&self, users: &[&str]) {
        self.footprints.by_user.prefetch(users);
    }

    fn charge_user(&mut self, client: &str, before: usize, after: usize) {
        if before != after
            && let Some(user) = self.logins.user(client)
        {
            self.footprints.by_user.replace(user, before, after);
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.claims.heap_bytes()
            + self.footprints.allocated
            + self.footprints.by_user.heap_bytes()
            + self.logins.heap_bytes()
            + self.clean_subscriptions.table_bytes()
            + self.usage.heap_bytes()
            + self.places.heap_bytes()
    }

    pub(crate) fn persistent_bytes(&self) -> usize {
        self.footprints.persistent
    }

    pub(crate) fn on_disconnect_bytes(&self) -> usize {
        self.footprints.on_disconnect
    }
}

impl<'a> SessionsView<'a> {
    /// The user behind a client id.
    pub fn user(self, client: &str) -> Option<&'a str> {
        self.sessions.logins.user(client)
    }

    /// The text of the filters of a persistent session, in bytes.
    pub fn filter_bytes(self, client: &str) -> usize {
        self.sessions.session(client).map_or(0, |session| session.subs.sizes().text)
    }

    /// What it adds to give the client a persistent session: 0 if it has one.
    pub fn session_cost(self, client: &str) -> usize {
        if self.has_session(client) { 0 } else { SESSION_BYTES + DEADLINE_BYTES + heap::arc(client.len()) }
    }

    /// The most that a login adds.
    pub fn log_in_cost(self, claim: &Claim) -> usize {
        let old = self.sessions.get(&claim.client);
        // The login has the names twice.
        let login_names = claim.login.as_ref().map_or(0, |login| login.user.len() + login.device.len());
        let names = 2 * (claim.client.len() + login_names);
        let of_claim = if old.is_some() { 0 } else { CLAIM_BYTES + names };
        let of_session = if claim.expiry_s > 0 { self.session_cost(&claim.client) } else { 0 };
        let replaced = old.and_then(Claimed::will).map_or(0, will_bytes);
        of_claim + of_session + claim.will.as_ref().map_or(0, will_bytes).saturating_sub(replaced)
    }
}
