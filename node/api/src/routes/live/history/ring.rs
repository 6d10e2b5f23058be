//! A fixed-size file of samples, indexed by time.
//!
//! A slot is Unix time divided by [`SLOT_S`], and its record is at `slot % SLOTS`: little-endian 32-bit words, then a
//! CRC. The CRC also covers the format, the cluster ID and the slot, which are not stored. So a record that is torn,
//! stale or from another cluster reads as missing, and the file needs no header, recovery or fsync.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use crc32c::crc32c_append;

pub const SLOT_S: u64 = 10;
pub const SLOT_MS: u64 = SLOT_S * 1_000;
pub const SLOTS: u64 = 24 * 3_600 / SLOT_S;
pub const LATENCY_BUCKETS: usize = 15;
/// Increment when the record layout or the bounds of the latency buckets change.
const FORMAT: u32 = 1;
const WORDS: usize = 6 + LATENCY_BUCKETS;
const RECORD_BYTES: usize = 4 * (WORDS + 1);
pub const FILE_BYTES: u64 = SLOTS * RECORD_BYTES as u64;

/// One node during one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// The size of the cluster, which is how many samples a total for this slot needs.
    pub members: u32,
    pub clients: u32,
    pub waiting: u32,
    pub received_per_s: f32,
    pub sent_per_s: f32,
    pub dropped_per_s: f32,
    /// Cumulative bucket counts. Unlike quantiles, they can be added across slots.
    pub latencies: [u32; LATENCY_BUCKETS],
}

impl Sample {
    fn encode(&self) -> Vec<u8> {
        let rates = [self.received_per_s, self.sent_per_s, self.dropped_per_s].map(f32::to_bits);
        let words = [self.members, self.clients, self.waiting].into_iter().chain(rates).chain(self.latencies);
        words.flat_map(u32::to_le_bytes).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let words: [[u8; 4]; WORDS] = bytes.as_chunks::<4>().0.try_into().ok()?;
        let [members, clients, waiting, received, sent, dropped, latencies @ ..] =
            words.map(u32::from_le_bytes);
        let [received_per_s, sent_per_s, dropped_per_s] = [received, sent, dropped].map(f32::from_bits);
        Some(Self { members, clients, waiting, received_per_s, sent_per_s, dropped_per_s, latencies })
    }
}

/// Every call opens the file and blocks, so the file can be deleted at any time.
pub struct Ring {
    pub path: PathBuf,
    seed: u32,
}

impl Ring {
    pub fn new(path: PathBuf, cluster_id: &[u8]) -> Self {
        Self { path, seed: crc32c_append(FORMAT, cluster_id) }
    }

    pub fn write(&self, slot: u64, sample: &Sample) -> io::Result<()> {
        let file =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        if file.metadata()?.len() != FILE_BYTES {
            file.set_len(FILE_BYTES)?;
        }
        let mut record = sample.encode();
        record.extend(self.checksum(slot, &record));
        file.write_all_at(&record, offset(slot) as u64)
    }

    /// One entry per slot.
    pub fn read(&self, slots: Range<u64>) -> io::Result<Vec<Option<Sample>>> {
        let mut bytes = Vec::with_capacity(FILE_BYTES as usize);
        match File::open(&self.path).and_then(|file| file.take(FILE_BYTES).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let sample = |slot| {
            let (body, checksum) =
                bytes.get(offset(slot)..offset(slot) + RECORD_BYTES)?.split_last_chunk::<4>()?;
            if *checksum == self.checksum(slot, body) { Sample::decode(body) } else { None }
        };
        Ok(slots.map(sample).collect())
    }

    fn checksum(&self, slot: u64, body: &[u8]) -> [u8; 4] {
        crc32c_append(crc32c_append(self.seed, &slot.to_le_bytes()), body).to_le_bytes()
    }
}

fn offset(slot: u64) -> usize {
    (slot % SLOTS) as usize * RECORD_BYTES
}
