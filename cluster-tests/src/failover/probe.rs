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

/// The pause between an answer and the next request, around a kill.
const KILL_INTERVAL: Duration = Duration::from_millis(10);

/// When each request was sent and answered. One that is still unanswered when its probe stops ends at that time.
#[derive(Default)]
pub struct Answers {
    pub times: Vec<(Instant, Instant)>,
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

/// Starts a [`session_probe`] with a clean session.
pub fn probe(
    node: SocketAddr,
    ask: impl FnMut(&mut Client, u64) -> Result<()> + Send + 'static,
) -> Worker<Answers> {
    session_probe(node, Options::v5(&fresh("probe")), KILL_INTERVAL, ask)
}

/// Like [`repeat`], for requests on one connection. It reconnects after a failed attempt.
pub fn session_probe(
    node: SocketAddr,
    options: Options,
    interval: Duration,
    mut ask: impl FnMut(&mut Client, u64) -> Result<()> + Send + 'static,
) -> Worker<Answers> {
    let mut connection = None;
    repeat(interval, move |number| {
        let mut client = match connection.take() {
            Some(client) => client,
            None => Client::connect(node, &options)?,
        };
        ask(&mut client, number)?;
        connection = Some(client);
        Ok(())
    })
}

/// Sends one request after another, `interval` apart, and returns after the first answer. `ask` gets a number that
/// grows with every request, from 0.
pub fn repeat(
    interval: Duration,
    mut ask: impl FnMut(u64) -> Result<()> + Send + 'static,
) -> Worker<Answers> {
    ask(0).expect("a first answer");
    Worker::spawn(move |stop| {
        let mut answers = Answers::default();
        let mut asked = None;
        while !stop.is_requested() {
            // A retry keeps the number and the start time of its request.
            let since = *asked.get_or_insert_with(Instant::now);
            match ask(answers.times.len() as u64 + 1) {
                Ok(()) => {
                    answers.times.push((since, Instant::now()));
                    asked = None;
                }
                Err(_) => answers.errors += 1,
            }
            wait::pass(interval);
        }
        answers.times.extend(asked.map(|since| (since, Instant::now())));
        answers
    })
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_request_that_is_always_refused_is_one_wait_from_its_first_attempt() {
        let (attempted, attempts) = mpsc::channel();
        let probe = repeat(Duration::ZERO, move |number| {
            if number == 0 {
                return Ok(());
            }
            attempted.send(Instant::now()).expect("the test is listening");
            granted(0x80)
        });
        let times: Vec<Instant> = attempts.iter().take(3).collect();
        let answers = probe.stop();
        let [(asked, ended)] = answers.times[..] else { panic!("{:?}", answers.times) };
        assert!(asked <= times[0] && ended >= times[2]);
        assert!(answers.errors >= 3);
    }
}
