//! Clients on their own threads: probes time one request after another, sinks receive and discard messages.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::mqtt::{Client, Error, Options, Prop, Result, prop};
use crate::worker::Worker;
use crate::{fresh, wait};

/// Sessions left behind by the measurements expire after this many seconds.
pub const SESSION_EXPIRY_S: u32 = 60;

/// How often a sink checks whether to stop.
const SINK_TURN: Duration = Duration::from_millis(200);

/// When each request was sent and answered.
#[derive(Default)]
pub struct Answers {
    times: Vec<(Instant, Instant)>,
    /// Failed attempts. They were repeated, and the time of the answer includes them.
    pub errors: u64,
}

impl Answers {
    /// The longest wait that overlaps `from..to`.
    pub fn longest_touching(&self, from: Instant, to: Instant) -> Option<Duration> {
        self.longest(|asked, answered| answered >= from && asked <= to)
    }

    /// The longest wait that lies within `from..to`.
    pub fn longest_within(&self, from: Instant, to: Instant) -> Option<Duration> {
        self.longest(|asked, answered| asked >= from && answered <= to)
    }

    fn longest(&self, counts: impl Fn(Instant, Instant) -> bool) -> Option<Duration> {
        let counted = self.times.iter().filter(|(asked, answered)| counts(*asked, *answered));
        counted.map(|(asked, answered)| *answered - *asked).max()
    }
}

/// Starts a client that sends one request after another, with a short pause in between, and returns after its first
/// answer. `ask` gets a number that grows with every request.
pub fn probe(
    node: SocketAddr,
    mut ask: impl FnMut(&mut Client, u64) -> Result<()> + Send + 'static,
) -> Worker<Answers> {
    let mut client = Client::connect(node, &Options::v5(&fresh("probe"))).expect("a probe connects");
    ask(&mut client, 0).expect("a first answer");
    Worker::spawn(move |stop| {
        let (mut answers, mut client, mut asked) = (Answers::default(), Some(client), None);
        while !stop.is_requested() {
            // A retry keeps the number and the start time of its request.
            let (number, since) = (answers.times.len() as u64 + 1, *asked.get_or_insert_with(Instant::now));
            match attempt(&mut client, node, |client| ask(client, number)) {
                Ok(()) => {
                    answers.times.push((since, Instant::now()));
                    asked = None;
                }
                Err(_) => answers.errors += 1,
            }
            wait::pause();
        }
        answers
    })
}

/// Sends a request on the current connection, or on a new one if that was lost.
fn attempt(
    client: &mut Option<Client>,
    node: SocketAddr,
    ask: impl FnOnce(&mut Client) -> Result<()>,
) -> Result<()> {
    let mut connection = match client.take() {
        Some(connection) => connection,
        None => Client::connect(node, &Options::v5(&fresh("probe")))?,
    };
    ask(&mut connection)?;
    *client = Some(connection);
    Ok(())
}

/// Turns a reason code into a result.
pub fn granted(code: u8) -> Result<()> {
    if code < 0x80 { Ok(()) } else { Err(Error::Refused(code)) }
}

/// Starts a subscriber that discards messages until it is stopped or loses its connection. Returns once it is subscribed.
pub fn sink(node: SocketAddr, filter: &str, persistent: bool) -> Worker<()> {
    let mut options = Options::v5(&fresh("sink"));
    if persistent {
        options = options.prop(prop::SESSION_EXPIRY_S, Prop::U32(SESSION_EXPIRY_S));
    }
    let mut client = Client::connect(node, &options).expect("a sink connects");
    client.subscribe(&[(filter, 1)]).expect("SUBACK");
    Worker::spawn(move |stop| {
        while !stop.is_requested() && matches!(client.recv(SINK_TURN), Ok(_) | Err(Error::Timeout)) {}
    })
}
