//! The operations whose instructions `scripts/test instructions` counts. It runs this test in valgrind, which counts
//! inside of [`counted`] only.

use std::hint::black_box;

use session::testing::{encoded, publish_bytes};

use super::speed::{OTHERS, other, subscribe_others};
use super::*;

/// Enough to average what depends on the seeds of hash maps.
const TIMES: usize = 1_000;
const FANOUTS: usize = 20;
const PAYLOAD: [u8; 64] = [b'x'; 64];

#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    work();
    // Without it the call would be a jump, and valgrind would not see the end.
    black_box(work);
}

/// Ends an operation: valgrind writes what it has counted since the last one.
#[inline(never)]
fn report(name: &str, times: usize) {
    println!("counted {times} {name}");
}

fn count(name: &str, mut work: impl FnMut(usize)) {
    for n in 0..TIMES {
        counted(&mut || work(n));
    }
    report(name, TIMES);
}

fn codec() {
    for qos in [Q0, Q1] {
        let bytes = publish_bytes(Version::V5, "building/7/temperature", &PAYLOAD, qos, qos as u16);
        count(&format!("decode PUBLISH at QoS {}", qos as u8), |_| {
            let length = mqtt::frame_len(&bytes, u32::MAX).expect("a packet").expect("a whole packet");
            black_box(mqtt::decode(&bytes[..length], Some(Version::V5))).expect("a valid packet");
        });
        let message = session::testing::publication("building/7/temperature", &PAYLOAD, qos, 0);
        let mut out = Vec::with_capacity(bytes.len());
        count(&format!("encode PUBLISH at QoS {}", qos as u8), |_| {
            out.clear();
            let publish = PublishOut { packet_id: qos as u16, ..PublishOut::new(Version::V5, &message) };
            encode::publish(black_box(&mut out), &publish).expect("fits");
        });
        assert_eq!(out, bytes);
    }
    let connect = Connect { client_id: "sensor-7", ..Connect::new(Version::V5) };
    let mut out = Vec::with_capacity(100);
    count("encode CONNECT", |_| {
        out.clear();
        encode::connect(black_box(&mut out), &connect).expect("fits");
    });
    count("decode CONNECT", |_| {
        black_box(mqtt::decode(&out, None)).expect("a valid packet");
    });
}

/// The search of a topic with one subscriber.
fn search(broker: &Broker) {
    // They are spread over all first levels.
    let others: Vec<_> = (0..TIMES).map(|n| other(n * OTHERS / TIMES + n % 10)).collect();
    let below = others.iter().enumerate().map(|(n, topic)| format!("{topic}/{n}")).collect();
    for (kind, topics) in [("", others), (" with wildcards", below)] {
        count(&format!("find the subscriber of a topic among {OTHERS} filters{kind}"), |n| {
            let found = broker.state().routing().match_publish(&topics[n], "", Q1, A);
            assert!(found.must_log);
        });
    }
}

/// The claim of the client id is committed and applied at once.
fn connect(bench: &mut Bench) {
    let names: Vec<_> = (0..TIMES).map(|n| format!("client-{n}")).collect();
    let mut clients = Vec::with_capacity(TIMES);
    count("let a client in", |n| {
        let connect = Connect { client_id: &names[n], ..Connect::new(Version::V5) };
        clients.push(bench.dial(A, &connect));
        let last = bench.commit(A);
        bench.apply(A, last);
    });
    for mut client in clients {
        assert_eq!(client.take(), ["CONNACK 00"]);
        client.lose();
    }
}

/// A PUBLISH on its way from one client to others, and their acknowledgements.
async fn publish(bench: &mut Bench, subscribers: usize, times: usize) {
    let topic = format!("to/{subscribers}");
    let names: Vec<_> = (0..subscribers).map(|n| format!("{topic}/{n}")).collect();
    let dial = |name| bench.dial(A, &Connect { client_id: name, ..Connect::new(Version::V5) });
    let mut clients: Vec<_> = names.iter().map(|name| dial(name)).collect();
    let mut publisher = dial("publisher");
    bench.settle().await;
    for client in &mut clients {
        client.subscribe(&topic, Q1);
    }
    bench.settle().await;
    for client in &mut clients {
        assert_eq!(client.take(), ["CONNACK 00", "SUBACK 1"]);
    }
    for qos in [Q0, Q1] {
        let packet = publish_bytes(Version::V5, &topic, &PAYLOAD, qos, qos as u16);
        for _ in 0..times {
            counted(&mut || publisher.send(&packet));
            publisher.link.bytes.lock().clear();
            for client in &mut clients {
                let packet_id = received(client);
                if qos == Q1 {
                    let puback =
                        encoded(|out| encode::puback(out, Version::V5, packet_id, ReasonCode::Success));
                    counted(&mut || client.send(&puback));
                }
            }
        }
        report(&format!("publish to {subscribers} at QoS {}", qos as u8), times);
    }
}

/// Takes the only packet that the client has received, a PUBLISH, and returns its packet id.
fn received(client: &Client) -> u16 {
    let mut bytes = client.link.bytes.lock();
    let packet = mqtt::decode_from_server(&bytes, Version::V5).expect("a valid packet");
    let mqtt::Packet::Publish(publish) = packet else { panic!("{packet:?}") };
    let packet_id = publish.packet_id;
    bytes.clear();
    packet_id
}

#[tokio::test]
#[ignore = "instructions: runs under valgrind"]
async fn hot_paths() {
    codec();
    let mut bench = Bench::start(2).await;
    subscribe_others(&mut bench).await;
    search(bench.broker(A));
    connect(&mut bench);
    publish(&mut bench, 1, TIMES).await;
    publish(&mut bench, 1_000, FANOUTS).await;
}
