//! The last certificate of each device, in a bounded table that converges across nodes: the latest sighting wins.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use net::Sighting;
use serde::{Deserialize, Serialize};

const DAY_S: i64 = 86_400;
/// The longest notice of an expiry. Renewing a fleet takes longer than replacing a file.
pub const NOTICE_MAX_S: i64 = 30 * DAY_S;
/// How long an expired certificate stays listed, at most. Its device may have been retired.
const RETENTION_MAX_S: i64 = 7 * DAY_S;
/// Reconnects with an unchanged certificate are published at most this often.
const SEEN_RESOLUTION_MS: u64 = 3_600_000;
const PAGE_RECORDS: usize = 2_000;

/// When a certificate becomes due for renewal: in the last third of its validity, so that a short-lived one is not
/// due all the time.
pub fn due_at_s(sighting: &Sighting) -> i64 {
    sighting.expires_at_s - notice_s(sighting)
}

fn notice_s(sighting: &Sighting) -> i64 {
    ((sighting.expires_at_s - sighting.valid_from_s) / 3).clamp(0, NOTICE_MAX_S)
}

fn is_forgotten(sighting: &Sighting, now_s: i64) -> bool {
    now_s > sighting.expires_at_s + notice_s(sighting).min(RETENTION_MAX_S)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    sighting: Sighting,
    /// When the sighting replaced one of another certificate, as Unix time in milliseconds.
    renewed_at_ms: Option<u64>,
    /// When the certificate was found in a revocation list. The record stays, or a peer would bring it back.
    revoked_at_ms: Option<u64>,
    /// The version of this table in which the record was last published.
    #[serde(skip)]
    version: u64,
}

impl Record {
    /// A later handshake shows that the revocation was lifted.
    fn is_revoked(&self) -> bool {
        self.revoked_at_ms >= Some(self.sighting.seen_at_ms)
    }
}

/// A position in the changes of a table. The default is the start of any table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    table: u64,
    version: u64,
}

/// Changes of a table, for a peer or the disk.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    records: Vec<Record>,
    truncated_from_s: Option<i64>,
    pub next: Cursor,
    pub has_more: bool,
}

impl Page {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

pub(super) struct Table {
    /// The ID of this table, which a restart changes, and its latest version.
    head: Cursor,
    records: BTreeMap<u64, Record>,
    capacity: usize,
    truncated_from_s: Option<i64>,
}

impl Table {
    pub fn new(id: u64, capacity: usize) -> Self {
        Self {
            head: Cursor { table: id, version: 0 },
            records: BTreeMap::new(),
            capacity,
            truncated_from_s: None,
        }
    }

    pub fn head(&self) -> Cursor {
        self.head
    }

    pub fn set_capacity(&mut self, capacity: usize) {
        self.capacity = capacity;
    }

    /// Leaves out the revoked certificates, which need no renewal.
    pub fn sightings(&self) -> impl Iterator<Item = &Sighting> {
        self.records.values().filter(|record| !record.is_revoked()).map(|record| &record.sighting)
    }

    /// The earliest expiry of a certificate that was evicted.
    pub fn truncated_from_s(&self) -> Option<i64> {
        self.truncated_from_s
    }

    /// Adds this node's sightings, and forgets the certificates that expired long ago.
    pub fn observe(&mut self, sightings: Vec<Sighting>, now_s: i64) {
        for mut sighting in sightings {
            // The known sighting may have been stamped by a clock that is ahead.
            if let Some(known) = self.records.get(&sighting.device) {
                sighting.seen_at_ms = sighting.seen_at_ms.max(known.sighting.seen_at_ms + 1);
            }
            self.merge(Record { sighting, renewed_at_ms: None, revoked_at_ms: None, version: 0 });
        }
        self.records.retain(|_, record| !is_forgotten(&record.sighting, now_s));
        self.trim(now_s);
    }

    /// The mark outlasts the revocation list, which is removed with its CA.
    pub fn mark_revoked(&mut self, is_listed: impl Fn(u64) -> bool, now_ms: u64) {
        for record in self.records.values_mut() {
            if !record.is_revoked() && is_listed(record.sighting.certificate) {
                record.revoked_at_ms = Some(now_ms.max(record.sighting.seen_at_ms));
                self.head.version += 1;
                record.version = self.head.version;
            }
        }
    }

    pub fn import(&mut self, page: Page, now_s: i64) {
        for record in page.records {
            if !is_forgotten(&record.sighting, now_s) {
                self.merge(record);
            }
        }
        self.truncated_from_s = self.truncated_from_s.into_iter().chain(page.truncated_from_s).min();
        self.trim(now_s);
    }

    /// The changes after `cursor`, or from the start if it belongs to another table.
    pub fn export(&self, cursor: Cursor) -> Page {
        let after = if cursor.table == self.head.table { cursor.version } else { 0 };
        let mut changed = Vec::new();
        if after < self.head.version {
            changed.extend(self.records.values().filter(|record| record.version > after));
        }
        let mut next = self.head;
        let has_more = changed.len() > PAGE_RECORDS;
        if has_more {
            let (_, last, _) = changed.select_nth_unstable_by_key(PAGE_RECORDS - 1, |record| record.version);
            next.version = last.version;
            changed.truncate(PAGE_RECORDS);
        }
        let records = changed.into_iter().cloned().collect();
        Page { records, truncated_from_s: self.truncated_from_s, next, has_more }
    }

    fn merge(&mut self, mut new: Record) {
        let version = self.head.version + 1;
        new.version = version;
        let Some(known) = self.records.get_mut(&new.sighting.device) else {
            self.records.insert(new.sighting.device, new);
            self.head.version = version;
            return;
        };
        let identity = |record: &Record| (record.sighting.certificate, record.sighting.expires_at_s);
        if identity(known) == identity(&new) {
            let before_ms = known.sighting.seen_at_ms;
            let was_revoked = known.is_revoked();
            known.revoked_at_ms = known.revoked_at_ms.max(new.revoked_at_ms);
            known.sighting.seen_at_ms = before_ms.max(new.sighting.seen_at_ms);
            known.renewed_at_ms = known.renewed_at_ms.max(new.renewed_at_ms);
            let is_same_hour =
                known.sighting.seen_at_ms / SEEN_RESOLUTION_MS == before_ms / SEEN_RESOLUTION_MS;
            if is_same_hour && known.is_revoked() == was_revoked {
                return;
            }
        } else {
            if (new.sighting.seen_at_ms, identity(&new)) > (known.sighting.seen_at_ms, identity(known)) {
                *known = new;
            }
            // The winner is published in either case, because the sender of the loser may not have it.
            known.renewed_at_ms = Some(known.sighting.seen_at_ms);
        }
        known.version = version;
        self.head.version = version;
    }

    /// Keeps the certificates that expire first. A renewal expires last, but peers need it to drop its predecessor, so
    /// the latest renewals get another quarter of the capacity.
    fn trim(&mut self, now_s: i64) {
        self.truncated_from_s.take_if(|from_s| now_s > *from_s + RETENTION_MAX_S);
        if self.records.len() <= self.capacity {
            return;
        }
        let mut all: Vec<_> = self
            .records
            .values()
            .map(|Record { sighting, renewed_at_ms, .. }| {
                (sighting.expires_at_s, sighting.device, *renewed_at_ms)
            })
            .collect();
        all.select_nth_unstable(self.capacity);
        let surplus = &mut all[self.capacity..];
        surplus.sort_unstable_by_key(|&(_, device, renewed_at_ms)| (Reverse(renewed_at_ms), device));
        let renewals =
            surplus.iter().take(self.capacity / 4).take_while(|(.., at_ms)| at_ms.is_some()).count();
        for &(expires_at_s, device, _) in &surplus[renewals..] {
            self.records.remove(&device);
            self.truncated_from_s = Some(self.truncated_from_s.unwrap_or(i64::MAX).min(expires_at_s));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_S: i64 = 365 * DAY_S;

    /// A certificate that is valid for a year.
    fn sighting(device: u64, expires_at_s: i64, seen_at_ms: u64) -> Sighting {
        Sighting {
            device,
            certificate: expires_at_s as u64,
            valid_from_s: expires_at_s - YEAR_S,
            expires_at_s,
            seen_at_ms,
            ..Sighting::default()
        }
    }

    fn pull(into: &mut Table, from: &Table, mut cursor: Cursor) -> Cursor {
        loop {
            let page = from.export(cursor);
            cursor = page.next;
            let has_more = page.has_more;
            into.import(page, 0);
            if !has_more {
                return cursor;
            }
        }
    }

    fn expiries(table: &Table) -> Vec<i64> {
        let mut all: Vec<_> = table.sightings().map(|sighting| sighting.expires_at_s).collect();
        all.sort_unstable();
        all
    }

    #[test]
    fn a_large_fleet_leaves_the_earliest_expiries_and_reports_the_cutoff() {
        let mut table = Table::new(1, 100);
        for batch in 0..50 {
            let devices = (0..1_000).map(|n| n * 50 + (batch * 7) % 50);
            table.observe(devices.map(|device| sighting(device, device as i64, 1)).collect(), 0);
            assert_eq!(table.records.len(), 100);
        }
        assert_eq!(expiries(&table), Vec::from_iter(0..100));
        assert_eq!(table.truncated_from_s(), Some(100));
    }

    #[test]
    fn a_renewal_reaches_a_peer_although_the_table_is_full() {
        let mut one = Table::new(1, 8);
        let mut other = Table::new(2, 8);
        one.observe((0..8).map(|device| sighting(device, 10, 5_000)).collect(), 0);
        pull(&mut other, &one, Cursor::default());
        // This node's clock is behind.
        other.observe(vec![sighting(0, YEAR_S, 1), sighting(8, 20, 1)], 0);
        pull(&mut other, &one, Cursor::default());
        pull(&mut one, &other, Cursor::default());
        for table in [&one, &other] {
            assert_eq!(expiries(table), [10, 10, 10, 10, 10, 10, 10, 20, YEAR_S]);
        }
    }

    #[test]
    fn peers_converge_over_several_pages_and_then_exchange_nothing() {
        let count = 2 * PAGE_RECORDS as u64 + 1;
        let mut one = Table::new(1, 10_000);
        let mut other = Table::new(2, 10_000);
        // Every other device was last seen with the certificate that expires first.
        one.observe((0..count).map(|device| sighting(device, 10, 1 + device % 2 * 2)).collect(), 0);
        other.observe((0..count).map(|device| sighting(device, 20, 2)).collect(), 0);
        let mut in_one = Cursor::default();
        let mut in_other = Cursor::default();
        for _ in 0..2 {
            in_one = pull(&mut other, &one, in_one);
            in_other = pull(&mut one, &other, in_other);
        }
        assert!(one.sightings().eq(other.sightings()));
        assert!(one.sightings().all(|it| it.expires_at_s == if it.device % 2 == 1 { 10 } else { 20 }));
        one.observe(vec![sighting(1, 10, 60_000)], 0);
        assert!(one.export(in_one).is_empty() && other.export(in_other).is_empty());
        assert!(!other.export(in_one).is_empty(), "a cursor into another table starts over");
    }

    #[test]
    fn a_revocation_reaches_peers_and_lasts_until_the_next_handshake() {
        let mut one = Table::new(1, 8);
        let mut other = Table::new(2, 8);
        one.observe(vec![sighting(1, 10, 1), sighting(2, 20, 1)], 0);
        let in_one = pull(&mut other, &one, Cursor::default());
        one.mark_revoked(|certificate| certificate == 10, 5);
        one.mark_revoked(|_| false, 6);
        let in_other = pull(&mut one, &other, Cursor::default());
        pull(&mut other, &one, in_one);
        assert_eq!([expiries(&one), expiries(&other)], [[20], [20]]);
        other.observe(vec![sighting(1, 10, 7)], 0);
        pull(&mut one, &other, in_other);
        assert_eq!(expiries(&one), [10, 20]);
    }

    #[test]
    fn notice_and_retention_scale_with_the_validity() {
        let yearly = sighting(1, YEAR_S, 1);
        let hourly = Sighting { valid_from_s: YEAR_S - 3_600, ..sighting(2, YEAR_S, 1) };
        assert_eq!([due_at_s(&yearly), due_at_s(&hourly)], [YEAR_S - 30 * DAY_S, YEAR_S - 1_200]);
        let mut table = Table::new(1, 8);
        table.observe(vec![yearly, hourly], 0);
        for (after_s, left) in [(1_200, 2), (1_201, 1), (7 * DAY_S + 1, 0)] {
            table.observe(Vec::new(), YEAR_S + after_s);
            assert_eq!(table.records.len(), left);
        }
    }
}
