//! Publishes pipelined batches of sequenced messages, and resends each until it is acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use site_link::{Context, Encoder, Notice, Origin, Position, Release, Role, Scope};

use super::{connect, notice, request_sync, user_property};
use crate::actors::cast::{self, SITE_QUEUE, SITE_UPLINK};
use crate::actors::{Phase, Stage};
use crate::client::{ANSWER_TIMEOUT, Client, Parting};
use crate::history::{Event, MessageId};
use crate::trace;
use cluster_tests::mqtt::{self, Packet, Props, Publish, Version, prop};

const WINDOW: u64 = 8;
/// Short, so that batches span a change of base.
const SEQUENCE_LEN: u64 = 25;

struct Uplink {
    next_number: u64,
    unacknowledged: BTreeSet<MessageId>,
    /// The scopes of each held topic.
    holds: BTreeMap<String, Vec<Scope>>,
    /// The number of the current batch, which is the attempt of its held messages.
    batch: u32,
    stage: Stage,
}

pub async fn run(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut uplink = Uplink {
        next_number: 0,
        unacknowledged: BTreeSet::new(),
        holds: BTreeMap::new(),
        batch: 0,
        stage: stage.fork(),
    };
    tokio::select! {
        biased;
        () = uplink.publish_all() => {}
        () = purge_queue(&mut stage) => {}
    }
    stage.finish();
    Ok(())
}

/// Makes room at random times. In the middle of a batch, only a hold keeps a message from overtaking a refused one.
async fn purge_queue(stage: &mut Stage) {
    loop {
        stage.pause(200, 800).await;
        let node = stage.any_node();
        // The call is detached, because a stopped node would delay the next one.
        drop(
            stage
                .world
                .machine(node)
                .call(|broker| async move { broker.work_queues.purge(SITE_QUEUE).await }),
        );
    }
}

impl Uplink {
    fn has_work(&self) -> bool {
        self.stage.phases.now() == Phase::Faults || !self.unacknowledged.is_empty()
    }

    async fn publish_all(&mut self) {
        while self.has_work() {
            let mut client = connect(SITE_UPLINK, Role::Up, &mut self.stage).await;
            let how = self.attend(&mut client).await;
            client.end(how).await;
        }
    }

    async fn attend(&mut self, client: &mut Client) -> io::Result<Parting> {
        let mut encoder = Encoder::default();
        let mut is_suspended = true;
        while self.has_work() {
            let release = self.take_release();
            if is_suspended || release != Release::NOTHING {
                request_sync(client, release).await?;
                while !matches!(notice(&response(client).await?), Some(Notice::Synced { .. })) {}
            }
            self.fill_window();
            let in_flight = self.send_batch(client, &mut encoder).await?;
            if self.stage.phases.now() == Phase::Faults && self.stage.rng.chance(15) {
                return Ok(Parting::Abrupt);
            }
            is_suspended = self.settle_batch(client, in_flight).await?;
            self.stage.pause(50, 400).await;
        }
        Ok(Parting::Polite)
    }

    /// Ends the holds of the topics that have drained.
    fn take_release(&mut self) -> Release {
        let waiting: BTreeSet<String> = self.unacknowledged.iter().copied().map(cast::topic).collect();
        let drained = self.holds.extract_if(.., |topic, _| !waiting.contains(topic));
        let scopes: Vec<Scope> = drained.flat_map(|(_, scopes)| scopes).collect();
        if !scopes.is_empty() && self.holds.is_empty() { Release::All } else { Release::Scopes(scopes) }
    }

    fn fill_window(&mut self) {
        let size = self.stage.rng.between(1, WINDOW + 1) as usize;
        while self.stage.phases.now() == Phase::Faults && self.unacknowledged.len() < size {
            self.unacknowledged.insert(MessageId { publisher: SITE_UPLINK, number: self.next_number });
            self.next_number += 1;
        }
    }

    /// Sends all unacknowledged messages, and returns them by packet ID.
    async fn send_batch(
        &mut self,
        client: &mut Client,
        encoder: &mut Encoder,
    ) -> io::Result<BTreeMap<u16, MessageId>> {
        self.batch += 1;
        let in_flight: BTreeMap<u16, MessageId> = (1..).zip(self.unacknowledged.iter().copied()).collect();
        for (&id, &message) in &in_flight {
            let topic = cast::topic(message);
            let context = Context {
                origin: Origin::Local { time_ms: message.number },
                position: Position { sequence: message.number / SEQUENCE_LEN, index: message.number },
                attempt: if self.holds.contains_key(&topic) { self.batch } else { 0 },
                deadline_ms: 0,
            };
            let mut packets = Vec::new();
            let tag = encoder.encode(context, &[], &mut packets);
            let props = Props::default().with(prop::USER_PROPERTY, user_property(&tag));
            let publish =
                Publish { topic, payload: message.payload(), qos: 1, id, props, ..Publish::default() };
            packets.extend(mqtt::publish(Version::V5, &publish));
            client.send(&packets).await?;
            self.stage.pause(0, 40).await;
        }
        Ok(in_flight)
    }

    /// Waits for every PUBACK, and returns whether the center has suspended the link.
    async fn settle_batch(
        &mut self,
        client: &mut Client,
        mut in_flight: BTreeMap<u16, MessageId>,
    ) -> io::Result<bool> {
        let mut announced = BTreeMap::new();
        let mut is_suspended = false;
        while !in_flight.is_empty() {
            let packet = response(client).await?;
            if let Some(Notice::Held { packet_id, scopes, .. }) = notice(&packet) {
                announced.insert(packet_id, scopes);
                continue;
            }
            let Packet::Ack(ack) = &packet else { return Err(client.unexpected(&packet)) };
            let message = in_flight.remove(&ack.id).ok_or_else(|| client.unexpected(&packet))?;
            if ack.code < 0x80 {
                self.unacknowledged.remove(&message);
                client.note(Event::Uplinked { message });
            } else if let Some(scopes) = announced.remove(&ack.id) {
                trace(&format!("{message} is held"));
                self.holds.insert(cast::topic(message), scopes);
            } else {
                trace(&format!("{message} suspends the link with {:#04x}", ack.code));
                is_suspended = true;
            }
        }
        Ok(is_suspended)
    }
}

async fn response(client: &mut Client) -> io::Result<Packet> {
    client.packet(2 * ANSWER_TIMEOUT).await?.ok_or_else(|| io::ErrorKind::TimedOut.into())
}
