//! Breaks things at the start of a step, and repairs them at its end.

use std::fs;
use std::process::Command;
use std::time::Duration;

use super::center::ADD_QUEUE;
use super::load::publish_foreign;
use super::plan::Fault;
use super::promise::{Health, SLACK_MS};
use super::region::{Region, Role, command};
use super::world::{PROBE_INTERVAL, World};
use crate::cluster::AGREE_TIMEOUT;
use crate::servers::Answer;
use crate::wait::{self, wall_ms, within};
use crate::worker::Worker;

/// How long damage to the archive may go unnoticed. After that, a healthy status is taken at its word.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);
/// A new URL is no fault of the primary, and a standby counts as stale only after 80 s.
const STALE_TIMEOUT: Duration = Duration::from_secs(100);
/// As with a hardware clock that is set to local time.
const CLOCK_STEP_S: i32 = 7_200;
/// How long the load runs under a new fault: enough for a segment, and for rows in every node's buffer.
pub(super) const EXPOSURE: Duration = Duration::from_millis(1_200);
/// Unlike with a 503, all rows wait, and none becomes a dead letter when the webhook recovers.
const TOO_MANY_REQUESTS: u16 = 429;

/// The faults of this step that the state of the nodes does not show.
#[derive(Default)]
pub(super) struct ActiveFaults {
    /// An alarm has reported this step's damage, although it may have cleared since.
    pub is_noticed: bool,
    /// The current primary writes to another directory than the standby reads.
    pub is_diverted: bool,
    pub is_queue_limited: bool,
    /// The publishers of refused messages. They outlast the refusal, so that new messages race with held ones.
    pub publishers: Vec<Worker<()>>,
    staging: Option<Staging>,
}

/// A clone of the primary.
struct Staging {
    publisher: Worker<()>,
    region: Region,
}

impl World {
    pub fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Unmounted => self.damage_archive(World::unmount, NOTICE_TIMEOUT),
            Fault::Moved => self.damage_archive(World::move_archive, STALE_TIMEOUT),
            Fault::Emptied => self.damage_archive(World::empty_archive, NOTICE_TIMEOUT),
            Fault::Cloned => self.damage_archive(World::start_clone, NOTICE_TIMEOUT),
            Fault::ClockAhead => self.step_clock(CLOCK_STEP_S),
            Fault::ClockBehind => self.step_clock(-CLOCK_STEP_S),
            Fault::Denied => self.publish_denied(),
            Fault::QueueFull => self.fill_queue(),
            Fault::CenterNodeDown => {
                let node = self.serving_center_node();
                self.kill_center_node(node);
            }
            Fault::CenterLeaderDown => {
                let leader = self.center.region.cluster.leader();
                self.kill_center_node(leader);
            }
            Fault::Outage => {
                self.hook.answer(Answer::Status(TOO_MANY_REQUESTS));
                self.center.cut_uplinks();
                wait::pass(EXPOSURE);
            }
            Fault::LeaderDown => {
                let leader = self.primary.cluster.leader();
                self.stop_node(leader);
            }
            Fault::FollowerDown => {
                let follower = self.primary.cluster.follower(&[]);
                self.stop_node(follower);
            }
            Fault::SeedDown => self.standby.cluster.kill9(1),
            Fault::StandbyDown => self.standby.cluster.kill9(3),
        }
    }

    /// Can be repeated. A fault of a primary that was replaced meanwhile has ended with it.
    pub fn lift_faults(&mut self) {
        self.hook.answer(Answer::Status(204));
        self.center.heal_uplinks();
        self.stop_clone();
        self.center.region.cluster.start_all();
        if std::mem::take(&mut self.faults.is_queue_limited) {
            command(self.center.api(), ADD_QUEUE);
        }
        if std::mem::take(&mut self.faults.is_diverted) {
            self.primary.remount(&self.archive);
        }
        self.standby.spawn_missing();
        self.primary.spawn_missing();
        self.primary.wait_ready();
        let nodes = self.primary.cluster.len();
        command(self.primary.api(), &format!("cluster status --wait --nodes {nodes}"));
        if let Some(since_ms) = self.onsets.skew_ms.take() {
            self.primary.clock.set_offset(0);
            wait::pass(Duration::from_millis(SLACK_MS));
            self.wrong_clock.push(since_ms..=wall_ms());
        }
        self.faults.is_noticed = false;
    }

    fn damage_archive(&mut self, damage: fn(&mut World), notice_timeout: Duration) {
        self.onsets.damage_ms.get_or_insert_with(wall_ms);
        damage(self);
        let noticed = within(notice_timeout, || {
            wait::pass(PROBE_INTERVAL);
            Some(self.assurance().health).filter(|health| *health != Health::Healthy)
        });
        eprintln!("the damage is reported as {:?}", noticed.unwrap_or(Health::Healthy));
        self.faults.is_noticed = noticed.is_some();
        // Without this, everything that the damage can cost would be within the slack.
        wait::pass(EXPOSURE + Duration::from_millis(SLACK_MS));
    }

    fn unmount(&mut self) {
        let mount_point = self.fresh_path("mount-point");
        fs::create_dir(&mount_point).expect("an empty directory");
        self.primary.remount(&mount_point);
        self.faults.is_diverted = true;
    }

    fn move_archive(&mut self) {
        let directory = self.fresh_path("moved");
        self.primary.move_archive(&directory);
        self.faults.is_diverted = true;
    }

    fn empty_archive(&mut self) {
        let entries: Vec<_> = fs::read_dir(&self.archive).expect("the archive").flatten().collect();
        for entry in entries {
            // Unlike a recursive deletion, a rename cannot race with an upload. A temporary file may be gone already.
            let _ = fs::rename(entry.path(), self.fresh_path("deleted"));
        }
    }

    fn start_clone(&mut self) {
        // While the primary is idle, the clone's log becomes the longer one.
        self.load.pause();
        let mut region = Region::new(1, &self.archive, Role::Primary);
        region.set_archive_url(&self.primary.mount);
        let paths = [self.primary.cluster.node(1).data_dir(), region.cluster.node(1).data_dir()];
        self.primary.cluster.freeze(1);
        let copied = Command::new("cp").arg("-a").args(paths).status();
        self.primary.cluster.thaw(1);
        assert!(copied.expect("cp runs").success(), "the data directory is copied");

        let node = region.cluster.node(1);
        node.spawn();
        // A clone is free to refuse to serve.
        within(AGREE_TIMEOUT, || (node.answers("/readyz") || !node.running()).then_some(()));
        let publisher = publish_foreign(region.cluster.mqtt(1), "staging/test");
        wait::pass(EXPOSURE);
        self.load.direct_to(self.primary.cluster.mqtt_all());
        if region.cluster.is_ready() {
            self.audit_clone(&mut region);
        }
        self.faults.staging = Some(Staging { publisher, region });
    }

    pub fn stop_clone(&mut self) {
        let Some(Staging { publisher, mut region }) = self.faults.staging.take() else { return };
        region.destroy();
        publisher.stop();
        self.former.push(region);
    }

    fn step_clock(&mut self, offset_s: i32) {
        let now_ms = wall_ms();
        self.onsets.clock_step_ms.get_or_insert(now_ms);
        self.onsets.skew_ms = Some(now_ms);
        self.primary.clock.set_offset(offset_s);
        wait::pass(EXPOSURE);
    }

    fn stop_node(&mut self, i: usize) {
        self.primary.cluster.node(i).stop();
        self.primary.cluster.wait_up(i, false);
        self.primary.wait_ready();
    }
}
