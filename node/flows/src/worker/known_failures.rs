//! Remembers the errors that have made dead letters, so that the next row with one does not park its key again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use util::env::Instant;

use super::parked::Evidence;

const KNOWN_MAX: usize = 1_024;
/// Bounds the dead letters of a key when an outage begins with a known error.
const CREDIT_MAX: i64 = 16;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

struct Known {
    /// The first request after it was learned.
    since: u64,
    seen_at: Instant,
    /// Delivered rows up to this count vouch for no further dead letter.
    spent: i64,
}

impl Known {
    fn is_valid(&self, evidence: &Evidence, now: Instant) -> bool {
        self.since >= evidence.target_at_fault_until && now < self.seen_at + FORGOTTEN_AFTER
    }
}

/// By ordering key and error.
#[derive(Default)]
pub(super) struct KnownFailures(BTreeMap<(Arc<str>, u32), Known>);

/// Ignores what varies between rows with one cause: long numbers and the tokens around them, such as request IDs.
fn signature(key: &Arc<str>, why: &str) -> (Arc<str>, u32) {
    const CODE_DIGITS_MAX: usize = 5;
    let words = why
        .split([' ', ',', '"'])
        .filter(|word| word.bytes().filter(u8::is_ascii_digit).count() <= CODE_DIGITS_MAX);
    (key.clone(), words.fold(0, |sum, word| crc32c::crc32c_append(sum, word.as_bytes())))
}

impl KnownFailures {
    /// A row has become a dead letter after all its attempts.
    pub fn learn(&mut self, key: &Arc<str>, why: &str, evidence: &Evidence, now: Instant) {
        if self.0.len() >= KNOWN_MAX {
            self.0.retain(|_, known| known.is_valid(evidence, now));
        }
        if self.0.len() < KNOWN_MAX {
            let known = Known { since: evidence.next_serial(), seen_at: now, spent: evidence.delivered_rows };
            self.0.insert(signature(key, why), known);
        }
    }

    fn vouched(
        &mut self,
        key: &Arc<str>,
        why: &str,
        evidence: &Evidence,
        now: Instant,
    ) -> Option<&mut Known> {
        let known = self.0.get_mut(&signature(key, why))?;
        let has_credit = known.spent < evidence.delivered_rows;
        (has_credit && known.is_valid(evidence, now) && !evidence.suggests_outage()).then_some(known)
    }

    /// Whether a row with this error needs no backoff.
    pub fn contains(&mut self, key: &Arc<str>, why: &str, evidence: &Evidence, now: Instant) -> bool {
        self.vouched(key, why, evidence, now).is_some()
    }

    /// Like [`Self::contains`], and spends one delivered row on the dead letter.
    pub fn condemns(&mut self, key: &Arc<str>, why: &str, evidence: &Evidence, now: Instant) -> bool {
        let Some(known) = self.vouched(key, why, evidence, now) else { return false };
        (known.spent, known.seen_at) = (known.spent.max(evidence.delivered_rows - CREDIT_MAX) + 1, now);
        true
    }
}
