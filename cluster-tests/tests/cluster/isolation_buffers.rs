//! Slow consumers share a bounded amount of buffer memory, and each gets its messages at its own pace.

use std::net::TcpStream;
use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{Client, Options, Prop, Transport, prop};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, login, tls};
use socket2::{Domain, Socket, Type};

const SOON: Duration = Duration::from_secs(30);
const OUTBOUND: &str = "rookery_memory_accounted_bytes{category=\"outbound\"}";
const LIMIT_BYTES: usize = 128 << 20;
const DEVICES: usize = 20;
/// Together more than the socket buffers of a connection take.
const MESSAGES: u8 = 80;
const MESSAGE_BYTES: usize = 100_000;

#[test]
fn returning_devices_that_do_not_read_stay_within_the_budget_and_get_their_backlog_later() {
    let cluster = Cluster::start_with(1, &format!("[limits]\nmax_memory_bytes = {LIMIT_BYTES}\n"));
    let connect = |options: &Options| login::connect(cluster.mqtt(1), options).expect("connects");
    let devices: Vec<_> = (0..DEVICES).map(|n| Options::v311(&format!("device-{n}")).persistent()).collect();
    for options in &devices {
        let mut device = connect(options);
        device.subscribe(&[("fleet", 1)]).expect("SUBACK");
        device.disconnect().expect("disconnects");
    }
    let mut publisher = connect(&Options::v5("publisher"));
    for n in 0..MESSAGES {
        assert_eq!(publisher.publish("fleet", vec![n; MESSAGE_BYTES], 1).expect("PUBACK"), 0);
    }

    let returned: Vec<_> = devices.iter().map(connect).collect();
    eventually("full sockets", SOON, || (cluster.metric(1, OUTBOUND) > 0.0).then_some(()));
    // The last one drains first, while all others are stalled.
    for mut device in returned.into_iter().rev() {
        for n in 0..MESSAGES {
            assert_eq!(device.recv(SOON).expect("a message").payload[0], n);
        }
        let outbound = cluster.metric(1, OUTBOUND);
        assert!(outbound <= (LIMIT_BYTES / 4) as f64, "{outbound} bytes");
    }
    eventually("the release of all buffers", SOON, || (cluster.metric(1, OUTBOUND) == 0.0).then_some(()));
}

/// Connects over a link for which the kernel buffers little, unlike the loopback interface with its large segments.
fn connect_device(transport: Transport, options: &Options) -> Client {
    let address = transport.address();
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(32 << 10).expect("a buffer size");
    socket.set_tcp_mss(1400).expect("a segment size");
    socket.connect(&address.into()).expect("connects");
    Client::connect_over(TcpStream::from(socket), transport, options, tls::trusting()).expect("CONNACK")
}

#[test]
fn stalled_devices_share_one_copy_of_an_image_and_get_all_of_it() {
    let cluster = Cluster::start_with(1, &format!("[limits]\nmax_memory_bytes = {}\n", 2 * LIMIT_BYTES));
    // 3 MiB, so a copy for each device would exceed the buffers' budget.
    let sizes = [(32 << 10, 48), (1 << 10, 256), (640 << 10, 2)];
    let sizes = sizes.into_iter().flat_map(|(bytes, count)| std::iter::repeat_n(bytes, count));
    let image: Vec<_> = sizes.enumerate().map(|(n, bytes)| vec![n as u8; bytes]).collect();
    let mut publisher = login::connect(cluster.mqtt(1), &Options::v5("publisher")).expect("connects");
    let mut devices = Vec::new();
    for transport in [
        Transport::Tcp(cluster.mqtt(1)),
        Transport::Tls(cluster.tls(1)),
        Transport::Ws(cluster.ws(1)),
        Transport::Wss(cluster.wss(1)),
    ] {
        for qos in [1, 2] {
            for options in [
                Options::v311(&fresh("device")),
                Options::v5(&fresh("device")),
                Options::v5(&fresh("device")).prop(prop::RECEIVE_MAXIMUM, Prop::U16(2)),
            ] {
                let mut device = connect_device(transport, &options);
                assert_eq!(device.subscribe(&[("ota", qos)]).expect("SUBACK"), [qos]);
                devices.push(device);
            }
        }
    }
    for chunk in &image {
        assert_eq!(publisher.publish("ota", chunk, 2).expect("PUBCOMP"), 0);
    }

    let outbound = cluster.metric(1, OUTBOUND);
    assert!(outbound < f64::from(12 << 20), "{outbound} bytes");
    for (number, mut device) in devices.into_iter().enumerate() {
        for (n, chunk) in image.iter().enumerate() {
            assert!(device.recv(SOON).expect("a chunk").payload == *chunk, "chunk {n} of device {number}");
        }
    }
}
