//! The publisher at a site, and the subscriber at the center.

use std::io;
use std::time::{Duration, Instant};

use cluster_tests::attack::Rng;
use cluster_tests::mqtt::{Client, Options, Publish, Transport};
use cluster_tests::wait::wall_ms;

use super::contender::{Host, WINDOW, prefix, topic};

const PROGRESS_TIMEOUT: Duration = Duration::from_secs(45);
const TOPICS_PER_SITE: usize = 10;

/// A JSON reading of 50 bytes. Its values are random, so that it compresses no better than a real one.
fn reading(rng: &mut Rng) -> String {
    let temperature = 20.0 + rng.below(7_000) as f64 / 100.0;
    let pressure = 1.0 + rng.below(80_000) as f64 / 10_000.0;
    format!(
        r#"{{"time":{},"temp":{temperature:.2},"press":{pressure:.4}}}"#,
        wall_ms() + rng.below(1_000) as u64
    )
}

fn connect(to: Transport, client_id: &str) -> io::Result<Client> {
    Client::connect(to, &Options::v5(client_id).keep_alive_s(0)).map_err(io::Error::other)
}

/// Publishes at QoS 1, with a window.
pub struct Sensor {
    client: Client,
    is_bridged: bool,
    in_flight: usize,
    rng: Rng,
}

impl Sensor {
    /// Connects to the site's broker if there is one, and otherwise to the center.
    pub fn connect(site: Option<&Host>, center: Transport) -> io::Result<Self> {
        let client = connect(site.map_or(center, |site| site.mqtt.into()), "sensor")?;
        Ok(Sensor { client, is_bridged: site.is_some(), in_flight: 0, rng: Rng::new(1, 0) })
    }

    pub fn send_reading(&mut self, site: usize) -> io::Result<()> {
        let name = format!("oven-{}", self.rng.below(TOPICS_PER_SITE));
        self.send(site, &name)
    }

    pub fn send_alarm(&mut self, site: usize) -> io::Result<()> {
        self.send(site, "alarm")
    }

    fn send(&mut self, site: usize, name: &str) -> io::Result<()> {
        self.await_pubacks(WINDOW - 1)?;
        let topic = if self.is_bridged { topic(site, name) } else { prefix(site) + &topic(site, name) };
        let payload = reading(&mut self.rng).into_bytes();
        let message = Publish { topic, payload, qos: 1, id: self.client.take_id(), ..Publish::default() };
        self.in_flight += 1;
        self.client.send_publish(&message).map_err(io::Error::other)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.await_pubacks(0)
    }

    fn await_pubacks(&mut self, remaining: usize) -> io::Result<()> {
        while self.in_flight > remaining {
            let code = self.client.next_puback(PROGRESS_TIMEOUT).map_err(io::Error::other)?.code;
            if code >= 0x80 {
                return Err(io::Error::other(format!("a reading was refused with {code:#04x}")));
            }
            self.in_flight -= 1;
        }
        Ok(())
    }

    pub fn ping(&mut self) -> io::Result<()> {
        self.client.ping().map(drop).map_err(io::Error::other)
    }
}

/// Receives the messages of all sites at the center.
pub struct Backend {
    client: Client,
    pub last_reading_at: Instant,
    pub last_alarm_at: Instant,
}

impl Backend {
    pub fn subscribe(center: &Host) -> io::Result<Self> {
        let mut client = connect(center.mqtt.into(), "backend")?;
        client.subscribe(&[("sites/#", 1)]).map_err(io::Error::other)?;
        Ok(Backend { client, last_reading_at: Instant::now(), last_alarm_at: Instant::now() })
    }

    pub fn receive(&mut self, count: usize) -> io::Result<()> {
        for received in 0..count {
            let message = self.client.recv(PROGRESS_TIMEOUT).map_err(|error| {
                io::Error::other(format!("{received} of {count} messages reached the center: {error}"))
            })?;
            if message.topic.ends_with("/alarm") {
                self.last_alarm_at = Instant::now();
            } else {
                self.last_reading_at = Instant::now();
            }
        }
        Ok(())
    }
}

/// Sends a reading and an alarm of site 0 to the center, which opens all of its connections.
pub fn warm_up(sensor: &mut Sensor, backend: &mut Backend) -> io::Result<()> {
    sensor.send_reading(0)?;
    sensor.send_alarm(0)?;
    sensor.flush()?;
    backend.receive(2)
}

#[test]
fn a_reading_has_50_bytes() {
    let mut rng = Rng::new(1, 0);
    assert!((0..1_000).all(|_| reading(&mut rng).len() == 50));
}
