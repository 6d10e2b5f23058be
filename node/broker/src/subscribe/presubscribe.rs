//! Subscriptions that the server makes for its clients: when they connect, and when an operator says so. The
//! client sees nothing of them on the wire.
//!
//! CONNACK waits in the outbox until they are live, like SUBACK: a message that is published after a client has
//! its CONNACK reaches it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use auth::{SubscriptionTemplate, TemplateValues};
use mqtt::{ReasonCode, SubOptions};
use parking_lot::Mutex;
use session::{Conn, SubscribeItem};
use state::{Command, Maker, Outcome, Start, StoredOptions, Subscription, Unchanged, is_source};

use super::pacing::PendingChange;
use super::quota::QUOTA_EXCEEDED;
use super::{Subscriptions, take_batch};
use crate::access::Acl;
use crate::access::delivery::FormerGroups;
use crate::access::log_in::LogInPolicy;
use crate::admission::Reserved;
use crate::log::ChangeFailed;
use crate::node::LocalNode;
use crate::observe::Observers;

/// Clients that get their subscriptions in one task.
const PRESUBSCRIBED_AT_ONCE: usize = 16;

/// What is called when all subscriptions are live.
type Done = Box<dyn FnOnce() + Send>;

/// Makes subscriptions on behalf of clients.
pub struct Presubscriptions {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    observers: Arc<Observers>,
    log_ins: Arc<LogInPolicy>,
    subscriptions: Arc<Subscriptions>,
    /// What every client is subscribed to when it connects.
    templates: ArcSwap<Vec<SubscriptionTemplate>>,
    /// Clients that have just connected and wait for their subscriptions.
    pending: Mutex<Vec<Arc<Conn>>>,
    /// The IDs of the connections that wait for a turn to get the subscriptions of their groups. One turn covers all changes.
    joining: Mutex<HashSet<u64>>,
}

impl Presubscriptions {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        acl: &Arc<Acl>,
        observers: &Arc<Observers>,
        log_ins: &Arc<LogInPolicy>,
        subscriptions: &Arc<Subscriptions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            observers: observers.clone(),
            log_ins: log_ins.clone(),
            subscriptions: subscriptions.clone(),
            templates: ArcSwap::default(),
            pending: Mutex::default(),
            joining: Mutex::default(),
        })
    }

    /// Replaces the subscriptions that every client gets when it connects.
    pub fn set_templates(&self, templates: Vec<SubscriptionTemplate>) {
        self.templates.store(Arc::new(templates));
    }

    /// Whether the server may have to change the subscriptions of a client that connects. Otherwise CONNACK waits for
    /// nothing.
    pub(crate) fn is_presubscribed(&self, conn: &Conn, client: &str, resumes: bool) -> bool {
        let principal = conn.principal();
        !self.templates.load().is_empty()
            || principal.is_some_and(|principal| !principal.subscriptions.is_empty())
            || principal.is_some_and(|principal| self.node.state().cluster().has_groups(&principal.name))
            || (resumes && self.acl.has_group_rules(conn))
            || self.has_server_made_subscriptions(client)
    }

    /// Whether a session has subscriptions that are checked again at CONNECT. A prepared session may, although it is not
    /// resumed.
    fn has_server_made_subscriptions(&self, client: &str) -> bool {
        let (_, made) = self
            .node
            .state()
            .sessions()
            .subscriptions_due(client, Vec::new(), |maker| maker != Maker::Client);
        !made.is_empty()
    }

    /// Resumes a persistent session's subscriptions to `$SYS`, streams and work queues on its new connection.
    pub(crate) fn resume(&self, conn: &Arc<Conn>) {
        self.subscriptions.sources.resume(conn);
        self.subscriptions.queues.suspensions.resume(conn);
        let subscriptions = self.node.state().sessions().server_subscriptions(conn.client());
        for Subscription { filter, options, id } in subscriptions {
            // The ACL is applied to each value.
            self.subscriptions.sys.join(conn, &filter, options.into(), id, false);
        }
    }

    /// Has a client that has just connected get its subscriptions, and then its CONNACK, as a task: the log must not wait
    /// while very many clients get theirs.
    pub(crate) fn presubscribe_soon(self: &Arc<Self>, conn: &Arc<Conn>) {
        let mut waiting = self.pending.lock();
        waiting.push(conn.clone());
        if waiting.len() == 1 {
            drop(waiting);
            self.presubscribe_some();
        }
    }

    fn presubscribe_some(self: &Arc<Self>) {
        let this = self.clone();
        self.node.spawn(move || {
            let mut waiting = this.pending.lock();
            let count = waiting.len().min(PRESUBSCRIBED_AT_ONCE);
            let some: Vec<_> = waiting.drain(..count).collect();
            let has_more = !waiting.is_empty();
            drop(waiting);
            if has_more {
                this.presubscribe_some();
            }
            for conn in some {
                let held = conn.clone();
                this.presubscribe(&conn, Box::new(move || held.handshake().release_output()));
            }
        });
    }

    /// Gives a client that has just connected the subscriptions that it should have, and takes away what the server
    /// made earlier and no source names any more. If nothing differs, nothing goes through the log.
    pub(crate) fn presubscribe(self: &Arc<Self>, conn: &Arc<Conn>, done: Done) {
        let wanted = self.configured(conn);
        let change = PendingChange::of_client(&self.node, conn, wanted.iter().map(|s| &*s.filter));
        if let Some(turn) = change.try_turn() {
            return turn.run(|| self.presubscribe_to(conn, wanted, done));
        }
        let this = self.clone();
        let conn = conn.clone();
        // Its groups may change while it waits.
        change.run(move || this.presubscribe_to(&conn, this.configured(&conn), done));
    }

    fn presubscribe_to(&self, conn: &Arc<Conn>, wanted: Vec<Subscription>, done: Done) {
        let (wanted, denied) = self.permitted_of(conn, wanted);
        if !conn.is_persistent() {
            return self.subscriptions.change(conn, wanted, Vec::new(), done);
        }
        let (add, obsolete) =
            self.node.state().sessions().subscriptions_due(conn.client(), wanted, Maker::is_renewed);
        // A reader or a worker that is denied now keeps its place.
        let obsolete = obsolete.into_iter().filter(|filter| !denied.contains(filter)).collect();
        let remove = self.filters_to_remove(conn, obsolete, FormerGroups::Existing);
        self.subscriptions.change(conn, add, remove, done);
    }

    /// Carries out what an operator changed about a clean session of this node.
    pub(crate) fn presubscribe_clean(
        self: &Arc<Self>,
        conn: Arc<Conn>,
        add: Vec<Subscription>,
        remove: Vec<Box<str>>,
    ) {
        let this = self.clone();
        // `apply` must not wait for it.
        self.node.spawn(move || {
            let node = this.node.clone();
            PendingChange::of_client(&node, &conn, add.iter().map(|s| &*s.filter)).run(move || {
                let (add, _) = this.permitted_of(&conn, add);
                this.subscriptions.change(&conn, add, remove, Box::new(|| {}));
            });
        });
    }

    /// Gives a clean session of this node the subscriptions of its user's groups, and takes away what it had from them.
    /// The log has done that for a persistent one. Both lose what only a membership allowed.
    pub(crate) fn follow_groups(self: &Arc<Self>, conn: Arc<Conn>) {
        let this = self.clone();
        self.node.spawn(move || {
            if conn.is_persistent() {
                let remove = this.filters_to_remove(&conn, Vec::new(), FormerGroups::Any);
                return this.subscriptions.change(&conn, Vec::new(), remove, Box::new(|| {}));
            }
            let add = this.leave_groups(&conn);
            let change = PendingChange::of_client(&this.node, &conn, add.iter().map(|s| &*s.filter));
            if add.is_empty() {
                return;
            }
            if let Some(turn) = change.try_turn() {
                return turn.run(|| this.subscriptions.change(&conn, add, Vec::new(), Box::new(|| {})));
            }
            if this.joining.lock().insert(conn.id()) {
                let this = this.clone();
                change.run(move || {
                    this.joining.lock().remove(&conn.id());
                    this.subscriptions.change(&conn, this.leave_groups(&conn), Vec::new(), Box::new(|| {}));
                });
            }
        });
    }

    /// Removes what a clean session may no longer have, which must not wait for a turn. Returns what it lacks of its groups.
    fn leave_groups(&self, conn: &Arc<Conn>) -> Vec<Subscription> {
        let (mut add, denied) = self.permitted_of(conn, self.group_subscriptions(conn));
        let present: Vec<Subscription> = self.subscriptions.clean_subscriptions(conn.clone(), "").collect();
        // A member of many groups has thousands of both.
        let wanted = filters_of(&add);
        let subscribed = filters_of(&present);
        let of_groups = present.iter().filter(|known| known.options.flags.maker() == Maker::Group);
        let left =
            of_groups.filter(|known| !wanted.contains(&*known.filter) && !denied.contains(&known.filter));
        let remove =
            self.filters_to_remove(conn, left.map(|known| known.filter.clone()).collect(), FormerGroups::Any);
        add.retain(|wanted| !subscribed.contains(&*wanted.filter));
        self.subscriptions.change(conn, Vec::new(), remove, Box::new(|| {}));
        add
    }

    /// The `obsolete` filters, and those that only a membership allowed.
    fn filters_to_remove(
        &self,
        conn: &Arc<Conn>,
        obsolete: Vec<Box<str>>,
        former: FormerGroups,
    ) -> Vec<Box<str>> {
        let mut remove = self.acl.read_access(conn).ended_filters(former, || match conn.is_persistent() {
            true => self.node.state().sessions().subscriptions(conn.client()),
            false => self.subscriptions.clean_subscriptions(conn.clone(), "").collect(),
        });
        remove.extend(obsolete);
        remove.into_iter().collect()
    }

    fn group_subscriptions(&self, conn: &Conn) -> Vec<Subscription> {
        let Some(principal) = conn.principal() else { return Vec::new() };
        let mut skipped: Vec<(Box<str>, String)> = Vec::new();
        let found = {
            let state = self.node.state();
            let login = state.sessions().login(conn.client()).unwrap_or_default();
            state.cluster().group_subscriptions(
                &principal.name,
                conn.client(),
                &login.device,
                |template, why| {
                    skipped.push((template.filter().into(), why));
                },
            )
        };
        skipped.iter().for_each(|(filter, why)| self.note_skipped(conn, filter, why));
        found
    }

    /// What the configuration, the client's authentication and its user's groups name for it, each filter once.
    fn configured(&self, conn: &Conn) -> Vec<Subscription> {
        let principal = conn.principal();
        // The log knows the devices of users only.
        let device = self.log_ins.device_of(conn, conn.client());
        let values = TemplateValues {
            client_id: conn.client(),
            username: principal.map(|principal| &*principal.name),
            device: Some(&device),
            common_name: principal.and_then(|principal| principal.common_name.as_deref()),
            claims: principal.map_or(&[], |principal| &principal.claims),
            tenant: conn.tenant(),
            ..TemplateValues::default()
        };
        let of_all = self.templates.load();
        let own = principal.into_iter().flat_map(|principal| principal.subscriptions.iter());
        let mut wanted: Vec<Subscription> = Vec::new();
        for template in of_all.iter().chain(own) {
            match template.fill(&values) {
                Ok(filter) if wanted.iter().any(|known| known.filter == filter) => {}
                Ok(filter) => {
                    wanted.push(Subscription {
                        filter,
                        options: StoredOptions::new(template.options, Maker::Connect),
                        id: 0,
                    });
                }
                Err(why) => self.note_skipped(conn, template.filter(), &why.to_string()),
            }
        }
        // Those of groups differ from each other, and may be many.
        let named = wanted.len();
        for of_group in self.group_subscriptions(conn) {
            if !wanted[..named].iter().any(|known| known.filter == of_group.filter) {
                wanted.push(of_group);
            }
        }
        wanted
    }

    /// The subscriptions to make, and the filters of the streams and work queues that the rules deny.
    ///
    /// Other denied subscriptions are made, and their messages withheld: the client is not told of a refusal, so it could not
    /// make up for a mistyped rule.
    fn permitted_of(
        &self,
        conn: &Conn,
        mut wanted: Vec<Subscription>,
    ) -> (Vec<Subscription>, BTreeSet<Box<str>>) {
        for Subscription { filter, options, .. } in &mut wanted {
            self.subscriptions.sources.resolve(filter, options);
        }
        let (codes, reason) = self.subscriptions.authorize(conn, &items(&wanted));
        let mut denied = BTreeSet::new();
        let judged = wanted.into_iter().zip(codes);
        let admitted = judged.filter_map(|(mut subscription, code)| {
            match code {
                // It is counted and logged like a SUBSCRIBE.
                ReasonCode::NotAuthorized if is_source(&subscription.filter) => {
                    denied.insert(subscription.filter.clone());
                }
                ReasonCode::NotAuthorized => {
                    // Those of a clean session would be sent without being judged.
                    if !conn.is_persistent() {
                        subscription.options.flags.skip_retained();
                    }
                    return Some(subscription);
                }
                ReasonCode::QuotaExceeded => {
                    self.note_skipped(conn, &subscription.filter, "too many subscriptions");
                }
                code if code.is_error() => {
                    let why = reason.as_deref().unwrap_or("too long, or too many levels");
                    self.note_skipped(conn, &subscription.filter, why);
                }
                _ => {}
            }
            (!code.is_error()).then_some(subscription)
        });
        let admitted = admitted.collect();
        (admitted, denied)
    }

    fn note_skipped(&self, conn: &Conn, filter: &str, why: &str) {
        self.observers.audit_refusal(conn, "presubscribe", filter, &why);
    }

    /// What [`Self::subscribe_client`] needs for a valid filter: `$queue/FILTER` may be a shared subscription.
    ///
    /// # Errors
    /// Why it could never deliver.
    pub fn resolve(
        &self,
        mut filter: Box<str>,
        requested: SubOptions,
    ) -> Result<(Box<str>, StoredOptions), String> {
        let sources = &self.subscriptions.sources;
        let mut options = StoredOptions::from(requested);
        sources.resolve(&mut filter, &mut options);
        let item = SubscribeItem { filter: &filter, options, stream_offset: None };
        sources.check(&item).map_err(|refusal| refusal.text)?;
        Ok((filter, options))
    }

    /// Subscribes a client of any node, connected or not. When it returns, every live node has applied it. Returns what
    /// became of each subscription; `None`: the client has a clean session, and its node makes them now.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn subscribe_client(
        &self,
        client: &str,
        subscriptions: &[(Box<str>, StoredOptions)],
        expiry_s: Option<u32>,
    ) -> Result<Option<Vec<state::Added>>, ChangeFailed> {
        let by_operator = |(filter, options): &(Box<str>, StoredOptions)| {
            let mut options = *options;
            options.flags.set_maker(Maker::Operator);
            Subscription { filter: filter.clone(), options, id: 0 }
        };
        let subscriptions: Vec<_> = subscriptions.iter().map(by_operator).collect();
        let client: Arc<str> = client.into();
        let creates_session = expiry_s.is_some_and(|expiry_s| expiry_s > 0);
        let reserved =
            self.subscriptions.admission.operator_subscriptions(&client, &subscriptions, creates_session);
        let _reserved = reserved.map_err(|_| Unchanged::NoMemory)?;
        let command = Command::SubscribeClient { client, subscriptions, expiry_s };
        Ok(match self.node.log.change(command).await? {
            Outcome::Subscribed { added } => Some(added),
            _ => None,
        })
    }

    /// Removes subscriptions of a client, as [`Self::subscribe_client`] adds them. Returns which existed.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn unsubscribe_client(
        &self,
        client: &str,
        filters: Vec<Box<str>>,
    ) -> Result<Option<Vec<bool>>, ChangeFailed> {
        let command = Command::UnsubscribeClient { client: client.into(), filters };
        Ok(match self.node.log.change(command).await? {
            Outcome::Unsubscribed { existed } => Some(existed),
            _ => None,
        })
    }
}

impl Subscriptions {
    /// Removes and adds subscriptions of a connected client, in batches. `done` is called when the new ones are live;
    /// never, if the connection ends first.
    fn change(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        mut add: Vec<Subscription>,
        mut remove: Vec<Box<str>>,
        done: Done,
    ) {
        if add.is_empty() && remove.is_empty() {
            return done();
        }
        let (this, owned_conn) = (self.clone(), conn.clone());
        if !conn.is_persistent() {
            let batch = take_batch(&mut remove);
            if !batch.is_empty() {
                self.unsubscribe_clean(conn, batch);
            }
            let (batch, reserved) = self.take_admitted(conn, &mut add);
            let rest: Done = match add.is_empty() && remove.is_empty() {
                true => done,
                false => Box::new(move || {
                    let node = this.node.clone();
                    this.node.clone().spawn(move || {
                        PendingChange::of_client(&node, &owned_conn, add.iter().map(|s| &*s.filter))
                            .run(move || this.change(&owned_conn, add, remove, done));
                    });
                }),
            };
            self.attach_clean(conn, &items(&batch), 0, Start::default());
            let next = move || {
                drop(reserved);
                rest();
            };
            return self.subscribe_clean(conn, 0, &items(&batch), Box::new(next));
        }
        if !remove.is_empty() {
            let batch = take_batch(&mut remove);
            batch.iter().for_each(|filter| self.sys.leave(conn, filter));
            let next = move |_| this.change(&owned_conn, add, remove, done);
            return self.unsubscribe_persistent(conn, batch, Box::new(next));
        }
        let (batch, reserved) = self.take_admitted(conn, &mut add);
        let next = move |index, _| {
            drop(reserved);
            if !add.is_empty() {
                return this.change(&owned_conn, add, Vec::new(), done);
            }
            this.node.log.when_applied_everywhere(index, move |epoch_is_current| {
                if epoch_is_current {
                    done();
                }
            });
        };
        self.subscribe_persistent(conn, batch, None, Box::new(next));
    }

    /// Takes the first batch out of `all`, without the subscriptions for which there is no memory.
    fn take_admitted(&self, conn: &Arc<Conn>, all: &mut Vec<Subscription>) -> (Vec<Subscription>, Reserved) {
        let mut batch = take_batch(all);
        let filters: Vec<&str> = batch.iter().map(|subscription| &*subscription.filter).collect();
        let (reserved, admitted) = self.admission.subscriptions(conn, &filters);
        let mut admitted = admitted.into_iter();
        for skipped in batch.extract_if(.., |_| admitted.next() == Some(false)) {
            let why = self.admission.refusal_reason(conn, conn.client());
            self.observers.audit_refusal(conn, "presubscribe", &skipped.filter, &why);
        }
        for skipped in batch.extract_if(.., |wanted| !self.quota.try_charge(conn, &wanted.filter)) {
            self.observers.audit_refusal(conn, "presubscribe", &skipped.filter, &QUOTA_EXCEEDED);
        }
        if let Some((refused, quota)) = self.count_new(conn, batch.iter().map(|wanted| &*wanted.filter)) {
            let refused: HashSet<Box<str>> = refused.into_iter().map(Box::from).collect();
            for skipped in batch.extract_if(.., |wanted| refused.contains(&wanted.filter)) {
                self.observers.audit_refusal(conn, "presubscribe", &skipped.filter, &quota);
            }
        }
        (batch, reserved)
    }
}

fn filters_of(subscriptions: &[Subscription]) -> HashSet<&str> {
    subscriptions.iter().map(|subscription| &*subscription.filter).collect()
}

fn items(subscriptions: &[Subscription]) -> Vec<SubscribeItem<'_>> {
    subscriptions
        .iter()
        .map(|s| SubscribeItem { filter: &s.filter, options: s.options, stream_offset: None })
        .collect()
}
