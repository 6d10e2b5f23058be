//! Topics of a remote MQTT broker. Messages wait there in a persistent session, also while another node takes over, and
//! are acknowledged when they are done.

mod retained;
mod snapshot;

use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{Packet, QoS, Version, decode_from_server, topic};
use futures::future::ready;
use site_link::{Annotation, stable_hash};
use tokio::time::timeout;
use util::env;

use self::retained::RetainedRecovery;
use self::snapshot::Fetcher;
use super::{Done, Loss, Next, Record, Source, SourceError};
use crate::mqtt::broker::{Broker, Identity, NODE};
use crate::mqtt::checkpoint::Checkpoint;
use crate::mqtt::form::Hops;
use crate::mqtt::inbox::Arrival;
use crate::mqtt::link::Link;
use crate::mqtt::reader::Reader;
use crate::mqtt::session::Session;
use crate::mqtt::site::SiteEnd;
use crate::tls;
use crate::{BadTarget, Content, Context, Options, Provenance};

/// How long to wait for messages.
const MOMENT: Duration = Duration::from_millis(500);
/// Options of all brokers; those with TLS have more.
const KNOWN: [&str; 7] = ["client_id", "version", "fallback", "link", "replaces", "qos", "timeout_ms"];

struct Topics {
    broker: Arc<Broker>,
    context: Arc<Context>,
    identity: Identity,
    filters: Vec<Box<str>>,
    qos: QoS,
    /// Whether the flow's first connection asks for the session of a lost site.
    replaces: bool,
    /// How long the broker may take for an answer.
    patience: Duration,
    hops: Hops,
    /// Makes the ids of records unique among sources.
    name: u64,
    /// The stored checkpoint, if the flow has subscribed before.
    resumed: Option<Checkpoint>,
    /// `Some` once this source is the reader of the link's session.
    link: Option<Arc<Link>>,
    /// `Some` for a site bridge, once it is attached.
    recovery: Option<RetainedRecovery>,
}

pub fn source(
    mut options: Options,
    filters: &[Box<str>],
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let broker = Broker::take(&mut options)?;
    if broker.has_node_in_client_id() {
        let what =
            format!("cannot contain {NODE}: all nodes must resume the same session on the remote broker");
        return Err(BadTarget::option("client_id", what));
    }
    let qos = match options.text("qos").as_deref() {
        None | Some("2") => QoS::ExactlyOnce,
        Some("1") => QoS::AtLeastOnce,
        Some("0") => QoS::AtMostOnce,
        Some(_) => return Err(BadTarget::option("qos", "expected 0, 1 or 2")),
    };
    let replaces = options.parsed::<bool>("replaces")?.unwrap_or(false);
    if replaces && (!broker.offers_link || broker.has_fixed_client_id()) {
        let what =
            "requires a site link and the default client ID: set only client_id, to that of the lost site";
        return Err(BadTarget::option("replaces", what));
    }
    let patience = Duration::from_millis(options.number("timeout_ms", 30_000, 10..=600_000)? as u64);
    let mut known = KNOWN.to_vec();
    if broker.is_encrypted() {
        known.push("alpn");
        known.extend(tls::KNOWN);
    }
    options.finish(&known)?;
    Ok(Box::new(Topics {
        hops: Hops::new(context, &broker.place),
        identity: broker.subscriber(flow, context),
        broker: Arc::new(broker),
        context: context.clone(),
        filters: filters.to_vec(),
        qos,
        replaces,
        patience,
        name: env::random_u64(),
        resumed: None,
        link: None,
        recovery: None,
    }))
}

impl Topics {
    fn attach(&mut self) -> Result<Arc<Link>, String> {
        if let Some(link) = &self.link {
            return Ok(link.clone());
        }
        let link = Link::open(&self.broker, &self.context, self.identity.clone());
        let has_subscribed = self.resumed.is_some();
        link.update(|session| {
            if self.context.site.is_some() {
                session.serve_site(|| SiteEnd::new(&self.broker, &self.context, &self.filters));
            }
            match (&mut session.site, &self.resumed) {
                (Some(site), Some(resumed)) if resumed.is_diverted => site.stay_diverted(),
                (Some(site), None) if self.replaces => site.declare_replacement(),
                _ => {}
            }
            session.attach(|echoes| {
                let mut reader =
                    Reader::new(self.broker.clone(), &self.filters, self.qos, has_subscribed, echoes);
                reader
                    .prune(self.resumed.iter().flat_map(|resumed| &resumed.filters).map(|filter| &**filter));
                if self.lacks_retained() {
                    reader.refresh_retained();
                }
                reader
            })
        })?;
        self.recovery = self.start_recovery();
        Ok(self.link.insert(link).clone())
    }

    fn start_recovery(&self) -> Option<RetainedRecovery> {
        // Before MQTT 5, live messages lose their retain flag.
        if self.context.site.is_none() || self.broker.version != Version::V5 {
            return None;
        }
        let fetcher = Fetcher {
            broker: self.broker.clone(),
            context: self.context.clone(),
            client_id: format!("{}-retained", self.identity.client_id),
            filters: self.filters.clone(),
            patience: self.patience,
        };
        Some(match &self.resumed {
            Some(resumed) if !self.lacks_retained() => {
                RetainedRecovery::resume(fetcher, resumed.retained.clone())
            }
            _ => RetainedRecovery::new(fetcher),
        })
    }

    /// Whether a site may resume a session whose retained messages went to a predecessor.
    fn lacks_retained(&self) -> bool {
        self.context.site.is_some()
            && self.resumed.as_ref().is_none_or(|resumed| resumed.incarnation != *self.context.incarnation)
    }

    /// The checkpoint of an attached source, without the filters that it wants.
    fn session_checkpoint(&self, session: &Session) -> Option<Checkpoint> {
        let reader = session.reader.as_ref().filter(|reader| reader.has_subscribed)?;
        let incarnation = if reader.has_completed_round {
            &*self.context.incarnation
        } else {
            self.resumed.as_ref().map_or("", |resumed| &resumed.incarnation)
        };
        Some(Checkpoint {
            client_id: self.identity.client_id.clone(),
            incarnation: incarnation.to_owned(),
            filters: reader.obsolete_filters().clone(),
            retained: self.recovery.as_ref().and_then(RetainedRecovery::checkpoint),
            is_diverted: session.site.as_ref().is_some_and(SiteEnd::is_diverted),
        })
    }

    async fn read(&mut self, max: usize) -> Result<Vec<Record>, String> {
        let link = self.attach()?;
        // Reconnecting only after the error was returned lets the flow back off.
        link.update(|session| {
            take_error(session).map_or(Ok(()), Err).map(|()| session.connect(self.patience))
        })?;
        let mut poll = |session: &mut Session| match session.take_arrivals(max) {
            arrivals if arrivals.is_empty() => {
                if let Some(recovery) = &mut self.recovery {
                    recovery.advance(session);
                }
                take_error(session).map(Err)
            }
            arrivals => Some(Ok(arrivals)),
        };
        let arrivals = match timeout(MOMENT, link.wait(&mut poll)).await {
            Ok(arrivals) => arrivals,
            // An empty result means that the subscriptions work, so it has to wait for the connection.
            Err(_) => {
                link.wait(|session| poll(session).or_else(|| Some(session.health()?.map(|()| Vec::new()))))
                    .await
            }
        };
        let records: Vec<Record> = arrivals?.iter().filter_map(|arrival| self.record(arrival)).collect();
        if let Some(recovery) = &mut self.recovery {
            records.iter().for_each(|record| recovery.observe(record));
        }
        // No checkpoint lists the filters of a removed flow, or those that were added after a backup.
        if self.context.site.is_some()
            && let Some(stray) =
                records.iter().find(|record| record.is_left_out && !self.names(&record.topic))
        {
            link.update(|session| {
                session.reader.iter_mut().for_each(|reader| reader.note_stray(&stray.topic))
            });
        }
        Ok(records)
    }

    /// Never `None`: the session has decoded the packet before.
    fn record(&self, arrival: &Arrival) -> Option<Record> {
        let Ok(Packet::Publish(publish)) = decode_from_server(&arrival.packet, self.broker.version) else {
            return None;
        };
        let content = Content { topic: publish.topic, payload: publish.payload };
        let is_wanted = !arrival.is_echo && self.names(publish.topic);
        let properties = is_wanted.then(|| self.admit(content, &publish.forward_properties())).flatten();
        let Annotation { queued, is_upgraded, .. } = arrival.annotation;
        let id = match queued {
            // A center that was rolled back gives its positions to other messages.
            Some((position, queued_ms)) => {
                format!(
                    "{position}@{queued_ms}-{:x}",
                    stable_hash([publish.topic.as_bytes(), publish.payload])
                )
            }
            None => format!("{:x}-{}", self.name, arrival.number),
        };
        Some(Record {
            number: arrival.number,
            id,
            topic: publish.topic.to_owned(),
            key: String::new(),
            payload: publish.payload.to_vec(),
            qos: if is_upgraded { QoS::AtMostOnce } else { publish.qos },
            retain: publish.retain,
            is_left_out: properties.is_none(),
            is_redelivery: publish.dup,
            properties: properties.unwrap_or_default(),
            at_ms: arrival.at_ms,
            expires: arrival.expires,
            is_sequenced: queued.is_some(),
        })
    }

    /// As [`Hops::admit`], except that a site bridge leaves an apparent echo to its flow: a seal covers only the last
    /// topic level, and only the flow knows which topics the site sends.
    fn admit(&self, content: Content<'_>, properties: &[u8]) -> Option<Vec<u8>> {
        let admitted = self.hops.admit(content, properties);
        let cluster = &self.context.cluster;
        if admitted.is_some()
            || self.context.site.is_none()
            || !Provenance::is_apparent_echo(properties, cluster)
        {
            return admitted;
        }
        let as_new =
            self.hops.admit(content, &Provenance::trusted(properties, 0).derived().into_properties())?;
        Some(Provenance::mark_apparent_echo(as_new, cluster))
    }

    /// Whether FROM has the topic. The broker may still have subscriptions of an earlier definition.
    fn names(&self, name: &str) -> bool {
        self.filters.iter().any(|filter| {
            topic::matches(topic::parse_share(filter).map_or(filter, |(_, filter)| filter), name)
        })
    }

    fn lost_session(&self) -> Loss {
        let (place, id) = (&self.broker.place, &self.identity.client_id);
        let why = match self
            .resumed
            .as_ref()
            .map(|resumed| &resumed.client_id)
            .filter(|earlier| *earlier != id)
        {
            Some(earlier) => {
                format!("{place}: the client id is now {id}, so messages queued for {earlier} are not read")
            }
            None => format!(
                "{place}: the broker has lost the session of {id} and any messages in it; check its persistence and \
                 session expiry, and that no other client uses this id, and no other site this name"
            ),
        };
        Loss { records: 0, why }
    }
}

fn take_error(session: &mut Session) -> Option<String> {
    session.reader.as_mut()?.error.take()
}

impl Drop for Topics {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            link.update(Session::detach);
        }
    }
}

impl Source for Topics {
    fn next(&mut self, max: usize) -> Next<'_> {
        Box::pin(async move {
            let read = self.read(max).await;
            if let (Err(_), Some(link), Some(recovery)) = (&read, &self.link, &mut self.recovery)
                && link.inspect(Session::health).is_none()
            {
                recovery.disconnected();
            }
            read.map_err(SourceError::Read)
        })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        if let Some(link) = &self.link {
            link.update(|session| session.inbox.done(upto));
        }
        if let Some(recovery) = &mut self.recovery {
            recovery.done(upto);
        }
        Box::pin(ready(Ok(())))
    }

    fn done_early(&mut self, number: u64) {
        let Some(link) = &self.link else { return };
        link.update(|session| {
            // Other brokers may rely on the order of acknowledgements [MQTT-4.6.0-2].
            if session.outbox.uplink.is_some() {
                session.inbox.done_early(number);
            }
        });
    }

    fn check(&mut self) -> Done<'_> {
        Box::pin(async move {
            let checked = self.broker.check(&self.context, &self.identity, &self.filters, self.patience);
            checked.await.map_err(SourceError::Read)
        })
    }

    fn checkpoint(&self) -> Option<String> {
        let mut checkpoint = match &self.link {
            Some(link) => link.inspect(|session| self.session_checkpoint(session))?,
            None => self.resumed.clone()?,
        };
        checkpoint.filters.extend(self.filters.iter().cloned());
        Some(checkpoint.encode())
    }

    fn resume(&mut self, checkpoint: &str) {
        self.resumed = Some(Checkpoint::decode(checkpoint, &self.context));
    }

    fn take_loss(&mut self) -> Option<Loss> {
        let link = self.link.as_ref()?;
        if link.update(|session| Some(std::mem::take(&mut session.reader.as_mut()?.has_lost_session)))? {
            let loss = self.lost_session();
            self.resumed = None;
            return Some(loss);
        }
        let records = link.update(|session| std::mem::take(&mut session.inbox.dropped));
        (records > 0).then(|| Loss {
            records,
            why: format!(
                "{}: QoS 0 messages arrived faster than the flow could process them, on a \
                 connection that another flow publishes on",
                self.broker.place
            ),
        })
    }

    fn sole_connection(&self) -> Option<String> {
        self.broker.sole_connection()
    }
}

#[cfg(test)]
mod tests {
    use ::mqtt::encode::PublishOut;
    use ::mqtt::{ConnAck, Publication, ReasonCode, SubOptions, Version, encode};
    use client::testing::{Broker as Scripted, listener};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Reach;
    use crate::mqtt::session::PERSISTENT_EXPIRY_S;
    use crate::testing::target;

    fn open(listener: &TcpListener, names: &[Box<str>]) -> Box<dyn Source> {
        let url = format!("mqtt://{}", listener.local_addr().expect("bound"));
        let reach = Reach { allowed: vec!["127.0.0.1".parse().expect("a network")] };
        let context = Context { cluster: "c1".into(), reach, legacy_client_ids: true, ..Context::default() };
        super::super::source(&target(&url, &[]), names, "in", &Arc::new(context)).expect("a source")
    }

    async fn welcome(listener: &TcpListener, session_present: bool) -> Scripted {
        let mut broker = Scripted::accept(listener).await;
        broker
            .answer(|packet, out| {
                let Packet::Connect(connect) = packet else { panic!("{packet:?}") };
                assert_eq!((connect.client_id, connect.clean_start), ("rookery-in", false));
                assert_eq!(connect.session_expiry_s, PERSISTENT_EXPIRY_S);
                let ack = ConnAck { session_present, ..ConnAck::new(ReasonCode::Success) };
                assert!(encode::connack(out, Version::V5, &ack, u32::MAX));
            })
            .await;
        broker
    }

    /// Answers a SUBSCRIBE with `code` for each filter, and returns their number.
    async fn grant(broker: &mut Scripted, expected_retain_handling: u8, code: ReasonCode) -> usize {
        let answered = broker.answer(|packet, out| {
            let Packet::Subscribe(subscribe) = packet else { panic!("{packet:?}") };
            let mut codes = Vec::new();
            for filter in subscribe.filters.iter() {
                let SubOptions { qos, no_local, retain_as_published, retain_handling } = filter.options;
                assert!(no_local != filter.filter.starts_with("$share/") && retain_as_published);
                assert_eq!((qos, retain_handling), (QoS::ExactlyOnce, expected_retain_handling));
                codes.push(code);
            }
            encode::suback(out, Version::V5, subscribe.packet_id, &codes);
            codes.len()
        });
        answered.await
    }

    #[tokio::test]
    async fn a_subscribe_has_at_most_eight_filters() {
        let listener = listener().await;
        let filters = (0..17).map(|at| format!("t/{at}").into());
        let mut source = open(&listener, &filters.chain(["$share/g/u".into()]).collect::<Vec<_>>());
        let broker = async {
            let mut broker = welcome(&listener, false).await;
            for expected in [8, 8, 2] {
                assert_eq!(grant(&mut broker, 1, ReasonCode::GrantedQoS2).await, expected);
            }
            broker
        };
        let (_broker, records) = tokio::join!(broker, source.next(1));
        assert_eq!(records, Ok(Vec::new()));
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
        let mut source = open(&listener, &["t/#".into(), "u".into()]);
        let broker = async {
            let mut broker = welcome(&listener, false).await;
            grant(&mut broker, 1, ReasonCode::GrantedQoS2).await;
            let mut out = Vec::new();
            publish(&mut out, "t/1", QoS::AtMostOnce, 0, false, "");
            publish(&mut out, "t/1", QoS::AtLeastOnce, 1, false, "c2");
            publish(&mut out, "t/1", QoS::ExactlyOnce, 2, false, "c1");
            publish(&mut out, "old", QoS::AtLeastOnce, 3, false, "");
            publish(&mut out, "u", QoS::AtLeastOnce, 4, false, "c1<0");
            broker.send(&out).await;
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
            grant(&mut broker, 2, ReasonCode::GrantedQoS2).await;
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
