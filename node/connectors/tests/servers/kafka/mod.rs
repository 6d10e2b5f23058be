//! Kafka targets and sources against Apache Kafka. A broker takes seconds to start, so each test has many cases.

mod action;
mod security;
mod source;

use std::fs;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rookery_connectors::{Action, Context, Item, Outcome, Reach, Record, Secrets, Source, Target, connector};
use sql::{Row, Value};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

/// Far longer than anything takes, also on a loaded machine.
const DEADLINE: Duration = Duration::from_secs(90);
const BACKOFF: Duration = Duration::from_millis(50);
const AT_MS: u64 = 1_700_000_000_000;

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// The secrets and the allowed networks of a node.
struct Node {
    secrets: TempDir,
    allowed: &'static str,
}

impl Node {
    fn new() -> Self {
        Self { secrets: tempfile::tempdir().expect("a folder"), allowed: "127.0.0.1/32" }
    }

    fn set_secret(&self, name: &str, value: &str) {
        let staged = self.secrets.path().join(".staged");
        fs::write(&staged, value).expect("written");
        fs::rename(staged, self.secrets.path().join(name)).expect("renamed");
    }

    fn context(&self, flow: &str) -> Arc<Context> {
        let secrets = Secrets::new(Some(self.secrets.path().to_owned()));
        let reach = Reach { allowed: vec![self.allowed.parse().expect("a network")] };
        Arc::new(Context { flow: flow.into(), secrets, reach, ..Context::default() })
    }

    fn action(&self, url: &str, options: Pairs<'_>) -> Box<dyn Action> {
        connector(&target(url, options), "out", None).expect(url).open(&self.context("out"))
    }

    /// Its group is `rookery-TOPIC`.
    fn source(&self, url: &str, topic: &str, options: Pairs<'_>) -> Box<dyn Source> {
        rookery_connectors::source(&target(url, options), &[topic.into()], topic, &self.context(topic))
            .expect(url)
    }
}

fn target(url: &str, options: Pairs<'_>) -> Target {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Target { url: url.to_owned(), options }
}

/// A row with the columns `n` and `text`.
fn item(number: usize, text: &str) -> Item {
    let row = Row(vec![("n".into(), Value::Int(number as i128)), ("text".into(), Value::Text(text.into()))]);
    let key = format!("client-{}", number % 7).into();
    Item { id: format!("n1-{number}").into(), key, at_ms: AT_MS, row, ..Item::default() }
}

fn items(numbers: Range<usize>) -> Vec<Item> {
    numbers.map(|number| item(number, "x")).collect()
}

/// Polls until `probe` returns `Ok`. Fails with the last error.
async fn eventually<T>(mut probe: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut last = String::new();
    let poll = async {
        loop {
            match probe().await {
                Ok(result) => return result,
                Err(why) => last = why,
            }
            sleep(BACKOFF).await;
        }
    };
    timeout(DEADLINE, poll).await.unwrap_or_else(|_| panic!("not within {DEADLINE:?}: {last}"))
}

/// Retries like a flow, until every row is delivered.
async fn deliver_all(action: &mut dyn Action, mut items: Vec<Item>) {
    eventually(async || {
        let report = action.deliver(&items).await;
        assert_eq!(report.rejected().next(), None);
        let mut outcomes = report.outcomes.iter();
        items.retain(|_| outcomes.next() != Some(&Outcome::Delivered));
        if items.is_empty() { Ok(()) } else { Err(format!("{:?}", report.error())) }
    })
    .await;
}

/// Retries through outages, and returns the outcome of each row.
async fn outcomes(action: &mut dyn Action, items: &[Item]) -> Vec<Outcome> {
    let mut outcomes = vec![Outcome::Pending; items.len()];
    eventually(async || {
        let pending: Vec<_> = (0..items.len()).filter(|row| outcomes[*row] == Outcome::Pending).collect();
        let report = action.deliver(&pending.iter().map(|row| items[*row].clone()).collect::<Vec<_>>()).await;
        pending.into_iter().zip(report.outcomes).for_each(|(row, outcome)| outcomes[row] = outcome);
        report.outage.map_or(Ok(()), |outage| Err(outage.why))
    })
    .await;
    outcomes
}

/// Sends rows until the target is unavailable for this reason. None may get an outcome.
async fn unavailable(action: &mut dyn Action, items: &[Item], reason: &str) -> String {
    eventually(async || {
        let report = action.deliver(items).await;
        assert!(report.outcomes.iter().all(|outcome| *outcome == Outcome::Pending), "{report:?}");
        let why = report.outage.expect("an outage").why;
        if why.contains(reason) { Ok(why) } else { Err(why) }
    })
    .await
}

/// Reads at least `count` records, through errors.
async fn read(source: &mut dyn Source, count: usize) -> Vec<Record> {
    let mut records = Vec::new();
    eventually(async || {
        records.extend(source.next(500).await.map_err(|error| error.to_string())?);
        if records.len() >= count { Ok(()) } else { Err(format!("{} of {count} records", records.len())) }
    })
    .await;
    records
}

/// Waits until `next` fails for this reason. No record may arrive.
async fn read_fails(source: &mut dyn Source, reason: &str) {
    eventually(async || match source.next(1).await {
        Ok(records) => {
            assert_eq!(records, []);
            Err("no error".to_owned())
        }
        Err(error) if error.to_string().contains(reason) => Ok(()),
        Err(error) => Err(error.to_string()),
    })
    .await;
}

fn payloads(records: &[Record]) -> Vec<&str> {
    records.iter().map(|record| str::from_utf8(&record.payload).expect("text")).collect()
}
