//! Sessions and a shared subscription with backlogs, against a model that tracks every message.

use std::collections::{BTreeSet, VecDeque};

use mqtt::topic::matches;
use proptest::prelude::*;

use super::store::{messages, restored, session};
use super::*;

const GROUP: &str = "$share/g/a/+";
/// The last two subscribe only to `GROUP`. They share its account, whose index follows those of the other clients.
const CLIENTS: [&str; 5] = ["c0", "c1", "c2", "m0", "m1"];
const SHARED: usize = 3;
const FILTERS: [&str; 4] = ["a/x", "a/+", "#", "b"];
const TOPICS: [&str; 3] = ["a/x", "a/y", "b"];

#[derive(Clone, Copy, Debug)]
struct Setup {
    limits: QueueLimits,
    starts_with_store: bool,
    /// Messages expire, clients start clean, and the disk budget cuts backlogs.
    is_lossy: bool,
}

/// The first field is the index of a client, or of an account.
#[derive(Clone, Debug)]
enum Act {
    Publish {
        client: usize,
        topic: usize,
        qos: usize,
        count: usize,
        expires: bool,
    },
    Subscribe {
        client: usize,
        filter: usize,
        qos: usize,
        no_local: bool,
        id: u32,
        overlap: Overlap,
    },
    Unsubscribe {
        client: usize,
        filter: usize,
    },
    Connect {
        client: usize,
        node: NodeId,
        clean_start: bool,
    },
    Release {
        client: usize,
        is_unsent: bool,
    },
    Consume {
        client: usize,
        max: usize,
    },
    Plan {
        account: usize,
        plan: Plan,
        is_delayed: bool,
    },
    /// A delayed `Advance` reaches the log, perhaps again.
    Arrive(usize),
    Pressure(Pressure),
    Die,
    Sweep,
    Tick,
    Raise,
    Snapshot,
}

#[derive(Clone, Copy, Debug)]
enum Plan {
    Fill(u64),
    Expire,
    Enforce,
    Cut(u64),
}

fn setup() -> impl Strategy<Value = Setup> {
    let limits = prop_oneof![
        2 => Just(QueueLimits::UNLIMITED),
        1 => (1..90u32).prop_map(|messages| QueueLimits { messages, ..QueueLimits::UNLIMITED }),
        1 => (1..900u64).prop_map(|bytes| QueueLimits { bytes, ..QueueLimits::UNLIMITED }),
    ];
    (limits, prop::bool::weighted(0.3), prop::bool::weighted(0.7), any::<bool>()).prop_map(
        |(limits, refuses, has_store, is_lossy)| Setup {
            limits: if refuses { QueueLimits { when_full: WhenFull::Refuse, ..limits } } else { limits },
            starts_with_store: has_store || refuses,
            is_lossy,
        },
    )
}

fn act() -> impl Strategy<Value = Act> {
    use prop::bool::weighted;
    let (client, filter) = (|| 0..CLIENTS.len(), || 0..FILTERS.len());
    let plan = prop_oneof![
        5 => (1..20u64).prop_map(Plan::Fill),
        2 => Just(Plan::Expire),
        1 => Just(Plan::Enforce),
        1 => (0..20u64).prop_map(Plan::Cut),
    ];
    let overlap = prop_oneof![Just(Overlap::PerIdentifier), Just(Overlap::Merged)];
    let count = prop_oneof![3 => 1..4usize, 1 => 30..50usize];
    prop_oneof![
        10 => (client(), 0..TOPICS.len(), 1..3usize, count, weighted(0.3)).prop_map(
            |(client, topic, qos, count, expires)| Act::Publish { client, topic, qos, count, expires }
        ),
        6 => (client(), filter(), 0..3usize, weighted(0.2), 0..3u32, overlap).prop_map(
            |(client, filter, qos, no_local, id, overlap)| Act::Subscribe { client, filter, qos, no_local, id, overlap }
        ),
        2 => (client(), filter()).prop_map(|(client, filter)| Act::Unsubscribe { client, filter }),
        5 => (client(), 1..3u64, weighted(0.1))
            .prop_map(|(client, node, clean_start)| Act::Connect { client, node, clean_start }),
        4 => (client(), any::<bool>()).prop_map(|(client, is_unsent)| Act::Release { client, is_unsent }),
        6 => (client(), 1..40usize).prop_map(|(client, max)| Act::Consume { client, max }),
        9 => (0..=SHARED, plan, weighted(0.3))
            .prop_map(|(account, plan, is_delayed)| Act::Plan { account, plan, is_delayed }),
        3 => (0..3usize).prop_map(Act::Arrive),
        2 => (weighted(0.2), weighted(0.7)).prop_map(|(disk, memory)| Act::Pressure(Pressure { disk, memory, missing: false })),
        1 => Just(Act::Die),
        1 => Just(Act::Sweep),
        2 => Just(Act::Tick),
        1 => Just(Act::Raise),
        1 => Just(Act::Snapshot),
    ]
}

/// The messages of one consumer.
#[derive(Debug, Default)]
struct Account {
    /// Accepted and not delivered: the QoS and the subscription identifiers of each copy of a message.
    owed: BTreeMap<u64, Vec<(QoS, BTreeSet<u32>)>>,
    last_delivered: u64,
    /// Messages that the owner found expired; it reports them itself.
    expired_at_owner: u64,
    /// A backlog that is dropped unread counts a message once for each matching subscription, even with No Local.
    overcount_max: u64,
}

struct Model {
    setup: Setup,
    rig: Rig,
    subs: [BTreeMap<&'static str, Subscription>; CLIENTS.len()],
    accounts: [Account; SHARED + 1],
    delayed: VecDeque<Advance>,
    published: u64,
}

fn consumer(account: usize) -> ConsumerId {
    if account == SHARED { ConsumerId::Group(GROUP.into()) } else { session(CLIENTS[account]) }
}

impl Model {
    fn new(setup: Setup) -> Self {
        let start = if setup.starts_with_store { Rig::with_store } else { Rig::before_store };
        let (subs, accounts, delayed) = Default::default();
        let mut model = Self { setup, rig: start(setup.limits), subs, accounts, delayed, published: 0 };
        for client in 0..CLIENTS.len() {
            model.act(Act::Connect { client, node: 2, clean_start: false });
            model.act(Act::Subscribe {
                client,
                filter: client % 3,
                qos: 2,
                no_local: false,
                id: 0,
                overlap: Overlap::Merged,
            });
        }
        model
    }

    fn owner(&self, client: usize) -> Option<(NodeId, Incarnation)> {
        self.rig.state.sessions().owner(CLIENTS[client]).map(|(node, _, incarnation)| (node, incarnation))
    }

    fn act(&mut self, act: Act) {
        let filter_of = |client, filter: usize| if client >= SHARED { GROUP } else { FILTERS[filter] };
        match act {
            Act::Publish { client, topic, qos, count, expires } => {
                (0..count).for_each(|_| self.publish(CLIENTS[client], TOPICS[topic], qos, expires));
            }
            Act::Subscribe { client, filter, qos, no_local, id, overlap } => {
                let Some((node, incarnation)) = self.owner(client) else { return };
                let (filter, is_member) = (filter_of(client, filter), client >= SHARED);
                let mut sub = sub(filter, qos.max(is_member.into()));
                // A subscription at QoS 0 adds its identifier as of the read, not as of the publish.
                (sub.id, sub.options.no_local) = (if qos == 0 { 0 } else { id }, no_local && !is_member);
                sub.options.flags.set_overlap(overlap);
                self.rig.subscribe(node, CLIENTS[client], incarnation, std::slice::from_ref(&sub));
                self.subs[client].insert(filter, sub);
            }
            Act::Unsubscribe { client, filter } => {
                let filter = filter_of(client, filter);
                let filters = vec![filter.into()];
                self.rig.run(1, Command::UnsubscribeClient { client: CLIENTS[client].into(), filters });
                self.subs[client].remove(filter);
            }
            Act::Connect { client, node, clean_start } => {
                let clean_start = clean_start && self.setup.is_lossy;
                self.rig.claim(node, Claim { clean_start, expiry_s: u32::MAX, ..clean(CLIENTS[client]) });
                self.subs[client].retain(|_, _| !clean_start);
            }
            Act::Release { client, is_unsent } => {
                let Some((node, incarnation)) = self.owner(client) else { return };
                let (client, will, sent) =
                    (CLIENTS[client].into(), WillFate::Discard, is_unsent.then_some(0));
                self.rig.run(node, disconnect(Release { sent, ..Release::new(client, incarnation, will) }));
            }
            Act::Consume { client, max } => _ = self.consume(client, max),
            Act::Plan { account, plan, is_delayed } => match self.plan(&consumer(account), plan) {
                Some(advance) if is_delayed => self.delayed.push_front(advance),
                Some(advance) => self.rig.advance(advance),
                None => {}
            },
            Act::Arrive(age) => self.delayed.get(age).into_iter().for_each(|a| self.rig.advance(a.clone())),
            Act::Pressure(pressure) => _ = self.rig.run(2, Command::Pressure(pressure)),
            Act::Die => {
                self.rig.down(1, 2);
                self.rig.up_with(2, NodeLimits { queue: self.setup.limits, ..NodeLimits::default() });
            }
            Act::Sweep => CLIENTS.iter().for_each(|client| self.rig.sweep(client)),
            Act::Tick => self.rig.tick(1_000),
            Act::Raise => self.rig.raise(FEATURE_LEVEL),
            Act::Snapshot => {
                let now = bytes(&self.rig.state);
                assert!(self.rig.twin.iter().all(|twin| bytes(twin) == now), "replicas diverge");
                let twin = restored(&self.rig.state);
                assert_eq!(twin.counts(), self.rig.state.counts());
                self.rig.twin = Some(twin);
            }
        }
    }

    fn publish(&mut self, publisher: &str, topic: &str, qos: usize, expires: bool) {
        self.published += 1;
        let clock_ms = self.rig.state.cluster().clock_ms();
        let expires_at_ms = if expires && self.setup.is_lossy { clock_ms + 1_500 } else { 0 };
        let message = message(topic, &self.published.to_string(), qos);
        let message = Arc::new(Message { expires_at_ms, ..message }.with_publisher(publisher));
        if self
            .rig
            .run(1, Command::Publish(Publish { or_refuse: true, ..Publish::new(message) }))
            .is_refused()
        {
            let is_disk_full = self.rig.state.cluster().pressure().disk;
            assert!(is_disk_full || self.setup.limits.when_full == WhenFull::Refuse);
            return assert_eq!(self.rig.effects, [], "a publish is refused as a whole");
        }
        for (client, account) in self.accounts.iter_mut().enumerate().take(SHARED) {
            let durable =
                |sub: &&Subscription| sub.options.qos > QoS::AtMostOnce && matches(&sub.filter, topic);
            let all: Vec<_> = self.subs[client].values().filter(durable).collect();
            let wanted = all.iter().filter(|sub| !(sub.options.no_local && CLIENTS[client] == publisher));
            let mut copies = BTreeMap::<u32, (QoS, BTreeSet<u32>)>::new();
            for sub in wanted {
                let (effective, ids) = copies.entry(sub.options.copy_key(sub.id)).or_default();
                *effective = sub.options.qos.min(QOS[qos]).max(*effective);
                ids.extend((sub.id != 0).then_some(sub.id));
            }
            account.overcount_max += (all.len() - copies.len()) as u64;
            account.owed.insert(self.published, copies.into_values().collect());
        }
        if matches("a/+", topic) && self.subs[SHARED..].iter().any(|subs| !subs.is_empty()) {
            self.accounts[SHARED].owed.insert(self.published, vec![(QOS[qos], BTreeSet::new())]);
        }
    }

    fn consume(&mut self, client: usize, max: usize) -> bool {
        let Some(_) = self.owner(client) else { return false };
        let (page, account) =
            (self.rig.consume(CLIENTS[client], max), &mut self.accounts[client.min(SHARED)]);
        account.expired_at_owner += page.expired.len() as u64;
        for item in &page.items {
            let number: u64 = text(&item.message).parse().expect("a number");
            let got = (item.qos, item.subscription_ids.iter().copied().collect());
            let owed = account.owed.entry(number).or_default();
            let at = owed.iter().position(|copy| client >= SHARED || *copy == got);
            owed.remove(at.unwrap_or_else(|| panic!("{number} came as {got:?}, but {owed:?} is owed")));
            if client < SHARED {
                assert!(number >= account.last_delivered, "{number} follows {}", account.last_delivered);
                account.last_delivered = number;
            }
        }
        !page.items.is_empty() || !page.expired.is_empty()
    }

    fn plan(&self, consumer: &ConsumerId, plan: Plan) -> Option<Advance> {
        let (mut backlog, mut evictor) = (self.rig.state.backlog(consumer)?, Evictor::new(&self.rig.records));
        let may_drop = self.setup.limits.when_full == WhenFull::DropOldest;
        let planned = match plan {
            Plan::Fill(max) => return self.rig.next_page(consumer, messages(max)),
            Plan::Expire => evictor.skip_expired(&mut backlog),
            Plan::Enforce if may_drop => Ok(evictor.enforce(&mut backlog, &self.setup.limits)),
            Plan::Cut(keep) if may_drop && self.setup.is_lossy => {
                evictor.evict_to(&mut backlog, messages(keep))
            }
            Plan::Enforce | Plan::Cut(_) => return None,
        };
        planned.expect("needed records").then(|| backlog.into_advance())
    }

    /// Connects all clients, and delivers all that is left.
    fn drain(&mut self) {
        (0..CLIENTS.len()).for_each(|client| self.act(Act::Connect { client, node: 1, clean_start: false }));
        let consumers = CLIENTS.map(session).into_iter().chain([consumer(SHARED)]);
        for _ in 0..1_000 {
            let filled = consumers.clone().filter(|consumer| self.rig.fill(consumer)).count();
            if filled + (0..CLIENTS.len()).filter(|client| self.consume(*client, usize::MAX)).count() == 0 {
                return;
            }
        }
        panic!("the backlogs do not drain");
    }

    fn check_accounts(&self) {
        let account_of = |dropped: &Dropped| {
            (0..SHARED).find(|account| consumer(*account) == dropped.consumer).unwrap_or(SHARED)
        };
        let Setup { limits, is_lossy, .. } = self.setup;
        let may_evict = limits.when_full == WhenFull::DropOldest && (is_lossy || limits.size() != Size::MAX);
        assert!(may_evict || self.rig.dropped_for(DropReason::QueueFull) == 0);
        for (index, account) in self.accounts.iter().enumerate() {
            let drops: Vec<_> =
                self.rig.dropped.iter().filter(|dropped| account_of(dropped) == index).collect();
            let reported = drops.iter().map(|dropped| dropped.count).sum::<u64>() + account.expired_at_owner;
            let is_exact = drops.iter().all(|dropped| dropped.reason == DropReason::MessageExpired);
            let lost = account.owed.values().map(Vec::len).sum::<usize>() as u64;
            // Copies that are dropped together from the store count as one.
            let messages = account.owed.values().filter(|copies| !copies.is_empty()).count() as u64;
            let allowed = messages..=lost + if is_exact { 0 } else { account.overcount_max };
            assert!(
                allowed.contains(&reported),
                "account {index}: {lost} lost, {reported} reported: {drops:?}"
            );
            assert!(lost == 0 || is_lossy || may_evict || index == SHARED, "{account:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        max_shrink_time: 10_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]
    #[test]
    fn every_message_is_delivered_once_and_in_order_or_reported(
        setup in setup(),
        acts in prop::collection::vec(act(), 1..150),
    ) {
        let mut model = Model::new(setup);
        for act in acts {
            model.act(act);
            model.rig.collect();
        }
        model.drain();
        model.check_accounts();
        model.act(Act::Snapshot);
        model.rig.collect();
        let Rig { state, records, .. } = &model.rig;
        prop_assert_eq!((records.by_address.len(), state.queues.feeds.all().len()), (0, 0));
        prop_assert_eq!(state.routing.shared.waiting(&state.queues.feeds), 0);
    }
}
