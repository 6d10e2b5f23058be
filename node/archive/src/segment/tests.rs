use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::*;
use crate::envelope::Envelope;
use crate::store::{Listing, Store};
use crate::{ClockReading, Damage, MemoryStore, Verifier};

const TOKEN: u64 = u64::MAX;
const START_MS: u64 = 1_800_000_000_000;
const ENTRY: &[u8] = &[7; 100];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Requests {
    writes: usize,
    reads: usize,
    listings: usize,
}

#[derive(Default)]
struct CountingStore {
    objects: MemoryStore,
    requests: Mutex<Requests>,
    unavailable: Mutex<Option<String>>,
}

#[async_trait]
impl Store for CountingStore {
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        self.requests.lock().writes += 1;
        self.objects.create(name, bytes).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.requests.lock().reads += 1;
        if self.unavailable.lock().as_deref() == Some(name) {
            return Err(Error::Unavailable(name.to_owned()));
        }
        self.objects.get(name).await
    }

    async fn list(&self, folder: &str) -> Result<Listing> {
        self.requests.lock().listings += 1;
        self.objects.list(folder).await
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        self.objects.delete(names).await
    }
}

/// Writes one segment per second, in the same steps as the server.
struct Leader {
    store: Arc<CountingStore>,
    archive: Archive,
    appender: Appender,
    head: Head,
    clocks: ClockReading,
}

impl Leader {
    async fn with_bases(count: usize, writer: u64, envelope: Envelope) -> Self {
        let store = Arc::new(CountingStore::default());
        let mut leader = Self {
            archive: Archive { store: store.clone(), envelope },
            store,
            appender: Appender::default(),
            head: Head { owner: "0".repeat(32), writer, chain: 1, ..Head::default() },
            clocks: ClockReading { run: (1, 1), date_ms: START_MS, offset_ms: 0 },
        };
        leader.append(1).await;
        for _ in 0..count {
            leader.add_base().await;
        }
        leader
    }

    async fn append_with(&mut self, change: impl FnOnce(&mut Head)) {
        self.clocks.date_ms += 1_000;
        // The two clocks are never read at the same instant.
        self.clocks.offset_ms ^= 1;
        self.head.number += 1;
        self.head.last_entry = Some((self.head.number, u32::MAX));
        self.head.observe(&self.clocks);
        self.head.until_ms = self.clocks.date_ms;
        self.head.extend_current_base();
        change(&mut self.head);
        assert!(self.appender.append(&self.archive, &mut self.head, vec![ENTRY.into()]).await.unwrap());
    }

    async fn append(&mut self, count: u64) {
        for _ in 0..count {
            self.append_with(|_| {}).await;
        }
    }

    async fn add_base(&mut self) {
        let mut base = self.head.new_base(self.head.number, self.head.number, self.head.until_ms);
        base.bytes = self.archive.write_part(&base, 0, b"state".into()).await.unwrap();
        base.parts = 1;
        self.append_with(|head| head.add_base(&base)).await;
    }

    async fn take_over_as_new_leader(&mut self) {
        self.head = self.archive.tip().await.unwrap().head;
        self.appender = Appender::default();
        self.clocks.run.1 += 1;
    }

    async fn assert_tip_is_head(&self) {
        assert_eq!(self.archive.tip().await.unwrap().head, self.head);
    }

    async fn checkpoints(&self) -> [u64; 2] {
        match self.archive.segment(self.head.number).await.unwrap().catalog {
            Catalog::InCheckpoints(numbers) => numbers,
            Catalog::Inline(_) => panic!("segment {} is a checkpoint", self.head.number),
        }
    }

    fn stored_bytes(&self) -> u64 {
        self.store.objects.0.lock().values().map(|object| object.len() as u64).sum()
    }

    fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.store.requests.lock())
    }

    fn remove(&self, number: u64) -> Bytes {
        self.store.objects.0.lock().remove(&segment_name(number)).unwrap()
    }
}

#[tokio::test]
async fn the_cost_of_a_segment_and_of_the_tip_does_not_grow_with_the_catalog() {
    const SEGMENTS: u64 = 2 * CHECKPOINT_INTERVAL_SEGMENTS;
    for bases in [1, 64] {
        let mut leader = Leader::with_bases(bases, TOKEN, Envelope::default()).await;
        let before = leader.stored_bytes();
        leader.take_requests();
        leader.append(SEGMENTS).await;
        let overhead_bytes = (leader.stored_bytes() - before) / SEGMENTS - ENTRY.len() as u64;
        assert!(overhead_bytes < 350, "{overhead_bytes} bytes per segment with {bases} bases");
        assert_eq!(leader.take_requests(), Requests { writes: SEGMENTS as usize, reads: 0, listings: 0 });

        leader.assert_tip_is_head().await;
        assert_eq!(leader.take_requests(), Requests { writes: 0, reads: 2, listings: 2 });
        assert!(leader.head.number - leader.checkpoints().await[0] < CHECKPOINT_INTERVAL_SEGMENTS);
    }
}

#[tokio::test]
async fn the_reported_size_equals_the_stored_bytes_across_leaders_and_retention() {
    for envelope in [Envelope::default(), Envelope::encrypting(&[1; 32])] {
        let mut leader = Leader::with_bases(1, TOKEN, envelope).await;
        for segments in 0..6 {
            leader.append(segments).await;
            leader.take_over_as_new_leader().await;
            leader.add_base().await;
            let cutoff_ms = leader.head.until_ms - 10_000;
            leader.append_with(|head| head.expire(cutoff_ms)).await;
            leader.archive.prune(&leader.head).await.unwrap();
            assert_eq!(leader.head.bytes(), leader.stored_bytes());
        }
        assert!(leader.head.bases.len() < 7, "no base has expired");
    }
}

#[tokio::test]
async fn the_tip_equals_the_writers_head_after_any_change() {
    let changes: [fn(&mut Head); 8] = [
        |head| head.expire(START_MS + 3_500),
        |head| head.writer -= 1,
        |head| head.reset_ms += 1,
        |head| head.foreign.push(1..=2),
        // A leader without a lease does not advance the date.
        |head| head.until_ms -= 1_000,
        |head| head.note_damage(&Damage { base: head.bases[0].id, intact: None, what: "lost".into() }, 1),
        |head| head.chain = head.number,
        |head| head.is_final = true,
    ];
    let mut leader = Leader::with_bases(4, TOKEN, Envelope::encrypting(&[1; 32])).await;
    for change in changes {
        for step_ms in [0, 60_000, -1_500, -60_000] {
            leader.clocks.date_ms = leader.clocks.date_ms.saturating_add_signed(step_ms);
            leader.clocks.offset_ms += step_ms;
            for _ in 0..4 {
                leader.append(1).await;
                leader.assert_tip_is_head().await;
                let number = leader.head.number;
                let own = leader.archive.segment(number).await.unwrap().timeline();
                assert_eq!(own.correction_ms(number), leader.head.timeline.correction_ms(number));
                assert_eq!(own.is_discontinuous_at(number), leader.head.timeline.is_discontinuous_at(number));
            }
        }
        leader.checkpoints().await;
        leader.append_with(change).await;
        leader.assert_tip_is_head().await;
    }
}

#[tokio::test]
async fn the_loss_of_any_older_segment_leaves_the_catalog_intact() {
    let mut leader = Leader::with_bases(3, TOKEN, Envelope::default()).await;
    for _ in 0..4 {
        leader.append(1).await;
        for number in 1..leader.head.number {
            let object = leader.remove(number);
            leader.assert_tip_is_head().await;
            leader.store.objects.0.lock().insert(segment_name(number), Bytes::new());
            leader.assert_tip_is_head().await;
            leader.store.objects.0.lock().insert(segment_name(number), object);
        }
    }
}

#[tokio::test]
async fn the_loss_of_both_checkpoints_falls_back_to_the_previous_catalog() {
    let mut leader = Leader::with_bases(2, TOKEN, Envelope::default()).await;
    leader.append(5).await;
    let previous = leader.head.clone();
    leader.add_base().await;
    leader.append(100).await;
    for number in leader.checkpoints().await {
        leader.remove(number);
    }
    leader.take_requests();
    let tip = leader.archive.tip().await.unwrap();
    assert_eq!(tip.number, leader.head.number);
    assert_eq!(tip.head, previous);
    assert_eq!(leader.take_requests().reads, 5);
}

#[tokio::test]
async fn an_unavailable_checkpoint_is_not_taken_for_damage() {
    let mut leader = Leader::with_bases(1, TOKEN, Envelope::default()).await;
    leader.append(5).await;
    let [newest, _] = leader.checkpoints().await;
    *leader.store.unavailable.lock() = Some(segment_name(newest));
    assert!(matches!(leader.archive.tip().await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn a_delta_ignores_the_checkpoints_of_another_writer() {
    let mut leader = Leader::with_bases(1, TOKEN, Envelope::default()).await;
    leader.append(5).await;
    let mut other = Leader::with_bases(1, TOKEN - 1, Envelope::default()).await;
    other.append(1).await;
    leader.store.objects.0.lock().extend(other.store.objects.0.lock().clone());
    let tip = leader.archive.tip().await.unwrap();
    assert!(tip.head.number < tip.number, "{tip:?}");
}

#[tokio::test]
async fn retention_spares_the_checkpoints_of_the_newest_segment() {
    let mut leader = Leader::with_bases(3, TOKEN, Envelope::default()).await;
    leader.append(5).await;
    // The server deletes expired objects before a segment records that.
    let mut expired = leader.head.clone();
    expired.expire(u64::MAX);
    leader.archive.prune(&expired).await.unwrap();
    for number in leader.checkpoints().await {
        leader.archive.segment(number).await.unwrap();
    }
    assert!(Verifier::new(&leader.archive, 0, 0).pass(&expired, 0).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_takeover_after_a_delta_keeps_the_catalog_and_fences_the_writer() {
    let mut leader = Leader::with_bases(3, TOKEN, Envelope::default()).await;
    leader.append(5).await;
    leader.archive.take_over("new").await.unwrap();
    assert_eq!(leader.archive.tip().await.unwrap().head.bases, leader.head.bases);
    leader.head.number += 1;
    assert!(!leader.appender.append(&leader.archive, &mut leader.head, Vec::new()).await.unwrap());
}

#[tokio::test]
async fn a_leader_without_a_token_writes_only_checkpoints() {
    let mut leader = Leader::with_bases(1, 0, Envelope::default()).await;
    leader.append(5).await;
    for number in 1..=leader.head.number {
        assert!(matches!(leader.archive.segment(number).await.unwrap().catalog, Catalog::Inline(_)));
    }
    leader.head.writer = TOKEN;
    leader.append(3).await;
    assert_eq!(leader.checkpoints().await, [leader.head.number - 1, leader.head.number - 2]);
    leader.assert_tip_is_head().await;
}
