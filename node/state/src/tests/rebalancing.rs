//! Rebalancing, against models of load balancers.

use super::*;

const OPTIONS: RebalanceOptions = RebalanceOptions { rate_per_s: 100, tolerance_percent: 5, timeout_s: 600 };

struct Fleet {
    rig: Rig,
    clients: BTreeMap<NodeId, Vec<(String, Incarnation)>>,
}

fn up(rig: &mut Rig, node: NodeId, connections_max: u32) {
    rig.up_as(node, NodeInfo { connections_max, ..NodeInfo::default() });
}

impl Fleet {
    /// Nodes 1, 2, … with this many clients each, and a rebalance that has just started.
    fn start(counts: &[usize]) -> Self {
        let mut fleet = Self { rig: Rig::default(), clients: BTreeMap::new() };
        (1..=counts.len() as NodeId).for_each(|node| up(&mut fleet.rig, node, 10_000));
        for (node, count) in (1..).zip(counts) {
            (0..*count).for_each(|i| fleet.connect(node, format!("{node}/{i}")));
        }
        fleet.command(1, RebalanceCommand::Start(OPTIONS));
        fleet
    }

    fn connect(&mut self, node: NodeId, client: String) {
        let (incarnation, _) = self.rig.claim(node, clean(&client));
        self.clients.entry(node).or_default().push((client, incarnation));
    }

    fn command(&mut self, node: NodeId, command: RebalanceCommand) {
        assert_eq!(self.rig.run(node, Command::Rebalance(command)), Outcome::Ok);
    }

    fn rebalance(&self) -> &Rebalance {
        self.rig.state.cluster().rebalance().expect("started")
    }

    fn end(&self) -> Option<RebalanceEnd> {
        self.rebalance().end.map(|(why, _)| why)
    }

    fn orders(&self) -> Vec<(NodeId, ShedOrder)> {
        let order = |node: &NodeId| Some((*node, self.rebalance().order_for(*node, self.rig.epoch(*node))?));
        self.clients.keys().filter_map(order).collect()
    }

    /// Carries out orders until the end. `balancer` maps a client's old node to its new one, if it reconnects.
    fn run(&mut self, mut balancer: impl FnMut(NodeId) -> Option<NodeId>) -> RebalanceEnd {
        loop {
            if let Some(why) = self.end() {
                return why;
            }
            let (id, mut away) = (self.rebalance().id, Vec::new());
            for (node, ShedOrder { round, quota, .. }) in self.orders() {
                for _ in 0..quota {
                    let (client, incarnation) = self.clients.entry(node).or_default().remove(0);
                    self.rig.release(node, &client, incarnation, WillFate::Fire);
                    away.push((node, client));
                }
                self.command(
                    node,
                    RebalanceCommand::Report { id, round, disconnected: quota, is_done: true },
                );
            }
            for (from, client) in away {
                if let Some(node) = balancer(from) {
                    self.connect(node, client);
                }
            }
            self.rig.tick(1_000);
        }
    }
}

fn round_robin(nodes: NodeId) -> impl FnMut(NodeId) -> Option<NodeId> {
    let mut turns = (1..=nodes).cycle();
    move |_| turns.next()
}

#[test]
fn round_robin_converges_with_about_one_disconnect_per_client() {
    for counts in
        [&[100, 100, 100, 0][..], &[150, 150, 0], &[300, 0, 0], &[40, 40, 40, 40, 40, 40, 0], &[4, 4, 0]]
    {
        let mut fleet = Fleet::start(counts);
        let total = counts.iter().sum::<usize>() as u64;
        assert_eq!(fleet.run(round_robin(counts.len() as NodeId)), RebalanceEnd::Balanced, "{counts:?}");
        let share = total / counts.len() as u64;
        let is_even = |clients: &Vec<_>| (clients.len() as u64).abs_diff(share) <= share / 20 + 2;
        assert!(fleet.clients.len() == counts.len() && fleet.clients.values().all(is_even), "{counts:?}");
        assert!(fleet.rebalance().disconnected <= total * 11 / 10 + 2, "{:?}", fleet.rebalance());
    }
}

#[test]
fn a_balanced_cluster_disconnects_no_client() {
    let fleet = Fleet::start(&[21, 20, 19]);
    assert_eq!((fleet.end(), fleet.orders()), (Some(RebalanceEnd::Balanced), vec![]));
}

#[test]
fn clients_that_do_not_arrive_elsewhere_end_it_after_two_probes() {
    let mut sticky = Fleet::start(&[100, 100, 100, 0]);
    assert_eq!((sticky.run(Some), sticky.rebalance().disconnected), (RebalanceEnd::Stalled, 64));
    let mut unlisted = Fleet::start(&[100, 100, 100, 0]);
    assert_eq!(
        (unlisted.run(round_robin(3)), unlisted.rebalance().disconnected),
        (RebalanceEnd::Stalled, 64)
    );
}

#[test]
fn clients_that_do_not_reconnect_end_it_after_one_probe() {
    let mut fleet = Fleet::start(&[100, 100, 0]);
    assert_eq!((fleet.run(|_| None), fleet.rebalance().disconnected), (RebalanceEnd::NotReconnecting, 24));
}

#[test]
fn a_round_without_a_disconnect_ends_it() {
    let mut fleet = Fleet::start(&[9, 0]);
    fleet.command(1, RebalanceCommand::Report { id: 1, round: 1, disconnected: 0, is_done: true });
    assert_eq!(fleet.end(), Some(RebalanceEnd::Immovable));
}

#[test]
fn a_change_of_nodes_a_stop_and_the_deadline_each_end_it() {
    use RebalanceEnd::{Interrupted, Stopped, TimedOut};
    fn ends(why: RebalanceEnd, event: impl FnOnce(&mut Rig)) {
        let mut fleet = Fleet::start(&[9, 9, 0]);
        fleet.rig.tick(250);
        assert_eq!(fleet.orders().len(), 2);
        event(&mut fleet.rig);
        fleet.rig.tick(250);
        assert_eq!((fleet.end(), fleet.orders()), (Some(why), vec![]));
    }
    let drain = Some(Drain { rate_per_s: 1, for_good: false });
    ends(Interrupted, |rig| rig.down(1, 3));
    ends(Interrupted, |rig| up(rig, 3, 100));
    ends(Interrupted, |rig| up(rig, 4, 100));
    ends(Interrupted, |rig| _ = rig.run(1, Command::Drain { node: 3, drain }));
    ends(Stopped, |rig| _ = rig.run(3, Command::Rebalance(RebalanceCommand::Stop)));
    ends(TimedOut, |rig| (0..600).for_each(|_| rig.tick(1_000)));
}

#[test]
fn nodes_divide_the_rate_and_a_second_start_changes_it() {
    let mut fleet = Fleet::start(&[18, 12, 0]);
    let paces = |fleet: &Fleet| -> Vec<_> {
        fleet.orders().iter().map(|(_, order)| (order.quota, order.interval.as_micros())).collect()
    };
    assert_eq!(paces(&fleet), [(8, 12_500), (2, 50_000)]);
    fleet.command(3, RebalanceCommand::Start(RebalanceOptions { rate_per_s: 10, ..OPTIONS }));
    assert_eq!((fleet.rebalance().id, paces(&fleet)), (1, vec![(8, 125_000), (2, 500_000)]));
}

#[test]
fn a_share_stays_below_the_connection_limit() {
    let mut fleet = Fleet::start(&[30, 30]);
    up(&mut fleet.rig, 3, 10);
    let shares: Vec<u64> = fleet.rig.state.cluster().distribution().nodes.iter().map(|of| of.share).collect();
    assert_eq!(shares, [25, 26, 9]);
}

#[test]
fn it_survives_a_snapshot_but_not_a_restore() {
    let fleet = Fleet::start(&[9, 9, 0]);
    let mut read = State::read(&mut &bytes(&fleet.rig.state)[..], Arc::default()).expect("a snapshot");
    assert_eq!(read.cluster().running_rebalance(), Some(fleet.rebalance()));
    read.prepare_for_new_cluster(0);
    assert_eq!(read.cluster().rebalance(), None);
}

#[test]
fn it_needs_its_feature_level() {
    let mut rig = Rig::at(V0_1_THIRD).with_nodes(2);
    let outcome = rig.run(1, Command::Rebalance(RebalanceCommand::Start(OPTIONS)));
    assert_eq!((outcome, rig.state.cluster().rebalance()), (Outcome::Unchanged(Unchanged::Conflict), None));
}
