//! The bridge, and the actions and faults that are aimed at it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::center::{ADD_QUEUE, backend};
use super::faults::EXPOSURE;
use super::ledger::Origin;
use super::promise::SLACK_MS;
use super::recovery::{DOWNTIME, restore_archive};
use super::region::{Region, Role, command, list, try_command};
use super::sink::{ADD_COMMAND_STREAM, Kind, REUSED, read_topics};
use super::world::{ARRIVAL_TIMEOUT, PROBE_INTERVAL, World};
use crate::backlog::connect;
use crate::cluster::{AGREE_TIMEOUT, binary};
use crate::wait::{self, eventually, wall_ms, within};

const FILTERS: &str = "--up orders/# --up tasks/# --up logs/# --up samples/# --down commands/#";
/// The topic of the center's one retained message.
const SETTING: &str = "commands/setting";
/// The capacity of the central queue while it is full: a fraction of a second of tasks.
const QUEUE_CAPACITY: usize = 5;
/// How often the full queue gets room. Each time, a later task could overtake a refused one.
const QUEUE_PURGES: usize = 3;

impl World {
    /// Runs the same command on every box of the site, with the CLI of the release that the box runs.
    pub fn add_bridge(&mut self, release: &Path, flags: &[&str]) {
        let line = format!(
            "bridge add oslo {} {FILTERS} --prefix site/ --when-full refuse --api {}",
            self.center.bridge_target(),
            self.primary.api()
        );
        let output =
            Command::new(release).args(line.split(' ')).args(flags).output().expect("rookery starts");
        assert!(output.status.success(), "rookery {line}: {output:?}");
        let center_api = self.center.api();
        eventually("the bridge subscribes", AGREE_TIMEOUT, || {
            try_command(center_api, "subs ls").stdout.contains("commands/#").then_some(())
        });
    }

    pub fn retain_setting(&mut self) {
        let mut client = connect(self.center.region.mqtt(), &backend("settings"));
        assert_eq!(client.retain(SETTING, "{}", 1).expect("PUBACK"), 0);
    }

    /// Checks that the site has the retained setting, and has not received it again without a reason.
    pub fn audit_setting(&mut self) {
        let api = self.primary.api();
        let count = || Some(read_topics(api, "commands", SETTING).len()).filter(|count| *count > 0);
        let copies = within(ARRIVAL_TIMEOUT, count);
        match (copies, self.setting_copies) {
            (None, _) => self.violate("the site lacks the retained setting".to_owned()),
            (Some(now), Some(before)) if now > before => {
                self.violate(format!(
                    "the site has received the retained setting {} more times",
                    now - before
                ));
            }
            (Some(_), _) => {}
        }
        self.setting_copies = copies;
    }

    /// Loses the site with its archive, and sets up an empty cluster as its replacement.
    pub fn replace_site(&mut self) {
        self.primary.kill();
        self.stop_clone();
        let ended_ms = wall_ms();
        wait::pass(DOWNTIME);
        self.start_new_archive();
        self.install_primary(Region::spawned(self.primary.cluster.len(), &self.archive, Role::Primary));
        REUSED.into_iter().for_each(|kind| self.recreate(kind));
        command(self.primary.api(), ADD_COMMAND_STREAM);
        self.add_bridge(&binary(), &["--replaces"]);
        self.load.direct_to(self.primary.cluster.mqtt_all());

        let backlog = self.delivered_before(ended_ms)..=ended_ms;
        self.waive(&[Kind::BridgeUp, Kind::Tasks], backlog);
        self.waive(&[Kind::DeadLetters], 0..=ended_ms);
        self.waive(&[Kind::BridgeDown], 0..=self.center.last_contact_ms(ended_ms));
    }

    /// Rolls the standby and the site from the previous release to this one, with a backlog in both directions.
    pub fn upgrade_site(&mut self) {
        self.standby.cluster.stop_all();
        self.standby.set_binary(&binary());
        self.standby.spawn_missing();
        self.center.cut_uplinks();
        wait::pass(EXPOSURE);
        self.primary.set_binary(&binary());
        for i in 1..=self.primary.cluster.len() {
            self.primary.cluster.node(i).stop();
            self.primary.cluster.restart(i);
        }
        self.setting_copies = None;
        self.center.heal_uplinks();
        self.expect_delivery(&[Kind::BridgeUp, Kind::BridgeDown], "after the upgrade");
    }

    pub fn crash_center(&mut self) {
        self.center.region.kill();
        self.center.region.cluster.start_all();
    }

    pub fn hand_over_center(&mut self) {
        command(self.center.api(), "archive handover --yes");
        self.promote_center(None);
    }

    pub fn lose_center(&mut self, moment_ms: Option<u64>) {
        // Otherwise the slack would reach back beyond the last audit, and excuse the whole previous step.
        wait::pass(EXPOSURE + Duration::from_millis(SLACK_MS));
        self.promote_center(moment_ms);
    }

    fn promote_center(&mut self, moment_ms: Option<u64>) {
        self.center.region.kill();
        let ended_ms = wall_ms();
        let standby = self.center.standby.as_mut().expect("a standby").api();
        let restored = restore_archive(standby, "promote --yes", moment_ms).expect("the center is promoted");
        self.former.push(self.center.switch_to_standby());
        self.load.direct_commands_to(self.center.region.cluster.mqtt_all());
        if restored.is_lossless {
            return;
        }
        let from_ms = restored.until_ms.saturating_sub(SLACK_MS);
        let crossed = self.delivered_before(from_ms)..=self.center.last_contact_ms(ended_ms);
        self.waive(&[Kind::BridgeUp, Kind::Tasks, Kind::CloneUp], crossed.clone());
        self.waive(&[Kind::BridgeDown], from_ms..=ended_ms);
        // The center has lost the site's acknowledgements too.
        self.sink(Kind::BridgeDown).account.tolerate_repeats(crossed);
        self.setting_copies = None;
    }

    /// Kills a central node. The bridge must continue without it.
    pub fn kill_center_node(&mut self, i: usize) {
        self.center.region.cluster.kill9(i);
        self.center.region.cluster.wait_up(i, false);
        self.center.region.wait_ready();
        wait::pass(EXPOSURE);
        self.expect_delivery(&[Kind::BridgeUp, Kind::BridgeDown], "while a central node is down");
    }

    /// The number of a central node to which the site is connected.
    pub fn serving_center_node(&mut self) -> usize {
        let api = self.center.api();
        eventually("a connection of the site", ARRIVAL_TIMEOUT, || {
            let mut clients = list(api, "clients ls").into_iter();
            let site = clients.find(|client| client["username"] == "oslo" && client["connected"] == true)?;
            site["node"].as_str()?.strip_prefix('n')?.parse().ok()
        })
    }

    /// Publishes more tasks than the central queue takes. Orders and commands must keep flowing.
    pub fn fill_queue(&mut self) {
        let api = self.center.api();
        command(api, &format!("{ADD_QUEUE} --max-messages {QUEUE_CAPACITY}"));
        self.faults.is_queue_limited = true;
        self.faults.publishers.push(self.load.add_publisher(Origin::Task));
        for _ in 0..QUEUE_PURGES {
            command(api, "queue purge tasks --yes");
            wait::pass(EXPOSURE);
        }
        self.expect_delivery(&[Kind::BridgeUp, Kind::BridgeDown], "while a central queue is full");
    }

    pub fn publish_denied(&mut self) {
        self.faults.publishers.push(self.load.add_publisher(Origin::Denied));
        wait::pass(EXPOSURE);
    }

    /// Checks that the center serves both the site and its running clone, and reports the conflict.
    pub fn audit_clone(&mut self, clone: &mut Region) {
        let publisher = self.load.add_clone_publisher(clone.mqtt());
        wait::pass(EXPOSURE);
        publisher.stop();
        wait::pause();
        self.expect_delivery(&[Kind::CloneUp, Kind::BridgeUp, Kind::BridgeDown], "beside a clone");
        let api = self.center.api();
        let reported = within(AGREE_TIMEOUT, || {
            wait::pass(PROBE_INTERVAL);
            list(api, "bridge ls").into_iter().find(|site| site["conflict"] == true)
        });
        if reported.is_none() {
            self.violate(format!("the center reports no conflict: {:?}", try_command(api, "bridge ls")));
        }
    }
}
