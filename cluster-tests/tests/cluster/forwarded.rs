//! WebSocket clients behind an HTTP proxy: the address in `X-Forwarded-For` or `Forwarded`, and where it is used.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use cluster_tests::cluster::{Cluster, PortBlock};
use cluster_tests::login::{BAD_PASSWORD, NOT_AUTHORIZED, RATE_EXCEEDED};
use cluster_tests::mqtt::{Client, Options, Packet, Transport, connect};
use cluster_tests::servers::Nginx;
use cluster_tests::tls::{self, trusting};
use cluster_tests::wait::eventually;
use cluster_tests::websocket::{Frame, RawSocket};
use cluster_tests::{fresh, http, proxy};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(20);
const PROXY: Ipv4Addr = Ipv4Addr::LOCALHOST;
const ALICE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const BOB: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);

/// A section for a listener that trusts [`PROXY`] and 10.0.0.0/8.
fn listener(name: &str, bind: SocketAddr, header: &str) -> String {
    format!(
        "[listeners.{name}]\nbind = \"{bind}\"\nforwarded_header = \"{header}\"\n\
         forwarded_trusted = [\"{PROXY}\", \"10.0.0.0/8\"]\n"
    )
}

fn put(cluster: &Cluster, path: &str, body: &Value) {
    let (status, response) = http::put(cluster.api(1), path, &body.to_string()).expect("a response");
    assert_eq!(status, 200, "{response}");
}

/// The client's IP address in the API.
fn shown_ip(cluster: &Cluster, client_id: &str) -> String {
    let client = http::document(cluster.api(1), &format!("/api/v1/clients/{client_id}"));
    let address: SocketAddr = client["address"].as_str().expect("an address").parse().expect("an address");
    address.ip().to_string()
}

/// Sends the upgrade request with these header lines, and CONNECT behind it. Returns the socket and the CONNACK code,
/// or the HTTP status.
fn log_in(tcp: TcpStream, headers: &str, options: &Options) -> Result<(RawSocket, u8), u16> {
    let mut socket = RawSocket::over(tcp);
    let request = RawSocket::request(&format!("Sec-WebSocket-Protocol: mqtt\r\n{headers}"));
    socket.write([request.into_bytes(), Frame::binary(connect(options)).bytes()].concat());
    match socket.response().status {
        101 => match socket.packet() {
            Packet::ConnAck { code, .. } => Ok((socket, code)),
            other => panic!("{other:?}"),
        },
        status => Err(status),
    }
}

/// The address that the node takes for a client, or the HTTP status.
fn resolved(cluster: &Cluster, tcp: TcpStream, headers: &str) -> Result<String, u16> {
    let id = fresh("forwarded");
    let (_socket, code) = log_in(tcp, headers, &Options::v5(&id))?;
    assert_eq!(code, 0, "{headers}");
    Ok(shown_ip(cluster, &id))
}

#[test]
fn only_the_configured_header_of_a_trusted_proxy_counts() {
    const BOTH: &str = "X-Forwarded-For: 192.0.2.1\r\nForwarded: for=\"[2001:db8::2]:4001\"\r\n";
    let mut ports = PortBlock::reserve();
    let (xff, rfc, layered) = (ports.address(), ports.address(), ports.address());
    let toml = [
        "[auth]\nallow_anonymous = true\n",
        &listener("ws.xff", xff, "x-forwarded-for"),
        &listener("ws.rfc", rfc, "forwarded"),
        &listener("ws.layered", layered, "x-forwarded-for"),
        &format!("proxy_protocol = true\nproxy_trusted = [\"{PROXY}\"]\n"),
    ];
    let cluster = Cluster::start_with(1, &toml.concat());
    for (from, to, headers, expected) in [
        (PROXY, cluster.ws(1), BOTH, Ok("127.0.0.1")),
        (PROXY, xff, BOTH, Ok("192.0.2.1")),
        (PROXY, rfc, BOTH, Ok("2001:db8::2")),
        (ALICE, xff, BOTH, Ok("127.0.0.2")),
        (PROXY, xff, "Forwarded: for=192.0.2.1\r\n", Ok("127.0.0.1")),
        (
            PROXY,
            xff,
            "X-Forwarded-For: 192.0.2.1, 192.0.2.2\r\nX-Forwarded-For: 10.1.1.1\r\n",
            Ok("192.0.2.2"),
        ),
        (PROXY, xff, "X-Forwarded-For: 192.0.2.1, nonsense\r\n", Err(400)),
    ] {
        let found = resolved(&cluster, proxy::dial(from, to), headers);
        assert_eq!(found, expected.map(str::to_owned), "from {from}: {headers}");
    }
    assert_eq!(cluster.metric(1, "rookery_sockets_refused_total{reason=\"proxy_header\"}"), 1.0);

    // With the PROXY protocol, the peer is the one that its header names, not the load balancer.
    let behind_balancer = |source: &str| {
        let mut tcp = proxy::dial(PROXY, layered);
        tcp.write_all(&proxy::binary(source.parse().expect("an address"))).expect("sent");
        resolved(&cluster, tcp, BOTH)
    };
    assert_eq!(behind_balancer("10.1.1.1:4001").as_deref(), Ok("192.0.2.1"));
    assert_eq!(behind_balancer("198.51.100.1:4001").as_deref(), Ok("198.51.100.1"));

    // A ban that covers a trusted proxy does not lock out the clients behind it.
    for banned in ["127.0.0.1", "10.1.1.1"] {
        put(&cluster, &format!("/api/v1/bans/address/{banned}"), &json!({ "reason": "a test" }));
    }
    assert_eq!(resolved(&cluster, proxy::dial(PROXY, xff), BOTH).as_deref(), Ok("192.0.2.1"));
    assert_eq!(behind_balancer("10.1.1.1:4001").as_deref(), Ok("192.0.2.1"));
    assert_eq!(resolved(&cluster, proxy::dial(PROXY, xff), ""), Err(403));
}

#[test]
fn behind_nginx_rules_bans_and_login_limits_use_the_client_address() {
    let (mut ports, dir) = (PortBlock::reserve(), tempfile::tempdir().expect("a directory"));
    let upstream = ports.address();
    let directives = "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;";
    let Some(nginx) = Nginx::start(&format!("https://{upstream}"), directives) else { return };
    let front = nginx.server.address;
    tls::install(dir.path());
    let [cert, key] = [tls::CERT_FILE, tls::KEY_FILE].map(|name| dir.path().join(name));
    let toml = format!(
        "[auth]\nallow_anonymous = true\nfailed_login_delay_ms = 0\nfailed_logins_burst = 2\n\
         failed_login_forgiven_ms = 3600000\n{}cert_file = {cert:?}\nkey_file = {key:?}\n",
        listener("wss.ingress", upstream, "x-forwarded-for")
    );
    let mut cluster = Cluster::start_with(1, &toml);
    let client = |from, id: &str| {
        Client::connect_over(proxy::dial(from, front), Transport::Ws(front), &Options::v5(id), trusting())
    };

    let spoofed = "X-Forwarded-For: 192.0.2.1, 10.1.1.1\r\nForwarded: for=192.0.2.1\r\n";
    assert_eq!(resolved(&cluster, proxy::dial(ALICE, front), spoofed).as_deref(), Ok("127.0.0.2"));

    put(&cluster, "/api/v1/rules", &json!({ "rules": [format!("allow address {ALICE} publish door")] }));
    let mut alice = client(ALICE, "alice").expect("connects");
    let mut bob = client(BOB, "bob").expect("connects");
    assert_eq!(alice.publish("door", "open", 1).expect("a PUBACK"), 0x10);
    assert_eq!(bob.publish("door", "open", 1).expect("a PUBACK"), NOT_AUTHORIZED);
    let (_, events) = http::get(cluster.api(1), "/api/v1/clients/bob/events").expect("a response");
    assert!(events.contains("from 127.0.0.3:0 over wss.ingress"), "{events}");

    put(&cluster, "/api/v1/users/ann", &json!({ "password": "the right one" }));
    let guess = |from| {
        let options = Options::v5(&fresh("guess")).user("ann", &fresh("wrong"));
        log_in(proxy::dial(from, front), "", &options).expect("upgraded").1
    };
    eventually("Bob's address is throttled", TIMEOUT, || (guess(BOB) == RATE_EXCEEDED).then_some(()));
    assert_eq!(guess(ALICE), BAD_PASSWORD);

    put(&cluster, &format!("/api/v1/bans/address/{BOB}"), &json!({ "reason": "a test" }));
    bob.ending(TIMEOUT).expect("the ban closes the connection");
    alice.ping().expect("still connected");
    assert_eq!(resolved(&cluster, proxy::dial(BOB, front), spoofed), Err(403));
    eventually("the audit log names the client", TIMEOUT, || {
        let log = cluster.node(1).log();
        log.lines().any(|line| line.contains("address_refused") && line.contains("127.0.0.3")).then_some(())
    });
}
