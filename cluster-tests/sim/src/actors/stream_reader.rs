//! Readers of streams. They draw their subscriptions from the seed, and reconnect to any node.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::cast::STREAMS;
use super::receiver::{Receiver, number_property};
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId, Reading, Start};
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Prop, Props, Version, prop};

/// With a small window, a reader alternates between live delivery and replay from the store.
const RECEIVE_MAXIMUMS: [u16; 3] = [8, 32, 1_000];
/// A reader that gets a message this shortly before it would leave does so at once, without acknowledging it.
const UNACKNOWLEDGED_WITHIN: Duration = Duration::from_millis(200);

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
    Reading { stream: stream.name, filter, start, qos: rng.pick(&[0, 1, 1, 2]), is_persistent }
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
        while stage.phases.now() != Phase::Faults || Instant::now() < leave_at {
            let Some(packet) = client.packet(Duration::from_millis(50)).await? else { continue };
            let retained = stage.world.stream_offsets(reading.stream);
            match packet {
                Packet::SubAck { codes, .. } if codes == [reading.qos] => {
                    self.is_subscribed = true;
                    client.note(Event::Opened { reading, tail: retained.end });
                }
                Packet::Publish(publish) => {
                    let message = MessageId::parse(&publish.payload).map_err(io::Error::other)?;
                    let (offset, dup) = (number_property(&publish, "offset")?, publish.dup);
                    let new = self.receiver.is_new(&publish);
                    client.note(Event::Streamed { message, offset, dup, new, retained });
                    self.next_offset = Some(offset + 1);
                    if stage.phases.now() == Phase::Faults
                        && Instant::now() + UNACKNOWLEDGED_WITHIN >= leave_at
                    {
                        break;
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
}
