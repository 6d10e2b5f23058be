//! Two tenants use the same names for every feature, and each sees only its own, under its local names.

use std::net::SocketAddr;

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT, PortBlock};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Error, Options, Packet, Prop, Props, Version, Will, prop, subscribe};
use serde_json::{Value, json};

use crate::access::CHEAP;
use crate::flows::flow;
use crate::streams::{get, put, subscriber};

const CONFIG: &str = r#"
[clients]
subscriptions = ["to/%u/%c"]
sender_stamps = ["chat/#"]
device_kinds = ["web=web-*"]
replaced_topic = "bye/${username}"
replaced_payload = "${clientid} ${device}"
"#;
const TOPIC_NAME_INVALID: u8 = 0x90;

fn ann(client: &str) -> Options {
    Options::v5(client).user("ann", "password")
}

/// The namesake outside tenants. With the same password, its login would be ambiguous.
fn outsider(client: &str) -> Options {
    Options::v5(client).user("ann", "outside")
}

#[track_caller]
fn post(api: SocketAddr, path: &str, body: &Value) -> u16 {
    http::post(api, &format!("/api/v1/{path}"), &body.to_string()).expect("an answer").0
}

/// The topic and payload of the next message, and its sender stamps.
#[track_caller]
fn next(client: &mut Client) -> String {
    let message = client.recv(TIMEOUT).expect("a message");
    let stamps = message.props.user().into_iter().filter(|(name, _)| name.starts_with("rookery-"));
    stamps.fold(format!("{} {}", message.topic, message.text()), |text, (_, name)| format!("{text} {name}"))
}

/// The topic of the next message, and the names in its JSON payload.
#[track_caller]
fn next_event(client: &mut Client) -> String {
    let message = client.recv(TIMEOUT).expect("an event");
    let event: Value = serde_json::from_str(&message.text()).expect("JSON");
    format!("{} {}", message.topic, json!([event["clientid"], event["username"], event["device"]]))
}

#[track_caller]
fn send(client: &mut Client, topic: &str, payload: &str) {
    assert_eq!(client.publish(topic, payload, 1).expect("PUBACK"), 0, "{topic}");
}

/// Every payload is the tenant's name, which shows a message that has crossed over.
#[derive(Clone, Copy)]
struct Tenant {
    name: &'static str,
    api: SocketAddr,
    mqtt: SocketAddr,
}

impl Tenant {
    fn global(self, local: &str) -> String {
        format!("$tenant/{}/{local}", self.name)
    }

    fn path(self, collection: &str, local: &str) -> String {
        format!("{collection}/%24tenant%2F{}%2F{local}", self.name)
    }

    fn declare(self) {
        let api = self.api;
        put(api, &format!("tenants/{}", self.name), &json!({}));
        put(api, &self.path("users", "ann"), &json!({ "password_hash": CHEAP }));
        let stream = json!({ "filters": [self.global("chat/#")], "dedup_window_ms": 600_000 });
        put(api, &self.path("streams", "chat"), &stream);
        let queue = json!({ "filters": [self.global("jobs/#")], "order_by": "level:2" });
        put(api, &self.path("queues", "jobs"), &queue);
        put(api, &self.path("groups", "staff"), &json!({ "subscriptions": ["inbox/${group}/%c"] }));
        let members = format!("{}/members", self.path("groups", "staff"));
        assert_eq!(post(api, &members, &json!({ "add": [self.global("ann")] })), 200);
        for foreign in ["ann", "$tenant/other/ann"] {
            assert_eq!(post(api, &members, &json!({ "add": [foreign] })), 400, "{foreign}");
        }
        let spy = json!({ "name": self.global("spy"), "filters": ["$tenant/+/chat/#"] });
        assert_eq!(post(api, "streams", &spy), 400);
    }

    fn uses_presence_and_sys(self) {
        let mut sys = subscriber(self.mqtt, &ann("sys"), "$SYS/#", 0);
        let mut shared = subscriber(self.mqtt, &ann("shared"), "$share/g/$SYS/brokers/+/clients/web-1/+", 0);
        let mut presence = subscriber(self.mqtt, &ann("presence"), "$presence/clients/web-1", 1);
        assert_eq!(next_event(&mut presence), r#"$presence/clients/web-1 ["web-1",null,null]"#);
        let mut first = connect(self.mqtt, &ann("web-1"));
        assert_eq!(next_event(&mut presence), r#"$presence/clients/web-1 ["web-1","ann","web"]"#);
        let connected = r#"$SYS/brokers/n1/clients/web-1/connected ["web-1","ann","web"]"#;
        assert_eq!(next_event(&mut shared), connected);
        for event in std::iter::repeat_with(|| next_event(&mut sys)).take_while(|event| event != connected) {
            assert!(event.starts_with("$SYS/brokers/n1/clients/") && !event.contains("tenant"), "{event}");
        }
        let _second = connect(self.mqtt, &ann("web-1"));
        assert_eq!(next(&mut first), "bye/ann web-1 web");
    }

    fn uses_subscriptions_of_the_server(self) {
        let (name, away) = (self.name, ann("phone").persistent());
        connect(self.mqtt, &away).disconnect().expect("disconnects");
        let path = format!("{}/subscriptions", self.path("clients", "phone"));
        assert_eq!(post(self.api, &path, &json!({ "subscriptions": ["extra/%c"] })), 200);
        let (mut sender, topics) =
            (connect(self.mqtt, &ann("sender")), ["to/ann/phone", "inbox/staff/phone", "extra/phone"]);
        topics.iter().for_each(|topic| send(&mut sender, topic, name));
        let mut phone = resume(self.mqtt, &away);
        assert_eq!(topics.map(|_| next(&mut phone)), topics.map(|topic| format!("{topic} {name}")));
        send(&mut sender, "$delayed/0/extra/phone", name);
        assert_eq!(next(&mut phone), format!("extra/phone {name}"));
    }

    fn uses_a_stream(self) {
        let mut writer = connect(self.mqtt, &ann("writer"));
        let pairs = [("msg-id", "1"), ("rookery-username", "bob")];
        let props = pairs.map(|(name, value)| (prop::USER_PROPERTY, Prop::Pair(name.into(), value.into())));
        for _ in 0..2 {
            writer.publish_with("chat/7", self.name, 1, false, Props(props.clone().into())).expect("PUBACK");
        }
        let message = format!("chat/7 {} ann writer", self.name);
        for (options, filter, notice) in [
            (ann("reader"), "#", "caught-up"),
            (ann("reader-2"), "+/#", "caught-up/_"),
            (ann("reader-3").persistent(), "+/chat/+", "caught-up/chat/_"),
        ] {
            let mut reader = subscriber(self.mqtt, &options, &format!("$reader/chat@earliest/{filter}"), 1);
            assert_eq!(next(&mut reader), format!("$reader/chat@earliest/0/{message}"));
            assert_eq!(next(&mut reader), format!(r#"$reader/chat@earliest/{notice} {{"next_offset":1}}"#));
        }
        assert_eq!(
            next(&mut subscriber(self.mqtt, &ann("plain"), "$stream/chat@earliest/chat/7", 1)),
            message
        );
        writer.send(&subscribe(Version::V5, 99, &[("$stream/none", 1)], &Props::default())).expect("sent");
        let Ok(Packet::SubAck { props, .. }) = writer.packet(TIMEOUT) else { panic!("no SUBACK") };
        let why = props.text(prop::REASON_STRING).expect("a reason");
        assert!(why.starts_with(r#"stream "none" not found"#), "{why}");
    }

    fn uses_a_work_queue(self) {
        let (name, queue) = (self.name, self.path("queues", "jobs"));
        let mut sender = connect(self.mqtt, &ann("producer"));
        send(&mut sender, "jobs/7/resize", name);
        let job = get(self.api, &format!("{queue}/jobs"))["jobs"][0].take();
        assert_eq!(job["key"], "7");
        let topic = format!("$worker/jobs/{}/1/jobs/7/resize", job["job_id"]);
        let mut worker = subscriber(self.mqtt, &ann("worker"), "$worker/jobs/#", 1);
        assert_eq!(next(&mut worker), format!("{topic} {name}"));
        send(&mut worker, &format!("{topic}/done"), "");
        assert_eq!(worker.unsubscribe(&["$worker/jobs/#"]).expect("UNSUBACK"), [0]);
        // The first filter names the queue. The second names none, and so is a shared subscription.
        assert_eq!(
            worker.subscribe(&[("$queue/jobs/jobs/#", 1), ("$queue/alias/+", 1)]).expect("SUBACK"),
            [1, 1]
        );
        for topic in ["jobs/7/crop", "alias/1"] {
            send(&mut sender, topic, name);
            assert_eq!(next(&mut worker), format!("{topic} {name}"));
        }
    }

    fn meets_a_service(self, at: SocketAddr) {
        let name = self.name;
        let mut inside = subscriber(self.mqtt, &ann("inside"), "chat/#", 1);
        let mut service = subscriber(at, &outsider("service"), "audit", 1);
        send(&mut service, &self.global("chat/news"), name);
        assert_eq!(next(&mut inside), format!("chat/news {name}"), "the outsider ann has no stamp");
        send(&mut inside, "chat/report", name);
        for topic in ["chat/report", "chat/echo"] {
            assert_eq!(next(&mut inside), format!("{topic} {name} ann inside"));
        }
        assert_eq!(
            next(&mut service),
            format!("audit {name}:chat/report $tenant/{name}/ann $tenant/{name}/inside")
        );

        for topic in [format!("$tenant/{name}"), self.global("$x"), format!("$delayed/1/$tenant/{name}")] {
            assert_eq!(service.publish(&topic, "", 1).expect("PUBACK"), TOPIC_NAME_INVALID, "{topic}");
            assert_eq!(post(self.api, "publish", &json!({ "topic": topic })), 400, "{topic}");
        }
        let dying = Client::connect(at, &outsider("dying").will(Will::new(&self.global("$x"), "", 1)));
        assert!(matches!(dying, Err(Error::Refused(TOPIC_NAME_INVALID))));
        assert!(service.publish("$tenant/undeclared", "", 1).expect("PUBACK") < 0x80);
    }
}

#[test]
fn two_tenants_use_the_same_names_for_every_feature() {
    let mut ports = PortBlock::reserve();
    let listeners = ["acme", "globex"].map(|name| (name, ports.address()));
    let table = |(name, at)| format!("[listeners.tcp.{name}]\nbind = \"{at}\"\ntenant = \"{name}\"\n");
    let cluster = Cluster::start_with(1, &format!("{PATIENT}{CONFIG}{}", listeners.map(table).concat()));
    let api = cluster.api(1);
    let tenants = listeners.map(|(name, mqtt)| Tenant { name, api, mqtt });

    put(api, "tenants/other", &json!({}));
    put(api, "users/ann", &json!({ "password": "outside" }));
    put(api, "rules", &json!({ "rules": ["allow any # $#"] }));
    assert_eq!(
        post(api, "streams", &json!({ "name": "$tenant/none/s", "filters": ["$tenant/none/#"] })),
        404
    );
    let sql = r#"SELECT tenant + ':' + local_topic AS payload FROM "$tenant/+/chat/report""#;
    flow(api, &["add", "audit", sql, "--to", "topic:audit"]);
    let sql = r#"SELECT tenant FROM "$tenant/+/chat/report""#;
    flow(
        api,
        &["add", "echo", sql, "--to", "topic:$tenant/${tenant}/chat/echo", "--with", "payload=${tenant}"],
    );

    for step in [
        Tenant::declare,
        Tenant::uses_presence_and_sys,
        Tenant::uses_subscriptions_of_the_server,
        Tenant::uses_a_stream,
        Tenant::uses_a_work_queue,
    ] {
        tenants.into_iter().for_each(step);
    }
    for tenant in tenants {
        tenant.meets_a_service(cluster.mqtt(1));
    }
}
