//! Clients that publish numbered messages and repeat each one until it is acknowledged.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::cast::{
    self, DELAYING_PUBLISHER, EXPIRING_PUBLISHER, FLOODING_PUBLISHER, GUARDED_PUBLISHERS,
    IDENTIFYING_PUBLISHERS, JOB_PUBLISHER, MESSAGE_EXPIRY_S, RETAINING_PUBLISHER, delay_s, topic,
};
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId};
use crate::now_ms;
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Prop, Props, Publish, Version, prop};

/// The most unacknowledged messages at QoS 1.
const WINDOW: usize = 8;
const FLOOD_WINDOW: usize = 32;
/// Time between two messages of a publisher, milliseconds.
const PACE_MS: (u64, u64) = (10, 150);
const FLOOD_PACE_MS: (u64, u64) = (1, 10);
const DELAYED_PACE_MS: (u64, u64) = (50, 500);

/// Nodes assume that a refused publisher gets the refusal within this time.
const REFUSAL_HEARD: Duration = Duration::from_secs(1);

/// A message as its publisher sends it.
pub fn publish(message: MessageId, qos: u8, id: u16, dup: bool) -> Publish {
    let mut topic = cast::local(message.publisher, &topic(message)).to_owned();
    if message.publisher == DELAYING_PUBLISHER {
        topic = format!("$delayed/{}/{topic}", delay_s(message.number));
    }
    let retain = [RETAINING_PUBLISHER, GUARDED_PUBLISHERS[1]].contains(&message.publisher);
    let mut props = Props::default();
    if message.publisher == EXPIRING_PUBLISHER {
        props = props.with(prop::MESSAGE_EXPIRY_S, Prop::U32(MESSAGE_EXPIRY_S));
    }
    if IDENTIFYING_PUBLISHERS.contains(&message.publisher) {
        props = props.with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), message.to_string()));
    }
    Publish { topic, payload: message.payload(), qos, retain, dup, id, props }
}

/// The packet id of a message.
fn id_of(number: u64) -> u16 {
    1 + (number % 60_000) as u16
}

/// A message that was sent on this connection and is not acknowledged yet.
struct Sent {
    number: u64,
    at_ms: u64,
    /// It had been sent on an earlier connection too.
    again: bool,
}

/// Publishes at QoS 0 in a clean session, and repeats nothing.
pub async fn qos0(name: &'static str, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut next = 0;
    while stage.phases.now() == Phase::Faults {
        if let Some(mut client) =
            Client::connect(name, stage.any_node(), &Options::v5(name), None, &stage).await
        {
            let how = publish_unacknowledged(name, &mut client, &mut stage, &mut next).await;
            client.end(how).await;
        }
        stage.pause(20, 300).await;
    }
    stage.finish();
    Ok(())
}

async fn publish_unacknowledged(
    publisher: &'static str,
    client: &mut Client,
    stage: &mut Stage,
    next: &mut u64,
) -> io::Result<Parting> {
    while stage.phases.now() == Phase::Faults {
        let message = MessageId { publisher, number: *next };
        *next += 1;
        client.note(Event::Sending { message });
        client.send(&mqtt::publish(Version::V5, &publish(message, 0, 0, false))).await?;
        client.idle(Duration::from_millis(stage.rng.between(PACE_MS.0, PACE_MS.1))).await?;
    }
    Ok(Parting::Polite)
}

/// Publishes at QoS 1 in a clean session. Unacknowledged messages are sent again, in order, on the next connection.
pub async fn qos1(name: &'static str, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let options = cast::options(name);
    let (mut next, mut open) = (0, VecDeque::new());
    while stage.phases.now() == Phase::Faults || !open.is_empty() {
        let node = stage.any_node();
        let Some(mut client) = Client::connect(name, node, &options, None, &stage).await else {
            stage.pause(50, 500).await;
            continue;
        };
        let how = publish_window(name, &mut client, &mut stage, &mut next, &mut open).await;
        // These messages may have been refused, or have expired before delivery, while later ones were not.
        let may_be_passed_over = client.silence() >= REFUSAL_HEARD || name == EXPIRING_PUBLISHER;
        if how.is_err() && may_be_passed_over {
            for number in open.iter().copied() {
                client.note(Event::Unheard { message: MessageId { publisher: name, number } });
            }
        }
        client.end(how).await;
        stage.pause(20, 300).await;
    }
    stage.finish();
    Ok(())
}

async fn publish_window(
    name: &'static str,
    client: &mut Client,
    stage: &mut Stage,
    next: &mut u64,
    open: &mut VecDeque<u64>,
) -> io::Result<Parting> {
    let message = |number| MessageId { publisher: name, number };
    let packet = |number| mqtt::publish(Version::V5, &publish(message(number), 1, id_of(number), false));
    let flood = name == FLOODING_PUBLISHER;
    let (window, pace_ms) = if flood { (FLOOD_WINDOW, FLOOD_PACE_MS) } else { (WINDOW, PACE_MS) };
    let mut sent: VecDeque<Sent> = VecDeque::new();
    for number in open.iter().copied() {
        client.note(Event::Repeating { message: message(number) });
        client.send(&packet(number)).await?;
        sent.push_back(Sent { number, at_ms: now_ms(), again: true });
    }
    loop {
        let faults = stage.phases.now() == Phase::Faults;
        if open.is_empty() && !faults {
            return Ok(Parting::Polite);
        }
        if open.len() < window && faults {
            let number = *next;
            if GUARDED_PUBLISHERS.contains(&name) {
                client.note(Event::Sending { message: message(number) });
            }
            client.send(&packet(number)).await?;
            *next += 1;
            open.push_back(number);
            sent.push_back(Sent { number, at_ms: now_ms(), again: false });
            // A lost PUBACK causes a duplicate, and faults alone lose few.
            if name == JOB_PUBLISHER && stage.rng.chance(2) {
                return Ok(Parting::Abrupt);
            }
        }
        let pause = Duration::from_millis(stage.rng.between(pace_ms.0, pace_ms.1));
        let send_at = Instant::now() + pause;
        while let Some(packet) = client.packet(send_at.saturating_duration_since(Instant::now())).await? {
            let Packet::Ack(Ack { kind: AckKind::PubAck, id, code, .. }) = packet else {
                return Err(io::Error::other(format!("{packet:?} instead of a PUBACK")));
            };
            let Some(at) = sent.iter().position(|sent| id_of(sent.number) == id) else {
                return Err(io::Error::other(format!("a PUBACK for {id}, which is not open")));
            };
            let Some(Sent { number, at_ms: sent_ms, again }) = sent.remove(at) else { continue };
            if code >= 0x80 {
                // A refused message is repeated on a new connection only, together with those after it, which may have
                // been refused too.
                for number in std::iter::once(number).chain(sent.iter().map(|sent| sent.number)) {
                    client.note(Event::Refused { message: message(number), code });
                }
                return Err(io::Error::other(format!("PUBACK {code:#04x}")));
            }
            open.retain(|open| *open != number);
            let latest_ms = stage.world.latest_ms();
            client.note(Event::Acknowledged { message: message(number), qos: 1, sent_ms, again, latest_ms });
        }
    }
}

/// The progress of a QoS 2 handshake.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Fresh,
    Sent,
    Released,
}

/// Publishes at QoS 2 in a persistent session, one message at a time. A new connection continues the handshake.
pub async fn qos2(name: &'static str, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let options = Options::v5(name).persistent();
    let (mut number, mut step) = (0, Step::Fresh);
    while stage.phases.now() == Phase::Faults || step != Step::Fresh {
        let node = stage.any_node();
        let Some(mut client) = Client::connect(name, node, &options, None, &stage).await else {
            stage.pause(50, 500).await;
            continue;
        };
        let how = handshakes(name, &mut client, &mut stage, &mut number, &mut step).await;
        client.end(how).await;
        stage.pause(20, 300).await;
    }
    stage.finish();
    Ok(())
}

async fn handshakes(
    publisher: &'static str,
    client: &mut Client,
    stage: &mut Stage,
    number: &mut u64,
    step: &mut Step,
) -> io::Result<Parting> {
    loop {
        let id = id_of(*number);
        let message = MessageId { publisher, number: *number };
        let sent_ms = now_ms();
        if *step == Step::Fresh && stage.phases.now() > Phase::Faults {
            return Ok(Parting::Polite);
        }
        if *step != Step::Released {
            let again = *step == Step::Sent;
            client.note(Event::Sending { message });
            client.send(&mqtt::publish(Version::V5, &publish(message, 2, id, again))).await?;
            *step = Step::Sent;
            let code = answer(client, AckKind::PubRec, id).await?;
            if code >= 0x80 {
                // The handshake has failed. The next attempt is a new message.
                *step = Step::Fresh;
                client.note(Event::Refused { message, code });
                return Err(io::Error::other(format!("PUBREC {code:#04x}")));
            }
            let latest_ms = stage.world.latest_ms();
            client.note(Event::Acknowledged { message, qos: 2, sent_ms, again, latest_ms });
            *step = Step::Released;
        }
        client.send(&mqtt::ack(AckKind::PubRel, id)).await?;
        answer(client, AckKind::PubComp, id).await?;
        *number += 1;
        *step = Step::Fresh;
        let pace_ms = if publisher == DELAYING_PUBLISHER { DELAYED_PACE_MS } else { PACE_MS };
        stage.pause(pace_ms.0, pace_ms.1).await;
    }
}

/// Waits for an acknowledgement and returns its reason code.
async fn answer(client: &mut Client, kind: AckKind, id: u16) -> io::Result<u8> {
    const PATIENCE: Duration = Duration::from_secs(6);
    match client.packet(PATIENCE).await? {
        Some(Packet::Ack(ack)) if ack.kind == kind && ack.id == id => Ok(ack.code),
        Some(other) => Err(io::Error::other(format!("{other:?} instead of a {kind:?} of {id}"))),
        None => Err(io::ErrorKind::TimedOut.into()),
    }
}
