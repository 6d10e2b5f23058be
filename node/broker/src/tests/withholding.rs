//! A mistyped rule delays the messages of a group's subscription, and loses none.

use std::time::Duration;

use auth::{Access, Chain, Rules};
use mqtt::Tenant;
use state::{Change, ClientInfo, FEATURE_LEVEL, TenantConfig};
use tokio::sync::watch;

use super::bench::state_of;
use super::reading::Believing;
use super::*;

/// A truck whose group subscribes it to `commands` and `news`.
struct Fleet {
    bench: Bench,
    tenant: Option<Tenant>,
    publisher: Client,
    truck: Option<Client>,
    published: [u32; 2],
    received: [Vec<u32>; 2],
    _stop: watch::Sender<bool>,
}

const TOPICS: [&str; 2] = ["commands", "news"];
const COMMANDS: usize = 0;
const NEWS: usize = 1;

fn connect_as(name: &str, session_expiry_s: u32) -> Connect<'_> {
    Connect {
        client_id: name,
        username: Some(name),
        clean_start: false,
        session_expiry_s,
        receive_maximum: 100,
        ..Connect::new(Version::V5)
    }
}

impl Fleet {
    async fn start(tenant: Option<&str>, level: u32) -> Self {
        let tenant: Option<Tenant> = tenant.map(|name| name.parse().expect("a tenant"));
        let mut bench = Bench::of_release(1, level).await;
        let chain = Chain::new(vec![Box::new(Believing(tenant.clone()))]);
        bench.set_access(A, Access::new(true).with_authenticators(chain));
        if let Some(tenant) = tenant.clone() {
            let config = TenantConfig::default();
            bench.propose(A, Command::Settings(Change::SetTenant { tenant, config }));
        }
        let rules = Rules(["allow any #".parse().expect("a rule")].into());
        bench.outcome(A, Command::Settings(Change::SetRules { rules, expected: None })).await;
        let (stop, stopped) = watch::channel(false);
        bench.broker(A).spawn_tasks(|| None, &stopped);
        let publisher = bench.connected(A, &connect_as("backend", 0)).await;
        let mut fleet = Self {
            bench,
            tenant,
            publisher,
            truck: None,
            published: [0; 2],
            received: Default::default(),
            _stop: stop,
        };
        let group = fleet.global("trucks");
        let subscriptions = TOPICS.map(|topic| topic.parse().expect("a subscription")).into();
        fleet.change(Change::SetGroup { name: group.clone(), subscriptions }).await;
        let add = vec![fleet.global("truck")];
        fleet.change(Change::SetMembers { group, add, remove: Vec::new() }).await;
        fleet.reconnect().await;
        fleet
    }

    fn global(&self, name: &str) -> Arc<str> {
        self.tenant.as_ref().map_or_else(|| name.into(), |tenant| tenant.qualify(name).into())
    }

    async fn change(&mut self, change: Change) {
        self.bench.propose(A, Command::Settings(change));
        self.bench.settle().await;
    }

    /// Sets the tenant's own rules if there is a tenant, and otherwise the cluster's.
    async fn allow(&mut self, filter: &str) {
        let lines =
            ["allow publish #".to_owned(), format!("allow subscribe news {filter}"), "deny any #".to_owned()];
        let rules = Rules(lines.iter().map(|line| line.parse().expect("a rule")).collect());
        let change = match self.tenant.clone() {
            Some(tenant) => Change::SetTenantRules { tenant, rules, expected: None },
            None => Change::SetRules { rules, expected: None },
        };
        self.change(change).await;
    }

    fn publish(&mut self, topic: usize, count: u32) {
        for _ in 0..count {
            self.publisher.publish(TOPICS[topic], &self.published[topic].to_string(), Q1);
            self.published[topic] += 1;
        }
    }

    async fn disconnect(&mut self) {
        self.quiesce().await;
        if let Some(mut truck) = self.truck.take() {
            truck.lose();
        }
        self.bench.settle().await;
    }

    async fn reconnect(&mut self) {
        self.disconnect().await;
        self.truck = Some(self.bench.dial(A, &connect_as("truck", u32::MAX)));
        self.quiesce().await;
    }

    /// Has the truck read and acknowledge until nothing happens any more.
    async fn quiesce(&mut self) {
        let mut idle_rounds = 0;
        while idle_rounds < 2 {
            let before = self.bench.last();
            self.bench.settle().await;
            tokio::time::sleep(Duration::from_millis(60)).await;
            self.publisher.take();
            let packets = self.truck.as_mut().map(Client::take).unwrap_or_default();
            for packet in &packets {
                let words: Vec<&str> = packet.split(' ').collect();
                let ["PUBLISH", topic, payload, .., id] = words[..] else { continue };
                self.received[usize::from(topic == TOPICS[NEWS])].push(payload.parse().expect("a number"));
                let [high, low] = id.parse::<u16>().expect("a packet ID").to_be_bytes();
                self.truck.as_mut().expect("connected").send(&[0x40, 2, high, low]);
            }
            self.bench.broker(A).queues.flush_progress();
            let is_idle =
                packets.is_empty() && self.bench.last() == before && self.bench.waiting(A).is_empty();
            idle_rounds = if is_idle { idle_rounds + 1 } else { 0 };
        }
    }

    fn has_all_in_order(&self, topic: usize) -> bool {
        self.received[topic].iter().copied().eq(0..self.published[topic])
    }

    /// Reads the session from a snapshot, which has to preserve what is withheld.
    fn session(&self) -> ClientInfo {
        state_of(&self.bench.snapshot(A)).sessions().client(&self.global("truck")).expect("a session")
    }
}

#[tokio::test(start_paused = true)]
async fn any_sequence_of_typos_and_visits_delivers_everything_once_and_in_order() {
    for seed in 1..=6_u64 {
        let mut fleet = Fleet::start((seed % 2 == 0).then_some("acme"), FEATURE_LEVEL).await;
        let mut random = seed;
        // While the rule is wrong: how many commands had arrived before.
        let mut denied_at = None;
        for step in 0..40 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            match (random >> 33) % 7 {
                0 => fleet.disconnect().await,
                1 => fleet.reconnect().await,
                2 => {
                    fleet.quiesce().await;
                    fleet.allow(&format!("comands{step}")).await;
                    denied_at.get_or_insert(fleet.received[COMMANDS].len());
                }
                3 => {
                    fleet.allow("commands").await;
                    denied_at = None;
                    // It races with the readmission.
                    fleet.publish(COMMANDS, 1);
                }
                4 => fleet.publish(NEWS, 2),
                _ => fleet.publish(COMMANDS, 3),
            }
            fleet.quiesce().await;
            let commands = fleet.received[COMMANDS].len();
            assert!(denied_at.is_none_or(|count| count == commands), "seed {seed}, step {step}: not denied");
            if fleet.truck.is_some() {
                assert!(fleet.has_all_in_order(NEWS), "seed {seed}, step {step}: {:?}", fleet.received);
                let missing = u64::from(fleet.published[COMMANDS]) - commands as u64;
                assert_eq!(fleet.session().withheld, missing, "seed {seed}, step {step}");
            }
        }
        fleet.allow("commands").await;
        fleet.reconnect().await;
        assert!(fleet.has_all_in_order(COMMANDS), "seed {seed}: {:?}", fleet.received);
        assert_eq!(fleet.session().queued, 0, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_withheld_backlog_larger_than_the_window_blocks_nothing() {
    let mut fleet = Fleet::start(None, FEATURE_LEVEL).await;
    fleet.disconnect().await;
    for _ in 0..30 {
        fleet.publish(COMMANDS, 50);
        fleet.bench.settle().await;
    }
    fleet.publish(NEWS, 1);
    fleet.allow("comands").await;
    fleet.reconnect().await;
    assert_eq!(fleet.received, [vec![], vec![0]]);

    fleet.reconnect().await;
    let is_readmit = |command: &Command| matches!(command, Command::Readmit { .. });
    assert!(!fleet.bench.commands().any(is_readmit), "under the same ACL, a reconnect reads nothing again");

    fleet.allow("commands").await;
    fleet.quiesce().await;
    assert!(fleet.has_all_in_order(COMMANDS), "{:?}", fleet.received);
}

#[tokio::test(start_paused = true)]
async fn a_typo_beside_a_group_rule_keeps_the_subscription() {
    let mut fleet = Fleet::start(None, FEATURE_LEVEL).await;
    // As a member of a group named "commands", the truck would be allowed.
    fleet.allow("${group}").await;
    fleet.reconnect().await;
    fleet.allow("commands").await;
    fleet.publish(COMMANDS, 1);
    fleet.quiesce().await;
    assert_eq!(fleet.received[COMMANDS], [0]);
}

#[tokio::test(start_paused = true)]
async fn a_denied_qos_2_redelivery_keeps_its_packet_id() {
    let mut fleet = Fleet::start(None, FEATURE_LEVEL).await;
    fleet.disconnect().await;
    let subscriptions = ["commands qos=2".parse().expect("a subscription")].into();
    fleet.change(Change::SetGroup { name: "trucks".into(), subscriptions }).await;
    fleet.publisher.publish("commands", "0", Q2);
    let mut visits = Vec::new();
    for filter in ["commands", "comands", "commands"] {
        fleet.allow(filter).await;
        let mut truck = fleet.bench.dial(A, &connect_as("truck", u32::MAX));
        let mut packets = Vec::new();
        for _ in 0..2 {
            fleet.quiesce().await;
            packets.extend(truck.take().into_iter().filter(|packet| packet.starts_with("PUB")));
        }
        truck.lose();
        visits.push(packets);
    }
    assert_eq!(visits, [vec!["PUBLISH commands 0 q2 id 1"], vec![], vec!["PUBLISH commands 0 q2 id 1 dup"]]);
}
