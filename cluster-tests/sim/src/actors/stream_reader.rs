//! Readers of streams. They draw their subscriptions from the seed, and reconnect to any node.

use std::io;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::cast::{self, STREAMS};
use super::receiver::{Receiver, number_property};
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId, Reading, Start};
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Prop, Props, Publish, Version, prop};

/// With a small window, a reader alternates between live delivery and replay from the store.
const RECEIVE_MAXIMUMS: [u16; 3] = [8, 32, 1_000];
/// A reader that gets a message this shortly before it would leave does so at once, without acknowledging it.
const UNACKNOWLEDGED_WITHIN: Duration = Duration::from_millis(200);
/// The time that a slow reader takes for a message. It is still replaying when its node becomes stale.
const SLOW_MS: (u64, u64) = (20, 100);

/// Has a clean session. After a disconnect, it either resumes at its next offset or begins another subscription.
pub async fn clean(name: &'static str, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut reading = draw(false, &mut stage);
    loop {
        let mut reader = Reader::new(reading);
        reader.connect(name, &mut stage).await;
        if stage.phases.now() == Phase::Faults && stage.rng.chance(40) {
            reading = draw(false, &mut stage);
        } else if let Some(next) = reader.next_offset {
            reading.start = Start::Offset(next);
        }
        stage.pause(10, 1_000).await;
    }
}

/// Has a persistent session with one subscription, which it makes once the streams have some history.
pub async fn persistent(name: &'static str, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    stage.pause_during_faults(0, 6_000).await;
    let mut reader = Reader::new(draw(true, &mut stage));
    loop {
        reader.connect(name, &mut stage).await;
        stage.pause(10, 2_000).await;
    }
}

fn draw(is_persistent: bool, Stage { rng, .. }: &mut Stage) -> Reading {
    let stream = rng.pick(&STREAMS);
    let filter = rng.chance(60).then(|| rng.pick(stream.filters));
    let last = Start::Last(rng.between(1, 40));
    let start = rng.pick(&[Start::Earliest, Start::Latest, last]);
    Reading {
        stream: stream.name,
        filter,
        start,
        qos: rng.pick(&[0, 1, 1, 2]),
        is_persistent,
        has_notices: rng.chance(50),
    }
}

/// One subscription.
struct Reader {
    reading: Reading,
    receiver: Receiver,
    has_asked: bool,
    is_subscribed: bool,
    next_offset: Option<u64>,
}

impl Reader {
    fn new(reading: Reading) -> Self {
        Self {
            reading,
            receiver: Receiver::default(),
            has_asked: false,
            is_subscribed: false,
            next_offset: None,
        }
    }

    /// Runs one connection.
    async fn connect(&mut self, name: &'static str, stage: &mut Stage) {
        let window = Prop::U16(stage.rng.pick(&RECEIVE_MAXIMUMS));
        let options = Options::v5(name).prop(prop::RECEIVE_MAXIMUM, window);
        let options = if self.reading.is_persistent { options.persistent() } else { options };
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(name, node, &options, None, stage).await {
            let how = self.attend(&mut client, node, stage).await;
            client.end(how).await;
        }
    }

    async fn attend(&mut self, client: &mut Client, node: usize, stage: &mut Stage) -> io::Result<Parting> {
        let reading = self.reading;
        if !std::mem::replace(&mut self.has_asked, true) {
            let member = stage.world.machine(node).member();
            let tail =
                member.and_then(|it| Some(it.broker.state().streams().get(reading.stream)?.offsets().end));
            client.note(Event::Opening { reading, tail: tail.unwrap_or(0) });
        }
        // A repeated SUBSCRIBE must not move a persistent session's place.
        if !self.is_subscribed || stage.rng.chance(50) {
            let filters = [(&*reading.to_string(), reading.qos)];
            client.send(&mqtt::subscribe(Version::V5, 1, &filters, &Props::default())).await?;
        }
        let leave_at = Instant::now() + Duration::from_millis(stage.rng.between(50, 5_000));
        let parting = if stage.rng.chance(60) { Parting::Abrupt } else { Parting::Polite };
        let is_slow = stage.rng.chance(25);
        while stage.phases.now() != Phase::Faults || Instant::now() < leave_at {
            let Some(packet) = client.packet(Duration::from_millis(50)).await? else { continue };
            let retained = stage.world.stream_offsets(reading.stream);
            match packet {
                Packet::SubAck { codes, .. } if codes == [reading.qos] => {
                    self.is_subscribed = true;
                    client.note(Event::Opened { reading, tail: retained.end });
                }
                Packet::Publish(publish) => {
                    if self.record(client, &publish, retained).is_none() {
                        return Err(client.unexpected(&Packet::Publish(publish)));
                    }
                    if stage.phases.now() == Phase::Faults
                        && Instant::now() + UNACKNOWLEDGED_WITHIN >= leave_at
                    {
                        break;
                    }
                    if is_slow && publish.qos > 0 && stage.phases.now() == Phase::Faults {
                        stage.pause(SLOW_MS.0, SLOW_MS.1).await;
                    }
                    Receiver::acknowledge(client, &publish).await?;
                }
                Packet::Ack(Ack { kind: AckKind::PubRel, id, .. }) => {
                    self.receiver.release(client, id).await?
                }
                other => return Err(client.unexpected(&other)),
            }
        }
        Ok(parting)
    }

    /// Records a message or a notice. `None`: it is malformed.
    fn record(&mut self, client: &Client, publish: &Publish, retained: Range<u64>) -> Option<()> {
        let new = self.receiver.is_new(publish);
        let (mut topic, mut label) = (&*publish.topic, None);
        if self.reading.has_notices {
            let rest = topic.strip_prefix(&self.reading.prefix())?.strip_prefix('/')?;
            let (first, original) = rest.split_once('/').unwrap_or((rest, ""));
            (topic, label) = (original, Some(first));
        }
        if let Some(notice @ ("caught-up" | "overtaken")) = label {
            let json: serde_json::Value = serde_json::from_slice(&publish.payload).ok()?;
            let next_offset = json["next_offset"].as_u64()?;
            if notice == "caught-up" {
                client.note(Event::CaughtUp { next_offset, retained });
            }
            self.next_offset = Some(next_offset);
            return Some(());
        }
        let (message, offset) =
            (MessageId::parse(&publish.payload).ok()?, number_property(publish, "offset").ok()?);
        client.note(Event::Streamed {
            message,
            offset,
            dup: publish.dup,
            new,
            retained,
            written_ms: client.written_ms(),
        });
        self.next_offset = Some(offset + 1);
        (topic == cast::topic(message) && label.is_none_or(|label| label.parse() == Ok(offset))).then_some(())
    }
}
