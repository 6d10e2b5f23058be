//! Tests the tests' own client and load generator against mosquitto, so that failures elsewhere are due to Rookery.

use std::time::Duration;

use cluster_tests::fresh;
use cluster_tests::load::{Engine, Idle, Job, Shape, Subscribed, run};
use cluster_tests::mqtt::{Client, Error, Options, Prop, Props, Transport, VERSIONS, Version, Will, prop};
use cluster_tests::servers::Mosquitto;
use cluster_tests::traffic::{Collector, Traffic};

const SOON: Duration = Duration::from_secs(10);

#[test]
#[ignore = "release: needs mosquitto"]
fn the_client_speaks_every_version_over_tcp_and_websocket() {
    let Some(broker) = Mosquitto::start() else { return };
    let mqtt = broker.server.address;
    for transport in [Transport::Tcp(mqtt), Transport::Ws(broker.ws)] {
        for version in VERSIONS {
            let topic = fresh("t");
            let mut sub = Client::connect(transport, &Options::new(version, &fresh("s"))).expect("connects");
            assert_eq!(sub.subscribe(&[(&topic, 2)]).expect("SUBACK"), [2]);
            let will = Will::new(&topic, "gone", 1);
            let dying = Options::new(version, &fresh("p")).will(will);
            let mut publ = Client::connect(transport, &dying).expect("connects");
            for qos in 0..=2 {
                assert_eq!(publ.publish(&topic, format!("{qos}"), qos).expect("acknowledged"), 0);
                let got = sub.recv(SOON).expect("arrives");
                assert_eq!((got.text(), got.qos), (qos.to_string(), qos));
            }
            publ.retain(&fresh("kept"), "x", 1).expect("acknowledged");
            publ.crash();
            assert_eq!(sub.texts(1, SOON).expect("the will"), ["gone"]);
            assert!(sub.quiet().expect("connected"));
            sub.unsubscribe(&[&topic]).expect("UNSUBACK");
            sub.disconnect().expect("disconnects");
        }
    }
}

#[test]
#[ignore = "release: needs mosquitto"]
fn the_client_keeps_sessions_and_is_taken_over() {
    let Some(broker) = Mosquitto::start() else { return };
    let mqtt = broker.server.address;
    let options = Options::v5(&fresh("session")).persistent();
    let topic = fresh("t");
    let mut old = Client::connect(mqtt, &options).expect("connects");
    assert!(!old.session_present);
    old.auto_ack = false;
    old.subscribe_with(&[(&topic, 1)], &Props::default().with(prop::SUBSCRIPTION_ID, Prop::Varint(300)))
        .expect("SUBACK");
    let mut publ = Client::connect(mqtt, &Options::v5(&fresh("p"))).expect("connects");
    let props = Props::default().with(prop::USER_PROPERTY, Prop::Pair("a".into(), "b".into()));
    publ.publish_with(&topic, "open", 1, false, props).expect("acknowledged");
    let first = old.recv(SOON).expect("arrives");
    assert_eq!(
        (first.props.user(), first.props.numbers(prop::SUBSCRIPTION_ID)),
        (vec![("a", "b")], vec![300])
    );
    let mut new = Client::connect(mqtt, &options).expect("takes over");
    assert!(new.session_present);
    // mosquitto sends no reason code, though it could.
    let ended = old.ending(SOON);
    assert!(matches!(ended, Ok(Error::Disconnected(0x8e) | Error::Closed)), "{ended:?}");
    let again = new.recv(SOON).expect("redelivered");
    assert_eq!((again.id, again.dup, again.text().as_str()), (first.id, true, "open"));
}

#[test]
#[ignore = "release: needs mosquitto"]
fn a_client_that_breaks_the_protocol_sees_the_reason() {
    let Some(broker) = Mosquitto::start() else { return };
    let mqtt = broker.server.address;
    let mut bad = Client::connect(mqtt, &Options::v5(&fresh("bad"))).expect("connects");
    bad.send(&[0x36, 6, 0, 1, b'a', 0, 1, 0]).expect("sent");
    assert!(matches!(bad.ending(SOON), Ok(Error::Disconnected(_) | Error::Closed)));
    let mut bad = Client::open(mqtt, Version::V311).expect("connects");
    bad.send(&[0xc0, 0]).expect("sent");
    assert!(matches!(bad.ending(SOON), Ok(Error::Closed)));
}

#[test]
#[ignore = "release: needs mosquitto"]
fn the_collector_misses_nothing_when_it_moves() {
    let Some(broker) = Mosquitto::start() else { return };
    let mqtt = broker.server.address;
    let prefix = fresh("load");
    let mut collector = Collector::subscribe(mqtt, &prefix);
    let traffic = Traffic::start(&prefix, &[mqtt], 3);
    traffic.wait_more(200);
    assert!(collector.collect(Duration::from_millis(50)));
    collector.leave();
    traffic.wait_more(50);
    collector.move_to(mqtt);
    let acked = traffic.stop();
    collector.expect_all(&acked, &[mqtt], SOON);
}

#[test]
#[ignore = "release: needs mosquitto"]
fn the_load_generator_measures_every_shape() {
    let Some(broker) = Mosquitto::start() else { return };
    let mqtt = broker.server.address;
    for shape in [Shape::FanIn(10), Shape::FanOut(20), Shape::Pairs(10)] {
        for qos in [0, 1, 2] {
            let measured = Duration::from_millis(200);
            let run = |job: &Job| run(job, measured, &[broker.server.pid()]);
            let mut job = Job::new(shape, qos, mqtt);
            let m = run(&job).expect("measures");
            assert!(m.delivered > 100 && m.p50_us <= m.p99_us && m.p99_us > 0, "{shape:?} {qos}: {m:?}");
            assert!(m.seconds >= 0.2 && m.broker_cpu_s > 0.0 && m.broker_cpu_s < 0.5, "{m:?}");
            job.rate = Some(50);
            let messages =
                run(&job).expect("measures").delivered / if shape == Shape::FanOut(20) { 20 } else { 1 };
            assert!((5..=15).contains(&messages), "{messages} messages in 0.2 s at 50 a second");
            if qos > 0 {
                (job.rate, job.subscribed) = (None, Subscribed::Away);
                let m = run(&job).expect("measures");
                assert!(
                    m.delivered > 100 && m.p99_us > 0,
                    "{shape:?} {qos}, while subscribers are away: {m:?}"
                );
            }
        }
    }
    let mut idle = Idle::connect(mqtt, 300).expect("connects");
    assert_eq!(idle.connections.len(), 300);
    idle.subscribe().expect("subscribes");
}

#[test]
fn a_drain_receives_every_message_and_fails_if_sessions_are_lost() {
    let Some(mut broker) = Mosquitto::start() else { return };
    let job = Job::new(Shape::Scatter(3, 5), 1, broker.server.address);
    let fill = || {
        let job =
            Job { subscribed: Subscribed::Away, rate: Some(1_000), topic_root: fresh("load"), ..job.clone() };
        let mut engine = Engine::connect(job).expect("connects");
        while engine.sent() < 50 {
            engine.drive(Duration::from_millis(10)).expect("publishes");
        }
        engine.finish().expect("acknowledged");
        engine
    };
    let (kept, lost) = (fill(), fill());
    let sent = kept.sent() as u64;
    assert_eq!(kept.drain(&[]).expect("drains").delivered, sent);
    broker.server.kill();
    broker.server.restart();
    assert!(lost.drain(&[]).is_err());
}
