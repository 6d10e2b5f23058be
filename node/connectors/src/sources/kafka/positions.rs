//! Where a flow stands in each partition, and where it starts when it does not know. No I/O.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

use crate::Loss;

const CHECKPOINT_MAX_BYTES: usize = 64 << 10;
/// Further losses are counted but not described.
const LOSS_MAX_BYTES: usize = 1000;

/// Offsets by partition.
pub type Offsets = BTreeMap<i32, i64>;

#[derive(Default)]
pub struct Positions {
    topic: String,
    group: String,
    /// `None`: not known, or the brokers have no topic ids.
    topic_id: Option<u128>,
    partitions: BTreeMap<i32, Partition>,
    /// From the checkpoint, for partitions whose committed offset has expired.
    stored: Offsets,
    /// The option `start=earliest`.
    from_start: bool,
    /// The flow has started before, so whatever it has no offset for is unread.
    has_started: bool,
    /// The group's offsets may refer to an earlier topic of this name.
    is_recreated: bool,
    /// A broker has refused an offset; it is not known for which partition.
    is_out_of_range: bool,
    last_number: u64,
    version: u64,
    loss: Option<Loss>,
}

#[derive(Default)]
struct Partition {
    /// The offset to fetch next.
    next: i64,
    /// The numbers and offsets of the records that were fetched and are not done.
    outstanding: VecDeque<(u64, i64)>,
}

/// What the brokers say about some partitions.
#[derive(Default)]
pub struct Bounds {
    /// Only those that the group has.
    pub committed: Offsets,
    pub earliest: Offsets,
    pub latest: Offsets,
}

impl Positions {
    pub fn new(topic: &str, group: &str, from_start: bool) -> Self {
        Self { topic: topic.to_owned(), group: group.to_owned(), from_start, ..Self::default() }
    }

    /// Increases whenever the [offsets](Self::offsets) should be committed.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// For each partition, the first offset that is not done.
    pub fn offsets(&self) -> Offsets {
        let first = |partition: &Partition| {
            partition.outstanding.front().map_or(partition.next, |(_, offset)| *offset)
        };
        self.partitions.iter().map(|(id, partition)| (*id, first(partition))).collect()
    }

    /// Whether a partition without an offset would start at its end.
    pub fn starts_at_end(&self) -> bool {
        !self.from_start && !self.has_started
    }

    /// Everything in a topic that appears later is new to the flow. Returns whether this is the first contact.
    pub fn topic_is_missing(&mut self) -> bool {
        !std::mem::replace(&mut self.has_started, true)
    }

    /// Notes the id of the topic. Returns whether it was recreated, which voids all offsets.
    pub fn identify(&mut self, id: Option<u128>) -> bool {
        let is_recreated = self.topic_id.zip(id).is_some_and(|(known, id)| known != id);
        self.topic_id = id.or(self.topic_id);
        if is_recreated {
            self.partitions.clear();
            self.stored.clear();
            (self.is_recreated, self.is_out_of_range) = (true, false);
            self.lose(
                0,
                format!("topic {} was recreated; any unread records in the old topic are lost", self.topic),
            );
        }
        is_recreated
    }

    pub fn out_of_range(&mut self) {
        self.is_out_of_range = true;
    }

    /// Decides where to fetch these partitions from.
    pub fn start(&mut self, bounds: &Bounds) -> Offsets {
        self.has_started |= !bounds.committed.is_empty();
        let mut is_unexplained = self.is_out_of_range;
        let mut starts = Offsets::new();
        for (&id, &earliest) in &bounds.earliest {
            let latest = bounds.latest.get(&id).copied().unwrap_or(earliest);
            let committed = bounds.committed.get(&id).filter(|_| !self.is_recreated);
            let known = self.partitions.get(&id).map(|partition| &partition.next).or(committed);
            let place = format!("topic {}, partition {id}", self.topic);
            let next = match known.or(self.stored.get(&id)).copied() {
                None if self.starts_at_end() => latest,
                None => earliest,
                Some(next) if next < earliest => {
                    is_unexplained = false;
                    let why = format!(
                        "{place}: offsets {next} to {} were deleted before they were read",
                        earliest - 1
                    );
                    self.lose(earliest.abs_diff(next), why);
                    earliest
                }
                // `latest` stops at an open transaction, so only a broker can tell that an offset is beyond the log.
                Some(next) if next > latest && self.is_out_of_range => {
                    is_unexplained = false;
                    self.partitions.remove(&id);
                    self.lose(
                        0,
                        format!("{place}: the log ends before offset {next}, so it is read from its start"),
                    );
                    earliest
                }
                Some(next) => next,
            };
            self.partitions.entry(id).or_default().next = next;
            starts.insert(id, next);
        }
        if is_unexplained {
            self.lose(0, format!("topic {}: a broker has truncated its log", self.topic));
        }
        (self.has_started, self.is_out_of_range) = (true, false);
        self.version += 1;
        starts
    }

    /// Returns the number of the record.
    pub fn fetched(&mut self, partition: i32, offset: i64) -> u64 {
        self.last_number += 1;
        let partition = self.partitions.entry(partition).or_default();
        partition.next = offset + 1;
        partition.outstanding.push_back((self.last_number, offset));
        self.last_number
    }

    /// Moves past transaction markers and aborted records, so that their deletion does not count as a loss.
    pub fn advance(&mut self, consumed: &Offsets) {
        for (id, partition) in &mut self.partitions {
            if let Some(&next) = consumed.get(id).filter(|next| **next > partition.next) {
                partition.next = next;
                self.version += 1;
            }
        }
    }

    pub fn done(&mut self, upto: u64) {
        for partition in self.partitions.values_mut() {
            let count = partition.outstanding.partition_point(|(number, _)| *number <= upto);
            partition.outstanding.drain(..count);
            self.version += u64::from(count > 0);
        }
    }

    pub fn checkpoint(&self) -> Option<String> {
        let offsets: Offsets = self.stored.clone().into_iter().chain(self.offsets()).collect();
        let id = self.topic_id.map(|id| format!("{id:x}"));
        let write = |offsets: &Offsets| {
            json!({"topic": self.topic, "group": self.group, "id": id, "offsets": offsets}).to_string()
        };
        // Without offsets, a partition whose committed offset has expired is read from its start.
        let fitting = || Some(write(&offsets)).filter(|text| text.len() <= CHECKPOINT_MAX_BYTES);
        self.has_started.then(|| fitting().unwrap_or_else(|| write(&Offsets::new())))
    }

    pub fn resume(&mut self, checkpoint: &str) {
        let mut checkpoint: Value = serde_json::from_str(checkpoint).unwrap_or_default();
        let differs = |name: &str, own: &str| checkpoint[name].as_str().is_some_and(|stored| stored != own);
        // Another group or topic is a deliberate new start.
        if differs("topic", &self.topic) || differs("group", &self.group) {
            return;
        }
        self.has_started = true;
        self.topic_id = checkpoint["id"].as_str().and_then(|id| u128::from_str_radix(id, 16).ok());
        let offsets = checkpoint.get_mut("offsets").map(Value::take);
        self.stored = offsets.and_then(|offsets| serde_json::from_value(offsets).ok()).unwrap_or_default();
    }

    pub fn take_loss(&mut self) -> Option<Loss> {
        self.loss.take()
    }

    fn lose(&mut self, records: u64, why: String) {
        let Some(loss) = &mut self.loss else {
            self.loss = Some(Loss { records, why });
            return;
        };
        loss.records += records;
        if loss.why.len() < LOSS_MAX_BYTES {
            loss.why = format!("{}; {why}", loss.why);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two partitions with the offsets 10 to 19.
    fn bounds(committed: &[(i32, i64)]) -> Bounds {
        let (earliest, latest) = ([(0, 10), (1, 10)].into(), [(0, 20), (1, 20)].into());
        Bounds { committed: committed.iter().copied().collect(), earliest, latest }
    }

    fn resumed(id: &str, group: &str, offset: i64) -> Positions {
        let mut positions = Positions::new("t", "g", false);
        positions
            .resume(&json!({"topic": "t", "group": group, "id": id, "offsets": {"0": offset}}).to_string());
        positions.identify(Some(1));
        positions
    }

    #[test]
    fn only_a_new_flow_starts_at_the_end() {
        let new = |from_start| Positions::new("t", "g", from_start);
        let mut unreadable = new(false);
        unreadable.resume("[");
        for (case, mut positions, committed, starts, lost) in [
            ("new", new(false), &[][..], [20, 20], None),
            ("new, earliest", new(true), &[], [10, 10], None),
            ("no checkpoint, one offset", new(false), &[(0, 15)], [15, 10], None),
            ("expired offsets", resumed("1", "g", 12), &[], [12, 10], None),
            ("the group wins", resumed("1", "g", 12), &[(0, 15)], [15, 10], None),
            ("unreadable checkpoint", unreadable, &[], [10, 10], None),
            ("another group", resumed("1", "h", 12), &[], [20, 20], None),
            ("retention", resumed("1", "g", 3), &[(1, 8)], [10, 10], Some(9)),
            ("recreated", resumed("2", "g", 12), &[(0, 15)], [10, 10], Some(0)),
            ("open transaction", new(false), &[(0, 25)], [25, 10], None),
        ] {
            assert!(positions.start(&bounds(committed)).into_values().eq(starts), "{case}");
            assert_eq!(positions.take_loss().map(|loss| loss.records), lost, "{case}");
        }
    }

    #[test]
    fn a_truncated_log_is_read_again() {
        let mut positions = resumed("1", "g", 25);
        positions.start(&bounds(&[(1, 15)]));
        positions.fetched(0, 25);
        positions.out_of_range();
        assert_eq!(positions.start(&bounds(&[])), [(0, 10), (1, 15)].into());
        assert_eq!(positions.offsets(), [(0, 10), (1, 15)].into());
        assert!(positions.take_loss().is_some_and(|loss| loss.why.contains("partition 0")));
    }

    #[test]
    fn offsets_stop_at_the_first_record_that_is_not_done() {
        let mut positions = Positions::new("t", "g", true);
        assert_eq!(positions.checkpoint(), None);
        positions.start(&bounds(&[]));
        let numbers =
            [(0, 10), (1, 10), (0, 13)].map(|(partition, offset)| positions.fetched(partition, offset));
        positions.advance(&[(0, 15), (1, 12)].into());
        positions.done(numbers[1]);
        assert_eq!(positions.offsets(), [(0, 13), (1, 12)].into());
        let mut successor = Positions::new("t", "g", false);
        successor.resume(&positions.checkpoint().expect("it has started"));
        assert_eq!(successor.start(&bounds(&[])), positions.offsets());
    }
}
