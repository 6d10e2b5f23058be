//! Divides a batch for a topic into [runs](state::RunPosition), one per ordering key and tenant lane.

use std::collections::BTreeMap;
use std::sync::Arc;

use connectors::Item;
use state::{RunId, RunPosition};
use util::env;

use super::NotPublished;

pub(crate) struct Runs<'a> {
    rows_per_key: BTreeMap<&'a str, usize>,
    /// The position of the latest row of each run.
    latest: BTreeMap<(&'a str, Option<Arc<str>>), RunPosition>,
    refusals: BTreeMap<RunId, NotPublished>,
    clock_ms: u64,
    nonce: u64,
}

impl<'a> Runs<'a> {
    pub fn new(items: &'a [Item], clock_ms: u64) -> Self {
        let mut rows_per_key = BTreeMap::new();
        for item in items {
            *rows_per_key.entry(&*item.key).or_default() += 1;
        }
        let nonce = env::random_u64();
        Self { rows_per_key, latest: BTreeMap::new(), refusals: BTreeMap::new(), clock_ms, nonce }
    }

    /// The position of a key's next row. `None`: it is the key's only row, which nothing can overtake.
    pub fn append(&mut self, key: &'a str, lane: Option<Arc<str>>) -> Option<RunPosition> {
        if self.rows_per_key.get(key) == Some(&1) {
            return None;
        }
        let nonce = self.nonce.wrapping_add(self.latest.len() as u64);
        let clock_ms = self.clock_ms;
        let entry = self.latest.entry((key, lane)).and_modify(|latest| *latest = latest.successor());
        Some(entry.or_insert_with(|| RunPosition::first(clock_ms, nonce)).clone())
    }

    /// Replaces a temporary refusal with the first one of its run, which is the cause. Call it in the order of the rows.
    pub fn cause(&mut self, run: Option<RunId>, refusal: NotPublished) -> NotPublished {
        match (run, &refusal) {
            (None, _) | (_, NotPublished::Never(_)) => refusal,
            (Some(run), _) => self.refusals.entry(run).or_insert(refusal).clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use connectors::Outcome;

    use super::*;
    use crate::flow::Flow;
    use crate::testing::{LIMITS, Published, keeper, queue};
    use crate::{Definition, Destination, FlowIdentity};

    #[tokio::test]
    async fn a_temporary_refusal_holds_back_only_the_rest_of_its_key_and_tenant() {
        let sql = r#"SELECT payload FROM "orders""#.to_owned();
        let from = Some("redis://h".to_owned());
        let definition = Definition { sql, from, to: "topic:".to_owned(), ..Definition::default() };
        let Destination::Topic(republish) = definition.check("f").expect("a flow").destination else {
            panic!("a topic target");
        };
        let items = [("a", "acme"), ("a", "acme"), ("b", "acme"), ("a", "globex"), ("a", "acme")].map(
            |(key, tenant)| Item {
                key: key.into(),
                topic: format!("$tenant/{tenant}/t").into(),
                ..Item::default()
            },
        );
        let (queue, counters) = queue(Path::new("nowhere"), &keeper(1, LIMITS));
        let flow = Flow::new("f".into(), FlowIdentity::default(), counters, queue);
        let why = || "full".to_owned();
        for (refusal, delivered, deferred_rows, outage) in [
            (NotPublished::Later(why()), &[0, 2, 3][..], &[][..], Some("full")),
            (NotPublished::TenantFull(why()), &[0, 2, 3][..], &[1, 4][..], None),
            (NotPublished::Never(why()), &[0, 2, 3, 4][..], &[][..], None),
        ] {
            let published = Published::default();
            published.script.lock().extend([Ok(()), Err(refusal.clone())]);
            let (report, deferred) = republish.deliver(&published, &flow, &items, &BTreeSet::new()).await;
            let rows: Vec<usize> =
                (0..items.len()).filter(|row| report.outcomes[*row] == Outcome::Delivered).collect();
            assert_eq!(rows, delivered, "{refusal:?}");
            assert_eq!(deferred.iter().map(|it| it.row).collect::<Vec<_>>(), deferred_rows, "{refusal:?}");
            assert_eq!(report.error(), outage, "{refusal:?}");
        }
    }
}
