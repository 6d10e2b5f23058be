//! Fills a stream with numbered messages on many topics, and reads them back. As in [`Sequence`](super::Sequence), each
//! read and write carries hundreds of packets.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::frames::{Template, connect_frame, subscribe_frame};
use super::sequence::{Connection, PUBACK, publish_numbered, unexpected};
use crate::fresh;

const PUBLISH: u8 = 0x30;
const SUBACK: u8 = 0x90;

/// The contents of a stream. Message `n` has the topic `n % topics`, so a topic's messages are spread over the whole
/// stream. Each payload ends with its number, so it has at least 8 bytes.
#[derive(Clone, Copy)]
pub struct StreamHistory<'a> {
    /// The name of the stream, and the first level of its topics.
    pub stream: &'a str,
    pub topics: usize,
    pub messages_per_topic: usize,
    pub payload_bytes: usize,
}

impl StreamHistory<'_> {
    pub fn messages(&self) -> usize {
        self.topics * self.messages_per_topic
    }

    fn topic(&self, number: usize) -> String {
        format!("{}/{number:07}", self.stream)
    }

    /// Publishes all messages on one connection and waits for their acknowledgements.
    ///
    /// # Errors
    /// When the broker closes the connection or stalls.
    pub fn publish(&self, at: SocketAddr) -> io::Result<()> {
        let payload = vec![b'.'; self.payload_bytes];
        let templates: Vec<_> =
            (0..self.topics).map(|topic| Template::verbatim(&self.topic(topic), 1, &payload)).collect();
        publish_numbered(at, &templates, self.messages())
    }

    /// Reads the messages of one topic with `@last:N` at QoS 1. Returns the time from SUBSCRIBE to the last one.
    ///
    /// # Errors
    /// When the subscription is refused, or a message is missing, repeated or out of order.
    pub fn read_topic(&self, at: SocketAddr, topic: usize) -> io::Result<Duration> {
        let filter =
            format!("$stream/{}@last:{}/{}", self.stream, self.messages_per_topic, self.topic(topic));
        self.read(at, &filter, 1, topic, self.topics)
    }

    /// Reads the whole stream. Returns the time from SUBSCRIBE to the last message.
    ///
    /// # Errors
    /// As [`Self::read_topic`].
    pub fn replay(&self, at: SocketAddr, qos: u8) -> io::Result<Duration> {
        self.read(at, &format!("$stream/{}@earliest", self.stream), qos, 0, 1)
    }

    /// Expects every `step`th message from `next` on.
    fn read(
        &self,
        at: SocketAddr,
        filter: &str,
        qos: u8,
        mut next: usize,
        step: usize,
    ) -> io::Result<Duration> {
        let mut connection = Connection::open(at, &connect_frame(&fresh("reader")), false)?;
        let (mut out, start) = (subscribe_frame(filter, qos), Instant::now());
        while next < self.messages() {
            let exchanged = connection.exchange(&mut out, |packet, out| {
                match *packet {
                    [SUBACK, 3, _, _, granted] if granted == qos => return Ok(()),
                    [first, .., a, b, c, d, e, f, g, h]
                        if first == PUBLISH | qos << 1 && packet.len() > self.payload_bytes + 2 =>
                    {
                        let number = u64::from_be_bytes([a, b, c, d, e, f, g, h]);
                        if number != next as u64 {
                            return Err(io::Error::other(format!("message {number} arrived instead")));
                        }
                    }
                    _ => return Err(unexpected(packet)),
                }
                if qos > 0 {
                    let payload = packet.len() - self.payload_bytes;
                    out.extend_from_slice(&[PUBACK, 2, packet[payload - 2], packet[payload - 1]]);
                }
                next += step;
                Ok(())
            });
            exchanged.map_err(|error| io::Error::other(format!("{filter}, message {next}: {error}")))?;
        }
        Ok(start.elapsed())
    }
}
