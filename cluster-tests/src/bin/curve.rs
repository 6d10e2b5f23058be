//! Measures a node that has very many of something, in the process of its clients, and prints the figures as one line of
//! JSON: the memory of each, and the CPU time of a message at QoS 1 with that of its clients.

use std::process::ExitCode;

use cluster_tests::growth::connected::{Connected, People, Step, Turns};
use serde_json::json;

/// That of a node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: curve connections|sessions|subscriptions|retained N, of at least 1000";
/// So many come first, whose memory does not count: a node allocates some things once.
const FIRST: usize = 1_000;
/// Clients where not the clients are many.
const FEW: usize = 1_000;
/// Messages whose CPU time is measured in a round, of which the median counts; fewer if they go through the log.
const MESSAGES: usize = 100_000;
const LOGGED: usize = 25_000;
const ROUNDS: usize = 5;

struct Curve {
    people: People,
    /// What is done for each of the many things. Where that is not to connect, all clients are connected before.
    makes: &'static [Step],
    first: usize,
    all: usize,
    /// What a message is.
    message: Step,
    topics: usize,
}

impl Curve {
    fn new(what: &str, count: usize) -> Option<Self> {
        let is_persistent = what == "sessions";
        let people = |clients, topics| People { clients, topics, has_wildcards: topics > 1, is_persistent };
        Some(match what {
            "connections" | "sessions" => {
                let (all, makes) = (FIRST + count, &[Step::Connect, Step::Subscribe][..]);
                Self { people: people(all, 1), makes, first: FIRST, all, message: Step::Publish, topics: all }
            }
            "subscriptions" => {
                let (first, each) = (FEW / 10, count / FEW);
                let (all, makes) = (first + FEW, &[Step::Subscribe][..]);
                let topics = all * each;
                Self { people: people(all, each), makes, first, all, message: Step::Publish, topics }
            }
            "retained" => {
                let (all, makes) = (FIRST + count, &[Step::Retain][..]);
                Self { people: people(FEW, 1), makes, first: FIRST, all, message: Step::Retain, topics: all }
            }
            _ => return None,
        })
    }

    fn measure(&self, count: usize) -> serde_json::Value {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let node = Connected::start(dir.path(), self.people);
        if self.makes[0] != Step::Connect {
            node.take(Step::Connect, Turns::each(0..self.people.clients));
        }
        let make = |numbers: std::ops::Range<usize>| -> f64 {
            self.makes.iter().map(|step| node.take(*step, Turns::each(numbers.clone())).cpu_s).sum()
        };
        make(0..self.first);
        let before = node.memory().resident;
        let made_s = make(self.first..self.all);
        let bytes = (node.memory().resident as f64 - before as f64) / count as f64;
        let is_logged = self.people.is_persistent || self.message == Step::Retain;
        let messages = if is_logged { LOGGED } else { MESSAGES };
        let message_us = |among| {
            let turns = Turns::scattered(0..self.topics, among, messages);
            node.take(self.message, turns).cpu_s * 1e6 / messages as f64
        };
        // In turn, so that other work on this machine affects both.
        let (mut of_few, mut of_all): (Vec<f64>, Vec<f64>) =
            (0..ROUNDS).map(|_| (message_us(FEW), message_us(self.topics))).unzip();
        [&mut of_few, &mut of_all].into_iter().for_each(|figures| figures.sort_by(f64::total_cmp));
        json!({
            "bytes": bytes,
            "made_us": made_s * 1e6 / count as f64,
            "of_few_us": of_few[ROUNDS / 2],
            "of_all_us": of_all[ROUNDS / 2],
        })
    }
}

fn main() -> ExitCode {
    server::logging::abort_on_panic();
    let words: Vec<String> = std::env::args().skip(1).collect();
    let wanted = match words.as_slice() {
        [what, count] => count.parse().ok().filter(|count| *count >= FEW).zip(Some(what)),
        _ => None,
    };
    let Some((count, curve)) = wanted.and_then(|(count, what)| Some((count, Curve::new(what, count)?)))
    else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    println!("{}", curve.measure(count));
    ExitCode::SUCCESS
}
