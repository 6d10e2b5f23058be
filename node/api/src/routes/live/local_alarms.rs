//! The alarms that a node can tell without asking another: its own, and those of the whole cluster.

use std::sync::Arc;

use server::Node;
use util::env;

use super::alarm_grouping;
use super::alarms::{self, Standing};
use super::track::Track;
use super::vitals::Vitals;
use crate::live::Alarm;
use crate::routes::queues;
use crate::routes::sites::SiteMonitor;
use crate::sight::is_cut_off;

/// A node that has just started has an outdated view of the cluster, and may not have found the leader.
const STARTUP_MS: u64 = 30_000;

#[derive(Default)]
pub struct LocalAlarms {
    track: Track,
    settled_at_ms: Option<u64>,
}

impl LocalAlarms {
    /// The subject of each is what identifies it among those of its code, which may be a node.
    pub async fn sample(&mut self, node: &Node, sites: &Arc<SiteMonitor>) -> Vec<Alarm> {
        let Some(member) = node.member() else { return Vec::new() };
        let mut vitals = Vitals::local(node, &member);
        let mut all = std::mem::take(&mut vitals.alarms);
        self.track.add(vitals);
        all.extend(alarms::of_track(&node.info().name, &self.track));
        if member.broker.node.has_lease() {
            self.settled_at_ms = Some(0);
            sites.survey(&member).await;
        }
        if *self.settled_at_ms.get_or_insert(env::boot_ms() + STARTUP_MS) <= env::boot_ms() {
            let status = member.raft.status();
            // A member that is joining has not been up yet.
            let is_up = |id| member.broker.state().cluster().node(id).is_none_or(|known| known.up);
            let standings: Vec<_> = status
                .members()
                .map(|peer| Standing {
                    name: &peer.name,
                    up: is_up(peer.node),
                    voter: status.is_voter(peer.node),
                })
                .collect();
            let has_leader = member.raft.leadership().present_leader().is_some() && !is_cut_off(&member);
            all.extend(alarms::of_cluster(&standings, has_leader));
            all.extend(alarms::of_credentials(node, &member));
            all.extend(alarms::of_sites(&sites.latest()));
            all.extend(env::blocking(move || alarms::of_queues(&queues::all(&member))).await);
        }
        let identified = |alarm: Alarm| Alarm { subject: alarm_grouping::instance(&alarm).cloned(), ..alarm };
        alarm_grouping::group(all).into_iter().map(identified).collect()
    }
}
