//! Rows to Redis, as real servers take them.

#![allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs")]

mod redis;
mod sources;

use std::fs;
use std::sync::Arc;
use std::time::Instant;

use rookery_connectors::{Action, Context, Item, Reach, Secrets, Target, connector};
use sql::{Row, Value};
use tempfile::TempDir;

/// Text that breaks requests in which it is not an argument of its own.
const NASTY: &str = "O'Neil \"x\"\r\n*1\r\n$8\r\nFLUSHALL\r\n\t\\ ${t} ü";

/// A lane to a target, and the node that it belongs to.
struct Flow {
    lane: Box<dyn Action>,
    _secrets: TempDir,
}

fn target(url: &str, options: &[(&str, &str)]) -> Target {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Target { url: url.to_owned(), options }
}

fn loopback() -> Reach {
    Reach { allowed: vec!["127.0.0.0/8".parse().expect("a network")] }
}

impl Flow {
    /// `secrets`: by name. Loopback is allowed.
    fn new(url: &str, options: &[(&str, &str)], secrets: &[(&str, &str)]) -> Self {
        Self::within(loopback(), url, options, secrets)
    }

    fn within(reach: Reach, url: &str, options: &[(&str, &str)], secrets: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for (name, value) in secrets {
            fs::write(folder.path().join(name), value).expect("written");
        }
        let secrets = Secrets { folder: Some(folder.path().to_owned()) };
        let context = Context { flow: "hot".into(), node: "n1".into(), secrets, reach, ..Context::default() };
        let lane = connector(&target(url, options), "hot", None).expect(url).open(&Arc::new(context));
        Self { lane, _secrets: folder }
    }
}

/// A row of a client with the columns `t` and `who`.
fn item(number: usize, t: Value, who: &str) -> Item {
    let row = Row(vec![("t".into(), t), ("who".into(), Value::Text(who.into()))]);
    let key = format!("c{}", number % 7).into();
    Item { id: format!("n1-{number}").into(), key, at_ms: 1_800_000_000_000, row, ..Item::default() }
}

fn items(numbers: std::ops::Range<usize>) -> Vec<Item> {
    numbers.map(|number| item(number, Value::Int(number as i128), NASTY)).collect()
}

/// `cargo test --release -p rookery-connectors --test streams speed -- --ignored --nocapture`
#[tokio::test]
#[ignore = "microbenchmarks: prints measurements"]
async fn speed() {
    let server = redis::start(&[]);
    if let Some(url) = server.as_ref().map(redis::url) {
        let mut flow = Flow::new(&url, &[], &[]);
        flow.lane.send(&items(0..1)).await.expect("taken");
        let began = Instant::now();
        for batch in 1..=50 {
            assert_eq!(flow.lane.send(&items(batch * 1000..(batch + 1) * 1000)).await, Ok(vec![]));
        }
        println!("{url}: {:.0} rows a second", 50_000.0 / began.elapsed().as_secs_f64());
    }
}
