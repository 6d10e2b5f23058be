//! Converts the items of format 1 to current ones.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::kind;
use crate::format::snapshot::decode::{Input, unknown_kind};
use crate::format::snapshot::items::{WorkQueueItem, kind as current};
use crate::format::snapshot::{Globals, Item, RetainedItem, TombstonePage, damaged};
use crate::queues::{BacklogItem, MessageItem};
use crate::sessions::snapshot::BorrowedClaim;
use crate::{ApiKey, Body, Stream};

/// Holds back the items that later records add to. A stream or a work queue is complete at its first page, or else at
/// the end, so pages are never buffered.
#[derive(Default)]
pub(in crate::format) struct Upgrader {
    globals: Globals,
    streams: BTreeMap<Arc<str>, Box<Stream>>,
    queues: BTreeMap<Arc<str>, WorkQueueItem>,
}

impl Upgrader {
    /// Decodes one item, and visits the current items that it completes.
    pub(in crate::format) fn item<'a>(
        &mut self,
        kind: u8,
        input: &mut Input<'a>,
        visit: &mut impl FnMut(Item<'a>) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(current) = unchanged(kind) {
            return visit(Item::decode(current, input)?);
        }
        match kind {
            kind::MESSAGE | kind::READER_MESSAGE => visit(Item::Message(message(kind, input)?)),
            kind::BACKLOG => {
                let (filter, dropped, waiting) = input.body()?;
                visit(Item::Backlog(filter, BacklogItem { dropped, waiting, ..BacklogItem::default() }))
            }
            kind::OWNED_RETAINED => {
                let (item, owner) = input.body()?;
                visit(Item::Retained(RetainedItem { owner: Some(owner), ..item }))
            }
            kind::SCOPED_API_KEY => {
                let (name, key, scope) = input.body()?;
                visit(Item::ApiKey(name, ApiKey { scope: Some(scope), ..key }))
            }
            kind::TENANT_API_KEY => {
                let (name, key, scope, tenant) = input.body()?;
                visit(Item::ApiKey(name, ApiKey { scope, tenant: Some(tenant), ..key }))
            }
            kind::TOMBSTONES | kind::PENDING_TOMBSTONES => {
                let (name, encoded): (&str, _) = input.body()?;
                if let Some((name, stream)) = self.streams.remove_entry(name) {
                    visit(Item::Stream(name, stream))?;
                }
                let is_pending = kind == kind::PENDING_TOMBSTONES;
                visit(Item::Tombstones(name, TombstonePage { is_pending, encoded }))
            }
            kind::QUEUE_KEYS => {
                let (name, keys): (&str, _) = input.body()?;
                if let Some((name, item)) = self.queues.remove_entry(name) {
                    visit(Item::WorkQueue(name, item.restore()))?;
                }
                visit(Item::QueueKeys(name, keys))
            }
            _ => self.hold_back(kind, input),
        }
    }

    /// The items that are still held back.
    pub(in crate::format) fn finish<'a>(self) -> impl Iterator<Item = Item<'a>> {
        let streams = self.streams.into_iter().map(|(name, stream)| Item::Stream(name, stream));
        let queues = self.queues.into_iter().map(|(name, item)| Item::WorkQueue(name, item.restore()));
        streams.chain(queues).chain([Item::Globals(Box::new(self.globals))])
    }

    fn hold_back(&mut self, kind: u8, input: &mut Input<'_>) -> io::Result<()> {
        let Self { globals, streams, queues } = self;
        match kind {
            kind::STREAM => insert(streams, input)?,
            kind::STREAM_HOLES => set(streams, input, |stream| &mut stream.holes)?,
            kind::STREAM_OPTIONS => set(streams, input, |stream| &mut stream.options)?,
            kind::STREAM_ERASURES => set(streams, input, |stream| &mut stream.erasures)?,

            kind::WORK_QUEUE => insert(queues, input)?,
            kind::FLOW_STATE => set(queues, input, |item| &mut item.queue.flow)?,
            kind::ID_RANGES => set(queues, input, |item| &mut item.queue.ids)?,
            kind::QUEUE_HOLES => set(queues, input, |item| &mut item.queue.holes)?,
            kind::EXPIRED_LETTERS => set(queues, input, |item| &mut item.queue.dead.expired)?,
            kind::QUEUE_EXTENSION => {
                let item = named(queues, input)?;
                item.queue.options = input.body()?;
                item.schedule = input.body()?;
            }

            kind::WALL_CLOCKS => globals.wall_clocks = input.body()?,
            kind::FEEDS => globals.feed_counters = input.body()?,
            kind::DRAIN => insert(&mut globals.drains, input)?,
            kind::FLOWS => globals.flows_revision = input.body()?,
            kind::DATE => globals.date_ahead_ms = input.body()?,
            kind::OUTAGE => globals.outage_ms = input.body()?,
            kind::PRESSURE => insert(&mut globals.pressures, input)?,
            kind::TIMESTAMPS => globals.date = input.body()?,
            kind::ID_SEED => globals.id_seed = input.body()?,
            kind::ERASURES => globals.erasures = input.body()?,
            kind::OVER_SHARE => insert(&mut globals.over_share, input)?,
            kind::STATE_BUDGET => insert(&mut globals.state_budgets, input)?,
            kind::REBALANCE => globals.rebalance = Some(input.body()?),
            kind::QUEUED_VERSION => globals.queued_bytes_version = input.body()?,
            kind::PUBLISH_RATES => insert(&mut globals.publish_rates, input)?,
            kind::BIRTH_REVISION => globals.births_revision = input.body()?,
            other => return Err(unknown_kind(other)),
        }
        Ok(())
    }
}

/// The current kind that has the same body.
fn unchanged(kind: u8) -> Option<u8> {
    Some(match kind {
        kind::META => current::META,
        kind::NODES => current::NODES,
        kind::PART => current::PART,
        kind::ROUTE => current::ROUTE,
        kind::SHARED_MEMBERS => current::SHARED_MEMBERS,
        kind::TURN => current::TURN,
        kind::FEED => current::FEED,
        kind::TIMED_MESSAGE => current::MESSAGE,
        kind::RETAINED => current::RETAINED,
        kind::LOGIN => current::LOGIN,
        kind::CLEAN_SUBSCRIPTIONS => current::CLEAN_SUBSCRIPTIONS,
        kind::PLACE => current::PLACE,
        kind::BACKLOG_WITH_OVERFLOW => current::BACKLOG,
        kind::DELAYED => current::DELAYED,
        kind::QUEUED_BYTES => current::QUEUED_BYTES,
        kind::TENANT => current::TENANT,
        kind::USER_QUOTAS => current::USER_QUOTAS,
        kind::USER => current::USER,
        kind::RULES => current::RULES,
        kind::API_KEY => current::API_KEY,
        kind::FLOW => current::FLOW,
        kind::SCHEMA => current::SCHEMA,
        kind::USER_GROUP => current::USER_GROUP,
        kind::BEHIND_GROUPS => current::BEHIND_GROUPS,
        kind::BAN => current::BAN,
        kind::DEDUP_SINK => current::DEDUP_SINK,
        kind::DEDUP_ID => current::DEDUP_ID,
        kind::BIRTH_HISTORY => current::BIRTH_HISTORY,
        _ => return None,
    })
}

pub(in crate::format) fn is_claim(kind: u8) -> bool {
    matches!(kind, kind::CLAIM | kind::CLAIM_WITH_OVERFLOW)
}

pub(in crate::format) fn claim<'a>(kind: u8, input: &mut Input<'a>) -> io::Result<BorrowedClaim<'a>> {
    if kind == kind::CLAIM_WITH_OVERFLOW {
        return input.body();
    }
    let (client, incarnation, owner, will, session) = input.body()?;
    Ok(BorrowedClaim { client, incarnation, owner, will, session, ..BorrowedClaim::default() })
}

fn message(kind: u8, input: &mut Input<'_>) -> io::Result<MessageItem> {
    if kind == kind::READER_MESSAGE {
        let (item, reader) = input.body()?;
        return Ok(MessageItem { reader: Some(reader), ..item });
    }
    let (is_shared, message) = input.body()?;
    Ok(MessageItem::new(is_shared, Body::Inline(message)))
}

fn insert<K, V>(table: &mut BTreeMap<K, V>, input: &mut Input<'_>) -> io::Result<()>
where
    K: DeserializeOwned + Ord,
    V: DeserializeOwned,
{
    let (key, value) = input.body()?;
    table.insert(key, value);
    Ok(())
}

/// Decodes a side record with one value into its field.
fn set<T, V: DeserializeOwned>(
    table: &mut BTreeMap<Arc<str>, T>,
    input: &mut Input<'_>,
    field: impl FnOnce(&mut T) -> &mut V,
) -> io::Result<()> {
    let entity = named(table, input)?;
    *field(entity) = input.body()?;
    Ok(())
}

/// Decodes the name at the start of a side record, and returns the stream or work queue that it adds to.
fn named<'t, T>(table: &'t mut BTreeMap<Arc<str>, T>, input: &mut Input<'_>) -> io::Result<&'t mut T> {
    let name: &str = input.body()?;
    table.get_mut(name).ok_or_else(|| damaged("the snapshot refers to an unknown stream or work queue"))
}
