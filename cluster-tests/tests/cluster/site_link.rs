//! What a bridge between two Rookery clusters adds to plain MQTT. The center has TLS, a user and the ACL of the guide.

use std::fs;
use std::ops::Range;
use std::time::Duration;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::Cluster;
use cluster_tests::faults::DelayProxy;
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};
use cluster_tests::servers::PASSWORD;
use cluster_tests::wait::eventually;

use crate::flows::{ARRIVES, Secrets, flow, status};
use crate::site_bridge::{count, drain, run};
use crate::streams::{get, subscriber};

struct Center {
    cluster: Cluster,
    secrets: Secrets,
    cable: DelayProxy,
    backend: Client,
}

impl Center {
    fn start(round_trip: Duration) -> Self {
        let cluster = Cluster::start_with(
            1,
            "[limits]\nmax_inflight = 16\nmax_user_properties = 16\nuser_properties_max_bytes = 2000\n",
        );
        for command in [
            "users add site",
            "users add backend",
            "rules add allow user backend any # $stream/all $worker/#",
            "rules add allow user site publish,retain s/plant/+/+ bridges/s",
            "rules add allow user site subscribe cmd/#",
            "stream add all s/#",
        ] {
            run(cluster.api(1), command, PASSWORD);
        }
        let secrets = Secrets::new();
        secrets.add("ca", &fs::read_to_string(cluster.ca_file()).expect("the CA"));
        let cable = DelayProxy::start(cluster.tls(1), round_trip).expect("a proxy");
        let backend = connect(cluster.mqtt(1), &Options::v5("backend").user("backend", PASSWORD));
        Self { cluster, secrets, cable, backend }
    }

    /// A new site, and a device there that subscribes to commands. Only the fallback address leads to the center.
    fn add_site(&self, flags: &str) -> (Cluster, Client) {
        let site = Cluster::start_with(1, &self.secrets.config());
        run(site.api(1), "stream add commands cmd/#", "");
        let device = subscriber(site.mqtt(1), &Options::v5("device"), "cmd/#", 1);
        let url = format!("mqtts://site:${{secret.database}}@{}", site.api(1));
        let options = format!("--with ca=ca --with fallback={}", self.cable.address());
        let filters = "--up plant/# --prefix s/ --when-full refuse --down cmd/#";
        run(site.api(1), &format!("bridge add s {url} {options} {filters}{flags}"), "");
        (site, device)
    }

    /// As [`Self::add_site`], once messages pass in both directions.
    fn link_site(&mut self) -> (Cluster, Client) {
        self.backend.retain("cmd/hello", "hello", 1).expect("PUBACK");
        let (site, mut device) = self.add_site("");
        assert_eq!(next(&mut device), "hello");
        publish(&mut device, "plant/hello/0", 0..1);
        drain(&site);
        (site, device)
    }

    fn subscribe(&self, filter: &str) -> Client {
        subscriber(self.cluster.mqtt(1), &Options::v5(filter).user("backend", PASSWORD), filter, 1)
    }

    fn stored(&self) -> u64 {
        get(self.cluster.api(1), "streams/all")["messages"].as_u64().expect("a count")
    }
}

/// Reads all commands that a site has received.
fn read_commands(site: &Cluster) -> Client {
    subscriber(site.mqtt(1), &Options::v5("reader"), "$stream/commands@earliest", 1)
}

#[track_caller]
fn next(client: &mut Client) -> String {
    client.recv(ARRIVES).expect("a message").text()
}

#[track_caller]
fn publish(client: &mut Client, topic: &str, numbers: Range<u32>) {
    for number in numbers {
        assert!(client.publish(topic, number.to_string(), 1).expect("PUBACK") < 0x80);
    }
}

#[track_caller]
fn receive(client: &mut Client, numbers: Range<u32>) {
    for number in numbers {
        assert_eq!(next(client), number.to_string());
    }
}

#[test]
fn lost_acknowledgements_and_a_crash_repeat_nothing_in_either_direction() {
    let mut center = Center::start(Duration::from_millis(400));
    let (mut site, mut device) = center.link_site();
    let mut watcher = center.subscribe("s/#");
    center.cable.set_cut(true);
    publish(&mut device, "plant/oven/1", 0..1);
    publish(&mut center.backend, "cmd/valve", 0..1);
    center.cable.set_cut(false);
    let reading = watcher.recv(ARRIVES).expect("the reading");
    receive(&mut device, 0..1);
    center.cable.set_cut(true);
    center.cluster.kill9(1);
    site.kill9(1);

    center.cluster.restart(1);
    site.restart(1);
    center.cable.set_cut(false);
    publish(&mut center.subscribe("unused"), "cmd/valve", 1..2);
    let mut commands = read_commands(&site);
    assert_eq!(commands.texts(3, ARRIVES).expect("the commands"), ["hello", "0", "1"]);
    drain(&site);
    assert_eq!(center.stored(), 2);
    let names: Vec<_> = reading.props.user().into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["rookery-origin-id", "rookery-origin-time", "rookery-hops", "rookery-seal"]);
}

#[test]
fn refusals_hold_only_their_topics_and_keep_the_order_of_a_key() {
    const ORDERS: u32 = 40;
    let mut center = Center::start(Duration::from_millis(10));
    run(center.cluster.api(1), "queue add stuck s/plant/print/+ --max-messages 1 --order-by publisher", "");
    run(center.cluster.api(1), "queue add orders s/plant/till/+ --max-messages 5 --order-by level:3", "");
    let (site, mut device) = center.link_site();
    let mut watcher = center.subscribe("s/plant/oven/+");
    for number in 0..ORDERS {
        for topic in ["plant/print/1", &format!("plant/till/{}", number % 7), "plant/denied", "plant/oven/1"]
        {
            publish(&mut device, topic, number..number + 1);
        }
    }
    receive(&mut watcher, 0..ORDERS);
    eventually("denials are dead letters", ARRIVES, || {
        (count(&site, "dead_letters") == u64::from(ORDERS)).then_some(())
    });

    let held = u64::from(2 * ORDERS - 6);
    eventually("only held messages take room", ARRIVES, || (count(&site, "waiting") == held).then_some(()));

    let mut worker = center.subscribe("$worker/orders/#");
    for number in 0..ORDERS + 5 {
        let job = worker.recv(ARRIVES).expect("a job");
        assert_eq!(job.text(), number.to_string());
        worker.publish(&format!("{}/done", job.topic), "", 1).expect("PUBACK");
        // The site does not know that a new topic has the same key.
        publish(&mut device, &format!("plant/till/new-{number}"), ORDERS + number..ORDERS + number + 1);
    }
}

#[test]
fn a_full_queue_at_the_site_holds_only_its_commands() {
    let mut center = Center::start(Duration::ZERO);
    let (site, _) = center.link_site();
    run(site.api(1), "queue add prints cmd/print/+ --max-messages 1 --order-by level:2", "");
    let mut valve = subscriber(site.mqtt(1), &Options::v5("valve"), "cmd/valve", 1);
    for number in 0..6 {
        publish(&mut center.backend, &format!("cmd/print/{}", number % 4), number..number + 1);
    }
    // More than the center's window.
    publish(&mut center.backend, "cmd/valve", 0..50);
    receive(&mut valve, 0..50);
    let mut worker = subscriber(site.mqtt(1), &Options::v5("worker"), "$queue/prints", 1);
    receive(&mut worker, 0..6);
}

#[test]
fn a_message_beyond_the_centers_property_limits_is_a_dead_letter() {
    let mut center = Center::start(Duration::ZERO);
    let (site, mut device) = center.link_site();
    let mut watcher = center.subscribe("s/#");
    for (number, bytes) in [(20, 1), (1, 3_000)] {
        let property = || Prop::Pair("name".into(), "v".repeat(bytes));
        let props =
            (0..number).fold(Props::default(), |props, _| props.with(prop::USER_PROPERTY, property()));
        device.publish_with("plant/oven/1", "refused", 1, false, props).expect("PUBACK");
    }
    publish(&mut device, "plant/oven/1", 0..1);
    receive(&mut watcher, 0..1);
    eventually("both are dead letters", ARRIVES, || (count(&site, "dead_letters") == 2).then_some(()));
}

#[test]
fn messages_expire_while_the_link_stalls() {
    let mut center = Center::start(Duration::ZERO);
    let (site, mut device) = center.link_site();
    let mut watcher = center.subscribe("s/#");
    let expiring = |seconds| Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(seconds));
    center.cable.set_cut(true);
    for (payload, seconds, qos) in [("stale", 1, 0), ("stale", 1, 1), ("fresh", 600, 1)] {
        center.backend.publish_with("cmd/door", payload, qos, false, expiring(seconds)).expect("sent");
        device.publish_with("plant/door/1", payload, qos, false, expiring(seconds)).expect("sent");
    }
    eventually("time passes", ARRIVES, || (count(&site, "oldest_ms") > 3_500).then_some(()));
    center.cable.set_cut(false);
    for (client, flow) in [(&mut device, "s-down"), (&mut watcher, "s-up")] {
        let message = client.recv(ARRIVES).expect("a message");
        assert_eq!(message.text(), "fresh");
        assert!(matches!(message.props.number(prop::MESSAGE_EXPIRY_S), Some(500..600)), "{message:?}");
        eventually("the drops are counted", ARRIVES, || {
            (status(site.api(1), flow)["dropped"] == 2).then_some(())
        });
    }
}

#[test]
fn retained_changes_at_qos_0_survive_an_outage() {
    let mut center = Center::start(Duration::ZERO);
    let (mut site, mut device) = center.link_site();
    center.backend.retain("cmd/limit", "old", 0).expect("sent");
    let setting = device.recv(ARRIVES).expect("the setting");
    assert_eq!((setting.text().as_str(), setting.qos), ("old", 0));
    site.kill9(1);
    for (topic, payload, qos) in [("cmd/limit", "older", 1), ("cmd/limit", "new", 0), ("cmd/hello", "", 0)] {
        center.backend.retain(topic, payload, qos).expect("sent");
    }
    site.restart(1);
    eventually("the site converges", ARRIVES, || {
        let mut reader = subscriber(site.mqtt(1), &Options::v5("reader"), "cmd/#", 1);
        (next(&mut reader) == "new" && reader.quiet().expect("a connection")).then_some(())
    });
}

/// Sends a request to `responder`, and returns the Response Topic that it sees.
#[track_caller]
fn response_topic(
    requester: &mut Client,
    responder: &mut Client,
    topic: &str,
    reply_to: &str,
) -> Option<String> {
    let props = Props::default().with(prop::RESPONSE_TOPIC, Prop::Str(reply_to.into()));
    assert!(requester.publish_with(topic, "request", 1, false, props).expect("PUBACK") < 0x80);
    responder.recv(ARRIVES).expect("the request").props.text(prop::RESPONSE_TOPIC).map(str::to_owned)
}

#[test]
fn a_response_topic_leads_only_where_its_sender_has_access() {
    let mut center = Center::start(Duration::ZERO);
    let (site, _) = center.link_site();
    for (cluster, user, rule) in [
        (&site, "sensor", "any plant/sensor/# inbox/# cmd/$reply/#"),
        (&site, "door", "any #"),
        (&center.cluster, "app", "any cmd/ask s/plant/app/# plant/#"),
    ] {
        run(cluster.api(1), &format!("users add {user}"), PASSWORD);
        run(cluster.api(1), &format!("rules add allow user {user} {rule}"), "");
    }
    let login = |user: &str| Options::v5(user).user(user, PASSWORD);
    let mut sensor = connect(site.mqtt(1), &login("sensor"));
    let mut door = subscriber(site.mqtt(1), &login("door"), "cmd/ask", 1);
    let mut service = center.subscribe("s/plant/sensor/#");

    let address =
        response_topic(&mut door, &mut service, "plant/sensor/1", "doors/front").expect("an address");
    assert!(response_topic(&mut sensor, &mut service, "plant/sensor/1", "inbox/1").is_some());
    for reply_to in ["doors/front", "cmd/valve", &address] {
        assert_eq!(response_topic(&mut sensor, &mut service, "plant/sensor/1", reply_to), None, "{reply_to}");
    }

    let mut app = connect(center.cluster.mqtt(1), &login("app"));
    for (reply_to, seen) in
        [("s/plant/app/1", Some("plant/app/1")), ("s/plant/oven/1", None), ("plant/oven/1", None)]
    {
        assert_eq!(response_topic(&mut app, &mut door, "cmd/ask", reply_to).as_deref(), seen, "{reply_to}");
    }

    let sql = r#"SELECT pub_props.'Response-Topic' AS reply FROM "inbox/echo""#;
    flow(site.api(1), &["add", "echo", sql, "--to", "topic:${reply}"]);
    door.subscribe(&[("+/front", 1)]).expect("SUBACK");
    for reply_to in ["doors/front", "inbox/front"] {
        let props = Props::default().with(prop::RESPONSE_TOPIC, Prop::Str(reply_to.into()));
        sensor.publish_with("inbox/echo", "unlock", 1, false, props).expect("PUBACK");
    }
    assert_eq!(door.recv(ARRIVES).expect("a response").topic, "inbox/front");
}

#[test]
fn a_namesake_takes_no_queued_commands() {
    let mut center = Center::start(Duration::ZERO);
    let (mut first, _) = center.link_site();
    first.kill9(1);
    publish(&mut center.backend, "cmd/valve", 0..5);
    let (namesake, mut other_device) = center.add_site("");
    assert_eq!(next(&mut other_device), "hello");

    first.restart(1);
    publish(&mut center.backend, "cmd/valve", 5..10);
    receive(&mut other_device, 5..10);
    let mut device = read_commands(&first);
    while next(&mut device) != "0" {}
    receive(&mut device, 1..10);
    for site in [&first, &namesake] {
        publish(&mut connect(site.mqtt(1), &Options::v5("oven")), "plant/oven/1", 0..5);
        drain(site);
    }
    assert_eq!(center.stored(), 11);
}

#[test]
fn a_declared_replacement_gets_the_queued_commands_and_cannot_take_them_back() {
    let mut center = Center::start(Duration::ZERO);
    let (mut lost, _) = center.link_site();
    lost.kill9(1);
    publish(&mut center.backend, "cmd/valve", 0..5);
    let (mut second, mut device) = center.add_site(" --replaces");
    while next(&mut device) != "0" {}
    center.backend.retain("cmd/hello", "linked", 1).expect("PUBACK");
    while next(&mut device) != "linked" {}
    second.node(1).stop();

    publish(&mut center.backend, "cmd/valve", 5..6);
    let (mut third, mut device) = center.add_site(" --replaces");
    while next(&mut device) != "5" {}
    third.kill9(1);
    publish(&mut center.backend, "cmd/valve", 6..7);
    center.backend.retain("cmd/hello", "again", 1).expect("PUBACK");

    second.restart(1);
    let mut reader = read_commands(&second);
    let received: Vec<_> =
        std::iter::repeat_with(|| next(&mut reader)).take_while(|text| text != "again").collect();
    assert!(received.iter().all(|text| text != "6"), "{received:?}");
    third.restart(1);
    let mut reader = read_commands(&third);
    while next(&mut reader) != "6" {}
}
