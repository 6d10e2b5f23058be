//! A Redis stream, read through a consumer group. The flow's consumer is named after the group, so the node that takes
//! over finds the entries that were pending on its predecessor.

mod info;
mod ledger;
mod reader;
mod record;

use std::collections::{BTreeSet, VecDeque};
use std::mem::{replace, take};
use std::sync::Arc;

use ::redis::{Cmd, cmd};
use futures::FutureExt as _;
use futures::future::RemoteHandle;
use serde_json::{Value as Json, json};
use util::env;

use super::{Done, Group, Loss, Next, Record, Source, SourceError};
use crate::redis::{Cause, Client, Endpoint, Limits};
use crate::{BadTarget, Context, Options};
use info::Id;
use ledger::Position;
use reader::{Entry, Reader};

/// How much `next` returns at a time, unless a single record is larger.
const MAX_BYTES: usize = 8 << 20;

struct Subscription {
    stream: String,
    group: String,
    from_start: bool,
}

impl Subscription {
    fn acknowledge(&self, ids: &[Id]) -> Cmd {
        let ids: Vec<_> = ids.iter().map(Id::to_string).collect();
        cmd("XACK").arg(&self.stream).arg(&self.group).arg(ids).take()
    }
}

/// A read in progress. It runs as a task, so dropping `next` does not interrupt it; dropping the handle does.
type Read = RemoteHandle<(Reader, Result<Vec<Entry>, String>)>;

struct Stream {
    endpoint: Arc<Endpoint>,
    context: Arc<Context>,
    subscription: Arc<Subscription>,
    /// `None` before the first read, and while `read` has it.
    reader: Option<Reader>,
    read: Option<Read>,
    /// Has its own connection, so that acknowledgements do not queue behind a blocking read.
    acknowledger: Client,
    /// The reader's generation after the last read.
    generation: u64,
    /// Read, but not returned yet.
    ready: VecDeque<Entry>,
    /// Returned, but not done: the record's number, and its position unless its stream is gone.
    open: VecDeque<(u64, Option<Position>)>,
    number: u64,
    /// The position after the last read.
    head: Option<Position>,
    /// Everything up to here is done.
    checkpoint: Option<Position>,
    loss: Option<Loss>,
}

pub fn source(
    mut options: Options,
    stream: &str,
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let endpoint = Arc::new(Endpoint::take(&mut options)?);
    let Group { name: group, from_start } = Group::take(&mut options, flow)?;
    options.finish(&[&Group::KNOWN[..], &endpoint.known()].concat())?;
    Ok(Box::new(Stream {
        acknowledger: Client::new(&endpoint, context),
        endpoint,
        context: Arc::clone(context),
        subscription: Arc::new(Subscription { stream: stream.to_owned(), group, from_start }),
        reader: None,
        read: None,
        ready: VecDeque::new(),
        open: VecDeque::new(),
        generation: 0,
        number: 0,
        head: None,
        checkpoint: None,
        loss: None,
    }))
}

impl Stream {
    fn start_read(&mut self, max: usize) -> Read {
        let checkpoint = self.checkpoint;
        let mut reader = self.reader.take().unwrap_or_else(|| {
            Reader::new(
                Client::new(&self.endpoint, &self.context),
                Arc::clone(&self.subscription),
                checkpoint,
            )
        });
        let (task, handle) = async move {
            let result = reader.read(max, checkpoint).await;
            (reader, result)
        }
        .remote_handle();
        env::spawn(task);
        handle
    }

    /// Completes one read. Returns false if the stream is idle. Cancel-safe.
    async fn fill(&mut self, max: usize) -> Result<bool, String> {
        let read = self.read.take().unwrap_or_else(|| self.start_read(max));
        let (mut reader, result) = self.read.insert(read).await;
        self.read = None;
        if replace(&mut self.generation, reader.generation()) != self.generation {
            // The reader may have followed a failover, and the old master would still accept acknowledgements.
            self.acknowledger.reset();
        }
        if take(&mut reader.is_replaced) {
            // The new stream may reuse their ids.
            self.open.iter_mut().for_each(|(_, position)| *position = None);
            self.checkpoint = None;
        }
        self.checkpoint = self.checkpoint.or(reader.origin);
        self.head = reader.position();
        for Loss { records, why } in reader.take_losses() {
            let earlier = self.loss.take().map_or(0, |loss| loss.records);
            self.loss = Some(Loss { records: earlier + records, why });
        }
        self.reader = Some(reader);
        let entries = result?;
        let Some(first) = entries.first().map(|entry| entry.position.id) else {
            self.catch_up();
            return Ok(false);
        };
        // A recreated or rewound group delivers records again that the flow still has.
        let held = self.open.iter().filter_map(|(_, position)| Some(position.as_ref()?.id));
        let held: BTreeSet<Id> = held.filter(|id| *id >= first).collect();
        self.ready.extend(entries.into_iter().filter(|entry| !held.contains(&entry.position.id)));
        Ok(true)
    }

    fn take_ready(&mut self, max: usize) -> Vec<Record> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(Entry { record, position }) = self.ready.pop_front_if(|entry| {
            bytes += entry.record.payload.len() + entry.record.properties.len();
            records.is_empty() || (records.len() < max && bytes <= MAX_BYTES)
        }) {
            self.number += 1;
            self.open.push_back((self.number, Some(position)));
            records.push(Record { number: self.number, ..record });
        }
        records
    }

    /// With nothing outstanding, the checkpoint is the group's position, which also accounts for lost entries.
    fn catch_up(&mut self) {
        if self.open.is_empty() && self.ready.is_empty() {
            self.checkpoint = self.head.or(self.checkpoint);
        }
    }
}

impl Source for Stream {
    fn next(&mut self, max: usize) -> Next<'_> {
        Box::pin(async move {
            while self.ready.is_empty() && self.fill(max).await.map_err(SourceError::Read)? {}
            Ok(self.take_ready(max))
        })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        Box::pin(async move {
            let count = self.open.partition_point(|(number, _)| *number <= upto);
            let done: Vec<Position> =
                self.open.range(..count).filter_map(|(_, position)| *position).collect();
            if let Some(last) = done.last() {
                let ids: Vec<Id> = done.iter().map(|position| position.id).collect();
                let command = self.subscription.acknowledge(&ids);
                if let Err(error) = self.acknowledger.query(&command, Limits::default()).await {
                    self.acknowledger.reset();
                    return Err(SourceError::Acknowledge(error.to_string()));
                }
                self.checkpoint = Some(*last);
            }
            self.open.drain(..count);
            self.catch_up();
            Ok(())
        })
    }

    fn check(&mut self) -> Done<'_> {
        Box::pin(async move {
            let command = cmd("XINFO").arg("STREAM").arg(&self.subscription.stream).take();
            let Err(error) = self.acknowledger.query(&command, Limits::default()).await else {
                return Ok(());
            };
            match &error.cause {
                // The flow creates a missing stream.
                Cause::Reply(text) if text.starts_with("ERR no such key") => Ok(()),
                Cause::TooLarge(_) => Ok(()),
                cause if cause.is_forbidden_command() => Err(SourceError::Read(format!(
                    "{error}: allow XINFO, or the flow cannot report entries that are trimmed before it reads them"
                ))),
                _ => Err(SourceError::Read(error.to_string())),
            }
        })
    }

    fn checkpoint(&self) -> Option<String> {
        let Position { id, count, digest } = self.checkpoint?;
        let (stream, group, id) = (&self.subscription.stream, &self.subscription.group, id.to_string());
        Some(
            json!({"stream": stream, "group": group, "id": id, "count": count, "digest": digest}).to_string(),
        )
    }

    fn resume(&mut self, checkpoint: &str) {
        let stored: Json = serde_json::from_str(checkpoint).unwrap_or_default();
        let differs = |name: &str, ours: &str| stored[name].as_str().is_some_and(|stored| stored != ours);
        if differs("stream", &self.subscription.stream) || differs("group", &self.subscription.group) {
            return;
        }
        // Even an unreadable checkpoint proves that the flow has read before.
        let id = stored["id"].as_str().and_then(Id::parse).unwrap_or(Id::ZERO);
        let digest = stored["digest"].as_u64().and_then(|digest| digest.try_into().ok());
        self.checkpoint = Some(Position { id, count: stored["count"].as_u64(), digest });
    }

    fn take_loss(&mut self) -> Option<Loss> {
        self.loss.take()
    }
}
