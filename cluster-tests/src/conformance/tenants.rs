//! Runs a case in two tenants at once, with the same client IDs and topics, while a third tenant subscribes to
//! everything.

use std::sync::{Mutex, PoisonError};
use std::thread;

use super::{Case, Ground, Outcome, Site};
use crate::cluster::{Cluster, PortBlock, Setup};
use crate::mqtt::{Client, Options, Transport, Version};
use crate::{NameSeries, http};

/// Of equal length, and so with the same limits.
pub(super) const TWINS: [&str; 2] = ["east", "west"];
const BYSTANDER: &str = "north";
const EVERYTHING: [&str; 5] = ["#", "$SYS/#", "$presence/#", "$tenant/#", "$SYSTEM/#"];

/// Three nodes, with listeners for three tenants.
pub(super) struct Tenants {
    pub cluster: Cluster,
    /// The near and the far end of each of [`TWINS`].
    ends: [(Transport, Transport); 2],
    bystander: Mutex<Client>,
    _ports: PortBlock,
}

impl Tenants {
    pub fn start(toml: String) -> Self {
        let mut ports = PortBlock::reserve();
        let mut node_toml = vec![String::new(); 3];
        let mut listen = |node: usize, kind: &str, tenant: &str| {
            let address = ports.address();
            node_toml[node] +=
                &format!("[listeners.{kind}.{tenant}]\nbind = \"{address}\"\ntenant = \"{tenant}\"\n");
            address
        };
        let ends = TWINS
            .map(|tenant| (Transport::Tcp(listen(0, "tcp", tenant)), Transport::Ws(listen(1, "ws", tenant))));
        let of_bystander = listen(2, "tcp", BYSTANDER);
        let cluster = Cluster::set_up(3, Setup { toml, node_toml, ..Setup::default() })
            .expect("plain processes")
            .with_open_topics();
        for tenant in TWINS.into_iter().chain([BYSTANDER]) {
            http::json(http::put(cluster.api(1), &format!("/api/v1/tenants/{tenant}"), "{}"));
        }
        let mut bystander =
            Client::connect(of_bystander, &Options::v5("bystander").keep_alive_s(600)).expect("connects");
        let codes = bystander.subscribe(&EVERYTHING.map(|filter| (filter, 1))).expect("subscribes");
        assert_eq!(codes, [1; EVERYTHING.len()]);
        Self { cluster, ends, bystander: Mutex::new(bystander), _ports: ports }
    }

    pub fn run(&self, case: &Case, version: Version) -> Outcome {
        let names = NameSeries::unique();
        let run = |(near, far)| names.replay(|| (case.run)(&Site::new(version, Ground::Tenants, near, far)));
        let [first, second] = self.ends;
        let outcomes = thread::scope(|scope| {
            let twin = scope.spawn(|| run(second));
            [run(first), twin.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))]
        });
        outcomes.into_iter().collect::<Outcome>()?;
        self.assert_bystander_saw_nothing(first.0)
    }

    /// A retained message goes through the log, so the marker arrives after whatever the case has published there.
    fn assert_bystander_saw_nothing(&self, near: Transport) -> Outcome {
        let mut bystander = self.bystander.lock().unwrap_or_else(PoisonError::into_inner);
        let site = Site::new(Version::V5, Ground::Tenants, near, near);
        let marker = site.topic();
        bystander.retain(&marker, "", 1)?;
        assert_eq!(site.recv(&mut bystander)?.topic, marker, "leaked to another tenant");
        Ok(())
    }
}
