//! Accept rates, connection limits, and pauses in accepting.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mqtt::Version;
use session::overload::{Level, Rate};
use session::{Limits, Metric};
use util::env;

use super::over_tcp::{connect, dial, read_end, read_packets, v5, v311, write_connect};
use super::{Running, start};
use crate::{Bound, Kind, ListenerLimits, ListenerOptions, ProxySources};

/// Waiting clients, with their CONNECT on its way.
fn crowd(running: &Running, count: usize) -> Vec<TcpStream> {
    (0..count)
        .map(|i| {
            let mut stream = dial(running);
            write_connect(&mut stream, &v311(&format!("c{i}")));
            stream
        })
        .collect()
}

fn sharing(share: ListenerLimits) -> ListenerOptions {
    ListenerOptions { share: Arc::new(share), ..ListenerOptions::new(Kind::Tcp) }
}

/// Opens another listener.
fn also_listen(running: &Running, options: ListenerOptions) -> SocketAddr {
    let bound = Bound::new("127.0.0.1:0".parse().expect("an address"), options, "listeners.tcp.bind", 1);
    let bound = bound.expect("a free port");
    let address = bound.address();
    running.server.open(bound).expect("listens");
    address
}

#[test]
fn connections_beyond_the_rate_wait_and_none_is_lost() {
    // Two at once, and then 40 a second, shared by both loops.
    let limits = Limits { accept_rate: Rate::new(40, 50), ..Limits::default() };
    let running = start(Kind::Tcp, limits, 2);
    for mut stream in crowd(&running, 22) {
        assert_eq!(read_packets(&mut stream, 1, Version::V311), ["CONNACK 00"]);
    }
    assert_eq!(running.context.counters.get(Metric::SocketsRefused), 0);
}

/// The configured rate would take minutes for these clients.
fn adaptive() -> Limits {
    Limits { accept_rate: Rate::new(1, 1), accepts_adaptively: true, ..Limits::default() }
}

#[test]
fn adaptive_admission_exceeds_the_rate_while_the_node_keeps_up() {
    let running = start(Kind::Tcp, adaptive(), 1);
    // Together more than may be pending, so none of these may stay counted.
    for batch in 0..2 {
        running.service.hold_connect.store(true, Ordering::Relaxed);
        let abandoned = crowd(&running, 200);
        running.until("they are accepted", |r| {
            r.context.counters.get(Metric::SocketsAccepted) == 400 * batch + 200
        });
        drop(abandoned);
        running.until("they are gone", |r| r.context.counters.get(Metric::Sockets) == 0);
        running.service.hold_connect.store(false, Ordering::Relaxed);
        for mut stream in crowd(&running, 200) {
            assert_eq!(read_packets(&mut stream, 1, Version::V311), ["CONNACK 00"]);
        }
    }
}

#[test]
fn adaptive_admission_falls_back_to_the_rate_when_the_node_does_not_keep_up() {
    for (cause, limits, level, admitted) in [
        ("pending CONNECTs", adaptive(), Level::Normal, 256),
        ("half-open sockets", Limits { handshakes_max: 200, ..adaptive() }, Level::Normal, 100),
        (
            "few vacant sockets",
            Limits { connections_max: 190, surplus_max: 10, ..adaptive() },
            Level::Normal,
            100,
        ),
        ("overload", adaptive(), Level::ALL[1], 1),
    ] {
        let running = start(Kind::Tcp, limits, 1);
        running.service.hold_connect.store(true, Ordering::Relaxed);
        running.context.pressure.set_level(level);
        running.server.set_accepting(false);
        let _waiting = crowd(&running, 500);
        running.server.set_accepting(true);
        let accepted = |r: &Running| r.context.counters.get(Metric::SocketsAccepted);
        running.until(cause, |r| accepted(r) >= admitted);
        let throttled_at = accepted(&running);
        running.until("the rate admits another", |r| accepted(r) > throttled_at);
        assert!(accepted(&running) < admitted + 100, "{cause}: {}", accepted(&running));
        running.until("the pause is counted", |r| r.context.counters.get(Metric::AcceptsThrottled) > 0);
    }
}

#[test]
fn a_listener_has_a_limit_of_its_own() {
    let running = start(Kind::Tcp, Limits::default(), 1);
    let address = also_listen(&running, sharing(ListenerLimits::new(Some(2), None)));
    let narrow = |id: &str| {
        let mut stream = TcpStream::connect(address).expect("listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
        write_connect(&mut stream, &v5(id));
        let said = read_packets(&mut stream, 1, Version::V5).remove(0);
        (stream, said)
    };
    let (first, said) = narrow("a");
    assert_eq!(said, "CONNACK 00");
    let (_second, said) = narrow("b");
    assert_eq!(said, "CONNACK 00");
    let (mut third, said) = narrow("c");
    assert_eq!(said, "CONNACK 97");
    assert_eq!(read_end(&mut third), b"");
    // The other listener is not affected.
    connect(&running, &v5("d"));
    drop(first);
    running.until("the first has left", |r| r.context.counters.get(Metric::Connections) <= 2);
    let deadline = env::now() + Duration::from_secs(10);
    while narrow("e").1 != "CONNACK 00" {
        assert!(env::now() < deadline, "the place of the first is still taken");
    }
}

#[test]
fn refused_connections_do_not_use_up_the_rate() {
    let limits = Limits { accept_rate: Rate::new(2, 500), ..Limits::default() };
    let running = start(Kind::Tcp, limits, 1);
    let proxies = Some(ProxySources(vec!["10.0.0.0/8".parse().expect("a network")]));
    let closed = also_listen(&running, ListenerOptions { proxies, ..ListenerOptions::new(Kind::Tcp) });
    // If each of them counted, the last would wait far longer than its read timeout.
    let mut refused: Vec<_> = (0..100).map(|_| TcpStream::connect(closed).expect("listens")).collect();
    for stream in refused.iter_mut().rev() {
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
        assert_eq!(read_end(stream), b"");
    }
    connect(&running, &v311("welcome"));
}

#[test]
fn a_listener_that_has_used_up_its_rate_accepts_nothing_and_does_not_hold_up_others() {
    const HOUR_NS: u64 = 3_600 * 1_000_000_000;
    let running = start(Kind::Tcp, Limits::default(), 1);
    let share = ListenerLimits::new(None, Rate::new(1, 1));
    // Taking a token in the future leaves the bucket empty until then.
    share.take(HOUR_NS).expect("a full bucket");
    let address = also_listen(&running, sharing(share));
    let _waiting: Vec<_> = (0..30).map(|_| TcpStream::connect(address).expect("listens")).collect();
    let _connected: Vec<_> = (0..20).map(|i| connect(&running, &v5(&format!("c{i}")))).collect();
    assert_eq!(running.context.counters.get(Metric::Sockets), 20);
}

#[test]
fn clients_beyond_the_limit_are_refused_and_sockets_beyond_that_are_closed() {
    let limits = Limits { connections_max: 2, surplus_max: 1, ..Limits::default() };
    let running = start(Kind::Tcp, limits, 1);
    let first = connect(&running, &v5("a"));
    let _second = connect(&running, &v5("b"));
    let mut third = dial(&running);
    write_connect(&mut third, &v5("c"));
    assert_eq!(read_packets(&mut third, 1, Version::V5), ["CONNACK 97"]);
    assert_eq!(read_end(&mut third), b"");
    drop(third);
    running.until("the third is gone", |r| r.context.counters.get(Metric::Sockets) == 2);
    // A silent socket takes the last place, and makes room for the next.
    let mut silent = dial(&running);
    running.until("it is there", |r| r.context.counters.get(Metric::Sockets) == 3);
    let mut fourth = dial(&running);
    write_connect(&mut fourth, &v311("d"));
    assert_eq!(read_packets(&mut fourth, 1, Version::V311), ["CONNACK 88"]);
    assert_eq!(read_end(&mut silent), b"");
    drop(first);
    running.until("there is room", |r| r.context.counters.get(Metric::Connections) == 1);
    connect(&running, &v5("e"));
}

#[test]
fn during_a_pause_clients_are_served_and_new_ones_wait() {
    let running = start(Kind::Tcp, Limits::default(), 2);
    let mut early = connect(&running, &v311("early"));
    running.context.pressure.set_level(Level::Pause);
    let mut late = crowd(&running, 5);
    for _ in 0..20 {
        std::io::Write::write_all(&mut early, &[0xC0, 0]).expect("reads");
        assert_eq!(read_packets(&mut early, 1, Version::V311), ["PINGRESP"]);
    }
    late[0].set_read_timeout(Some(Duration::from_millis(150))).expect("a time-out");
    late[0].read_exact(&mut [0]).expect_err("nobody answers");
    late[0].set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
    assert_eq!(running.context.counters.get(Metric::Sockets), 1);
    running.context.pressure.set_level(Level::Shrink);
    for mut stream in late {
        assert_eq!(read_packets(&mut stream, 1, Version::V311), ["CONNACK 00"]);
    }
}
