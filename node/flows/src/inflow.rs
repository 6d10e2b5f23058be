//! Messages of another system. One node of the cluster reads them for each flow, and tells the other system what the
//! flow's target has taken. What it was not told comes again.

use std::collections::VecDeque;
use std::sync::Arc;

use aws_lc_rs::digest::{self, SHA256};
use connectors::{BadTarget, Context, Record, Source, SourceError, Target, source};
use futures::future::BoxFuture;
use mqtt::Message;
use tokio::time::sleep;
use util::env;

use super::flow::Flow;
use super::lane::Pauses;
use super::{Arrival, Backlog, Id, Waiting};

/// The right to read for a flow. One node of the cluster has it.
pub trait Claim: Send {
    /// Returns when this node has it.
    fn own(&mut self) -> BoxFuture<'_, ()>;

    /// Completes when this node does not have it any more.
    fn lost(&mut self) -> BoxFuture<'_, ()>;
}

/// What a flow reads in another system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Inlet {
    pub target: Target,
    /// What FROM names.
    pub names: Vec<Box<str>>,
}

pub(crate) struct Inflow {
    claim: Box<dyn Claim>,
    reader: Reader,
}

/// Opens the other system. It was checked, so this works.
type Opener = Box<dyn Fn() -> Result<Box<dyn Source>, BadTarget> + Send>;

/// The part of it that needs the claim.
struct Reader {
    flow: Arc<Flow>,
    /// The address of the other system, without a user.
    server: Box<str>,
    open_source: Opener,
    source: Option<Box<dyn Source>>,
    /// The numbers of records that are not done, and whether the worker has them.
    open: VecDeque<(u64, bool)>,
    /// All up to this record are done, and the other system has not been told.
    untold: Option<u64>,
    pauses: Pauses,
    is_away: bool,
}

impl Inflow {
    pub fn new(flow: Arc<Flow>, inlet: Inlet, context: Arc<Context>, claim: Box<dyn Claim>) -> Self {
        let url = &inlet.target.url;
        let server = url.rsplit_once('@').map_or(&**url, |(_, server)| server).into();
        let name = flow.name.clone();
        let open = move || source(&inlet.target, &inlet.names, &name, &context);
        Self::reading(flow, server, Box::new(open), claim)
    }

    pub(crate) fn reading(
        flow: Arc<Flow>,
        server: Box<str>,
        open_source: Opener,
        claim: Box<dyn Claim>,
    ) -> Self {
        let reader = Reader {
            flow,
            server,
            open_source,
            source: None,
            open: VecDeque::new(),
            untold: None,
            pauses: Pauses::default(),
            is_away: false,
        };
        Self { claim, reader }
    }
}

impl Backlog for Inflow {
    fn next(&mut self, max: usize) -> BoxFuture<'_, Vec<Waiting>> {
        Box::pin(async move {
            loop {
                self.claim.own().await;
                tokio::select! {
                    biased;
                    () = self.claim.lost() => self.reader.forget(),
                    messages = self.reader.next(max) => return messages,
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
        })
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.claim.lost().await;
            self.reader.forget();
        })
    }
}

impl Reader {
    /// Another node reads now, and gets what is not done.
    fn forget(&mut self) {
        self.source = None;
        self.open.clear();
        self.untold = None;
    }

    async fn next(&mut self, max: usize) -> Vec<Waiting> {
        loop {
            match self.read(max).await {
                Ok(records) => {
                    self.pauses = Pauses::default();
                    if std::mem::take(&mut self.is_away) {
                        tracing::info!(flow = %self.flow.name, "the flow reads again");
                    }
                    let messages: Vec<_> =
                        records.into_iter().filter_map(|record| self.take(record)).collect();
                    self.settle(0);
                    if !messages.is_empty() {
                        return messages;
                    }
                }
                Err(why) => {
                    self.flow.counters.trouble(&why.to_string());
                    if !std::mem::replace(&mut self.is_away, true) {
                        tracing::warn!(flow = %self.flow.name, %why, "the flow cannot read: it tries again");
                    }
                    sleep(self.pauses.next(None)).await;
                }
            }
        }
    }

    async fn read(&mut self, max: usize) -> Result<Vec<Record>, SourceError> {
        self.tell().await?;
        let source = match &mut self.source {
            Some(source) => source,
            none => none.insert((self.open_source)()?),
        };
        source.next(max).await
    }

    /// `None`: the record is not for this flow.
    fn take(&mut self, record: Record) -> Option<Waiting> {
        self.open.push_back((record.number, !record.is_left_out));
        if record.is_left_out {
            self.flow.counters.received(1);
            return None;
        }
        let id = id_of(&self.flow.name, &self.server, &record);
        let Record { topic, key, payload, qos, retain, properties, at_ms, .. } = record;
        let message = Message {
            topic: topic.into(),
            payload: payload.into(),
            properties: properties.into(),
            qos,
            retain,
            expires_at_ms: 0,
            publisher: key.into(),
        };
        let at_ms = if at_ms == 0 { env::wall_ms() } else { at_ms };
        let arrival =
            Arrival { at_ms, message: Arc::new(message), username: None, address: None, event: None };
        Some(Waiting { id, arrival: Arc::new(arrival) })
    }

    /// Of the records that the worker has, the first `count` are done, and with them what is not for this flow.
    fn settle(&mut self, count: usize) {
        let mut left = count;
        while let Some((number, is_taken)) = self.open.front().copied() {
            if is_taken {
                let Some(less) = left.checked_sub(1) else { return };
                left = less;
            }
            self.open.pop_front();
            self.untold = Some(number);
        }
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
    // A topic that was made anew counts from the start.
    hash.update(&record.at_ms.to_be_bytes());
    let hash = hash.finish();
    let mut words = hash
        .as_ref()
        .chunks_exact(8)
        .map(|word| word.iter().fold(0, |all, byte| all << 8 | u64::from(*byte)));
    let mut word = || words.next().unwrap_or_default();
    Id { node: word(), epoch: word(), index: word() }
}
