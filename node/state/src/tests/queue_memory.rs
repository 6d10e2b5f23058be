//! What the queues of sessions keep in memory.

use super::*;
use crate::limits::SPILL_PAGE;

const IMAGE_BYTES: usize = 100_000;

/// The state as a node loads it, with the memory of its queues.
fn loaded(state: &State) -> (State, Arc<QueueMemory>) {
    let memory = Arc::<QueueMemory>::default();
    (State::read(&mut bytes(state).as_slice(), memory.clone()).expect("a snapshot"), memory)
}

#[test]
fn a_retained_message_in_many_queues_is_held_once() {
    const DEVICES: usize = 50;
    let (mut rig, memory) = (Rig::at(FEATURE_LEVEL), Arc::<QueueMemory>::default());
    rig.state = State::new(memory.clone());
    let (mut rig, image) = (rig.with_nodes(1), "x".repeat(IMAGE_BYTES));
    rig.publish(1, retained("firmware", &image, 1));
    for device in 0..DEVICES {
        rig.offline(&device.to_string(), &[sub("firmware", 1)]);
        rig.tick(10);
    }
    assert!(memory.footprint_bytes() < 2 * IMAGE_BYTES as u64, "{}", memory.footprint_bytes());
    let snapshot = bytes(&rig.state);
    assert!(snapshot.len() < 3 * IMAGE_BYTES);
    assert_eq!(Contents::read(&mut snapshot.as_slice()).expect("a snapshot").queued_messages, DEVICES as u64);

    let (restarted, after) = loaded(&rig.state);
    assert_eq!(after.footprint_bytes(), memory.footprint_bytes());
    assert!(bytes(&restarted) == snapshot);
    rig.state = restarted;
    assert_eq!(memory.footprint_bytes(), 0);
    rig.resume(1, "7");
    assert!(rig.drain("7") == [image]);
}

#[test]
fn a_stored_message_that_many_groups_read_back_is_held_once() {
    const GROUPS: usize = 50;
    let (mut rig, memory) = (Rig::at(FEATURE_LEVEL), Arc::<QueueMemory>::default());
    rig.state = State::new(memory.clone());
    let (mut rig, image) = (rig.with_nodes(1), "x".repeat(IMAGE_BYTES));
    let filter = |group: usize| format!("$share/{group}/firmware");
    rig.run(1, Command::Pressure(Pressure { memory: true, ..Pressure::default() }));
    (0..GROUPS).for_each(|group| rig.offline(&group.to_string(), &[sub(&filter(group), 1)]));
    rig.publish(1, message("firmware", &image, 1));
    assert_eq!(memory.messages(), 0);
    (0..GROUPS).for_each(|group| assert!(rig.fill(&ConsumerId::Group(filter(group).into()))));
    assert!(memory.footprint_bytes() < 2 * IMAGE_BYTES as u64, "{}", memory.footprint_bytes());
    assert_eq!(memory.saved_bytes(), (GROUPS as u64 - 1) * memory.held_bytes());
    let snapshot = bytes(&rig.state);
    assert!(snapshot.len() < 2 * IMAGE_BYTES);

    let (restarted, after) = loaded(&rig.state);
    assert_eq!(after.footprint_bytes(), memory.footprint_bytes());
    assert!(bytes(&restarted) == snapshot);
    rig.state = restarted;
    assert_eq!((memory.footprint_bytes(), memory.saved_bytes()), (0, 0));
    for client in ["7", "8"] {
        rig.resume(1, client);
        assert!(rig.drain(client) == [image.clone()]);
    }
}

const RULES: SpillRules = SpillRules {
    stalled_since_ms: u64::MAX - 1,
    copies_max: 2,
    referenced_bytes_max: u64::MAX,
    written_bytes_max: u64::MAX,
};

impl Rig {
    fn connected(&mut self, client: &str, subs: &[Subscription]) -> Incarnation {
        let (incarnation, _) = self.claim(1, persistent(client));
        self.subscribe(1, client, incarnation, subs);
        incarnation
    }

    /// Returns the number of commands.
    fn spill(&mut self, rules: SpillRules) -> usize {
        let commands = self.state.freeze_backlogs().to_spill(rules);
        commands.into_iter().map(|clients| self.run(2, Command::Spill { clients })).count()
    }
}

#[test]
fn a_spilled_queue_keeps_its_order_and_packet_ids() {
    let mut rig = Rig::new(2);
    let incarnation = rig.connected("c", &[sub("t", 2)]);
    (0..2_000).for_each(|n| _ = rig.publish(1, message("t", &n.to_string(), 2)));
    rig.progress(1, "c", incarnation, &[(0, DeliveryStep::Received)]);
    rig.release(1, "c", incarnation, WillFate::Discard);
    rig.publish_all("t", 2_000..2_010);
    rig.claim(2, persistent("c"));
    let before = rig.deliveries("c");

    rig.twin = Some(loaded(&rig.state).0);
    assert_eq!(rig.spill(RULES), 1);
    rig.collect();
    let (restarted, memory) = loaded(&rig.state);
    assert_eq!((memory.held_bytes(), memory.references()), (0, 2_000));
    rig.state = restarted;
    let key = |item: &QueuedDelivery| (item.seq, item.qos, item.dup, item.received, text(&item.message));
    assert!(rig.deliveries("c").iter().map(key).eq(before.iter().map(key)));
    assert_eq!(rig.drain("c"), (0..2_010).map(|n| n.to_string()).collect::<Vec<_>>());
    rig.collect();
    assert!(rig.records.by_address.is_empty());
}

#[test]
fn only_what_is_stalled_and_frees_memory_is_spilled() {
    let mut rig = Rig::new(2);
    for n in 0..3 {
        rig.connected(&format!("crowd-{n}"), &[sub("all", 1)]);
    }
    for client in ["pair-0", "pair-1"] {
        rig.connected(client, &[sub("pair", 1)]);
    }
    rig.connected("member", &[sub("$share/g/jobs", 1)]);
    rig.connected("fast", &[sub("fast", 1)]);
    for topic in ["all", "pair", "jobs"] {
        rig.publish(1, message(topic, "x", 1));
    }
    rig.tick(1_000);
    rig.publish(1, message("fast", "x", 1));

    let rules = SpillRules { stalled_since_ms: 500, ..RULES };
    assert_eq!(rig.spill(SpillRules { referenced_bytes_max: 1, ..rules }), 0);
    assert_eq!(rig.spill(SpillRules { written_bytes_max: 1, ..rules }), 0);
    assert_eq!(rig.spill(rules), 1);
    let stored: Vec<_> = rig.records.by_address.values().map(|record| record.message.topic()).collect();
    assert_eq!(stored, ["pair"]);
    assert_eq!((rig.drain("pair-0").len(), rig.drain("pair-1").len()), (1, 1));
}

#[test]
fn one_spill_writes_a_bounded_number_of_bytes() {
    let mut rig = Rig::new(2);
    rig.connected("c", &[sub("t", 1)]);
    let payload = "x".repeat(SPILL_PAGE.bytes as usize / 2);
    (0..3).for_each(|_| _ = rig.publish(1, message("t", &payload, 1)));
    for stored in [2, 3] {
        rig.spill(RULES);
        assert_eq!(rig.records.by_address.len(), stored);
    }
}
