//! The central cluster, and the links over which the site reaches it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::plan::{Action, Fault, Plan};
use super::region::{PASSWORD, Region, Role, command, command_with_input};
use crate::faults::DelayProxy;
use crate::mqtt::Options;
use crate::wait::wall_ms;

const ACL: &str = "deny user oslo publish site/logs/debug
allow user oslo publish,retain site/# bridges/oslo
allow user oslo subscribe commands/#
allow user backend publish,retain commands/#
";
pub(super) const ADD_QUEUE: &str = "queue add tasks site/tasks/# --order-by level:3 --replace";

/// The options of a client that publishes commands.
pub(super) fn backend(client_id: &str) -> Options {
    Options::v5(client_id).user("backend", PASSWORD)
}

pub(super) struct Center {
    pub region: Region,
    /// Only a plan that promotes the center pays for an archive and a standby.
    pub standby: Option<Region>,
    archive: PathBuf,
    /// One address per node. Like a DNS name, it follows a promotion.
    uplinks: Vec<DelayProxy>,
    /// The start of the current outage.
    cut_ms: Option<u64>,
}

impl Center {
    pub fn start(plan: &Plan, archive: &Path) -> Self {
        let promotions = [Action::CenterPromote, Action::CenterRollback, Action::CenterHandover];
        let has_standby = promotions.into_iter().any(|action| plan.has_action(action));
        let role = if has_standby { Role::Primary } else { Role::Unarchived };
        let mut region = Region::spawned(plan.size.center, archive, role);
        let standby = has_standby.then(|| Region::spawned(plan.size.center, archive, Role::Standby));
        region.wait_ready();

        let api = region.api();
        command_with_input(api, "users add oslo", PASSWORD);
        command_with_input(api, "users add backend", PASSWORD);
        command_with_input(api, "rules set -", ACL);
        command(api, "stream add reports bridges/#");
        command(api, "stream add uplink site/#");
        if plan.has_fault(Fault::QueueFull) {
            command(api, ADD_QUEUE);
        }
        let proxy = |node| DelayProxy::start(node, Duration::ZERO).expect("a proxy");
        let uplinks = region.cluster.mqtt_all().into_iter().map(proxy).collect();
        Center { region, standby, archive: archive.to_owned(), uplinks, cut_ms: None }
    }

    pub fn api(&mut self) -> SocketAddr {
        self.region.api()
    }

    /// The URL and the options with which `bridge add` reaches every node.
    pub fn bridge_target(&self) -> String {
        let addresses: Vec<String> = self.uplinks.iter().map(|link| link.address().to_string()).collect();
        let url = format!("mqtt://oslo:${{secret.center}}@{}", addresses[0]);
        match &addresses[1..] {
            [] => url,
            others => format!("{url} --with fallback={}", others.join(",")),
        }
    }

    pub fn cut_uplinks(&mut self) {
        self.uplinks.iter().for_each(|link| link.set_cut(true));
        self.cut_ms.get_or_insert_with(wall_ms);
    }

    pub fn heal_uplinks(&mut self) {
        self.uplinks.iter().for_each(|link| link.set_cut(false));
        self.cut_ms = None;
    }

    /// The last time at which a message can have crossed the bridge, if one of its ends died at `ended_ms`.
    pub fn last_contact_ms(&self, ended_ms: u64) -> u64 {
        self.cut_ms.unwrap_or(ended_ms)
    }

    /// Directs the site to the promoted standby, which gets a standby of its own. Returns the destroyed region.
    pub fn switch_to_standby(&mut self) -> Region {
        let next = Region::spawned(self.uplinks.len(), &self.archive, Role::Standby);
        let successor = self.standby.replace(next).expect("a standby");
        let mut old = std::mem::replace(&mut self.region, successor);
        old.destroy();
        for (link, node) in self.uplinks.iter().zip(self.region.cluster.mqtt_all()) {
            link.redirect(node);
        }
        self.region.wait_ready();
        old
    }
}
