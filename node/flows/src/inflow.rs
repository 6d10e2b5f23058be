//! Messages of another system. One node of the cluster reads them for each flow, and tells the other system what the
//! flow's target has taken. What it was not told comes again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{self, SHA256};
use connectors::{BadTarget, Context, Loss, Record, Source, SourceError, Target, source};
use futures::future::BoxFuture;
use mqtt::Message;
use mqtt::sparkplug::birth_filters;
use state::{BirthPosition, FlowState};
use tokio::time::sleep;
use util::env::{self, Instant};

use super::backoff::Backoff;
use super::flow::Flow;
use super::sparkplug::RemoteBirths;
use super::stall::StallCause;
use super::tenancy::external_name;
use super::{Amount, Arrival, BirthStore, Id, Publish, Waiting, WorkerQueue};

/// A checkpoint costs a commit, and only matters if the other system loses the flow's position.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// The right to read for a flow. One node of the cluster has it.
pub trait Claim: Send {
    /// Returns when this node has it.
    fn own(&mut self) -> BoxFuture<'_, ()>;

    /// Completes when this node does not have it any more.
    fn lost(&mut self) -> BoxFuture<'_, ()>;

    /// What the cluster remembers of the flow's earlier readers.
    fn remembered(&self) -> FlowState;

    /// Has the cluster remember a checkpoint. Does not wait, and may fail silently.
    fn remember(&self, checkpoint: String);
}

/// What a flow reads in another system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Inlet {
    pub target: Target,
    /// What FROM names.
    pub names: Vec<Box<str>>,
    pub decodes_sparkplug: bool,
}

impl Inlet {
    pub fn open(&self, context: &Arc<Context>) -> Result<Box<dyn Source>, BadTarget> {
        let births = if self.reads_births() { birth_filters(&self.names) } else { Vec::new() };
        source(&self.target, &[&self.names[..], &births[..]].concat(), &external_name(&context.flow), context)
    }

    fn is_mqtt(&self) -> bool {
        matches!(self.target.scheme(), "mqtt" | "mqtts" | "ws" | "wss")
    }

    fn reads_births(&self) -> bool {
        self.decodes_sparkplug && self.is_mqtt()
    }

    /// Whether the other system stops sending after a few unacknowledged messages, as MQTT brokers do. Waiting for a
    /// batch to fill would then only throttle the flow.
    pub fn waits_for_acknowledgements(&self) -> bool {
        self.is_mqtt()
    }

    /// The address of the other system, without a user.
    fn server(&self) -> &str {
        self.target.url.rsplit_once('@').map_or(&self.target.url, |(_, server)| server)
    }

    /// Identifies the server, the topics and the consumer.
    fn tag(&self) -> String {
        self.tag_with(&self.names)
    }

    /// Precedes its checkpoints, which mean nothing under another tag. An MQTT session outlives a change of filters.
    fn checkpoint_tag(&self) -> String {
        if self.is_mqtt() { self.tag_with(&[]) } else { self.tag() }
    }

    fn tag_with(&self, names: &[Box<str>]) -> String {
        let consumer =
            ["group", "client_id"].map(|name| self.target.options.get(name).map_or("", String::as_str));
        let parts = [self.server(), &names.join("\0"), &consumer.join("\0")].join("\0");
        format!("{:08x}:", crc32c::crc32c(parts.as_bytes()))
    }
}

/// Opens the other system, with the default client ids of older releases or without. It was checked, so this works.
type Opener = Box<dyn Fn(bool) -> Result<Box<dyn Source>, BadTarget> + Send>;

pub(crate) struct Inflow {
    claim: Box<dyn Claim>,
    reader: Reader,
    tag: String,
    /// The tag under which release 0.3 stored checkpoints.
    legacy_tag: String,
    /// The checkpoint describes a session rather than a position, so it rarely changes, and is stored without delay.
    has_session: bool,
    /// The last checkpoint that was proposed, and when.
    proposed: Option<(String, Instant)>,
}

/// The part of it that needs the claim.
struct Reader {
    /// Has the clock by which messages expire.
    clock: Option<Arc<dyn Publish>>,
    flow: Arc<Flow>,
    server: Box<str>,
    open_source: Opener,
    source: Option<Box<dyn Source>>,
    births: Option<RemoteBirths>,
    open: VecDeque<OpenRecord>,
    /// The number of records that the worker has ever been given.
    taken: u64,
    /// The open records that the worker has.
    amount: Amount,
    /// All up to this record are done, and the other system has not been told.
    untold: Option<u64>,
    backoff: Backoff,
    /// Set after a failure.
    retry_at: Option<Instant>,
}

/// A record that is not done.
struct OpenRecord {
    number: u64,
    /// [`Reader::taken`] when it was read.
    ordinal: u64,
    /// `None`: it is not for this flow.
    bytes: Option<u64>,
    read_at_ms: u64,
}

impl Inflow {
    pub fn new(flow: Arc<Flow>, inlet: Inlet, context: Arc<Context>, claim: Box<dyn Claim>) -> Self {
        let server = inlet.server().into();
        let tag = inlet.checkpoint_tag();
        let legacy_tag = inlet.tag();
        let has_session = inlet.is_mqtt();
        let open = move |legacy_client_ids| {
            inlet.open(&Arc::new(Context { legacy_client_ids, ..Context::clone(&context) }))
        };
        Self { tag, legacy_tag, has_session, ..Self::reading(flow, server, Box::new(open), claim) }
    }

    /// Has it record the Sparkplug births of an MQTT source. As with checkpoints, those of another tag do not apply.
    pub fn with_births(mut self, inlet: &Inlet, store: Option<Arc<dyn BirthStore>>) -> Self {
        let flow = self.reader.flow.name.clone();
        let source = crc32c::crc32c(inlet.tag().as_bytes());
        let store = store.filter(|_| inlet.reads_births());
        self.reader.births = store.map(|store| RemoteBirths::new(store, flow, source, inlet.names.clone()));
        self
    }

    pub fn with_clock(mut self, clock: Arc<dyn Publish>) -> Self {
        self.reader.clock = Some(clock);
        self
    }

    pub(crate) fn reading(
        flow: Arc<Flow>,
        server: Box<str>,
        open_source: Opener,
        claim: Box<dyn Claim>,
    ) -> Self {
        let reader = Reader {
            clock: None,
            flow,
            server,
            open_source,
            source: None,
            births: None,
            open: VecDeque::new(),
            taken: 0,
            amount: Amount::default(),
            untold: None,
            backoff: Backoff::default(),
            retry_at: None,
        };
        Self {
            claim,
            reader,
            tag: String::new(),
            legacy_tag: String::new(),
            has_session: false,
            proposed: None,
        }
    }

    fn connect(&mut self) -> Result<(), SourceError> {
        let FlowState { checkpoint, predates_queues, .. } = self.claim.remembered();
        let source = self.reader.source.insert((self.reader.open_source)(predates_queues)?);
        let tags = [&self.tag, &self.legacy_tag];
        if let Some(checkpoint) = tags.into_iter().find_map(|tag| checkpoint.as_deref()?.strip_prefix(tag)) {
            source.resume(checkpoint);
        }
        if self.has_session {
            // Record new filters before the remote broker has them.
            self.checkpoint();
        }
        Ok(())
    }

    /// Stores the first checkpoint at once, and later ones now and then.
    fn checkpoint(&mut self) {
        let recent = self.proposed.as_ref().filter(|(_, at)| at.elapsed() < CHECKPOINT_INTERVAL);
        if recent.is_some() && !self.has_session {
            return;
        }
        let Some(checkpoint) = self.reader.source.as_ref().and_then(|source| source.checkpoint()) else {
            return;
        };
        let text = format!("{}{checkpoint}", self.tag);
        let is_proposed = recent.is_some_and(|(proposed, _)| *proposed == text);
        if !is_proposed && self.claim.remembered().checkpoint.as_deref() != Some(&text) {
            self.proposed = Some((text.clone(), env::now()));
            self.claim.remember(text);
        }
    }
}

impl WorkerQueue for Inflow {
    /// Takes the claim from a node that drains.
    fn begin(&mut self) -> BoxFuture<'_, ()> {
        self.claim.own()
    }

    /// The source bounds the bytes.
    fn next(&mut self, max: usize, _: usize) -> BoxFuture<'_, Option<Vec<Waiting>>> {
        Box::pin(async move {
            loop {
                self.claim.own().await;
                let connected = if self.reader.source.is_some() { Ok(()) } else { self.connect() };
                let messages = tokio::select! {
                    biased;
                    () = self.claim.lost() => None,
                    messages = self.reader.poll(connected, max) => Some(messages),
                };
                match &messages {
                    Some(_) => self.checkpoint(),
                    None => self.reader.forget(),
                }
                if messages.as_ref().is_none_or(|messages| !messages.is_empty()) {
                    return messages;
                }
            }
        })
    }

    fn done(&mut self, count: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.reader.settle(count);
            if let Err(why) = self.reader.tell().await {
                self.reader.flow.counters.trouble(&why.to_string());
            }
            self.checkpoint();
        })
    }

    fn done_early(&mut self, offsets: &[usize]) {
        let Reader { source: Some(source), open, taken, amount, .. } = &mut self.reader else { return };
        for offset in offsets {
            let ordinal = *taken - amount.messages + *offset as u64;
            // Records that were left out share the ordinal of the next one that was taken.
            let end = open.partition_point(|record| record.ordinal <= ordinal);
            if let Some(record) = open.range(..end).next_back() {
                source.done_early(record.number);
            }
        }
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.claim.lost().await;
            self.reader.forget();
        })
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.forget();
    }
}

impl Reader {
    /// Another node reads now, and gets what is not done.
    fn forget(&mut self) {
        self.source = None;
        self.flow.source_monitor.reset();
        self.births.iter_mut().for_each(RemoteBirths::clear);
        self.open.clear();
        self.untold = None;
        self.amount = Amount::default();
        *self.flow.inflow.lock() = self.amount;
    }

    /// One attempt to read, after the backoff of the last failure.
    async fn poll(&mut self, connected: Result<(), SourceError>, max: usize) -> Vec<Waiting> {
        if let Some(at) = self.retry_at {
            sleep(at.saturating_duration_since(env::now())).await;
        }
        let monitored = self.flow.clone();
        let request = monitored.source_monitor.begin();
        let read = self.read(connected, max).await;
        match &read {
            Ok(_) => request.succeed(),
            Err(_) => request.fail(StallCause::Unavailable),
        }
        let (flow, counters) = (self.flow.name.clone(), self.flow.counters.clone());
        if let Some(Loss { records, why }) = self.source.as_mut().and_then(|source| source.take_loss()) {
            tracing::warn!(%flow, records, %why, "the source has lost records that the flow had not read");
            if records > 0 { counters.dropped(records, &why) } else { counters.trouble(&why) }
        }
        match read {
            Ok(records) => {
                self.backoff = Backoff::default();
                if self.retry_at.take().is_some() {
                    tracing::info!(%flow, "the source is available again");
                }
                let messages = records
                    .into_iter()
                    .filter_map(|(record, position)| self.take(record, position))
                    .collect();
                self.settle(0);
                messages
            }
            Err(why) => {
                counters.trouble(&why.to_string());
                if self.retry_at.replace(env::now() + self.backoff.next(None)).is_none() {
                    tracing::warn!(%flow, %why, "cannot read from the source; retrying");
                }
                Vec::new()
            }
        }
    }

    async fn read(
        &mut self,
        connected: Result<(), SourceError>,
        max: usize,
    ) -> Result<Vec<(Record, Option<BirthPosition>)>, SourceError> {
        connected?;
        self.tell().await?;
        let Some(source) = &mut self.source else { return Ok(Vec::new()) };
        let Some(births) = &mut self.births else {
            return Ok(source.next(max).await?.into_iter().map(|record| (record, None)).collect());
        };
        if births.is_empty() {
            births.extend(source.next(max).await?);
        }
        births.next().await.map_err(SourceError::Read)
    }

    /// `None`: the record is not for this flow.
    fn take(&mut self, record: Record, birth_position: Option<BirthPosition>) -> Option<Waiting> {
        let (bytes, read_at_ms) =
            ((!record.is_left_out).then_some(record.payload.len() as u64), env::wall_ms());
        self.open.push_back(OpenRecord { number: record.number, ordinal: self.taken, bytes, read_at_ms });
        self.flow.counters.received(1);
        if record.is_left_out
            && let Some(source) = &mut self.source
        {
            source.done_early(record.number);
        }
        self.amount.bytes += bytes?;
        self.taken += 1;
        self.amount.messages += 1;
        let id = id_of(&self.flow.name, &self.server, &record);
        let Record { topic, key, payload, qos, retain, properties, at_ms, expires, is_sequenced, .. } =
            record;
        let expires_at_ms = expires.zip(self.clock.as_ref()).map_or(0, |(at, clock)| {
            clock.clock_ms() + at.saturating_duration_since(env::now()).as_millis() as u64
        });
        let message = Message {
            // Another system cannot vouch for a sender.
            content: mqtt::Content::new(
                &topic,
                &payload,
                &session::stamps::strip(&properties).unwrap_or(properties),
                &key,
            ),
            qos,
            retain,
            expires_at_ms,
        };
        let at_ms = if at_ms == 0 { read_at_ms } else { at_ms };
        let arrival = Arrival { birth_position, ..Arrival::new(at_ms, Arc::new(message)) };
        Some(Waiting { is_sequenced, ..Waiting::unfiltered(id, Arc::new(arrival)) })
    }

    /// Of the records that the worker has, the first `count` are done, and with them what is not for this flow.
    fn settle(&mut self, mut count: usize) {
        while let Some(record) = self.open.pop_front_if(|record| record.bytes.is_none() || count > 0) {
            if let Some(bytes) = record.bytes {
                count -= 1;
                self.amount.messages -= 1;
                self.amount.bytes -= bytes;
            }
            self.untold = Some(record.number);
        }
        self.amount.oldest_at_ms = self.open.front().map(|record| record.read_at_ms);
        *self.flow.inflow.lock() = self.amount;
    }

    /// Tells the other system what is done.
    async fn tell(&mut self) -> Result<(), SourceError> {
        if let (Some(upto), Some(source)) = (self.untold, &mut self.source) {
            source.done(upto).await?;
        }
        self.untold = None;
        Ok(())
    }
}

/// The same when a record comes again, on whichever node. Two flows may write the same record to one table.
fn id_of(flow: &str, server: &str, record: &Record) -> Id {
    let mut hash = digest::Context::new(&SHA256);
    for part in [flow, server, &record.id] {
        hash.update(part.as_bytes());
        hash.update(&[0]);
    }
    if !record.is_sequenced {
        // A topic that was made anew counts from the start.
        hash.update(&record.at_ms.to_be_bytes());
    }
    let hash = hash.finish();
    let mut words = hash.as_ref().as_chunks().0.iter().copied().map(u64::from_be_bytes);
    let mut word = || words.next().unwrap_or_default();
    Id { node: word(), epoch: word(), index: word() }
}
