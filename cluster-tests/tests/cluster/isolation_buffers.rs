//! Slow consumers share a bounded amount of buffer memory, and each gets its messages at its own pace.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::login;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;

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
