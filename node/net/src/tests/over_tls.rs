use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqtt::{Connect, QoS, ReasonCode, SubOptions, SubscribeFilter, Version, encode};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use session::testing::{encoded, packets, publish_bytes};
use session::{Cause, Limits, Metric};

use super::{Running, start_with};
use crate::{Acceptor, Kind, RECORD_BYTES, TlsFiles};

type Client = StreamOwned<ClientConnection, TcpStream>;

/// The stream below TLS, and the bytes received on it.
struct Measured {
    stream: TcpStream,
    received: Vec<u8>,
}

/// The length of the longest record, with the overhead of encryption.
fn longest_record(mut bytes: &[u8]) -> usize {
    let mut longest = 0;
    while let [_, _, _, high, low, rest @ ..] = bytes {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        longest = longest.max(length);
        bytes = &rest[length.min(rest.len())..];
    }
    longest
}

impl Read for Measured {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        let read = self.stream.read(buf)?;
        self.received.extend_from_slice(&buf[..read]);
        Ok(read)
    }
}

impl Write for Measured {
    /// Writes a few bytes at a time, so that no message of the handshake arrives whole.
    fn write(&mut self, buf: &[u8]) -> std::io::Result<usize> {
        self.stream.write(&buf[..buf.len().min(100)])
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.stream.flush()
    }
}

/// A server with a certificate of its own, and the settings of clients that trust it.
struct Encrypted {
    running: Running,
    trust: Arc<ClientConfig>,
}

fn start(limits: Limits, loops: usize) -> Encrypted {
    start_with_records_of(RECORD_BYTES, limits, loops)
}

fn start_with_records_of(record_max_bytes: u16, limits: Limits, loops: usize) -> Encrypted {
    let dir = tempfile::tempdir().expect("a directory");
    let (acceptor, certificate) = acceptor(dir.path(), record_max_bytes);
    let mut roots = RootCertStore::empty();
    roots.add(certificate).expect("a root");
    let trust = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Encrypted { running: start_with(Kind::Tcp, limits, loops, Some(acceptor)), trust: Arc::new(trust) }
}

fn acceptor(dir: &Path, record_max_bytes: u16) -> (Arc<Acceptor>, CertificateDer<'static>) {
    // Larger than the records that small devices accept.
    let names = (0..100).map(|n| format!("broker-{n}.example.org"));
    let names: Vec<_> = std::iter::once("127.0.0.1".to_owned()).chain(names).collect();
    let own = rcgen::generate_simple_self_signed(names).expect("a certificate");
    let write = |name: &str, text: String| {
        let path = dir.join(name);
        std::fs::write(&path, text).expect("written");
        Some(path)
    };
    let files = TlsFiles {
        section: "listeners.tls",
        cert_file: write("cert", own.cert.pem()),
        key_file: write("key", own.signing_key.serialize_pem()),
        rsa_cert_file: None,
        rsa_key_file: None,
        ca_file: None,
        crl_file: None,
        require_client_cert: false,
        mtls_resumption: false,
        record_max_bytes,
    };
    (Acceptor::load(files, Kind::Tcp, Arc::default()).expect("good files"), own.cert.der().clone())
}

impl Encrypted {
    fn connect(&self, connect: &Connect<'_>) -> Client {
        let stream = TcpStream::connect(self.running.address).expect("listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
        stream.set_nodelay(true).expect("an option");
        let address = self.running.address.ip().into();
        let tls = ClientConnection::new(self.trust.clone(), address).expect("a client");
        let mut client = StreamOwned::new(tls, stream);
        send(&mut client, &encoded(|buf| encode::connect(buf, connect).expect("fits")));
        assert_eq!(read_packets(&mut client, 1, connect.version), ["CONNACK 00"]);
        client
    }

    fn subscriber(&self, qos: QoS) -> Client {
        let mut client = self.connect(&v5("subscriber"));
        let filter = SubscribeFilter { filter: "#", options: SubOptions { qos, ..SubOptions::default() } };
        send(
            &mut client,
            &encoded(|buf| encode::subscribe(buf, Version::V5, 1, 0, &[filter]).expect("fits")),
        );
        assert_eq!(read_packets(&mut client, 1, Version::V5), ["SUBACK 1"]);
        client
    }
}

fn v5(client_id: &str) -> Connect<'_> {
    Connect { client_id, ..Connect::new(Version::V5) }
}

fn send(client: &mut Client, bytes: &[u8]) {
    client.write_all(bytes).expect("reads");
    client.flush().expect("reads");
}

/// Reads exactly `n` packets.
fn read_packets(client: &mut Client, n: usize, version: Version) -> Vec<String> {
    let mut bytes = Vec::new();
    for _ in 0..n {
        let start = bytes.len();
        loop {
            let mut one = [0];
            client.read_exact(&mut one).expect("a packet");
            bytes.push(one[0]);
            if let Some(len) = mqtt::frame_len(&bytes[start..], u32::MAX).expect("valid") {
                let have = bytes.len();
                bytes.resize(start + len, 0);
                client.read_exact(&mut bytes[have..]).expect("the rest");
                break;
            }
        }
    }
    packets(&bytes, version)
}

#[test]
fn publishers_of_other_loops_write_in_order() {
    const PUBLISHERS: u8 = 6;
    const COUNT: usize = 40;
    const SIZE: usize = 50_000;
    let limits = Limits { outbox_max_bytes: 64 << 20, ..Limits::default() };
    let encrypted = start(limits, 3);
    encrypted.running.service.quiet.store(true, Ordering::Relaxed);
    let mut subscriber = encrypted.subscriber(QoS::AtMostOnce);
    let encrypted = &encrypted;
    std::thread::scope(|scope| {
        for p in 0..PUBLISHERS {
            scope.spawn(move || {
                let mut client = encrypted.connect(&v5(&format!("p{p}")));
                for i in 0..COUNT {
                    let mut payload = vec![p; SIZE];
                    payload[0] = i as u8;
                    send(&mut client, &publish_bytes(Version::V5, "t", &payload, QoS::AtMostOnce, 0));
                }
                send(&mut client, &[0xC0, 0]);
                assert_eq!(read_packets(&mut client, 1, Version::V5), ["PINGRESP"]);
            });
        }
    });
    // All of it waits, far more than the socket and the TLS buffers hold.
    let mut next = [0; PUBLISHERS as usize];
    let frame = publish_bytes(Version::V5, "t", &[0; SIZE], QoS::AtMostOnce, 0).len();
    let mut bytes = vec![0; frame];
    for _ in 0..COUNT * usize::from(PUBLISHERS) {
        subscriber.read_exact(&mut bytes).expect("a message");
        let payload = &bytes[frame - SIZE..];
        let publisher = usize::from(payload[1]);
        assert_eq!(payload[0], next[publisher], "in order, none lost, none twice");
        assert!(payload[1..].iter().all(|byte| *byte == payload[1]));
        next[publisher] += 1;
    }
    assert_eq!(next, [COUNT as u8; PUBLISHERS as usize]);
}

#[test]
fn any_thread_can_send_the_last_packet_and_close_notify() {
    let encrypted = start(Limits::default(), 2);
    let idle: Vec<Client> = (0..4).map(|i| encrypted.connect(&v5(&format!("c{i}")))).collect();
    let assert_last = |mut client: Client, packet: &str| {
        let mut last = Vec::new();
        // An end without close_notify would be an error.
        client.read_to_end(&mut last).expect("a clean end");
        assert_eq!(packets(&last, Version::V5), [packet]);
    };
    let client = encrypted.connect(&v5("from here"));
    let conn = encrypted.running.service.conn();
    // Not on a thread of the loops.
    conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
    assert_last(client, "DISCONNECT 8e");

    std::thread::scope(|scope| {
        scope.spawn(|| encrypted.running.server.drain(Duration::from_secs(5)));
        for client in idle {
            assert_last(client, "DISCONNECT 8b");
        }
    });
    assert_eq!(encrypted.running.context.counters.get(Metric::Sockets), 0);
}

#[test]
fn counters_return_to_zero_after_broken_handshakes() {
    let encrypted = start(Limits::default(), 1);
    for bytes in [&b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0"[..], &[0x16, 3, 1, 0, 5, 9, 0, 0, 1, 0]] {
        let mut stream = TcpStream::connect(encrypted.running.address).expect("listens");
        stream.write_all(bytes).expect("reads");
        let mut alert = Vec::new();
        stream.read_to_end(&mut alert).expect("a clean end");
        assert_eq!((alert[0], alert.len()), (0x15, 7), "{alert:x?}");
    }
    let counters = &encrypted.running.context.counters;
    encrypted.running.until("all are gone", |_| counters.get(Metric::Sockets) == 0);
    assert_eq!((counters.get(Metric::Handshakes), counters.get(Metric::TlsFailures)), (0, 2));
}

#[test]
fn close_notify_waits_for_the_packets_before_it() {
    const COUNT: usize = 5_000;
    let encrypted = start(Limits::default(), 1);
    encrypted.running.service.quiet.store(true, Ordering::Relaxed);
    let mut client = encrypted.connect(&v5("flood"));
    let mut flood = publish_bytes(Version::V5, "t", b"x", QoS::AtMostOnce, 0).repeat(COUNT);
    flood.extend([0xC0, 0]);
    // Only close_notify marks the end: the socket stays open.
    send(&mut client, &flood);
    client.conn.send_close_notify();
    client.flush().expect("reads");
    let mut rest = Vec::new();
    client.read_to_end(&mut rest).expect("a clean end");
    assert_eq!(packets(&rest, Version::V5), ["PINGRESP"]);
    assert_eq!(encrypted.running.service.published.load(Ordering::Relaxed), COUNT);
}

#[test]
fn clients_that_never_begin_a_handshake_keep_nobody_out() {
    let encrypted = start(Limits { handshakes_max: 8, ..Limits::default() }, 1);
    let dial = || TcpStream::connect(encrypted.running.address).expect("listens");
    let mut silent: Vec<TcpStream> = (0..8).map(|_| dial()).collect();
    let counters = &encrypted.running.context.counters;
    encrypted.running.until("all are half-open", |_| counters.get(Metric::Handshakes) == 8);
    let mut client = encrypted.connect(&v5("c"));
    let mut rest = Vec::new();
    silent[0].read_to_end(&mut rest).expect("a clean end");
    assert_eq!(counters.get(Metric::SocketsRefused), 1);
    send(&mut client, &[0xC0, 0]);
    assert_eq!(read_packets(&mut client, 1, Version::V5), ["PINGRESP"]);
}

/// CPU time of the first loop's thread, ticks of 10 ms.
fn cpu_ticks() -> u64 {
    let tasks = std::fs::read_dir("/proc/self/task").expect("on Linux").flatten();
    let stats = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("stat")).ok());
    let of_loop = stats.filter(|stat| stat.contains("(mqtt-0)"));
    of_loop
        .filter_map(|stat| {
            let (_, rest) = stat.rsplit_once(") ")?;
            Some(rest.split(' ').skip(11).take(2).filter_map(|n| n.parse::<u64>().ok()).sum::<u64>())
        })
        .sum()
}

#[test]
fn a_client_that_does_not_close_costs_no_cpu_time() {
    let limits = Limits { connect_timeout_ms: 100, linger_ms: 2_000, ..Limits::default() };
    let encrypted = start(limits, 1);
    // It sends nothing, and does not close either.
    let silent = TcpStream::connect(encrypted.running.address).expect("listens");
    let counters = &encrypted.running.context.counters;
    encrypted.running.until("its time is over", |_| counters.get(Metric::ConnectTimeouts) == 1);
    let before = cpu_ticks();
    encrypted.running.until("it was cut off", |_| counters.get(Metric::Sockets) == 0);
    let used = cpu_ticks() - before;
    assert!(used < 20, "{} ms of CPU time while the socket lingered", 10 * used);
    drop(silent);
}

/// The most bytes that encryption adds to a record, with the cipher suites that are offered.
const EXPANSION: usize = 24;

/// rustls' own ClientHello with one more extension: the largest record, by the codes of RFC 6066.
fn hello(encrypted: &Encrypted, asks_for: Option<u8>) -> Vec<u8> {
    let address = encrypted.running.address.ip().into();
    let mut tls = ClientConnection::new(encrypted.trust.clone(), address).expect("a client");
    let mut bytes = Vec::new();
    tls.write_tls(&mut bytes).expect("a Vec takes everything");
    let Some(code) = asks_for else { return bytes };
    let number = |bytes: &[u8], at| usize::from(u16::from_be_bytes([bytes[at], bytes[at + 1]]));
    // After the headers, version and random: session id, cipher suites, compression methods.
    let mut extensions = 5 + 4 + 34;
    extensions += 1 + usize::from(bytes[extensions]);
    extensions += 2 + number(&bytes, extensions);
    extensions += 1 + usize::from(bytes[extensions]);
    let extension = [0, 1, 0, 1, code];
    bytes.extend(extension);
    // The lengths of the record, of the message, and of all extensions.
    for at in [3, 7, extensions] {
        let longer = (number(&bytes, at) + extension.len()) as u16;
        bytes[at..at + 2].copy_from_slice(&longer.to_be_bytes());
    }
    bytes
}

#[test]
fn small_devices_get_records_as_small_as_they_ask_for() {
    let encrypted = start(Limits::default(), 1);
    for (asks_for, most) in [(None, 16_384), (Some(1), 512), (Some(2), 1024), (Some(3), 2048)] {
        let mut stream = TcpStream::connect(encrypted.running.address).expect("listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
        for part in hello(&encrypted, asks_for).chunks(200) {
            stream.write_all(part).expect("reads");
        }
        // The server's part of the handshake is longer than its certificate.
        let mut answer = vec![0; 3_000];
        stream.read_exact(&mut answer).expect("the server's handshake");
        let longest = longest_record(&answer);
        assert!(longest <= most + EXPANSION, "{longest} bytes for {asks_for:?}");
        assert!(longest > most / 2 || most > 4_096, "{longest} bytes for {asks_for:?}: smaller than need be");
        assert!(asks_for.is_some() || longest > 2_048, "{longest}");
    }
}

/// The longest record that a client receives when a message of 10,000 bytes comes back to it.
fn longest_record_of_an_echo(encrypted: &Encrypted) -> usize {
    let stream = TcpStream::connect(encrypted.running.address).expect("listens");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
    let address = encrypted.running.address.ip().into();
    let tls = ClientConnection::new(encrypted.trust.clone(), address).expect("a client");
    let mut client = StreamOwned::new(tls, Measured { stream, received: Vec::new() });
    let subscribe = SubscribeFilter { filter: "#", options: SubOptions::default() };
    let mut said = encoded(|buf| encode::connect(buf, &v5("c")).expect("fits"));
    said.extend(encoded(|buf| encode::subscribe(buf, Version::V5, 1, 0, &[subscribe]).expect("fits")));
    said.extend(publish_bytes(Version::V5, "t", &[7; 10_000], QoS::AtMostOnce, 0));
    client.write_all(&said).expect("reads");
    client.flush().expect("reads");
    let mut answers = [0; 10_000];
    client.read_exact(&mut answers).expect("the message comes back");
    longest_record(&client.sock.received)
}

#[test]
fn a_listener_may_send_small_records_to_all_clients() {
    let longest = longest_record_of_an_echo(&start_with_records_of(1024, Limits::default(), 1));
    assert!((1024..=1024 + EXPANSION).contains(&longest), "{longest}");
}

#[test]
fn little_is_encrypted_ahead_of_the_socket_without_spare_memory() {
    for (used_bytes, record_bytes) in [(0, 10_000), (64 << 20, 4096)] {
        let encrypted = start(Limits::default(), 1);
        encrypted.running.context.memory.set_limit(1 << 30);
        encrypted.running.context.memory.set(accounting::Category::Replays, used_bytes);
        let longest = longest_record_of_an_echo(&encrypted);
        assert!((record_bytes..record_bytes + 100).contains(&longest), "{longest}");
    }
}

#[test]
fn the_group_that_the_client_prefers_is_used_without_a_retry_and_resumes() {
    use aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    use rustls::HandshakeKind::{Full, Resumed};

    let dir = tempfile::tempdir().expect("a directory");
    let (acceptor, certificate) = acceptor(dir.path(), RECORD_BYTES);
    let mut roots = RootCertStore::empty();
    roots.add(certificate).expect("a root");
    let trusting = |kx_groups: &[_], version| {
        let provider =
            rustls::crypto::CryptoProvider { kx_groups: kx_groups.to_vec(), ..aws_lc_rs::default_provider() };
        let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&[version]);
        Arc::new(builder.expect("a version").with_root_certificates(roots.clone()).with_no_client_auth())
    };
    let running = start_with(Kind::Tcp, Limits::default(), 1, Some(acceptor));
    let mut server = Encrypted { running, trust: trusting(&[X25519], &rustls::version::TLS13) };
    for (groups, version) in [
        (&[X25519, SECP256R1, SECP384R1][..], &rustls::version::TLS13),
        (&[X25519, SECP256R1, SECP384R1], &rustls::version::TLS12),
        (&[SECP256R1, SECP384R1, X25519], &rustls::version::TLS13),
        (&[X25519, X25519MLKEM768], &rustls::version::TLS13),
        (&[X25519MLKEM768, X25519, SECP384R1], &rustls::version::TLS13),
        (&[SECP384R1, X25519], &rustls::version::TLS13),
        (&[SECP384R1], &rustls::version::TLS12),
    ] {
        server.trust = trusting(groups, version);
        let tls = server.connect(&v5("first")).conn;
        let group = tls.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!((group, tls.handshake_kind()), (Some(groups[0].name()), Some(Full)), "{groups:?}");
        assert_eq!(server.connect(&v5("again")).conn.handshake_kind(), Some(Resumed), "{groups:?}");
    }
}
