//! Keeps a copy from displacing the newer messages of a capped or compacted stream.
//!
//! Copies are appended, so retention takes them for the newest messages and removes the live ones first.

use std::collections::HashMap;
use std::sync::Arc;

use api::streams::StreamInfo;
use mqtt::Message;

pub(super) struct Guard {
    max_bytes: Option<u64>,
    max_per_topic: Option<u64>,
    /// The size of the backup's messages that have not been copied or skipped yet.
    pending_bytes: u64,
    /// The backup's topics, if the stream is compacted.
    topics: HashMap<Box<str>, Topic>,
    /// The rest of the copy is known to fit beside the live messages, or is allowed not to.
    is_size_settled: bool,
}

#[derive(Default)]
struct Topic {
    pending: u64,
    pending_bytes: u64,
    /// Messages in the stream that are not from this copy.
    live: u64,
}

/// A message of the backup, and how many later ones the backup has on its topic.
pub(super) struct Candidate {
    message: Arc<Message>,
    successors: u64,
}

impl Guard {
    /// `None`: only age limits the stream, which removes no message early.
    pub fn of(stream: &StreamInfo) -> Option<Self> {
        let &StreamInfo { max_bytes, max_per_topic, .. } = stream;
        let is_size_settled = max_bytes.is_none();
        let guard =
            Self { max_bytes, max_per_topic, pending_bytes: 0, topics: HashMap::new(), is_size_settled };
        max_bytes.or(max_per_topic).is_some().then_some(guard)
    }

    /// Call this for every message of the backup before anything else.
    pub fn note_pending(&mut self, message: &Message) {
        let bytes = message.size_bytes() as u64;
        self.pending_bytes += bytes;
        if self.is_compacted() {
            let topic = self.topics.entry(message.topic().into()).or_default();
            topic.pending += 1;
            topic.pending_bytes += bytes;
        }
    }

    pub fn note_live(&mut self, topic: &str) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.live += 1;
        }
    }

    pub fn is_compacted(&self) -> bool {
        self.max_per_topic.is_some()
    }

    pub fn is_size_settled(&self) -> bool {
        self.is_size_settled
    }

    /// Whether the copy could displace a message that is published from now on.
    pub fn is_exposed_to_races(&self) -> bool {
        let overflows = self.max_bytes.is_some_and(|max| self.pending_bytes > max);
        self.is_compacted() || (overflows && !self.is_size_settled)
    }

    /// The bytes by which the rest of the copy would overflow a stream that has live messages and this size.
    pub fn settle_size(&mut self, stream_bytes: u64) -> u64 {
        self.is_size_settled = true;
        let is_full = |topic: &&Topic| self.max_per_topic.is_some_and(|max| topic.live >= max);
        let skipped_bytes: u64 = self.topics.values().filter(is_full).map(|topic| topic.pending_bytes).sum();
        let copied_bytes = self.pending_bytes - skipped_bytes;
        let room_bytes = self.max_bytes.map_or(u64::MAX, |max| max.saturating_sub(stream_bytes));
        copied_bytes.saturating_sub(room_bytes)
    }

    /// Takes the next messages of the backup. They stay pending until [`Self::finish`].
    pub fn begin(&mut self, batch: Vec<Arc<Message>>) -> Vec<Candidate> {
        let mut candidates = Vec::with_capacity(batch.len());
        for message in batch {
            let mut successors = 0;
            if let Some(topic) = self.topics.get_mut(message.topic()) {
                topic.pending -= 1;
                successors = topic.pending;
            }
            candidates.push(Candidate { message, successors });
        }
        candidates
    }

    /// The candidates that supersede no live message. A topic with room for only some gets the backup's newest.
    pub fn select(&self, candidates: &[Candidate]) -> Vec<Arc<Message>> {
        let has_room = |candidate: &&Candidate| {
            let live = self.topics.get(candidate.message.topic()).map_or(0, |topic| topic.live);
            live == 0 || self.max_per_topic.is_none_or(|max| live + candidate.successors < max)
        };
        candidates.iter().filter(has_room).map(|candidate| candidate.message.clone()).collect()
    }

    pub fn finish(&mut self, candidates: &[Candidate]) {
        for Candidate { message, .. } in candidates {
            let bytes = message.size_bytes() as u64;
            self.pending_bytes -= bytes;
            if let Some(topic) = self.topics.get_mut(message.topic()) {
                topic.pending_bytes -= bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mqtt::{Content, QoS};

    use super::*;

    /// Each takes two bytes: a topic and a payload of one character.
    fn messages(text: &str) -> Vec<Arc<Message>> {
        let message = |word: &str| {
            let content = Content::new(&word[..1], &word.as_bytes()[1..], &[], "");
            Arc::new(Message { content, qos: QoS::AtLeastOnce, retain: false, expires_at_ms: 0 })
        };
        text.split_whitespace().map(message).collect()
    }

    fn guard(max_bytes: Option<u64>, max_per_topic: Option<u64>, backup: &str) -> Guard {
        let mut guard = Guard::of(&StreamInfo { max_bytes, max_per_topic, ..StreamInfo::default() }).unwrap();
        messages(backup).iter().for_each(|message| guard.note_pending(message));
        guard
    }

    fn copy(guard: &mut Guard, batch: &str) -> Vec<Arc<Message>> {
        let candidates = guard.begin(messages(batch));
        let selected = guard.select(&candidates);
        guard.finish(&candidates);
        selected
    }

    #[test]
    fn a_topic_gets_only_the_newest_copies_that_fit_beside_its_live_messages() {
        let backup = "a1 b1 c1 a2 b2 c2 a3 b3 c3";
        for (max, expected) in [(1, "c1 c2 c3"), (2, "c1 c2 a3 c3"), (3, "c1 a2 c2 a3 b3 c3"), (5, backup)] {
            let mut guard = guard(None, Some(max), backup);
            ["a", "b", "b", "z"].into_iter().for_each(|topic| guard.note_live(topic));
            let copied = [copy(&mut guard, "a1 b1 c1 a2"), copy(&mut guard, "b2 c2 a3 b3 c3")].concat();
            assert_eq!(copied, messages(expected), "at most {max} per topic");
        }
    }

    #[test]
    fn a_message_that_races_with_a_batch_is_spared_by_its_retry() {
        let mut guard = guard(None, Some(1), "a1 b1");
        assert!(guard.is_exposed_to_races());
        let candidates = guard.begin(messages("a1 b1"));
        assert_eq!(guard.select(&candidates), messages("a1 b1"));
        guard.note_live("b");
        assert_eq!(guard.select(&candidates), messages("a1"));
    }

    #[test]
    fn only_what_is_left_to_copy_counts_against_the_cap() {
        let capped = || guard(Some(10), None, "a1 a2 a3");
        assert_eq!([4, 5, 12].map(|stream_bytes| capped().settle_size(stream_bytes)), [0, 1, 6]);

        let mut partly_copied = capped();
        copy(&mut partly_copied, "a1");
        assert_eq!(partly_copied.settle_size(6), 0);

        let mut compacted = guard(Some(4), Some(1), "a1 b1");
        compacted.note_live("a");
        assert_eq!(compacted.settle_size(2), 0);
    }

    #[test]
    fn a_copy_into_an_empty_capped_stream_is_conditional_until_the_rest_fits() {
        let mut guard = guard(Some(4), None, "a1 a2 a3");
        assert!(guard.is_exposed_to_races());
        copy(&mut guard, "a1");
        assert!(!guard.is_exposed_to_races());
        assert!(Guard::of(&StreamInfo { max_age_ms: Some(1), ..StreamInfo::default() }).is_none());
    }
}
