//! Reads a stream through a consumer group, and recreates the group if it is lost.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use ::redis::cmd;
use util::env::{self, Instant};

use super::Subscription;
use super::info::{Id, StreamInfo};
use super::ledger::{Ledger, Position};
use super::record::{Fields, digest, entries, range, record};
use crate::redis::{Cause, Client, Error, Limits};
use crate::{Loss, Record};

/// How long `XREADGROUP` waits for new entries.
const BLOCK: Duration = Duration::from_millis(500);
/// `COUNT` adapts so that a reply has about this size,
const TARGET_BYTES: usize = 4 << 20;
/// and takes at most about this long.
const TARGET_TIME: Duration = Duration::from_secs(2);
/// Bounds what the server has to buffer when large entries follow small ones.
const MAX_COUNT: usize = 1000;
/// The limit for a reply with a single entry.
const MAX_ENTRY_BYTES: usize = 256 << 20;
/// The minimum interval between two `XINFO`s.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(1);
/// The reply to `XINFO` includes an entry, which may be large. It gets at most one part in so many of the link's time.
const OBSERVE_SHARE: u32 = 20;

/// A record without a number yet, and the position after it.
pub struct Entry {
    pub record: Record,
    pub position: Position,
}

enum Inspection {
    Missing,
    Found(StreamInfo),
    /// The server or the user's ACL does not allow `XINFO STREAM … FULL`, or its reply is too large.
    Unavailable,
}

pub struct Reader {
    client: Client,
    subscription: Arc<Subscription>,
    /// The group is known to exist, and no reply was lost since.
    is_attached: bool,
    /// The group may have pending entries after `last`.
    is_recovering: bool,
    /// The last entry received.
    last: Id,
    count: usize,
    ledger: Ledger,
    /// Entries may have been removed since the last observation.
    is_stale: bool,
    observe_at: Instant,
    read_at: Instant,
    /// A position that precedes everything this reader returns. `None` until the group is known to exist.
    pub origin: Option<Position>,
    /// The stream was deleted or rolled back, so earlier ids mean nothing. Cleared by the caller.
    pub is_replaced: bool,
    losses: Vec<Loss>,
}

impl Reader {
    pub fn new(client: Client, subscription: Arc<Subscription>, checkpoint: Option<Position>) -> Self {
        Self {
            client,
            subscription,
            is_attached: false,
            is_recovering: true,
            last: Id::ZERO,
            count: 1,
            ledger: Ledger::new(checkpoint.unwrap_or_default()),
            is_stale: false,
            observe_at: env::now(),
            read_at: env::now(),
            origin: None,
            is_replaced: false,
            losses: Vec::new(),
        }
    }

    /// The position after everything that was returned; `None` while there may be pending entries before it.
    pub fn position(&self) -> Option<Position> {
        (!self.is_recovering).then_some(self.ledger.position)
    }

    /// See [`Client::generation`].
    pub fn generation(&self) -> u64 {
        self.client.generation()
    }

    pub fn take_losses(&mut self) -> Vec<Loss> {
        let lost = take(&mut self.ledger.lost);
        if lost > 0 {
            self.lose(lost, "were trimmed or deleted before the flow read them: keep more entries (MAXLEN)");
        }
        take(&mut self.losses)
    }

    /// Returns at most `max` entries; none if the stream is idle. `checkpoint`: where a lost group is recreated.
    ///
    /// # Errors
    /// The next call reconnects, and recovers the entries of a lost reply from the pending list.
    pub async fn read(&mut self, max: usize, checkpoint: Option<Position>) -> Result<Vec<Entry>, String> {
        self.is_stale |= self.read_at.elapsed() > OBSERVE_INTERVAL;
        let was_attached = self.is_attached;
        let mut result = self.try_read(max, checkpoint).await;
        if let Err(Error { cause, .. }) = &result {
            let is_group_lost = was_attached && matches!(cause.code(), Some("NOGROUP" | "UNBLOCKED"));
            if is_group_lost || matches!(cause, Cause::TooLarge(limit) if *limit < MAX_ENTRY_BYTES) {
                (self.is_attached, self.count) = (false, 1);
                result = self.try_read(max, checkpoint).await;
            }
        }
        self.read_at = env::now();
        result.map_err(|error| {
            self.client.reset();
            (self.is_attached, self.count) = (false, 1);
            match error.cause {
                Cause::TooLarge(_) => format!("{error}: remove the entry after {} with XDEL", self.last),
                _ => error.to_string(),
            }
        })
    }

    async fn try_read(&mut self, max: usize, checkpoint: Option<Position>) -> Result<Vec<Entry>, Error> {
        if !self.is_attached {
            self.attach(checkpoint).await?;
        } else if self.is_stale && self.ledger.needs_mark() && env::now() >= self.observe_at {
            let inspection = self.inspect().await?;
            self.observe(&inspection).await?;
        }
        while self.is_recovering {
            let recovered = self.recover(max).await?;
            if !recovered.is_empty() {
                return Ok(recovered);
            }
        }
        let batch = self.fetch(max, None).await?;
        if batch.is_empty() {
            self.ledger.pass_mark();
            // The server's count needs correcting.
            self.is_stale |= self.ledger.lost > 0;
        }
        let mut entries = Vec::with_capacity(batch.len());
        for (id, fields) in batch {
            let fields = fields.unwrap_or_default();
            self.ledger.advance(id, digest(&fields));
            (self.last, self.is_stale) = (id, true);
            let record = record(id, &self.subscription.stream, fields);
            entries.push(Entry { record, position: self.ledger.position });
        }
        Ok(entries)
    }

    /// Reads the next pending entries: those that were delivered to a dead node, or in a lost reply.
    async fn recover(&mut self, max: usize) -> Result<Vec<Entry>, Error> {
        let batch = self.fetch(max, Some(self.last)).await?;
        let Some(last) = batch.last().map(|(id, _)| *id) else {
            self.is_recovering = false;
            return Ok(Vec::new());
        };
        let deleted: Vec<Id> =
            batch.iter().filter(|(_, fields)| fields.is_none()).map(|(id, _)| *id).collect();
        if !deleted.is_empty() {
            self.client.query(&self.subscription.acknowledge(&deleted), Limits::default()).await?;
            let what = "were trimmed or deleted while they were pending: keep more entries (MAXLEN)";
            self.lose(deleted.len() as u64, what);
        }
        self.last = last;
        if last > self.ledger.position.id {
            self.ledger.position = Position::at(last, None);
        }
        let entry = |(id, fields): (Id, Option<Fields>)| {
            let position = Position { id, count: None, digest: Some(digest(fields.as_ref()?)) };
            Some(Entry { record: record(id, &self.subscription.stream, fields?), position })
        };
        Ok(batch.into_iter().filter_map(entry).collect())
    }

    /// Reads the pending entries after an id, or new ones.
    async fn fetch(&mut self, max: usize, after: Option<Id>) -> Result<Vec<(Id, Option<Fields>)>, Error> {
        let Subscription { stream, group, .. } = &*self.subscription;
        let count = self.count.min(max).max(1);
        let mut command = cmd("XREADGROUP");
        command.arg("GROUP").arg(group).arg(group).arg("COUNT").arg(count);
        match after {
            Some(id) => command.arg("STREAMS").arg(stream).arg(id.to_string()),
            None => command.arg("BLOCK").arg(BLOCK.as_millis() as u64).arg("STREAMS").arg(stream).arg(">"),
        };
        let reply_bytes = if count == 1 { MAX_ENTRY_BYTES } else { Limits::default().reply_bytes };
        let began = env::now();
        let reply = self.client.query(&command, Limits { reply_bytes, block: BLOCK }).await?;
        let Some(batch) = entries(reply) else {
            let server = self.client.connect().await?;
            return Err(Cause::Reply("unexpected reply to XREADGROUP".to_owned()).at(&server));
        };
        let fields = batch.iter().flat_map(|(_, fields)| fields.iter().flatten());
        let bytes: usize = fields.map(|(name, value)| name.len() + value.len()).sum();
        // Deleted entries tell nothing about the size of others.
        if let Some(fitting) = (TARGET_BYTES * batch.len()).checked_div(bytes) {
            let wanted = match (began.elapsed() > TARGET_TIME, batch.len() == count) {
                (true, _) => count / 2,
                (false, true) => self.count.max(count * 4),
                (false, false) => self.count,
            };
            self.count = wanted.min(fitting).clamp(1, MAX_COUNT);
        }
        Ok(batch)
    }

    async fn attach(&mut self, checkpoint: Option<Position>) -> Result<(), Error> {
        self.is_recovering = true;
        let mut inspection = self.inspect().await?;
        if !matches!(inspection, Inspection::Found(StreamInfo { group: Some(_), .. })) {
            self.create_group(&inspection, checkpoint.or(self.origin)).await?;
            inspection = self.inspect().await?;
        }
        self.origin.get_or_insert_default();
        self.observe(&inspection).await?;
        self.is_attached = true;
        Ok(())
    }

    /// Creates the group unless it exists. Only a flow that has never read may start at the end.
    async fn create_group(&mut self, stream: &Inspection, checkpoint: Option<Position>) -> Result<(), Error> {
        let is_replaced = match (checkpoint, stream) {
            (Some(_), Inspection::Missing) => true,
            (Some(at), Inspection::Found(info)) => {
                self.is_foreign(at, info).await? || self.is_foreign(self.ledger.position, info).await?
            }
            _ => false,
        };
        let Subscription { stream: key, group, from_start } = &*self.subscription;
        let start = match (checkpoint, stream) {
            (Some(_), _) if is_replaced => Some(Position::START),
            (Some(at), _) => Some(at),
            (None, Inspection::Missing) => Some(Position::START),
            (None, Inspection::Found(info)) if *from_start => Some(Position::at(Id::ZERO, info.removed())),
            (None, Inspection::Found(info)) => Some(Position::at(info.last_id, info.added)),
            (None, Inspection::Unavailable) => from_start.then(Position::default),
        };
        let id = start.map_or_else(|| "$".to_owned(), |start| start.id.to_string());
        let command = cmd("XGROUP").arg("CREATE").arg(key).arg(group).arg(id).arg("MKSTREAM").take();
        match self.client.query(&command, Limits::default()).await {
            Err(error) if error.cause.code() == Some("BUSYGROUP") => return Ok(()),
            result => result?,
        };
        if is_replaced {
            let what = "that were unread, if any, are gone: the stream was deleted, or Redis lost its data";
            self.lose(self.ledger.unread(), what);
            self.is_replaced = true;
        }
        let start = start.unwrap_or_default();
        self.ledger.restart(start);
        (self.origin, self.last) = (Some(start), start.id);
        Ok(())
    }

    /// Whether `position` was taken in an earlier stream of the same name.
    async fn is_foreign(&mut self, position: Position, stream: &StreamInfo) -> Result<bool, Error> {
        if position.digest.is_none() || position.is_foreign_to(stream) {
            return Ok(position.is_foreign_to(stream));
        }
        let id = position.id.to_string();
        let command = cmd("XRANGE").arg(&self.subscription.stream).arg(&id).arg(&id).take();
        let limits = Limits { reply_bytes: MAX_ENTRY_BYTES, ..Limits::default() };
        match self.client.query(&command, limits).await {
            Ok(reply) => Ok(match range(reply).and_then(|mut entries| entries.pop()?.1) {
                Some(fields) => Some(digest(&fields)) != position.digest,
                None => stream.removed() == Some(0),
            }),
            Err(error) if error.cause.is_forbidden_command() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn inspect(&mut self) -> Result<Inspection, Error> {
        let Subscription { stream, group, .. } = &*self.subscription;
        let command = cmd("XINFO").arg("STREAM").arg(stream).arg("FULL").arg("COUNT").arg(1).take();
        self.client.connect().await?;
        let began = env::now();
        let reply = self.client.query(&command, Limits::default()).await;
        self.observe_at = env::now() + OBSERVE_INTERVAL.max(began.elapsed() * OBSERVE_SHARE);
        self.is_stale = false;
        let error = match reply {
            Ok(reply) => {
                return Ok(
                    StreamInfo::parse(&reply, group).map_or(Inspection::Unavailable, Inspection::Found)
                );
            }
            Err(error) => error,
        };
        match &error.cause {
            Cause::Reply(text) if text.starts_with("ERR no such key") => Ok(Inspection::Missing),
            Cause::TooLarge(_) => Ok(Inspection::Unavailable),
            cause if cause.code() == Some("ERR") || cause.is_forbidden_command() => {
                Ok(Inspection::Unavailable)
            }
            _ => Err(error),
        }
    }

    async fn observe(&mut self, inspection: &Inspection) -> Result<(), Error> {
        let Inspection::Found(stream @ StreamInfo { group: Some(group), .. }) = inspection else {
            return Ok(());
        };
        // Someone else has read in the flow's name, or has moved the group.
        self.is_recovering |= group.last_delivered != self.ledger.position.id;
        if group.last_delivered < self.last {
            self.last = Id::ZERO;
        }
        self.ledger.observe(stream, group);
        // The next reader starts from the server's count, and must not report the same loss again.
        if let Position { id, count: Some(count), .. } = self.ledger.position
            && group.entries_read != Some(count)
        {
            let Subscription { stream, group, .. } = &*self.subscription;
            let mut command = cmd("XGROUP");
            command.arg("SETID").arg(stream).arg(group).arg(id.to_string()).arg("ENTRIESREAD").arg(count);
            match self.client.query(&command, Limits::default()).await {
                Err(error) if error.cause.code().is_none() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn lose(&mut self, records: u64, what: &str) {
        let why = format!("entries of the Redis stream {:?} {what}", self.subscription.stream);
        self.losses.push(Loss { records, why });
    }
}
