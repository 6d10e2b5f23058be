//! The append-only record of what a CA has issued and revoked, one JSON event per line.
//!
//! An event is committed before the file that it describes is written. An interrupted command can therefore leave a
//! record without a certificate, but never a certificate that cannot be revoked.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::{self, Read as _};
use std::iter;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::X509Certificate;

use super::authority::{fingerprint, key_fingerprint, now_s, serial_hex};
use super::files::{self, at};
use crate::exit::Failure;
use crate::out;

const FILE: &str = "ledger.jsonl";

/// How a certificate entered the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    Issued,
    /// Found in the directory.
    Adopted,
    /// Found in the directory, and newer than its key: it has overwritten a certificate that was never recorded.
    AdoptedRenewal,
}

/// A server or device certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The file name without `.pem`, when the certificate was recorded.
    pub name: String,
    pub subject: String,
    pub common_name: Option<String>,
    pub serial: String,
    pub expires_at_s: i64,
    pub is_device: bool,
    pub origin: Origin,
    /// Identifies the record. Serial numbers of adopted certificates may repeat.
    pub fingerprint: String,
    /// The fingerprint of the issuer's public key.
    pub ca: String,
    /// The fingerprint of the subject's public key.
    pub key: String,
    /// The fingerprint of the certificate that the device has until this one is delivered.
    pub replaces: Option<String>,
    /// DER in base64, for audits and for other tools.
    certificate: String,
}

impl Record {
    pub fn new(path: &Path, ca: &str, certificate: &X509Certificate<'_>) -> Self {
        let common_name = certificate.subject().iter_common_name().next().and_then(net::attribute_text);
        Self {
            name: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            subject: certificate.subject().to_string(),
            common_name,
            serial: serial_hex(certificate.raw_serial()),
            expires_at_s: certificate.validity().not_after.timestamp(),
            is_device: !is_server(certificate),
            origin: Origin::Issued,
            fingerprint: fingerprint(certificate.as_raw()),
            ca: ca.to_owned(),
            key: key_fingerprint(certificate),
            replaces: None,
            certificate: STANDARD.encode(certificate.as_raw()),
        }
    }

    pub fn is_expired(&self) -> bool {
        self.expires_at_s < now_s()
    }
}

/// Certificates from other tools often allow both purposes, but only a server needs a host name.
fn is_server(certificate: &X509Certificate<'_>) -> bool {
    match certificate.extended_key_usage().ok().flatten() {
        Some(usage) if usage.value.server_auth != usage.value.client_auth => usage.value.server_auth,
        _ => certificate.subject_alternative_name().ok().flatten().is_some_and(|names| {
            let mut names = names.value.general_names.iter();
            names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_)))
        }),
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Certificate(Box<Record>),
    /// The operator has confirmed that the device has this certificate.
    Confirmed {
        fingerprint: String,
        at_s: i64,
    },
    Revoked {
        ca: String,
        serial: String,
        at_s: i64,
    },
    /// This certificate was revoked only because it was replaced, so its key is still good.
    Superseded {
        fingerprint: String,
    },
    /// From now on, these commands maintain the CRL.
    Crl {
        validity_s: u64,
    },
}

/// The time of each revocation, by CA and serial number.
#[derive(Debug, Default)]
pub struct Revocations(BTreeMap<String, BTreeMap<String, i64>>);

impl Revocations {
    pub fn insert(&mut self, ca: String, serial: String, at_s: i64) {
        self.0.entry(ca).or_default().entry(serial).or_insert(at_s);
    }

    pub fn contains(&self, ca: &str, serial: &str) -> bool {
        self.0.get(ca).is_some_and(|serials| serials.contains_key(serial))
    }

    pub fn by_ca(&self, ca: &str) -> impl Iterator<Item = (&String, &i64)> {
        self.0.get(ca).into_iter().flatten()
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    path: PathBuf,
    /// Holds the lock on the directory. `None` only for a reader that found no ledger.
    file: Option<File>,
    /// The length of the file without a torn last line.
    committed_bytes: u64,
    staged: Vec<u8>,
    records: Vec<Record>,
    by_fingerprint: BTreeMap<String, usize>,
    by_name: BTreeMap<String, Vec<usize>>,
    confirmed: BTreeSet<String>,
    superseded: BTreeSet<String>,
    revoked: Revocations,
    crl_validity: Option<Duration>,
}

impl Ledger {
    /// Opens the ledger for writing, once no other command is using it.
    pub fn lock(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(FILE);
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.map_err(at(&path))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                out::say("waiting for another `rookery tls` in this directory");
                file.lock().map_err(at(&path))?;
            }
            Err(TryLockError::Error(error)) => return Err(at(&path)(error)),
        }
        Self::load(path, file)
    }

    /// Opens the ledger without writing to the directory.
    pub fn read(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(FILE);
        let file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            opened => opened.map_err(at(&path))?,
        };
        file.lock_shared().map_err(at(&path))?;
        Self::load(path, file)
    }

    fn load(path: PathBuf, mut file: File) -> Result<Self, Failure> {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map_err(at(&path))?;
        let mut ledger = Self { path, file: Some(file), ..Self::default() };
        for (index, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
            let is_terminated = line.ends_with(b"\n");
            let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
            match serde_json::from_slice::<Event>(text) {
                Ok(event) => ledger.apply(event),
                // A torn write, whose command failed before it wrote any other file.
                Err(_) if !is_terminated => break,
                Err(_) if text.is_empty() => {}
                Err(error) => {
                    return Err(at(&ledger.path)(format!(
                        "line {} is corrupt ({error}): restore it from a backup, or delete the line and lose its record",
                        index + 1
                    )));
                }
            }
            ledger.committed_bytes += line.len() as u64;
            if !is_terminated {
                ledger.staged.push(b'\n');
            }
        }
        Ok(ledger)
    }

    fn apply(&mut self, event: Event) {
        match event {
            // Merging two copies of a ledger repeats lines.
            Event::Certificate(record) if self.by_fingerprint.contains_key(&record.fingerprint) => {}
            Event::Certificate(record) => {
                self.by_fingerprint.insert(record.fingerprint.clone(), self.records.len());
                self.by_name.entry(record.name.clone()).or_default().push(self.records.len());
                self.records.push(*record);
            }
            Event::Confirmed { fingerprint, .. } => {
                self.confirmed.insert(fingerprint);
            }
            Event::Superseded { fingerprint } => {
                self.superseded.insert(fingerprint);
            }
            Event::Revoked { ca, serial, at_s } => self.revoked.insert(ca, serial, at_s),
            Event::Crl { validity_s } => self.crl_validity = Some(Duration::from_secs(validity_s)),
        }
    }

    /// Applies an event in memory; [`Self::commit`] makes it durable.
    pub fn stage(&mut self, event: Event) {
        serde_json::to_writer(&mut self.staged, &event).expect("an event has only strings and integers");
        self.staged.push(b'\n');
        self.apply(event);
    }

    pub fn commit(&mut self) -> Result<(), Failure> {
        if self.staged.is_empty() {
            return Ok(());
        }
        let append = || -> io::Result<()> {
            let file = self.file.as_ref().ok_or(io::ErrorKind::ReadOnlyFilesystem)?;
            file.set_len(self.committed_bytes)?;
            file.write_all_at(&self.staged, self.committed_bytes)?;
            file.sync_data()?;
            if self.committed_bytes == 0 { files::sync_parent(&self.path) } else { Ok(()) }
        };
        append().map_err(at(&self.path))?;
        self.committed_bytes += self.staged.len() as u64;
        self.staged.clear();
        Ok(())
    }

    /// All certificates, in the order in which they were recorded.
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    pub fn get(&self, fingerprint: &str) -> Option<&Record> {
        self.by_fingerprint.get(fingerprint).map(|index| &self.records[*index])
    }

    pub fn named(&self, name: &str) -> impl DoubleEndedIterator<Item = &Record> {
        self.by_name.get(name).into_iter().flatten().map(|index| &self.records[*index])
    }

    /// A device is assumed to have its first certificate, but a replacement only once that is confirmed.
    pub fn is_delivered(&self, record: &Record) -> bool {
        let is_first = record.replaces.is_none() && record.origin != Origin::AdoptedRenewal;
        is_first || self.confirmed.contains(&record.fingerprint)
    }

    /// The certificates that a device may have: `newest` and its predecessors, back to the last delivered one.
    pub fn possibly_held<'a>(&'a self, newest: &'a Record) -> impl Iterator<Item = &'a Record> {
        let predecessor = move |record: &&'a Record| {
            if self.is_delivered(record) { None } else { self.get(record.replaces.as_deref()?) }
        };
        iter::successors(Some(newest), predecessor).take(self.records.len() + 1)
    }

    pub fn is_superseded(&self, record: &Record) -> bool {
        self.superseded.contains(&record.fingerprint)
    }

    pub fn revoked(&self) -> &Revocations {
        &self.revoked
    }

    /// The validity of the CRL, if these commands maintain one.
    pub fn crl_validity(&self) -> Option<Duration> {
        self.crl_validity
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn revoke(dir: &Path, serial: &str) {
        let mut ledger = Ledger::lock(dir).expect("it opens");
        ledger.stage(Event::Revoked { ca: "ca".to_owned(), serial: serial.to_owned(), at_s: 1 });
        ledger.commit().expect("written");
    }

    #[test]
    fn a_ledger_cut_at_any_byte_keeps_its_complete_events_and_accepts_more() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(FILE);
        revoke(dir.path(), "01");
        let first_bytes = fs::read(&path).expect("it exists").len();
        revoke(dir.path(), "02");
        let whole = fs::read(&path).expect("it exists");
        for length in first_bytes - 1..=whole.len() {
            fs::write(&path, &whole[..length]).expect("written");
            revoke(dir.path(), "03");
            let ledger = Ledger::read(dir.path()).expect("it opens");
            let serials: Vec<_> = ledger.revoked().by_ca("ca").map(|(serial, _)| serial.as_str()).collect();
            let expected: &[&str] =
                if length + 1 < whole.len() { &["01", "03"] } else { &["01", "02", "03"] };
            assert_eq!(serials, expected, "cut at {length}");
        }
    }

    #[test]
    fn a_corrupt_line_is_an_error_and_is_not_truncated() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(FILE);
        fs::write(&path, "\n{\"revoked\n").expect("written");
        assert!(Ledger::lock(dir.path()).expect_err("corrupt").message.contains("line 2"));
        assert_eq!(fs::read_to_string(&path).expect("it exists"), "\n{\"revoked\n");
    }
}
