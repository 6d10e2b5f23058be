//! The bytes and the time that readings take on a slow link.

use std::time::{Duration, Instant};
use std::{io, thread};

use cluster_tests::faults::CellularLink;
use cluster_tests::wait;

use super::clients::{Backend, Sensor, warm_up};
use super::contender::Contender;
use super::{Args, READING_INTERVAL, pass_until};

const BITS_PER_S: u32 = 256_000;
const ROUND_TRIP: Duration = Duration::from_millis(300);
/// Enough for handshakes and acknowledgements to cross the link.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Bounds the wait for a bridge to redial. It has at most three connections, and may open one only on demand.
const REDIAL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_CONNECTIONS: usize = 3;

/// TCP payload per reading.
#[derive(Clone, Copy)]
pub struct Bytes {
    pub up: f64,
    pub down: f64,
}

impl Bytes {
    fn since(before: [u64; 2], link: &CellularLink, readings: usize) -> Self {
        wait::pass(ROUND_TRIP);
        let now = link.payload_bytes();
        let [up, down] = [0, 1].map(|i| (now[i] - before[i]) as f64 / readings as f64);
        Bytes { up, down }
    }

    pub fn total(self) -> f64 {
        self.up + self.down
    }
}

pub struct Traffic {
    pub live: Bytes,
    pub backlog: Bytes,
    pub drain_time: Duration,
    pub alarm_delay: Duration,
}

pub fn measure(contender: &Contender, args: &Args) -> io::Result<Traffic> {
    let center = contender.start_center()?;
    let link = CellularLink::start(center.mqtt, BITS_PER_S, ROUND_TRIP)?;
    let site = contender.start_sites(&[0], link.address().into())?;
    let mut backend = Backend::subscribe(&center)?;
    let mut sensor = Sensor::connect(site.as_ref(), link.address().into())?;
    warm_up(&mut sensor, &mut backend)?;
    wait::pass(SETTLE_TIME);

    let before = link.payload_bytes();
    for _ in 0..args.readings {
        let next = Instant::now() + READING_INTERVAL;
        sensor.send_reading(0)?;
        backend.receive(1)?;
        pass_until(next);
    }
    let live = Bytes::since(before, &link, args.readings);

    let accepted = link.accepted();
    link.interrupt();
    if site.is_some() {
        (0..args.backlog).try_for_each(|_| sensor.send_reading(0))?;
        sensor.flush()?;
        // Keeps the reconnect backoff out of the drain time.
        wait::within(REDIAL_TIMEOUT, || (link.accepted() >= accepted + MAX_CONNECTIONS).then_some(()));
    }
    let before = link.payload_bytes();
    let resumed_at = Instant::now();
    link.resume();
    let raised_at = if site.is_some() {
        backend.receive(1)?;
        let raised_at = Instant::now();
        sensor.send_alarm(0)?;
        backend.receive(args.backlog)?;
        raised_at
    } else {
        drain_directly(&link, &mut backend, args.backlog)?
    };
    Ok(Traffic {
        live,
        backlog: Bytes::since(before, &link, args.backlog + 1),
        drain_time: backend.last_reading_at - resumed_at,
        alarm_delay: backend.last_alarm_at - raised_at,
    })
}

/// Sends the backlog and then the alarm from the sensor itself. Returns when the first reading arrived.
fn drain_directly(link: &CellularLink, backend: &mut Backend, backlog: usize) -> io::Result<Instant> {
    thread::scope(|scope| {
        let sender = scope.spawn(|| {
            let mut sensor = Sensor::connect(None, link.address().into())?;
            (0..backlog).try_for_each(|_| sensor.send_reading(0))?;
            sensor.send_alarm(0)?;
            sensor.flush()
        });
        backend.receive(1)?;
        let first_at = Instant::now();
        backend.receive(backlog)?;
        sender.join().expect("the sensor does not panic")?;
        Ok(first_at)
    })
}
