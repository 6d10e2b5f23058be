//! Spilled messages do not change the replicated state.

use std::io;

use super::*;
use crate::{QueueMemory, QueuedMessage, SpillStore, SpilledMessage};

/// Keeps spilled messages in memory.
pub(super) struct Cupboard;

struct Kept(Message);

impl SpilledMessage for Kept {
    fn read(&self) -> io::Result<Message> {
        Ok(self.0.clone())
    }
}

impl SpillStore for Cupboard {
    fn store(&self, queued_messages: &[Arc<QueuedMessage>]) -> io::Result<()> {
        for queued_message in queued_messages {
            let message = Message::clone(&*queued_message.read()?);
            queued_message.set_spilled(Arc::new(Kept(message)));
        }
        Ok(())
    }

    fn tidy(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A state that spills every message it can, with ten messages for "c".
fn rig() -> (Rig, Arc<QueueMemory>) {
    let queue_memory = Arc::new(QueueMemory::with_store(Arc::new(Cupboard), 0));
    let mut rig = Rig { state: State::new(Arc::clone(&queue_memory)), ..Rig::default() };
    rig.up(1);
    let (inc, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", inc, &[sub("a", 1), sub("$share/g/b", 1)]);
    for i in 0..10 {
        rig.publish(1, message("a", &i.to_string(), 1));
    }
    (rig, queue_memory)
}

#[test]
fn spilled_messages_are_listed_and_can_be_read_once_loaded() {
    let (rig, queue_memory) = rig();
    assert_eq!(rig.payloads("c").len(), 10);
    queue_memory.spill(queue_memory.take_surplus()).expect("stored");
    assert_eq!(queue_memory.held_bytes(), 0);
    let incarnation = rig.state.sessions().client("c").expect("a session").incarnation;
    let page = rig.state.sessions().stored("c", incarnation, 0, 4);
    assert_eq!((page.items.len(), page.spilled.len(), page.next), (0, 4, 0));
    page.spilled.iter().try_for_each(QueuedMessage::load).expect("read");
    let page = rig.state.sessions().stored("c", incarnation, 0, 100);
    assert_eq!((page.items.len(), page.spilled.len(), page.next), (4, 6, 4));
    page.spilled.iter().try_for_each(QueuedMessage::load).expect("read");
    assert_eq!(rig.payloads("c"), (0..10).map(|i| i.to_string()).collect::<Vec<_>>());
    // Loaded messages are surplus again.
    queue_memory.spill(queue_memory.take_surplus()).expect("stored");
    assert_eq!((queue_memory.held_bytes(), rig.payloads("c").len()), (0, 0));
}

#[test]
fn spilling_does_not_change_a_snapshot() {
    let (rig, queue_memory) = rig();
    let before = bytes(&rig.state);
    queue_memory.spill(queue_memory.take_surplus()).expect("stored");
    assert!(bytes(&rig.state) == before);
    let again = State::read(&mut before.as_slice(), Arc::clone(&queue_memory)).expect("a snapshot");
    assert!(bytes(&again) == before);
}

#[test]
fn messages_of_shared_subscriptions_are_spilled_too() {
    let (mut rig, queue_memory) = rig();
    let c = rig.state.sessions().client("c").expect("a session").incarnation;
    rig.release(1, "c", c, WillFate::Discard);
    rig.publish(1, message("b", "shared", 1));
    let put_away = || queue_memory.spill(queue_memory.take_surplus()).expect("stored");
    put_away();
    assert_eq!(queue_memory.held_bytes(), 0);
    // It waits for a member, and the next one gets it.
    let (d, _) = rig.claim(1, persistent("d"));
    rig.subscribe(1, "d", d, &[sub("$share/g/b", 1)]);
    assert_eq!(queue_memory.held_bytes(), 0, "it was moved without being loaded");
    let page = rig.state.sessions().stored("d", d, 0, 4);
    page.spilled.iter().try_for_each(QueuedMessage::load).expect("read");
    assert_eq!(rig.payloads("d"), ["shared"]);
    put_away();
    assert_eq!(queue_memory.held_bytes(), 0);
    let restored = Arc::new(QueueMemory::with_store(Arc::new(Cupboard), 0));
    let again = State::read(&mut bytes(&rig.state).as_slice(), Arc::clone(&restored)).expect("a snapshot");
    restored.spill(restored.take_surplus()).expect("stored");
    assert_eq!(restored.held_bytes(), 0);
    assert!(bytes(&again) == bytes(&rig.state));
}
