//! Measures what the death of a node costs clients: real processes, kill -9, and probes that time every answer around
//! the kill. Meanwhile `rookery failover test` runs against the same cluster and checks that nothing is lost.
//! [`sick`] does the same for a leader that fails without exiting.
//! `scripts/bench failover --write` writes its sections of `docs/benchmarks/resilience.md`.

mod figures;
mod kill;
mod load;
mod page;
mod probe;
mod queue;
pub mod sick;
mod takeover;
mod wills;

pub use figures::{Figure, Figures, Role};
pub use load::Load;
pub use page::{missed_bounds, tables};

use crate::cluster::Cluster;

/// Takeovers to measure per role.
const TAKEOVERS: usize = 200;

/// Messages that the checked load publishes a second.
const LOAD_RATE: u32 = 100;

/// Kills a node of this role `kills` times and restarts it each time.
///
/// # Panics
/// When the cluster fails to form, elect or restart.
pub fn measure(cluster: &mut Cluster, role: Role, kills: usize) -> Figures {
    let mut figures = Figures { role, ..Figures::default() };
    let load = start_load(cluster);
    takeover::measure(cluster, TAKEOVERS.min(kills * 20), &mut figures);
    for turn in 0..kills {
        let victim = match role {
            Role::Leader => cluster.leader(),
            Role::Follower => {
                let leader = cluster.leader();
                let followers: Vec<usize> = (1..=cluster.len()).filter(|i| *i != leader).collect();
                followers[turn % followers.len()]
            }
            // Leader or not.
            Role::Owner => turn % cluster.len() + 1,
        };
        figures.kills += 1;
        figures.leaders += usize::from(cluster.leader() == victim);
        kill::measure(cluster, victim, &mut figures);
        eprintln!("{role} {} of {kills}: n{victim}", turn + 1);
    }
    figures.checked(&finish_load(load));
    figures
}

/// Starts the checked load, with clients on every node.
fn start_load(cluster: &Cluster) -> Load {
    let mut args = vec!["--rate".to_owned(), LOAD_RATE.to_string(), "--mqtt".to_owned()];
    args.extend(cluster.mqtt_all().iter().map(ToString::to_string));
    Load::start(&args)
}

/// Stops the checked load and returns its report, which may list violations.
fn finish_load(load: Load) -> serde_json::Value {
    let (code, report, said) = load.stop();
    assert!(matches!(code, Some(0 | 8)), "the checked load ended with {code:?}: {said}");
    report
}
