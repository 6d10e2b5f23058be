//! Readers that have caught up with a stream: direct delivery by the fan-out, and the handover to their tasks.

use std::ops::Range;
use std::time::Duration;

use state::{StreamCommand, StreamConfig};
use tokio::sync::watch;
use util::batch::DELEGATE_AT;

use super::*;

struct Rig {
    bench: Bench,
    publisher: Client,
    _stop: watch::Sender<bool>,
}

impl Rig {
    /// The stream `log` records `t/#`.
    async fn start() -> Self {
        let (mut bench, (stop, stopped)) = (Bench::without_network(1).await, watch::channel(false));
        let config = Arc::new(StreamConfig::new(vec!["t/#".into()]));
        bench.propose(
            A,
            Command::Stream(StreamCommand::Declare {
                name: "log".into(),
                config,
                replace: false,
                options: Default::default(),
            }),
        );
        bench.settle().await;
        bench.broker(A).spawn_tasks(|| None, &stopped);
        let publisher = bench.client(A, "publisher", 0).await;
        Self { bench, publisher, _stop: stop }
    }

    async fn reader(&mut self, connect: &Connect<'_>, filter: &str, qos: QoS) -> Client {
        let mut client = self.bench.connected(A, connect).await;
        client.subscribe(filter, qos);
        // The SUBACK, and then the notice that waits for it.
        for _ in 0..2 {
            self.quiesce().await;
            client.take();
        }
        client
    }

    /// Each payload is the offset of its message.
    async fn publish(&mut self, offsets: Range<u64>) {
        offsets.for_each(|offset| _ = self.publisher.publish("t/a", &offset.to_string(), Q1));
        self.quiesce().await;
        self.publisher.take();
    }

    /// The paused clock advances only while all tasks are idle.
    async fn quiesce(&mut self) {
        self.bench.settle().await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    fn behind_at(&self) -> Option<u64> {
        let broker = self.bench.broker(A);
        let stream = broker.state().streams().get("log").cloned().expect("a stream");
        broker.streams.local_readers(&stream)[0].behind_at
    }

    /// Acknowledges messages until no more come, and returns their offsets.
    async fn drain(&mut self, reader: &mut Client) -> Vec<u64> {
        let mut offsets = Vec::new();
        loop {
            self.quiesce().await;
            let acknowledged = acknowledge(reader);
            if acknowledged.is_empty() {
                return offsets;
            }
            offsets.extend(acknowledged);
        }
    }
}

fn clean(client_id: &str, version: Version) -> Connect<'_> {
    Connect { client_id, clean_start: true, ..Connect::new(version) }
}

fn acknowledge(reader: &mut Client) -> Vec<u64> {
    let mut offsets = Vec::new();
    for packet in reader.take() {
        let words: Vec<&str> = packet.split(' ').collect();
        let [high, low] = words[5].parse::<u16>().expect("a packet id").to_be_bytes();
        offsets.push(words[2].parse().expect("an offset"));
        reader.send(&[0x40, 2, high, low]);
    }
    reader.conn.writer().flush();
    offsets
}

#[tokio::test(start_paused = true)]
async fn readers_that_share_a_record_each_get_their_own_form() {
    let (mut rig, mut readers) = (Rig::start().await, Vec::new());
    let prefixes =
        [None, None, None, Some("$reader/log"), Some("$reader/log"), Some("$reader/log@latest"), None];
    for (version, qos) in [(Version::V5, Q0), (Version::V311, Q0), (Version::V5, Q1)] {
        for prefix in prefixes {
            let filter = prefix.map_or_else(|| "$stream/log".into(), |prefix| format!("{prefix}/#"));
            let name = format!("reader-{}", readers.len());
            readers.push((rig.reader(&clean(&name, version), &filter, qos).await, prefix, version, qos));
        }
    }
    for offset in 0..2 {
        rig.publish(offset..offset + 1).await;
        for (reader, prefix, version, qos) in &mut readers {
            let has_offset = reader.link.bytes.lock().windows(6).any(|name| name == b"offset");
            assert_eq!(has_offset, *version == Version::V5);
            let topic = prefix.map_or_else(|| "t/a".into(), |prefix| format!("{prefix}/{offset}/t/a"));
            let (packets, expected) = (reader.take(), format!("PUBLISH {topic} {offset} q{} ", *qos as u8));
            assert!(packets.len() == 1 && packets[0].starts_with(&expected), "{packets:?}, not {expected}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_writes_to_many_readers_are_left_to_their_event_loops() {
    let (mut rig, mut readers) = (Rig::start().await, Vec::new());
    for index in 0..DELEGATE_AT {
        readers.push(rig.reader(&clean(&format!("reader-{index}"), Version::V5), "$stream/log", Q0).await);
    }
    readers.iter().for_each(|reader| *reader.link.write_requests.lock() = Some(0));
    rig.publish(0..3).await;
    assert!(readers.iter().all(|reader| *reader.link.write_requests.lock() == Some(1)));
}

#[tokio::test(start_paused = true)]
async fn a_full_window_sends_a_reader_back_to_the_store_only_if_its_inbox_overflows() {
    let mut rig = Rig::start().await;
    let connect = Connect { receive_maximum: 4, ..clean("reader", Version::V5) };
    let mut reader = rig.reader(&connect, "$stream/log", Q1).await;
    rig.publish(0..20).await;
    assert_eq!(rig.behind_at(), None);
    // The window has room again, but these must not overtake the records that wait.
    let first = acknowledge(&mut reader);
    rig.publish(20..30).await;
    assert_eq!([first, rig.drain(&mut reader).await].concat(), Vec::from_iter(0..30));

    for start in (30..430).step_by(20) {
        rig.publish(start..start + 20).await;
    }
    assert_eq!(rig.drain(&mut reader).await, Vec::from_iter(30..430));
    rig.publish(430..432).await;
    assert_eq!(rig.drain(&mut reader).await, [430, 431]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_resumes_from_the_store_after_its_last_direct_delivery() {
    // Checkpoint requests keep waking a `$reader`, which must not extend its hold. Its notice takes one slot of the window.
    for (filter, delivered) in [("$stream/log", 4), ("$reader/log/#", 3)] {
        let mut rig = Rig::start().await;
        let connect = Connect { receive_maximum: 4, ..clean("reader", Version::V5) };
        let mut reader = rig.reader(&connect, filter, Q1).await;
        rig.publish(0..10).await;
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        assert_eq!(rig.behind_at(), Some(delivered), "{filter}");
        if filter.starts_with("$stream") {
            assert_eq!(rig.drain(&mut reader).await, Vec::from_iter(0..10));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_local_skips_a_live_readers_own_messages() {
    let mut rig = Rig::start().await;
    let mut reader = rig.bench.client(A, "reader", 0).await;
    let (options, mut subscribe) = (SubOptions { no_local: true, ..SubOptions::default() }, Vec::new());
    encode::subscribe(
        &mut subscribe,
        Version::V5,
        1,
        0,
        &[SubscribeFilter { filter: "$stream/log", options }],
    )
    .expect("fits");
    reader.send(&subscribe);
    rig.quiesce().await;
    reader.take();
    reader.publish("t/a", "own", Q0);
    rig.publish(1..2).await;
    assert_eq!(reader.take(), ["PUBLISH t/a 1 q0 id 0"]);
}

#[tokio::test(start_paused = true)]
async fn a_prefetched_page_follows_the_suback_with_the_latest_options() {
    let mut rig = Rig::start().await;
    rig.publish(0..1).await;
    let mut reader = rig.bench.client(A, "reader", 0).await;
    for qos in [Q1, Q0] {
        reader.subscribe("$stream/log@earliest", qos);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(reader.take(), [""; 0]);
        assert!(rig.bench.broker(A).node.memory.usage().of(accounting::Category::Replays) > 0 || qos == Q0);
    }
    rig.quiesce().await;
    let subacks = reader.take();
    rig.quiesce().await;
    assert_eq!([subacks, reader.take()].concat()[2..], ["PUBLISH t/a 0 q0 id 0"]);
}

#[tokio::test(start_paused = true)]
async fn the_pages_of_persistent_readers_are_paced() {
    const READERS: usize = 300;
    let mut rig = Rig::start().await;
    let mut readers = Vec::new();
    for n in 0..READERS {
        let connect =
            Connect { client_id: &n.to_string(), session_expiry_s: KEPT, ..Connect::new(Version::V5) };
        readers.push(rig.reader(&connect, "$stream/log", Q1).await);
    }
    rig.bench.set_apply_ms(A, 10);
    rig.publisher.publish("t/a", "0", Q1);
    let index = rig.bench.commit(A);
    rig.bench.apply(A, index);
    tokio::time::sleep(Duration::from_millis(1)).await;
    let waiting = rig.bench.waiting(A).len();
    assert!((1..READERS / 2).contains(&waiting), "{waiting}");
    for _ in 0..READERS {
        rig.quiesce().await;
    }
    assert!(readers.iter_mut().all(|reader| reader.take().len() == 1));
}
