//! Finds the birth that names the metrics of a Sparkplug message. The births are in the replicated state, and each
//! waiting message carries its position among them.

mod rebirth;
mod remote;

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use mqtt::sparkplug::{MetricTable, Topic};
use sql::Births;
use state::{BirthBatch, BirthLookup, BirthPosition};

pub(crate) use self::rebirth::Rebirths;
pub(crate) use self::remote::RemoteBirths;
use crate::Waiting;

/// This node's copy of the [`state::BirthRegistry`], whose methods these are.
pub trait BirthStore: fmt::Debug + Send + Sync {
    fn revision(&self) -> u64;

    fn lookup(&self, flow: &str, topic: Topic<'_>, position: BirthPosition) -> BirthLookup;

    fn original_revision(&self, flow: &str, source: u32, topic: Topic<'_>, digest: u64) -> Option<u64>;

    /// Returns the revision of the last birth, once it is applied here. Errors are temporary.
    fn record(&self, batch: BirthBatch) -> BoxFuture<'static, Result<u64, String>>;
}

/// The births that a message may be decoded with.
#[derive(Default)]
pub(crate) struct Candidates {
    tables: Vec<Arc<MetricTable>>,
    is_evicted: bool,
}

impl Candidates {
    pub fn find(store: &dyn BirthStore, flow: &str, waiting: &Waiting) -> Self {
        let Some(topic) = Topic::parse(waiting.arrival.message.topic()) else { return Self::default() };
        // Without a position, it was queued before births were tracked.
        let position = waiting.arrival.birth_position.unwrap_or(BirthPosition::Revision(0));
        let BirthLookup { current, later, is_evicted } = store.lookup(flow, topic, position);
        // Only an operator can know that a later birth has the same aliases, and says so by redriving.
        // Without its own birth, a message that was partly delivered would number its rows differently.
        let is_renumbered = is_evicted && waiting.delivered.is_some();
        let later = later.into_iter().filter(|_| waiting.is_redriven && !is_renumbered);
        Self { tables: current.into_iter().chain(later).collect(), is_evicted }
    }

    pub fn births(&self) -> Births<'_> {
        match &self.tables[..] {
            [] if self.is_evicted => Births::Evicted,
            [] => Births::Unknown,
            tables => Births::Candidates(tables),
        }
    }
}

/// A position as the value of an envelope's property.
pub(crate) fn write_position(position: BirthPosition) -> String {
    match position {
        BirthPosition::Revision(revision) => format!("revision:{revision}"),
        BirthPosition::Offset(offset) => format!("offset:{offset}"),
        BirthPosition::Overtaking(revision) => format!("overtaking:{revision}"),
        BirthPosition::Remote { source, revision } => format!("{source}:{revision}"),
    }
}

pub(crate) fn read_position(text: &str) -> Option<BirthPosition> {
    let (kind, number) = text.split_once(':')?;
    let number = number.parse().ok()?;
    Some(match kind {
        "revision" => BirthPosition::Revision(number),
        "offset" => BirthPosition::Offset(number),
        "overtaking" => BirthPosition::Overtaking(number),
        source => BirthPosition::Remote { source: source.parse().ok()?, revision: number },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_position_survives_an_envelope() {
        use BirthPosition::{Offset, Overtaking, Remote, Revision};
        for position in
            [Revision(1), Offset(u64::MAX), Overtaking(3), Remote { source: u32::MAX, revision: 4 }]
        {
            assert_eq!(read_position(&write_position(position)), Some(position));
        }
    }
}
