//! The client certificates that the cluster has seen in handshakes. Every node has a copy, in memory and in a file.
//! The copies bypass the Raft log, so that a connect proposes nothing; `node/server/DESIGN.md` has the decisions.

mod table;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::PathBuf;
use std::sync::Arc;

use auth::CertificateName;
use cluster::store::replace_private;
use net::{Acceptor, Sighting};
use parking_lot::Mutex;
use util::env;

use self::table::Table;
pub use self::table::{Cursor, NOTICE_MAX_S, Page, due_at_s};

const CAPACITY_MIN: u64 = 1_000;
const CAPACITY_MAX: u64 = 100_000;
/// The table has room for one device per this many bytes of the memory limit. A typical record takes 1/30 of that.
const MEMORY_LIMIT_BYTES_PER_DEVICE: u64 = 10_000;

/// The periods for which expiring certificates are counted.
pub const PERIOD_DAYS: [u32; 5] = [1, 7, 30, 90, 365];

/// Counts of the devices whose certificates are not revoked.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub total: u64,
    pub expired: u64,
    /// Due for renewal, and not expired yet.
    pub due: u64,
    /// Not expired yet, and expiring within each of [`PERIOD_DAYS`].
    pub within: [u64; PERIOD_DAYS.len()],
    /// The earliest of those that are due or have expired.
    pub most_urgent: Option<Sighting>,
    /// From this expiry time on, certificates may be missing because the table was full.
    pub truncated_from_s: Option<i64>,
}

/// Except for [`Self::summary`], the methods scan the table or do file I/O, and must run on a blocking thread.
pub struct ClientCertificates {
    path: PathBuf,
    acceptors: Vec<Arc<Acceptor>>,
    table: Mutex<Table>,
    summary: Mutex<Summary>,
    /// The end of what the file has. Locked while the file is read or written.
    saved: Mutex<Cursor>,
}

fn now_s() -> i64 {
    (env::wall_ms() / 1_000) as i64
}

impl ClientCertificates {
    pub(crate) fn new(path: PathBuf, acceptors: Vec<Arc<Acceptor>>) -> Arc<Self> {
        // Not `env::random_u64`: a simulation's other draws must not depend on this one.
        let table = Table::new(env::wall_ms(), CAPACITY_MAX as usize);
        let saved = Mutex::new(table.head());
        Arc::new(Self { path, acceptors, table: Mutex::new(table), summary: Mutex::default(), saved })
    }

    /// The counts as of the last [`Self::refresh`].
    pub fn summary(&self) -> Summary {
        self.summary.lock().clone()
    }

    /// Sizes the table. A limit of 0 is unknown.
    pub fn set_memory_limit(&self, bytes: u64) {
        let capacity = if bytes == 0 { CAPACITY_MAX } else { bytes / MEMORY_LIMIT_BYTES_PER_DEVICE };
        self.table.lock().set_capacity(capacity.clamp(CAPACITY_MIN, CAPACITY_MAX) as usize);
    }

    /// Collects the listeners' new sightings, and recounts. `field` is `auth.certificate_name`.
    pub fn refresh(&self, field: CertificateName) {
        let now_s = now_s();
        let mut table = self.table.lock();
        let logs = self.acceptors.iter().map(|acceptor| acceptor.handshakes());
        let mut sightings: Vec<_> = logs.flat_map(|log| log.take_sightings(field)).collect();
        sightings.sort_by_key(|sighting| sighting.seen_at_ms);
        table.observe(sightings, now_s);
        let lists: Vec<_> = self.acceptors.iter().map(|acceptor| acceptor.revoked()).collect();
        table
            .mark_revoked(|certificate| lists.iter().any(|list| list.contains(&certificate)), env::wall_ms());
        let mut summary = Summary { truncated_from_s: table.truncated_from_s(), ..Summary::default() };
        for sighting in table.sightings() {
            summary.total += 1;
            let left_s = sighting.expires_at_s - now_s;
            if left_s <= 0 {
                summary.expired += 1;
                continue;
            }
            summary.due += u64::from(due_at_s(sighting) <= now_s);
            for (count, days) in summary.within.iter_mut().zip(PERIOD_DAYS) {
                *count += u64::from(left_s <= i64::from(days) * 86_400);
            }
        }
        let urgent = table.sightings().filter(|sighting| due_at_s(sighting) <= now_s);
        summary.most_urgent = urgent.min_by_key(|sighting| sighting.expires_at_s).cloned();
        *self.summary.lock() = summary;
    }

    /// The first `limit` certificates by expiry whose name, issuer or serial number contains `search`, and the number
    /// of all that do.
    pub fn earliest(&self, search: &str, limit: usize) -> (Vec<Sighting>, usize) {
        let table = self.table.lock();
        let mut found: Vec<_> = table.sightings().collect();
        found.retain(|it| [&it.name, &it.issuer, &it.serial].iter().any(|text| text.contains(search)));
        let matching = found.len();
        let order = |a: &&Sighting, b: &&Sighting| (a.expires_at_s, &a.name).cmp(&(b.expires_at_s, &b.name));
        if matching > limit {
            found.select_nth_unstable_by(limit, order);
            found.truncate(limit);
        }
        found.sort_unstable_by(order);
        (found.into_iter().cloned().collect(), matching)
    }

    /// The changes after `cursor`.
    pub fn export(&self, cursor: Cursor) -> Page {
        self.table.lock().export(cursor)
    }

    pub fn import(&self, page: Page) {
        let now_s = now_s();
        self.table.lock().import(page, now_s);
    }

    /// Reads the file, which has one page per line. What is unreadable is learned again from peers and handshakes.
    pub fn load(&self) {
        let _saved = self.saved.lock();
        let read = || -> io::Result<()> {
            for line in BufReader::new(File::open(&self.path)?).lines() {
                self.import(serde_json::from_str(&line?)?);
            }
            Ok(())
        };
        if let Err(error) = read()
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot read the known client certificates; the file will be replaced");
        }
    }

    /// Replaces the file, if the table has changed.
    ///
    /// # Errors
    /// The file cannot be written, and keeps its previous contents.
    pub fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock();
        if *saved == self.table.lock().head() {
            return Ok(());
        }
        let mut lines = Vec::new();
        let mut cursor = Cursor::default();
        loop {
            let page = self.export(cursor);
            serde_json::to_writer(&mut lines, &page)?;
            lines.push(b'\n');
            cursor = page.next;
            if !page.has_more {
                break;
            }
        }
        replace_private(&self.path, &lines)?;
        *saved = cursor;
        Ok(())
    }
}
