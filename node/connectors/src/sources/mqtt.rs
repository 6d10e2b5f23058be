//! Topics of another MQTT broker. It keeps a session with a fixed client id, where messages wait while another node takes
//! over. They are acknowledged when they are done.

use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{
    ForwardProperties, Packet, Publish, QoS, ReasonCode, SubOptions, decode_from_server, encode, topic,
};
use bytes::BytesMut;
use client::{Connection, Error, Kind, unexpected, within};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use util::env;

use super::{Done, Next, Record, Source, SourceError};
use crate::mqtt::broker::{Broker, NODE, Opening};
use crate::mqtt::form::Hops;
use crate::tls;
use crate::{BadTarget, Context, Options};

/// How long to wait for messages.
const MOMENT: Duration = Duration::from_millis(500);
/// How long the broker keeps the session without a connection, seconds: a week.
const SESSION_EXPIRY_S: u32 = 7 * 86_400;
/// Packets that were read and not asked for yet. While there are as many, the broker has to wait.
const AHEAD: usize = 16;
/// Time between two pings while nothing is read.
const PING: Duration = Duration::from_secs(20);
/// Options of all brokers; those with TLS have more.
const KNOWN: [&str; 4] = ["client_id", "version", "qos", "timeout_ms"];

struct Topics {
    broker: Arc<Broker>,
    context: Arc<Context>,
    filters: Vec<Box<str>>,
    qos: QoS,
    /// How long the broker may take for an answer.
    patience: Duration,
    hops: Hops,
    knows_bridges: bool,
    is_subscribed: bool,
    link: Option<Link>,
    /// No other source has the same. Its messages have ids with it.
    name: u64,
    number: u64,
    /// What was returned and is not done.
    open: VecDeque<Open>,
    /// Messages at QoS 2 that were acknowledged, and that the broker may send again.
    unreleased: HashSet<u16>,
    /// Why the connection has ended, if nobody was told.
    trouble: Option<String>,
}

struct Open {
    number: u64,
    qos: QoS,
    /// 0: the broker does not wait for an acknowledgement.
    packet_id: u16,
    /// Of topic and payload.
    hash: u64,
}

/// A connection, which stays open while nobody asks for messages.
struct Link {
    packets: mpsc::Receiver<BytesMut>,
    answers: mpsc::UnboundedSender<Vec<u8>>,
    connection: JoinHandle<Result<(), Error>>,
}

pub fn source(
    mut options: Options,
    filters: &[Box<str>],
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let broker = Broker::take(&mut options, format!("rookery-{flow}"))?;
    if broker.has_node_in_client_id() {
        let what = format!("is the same on all nodes, without {NODE}: the broker keeps messages for it");
        return Err(BadTarget::option("client_id", what));
    }
    let qos = match options.text("qos").as_deref() {
        None | Some("2") => QoS::ExactlyOnce,
        Some("1") => QoS::AtLeastOnce,
        Some("0") => QoS::AtMostOnce,
        Some(_) => return Err(BadTarget::option("qos", "expected 0, 1 or 2")),
    };
    let patience = Duration::from_millis(options.number("timeout_ms", 30_000, 10..=600_000)? as u64);
    let mut known = KNOWN.to_vec();
    if broker.is_encrypted() {
        known.push("alpn");
        known.extend(tls::KNOWN);
    }
    options.finish(&known)?;
    Ok(Box::new(Topics {
        hops: Hops::new(&context.cluster, &broker.place),
        broker: Arc::new(broker),
        context: context.clone(),
        filters: filters.to_vec(),
        qos,
        patience,
        knows_bridges: true,
        is_subscribed: false,
        link: None,
        name: env::random_u64(),
        number: 0,
        open: VecDeque::new(),
        unreleased: HashSet::new(),
        trouble: None,
    }))
}

impl Link {
    fn new(connection: Connection) -> Self {
        let (arrived, packets) = mpsc::channel(AHEAD);
        let (answers, answered) = mpsc::unbounded_channel();
        Self { packets, answers, connection: env::spawn(carry(connection, arrived, answered)) }
    }
}

/// Carries packets until the other side is dropped, or the connection ends.
async fn carry(
    mut connection: Connection,
    packets: mpsc::Sender<BytesMut>,
    mut answers: mpsc::UnboundedReceiver<Vec<u8>>,
) -> Result<(), Error> {
    loop {
        // Nothing is read for which there is no room.
        let room = loop {
            tokio::select! {
                biased;
                answer = answers.recv() => match answer {
                    Some(answer) => connection.send(&answer).await?,
                    None => return connection.disconnect().await,
                },
                room = packets.reserve() => match room {
                    Ok(room) => break room,
                    Err(_) => return connection.disconnect().await,
                },
                () = sleep(PING) => connection.ping().await?,
            }
        };
        match connection.next_or(answers.recv()).await? {
            Ok(packet) => room.send(packet),
            Err(Some(answer)) => connection.send(&answer).await?,
            Err(None) => return connection.disconnect().await,
        }
    }
}

impl Topics {
    async fn link(&mut self) -> Result<&mut Link, String> {
        if self.link.is_none() {
            let connection = self.connect().await?;
            self.link = Some(Link::new(connection));
        }
        self.link.as_mut().ok_or_else(|| "no connection".to_owned())
    }

    async fn connect(&mut self) -> Result<Connection, String> {
        let opening =
            Opening { expiry_s: SESSION_EXPIRY_S, resumes: true, receives: true, ..Opening::default() };
        let broker = self.broker.clone();
        let connected =
            broker.connect(&self.context, opening, &mut self.knows_bridges, self.patience).await?;
        let mut connection = connected.map_err(|error| self.told(&error))?;
        if !connection.session_present {
            self.is_subscribed = false;
            self.unreleased.clear();
            self.open.iter_mut().for_each(|open| open.packet_id = 0);
        }
        // Another node may have subscribed to something else. Before 5.0, retained messages come again each time.
        if !self.is_subscribed {
            let options = SubOptions {
                qos: self.qos.min(connection.limits.maximum_qos),
                no_local: true,
                retain_as_published: true,
                // Retained messages come with a new subscription only.
                retain_handling: 1,
            };
            let subscribed =
                within(self.patience, "the subscription", connection.subscribe(&self.filters, options));
            subscribed.await.map_err(|error| self.told(&error))?;
            self.is_subscribed = true;
        }
        Ok(connection)
    }

    fn told(&self, error: &Error) -> String {
        self.broker.describe(error, || {
            let id = self.broker.client_id(&self.context, 0);
            format!("the client id is {id}: set the option client_id of the source")
        })
    }

    async fn read(&mut self, max: usize) -> Result<Vec<Record>, String> {
        if let Some(why) = self.trouble.take() {
            return Err(why);
        }
        let link = self.link().await?;
        let Ok(first) = timeout(MOMENT, link.packets.recv()).await else { return Ok(Vec::new()) };
        let Some(first) = first else { return Err(self.end().await) };
        let (mut next, mut records) = (Some(first), Vec::new());
        while let Some(packet) = next {
            if let Err(error) = self.take(&packet, &mut records) {
                self.trouble = Some(self.told(&error));
                self.link = None;
                break;
            }
            let more = self.link.as_mut().filter(|_| records.len() < max);
            next = more.and_then(|link| link.packets.try_recv().ok());
        }
        match self.trouble.take() {
            Some(why) if records.is_empty() => Err(why),
            trouble => {
                self.trouble = trouble;
                Ok(records)
            }
        }
    }

    /// Says why the connection has ended.
    async fn end(&mut self) -> String {
        let ended = match self.link.take() {
            Some(link) => link.connection.await.unwrap_or(Ok(())),
            None => Ok(()),
        };
        let closed = || Error::new(Kind::Unreachable, "the connection is closed");
        self.told(&ended.err().unwrap_or_else(closed))
    }

    fn take(&mut self, packet: &[u8], records: &mut Vec<Record>) -> Result<(), Error> {
        let version = self.broker.version;
        let mut out = Vec::new();
        match decode_from_server(packet, version)? {
            Packet::Publish(publish) if self.unreleased.contains(&publish.packet_id) => {
                encode::pubrec(&mut out, version, publish.packet_id, ReasonCode::Success);
            }
            Packet::Publish(publish) => records.extend(self.message(&publish)),
            Packet::PubRel(ack) => {
                self.unreleased.remove(&ack.packet_id);
                encode::pubcomp(&mut out, version, ack.packet_id, ReasonCode::Success);
            }
            other => return Err(unexpected(&other)),
        }
        if let Some(link) = self.link.as_ref().filter(|_| !out.is_empty()) {
            // If the connection has ended, the broker asks again.
            let _ = link.answers.send(out);
        }
        Ok(())
    }

    /// `None`: it was returned before, by an earlier connection.
    fn message(&mut self, publish: &Publish<'_>) -> Option<Record> {
        let mut hash = DefaultHasher::new();
        (publish.topic, publish.payload).hash(&mut hash);
        let (packet_id, hash) = (publish.packet_id, hash.finish());
        if let Some(known) = self.open.iter_mut().find(|open| packet_id != 0 && open.packet_id == packet_id) {
            if publish.dup && known.hash == hash {
                return None;
            }
            // The broker has given that message up, and its id to this one.
            known.packet_id = 0;
        }
        self.number += 1;
        self.open.push_back(Open { number: self.number, qos: publish.qos, packet_id, hash });
        let mut properties = publish.forward_properties().into_owned();
        let hops = ForwardProperties::from_wire(&properties).unwrap_or_default();
        let is_left_out = self.hops.have_begun_here(&hops) || !self.names(publish.topic);
        self.hops.note_arrival(&mut properties);
        Some(Record {
            number: self.number,
            id: format!("{:x}-{}", self.name, self.number),
            topic: publish.topic.to_owned(),
            key: String::new(),
            payload: publish.payload.to_vec(),
            qos: publish.qos,
            retain: publish.retain,
            properties,
            is_left_out,
            at_ms: env::wall_ms(),
        })
    }

    /// Whether FROM has the topic. The broker may still have subscriptions of an earlier definition.
    fn names(&self, name: &str) -> bool {
        self.filters.iter().any(|filter| {
            let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
            topic::matches(shared.map_or(filter, |(_, filter)| filter), name)
        })
    }

    async fn acknowledge(&mut self, upto: u64) -> Result<(), String> {
        let count = self.open.partition_point(|open| open.number <= upto);
        if self.open.range(..count).any(|open| open.packet_id != 0) {
            self.link().await?;
        }
        let (version, mut out) = (self.broker.version, Vec::new());
        for open in self.open.range(..count).filter(|open| open.packet_id != 0) {
            match open.qos {
                QoS::AtMostOnce => {}
                QoS::AtLeastOnce => encode::puback(&mut out, version, open.packet_id, ReasonCode::Success),
                QoS::ExactlyOnce => encode::pubrec(&mut out, version, open.packet_id, ReasonCode::Success),
            }
        }
        if let Some(link) = self.link.as_ref().filter(|_| !out.is_empty())
            && link.answers.send(out).is_err()
        {
            return Err(self.end().await);
        }
        let done =
            self.open.drain(..count).filter(|open| open.qos == QoS::ExactlyOnce && open.packet_id != 0);
        self.unreleased.extend(done.map(|open| open.packet_id));
        Ok(())
    }
}

impl Source for Topics {
    fn next(&mut self, max: usize) -> Next<'_> {
        Box::pin(async move { self.read(max).await.map_err(SourceError::Read) })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        Box::pin(async move { self.acknowledge(upto).await.map_err(SourceError::Acknowledge) })
    }
}

#[cfg(test)]
mod tests {
    use ::mqtt::encode::PublishOut;
    use ::mqtt::{ConnAck, Publication, Version};
    use client::testing::{Broker as Scripted, listener};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Reach;
    use crate::testing::target;

    fn open(listener: &TcpListener) -> Box<dyn Source> {
        let url = format!("mqtt://{}", listener.local_addr().expect("bound"));
        let reach = Reach { allowed: vec!["127.0.0.1".parse().expect("a network")] };
        let context = Context { cluster: "c1".into(), reach, ..Context::default() };
        let names = ["t/#".into(), "u".into()];
        super::super::source(&target(&url, &[]), &names, "in", &Arc::new(context)).expect("a source")
    }

    async fn welcome(listener: &TcpListener, session_present: bool) -> Scripted {
        let mut broker = Scripted::accept(listener).await;
        broker
            .answer(|packet, out| {
                let Packet::Connect(connect) = packet else { panic!("{packet:?}") };
                assert_eq!((connect.client_id, connect.clean_start), ("rookery-in", false));
                assert_eq!(connect.session_expiry_s, SESSION_EXPIRY_S);
                let ack = ConnAck { session_present, ..ConnAck::new(ReasonCode::Success) };
                assert!(encode::connack(out, Version::V5, &ack, u32::MAX));
            })
            .await;
        broker
    }

    /// A message whose payload is its packet id.
    fn publish(out: &mut Vec<u8>, topic: &str, qos: QoS, packet_id: u16, dup: bool, hop: &str) {
        let mut properties = Vec::new();
        if !hop.is_empty() {
            encode::user_property(&mut properties, "rookery-hops", hop).expect("short");
        }
        let payload = packet_id.to_string();
        let message = Publication {
            topic,
            payload: payload.as_bytes(),
            properties: &properties,
            qos,
            retain: true,
            expires_at_ms: 0,
            publisher: "",
        };
        let packet = PublishOut { packet_id, dup, ..PublishOut::new(Version::V5, &message) };
        encode::publish(out, &packet).expect("short");
    }

    async fn records(source: &mut dyn Source, count: usize) -> Vec<(String, bool)> {
        let mut all = Vec::new();
        while all.len() < count {
            let records = source.next(100).await.expect("messages");
            all.extend(records.into_iter().map(|record| {
                assert!(record.retain);
                (String::from_utf8(record.payload).expect("text"), record.is_left_out)
            }));
        }
        all
    }

    #[tokio::test]
    async fn messages_are_acknowledged_when_they_are_done() {
        let listener = listener().await;
        let mut source = open(&listener);
        let broker = async {
            let mut broker = welcome(&listener, false).await;
            broker
                .answer(|packet, out| {
                    let Packet::Subscribe(subscribe) = packet else { panic!("{packet:?}") };
                    for filter in subscribe.filters.iter() {
                        let SubOptions { qos, no_local, retain_as_published, retain_handling } =
                            filter.options;
                        assert!(no_local && retain_as_published);
                        assert_eq!((qos, retain_handling), (QoS::ExactlyOnce, 1));
                    }
                    let granted = [ReasonCode::GrantedQoS2; 2];
                    encode::suback(out, Version::V5, subscribe.packet_id, &granted);
                    publish(out, "t/1", QoS::AtMostOnce, 0, false, "");
                    publish(out, "t/1", QoS::AtLeastOnce, 1, false, "c2");
                    publish(out, "t/1", QoS::ExactlyOnce, 2, false, "c1");
                    publish(out, "old", QoS::AtLeastOnce, 3, false, "");
                    publish(out, "u", QoS::AtLeastOnce, 4, false, "c1<0");
                })
                .await;
            broker
        };
        let (mut broker, taken) = tokio::join!(broker, records(&mut *source, 5));
        let expected = [("0", false), ("1", false), ("2", true), ("3", true), ("4", true)];
        assert_eq!(taken, expected.map(|(payload, is_left_out)| (payload.to_owned(), is_left_out)));
        assert!(!broker.has_more(), "nothing is done yet");
        source.done(3).await.expect("told");
        broker.answer(|packet, _| assert!(matches!(packet, Packet::PubAck(ack) if ack.packet_id == 1))).await;
        broker.answer(|packet, _| assert!(matches!(packet, Packet::PubRec(ack) if ack.packet_id == 2))).await;
        drop(broker);

        // The broker has kept the session. It sends again what it has no acknowledgement for.
        assert!(source.next(10).await.is_err());
        let broker = async {
            let mut broker = welcome(&listener, true).await;
            let mut out = Vec::new();
            publish(&mut out, "t/1", QoS::ExactlyOnce, 2, true, "c1");
            publish(&mut out, "old", QoS::AtLeastOnce, 3, true, "");
            publish(&mut out, "t/1", QoS::AtLeastOnce, 4, true, "");
            publish(&mut out, "t/1", QoS::AtLeastOnce, 5, false, "");
            broker.send(&out).await;
            broker
                .answer(|packet, _| assert!(matches!(packet, Packet::PubRec(ack) if ack.packet_id == 2)))
                .await;
            broker
        };
        let (mut broker, taken) = tokio::join!(broker, records(&mut *source, 2));
        assert_eq!(taken, [("4".to_owned(), false), ("5".to_owned(), false)], "4 is another message now");
        source.done(7).await.expect("told");
        for id in [3, 4, 5] {
            broker
                .answer(|packet, _| assert!(matches!(packet, Packet::PubAck(ack) if ack.packet_id == id)))
                .await;
        }
        drop(source);
        broker.farewell().await;
    }
}
