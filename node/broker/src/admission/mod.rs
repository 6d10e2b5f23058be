//! Admission of lasting state. A request that would grow the state reserves the memory before it is proposed, and holds the
//! reservation until it is applied. Growth that no proposer reserves is admitted by `apply`, against the credit
//! that one node grants.

mod credit;
mod overdraft;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use accounting::{Category, Class, Exhausted, MemoryUsage, Owner, Reservation, held_within_tenant, share_of};
use auth::User;
use mqtt::{Publication, tenant, topic};
use parking_lot::Mutex;
use session::Conn;
use state::{
    Claim, Command, NodeId, QuotaKey, QuotaRefusal, Refusal, RefusalCause, Resource, State, StateBudget,
    Subscription, clean_subscription_cost, persistent_subscription_cost, stored_message_cost,
};
use util::rate_limit::RateLimit;

use self::credit::Grant;
use self::overdraft::Overdraft;
use crate::index::IndexLock;
use crate::index::filters::Filters;
use crate::log::Proposal;
use crate::node::LocalNode;
use crate::quotas::QuotaEnforcer;
use crate::topics::final_topic;

/// The reason string of a refusal.
const NO_MEMORY: &str = "the memory for sessions and subscriptions is exhausted";

/// A claim and a will up to this size are part of the cost of a connection, and are admitted with it.
const CONNECTION_BYTES: u64 = 1 << 10;
/// How much of the headroom a connection may use for subscriptions, and again for its will.
const HEADROOM_PER_CONNECTION_BYTES: u64 = 32 << 10;
/// The headroom is this fraction of the memory that the maximum budget leaves.
const HEADROOM_FRACTION: f64 = 0.3;
/// Even with the headroom, an owner leaves this fraction of the maximum budget to others, and a tenant half as much. On a
/// small node, its share of both would exceed the whole budget.
const LEFT_TO_OTHERS_DIVISOR: u64 = 16;
/// A node's clean subscriptions may always take this fraction of the maximum budget. The state can exceed even the
/// headroom: after an upgrade, or when the limit is lowered.
const CLEAN_MIN_DIVISOR: u64 = 32;
/// Snapshots and copy-on-write copy a session as a whole, so its filters get at most this fraction of the maximum budget.
const SESSION_DIVISOR: u64 = 16;
/// Shorter filters are exempt from that: `limits.max_subscriptions_per_client` bounds them.
const LONG_FILTER_BYTES: usize = 256;
/// The budget is reported again when it has changed by this fraction of its maximum.
const REPORT_DIVISOR: u64 = 16;
const REPORT_INTERVAL_MS: u64 = 1_000;
const WARNING_INTERVAL_MS: u64 = 10_000;

/// Memory for a request on its way through the log. `None`: the request adds none.
pub(crate) type Reserved = Option<Reservation>;

/// What a request adds.
#[derive(Clone, Copy)]
enum Growth {
    /// A persistent session, or its subscriptions.
    Session,
    /// A retained or delayed message.
    Message,
    /// `of_conn`: what the connection's earlier ones cost. Anonymous clients have no other total.
    CleanSubscriptions { of_conn: usize },
    /// Users, and the wills of clean sessions. They get no overdraft.
    Other,
}

#[derive(Default)]
struct Overdrafts {
    lasting: Overdraft,
    clean: Overdraft,
}

impl Overdrafts {
    fn observe(&mut self, budget: &Budget, state: &State, clean_bytes: u64) {
        self.lasting.observe(state.lasting_bytes() as u64, budget.free, budget.max);
        self.clean.observe(clean_bytes, budget.free_with_headroom, budget.max);
    }
}

/// What an owner may add, in bytes.
struct Room {
    /// Its share of the budget or of an overdraft, within its memory quotas.
    share: u64,
    /// The quota that bounds `share`, if one does.
    quota: Option<QuotaRefusal>,
    /// Its share of the budget and the headroom, for small state that ends with its connection. It lets clean clients
    /// work on a node that is full of sessions.
    headroom: u64,
    /// What is left of the minimum for clean subscriptions.
    clean_min: u64,
    /// The most text that the filters of one session may have.
    session_text: u64,
    /// What the owner has reserved for earlier requests.
    pending: u64,
}

/// A reading of the budget, in bytes. The member with the least room decides.
struct Budget {
    max: u64,
    used: u64,
    free: u64,
    free_with_headroom: u64,
}

impl Budget {
    /// `local`: the state that the other nodes do not hold, which is this node's subscriber index.
    fn new(usage: &MemoryUsage, state: &State, me: NodeId, local: u64) -> Self {
        let (max, others) = (usage.max_budget(Class::State), state.cluster().state_budget_besides(me));
        let used = usage.of_class(Class::State) + state.memory().on_disconnect as u64;
        let free = |here: u64, there: u64| {
            here.saturating_sub(used).min(there.saturating_sub(used.saturating_sub(local)))
        };
        // Other nodes report only their budgets, so a smaller one gets this node's proportion.
        let spare = usage.limit.saturating_sub(max) as f64 / max.max(1) as f64;
        let with_headroom = |max: u64| max.saturating_add((max as f64 * spare * HEADROOM_FRACTION) as u64);
        Self {
            max: max.min(others.max),
            used,
            free: free(usage.budget(Class::State), others.current),
            free_with_headroom: free(with_headroom(max), with_headroom(others.max)),
        }
    }
}

/// Decides whether the cluster has the memory for more sessions, subscriptions, wills, and retained or delayed messages.
pub struct StateAdmission {
    node: Arc<LocalNode>,
    index: Arc<IndexLock>,
    quotas: Arc<QuotaEnforcer>,
    /// Serializes grants, because one SUBSCRIBE may take all the room. It is taken after the state's lock.
    granting: Mutex<Overdrafts>,
    /// Its siblings are the grants from the overdrafts, whichever user got them, so that their sum is known.
    overdrawn: Reservation,
    refused: AtomicU64,
    warnings: RateLimit,
    reports: RateLimit,
    grants: RateLimit,
}

impl StateAdmission {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        index: &Arc<IndexLock>,
        quotas: &Arc<QuotaEnforcer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            index: index.clone(),
            quotas: quotas.clone(),
            granting: Mutex::default(),
            overdrawn: node.memory.reservation(Category::Sessions, &Owner::Joint(Arc::default())),
            refused: AtomicU64::default(),
            warnings: RateLimit::new(WARNING_INTERVAL_MS),
            reports: RateLimit::new(REPORT_INTERVAL_MS),
            grants: RateLimit::new(REPORT_INTERVAL_MS),
        })
    }

    /// The connects, subscriptions and publishes that were refused.
    pub fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }

    /// What is left of the smallest member's budget, for all owners together.
    pub fn available_bytes(&self) -> u64 {
        let state = self.node.state();
        let local = self.index.read().heap_bytes() as u64;
        Budget::new(&self.node.memory.usage(), &state, self.node.me, local).free
    }

    /// Reports the size of the state to the memory account. This must precede the release of the reservations of the
    /// applied commands.
    pub(crate) fn account(&self, state: &State) {
        let memory = state.memory();
        self.node.memory.set(Category::Sessions, memory.sessions as u64);
        self.node.memory.set(Category::Retained, memory.retained as u64);
    }

    /// Keeps the overdrafts current while only the other nodes get requests.
    pub(crate) fn observe(&self) {
        let (state, index) = (self.node.state(), self.index.read());
        let (local, clean_bytes) = (index.heap_bytes() as u64, index.charged_to_users() as u64);
        drop(index);
        let budget = Budget::new(&self.node.memory.usage(), &state, self.node.me, local);
        self.granting.lock().observe(&budget, &state, clean_bytes);
    }

    /// Tells the other nodes how much replicated state this one has memory for, if that has changed.
    pub(crate) fn report_budget(&self) {
        let known = self.node.state().cluster().state_budget_of(self.node.me);
        let usage = self.node.memory.usage();
        let current = usage.budget(Class::State).saturating_sub(self.index.read().heap_bytes() as u64);
        let max = usage.max_budget(Class::State);
        let has_changed = known.max != max || known.current.abs_diff(current) > max / REPORT_DIVISOR;
        if has_changed && self.node.may_acknowledge() && self.reports.permit().is_some() {
            self.node.log.submit(Proposal::of_node(Command::StateBudget(StateBudget { max, current })), drop);
        }
    }

    /// Converts the free budget into [state credit](state::StateCredit), if that has changed. One node does it for all,
    /// because the views of two would keep overwriting each other.
    pub(crate) fn grant_credit(&self) {
        let is_due = self.node.may_acknowledge()
            && self.node.is_chosen_for("state-credit")
            && self.grants.permit().is_some();
        if !is_due {
            return;
        }
        let state = self.node.state();
        let local = self.index.read().heap_bytes() as u64;
        let budget = Budget::new(&self.node.memory.usage(), &state, self.node.me, local);
        let overdraft = self.granting.lock().lasting.room(0, self.overdrawn.held_by_owner());
        let grant = Grant::new(&budget, overdraft, state.definition_bytes() as u64);
        let limits = grant.limits_if_changed(state.cluster().state_credit());
        drop(state);
        if let Some(limits) = limits {
            self.node.log.submit(Proposal::of_node(Command::Credit(limits)), drop);
        }
    }

    /// Reserves for a batch of users: for all of them or for none.
    ///
    /// # Errors
    /// The smallest node lacks the memory.
    pub fn users(&self, users: &[(Arc<str>, User)], is_rotation: bool) -> Result<Reserved, Exhausted> {
        let state = self.node.state();
        let cost = state.settings().users_cost(users, is_rotation) as u64;
        let take = |room: Room| if cost <= room.share { cost } else { 0 };
        let reserved = self.reserve(&state, Growth::Other, &Owner::Node, take);
        drop(state);
        self.all_or_nothing(reserved, cost, &Owner::Node, "users")
    }

    /// Reserves for a claim, its will, and its session if that is new.
    pub(crate) fn log_in(&self, claim: &Claim) -> Result<Reserved, Exhausted> {
        let state = self.node.state();
        let sessions = state.sessions();
        let cost = sessions.log_in_cost(claim) as u64;
        // Such a will outlives its connection as a new retained message.
        let leaves_retained = claim.will.as_ref().is_some_and(|will| {
            will.message.retain
                && !will.message.payload().is_empty()
                && state.retained().get(will.message.topic()).is_none()
        });
        let is_transient = sessions.has_session(&claim.client) || (claim.expiry_s == 0 && !leaves_retained);
        if is_transient && !leaves_retained && cost <= CONNECTION_BYTES {
            return Ok(None);
        }
        let owner = Owner::of_client(claim.user(), &claim.client);
        let may_use_headroom = is_transient && cost <= HEADROOM_PER_CONNECTION_BYTES;
        let growth = if claim.expiry_s > 0 { Growth::Session } else { Growth::Other };
        let reserved = self.reserve(&state, growth, &owner, |room| {
            if cost <= room.share || (may_use_headroom && cost <= room.headroom) { cost } else { 0 }
        });
        drop(state);
        self.all_or_nothing(reserved, cost, &owner, "session or will")
    }

    /// Reserves for the subscriptions of a connected client, in order. Returns for each filter whether it is admitted.
    /// One that the client has already always is.
    pub(crate) fn subscriptions(&self, conn: &Conn, filters: &[&str]) -> (Reserved, Vec<bool>) {
        let Some((client, _)) = conn.claim() else { return (None, vec![true; filters.len()]) };
        let user = conn.principal().map(|principal| &principal.name);
        if conn.is_persistent() {
            return self.persistent_subscriptions(user, client, filters, 0);
        }
        let (state, owner) = (self.node.state(), Owner::of_client(user, client));
        let index = self.index.read();
        let existing = index.filters(conn.id());
        let cost = |filter: &&str| match existing {
            Some(existing) if existing.contains(filter) => 0,
            _ => clean_subscription_cost(filter) as u64,
        };
        let costs: Vec<u64> = filters.iter().map(cost).collect();
        let of_conn = existing.map_or(0, Filters::cost);
        drop(index);
        let mut admitted = Vec::with_capacity(costs.len());
        let reserved = self.reserve(&state, Growth::CleanSubscriptions { of_conn }, &owner, |room| {
            let allowance = HEADROOM_PER_CONNECTION_BYTES.saturating_sub(of_conn as u64);
            let most = room.share.max(room.headroom.max(room.clean_min).min(allowance));
            costs.iter().fold(0, |taken, cost| {
                let fits = taken + cost <= most;
                admitted.push(fits);
                if fits { taken + cost } else { taken }
            })
        });
        drop(state);
        self.note_refused_filters(&admitted, &owner);
        (reserved, admitted)
    }

    /// Reserves for the subscriptions that an operator gives a client: for all of them or for none. `creates_session`:
    /// the client gets a session if it has none.
    pub(crate) fn operator_subscriptions(
        &self,
        client: &Arc<str>,
        subscriptions: &[Subscription],
        creates_session: bool,
    ) -> Result<Reserved, Exhausted> {
        let (user, session_cost) = {
            let state = self.node.state();
            let sessions = state.sessions();
            let is_created = creates_session && sessions.client_id(client).is_none();
            if !is_created && !sessions.has_session(client) {
                // The node of a clean session admits its subscriptions.
                return Ok(None);
            }
            (sessions.user(client).map(Arc::<str>::from), sessions.session_cost(client) as u64)
        };
        let filters: Vec<&str> = subscriptions.iter().map(|subscription| &*subscription.filter).collect();
        let (reserved, admitted) =
            self.persistent_subscriptions(user.as_ref(), client, &filters, session_cost);
        if admitted.contains(&false) { Err(Exhausted) } else { Ok(reserved) }
    }

    fn persistent_subscriptions(
        &self,
        user: Option<&Arc<str>>,
        client: &Arc<str>,
        filters: &[&str],
        session_cost: u64,
    ) -> (Reserved, Vec<bool>) {
        let (state, owner) = (self.node.state(), Owner::of_client(user, client));
        let sessions = state.sessions();
        let cost = |filter: &&str| {
            if sessions.is_subscribed(client, filter) {
                0
            } else {
                persistent_subscription_cost(filter) as u64
            }
        };
        let costs: Vec<u64> = filters.iter().map(cost).collect();
        let mut admitted = Vec::with_capacity(costs.len());
        let reserved = self.reserve(&state, Growth::Session, &owner, |room| {
            // A reservation covers at least three copies of a filter.
            let mut text = sessions.filter_bytes(client) as u64 + room.pending / 3;
            let mut taken = session_cost;
            for (filter, cost) in filters.iter().zip(&costs) {
                let length = filter.len() as u64;
                let fits_session = filter.len() < LONG_FILTER_BYTES || text + length <= room.session_text;
                let fits = *cost > 0 && fits_session && taken + cost <= room.share;
                if fits {
                    (taken, text) = (taken + cost, text + length);
                }
                admitted.push(fits || *cost == 0);
            }
            taken
        });
        drop(state);
        self.note_refused_filters(&admitted, &owner);
        (reserved, admitted)
    }

    /// Reserves for a delayed message, or for a retained one that is new or larger than the one it replaces. `conn`:
    /// `None` for an operator or a flow. The caller reports a refusal with [`Self::note_refused`].
    #[inline]
    pub(crate) fn publish(
        &self,
        state: &State,
        publication: &Publication<'_>,
        conn: Option<&Conn>,
    ) -> Result<Reserved, Refusal> {
        if publication.retain || topic::is_delayed(publication.topic) {
            return self.stored_message(state, publication, conn);
        }
        Ok(None)
    }

    fn stored_message(
        &self,
        state: &State,
        publication: &Publication<'_>,
        conn: Option<&Conn>,
    ) -> Result<Reserved, Refusal> {
        let mut cost = stored_message_cost(publication) as u64;
        if !topic::is_delayed(publication.topic) {
            match state.retained().get(publication.topic) {
                _ if publication.payload.is_empty() => return Ok(None),
                Some(old) if publication.size_bytes() <= old.size_bytes() => return Ok(None),
                Some(old) => cost = cost.saturating_sub(stored_message_cost(&old.borrow()) as u64).max(1),
                None => {}
            }
        }
        let user = conn.and_then(Conn::principal).map(|principal| &principal.name);
        let owner = match tenant::of_topic(final_topic(publication.topic)) {
            Some(tenant) if conn.is_none() => Owner::Tenant(tenant.into()),
            _ => Owner::of_publisher(user, publication.publisher),
        };
        let take = |room: Room| if cost <= room.share { cost } else { 0 };
        let reserved = self.reserve(state, Growth::Message, &owner, take);
        if reserved.is_none() {
            let quota = self.binding_quota(state, &owner);
            return Err(quota.map_or_else(|| RefusalCause::NoMemory.with_owner(owner), Refusal::from));
        }
        Ok(reserved)
    }

    /// Reserves what `take` returns.
    fn reserve(
        &self,
        state: &State,
        growth: Growth,
        owner: &Owner,
        take: impl FnOnce(Room) -> u64,
    ) -> Reserved {
        let index = self.index.read();
        let of_clean = match (owner, growth) {
            (Owner::User(user), _) => index.charged_bytes(user),
            (_, Growth::CleanSubscriptions { of_conn }) => of_conn,
            _ => 0,
        };
        let (local, clean_bytes) = (index.heap_bytes() as u64, index.charged_to_users() as u64);
        let tenant = if let Owner::Tenant(name) = owner { Some(&**name) } else { owner.tenant() };
        let of_tenant = tenant
            .map_or(0, |name| state.tenant_charged_bytes(name) + index.tenant_charged_bytes(name) as u64);
        drop(index);
        let category = if let Growth::Message = growth { Category::Retained } else { Category::Sessions };
        let mut reservation = self.node.memory.reservation(category, owner);

        let mut overdrafts = self.granting.lock();
        let usage = self.node.memory.usage();
        let budget = Budget::new(&usage, state, self.node.me, local);
        overdrafts.observe(&budget, state, clean_bytes);
        let (pending, overdrawn) = (reservation.held_by_owner(), self.overdrawn.held_by_owner());
        let own = (state.charged_bytes(owner) + of_clean) as u64 + pending;
        let of_tenant = of_tenant + reservation.held_by_outermost();
        let user = if let Owner::User(name) = owner { Some(QuotaKey::user(name)) } else { None };
        let usages = [user.zip(Some(own)), tenant.map(QuotaKey::tenant).zip(Some(of_tenant))];
        // Any pending grant from an overdraft may be this owner's.
        let quotas = usages.into_iter().flatten().filter_map(|(key, used)| {
            Some((state.settings().quota(key, Resource::MemoryBytes)?.saturating_sub(used + overdrawn), key))
        });
        // Charges ignore sharing, so they can add up to more than there is.
        let own = own.min(budget.used);
        let held = held_within_tenant(own, of_tenant).min(budget.used);
        let within_budget = share_of(budget.free, held);
        // Client IDs are free, so an anonymous client cannot be told from a flood.
        let overdraft = match user.and(Some(growth)) {
            Some(Growth::Session | Growth::Message) => overdrafts.lasting.room(held, overdrawn),
            Some(Growth::CleanSubscriptions { .. }) => overdrafts.clean.room(held, overdrawn),
            Some(Growth::Other) | None => 0,
        };
        let share = within_budget.max(overdraft.min(usage.free(Class::Connection)));
        let left_to_others = budget.max / LEFT_TO_OTHERS_DIVISOR;
        let committed = (own + left_to_others).max(of_tenant.min(budget.used) + left_to_others / 2);
        let (headroom, node_free) = (share_of(budget.free_with_headroom, held), usage.free_with_overdraft());
        let quota = quotas.min().filter(|(left, _)| *left <= share);
        let bytes = take(Room {
            share: quota.map_or(share, |(left, _)| left),
            quota: quota.map(|(_, key)| key.refusal(Resource::MemoryBytes)),
            headroom: headroom.min(budget.max.saturating_sub(committed)).min(node_free),
            clean_min: (budget.max / CLEAN_MIN_DIVISOR).saturating_sub(local + pending).min(node_free),
            session_text: budget.max / SESSION_DIVISOR,
            pending,
        });
        if within_budget < bytes && bytes <= share {
            reservation = self.overdrawn.sibling();
        }
        reservation.resize(bytes);
        (bytes > 0).then_some(reservation)
    }

    /// The quota that leaves the owner less memory than the budget does.
    fn binding_quota(&self, state: &State, owner: &Owner) -> Option<QuotaRefusal> {
        let mut quota = None;
        self.reserve(state, Growth::Session, owner, |room| {
            quota = room.quota;
            0
        });
        quota
    }

    /// The reason string for a client that was just refused. The state must not be locked.
    pub(crate) fn refusal_reason(&self, conn: &Conn, client_id: &str) -> String {
        let owner = Owner::of_publisher(conn.principal().map(|principal| &principal.name), client_id);
        let quota = self.binding_quota(&self.node.state(), &owner);
        quota.map_or_else(|| NO_MEMORY.to_owned(), |quota| quota.exceeded.to_string())
    }

    fn all_or_nothing(
        &self,
        reserved: Reserved,
        cost: u64,
        owner: &Owner,
        what: &str,
    ) -> Result<Reserved, Exhausted> {
        if reserved.is_some() || cost == 0 {
            return Ok(reserved);
        }
        self.note_refused(1, owner, what);
        Err(Exhausted)
    }

    fn note_refused_filters(&self, admitted: &[bool], owner: &Owner) {
        let count = admitted.iter().filter(|is_admitted| !**is_admitted).count();
        if count > 0 {
            self.note_refused(count as u64, owner, "subscription");
        }
    }

    /// The state must not be locked.
    pub(crate) fn note_refused(&self, count: u64, owner: &Owner, what: &str) {
        let quota = self.binding_quota(&self.node.state(), owner);
        if let Some(quota) = quota {
            return self.quotas.note_refused(&quota, count);
        }
        self.refused.fetch_add(count, Relaxed);
        if let Some(suppressed) = self.warnings.permit() {
            let usage = self.node.memory.usage();
            let least = self.node.state().cluster().state_budget_besides(self.node.me).current;
            tracing::warn!(
                %owner,
                what,
                state_bytes = usage.of_class(Class::State),
                budget_bytes = usage.budget(Class::State).min(least),
                suppressed,
                "low on memory: refusing new state; remove unused sessions or retained messages, or raise \
                 limits.max_memory_bytes on the smallest node"
            );
        }
    }
}
