//! Measures how much attacks on a node slow down a thousand clients, and how much memory they leave behind. Quiet and
//! attacked phases alternate, so that other load on the machine affects both. The attackers run at low priority, since
//! they share the cores with the nodes.

use std::io::{Read, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use socket2::{Domain, Socket, Type};

use super::crowd::{has_ended, push};
use super::{Crowd, Process, malformed};
use crate::args::{at_least, duration};
use crate::cluster::Cluster;
use crate::load::{Steady, low_priority, own_thread};
use crate::mqtt::{Options, connect};
use crate::report::{Table, quantile};
use crate::{fresh, http, tls, wait};

/// Half-open connections that an attack starts with.
const HALF_OPEN: usize = 10_000;
/// Further half-open connections per second.
const HALF_OPEN_PER_S: f64 = 500.0;
/// Each turn checks one part of the connections for being closed, so that the attackers do not notice and reconnect all
/// at once.
const SIFTS: usize = 100;
/// Clients per listener that send a byte a second.
const SLOW_PER_LISTENER: usize = 500;
const SLOW_BYTE: Duration = Duration::from_secs(1);
/// Threads that start TLS handshakes, one after another.
const SHAKERS: usize = 4;
/// Log-ins per second with wrong passwords. Each comes from another address, so that none is rejected because of
/// earlier failures.
const GUESSES_PER_S: f64 = 200.0;
/// How much slower the 99th percentile may become.
const P99_FACTOR: f64 = 2.0;
/// Allowed relative memory growth.
const MEMORY_PART: f64 = 0.1;
/// Minimum allowance. It covers allocator fragmentation, but not the peak of the half-open connections.
const MEMORY_FLOOR_KB: u64 = 10 << 10;
/// Memory counts as settled when it has not fallen for this long.
const SETTLED: Duration = Duration::from_secs(5);
const QUIET: Duration = Duration::from_secs(3);
const RECOVERS: Duration = Duration::from_secs(60);
pub const TOML: &str = "[limits]\nconnect_timeout_ms = 5000\n";

#[derive(Clone, Copy, Debug, clap::Args)]
#[group(skip)]
pub struct Siege {
    /// Well-behaved clients.
    #[arg(long = "clients", default_value_t = 1_000, value_parser = at_least(2))]
    pub good_clients: usize,
    /// Their messages per second.
    #[arg(long = "messages", default_value_t = 500)]
    pub messages_per_s: u32,
    /// Quiet and attacked phases for each attack.
    #[arg(long, default_value_t = 3, value_parser = at_least(1))]
    pub rounds: usize,
    /// The length of an attacked phase.
    #[arg(long = "seconds", default_value = "10", value_parser = duration)]
    pub attacked: Duration,
}

/// The result of one attack.
#[derive(Debug)]
pub struct AttackResult {
    what: &'static str,
    quiet: Vec<Duration>,
    attacked: Vec<Duration>,
    /// Connections that the attackers opened.
    opened: u64,
    /// Memory of the attacked node, kB.
    before_kb: u64,
    peak_kb: u64,
    after_kb: u64,
}

/// What an attacker gets: its targets, when to stop, and the counter of its connections.
struct Attack<'a> {
    listeners: [SocketAddr; 4],
    stop: &'a AtomicBool,
    opened: &'a AtomicU64,
}

type Attacker = fn(&Attack<'_>);

/// Runs all attacks on the first node, one after another.
///
/// # Panics
/// When a good client loses its connection or a message.
pub fn run(cluster: &mut Cluster, siege: Siege) -> Vec<AttackResult> {
    let (ports, api) = (cluster.node(1).ports, cluster.api(1));
    let listeners = [ports.mqtt, ports.ws, ports.tls, ports.wss];
    let process = Process(cluster.pid(1));
    crate::cluster::cli::allow_everything(api);
    // The user whose password is guessed.
    let user = format!("{{\"password\": \"{}\"}}", fresh("secret"));
    let (status, said) = http::put(api, "/api/v1/users/ann", &user).expect("an answer");
    assert_eq!(status, 200, "{said}");
    let steady =
        Steady::start(&[ports.mqtt], siege.good_clients, siege.messages_per_s).expect("they connect");
    let attacks: [(&'static str, Attacker); 4] = [
        ("10,000+ half-open connections", half_open),
        ("slow clients on every listener", slow),
        ("incomplete TLS handshakes", handshakes),
        ("200 failed logins/s", guesses),
    ];
    let (_, before_kb) = steady.during(|| settled_kb(process));
    let target = Target { listeners, api, process, before_kb };
    attacks.map(|(what, attacker)| measure_attack(&steady, what, attacker, &target, siege)).into()
}

/// The attacked node, and its memory before the first attack.
struct Target {
    listeners: [SocketAddr; 4],
    api: SocketAddr,
    process: Process,
    before_kb: u64,
}

/// Waits until the memory no longer falls, and returns it.
fn settled_kb(process: Process) -> u64 {
    let (mut least_kb, mut since) = (process.memory_kb(), Instant::now());
    while since.elapsed() < SETTLED {
        wait::pass(Duration::from_millis(100));
        let kb = process.memory_kb();
        if kb < least_kb - least_kb / 100 {
            (least_kb, since) = (kb, Instant::now());
        }
    }
    process.memory_kb()
}

fn memory_bound_kb(before_kb: u64) -> u64 {
    before_kb + ((before_kb as f64 * MEMORY_PART) as u64).max(MEMORY_FLOOR_KB)
}

/// Stops the attackers when dropped, even if the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn measure_attack(
    steady: &Steady,
    what: &'static str,
    attacker: Attacker,
    target: &Target,
    siege: Siege,
) -> AttackResult {
    let &Target { listeners, api, process, before_kb } = target;
    let (mut quiet, mut attacked) = (Vec::new(), Vec::new());
    let (opened, mut peak_kb) = (AtomicU64::new(0), process.memory_kb());
    for _ in 0..siege.rounds {
        quiet.extend(steady.during(|| wait::pass(QUIET)).0);
        let stop = AtomicBool::new(false);
        let attack = Attack { listeners, stop: &stop, opened: &opened };
        std::thread::scope(|scope| {
            let attackers = scope.spawn(|| {
                low_priority(own_thread());
                attacker(&attack);
            });
            let stops = StopOnDrop(&stop);
            let during = steady.during(|| {
                let end = Instant::now() + siege.attacked;
                while Instant::now() < end {
                    peak_kb = peak_kb.max(process.memory_kb());
                    wait::pass(Duration::from_millis(100));
                }
            });
            attacked.extend(during.0);
            drop(stops);
            attackers.join().expect("the attackers stop");
        });
        let gone = wait::within(RECOVERS, || {
            let (_, text) = http::get(api, "/metrics").ok()?;
            (http::metric(&text, "rookery_handshakes") == Some(0.0)).then_some(())
        });
        assert!(gone.is_some(), "{what}: handshakes are left over");
    }
    // A node that stays above the bound is reported as a failure later.
    let _ = wait::within(RECOVERS, || (process.memory_kb() <= memory_bound_kb(before_kb)).then_some(()));
    let after_kb = process.memory_kb();
    assert!(opened.load(Ordering::Relaxed) > 0, "{what}: no connection was opened");
    AttackResult { what, quiet, attacked, opened: opened.into_inner(), before_kb, peak_kb, after_kb }
}

fn half_open(attack: &Attack<'_>) {
    let mut crowd = Crowd::default();
    let mut listeners = attack.listeners.iter().cycle().copied();
    let mut open = |crowd: &mut Crowd| {
        // A full backlog refuses connections for a moment.
        if listeners.next().is_some_and(|to| crowd.open(to).is_ok()) {
            attack.opened.fetch_add(1, Ordering::Relaxed);
        }
    };
    while crowd.members.len() < HALF_OPEN && !attack.stop.load(Ordering::Relaxed) {
        open(&mut crowd);
    }
    let (began, mut more) = (Instant::now(), 0);
    while !attack.stop.load(Ordering::Relaxed) {
        while f64::from(more) < began.elapsed().as_secs_f64() * HALF_OPEN_PER_S {
            open(&mut crowd);
            more += 1;
        }
        crowd.sift_part(SIFTS);
        wait::pause();
    }
}

fn slow(attack: &Attack<'_>) {
    struct Slow {
        stream: TcpStream,
        script: Arc<[u8]>,
        sent: usize,
    }
    let hello = client_hello();
    let upgrade: Arc<[u8]> = malformed::upgrade().into();
    let long = Options { username: Some("x".repeat(500)), ..Options::v5(&fresh("slow")) };
    let packet: Arc<[u8]> = connect(&long).into();
    let scripts = [packet, upgrade, hello.clone(), hello];
    let mut crowd = Crowd::default();
    let mut slow: Vec<Slow> = Vec::new();
    while !attack.stop.load(Ordering::Relaxed) {
        while slow.len() < 4 * SLOW_PER_LISTENER && !attack.stop.load(Ordering::Relaxed) {
            let at = slow.len() % 4;
            if crowd.open(attack.listeners[at]).is_err() {
                break;
            }
            attack.opened.fetch_add(1, Ordering::Relaxed);
            let stream = crowd.members.pop().expect("the connection just opened");
            slow.push(Slow { stream, script: scripts[at].clone(), sent: 0 });
        }
        // Each client sends one byte per interval; the sends are spread over it.
        let portion = (slow.len() / 20).max(1);
        let mut next = 0;
        while next < slow.len() && !attack.stop.load(Ordering::Relaxed) {
            for client in slow.iter_mut().skip(next).take(portion) {
                let byte = client.script.get(client.sent).copied().unwrap_or(b'x');
                client.sent += 1;
                push(&mut client.stream, &[byte]);
            }
            next += portion;
            wait::pass(SLOW_BYTE / 20);
        }
        slow.retain_mut(|client| !has_ended(&mut client.stream));
    }
}

fn handshakes(attack: &Attack<'_>) {
    let hello = client_hello();
    std::thread::scope(|scope| {
        for shaker in 0..SHAKERS {
            let hello = &hello;
            scope.spawn(move || {
                low_priority(own_thread());
                let to = attack.listeners[2 + shaker % 2];
                while !attack.stop.load(Ordering::Relaxed) {
                    let Ok(mut tcp) = TcpStream::connect(to) else { continue };
                    attack.opened.fetch_add(1, Ordering::Relaxed);
                    // Costs the node a key exchange and a signature, and the client almost nothing.
                    let _ = tcp.set_read_timeout(Some(Duration::from_secs(1)));
                    let _ = tcp.write_all(hello).and_then(|()| tcp.read_exact(&mut [0; 64]));
                }
            });
        }
    });
}

fn guesses(attack: &Attack<'_>) {
    let mut crowd = Crowd::default();
    let (began, mut made) = (Instant::now(), 0u32);
    while !attack.stop.load(Ordering::Relaxed) {
        while f64::from(made) < began.elapsed().as_secs_f64() * GUESSES_PER_S {
            made += 1;
            let from = Ipv4Addr::from_bits(0x7f10_0000 + made % 0xffff + 1);
            let Ok(mut stream) = dial_from(from, attack.listeners[0]) else { continue };
            let guess = format!("guess {made}");
            let (username, password) = (Some("ann".into()), Some(guess.into()));
            let options = Options { username, password, ..Options::v5(&fresh("guess")) };
            push(&mut stream, &connect(&options));
            attack.opened.fetch_add(1, Ordering::Relaxed);
            crowd.members.push(stream);
        }
        crowd.sift_part(SIFTS);
        wait::pause();
    }
}

fn dial_from(from: Ipv4Addr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((from, 0)).into())?;
    socket.connect_timeout(&to.into(), Duration::from_secs(1))?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn client_hello() -> Arc<[u8]> {
    let name = ServerName::try_from("localhost").expect("a name");
    let mut tls = ClientConnection::new(tls::trusting(), name).expect("a client");
    let mut hello = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut hello).expect("written");
    }
    hello.into()
}

impl AttackResult {
    /// By which factor the attack raised the 99th percentile of the good clients' latency.
    pub fn p99_factor(&self) -> f64 {
        let [attacked, quiet] = [&self.attacked, &self.quiet].map(|w| quantile(w, 0.99).as_secs_f64());
        attacked / quiet.max(1e-6)
    }

    /// The fraction by which the node's memory has grown.
    pub fn kept(&self) -> f64 {
        self.after_kb as f64 / self.before_kb as f64 - 1.0
    }

    /// The limits that were exceeded.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        if self.p99_factor() > P99_FACTOR {
            failures.push(format!("{}: p99 was {:.2} times the baseline", self.what, self.p99_factor()));
        }
        failures.extend(self.leftovers());
        failures
    }

    /// Like [`failures`](Self::failures), but for memory only.
    pub fn leftovers(&self) -> Option<String> {
        (self.after_kb > memory_bound_kb(self.before_kb))
            .then(|| format!("{}: memory grew by {:.0} %", self.what, self.kept() * 100.0))
    }
}

/// Formats the results as a Markdown table.
pub fn table(results: &[AttackResult]) -> Table {
    let headings = "connections opened|baseline: p50 / p99|under attack: p50 / p99|p99 ratio|\
                    memory before / peak / after|memory retained";
    let mut table = Table::new("attack", headings.split('|'));
    for row in results {
        let [quiet, attacked] = [&row.quiet, &row.attacked].map(|times| {
            let [median, high] = [0.5, 0.99].map(|share| quantile(times, share).as_secs_f64() * 1_000.0);
            format!("{median:.2} / {high:.2} ms")
        });
        let mib = [row.before_kb, row.peak_kb, row.after_kb].map(|kb| format!("{:.1}", kb as f64 / 1_024.0));
        let (factor, kept) = (format!("{:.2}", row.p99_factor()), format!("{:.1} %", row.kept() * 100.0));
        table
            .row(row.what, [row.opened.to_string(), quiet, attacked, factor, mib.join(" / ") + " MiB", kept]);
    }
    table
}
