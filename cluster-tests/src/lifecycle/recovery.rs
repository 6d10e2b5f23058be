//! Promotions, handovers, restores and drills, and the losses that they announce.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::load::publish_foreign;
use super::promise::{Assurance, Health, Restored, SLACK_MS};
use super::region::{Region, Role, archive_status, command, try_command};
use super::sink::{Endpoints, Kind, REUSED, read_stream};
use super::world::World;
use crate::cluster::AGREE_TIMEOUT;
use crate::servers::Answer;
use crate::wait::{self, wall_ms, within};

/// A handover may wait for the targets of flows, so their outage ends after this time.
const HANDOVER_OUTAGE: Duration = Duration::from_secs(5);
/// How long the old cluster serves after its backup, and how long the site is then down while commands queue up.
pub(super) const DOWNTIME: Duration = Duration::from_millis(300);
/// How long a drill runs, which is its chance to contact the center or the webhook. A bridge reports every 5 s.
const DRILL_DURATION: Duration = Duration::from_secs(6);

/// The state of the primary when its standby is promoted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldCluster {
    Lost,
    Serving,
}

impl World {
    pub fn fail_over(&mut self, old: OldCluster, moment_ms: Option<u64>) {
        let before = self.assurance();
        if old == OldCluster::Lost {
            self.kill_primary();
        }
        self.promote(before, moment_ms);
    }

    pub fn hand_over(&mut self) {
        let before = self.assurance();
        let api = self.primary.api();
        let attempt = || {
            let output = try_command(api, "archive handover --yes");
            eprintln!("archive handover: {:?} {}", output.code, output.stderr.trim());
            output.code == Some(0) || archive_status(api)["state"] == "retired"
        };
        let is_retired = thread::scope(|scope| {
            let handover = scope.spawn(attempt);
            if within(HANDOVER_OUTAGE, || handover.is_finished().then_some(())).is_none() {
                self.hook.answer(Answer::Status(204));
                self.center.heal_uplinks();
            }
            handover.join().expect("the handover does not panic")
        });
        if !is_retired {
            // A refusal loses nothing, but it must end with its cause.
            self.lift_faults();
            if self.onsets.damage_ms.is_some() {
                return;
            }
            if within(AGREE_TIMEOUT, || attempt().then_some(())).is_none() {
                return self.violate("a healthy cluster refuses to hand over".to_owned());
            }
        }
        // Not `kill_primary`: the handover has to account for the buffers of flows.
        self.primary.kill();
        self.promote(before, None);
    }

    /// Promotes the standby. If that fails, the old primary returns.
    fn promote(&mut self, before: Assurance, moment_ms: Option<u64>) {
        let mut killed_ms = None;
        if self.primary.apis().is_empty() {
            self.stop_clone();
            killed_ms = Some(wall_ms());
            wait::pass(DOWNTIME);
        }
        let mut result = restore_archive(self.standby.api(), "promote --yes", moment_ms);
        if let Err(refusal) = &result {
            self.judge_refusal(before, refusal);
            // If a missing node was the cause, the run can continue with all of them.
            self.standby.spawn_missing();
            result = restore_archive(self.standby.api(), "promote --yes", moment_ms);
        }
        let Ok(restored) = result else { return self.primary.cluster.start_all() };

        self.primary.kill();
        self.stop_clone();
        let ended_ms = killed_ms.unwrap_or_else(wall_ms);
        let promised_ms = restored.promised_ms(before, self.onsets);
        let standby = Region::spawned(self.standby.cluster.len(), &self.archive, Role::Standby);
        let successor = std::mem::replace(&mut self.standby, standby);
        self.replace_primary(successor);
        if restored.is_lossless {
            return;
        }
        eprintln!("the last {} ms may be lost", ended_ms.saturating_sub(promised_ms));
        if restored.is_doubtful(before) && self.onsets.damage_ms.is_some() {
            self.sink(Kind::Stream).account.tolerate_foreign();
        }
        self.waive_loss(promised_ms.saturating_sub(SLACK_MS), ended_ms);
        self.repeat_lost_changes(promised_ms);
    }

    pub fn restore_backup(&mut self) {
        let began_ms = wall_ms();
        let file = self.back_up();
        wait::pass(DOWNTIME);
        self.primary.kill();
        self.stop_clone();
        let ended_ms = wall_ms();

        self.start_new_archive();
        let mut successor = Region::spawned(self.primary.cluster.len(), &self.archive, Role::AwaitsBackup);
        command(successor.api(), &format!("cluster init --wait --restore {}", file.display()));
        self.replace_primary(successor);
        self.waive_loss(began_ms, ended_ms);
    }

    /// Replaces the archive and the standby. Only a promoted cluster can continue its predecessor's archive.
    pub fn start_new_archive(&mut self) {
        self.archive = self.fresh_path("archive");
        self.onsets.damage_ms = None;
        let standby = Region::spawned(self.standby.cluster.len(), &self.archive, Role::Standby);
        let mut old = std::mem::replace(&mut self.standby, standby);
        old.destroy();
        self.former.push(old);
    }

    /// Restores the archive on a scratch node. Its stream must be as promised, and it must contact nobody.
    pub fn drill(&mut self, moment_ms: Option<u64>) {
        let center_api = self.center.api();
        let earlier_reports = read_stream(center_api, "reports").len();
        let mut scratch = Region::spawned(1, &self.archive, Role::Standby);
        let before = self.assurance();
        match restore_archive(scratch.api(), "restore", moment_ms) {
            Err(refusal) => self.judge_refusal(before, &refusal),
            Ok(restored) => {
                scratch.wait_ready();
                let at = Endpoints { api: scratch.api(), mqtt: scratch.mqtt(), center_api };
                self.audit_drill(at, before, restored);
                // The audit of this step finds any of these that a flow or the bridge has sent.
                let publisher = publish_foreign(at.mqtt, "orders/drill");
                wait::pass(DRILL_DURATION);
                publisher.stop();
            }
        }
        scratch.destroy();
        self.former.push(scratch);
        let reports = read_stream(center_api, "reports");
        // The bridge of the real site is never paused.
        if let Some(report) = reports.iter().skip(earlier_reports).find(|it| it.payload["paused"] == true) {
            self.violate(format!("a drill has reported to the real center: {}", report.payload));
        }
    }

    fn audit_drill(&mut self, at: Endpoints, before: Assurance, restored: Restored) {
        let promised_ms = restored.promised_ms(before, self.onsets);
        let mut stream = self.sink(Kind::Stream).clone();
        if !stream.is_restored_by(promised_ms) {
            return;
        }
        if restored.is_doubtful(before) && self.onsets.damage_ms.is_some() {
            stream.account.tolerate_foreign();
        }
        let ledger = self.load.ledger();
        let cutoff_ms = promised_ms.saturating_sub(SLACK_MS);
        stream.read(at, &ledger, cutoff_ms);
        for what in stream.account.settle(&ledger, cutoff_ms, &[]) {
            self.violate(format!("the drill's stream, at the promised moment: {what}"));
        }
    }

    /// An archive that cannot be restored loses everything, which only an alarm about real damage excuses.
    fn judge_refusal(&mut self, before: Assurance, refusal: &str) {
        let is_announced = self.faults.is_noticed || before.health != Health::Healthy;
        if self.onsets.damage_ms.is_none() {
            self.violate(format!("an intact archive cannot be restored: {refusal}"));
        } else if !is_announced {
            self.violate(format!("the archive cannot be restored, and no alarm had said so: {refusal}"));
        }
    }

    fn replace_primary(&mut self, successor: Region) {
        self.install_primary(successor);
        self.load.direct_to(self.primary.cluster.mqtt_all());
    }

    /// The successor must serve with the nodes that it has now.
    pub fn install_primary(&mut self, successor: Region) {
        let mut old = std::mem::replace(&mut self.primary, successor);
        old.destroy();
        self.former.push(old);
        self.faults.is_diverted = false;
        self.setting_copies = None;
        self.primary.wait_ready();
    }

    /// Excuses what the old primary accepted from `from_ms` until its end.
    fn waive_loss(&mut self, from_ms: u64, ended_ms: u64) {
        // The bridge may have fetched a command long after the center acknowledged it.
        let fetched = self.delivered_before(from_ms)..=self.center.last_contact_ms(ended_ms);
        for sink in &mut self.sinks {
            let period = match sink.kind {
                // Only a lossless promotion covers local buffers.
                Kind::NodeFlow => 0..=ended_ms,
                Kind::BridgeDown => fetched.clone(),
                Kind::CloneUp => continue,
                Kind::Stream
                | Kind::WorkQueue
                | Kind::Session
                | Kind::ClusterFlow
                | Kind::BridgeUp
                | Kind::Tasks
                | Kind::DeadLetters => from_ms..=ended_ms,
            };
            sink.account.waive(period);
        }
    }

    /// Creates the sinks again whose removal, creation or copy the restored state may lack.
    fn repeat_lost_changes(&mut self, promised_ms: u64) {
        for kind in REUSED {
            if !self.sink(kind).is_restored_by(promised_ms) {
                self.recreate(kind);
            }
        }
    }
}

/// Runs `rookery archive VERB` as an operator would: for the moment, else for the end of the archive, else with `--force`.
/// The error is the last refusal.
pub(super) fn restore_archive(
    api: SocketAddr,
    verb: &str,
    moment_ms: Option<u64>,
) -> Result<Restored, String> {
    let until = moment_ms.map(|ms| (moment_ms, format!(" --until {ms}")));
    let mut refusal = String::new();
    for (requested_ms, options) in
        until.into_iter().chain([(None, String::new()), (None, " --force".to_owned())])
    {
        let output = try_command(api, &format!("archive {verb}{options}"));
        if output.code != Some(0) {
            refusal = output.stderr.trim().to_owned();
            eprintln!("archive {verb}{options}: {refusal}");
            continue;
        }
        let report: Value = serde_json::from_str(&output.stdout).expect("JSON");
        eprintln!("archive {verb}{options}: {report}");
        return Ok(Restored {
            requested_ms,
            until_ms: report["until_ms"].as_u64().expect("the restored moment"),
            is_lossless: report["lossless"] == true,
            has_warnings: report["warnings"].as_array().is_some_and(|warnings| !warnings.is_empty()),
        });
    }
    Err(refusal)
}
