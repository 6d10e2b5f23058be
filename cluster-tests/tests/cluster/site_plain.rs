//! What a site bridge does without the center's cooperation, and therefore with any MQTT broker.

use cluster_tests::backlog::connect;
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::mqtt::{Client, Options, Props};
use cluster_tests::wait::eventually;

use crate::flows::{ARRIVES, Secrets, flow};
use crate::streams::{get, subscriber};

#[track_caller]
fn run(cluster: &Cluster, command: &str) {
    let said = run_json(cluster.api(1), &command.split(' ').collect::<Vec<_>>(), "");
    assert_eq!(said.code, Some(0), "{command}: {said:?}");
}

fn listen(cluster: &Cluster, client: &str, filter: &str) -> Client {
    subscriber(cluster.mqtt(1), &Options::v5(client), filter, 1)
}

#[track_caller]
fn next(client: &mut Client) -> String {
    client.recv(ARRIVES).expect("a message").text()
}

#[track_caller]
fn retain(client: &mut Client, topic: &str, payload: &str) {
    assert!(client.publish_with(topic, payload, 1, true, Props::default()).expect("PUBACK") < 0x80);
}

struct Pair {
    site: Cluster,
    center: Cluster,
    secrets: Secrets,
}

impl Pair {
    fn start() -> Self {
        let secrets = Secrets::new();
        let [site, center] = [(); 2].map(|()| Cluster::start_with(1, &secrets.config()));
        Self { site, center, secrets }
    }

    fn bridge(&self, flags: &str) {
        run(&self.site, &format!("bridge add s mqtt://{} {flags}", self.center.mqtt(1)));
    }

    fn has_subscription(&self, filter: &str) -> bool {
        get(self.center.api(1), "subscriptions").to_string().contains(&format!("{filter:?}"))
    }

    /// Returns once the inbound flow has subscribed and stored its checkpoint.
    fn wait_for_commands(&self) {
        eventually("the site subscribes", ARRIVES, || self.has_subscription("cmd/#").then_some(()));
        let mut device = listen(&self.site, "probe", "cmd/probe");
        let mut backend = connect(self.center.mqtt(1), &Options::v5("probe"));
        for _ in 0..2 {
            backend.publish("cmd/probe", "probe", 1).expect("PUBACK");
            assert_eq!(next(&mut device), "probe");
        }
    }
}

#[test]
fn a_filter_narrowed_while_paused_is_unsubscribed_and_keeps_its_queued_messages() {
    let mut pair = Pair::start();
    pair.bridge("--down cmd/#");
    pair.wait_for_commands();
    run(&pair.site, "flow pause s-down");
    flow(pair.site.api(1), &["set", "s-down", r#"SELECT payload FROM "cmd/valve""#]);
    pair.site.kill9(1);
    let mut backend = connect(pair.center.mqtt(1), &Options::v5("backend"));
    for number in 0..1_500 {
        backend.publish("cmd/valve", number.to_string(), 1).expect("PUBACK");
    }
    pair.site.restart(1);
    let mut device = listen(&pair.site, "device", "cmd/valve");
    run(&pair.site, "flow resume s-down");
    for number in 0..1_500 {
        assert_eq!(next(&mut device), number.to_string());
    }
    eventually("the site unsubscribes", ARRIVES, || (!pair.has_subscription("cmd/#")).then_some(()));
    assert!(pair.has_subscription("cmd/valve"));
}

#[test]
fn a_bridge_that_is_added_again_fetches_retained_values_and_sheds_unknown_filters() {
    let pair = Pair::start();
    let mut backend = connect(pair.center.mqtt(1), &Options::v5("backend"));
    retain(&mut backend, "cmd/limit", "5");
    pair.bridge("--down cmd/# --down cameras/+/raw/#");
    pair.wait_for_commands();
    run(&pair.site, "flow rm s-down --yes");
    retain(&mut connect(pair.site.mqtt(1), &Options::v5("panel")), "cmd/limit", "");
    backend.publish("cameras/1/raw/left", "picture", 1).expect("PUBACK");
    pair.bridge("--down cmd/#");
    assert_eq!(next(&mut listen(&pair.site, "device", "cmd/limit")), "5");
    eventually("the site unsubscribes", ARRIVES, || {
        (!pair.has_subscription("cameras/+/raw/#")).then_some(())
    });
}

#[test]
fn retained_values_are_fetched_after_a_restore_but_not_after_a_restart() {
    let mut pair = Pair::start();
    pair.bridge("--down cmd/#");
    pair.wait_for_commands();
    let backup = pair.center.path().join("backup").display().to_string();
    run(&pair.site, &format!("backup {backup}"));
    retain(&mut connect(pair.center.mqtt(1), &Options::v5("backend")), "cmd/limit", "5");
    pair.wait_for_commands();
    run(&pair.site, "flow pause s-down");
    retain(&mut connect(pair.site.mqtt(1), &Options::v5("panel")), "cmd/limit", "local");
    pair.site.kill9(1);
    pair.site.restart(1);
    run(&pair.site, "flow resume s-down");
    pair.wait_for_commands();
    assert_eq!(next(&mut listen(&pair.site, "device", "cmd/limit")), "local");

    pair.site.kill9(1);
    let mut restored = Cluster::spawned(1, &pair.secrets.config());
    let said = cli::cluster(restored.api(1), &["init", "--restore", &backup]);
    assert_eq!(said.code, Some(0), "{said:?}");
    restored.node(1).wait_ready();
    assert_eq!(next(&mut listen(&restored, "device", "cmd/limit")), "5");
}
