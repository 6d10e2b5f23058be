//! The greedy workloads. Each has its own user, whose name is also the first level of its topics.

use std::io::{self, Read as _};
use std::iter::repeat_n;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use socket2::{Domain, Socket, Type};

use super::greedy::{Batch, Connection, POLL_INTERVAL, Sender, Tally, connect_all, is_pending, message};
use super::site::{Site, login};
use crate::mqtt::{Client, Prop, Props, Publish, prop};
use crate::report::{mb, ms, quantile, seconds, thousands};
use crate::wait;

/// For each step of a preparation.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);
const PREFILL_TIMEOUT: Duration = Duration::from_secs(30);
/// The wildcard readers get at least this long, even in a shorter phase.
const READERS_TIMEOUT: Duration = Duration::from_secs(40);
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// Small messages per batch.
const WINDOW: usize = 1_000;
const UNPACED: Duration = Duration::ZERO;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// One persistent session subscribes to filters of 65,000 bytes.
    LongFilters,
    /// 1,000 devices fetch one backlog of 3 MB at 4 kB/s each.
    SlowDevices,
    /// A follower's disk is throttled while an offline session gets 24 MB/s.
    SlowFollower,
    /// One user abandons persistent sessions with 40 filters each.
    AbandonedSessions,
    /// A work queue without workers is filled.
    WorkQueue,
    /// One offline client spreads its backlog over 100 shared subscriptions.
    SharedSubscriptions,
    /// A backlog grows beside a trickle of expiring messages to 3,000 offline sessions.
    ExpiringMessages,
    /// Eight streams record 16-byte messages on 20,000 topics.
    SmallMessages,
    /// 3,000 of 5,000 interleaved backlogs are discarded.
    Garbage,
    /// Bursts of messages match 30,000 filters of one offline session.
    OverlappingFilters,
    /// Users and bans are added while 10,000 clients are connected.
    UsersAndBans,
    /// 1,000 wildcard readers ask for `last:50` of a stream of 300,000 messages.
    WildcardReaders,
    /// A client sends large messages with `flow-hops=8` to a flow.
    ForgedHops,
}

/// Runs a prepared workload until a deadline, and describes what it achieved. An error fails the phase.
pub type Run<'a> = Box<dyn FnOnce(Instant) -> io::Result<String> + Send + 'a>;

impl Workload {
    pub fn name(self) -> String {
        self.to_possible_value().expect("not hidden").get_name().to_owned()
    }

    /// Whether it needs an exhausted disk budget. Filling that takes most of a phase, so these share a cluster.
    pub fn needs_full_disk(self) -> bool {
        matches!(
            self,
            Self::WorkQueue | Self::SharedSubscriptions | Self::ExpiringMessages | Self::SmallMessages
        )
    }

    /// Whether it leaves state in memory that a node must be able to restart with.
    pub fn fills_state(self) -> bool {
        matches!(self, Self::LongFilters | Self::AbandonedSessions)
    }

    pub fn prepare(self, site: Site<'_>) -> io::Result<Run<'_>> {
        let user = User { site, name: self.name() };
        site.add_user(&user.name)?;
        match self {
            Self::LongFilters => Ok(Box::new(move |deadline| Ok(long_filters(&user, deadline)))),
            Self::SlowDevices => slow_devices(user),
            Self::SlowFollower => slow_follower(user),
            Self::AbandonedSessions => Ok(Box::new(move |deadline| Ok(abandoned_sessions(&user, deadline)))),
            Self::WorkQueue => work_queue(user),
            Self::SharedSubscriptions => shared_subscriptions(user),
            Self::ExpiringMessages => expiring_messages(user),
            Self::SmallMessages => small_messages(user),
            Self::Garbage => garbage(user),
            Self::OverlappingFilters => Ok(overlapping_filters(user)),
            Self::UsersAndBans => users_and_bans(user),
            Self::WildcardReaders => wildcard_readers(user),
            Self::ForgedHops => forged_hops(user),
        }
    }
}

struct User<'a> {
    site: Site<'a>,
    name: String,
}

fn prepare_deadline() -> Instant {
    Instant::now() + PREPARE_TIMEOUT
}

impl<'a> User<'a> {
    fn topic(&self, rest: impl std::fmt::Display) -> String {
        format!("{}/{rest}", self.name)
    }

    fn publisher(&self) -> Sender {
        Sender::new(self.site.mqtt, login(&self.name, "publisher"))
    }

    fn subscriber(&self) -> Sender {
        Sender::new(self.site.mqtt, login(&self.name, "subscriber").persistent())
    }

    /// Creates an offline session with one filter for each client number.
    fn offline_sessions(
        &self,
        clients: std::ops::Range<usize>,
        filter: impl Fn(usize) -> String,
    ) -> io::Result<()> {
        let (count, mut tally) = (clients.len(), Tally::default());
        let clients =
            clients.map(|i| (login(&self.name, i).persistent(), Some(Batch::subscribe(&[filter(i)]))));
        connect_all(self.site.mqtt, clients, prepare_deadline(), &mut tally);
        tally.require("offline sessions", count)
    }

    /// `count` small messages, round-robin over `topics` numbered topics below `level`.
    fn round_robin(&self, level: &str, topics: usize, count: usize, payload_bytes: usize) -> Vec<Batch> {
        let numbered =
            |i: usize| message(self.topic(format_args!("{level}/{}/data", i % topics)), payload_bytes);
        let batch = |first: usize| Batch::publish((first..count.min(first + WINDOW)).map(numbered));
        (0..count).step_by(WINDOW).map(batch).collect()
    }

    /// A workload that only publishes.
    fn flood(self, what: &'static str, batches: Vec<Batch>, interval: Duration) -> Run<'a> {
        Box::new(move |deadline| {
            Ok(format!("{what}: {}", self.publisher().repeat(&batches, interval, deadline)))
        })
    }
}

/// Fills most of the disk budget with one offline session's backlog, and describes the result. Workloads that share the
/// CPU with all others would not reach the budget from an empty store.
pub fn prefill(site: Site<'_>) -> io::Result<String> {
    const BUDGET_PERCENT: u64 = 75;
    let user = User { site, name: "prefill".into() };
    site.add_user(&user.name)?;
    user.offline_sessions(0..1, |_| user.topic("data"))?;
    let (batch, mut publisher) =
        (Batch::publish(repeat_n(message(user.topic("data"), 50_000), 400)), user.publisher());
    let (start, budget) = (Instant::now(), site.metric("rookery_backlog_budget_bytes").unwrap_or(0));
    let deadline = start + PREFILL_TIMEOUT.mul_f64(site.scale);
    let stored = || site.metric("rookery_backlog_bytes").unwrap_or(0);
    while Instant::now() < deadline && stored() < budget / 100 * BUDGET_PERCENT {
        publisher.send(&batch, deadline);
    }
    Ok(format!("{} of a budget of {} in {}", mb(stored()), mb(budget), seconds(start.elapsed())))
}

fn long_filters(user: &User<'_>, deadline: Instant) -> String {
    // As many as fit into a packet.
    const FILTERS: usize = 15;
    let (mut client, padding) = (user.subscriber(), "x".repeat(65_000));
    for packet in (0..).take_while(|_| Instant::now() < deadline) {
        let filters: Vec<_> =
            (0..FILTERS).map(|i| user.topic(format_args!("{packet}-{i}/{padding}"))).collect();
        client.send(&Batch::subscribe(&filters), deadline);
    }
    format!("filters of 65 kB: {}", client.tally)
}

fn slow_devices(user: User<'_>) -> io::Result<Run<'_>> {
    const BYTES_PER_S: usize = 4_000;
    const MESSAGES: usize = 300;
    let (count, mut publisher) = (user.site.scaled(1_000), user.publisher());
    user.offline_sessions(0..count, |_| user.topic("all"))?;
    publisher
        .send(&Batch::publish(repeat_n(message(user.topic("all"), 10_000), MESSAGES)), prepare_deadline());
    publisher.tally.require("broadcasts", MESSAGES)?;

    Ok(Box::new(move |deadline| {
        let dial = |i: usize| {
            // Loopback would otherwise buffer a device's whole backlog in the kernel.
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.set_recv_buffer_size(16 << 10)?;
            socket.set_tcp_mss(1_400)?;
            let tcp = Connection::dial_with(socket, user.site.mqtt, &login(&user.name, i).persistent())?.tcp;
            tcp.set_nonblocking(true).map(|()| tcp)
        };
        // The connection and the bytes received of each device.
        let mut devices: Vec<_> = (0..count).map(|_| (None, 0)).collect();
        let mut disconnects = 0;
        while Instant::now() < deadline {
            let start = Instant::now();
            for (i, (slot, received)) in
                devices.iter_mut().enumerate().take_while(|_| Instant::now() < deadline)
            {
                let Ok(mut tcp) = slot.take().map_or_else(|| dial(i), Ok) else { continue };
                match tcp.read(&mut [0; BYTES_PER_S]) {
                    Ok(length @ 1..) => (*slot, *received) = (Some(tcp), *received + length),
                    Err(error) if is_pending(&error) => *slot = Some(tcp),
                    _ => disconnects += 1,
                }
            }
            wait::pass(Duration::from_secs(1).saturating_sub(start.elapsed()));
        }
        let served = devices.iter().filter(|(_, received)| *received >= BYTES_PER_S).count();
        let bytes = mb(devices.iter().map(|(_, received)| *received as u64).sum());
        Ok(format!("{served} of {count} devices were served, {bytes} in all; {disconnects} disconnects"))
    }))
}

fn slow_follower(user: User<'_>) -> io::Result<Run<'_>> {
    const WRITE_IOPS: u32 = 40;
    user.offline_sessions(0..1, |_| user.topic("readings"))?;
    let batch = Batch::publish(repeat_n(message(user.topic("readings"), 80_000), 30));
    let spare = user.site.spare;
    let publish = user.flood("messages of 80 kB", vec![batch], Duration::from_millis(100));
    Ok(Box::new(move |deadline| {
        spare.throttle_writes(Some(WRITE_IOPS)).map_err(io::Error::other)?;
        let result = publish(deadline);
        spare.throttle_writes(None).map_err(io::Error::other)?;
        result
    }))
}

fn abandoned_sessions(user: &User<'_>, deadline: Instant) -> String {
    const FILTERS: usize = 40;
    const PARALLEL: usize = 50;
    // Long filters, so that the sessions fill the node within a phase at the default accept rate.
    let (padding, mut tally, mut sessions) = ("x".repeat(1_000), Tally::default(), 0);
    let client = |i: usize| {
        let filters: Vec<_> =
            (0..FILTERS).map(|room| user.topic(format_args!("{i}/{room}/{padding}/#"))).collect();
        (login(&user.name, i).persistent(), Some(Batch::subscribe(&filters)))
    };
    for first in (0..).step_by(PARALLEL).take_while(|_| Instant::now() < deadline) {
        let before = tally.accepted;
        sessions +=
            connect_all(user.site.mqtt, (first..first + PARALLEL).map(client), deadline, &mut tally).len();
        if tally.accepted == before {
            wait::pass(POLL_INTERVAL);
        }
    }
    format!("{} sessions; filters of 1 kB: {tally}", thousands(sessions as u64))
}

fn work_queue(user: User<'_>) -> io::Result<Run<'_>> {
    user.site.command(&["queue", "add", &user.name, &user.topic("jobs")])?;
    let batch = Batch::publish(repeat_n(message(user.topic("jobs"), 50_000), 100));
    Ok(user.flood("jobs of 50 kB", vec![batch], UNPACED))
}

fn shared_subscriptions(user: User<'_>) -> io::Result<Run<'_>> {
    const SUBSCRIPTIONS: usize = 100;
    let filters: Vec<_> = (0..SUBSCRIPTIONS).map(|i| format!("$share/own/{}", user.topic(i))).collect();
    let mut subscriber = user.subscriber();
    subscriber.send(&Batch::subscribe(&filters), prepare_deadline());
    subscriber.tally.require("shared subscriptions", SUBSCRIPTIONS)?;
    let batch = Batch::publish((0..SUBSCRIPTIONS).map(|i| message(user.topic(i), 50_000)));
    Ok(user.flood("messages of 50 kB", vec![batch], UNPACED))
}

fn expiring_messages(user: User<'_>) -> io::Result<Run<'_>> {
    let clients = 0..1 + user.site.scaled(3_000);
    user.offline_sessions(clients, |i| user.topic(if i == 0 { "readings" } else { "status" }))?;
    let props = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(2));
    let status = Publish { props, ..message(user.topic("status"), 2) };
    let batch = Batch::publish(repeat_n(message(user.topic("readings"), 50_000), 49).chain([status]));
    Ok(user.flood("messages, 49 of 50 kB for each that expires", vec![batch], UNPACED))
}

fn small_messages(user: User<'_>) -> io::Result<Run<'_>> {
    for stream in 0..8 {
        user.site.command(&["stream", "add", &format!("{}-{stream}", user.name), &user.topic("#")])?;
    }
    let topics = user.site.scaled(20_000);
    let batches = user.round_robin("sensors", topics, topics, 16);
    Ok(user.flood("messages of 16 B", batches, UNPACED))
}

fn garbage(user: User<'_>) -> io::Result<Run<'_>> {
    let count = user.site.scaled(5_000);
    user.offline_sessions(0..count, |i| user.topic(format_args!("devices/{i}/data")))?;
    let batches = user.round_robin("devices", count, count, 200);
    Ok(Box::new(move |deadline| {
        let stored = || user.site.metric("rookery_backlog_bytes").map_or("unknown".into(), mb);
        let left = || deadline.saturating_duration_since(Instant::now());
        let tally = user.publisher().repeat(&batches, UNPACED, Instant::now() + left() / 3);
        let (before, start) = (stored(), Instant::now());
        // A clean start discards the backlog.
        let clients = (0..count).filter(|i| i % 5 < 3).map(|i| (login(&user.name, i), None));
        let discarded = connect_all(user.site.mqtt, clients, deadline, &mut Tally::default()).len();
        wait::pass(left());
        Ok(format!(
            "messages of 200 B: {tally}; {discarded} of {count} backlogs discarded; the store went from {before} to {} in {}",
            stored(),
            seconds(start.elapsed())
        ))
    }))
}

fn overlapping_filters(user: User<'_>) -> Run<'_> {
    const DEPTH: usize = 15;
    // The bits of a number select the levels that are wildcards.
    let filter = |bits: usize| {
        user.topic(
            (0..DEPTH)
                .map(|level| if bits >> level & 1 == 1 { "+" } else { "a" })
                .collect::<Vec<_>>()
                .join("/"),
        )
    };
    let filters: Vec<_> = (0..user.site.scaled(30_000)).map(filter).collect();
    let burst = Batch::publish(repeat_n(message(filter(0), 10), 300));
    Box::new(move |deadline| {
        let mut subscriber = user.subscriber();
        filters.chunks(5_000).for_each(|chunk| subscriber.send(&Batch::subscribe(chunk), deadline));
        let subscribed = std::mem::take(&mut subscriber.tally);
        drop(subscriber);
        let published = user.publisher().repeat(&[burst], Duration::from_millis(500), deadline);
        Ok(format!("filters: {subscribed}; messages: {published}"))
    })
}

fn users_and_bans(user: User<'_>) -> io::Result<Run<'_>> {
    const INTERVAL: Duration = Duration::from_millis(20);
    let (count, mut tally) = (user.site.scaled(10_000), Tally::default());
    let clients = (0..count).map(|i| (login(&user.name, i), None));
    let idle = connect_all(user.site.mqtt, clients, prepare_deadline(), &mut tally);
    tally.accepted = idle.len() as u64;
    tally.require("idle clients", count)?;

    Ok(Box::new(move |deadline| {
        let (mut tally, mut times) = (Tally::default(), Vec::new());
        for i in (0..=u16::MAX).take_while(|_| Instant::now() < deadline) {
            let (start, [high, low]) = (Instant::now(), i.to_be_bytes());
            let result = match i % 2 {
                0 => user.site.add_user(&format!("{}-{i}", user.name)),
                // This range is reserved for benchmarks, so no client is affected.
                _ => user.site.put(&format!("bans/address/198.18.{high}.{low}"), "{}"),
            };
            match result {
                Ok(()) => tally.accepted += 1,
                Err(error) => tally.refuse(error),
            }
            times.push(start.elapsed());
            wait::pass(INTERVAL.saturating_sub(start.elapsed()));
        }
        let [p50, p99] = [0.5, 0.99].map(|share| ms(quantile(&times, share)));
        Ok(format!("changes beside {} clients: {tally}; p50 {p50}, p99 {p99}", thousands(idle.len() as u64)))
    }))
}

fn wildcard_readers(user: User<'_>) -> io::Result<Run<'_>> {
    const LAST: usize = 50;
    const ROUNDS: usize = 6;
    user.site.command(&["stream", "add", &user.name, &user.topic("#")])?;
    // The readers' rooms are quiet: their messages are the oldest, so each reader needs the whole stream.
    let (count, mut publisher, deadline) = (user.site.scaled(1_000), user.publisher(), prepare_deadline());
    for (level, rounds) in [("quiet", 1), ("busy", ROUNDS - 1)] {
        let batches = user.round_robin(level, count, count * LAST, 200);
        repeat_n(&batches, rounds).flatten().for_each(|batch| publisher.send(batch, deadline));
    }
    publisher.tally.require("stream messages", count * LAST * ROUNDS)?;

    Ok(Box::new(move |deadline| {
        let start = Instant::now();
        let deadline = deadline.max(start + READERS_TIMEOUT);
        let dial = |i: usize| {
            let filter = format!("$stream/{0}@last:{LAST}/{0}/quiet/{i}/#", user.name);
            let mut connection = Connection::dial(user.site.mqtt, &login(&user.name, i))?;
            connection.send(&Batch::subscribe(&[filter]), deadline)?;
            connection.tcp.set_nonblocking(true).map(|()| (connection, Tally::default()))
        };
        let mut readers = (0..count).map(dial).collect::<io::Result<Vec<_>>>()?;
        let (mut times, mut errors) = (Vec::new(), Tally::default());
        while !readers.is_empty() && Instant::now() < deadline {
            readers.retain_mut(|(connection, tally)| {
                match connection.read(tally) {
                    Err(error) => errors.refuse(error),
                    Ok(_) if tally.refused() > 0 => errors.refuse("subscription refused"),
                    // The SUBACK counts too.
                    Ok(_) if tally.accepted > LAST as u64 => times.push(start.elapsed()),
                    Ok(_) => return true,
                }
                false
            });
            wait::pass(POLL_INTERVAL);
        }
        let [p50, max] = [0.5, 1.0].map(|share| seconds(quantile(&times, share)));
        if times.len() == count {
            return Ok(format!("all {count} readers finished; p50 {p50}, max {max}"));
        }
        errors.accepted = (times.len() + readers.len()) as u64;
        let time = seconds(start.elapsed());
        Err(io::Error::other(format!("{} of {count} readers finished in {time} ({errors})", times.len())))
    }))
}

fn forged_hops(user: User<'_>) -> io::Result<Run<'_>> {
    const HONEST: &str = "honest";
    const HONEST_MESSAGES: usize = 20;
    let (statement, copies) = (format!("SELECT topic FROM \"{}\"", user.topic("in/#")), user.topic("out"));
    let target = format!("topic:{copies}");
    user.site.command(&["flow", "add", &user.name, &statement, "--to", &target, "--guarantee", "cluster"])?;
    user.site.add_user(HONEST)?;
    let mut reader = Client::connect(user.site.mqtt, &login(HONEST, "reader")).map_err(io::Error::other)?;
    reader.subscribe(&[(&copies, 1)]).map_err(io::Error::other)?;
    let props = Props::default().with(prop::USER_PROPERTY, Prop::Pair("flow-hops".into(), "8".into()));
    let forged = Batch::publish(repeat_n(Publish { props, ..message(user.topic("in/forged"), 500_000) }, 8));

    Ok(Box::new(move |deadline| {
        // 400 MB exceed the default limit of a flow's dead letters, but not that of its buffer.
        let mut forger = user.publisher();
        (0..user.site.scaled(100)).for_each(|_| forger.send(&forged, deadline));
        let (mut honest, deadline) =
            (Sender::new(user.site.mqtt, login(HONEST, "publisher")), deadline + COPY_TIMEOUT);
        let messages = repeat_n(message(user.topic(format_args!("in/{HONEST}")), 20), HONEST_MESSAGES);
        honest.send(&Batch::publish(messages), deadline);
        let rows =
            std::iter::from_fn(|| reader.recv(deadline.saturating_duration_since(Instant::now())).ok());
        let copied =
            rows.filter(|row| row.text().contains(HONEST)).take(honest.tally.accepted as usize).count();
        let text = format!(
            "forged messages of 500 kB: {}; another user's: {}, {copied} copied",
            forger.tally, honest.tally
        );
        if copied == HONEST_MESSAGES { Ok(text) } else { Err(io::Error::other(text)) }
    }))
}
