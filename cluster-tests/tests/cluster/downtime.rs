//! All machines of a cluster are switched off, and boot with a much later date that is right or wrong.

use std::time::Duration;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::Cluster;
use cluster_tests::faults::WallClock;
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};
use cluster_tests::wait::eventually;

const DAY_S: i32 = 86_400;
const SOON: Duration = Duration::from_secs(20);
/// The uptime of the test machine must not matter.
const CONFIG: &str = "time_sync_wait_s = 0\n";
const WAIT: &str = "ROOKERY__CLUSTER__TIME_SYNC_WAIT_S";

/// A stopped cluster with a session, a queued message and an API key that last a week, and a message that does not expire.
struct Site {
    cluster: Cluster,
    clock: WallClock,
    key: String,
}

fn pump() -> Options {
    Options { clean_start: false, ..Options::v5("pump") }.prop(prop::SESSION_EXPIRY_S, Prop::U32(7 * 86_400))
}

impl Site {
    fn switched_off(nodes: usize) -> Self {
        let mut cluster = Cluster::start_with(nodes, CONFIG);
        let mut device = connect(cluster.mqtt(1), &pump());
        assert_eq!(device.subscribe(&[("pump/#", 1)]).expect("SUBACK"), [1]);
        device.disconnect().expect("sent");
        let mut operator = connect(cluster.mqtt(1), &Options::v5("operator"));
        let expiry = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(3_600));
        assert_eq!(operator.publish_with("pump/start", "start", 1, true, expiry).expect("PUBACK"), 0);
        assert_eq!(operator.retain("pump/name", "name", 1).expect("PUBACK"), 0);
        let request = r#"{"name": "contractor", "role": "admin", "for_s": 604800}"#;
        let added = http::json(http::post(cluster.api(1), "/api/v1/apikeys", request));
        let key = added["secret"].as_str().expect("a secret").to_owned();
        cluster.stop_all();
        let clock = WallClock::new().expect("a C compiler");
        (1..=nodes).for_each(|i| clock.install(cluster.node(i)));
        clock.reboot();
        Self { cluster, clock, key }
    }

    fn status_with_key(&self, path: &str) -> Option<u16> {
        http::request_with_key(&self.key, "GET", self.cluster.api(1), path, "").ok().map(|(status, _)| status)
    }

    fn boot_into_doubt(&mut self, offset_s: i32) {
        self.clock.set_offset(offset_s);
        for i in 1..=self.cluster.len() {
            self.cluster.node(i).set_variable(WAIT, "1000000000");
            self.cluster.node(i).spawn();
        }
        eventually("the node says what to do", SOON, || {
            let (_, reasons) = http::get(self.cluster.api(1), "/readyz").ok()?;
            (reasons.contains("correct") && !reasons.contains("lease")).then_some(())
        });
        assert_eq!(self.status_with_key("/api/v1/cluster"), Some(503));
        assert!(Client::connect(self.cluster.mqtt(1), &pump()).is_err());
    }

    fn assert_intact(&self) {
        assert_eq!(self.status_with_key("/api/v1/users"), Some(200));
        let mut device = connect(self.cluster.mqtt(1), &pump());
        assert_eq!(device.texts(2, SOON).expect("its queue"), ["start", "name"]);
    }

    fn assert_expired(&self) {
        assert_eq!(self.status_with_key("/api/v1/users"), Some(401));
        let mut device = connect(self.cluster.mqtt(1), &pump());
        assert!(!device.session_present);
        assert_eq!(device.subscribe(&[("pump/#", 1)]).expect("SUBACK"), [1]);
        assert_eq!(device.texts(1, SOON).expect("a retained message"), ["name"]);
        assert!(device.quiet().expect("connected"));
    }
}

#[test]
fn an_expired_key_never_works_after_a_season_with_or_without_a_quorum() {
    let mut site = Site::switched_off(3);
    site.clock.set_offset(61 * DAY_S);
    site.cluster.node(1).spawn();
    eventually("the node has applied its log", SOON, || {
        let (status, _) = http::get(site.cluster.api(1), "/api/v1/cluster").ok()?;
        (status == 401).then_some(())
    });
    assert_ne!(site.status_with_key("/api/v1/cluster"), Some(200));
    site.cluster.start_all();
    site.assert_expired();
}

#[test]
fn a_date_that_is_years_ahead_on_every_node_destroys_nothing() {
    for nodes in [1, 3] {
        let mut site = Site::switched_off(nodes);
        site.boot_into_doubt(3_000 * DAY_S);
        site.clock.set_offset(0);
        site.cluster.start_all();
        site.assert_intact();
    }
}

#[test]
fn a_date_that_stays_years_ahead_is_ignored_after_the_wait() {
    let mut site = Site::switched_off(1);
    site.clock.set_offset(3_000 * DAY_S);
    site.cluster.start_all();
    site.assert_intact();
}

#[test]
fn an_implausible_downtime_counts_once_the_operator_confirms_it() {
    let mut site = Site::switched_off(1);
    site.boot_into_doubt(700 * DAY_S);
    site.cluster.stop_all();
    site.cluster.node(1).set_variable("ROOKERY__CLUSTER__MAX_DOWNTIME_DAYS", "701");
    site.cluster.node(1).set_variable(WAIT, "0");
    site.cluster.start_all();
    site.assert_expired();
}

#[test]
fn the_downtime_counts_when_a_machine_that_booted_in_the_past_gets_the_date() {
    let mut site = Site::switched_off(1);
    site.boot_into_doubt(-20_000 * DAY_S);
    site.clock.set_offset(10 * DAY_S);
    site.cluster.start_all();
    site.assert_expired();
}
