//! What the operator does to a primary that stays. `recovery.rs` has the actions that restore a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;

use super::plan::Action;
use super::promise::SLACK_MS;
use super::recovery::OldCluster;
use super::region::{command, try_command};
use super::sink::{Kind, REUSED, Sink, read_stream, remove};
use super::world::World;
use crate::backlog::connect;
use crate::mqtt::Options;
use crate::wait::wall_ms;

const VALVES: usize = 6;
/// The valves that report again between the purge and the copy.
const CHANGED_VALVES: usize = 3;

impl World {
    pub fn act(&mut self, action: Action) {
        let last = self.checkpoints.len() - 1;
        let before_this_step = Some(self.checkpoints[last].at_ms);
        let before_previous_step = Some(self.checkpoints[last.saturating_sub(1)].at_ms);
        match action {
            Action::Wait => {}
            Action::Crash => self.crash(),
            Action::Promote => self.fail_over(OldCluster::Lost, None),
            Action::PromoteLive => self.fail_over(OldCluster::Serving, None),
            Action::PromoteUntil => self.fail_over(OldCluster::Lost, before_this_step),
            Action::Rollback => self.fail_over(OldCluster::Lost, before_previous_step),
            Action::Handover => self.hand_over(),
            Action::Restore => self.restore_backup(),
            Action::Drill => self.drill(None),
            Action::DrillUntil => self.drill(before_this_step),
            Action::Copy => {
                self.copy_orders();
                self.copy_valves();
            }
            Action::Reuse => REUSED.into_iter().for_each(|kind| self.recreate(kind)),
            Action::Replace => self.replace_site(),
            Action::Upgrade => self.upgrade_site(),
            Action::CenterCrash => self.crash_center(),
            Action::CenterPromote => self.lose_center(None),
            Action::CenterRollback => self.lose_center(before_this_step),
            Action::CenterHandover => self.hand_over_center(),
        }
    }

    /// Replaces a sink with its namesake. The removal announces the loss of whatever it has not delivered.
    pub fn recreate(&mut self, kind: Kind) {
        let at = self.endpoints();
        let namesake = Sink::create(kind, at, &self.hook);
        *self.sink(kind) = namesake;
    }

    fn crash(&mut self) {
        self.kill_primary();
        self.primary.cluster.start_all();
    }

    /// Kills all nodes, which costs a `node` flow its last unsent messages.
    pub fn kill_primary(&mut self) {
        let began_ms = wall_ms();
        self.primary.kill();
        self.sink(Kind::NodeFlow).account.waive(began_ms - SLACK_MS..=wall_ms());
    }

    /// Returns the path of a new backup of the primary.
    pub fn back_up(&mut self) -> PathBuf {
        let file = self.fresh_path("backup");
        command(self.primary.api(), &format!("backup {}", file.display()));
        file
    }

    /// Purges the stream under load, and copies it back. Only what arrived between the backup and the purge is lost.
    fn copy_orders(&mut self) {
        let api = self.primary.api();
        let began_ms = wall_ms();
        let file = self.back_up();
        command(api, "stream purge orders --yes");
        let purged_ms = wall_ms();
        command(api, &format!("backup copy {} --stream orders --append", file.display()));
        let stream = self.sink(Kind::Stream);
        stream.account.waive(began_ms..=purged_ms);
        stream.changed_ms = wall_ms();
    }

    /// Copies into a compacted stream that has newer messages. The command may refuse, since nobody agrees to a loss.
    fn copy_valves(&mut self) {
        let at = self.endpoints();
        remove(at.api, "stream rm valves");
        command(at.api, "stream add valves valves/# --max-per-topic 1");
        let mut client = connect(at.mqtt, &Options::v5("valves"));
        let mut report = |count: usize, state: &str| {
            for valve in 0..count {
                let code = client.publish(&format!("valves/{valve}"), format!("{state:?}"), 1);
                assert_eq!(code.expect("PUBACK"), 0);
            }
        };
        report(VALVES, "open");
        let file = self.back_up();
        command(at.api, "stream purge valves --yes");
        report(CHANGED_VALVES, "closed");
        let copy = try_command(at.api, &format!("backup copy {} --stream valves --append", file.display()));

        // Compaction keeps the last message of each topic, so there is no need to wait for it.
        let states: BTreeMap<String, Value> = read_stream(at.api, "valves")
            .into_iter()
            .map(|message| (message.topic, message.payload))
            .collect();
        let closed = states.values().filter(|state| state.as_str() == Some("closed")).count();
        if closed < CHANGED_VALVES {
            self.violate(format!("a copy has displaced newer messages, leaving {states:?}: {copy:?}"));
        } else if copy.code == Some(0) && states.len() < VALVES {
            self.violate(format!("a successful copy has restored only {states:?}: {copy:?}"));
        }
    }
}
