//! Carries out each fault and ends it.

use std::time::Duration;

use turmoil::Sim;

use super::{Action, Faults};
use crate::history::Event;
use crate::kernel::Firewall;
use crate::node::host;

/// Time between two changes of a flapping link, milliseconds.
const FLAP_MS: (u64, u64) = (30, 600);
/// Latencies of a slow link, milliseconds.
const SLOW_MS: [u64; 3] = [40, 150, 600];
/// Messages per million that a lossy link drops.
const LOSS_MILLIONTHS: [u64; 3] = [500, 5_000, 30_000];
/// Time from the hang of a disk until the store's write buffer is full, milliseconds.
const BUFFER_FILL_MS: (u64, u64) = (0, 1_000);
/// How far a skewed wall clock is off, and for how long, milliseconds.
const SKEW_MS: (u64, u64) = (90_000, 600_000);
const SKEWED_FOR_MS: (u64, u64) = (6_000, 25_000);
/// Rates of inaccurate clocks. Within them, the slowest node still stops acknowledging before the fastest leader
/// declares it down.
const RATE_PERMILLE: (u64, u64) = (950, 1_051);
/// Clock jumps, milliseconds. The margin between fencing and lease expiry covers small ones; great ones resemble a
/// suspended machine.
const SMALL_JUMP_MS: (u64, u64) = (20, 100);
const GREAT_JUMP_MS: (u64, u64) = (700, 10_000);

type Link = (String, String);

impl Faults {
    pub(super) fn do_due(&mut self, sim: &mut Sim<'_>, due: impl Fn(u64) -> bool) {
        let (now, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.later).into_iter().partition(|(at, _)| due(*at));
        self.later = later;
        for (_, deed) in now {
            crate::trace(&format!("{deed:?}"));
            match deed {
                Action::Start(node) => {
                    if !self.world.machine(node).is_gone() {
                        sim.bounce(host(node));
                    }
                }
                Action::Stop(node) => self.stop(sim, node),
                Action::Cut(a, b) => sim.partition(a, b),
                Action::Mend(a, b) => sim.repair(a, b),
                Action::Release(a, b) => sim.release(a, b),
                Action::Continue(node) => self.world.machine(node).set_stopped(false),
                Action::Speed(a, b) => {
                    let most = Duration::from_millis(self.scenario.latency_ms);
                    sim.set_link_latency(a.clone(), b.clone(), Duration::ZERO);
                    sim.set_link_max_message_latency(a, b, most);
                }
                Action::Lossless(a, b) => sim.set_link_fail_rate(a, b, 0.0),
                Action::Unstall(node) => self.world.machine(node).set_stalled(false),
                Action::FastDisk(node) => self.world.machine(node).disk.set_slowdown(Duration::ZERO),
                Action::RightClock(node) => self.world.machine(node).clock.set_rate(1_000),
                Action::Unskew(node) => self.world.machine(node).clock.set_skew(0),
                Action::FillWriteBuffer(node) => self.world.machine(node).fill_write_buffer(),
                Action::Unhang(node) => self.world.machine(node).set_disk_hung(false),
                Action::OpenPort(node) => _ = self.world.machine(node).firewall.send_replace(Firewall::Open),
                Action::EndImpairment => self.history.world(Event::ImpairmentEnded),
            }
        }
    }

    pub(super) fn stop(&self, sim: &mut Sim<'_>, node: usize) {
        let machine = self.world.machine(node);
        machine.lose_power();
        self.history.world(Event::Crashed { node });
        if sim.is_host_running(machine.host()) {
            sim.crash(machine.host());
        }
    }

    /// Cuts the power of a machine. Sometimes its links are cut first, so that its peers are not notified and the
    /// connections stay half open.
    pub(super) fn crash(&mut self, sim: &mut Sim<'_>, node: usize, until_ms: u64) {
        if self.world.machine(node).member().is_none() {
            return;
        }
        let links = if self.rng.chance(50) { self.links(node, true, true) } else { Vec::new() };
        links.iter().for_each(|(a, b)| sim.partition(a.clone(), b.clone()));
        self.stop(sim, node);
        links.into_iter().for_each(|(a, b)| sim.repair(a, b));
        self.later.push((until_ms, Action::Start(node)));
    }

    pub(super) fn cut(&mut self, sim: &mut Sim<'_>, node: usize, until_ms: u64, nodes: bool, clients: bool) {
        for (a, b) in self.links(node, nodes, clients) {
            sim.partition(a.clone(), b.clone());
            self.later.push((until_ms, Action::Mend(a, b)));
        }
    }

    pub(super) fn cut_one_way(
        &mut self,
        sim: &mut Sim<'_>,
        node: usize,
        until_ms: u64,
        nodes: bool,
        clients: bool,
    ) {
        let outwards = self.rng.chance(50);
        for (a, b) in self.links(node, nodes, clients) {
            let (from, to) = if outwards { (a.clone(), b.clone()) } else { (b.clone(), a.clone()) };
            sim.partition_oneway(from, to);
            self.later.push((until_ms, Action::Mend(a, b)));
        }
    }

    pub(super) fn flap(&mut self, node: usize, now_ms: u64, until_ms: u64, nodes: bool, clients: bool) {
        for (a, b) in self.links(node, nodes, clients) {
            let mut at_ms = now_ms + self.rng.between(FLAP_MS.0, FLAP_MS.1);
            while at_ms < until_ms {
                self.later.push((at_ms, Action::Cut(a.clone(), b.clone())));
                at_ms += self.rng.between(FLAP_MS.0, FLAP_MS.1);
                self.later.push((at_ms, Action::Mend(a.clone(), b.clone())));
                at_ms += self.rng.between(FLAP_MS.0, FLAP_MS.1);
            }
        }
    }

    pub(super) fn stop_process(&mut self, node: usize, until_ms: u64) {
        crate::trace(&format!("the process of {} is stopped until {until_ms}", host(node)));
        self.world.machine(node).set_stopped(true);
        self.later.push((until_ms, Action::Continue(node)));
    }

    pub(super) fn hold(&mut self, sim: &mut Sim<'_>, node: usize, until_ms: u64) {
        for (a, b) in self.links(node, true, true) {
            sim.hold(a.clone(), b.clone());
            self.later.push((until_ms, Action::Release(a, b)));
        }
    }

    pub(super) fn slow(&mut self, sim: &mut Sim<'_>, node: usize, until_ms: u64, nodes: bool, clients: bool) {
        let latency_ms = SLOW_MS[self.rng.between(0, SLOW_MS.len() as u64) as usize];
        for (a, b) in self.links(node, nodes, clients) {
            sim.set_link_latency(a.clone(), b.clone(), Duration::from_millis(latency_ms / 2));
            sim.set_link_max_message_latency(a.clone(), b.clone(), Duration::from_millis(latency_ms));
            self.later.push((until_ms, Action::Speed(a, b)));
        }
    }

    pub(super) fn lose_messages(
        &mut self,
        sim: &mut Sim<'_>,
        node: usize,
        until_ms: u64,
        nodes: bool,
        clients: bool,
    ) {
        let lost = LOSS_MILLIONTHS[self.rng.between(0, LOSS_MILLIONTHS.len() as u64) as usize];
        for (a, b) in self.links(node, nodes, clients) {
            sim.set_link_fail_rate(a.clone(), b.clone(), lost as f64 / 1e6);
            self.later.push((until_ms, Action::Lossless(a, b)));
        }
    }

    pub(super) fn stall(&mut self, node: usize, until_ms: u64) {
        crate::trace(&format!("the proposals of {} are stalled until {until_ms}", host(node)));
        self.world.machine(node).set_stalled(true);
        self.later.push((until_ms, Action::Unstall(node)));
    }

    /// Slows down the disk of one node, or all disks.
    pub(super) fn slow_disks(&mut self, only: Option<usize>, sync_ms: u64, until_ms: u64) {
        for machine in self.world.members().filter(|machine| only.is_none_or(|node| machine.number == node)) {
            crate::trace(&format!("syncs of {} take {sync_ms} ms longer", machine.host()));
            machine.disk.set_slowdown(Duration::from_millis(sync_ms));
            self.later.push((until_ms, Action::FastDisk(machine.number)));
        }
    }

    pub(super) fn hang_disk(&mut self, node: usize, now_ms: u64, until_ms: u64) {
        crate::trace(&format!("the disk of {} hangs until {until_ms}", host(node)));
        self.world.machine(node).set_disk_hung(true);
        if self.rng.chance(70) {
            let full_ms = now_ms + self.rng.between(BUFFER_FILL_MS.0, BUFFER_FILL_MS.1);
            self.later.push((full_ms, Action::FillWriteBuffer(node)));
        }
        self.later.push((until_ms, Action::Unhang(node)));
    }

    pub(super) fn block_port(&mut self, node: usize, until_ms: u64) {
        let rule = self.rng.pick(&[Firewall::Reject, Firewall::Drop]);
        crate::trace(&format!("{rule:?} at the peer port of {} until {until_ms}", host(node)));
        self.world.machine(node).firewall.send_replace(rule);
        self.later.push((until_ms, Action::OpenPort(node)));
    }

    pub(super) fn skew(&mut self, now_ms: u64) {
        let node = self.any_member();
        let by_ms = self.rng.between(SKEW_MS.0, SKEW_MS.1).cast_signed() * self.rng.pick(&[-1, 1]);
        crate::trace(&format!("the wall clock of {} is off by {by_ms} ms", host(node)));
        self.world.machine(node).clock.set_skew(by_ms);
        let until_ms = now_ms + self.rng.between(SKEWED_FOR_MS.0, SKEWED_FOR_MS.1);
        self.later.push((until_ms, Action::Unskew(node)));
    }

    pub(super) fn drift(&mut self, node: usize, until_ms: u64) {
        let permille = self.rng.between(RATE_PERMILLE.0, RATE_PERMILLE.1);
        self.world.machine(node).clock.set_rate(permille);
        self.history.world(Event::ClockFault);
        self.later.push((until_ms, Action::RightClock(node)));
    }

    pub(super) fn jump(&mut self, node: usize) {
        let (least_ms, most_ms) = if self.rng.chance(50) { SMALL_JUMP_MS } else { GREAT_JUMP_MS };
        let ms = self.rng.between(least_ms, most_ms);
        crate::trace(&format!("clock of {} jumps by {ms} ms", host(node)));
        self.world.machine(node).clock.jump(ms);
        self.history.world(Event::ClockFault);
    }

    /// The links of a node to the other nodes, to the clients, or to both.
    fn links(&self, node: usize, nodes: bool, clients: bool) -> Vec<Link> {
        let me = host(node);
        let others = self.world.machines().iter().filter(|m| nodes && m.number != node).map(|m| m.host());
        let clients = self.clients.iter().filter(|_| clients).cloned();
        others.chain(clients).map(|other| (me.clone(), other)).collect()
    }
}
