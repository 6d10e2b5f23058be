//! What the queues of sessions keep in memory.

use super::*;

const IMAGE_BYTES: usize = 100_000;

/// The state as a node loads it, with the memory of its queues.
fn loaded(state: &State) -> (State, Arc<QueueMemory>) {
    let memory = Arc::<QueueMemory>::default();
    (State::read(&mut bytes(state).as_slice(), memory.clone()).expect("a snapshot"), memory)
}

#[test]
fn a_retained_message_in_many_queues_is_held_once() {
    const DEVICES: usize = 50;
    for level in [release::V0_2, FEATURE_LEVEL] {
        let (mut rig, memory) = (Rig::at(level), Arc::<QueueMemory>::default());
        rig.state = State::new(memory.clone());
        let (mut rig, image) = (rig.with_nodes(1), "x".repeat(IMAGE_BYTES));
        rig.publish(1, retained("firmware", &image, 1));
        for device in 0..DEVICES {
            rig.offline(&device.to_string(), &[sub("firmware", 1)]);
            rig.tick(10);
        }
        assert!(memory.footprint_bytes() < 2 * IMAGE_BYTES as u64, "{}", memory.footprint_bytes());
        let snapshot = bytes(&rig.state);
        assert_eq!(snapshot.len() < 3 * IMAGE_BYTES, level == FEATURE_LEVEL);
        assert_eq!(
            Contents::read(&mut snapshot.as_slice()).expect("a snapshot").queued_messages,
            DEVICES as u64
        );

        let (restarted, after) = loaded(&rig.state);
        assert_eq!(after.footprint_bytes(), memory.footprint_bytes());
        assert!(bytes(&restarted) == snapshot);
        rig.state = restarted;
        assert_eq!(memory.footprint_bytes(), 0);
        rig.resume(1, "7");
        assert!(rig.drain("7") == [image]);
    }
}
