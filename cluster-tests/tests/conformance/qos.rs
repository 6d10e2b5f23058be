//! The handshakes of QoS 1 and 2, in both directions and across connections.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_tests::conformance::{Case, Outcome, Site, case};
use cluster_tests::mqtt::{Ack, AckKind, Client, Error, Options, Packet, Prop, Props, Publish, prop};

use crate::messages::{SOON, ack_with, both_sessions, expect_ack, message, next_publish, sent_so_far, texts};

pub const CASES: &[Case] = &[
    case("a message arrives at the lower of the published and the granted QoS", lower_qos)
        .v3(&["3.8.4-6", "4.3.1-1", "3.3.1-2", "2.3.1-5"])
        .v5(&["3.8.4-8", "4.3.1-1", "3.3.1-2", "2.2.1-2"]),
    case("overlapping subscriptions get one copy at their highest QoS", overlapping)
        .v3(&["3.3.5-1"])
        .v5(&["3.3.4-2"]),
    case("overlapping subscriptions get one copy per subscription identifier", copy_per_identifier)
        .v5(&["3.3.4-3", "3.3.4-4", "3.3.4-5"]),
    case("each delivery has a packet id that is not in use", packet_ids)
        .v3(&["2.3.1-4", "4.3.2-1", "4.3.3-1"])
        .v5(&["2.2.1-4", "4.3.2-1", "4.3.2-2", "4.3.3-1", "4.3.3-2"]),
    case("as QoS 2 sender the broker answers PUBREC with PUBREL and does not repeat the message", releases)
        .v3(&["4.3.3-1", "2.3.1-6"])
        .v5(&["4.3.3-4", "4.3.3-6", "2.2.1-5", "3.6.2-1"]),
    case("as QoS 2 receiver the broker delivers a message once until its PUBREL", receives_once)
        .v3(&["4.3.3-2"])
        .v5(&["4.3.3-8", "4.3.3-10", "4.3.3-11", "4.3.3-12"]),
    case("a persistent session's QoS 2 publish is completed on another connection", publisher_resumes)
        .v3(&["4.3.3-2", "4.4.0-1", "3.1.2-4"])
        .v5(&["4.3.3-10", "4.3.3-11", "4.3.3-12", "4.1.0-1", "3.1.2-5"]),
    case("a clean start discards an unfinished QoS 2 publish", clean_start_forgets)
        .v3(&["3.1.2-6"])
        .v5(&["3.1.2-4"]),
    case("a persistent session's unacknowledged messages are sent again when it resumes", subscriber_resumes)
        .v3(&["4.4.0-1", "4.6.0-1", "3.3.1-1", "4.3.2-1", "4.3.3-1"])
        .v5(&["4.4.0-1", "4.6.0-1", "3.3.1-1", "4.3.2-3", "4.3.3-3", "4.3.3-5", "4.3.3-6", "4.1.0-1"]),
    case("nothing is sent again on the same connection", not_before_resuming)
        .v3(&["4.4.0-1"])
        .v5(&["4.4.0-1"]),
    case("a clean start discards unacknowledged messages", clean_start_drops)
        .v3(&["3.1.2-6"])
        .v5(&["3.1.2-4"]),
    case("an error code in PUBACK or PUBREC ends a delivery", refused_deliveries).v5(&["4.4.0-2"]),
    case("a subscriber may acknowledge with No matching subscribers", no_matching_subscribers)
        .v5(&["4.3.3-4"]),
    case("a QoS 2 handshake is completed although the message has expired", expired_handshake)
        .v5(&["4.3.3-7", "4.3.3-13"]),
];

fn lower_qos(at: &Site) -> Outcome {
    for granted in 0..=2 {
        let topic = at.topic();
        let kept = at.persistent();
        let mut clean = at.subscriber(&topic, granted)?;
        let mut persistent = Client::connect(at.far(), &kept)?;
        persistent.subscribe(&[(&topic, granted)])?;
        for options in both_sessions(at) {
            let mut publisher = Client::connect(at.near(), &options)?;
            for published in 0..=2 {
                let text = format!("{published} to {granted}");
                publisher.publish(&topic, &text, published)?;
                for subscriber in [&mut clean, &mut persistent] {
                    let got = at.recv(subscriber)?;
                    assert_eq!((got.text(), got.qos, got.dup), (text.clone(), published.min(granted), false));
                }
            }
            at.forget(&options)?;
        }
        at.forget(&kept)?;
    }
    Ok(())
}

fn overlapping(at: &Site) -> Outcome {
    for options in both_sessions(at) {
        let topic = at.topic();
        let mut subscriber = Client::connect(at.far(), &options)?;
        let filters = [(format!("{topic}/a"), 0), (format!("{topic}/+"), 2), (format!("{topic}/#"), 1)];
        for (filter, qos) in &filters {
            assert_eq!(subscriber.subscribe(&[(filter, *qos)])?, [*qos]);
        }
        let mut publisher = at.client()?;
        for qos in 0..=2 {
            publisher.publish(&filters[0].0, "x", qos)?;
            let got = at.received(&mut publisher, &mut subscriber)?;
            assert_eq!(got.len(), 1, "copies at QoS {qos}");
            assert_eq!(got[0].qos, qos);
        }
        at.forget(&options)?;
    }
    Ok(())
}

fn copy_per_identifier(at: &Site) -> Outcome {
    for options in both_sessions(at) {
        let topic = at.topic();
        let mut subscriber = Client::connect(at.far(), &options)?;
        // The level below the topic, the QoS and the identifier; 0: none.
        for (rest, qos, id) in [("a", 0, 200), ("+", 2, 201), ("a/#", 1, 201), ("#", 1, 0)] {
            let props = match id {
                0 => Props::default(),
                _ => Props::default().with(prop::SUBSCRIPTION_ID, Prop::Varint(id)),
            };
            assert_eq!(subscriber.subscribe_with(&[(&format!("{topic}/{rest}"), qos)], &props)?, [qos]);
        }
        let mut publisher = at.client()?;
        for qos in 0..=2 {
            publisher.publish(&format!("{topic}/a"), "x", qos)?;
            let got = at.received(&mut publisher, &mut subscriber)?;
            let mut copies: Vec<_> =
                got.iter().map(|copy| (copy.props.numbers(prop::SUBSCRIPTION_ID), copy.qos)).collect();
            copies.sort_unstable();
            assert_eq!(copies, [(vec![], qos.min(1)), (vec![200], 0), (vec![201], qos)], "QoS {qos}");
        }
        at.forget(&options)?;
    }
    Ok(())
}

fn packet_ids(at: &Site) -> Outcome {
    const COUNT: usize = 20;
    for options in both_sessions(at) {
        let topic = at.topic();
        let mut subscriber = Client::connect(at.far(), &options)?;
        subscriber.auto_ack = false;
        subscriber.subscribe(&[(&topic, 2)])?;
        let mut publisher = at.client()?;
        let mut open = BTreeSet::new();
        for round in 0..3 {
            for i in 0..COUNT {
                publisher.publish(&topic, i.to_string(), 1 + (i % 2) as u8)?;
            }
            let mut fresh = Vec::new();
            for _ in 0..COUNT {
                let got = next_publish(&mut subscriber)?;
                assert!(!got.dup, "DUP on a first PUBLISH, round {round}");
                assert!(open.insert(got.id), "id {} is in use", got.id);
                fresh.push(got);
            }
            // Completes every fourth delivery, the others stay open.
            for got in fresh.iter().step_by(4) {
                assert_eq!(got.qos, fresh[0].qos);
                let (kind, last) = match got.qos {
                    1 => (AckKind::PubAck, None),
                    _ => (AckKind::PubRec, Some(AckKind::PubComp)),
                };
                subscriber.send_ack(kind, got.id)?;
                if let Some(last) = last {
                    expect_ack(&mut subscriber, AckKind::PubRel, got.id)?;
                    subscriber.send_ack(last, got.id)?;
                }
                open.remove(&got.id);
            }
        }
        at.forget(&options)?;
    }
    Ok(())
}

fn releases(at: &Site) -> Outcome {
    for options in both_sessions(at) {
        let topic = at.topic();
        let mut subscriber = Client::connect(at.far(), &options)?;
        subscriber.auto_ack = false;
        subscriber.subscribe(&[(&topic, 2)])?;
        at.client()?.publish(&topic, "x", 2)?;
        let got = next_publish(&mut subscriber)?;
        assert_eq!((got.qos, got.dup), (2, false));
        for _ in 0..2 {
            subscriber.send_ack(AckKind::PubRec, got.id)?;
            assert_eq!(expect_ack(&mut subscriber, AckKind::PubRel, got.id)?, 0);
        }
        subscriber.send_ack(AckKind::PubComp, got.id)?;
        assert_eq!(sent_so_far(&mut subscriber)?, []);
        // The delivery is complete, so its id is unknown.
        subscriber.send_ack(AckKind::PubRec, got.id)?;
        let code = expect_ack(&mut subscriber, AckKind::PubRel, got.id)?;
        assert_eq!(code, if at.is_v5() { 0x92 } else { 0 });
        at.forget(&options)?;
    }
    Ok(())
}

/// Sends PUBLISH at QoS 2 and asserts a successful PUBREC.
#[track_caller]
fn half(publisher: &mut Client, message: &Publish) -> Outcome {
    publisher.send_publish(message)?;
    assert!(expect_ack(publisher, AckKind::PubRec, message.id)? < 0x80);
    Ok(())
}

/// Sends PUBREL and asserts a successful PUBCOMP.
#[track_caller]
fn release(publisher: &mut Client, id: u16) -> Outcome {
    publisher.send_ack(AckKind::PubRel, id)?;
    assert_eq!(expect_ack(publisher, AckKind::PubComp, id)?, 0);
    Ok(())
}

fn receives_once(at: &Site) -> Outcome {
    for options in both_sessions(at) {
        let topic = at.topic();
        let mut subscriber = at.subscriber(&topic, 2)?;
        let mut publisher = Client::connect(at.near(), &options)?;
        let first = message(&topic, "first", 2, 7);
        half(&mut publisher, &first)?;
        half(&mut publisher, &Publish { dup: true, ..first.clone() })?;
        // Only the packet id counts, not DUP or the content.
        half(&mut publisher, &message(&topic, "not first", 2, 7))?;
        half(&mut publisher, &message(&topic, "other", 2, 8))?;
        release(&mut publisher, 7)?;
        release(&mut publisher, 8)?;
        half(&mut publisher, &first)?;
        release(&mut publisher, 7)?;
        let got = texts(&at.received(&mut publisher, &mut subscriber)?);
        assert_eq!(got, ["first", "other", "first"]);
        at.forget(&options)?;
    }
    Ok(())
}

fn publisher_resumes(at: &Site) -> Outcome {
    let topic = at.topic();
    let mut subscriber = at.subscriber(&topic, 2)?;
    let options = at.persistent();
    let once = message(&topic, "once", 2, 7);
    let repeat = Publish { dup: true, ..once.clone() };

    let mut publisher = Client::connect(at.near(), &options)?;
    half(&mut publisher, &once)?;
    publisher.crash();

    // As if the PUBREC was lost; reconnects to another node.
    let mut publisher = Client::connect(at.far(), &options)?;
    half(&mut publisher, &repeat)?;
    publisher.crash();

    let mut publisher = Client::connect(at.near(), &options)?;
    release(&mut publisher, 7)?;
    publisher.crash();

    // As if the PUBCOMP was lost.
    let mut publisher = Client::connect(at.far(), &options)?;
    release(&mut publisher, 7)?;
    half(&mut publisher, &message(&topic, "twice", 2, 7))?;
    release(&mut publisher, 7)?;

    // The broker may or may not have received the PUBLISH before the connection broke.
    publisher.send_publish(&message(&topic, "thrice", 2, 7))?;
    publisher.crash();
    let mut publisher = Client::connect(at.near(), &options)?;
    half(&mut publisher, &Publish { dup: true, ..message(&topic, "thrice", 2, 7) })?;
    release(&mut publisher, 7)?;

    let got = texts(&at.received(&mut publisher, &mut subscriber)?);
    assert_eq!(got, ["once", "twice", "thrice"]);
    at.forget(&options)?;
    Ok(())
}

fn clean_start_forgets(at: &Site) -> Outcome {
    let topic = at.topic();
    let mut subscriber = at.subscriber(&topic, 2)?;
    for options in both_sessions(at) {
        let clean = Options { clean_start: true, ..options.clone() };
        for payload in ["first", "second"] {
            let mut publisher = Client::connect(at.near(), &clean)?;
            half(&mut publisher, &message(&topic, payload, 2, 7))?;
            publisher.crash();
        }
        at.forget(&options)?;
    }
    let got = texts(&at.received(&mut at.client()?, &mut subscriber)?);
    assert_eq!(got, ["first", "second", "first", "second"]);
    Ok(())
}

fn subscriber_resumes(at: &Site) -> Outcome {
    let options = at.persistent();
    let topic = at.topic();
    let mut subscriber = Client::connect(at.far(), &options)?;
    subscriber.auto_ack = false;
    subscriber.subscribe(&[(&topic, 2)])?;
    let mut publisher = at.client()?;
    let mut open = Vec::new();
    for (payload, qos) in [("a", 1), ("b", 2), ("c", 1), ("d", 2), ("e", 2), ("f", 1)] {
        publisher.publish(&topic, payload, qos)?;
        let got = next_publish(&mut subscriber)?;
        assert_eq!((got.text().as_str(), got.qos, got.dup), (payload, qos, false));
        open.push(got);
    }
    // c and e are completed, d is received. The PUBREL of d shows that the earlier acknowledgements are replicated.
    subscriber.send_ack(AckKind::PubAck, open[2].id)?;
    subscriber.send_ack(AckKind::PubRec, open[4].id)?;
    expect_ack(&mut subscriber, AckKind::PubRel, open[4].id)?;
    subscriber.send_ack(AckKind::PubComp, open[4].id)?;
    subscriber.send_ack(AckKind::PubRec, open[3].id)?;
    expect_ack(&mut subscriber, AckKind::PubRel, open[3].id)?;
    subscriber.crash();

    // Twice, because nothing is acknowledged the first time.
    for transport in [at.near(), at.far()] {
        let mut resumed = Client::connect(transport, &options)?;
        resumed.auto_ack = false;
        let (mut publishes, mut releases) = (Vec::new(), Vec::new());
        for _ in 0..4 {
            match resumed.packet(SOON)? {
                Packet::Publish(got) => publishes.push(got),
                Packet::Ack(Ack { kind: AckKind::PubRel, id, .. }) => releases.push(id),
                other => return Err(format!("{other:?}").into()),
            }
        }
        let expected: Vec<Publish> =
            [0, 1, 5].map(|i: usize| Publish { dup: true, ..open[i].clone() }).into();
        assert_eq!(publishes, expected, "same order, same ids");
        assert_eq!(releases, [open[3].id]);
        assert_eq!(sent_so_far(&mut resumed)?, [], "no other packets");
        resumed.crash();
    }

    let mut resumed = Client::connect(at.near(), &options)?;
    resumed.send_ack(AckKind::PubComp, open[3].id)?;
    let got = [at.recv(&mut resumed)?, at.recv(&mut resumed)?, at.recv(&mut resumed)?];
    assert_eq!(texts(&got), ["a", "b", "f"]);
    // The PUBREL of this message shows that all earlier acknowledgements are replicated.
    publisher.publish(&topic, "g", 2)?;
    assert_eq!(at.recv(&mut resumed)?.text(), "g");
    while !resumed.received.is_empty() {
        assert!(resumed.quiet()?);
    }
    resumed.crash();
    let mut resumed = Client::connect(at.far(), &options)?;
    assert!(resumed.quiet()?, "a message was sent again");
    at.forget(&options)?;
    Ok(())
}

fn not_before_resuming(at: &Site) -> Outcome {
    let mut subscribers = Vec::new();
    let [clean, kept] = both_sessions(at);
    for options in [&clean, &kept] {
        let topic = at.topic();
        let mut subscriber = Client::connect(at.far(), options)?;
        subscriber.auto_ack = false;
        subscriber.subscribe(&[(&topic, 2)])?;
        let mut publisher = at.client()?;
        for qos in [1, 2, 2] {
            publisher.publish(&topic, "x", qos)?;
        }
        let got = [(); 3].map(|()| next_publish(&mut subscriber));
        for got in got {
            let got = got?;
            if got.qos == 2 && !got.dup {
                subscriber.send_ack(AckKind::PubRec, got.id)?;
                expect_ack(&mut subscriber, AckKind::PubRel, got.id)?;
            }
        }
        subscribers.push(subscriber);
    }
    // Longer than the retransmission timers of old clients.
    for mut subscriber in subscribers {
        match subscriber.packet(Duration::from_secs(3)) {
            Err(Error::Timeout) => {}
            other => return Err(format!("sent again on the same connection: {other:?}").into()),
        }
    }
    at.forget(&kept)?;
    Ok(())
}

fn clean_start_drops(at: &Site) -> Outcome {
    let options = at.persistent();
    let topic = at.topic();
    let mut subscriber = Client::connect(at.far(), &options)?;
    subscriber.auto_ack = false;
    subscriber.subscribe(&[(&topic, 2)])?;
    let mut publisher = at.client()?;
    for qos in [1, 2, 2] {
        publisher.publish(&topic, "x", qos)?;
    }
    for qos in [1, 2] {
        let got = next_publish(&mut subscriber)?;
        assert_eq!(got.qos, qos);
        if qos == 2 {
            subscriber.send_ack(AckKind::PubRec, got.id)?;
        }
    }
    subscriber.crash();
    let clean = Options { clean_start: true, ..options.clone() };
    let mut fresh = Client::connect(at.near(), &clean)?;
    assert!(!fresh.session_present);
    assert_eq!(sent_so_far(&mut fresh)?, []);
    assert!(at.received(&mut publisher, &mut fresh)?.is_empty());
    at.forget(&options)?;
    Ok(())
}

fn refused_deliveries(at: &Site) -> Outcome {
    let options = at.persistent();
    let topic = at.topic();
    let mut subscriber = Client::connect(at.far(), &options)?;
    subscriber.auto_ack = false;
    subscriber.subscribe(&[(&topic, 2)])?;
    let mut publisher = at.client()?;
    let mut ids = Vec::new();
    for qos in [1, 2, 2] {
        publisher.publish(&topic, "x", qos)?;
        ids.push(next_publish(&mut subscriber)?.id);
    }
    subscriber.send(&ack_with(AckKind::PubAck, ids[0], 0x80))?;
    subscriber.send(&ack_with(AckKind::PubRec, ids[1], 0x97))?;
    subscriber.send_ack(AckKind::PubRec, ids[2])?;
    // The second gets no PUBREL. The third's PUBREL shows that the other acknowledgements are replicated.
    expect_ack(&mut subscriber, AckKind::PubRel, ids[2])?;
    subscriber.crash();
    let mut resumed = Client::connect(at.near(), &options)?;
    expect_ack(&mut resumed, AckKind::PubRel, ids[2])?;
    resumed.send_ack(AckKind::PubComp, ids[2])?;
    assert_eq!(sent_so_far(&mut resumed)?, []);
    at.forget(&options)?;
    Ok(())
}

fn no_matching_subscribers(at: &Site) -> Outcome {
    const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;
    let mut publisher = at.client()?;
    for options in both_sessions(at) {
        let topic = at.topic();
        let mut bridge = Client::connect(at.far(), &options)?;
        bridge.auto_ack = false;
        bridge.subscribe(&[(&topic, 2)])?;
        publisher.publish(&topic, "x", 1)?;
        let id = next_publish(&mut bridge)?.id;
        bridge.send(&ack_with(AckKind::PubAck, id, NO_MATCHING_SUBSCRIBERS))?;
        publisher.publish(&topic, "y", 2)?;
        let id = next_publish(&mut bridge)?.id;
        bridge.send(&ack_with(AckKind::PubRec, id, NO_MATCHING_SUBSCRIBERS))?;
        expect_ack(&mut bridge, AckKind::PubRel, id)?;
        bridge.send_ack(AckKind::PubComp, id)?;
        bridge.ping()?;
        at.forget(&options)?;
    }
    Ok(())
}

fn expired_handshake(at: &Site) -> Outcome {
    const PASSED: Duration = Duration::from_millis(2500);
    let options = at.persistent();
    let topic = at.topic();
    let mut subscriber = Client::connect(at.far(), &options)?;
    subscriber.auto_ack = false;
    subscriber.subscribe(&[(&topic, 2)])?;
    let mut publisher = at.client()?;
    let props = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(1));
    half(&mut publisher, &Publish { props, ..message(&topic, "x", 2, 7) })?;
    let got = next_publish(&mut subscriber)?;
    cluster_tests::wait::pass(PASSED);
    release(&mut publisher, 7)?;
    subscriber.crash();

    let mut resumed = Client::connect(at.near(), &options)?;
    resumed.auto_ack = false;
    let again = next_publish(&mut resumed)?;
    assert_eq!((again.id, again.dup, again.text()), (got.id, true, "x".into()));
    resumed.send_ack(AckKind::PubRec, got.id)?;
    expect_ack(&mut resumed, AckKind::PubRel, got.id)?;
    resumed.send_ack(AckKind::PubComp, got.id)?;
    assert_eq!(sent_so_far(&mut resumed)?, []);
    at.forget(&options)?;
    Ok(())
}
