//! Loads the claims of a snapshot, on two threads if there are many.
//!
//! Loading a claim has two stages that share no data: [`ClaimDecoder`] attaches the queue to the feeds, and [`Linker`] adds
//! the claim to the table and to the topic index.

use std::io;
use std::sync::{Arc, mpsc};
use std::thread;

use accounting::Owner;
use arcstr::ArcStr;

use crate::State;
use crate::cow::PREFETCHED_SESSIONS;
use crate::format::snapshot::{Decoder, Record, damaged};
use crate::queues::QueueDecoder;
use crate::routing::Routing;
use crate::routing::quota::FilterQuota;
use crate::sessions::snapshot::{ClaimDecoder, Decoded, Unlinked};
use crate::sessions::{Claimed, Sessions};

/// The first records are loaded by the caller's thread alone, so a small state starts no other.
const SERIAL_RECORDS: usize = 8;
/// Decoded records that may wait for the second stage.
const RECORDS_AHEAD: usize = 16;

/// Loads consecutive records of claims, from `first` on, and returns the next record. Both stages see the claims in the
/// order of the snapshot, so the result is the same as on one thread.
pub(super) fn load(
    state: &mut State,
    queue_decoder: &mut QueueDecoder,
    decoder: &mut Decoder<'_>,
    first: Record,
) -> io::Result<Option<Record>> {
    let State { cluster, routing, sessions, queues, .. } = state;
    let mut claims = ClaimDecoder { nodes: &mut cluster.nodes, queues, decoder: queue_decoder };
    let mut next = Some(first);
    let mut next_batch = || -> io::Result<Option<Vec<Decoded>>> {
        let Some(record) = next.take_if(|record| decoder.has_claims(record)) else { return Ok(None) };
        let batch = decode(&mut claims, decoder, &record)?;
        next = decoder.next_record()?;
        Ok(Some(batch))
    };
    let mut linker = Linker { routing, sessions };
    let mut link = |batch: Vec<Decoded>| linker.link_all(batch);

    for _ in 0..SERIAL_RECORDS {
        let Some(batch) = next_batch()? else { return Ok(next) };
        link(batch)?;
    }
    thread::scope(|scope| {
        let (batches, decoded) = mpsc::sync_channel(RECORDS_AHEAD);
        let second = thread::Builder::new().name("snapshot-load".into());
        let second = second.spawn_scoped(scope, || decoded.into_iter().try_for_each(link))?;
        // Sending fails only if the second stage has failed.
        while let Some(batch) = next_batch()?
            && batches.send(batch).is_ok()
        {}
        drop(batches);
        second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    Ok(next)
}

fn decode(
    claims: &mut ClaimDecoder<'_>,
    decoder: &mut Decoder<'_>,
    record: &Record,
) -> io::Result<Vec<Decoded>> {
    let mut batch = Vec::with_capacity(record.body.len() / 128);
    let mut items = Vec::new();
    decoder.claims(record, |item| {
        items.push(item);
        if items.len() == PREFETCHED_SESSIONS {
            claims.decode_all(&mut items, &mut batch).map_err(damaged)?;
        }
        Ok(())
    })?;
    claims.decode_all(&mut items, &mut batch).map_err(damaged)?;
    Ok(batch)
}

struct Linker<'a> {
    routing: &'a mut Routing,
    sessions: &'a mut Sessions,
}

impl Linker<'_> {
    fn link_all(&mut self, claims: Vec<Decoded>) -> io::Result<()> {
        let mut claims = claims.into_iter();
        while claims.len() > 0 {
            let subs = claims.as_slice().iter().take(PREFETCHED_SESSIONS).flat_map(|claim| match &claim.1 {
                Unlinked::Clean(_) => &[][..],
                Unlinked::Persistent(_, subs) => subs,
            });
            self.routing.index.prefetch(subs.map(|(filter, _)| filter.as_str()));
            claims.by_ref().take(PREFETCHED_SESSIONS).try_for_each(|claim| self.link(claim))?;
        }
        Ok(())
    }

    fn link(&mut self, Decoded(client, unlinked): Decoded) -> io::Result<()> {
        if self.sessions.get(&client).is_some() {
            return Err(damaged("duplicate client ID in the snapshot"));
        }
        let claimed = match unlinked {
            Unlinked::Clean(claim) => Claimed::Clean(claim),
            Unlinked::Persistent(session, mut subs) => {
                for (filter, sub) in &mut subs {
                    if FilterQuota::applies_to(filter) {
                        // Charged to the client ID until its login is loaded.
                        self.routing.quota.charge(&*client, &Owner::Client(Arc::clone(&client)), filter);
                    }
                    let text = self.routing.link(filter, &client, *sub, session.owner, session.is_parked);
                    if !ArcStr::ptr_eq(text, filter) {
                        *filter = text.clone();
                    }
                }
                Claimed::restored(session, subs)
            }
        };
        self.sessions.insert(client, claimed);
        Ok(())
    }
}
