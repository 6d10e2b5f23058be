//! A CA's directory: its ledger, reconciled with the certificates and CRLs that lie beside it.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use net::issuance::issued_at_s;
use util::pem;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::authority::{Ca, fingerprint, serial_hex};
use super::files::{self, at, with_certificate};
use super::ledger::{Event, Ledger, Origin, Record, Revocations};
use super::rotation::{self, Signers};
use crate::exit::Failure;
use crate::out;

pub struct Directory {
    pub path: PathBuf,
    pub ledger: Ledger,
    /// The current CA, followed by the previous one during a rotation.
    pub cas: Vec<Ca>,
    /// What [`Self::scan`] has found.
    pub found: Found,
}

#[derive(Default)]
pub struct Found {
    pub certificate_files: Vec<PathBuf>,
    /// The files with a CRL of one of the directory's CAs, whichever tool wrote them.
    pub crl_files: Vec<PathBuf>,
    pub revoked: Revocations,
    pub crl_number_max: BigUint,
}

impl Directory {
    /// Opens the directory for one command that changes it.
    pub fn lock(path: &Path) -> Result<(Self, Signers), Failure> {
        let key = path.join("ca.key");
        fs::metadata(&key).map_err(|error| {
            at(&key)(format!("{error}; pass the CA's --dir, or create one with `rookery tls init`"))
        })?;
        let ledger = Ledger::lock(path)?;
        let signers = Signers::open(path)?;
        let cas = signers.all().map(|authority| authority.ca.clone()).collect();
        Ok((Self { path: path.to_owned(), ledger, cas, found: Found::default() }, signers))
    }

    /// Opens and scans any directory, even one that is read-only or has no CA.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let ledger = Ledger::read(path)?;
        let cas = rotation::cas_in(path);
        let mut directory = Self { path: path.to_owned(), ledger, cas, found: Found::default() };
        directory.scan()?;
        Ok(directory)
    }

    /// The certificate file of a name, which may already end in `.pem`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(format!("{}.pem", name.strip_suffix(".pem").unwrap_or(name)))
    }

    /// Adopts unrecorded certificates, and reads all CRLs. Reports other files, so that a damaged certificate does
    /// not expire unnoticed, and a damaged CRL is not forgotten.
    pub fn scan(&mut self) -> Result<(), Failure> {
        self.found = Found::default();
        for path in files::list(&self.path, &["pem", "crl"])? {
            let has_lists = self.read_lists(&path);
            let result = if path.extension().is_some_and(|extension| extension == "pem") {
                self.record_in(&path).map(|_| self.found.certificate_files.push(path.clone()))
            } else {
                Err(at(&path)("contains no readable CRL"))
            };
            if let Err(failure) = result
                && !has_lists
            {
                out::say(&format!("skipping {}", out::escaped(&failure.message)));
            }
        }
        Ok(())
    }

    /// Returns whether the file has a CRL of any CA.
    fn read_lists(&mut self, path: &Path) -> bool {
        let bytes = fs::read(path).unwrap_or_default();
        let ders = pem::revocation_lists(&bytes).unwrap_or_else(|_| vec![bytes.into()]);
        let mut has_lists = false;
        for (_, list) in ders.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok()) {
            has_lists = true;
            let Some(ca) = self.cas.iter().find(|ca| ca.has_signed_list(&list)) else { continue };
            for entry in list.iter_revoked_certificates() {
                let serial = serial_hex(entry.raw_serial());
                self.found.revoked.insert(ca.id.clone(), serial, entry.revocation_date.timestamp());
            }
            if let Some(number) = list.crl_number().filter(|number| **number > self.found.crl_number_max) {
                self.found.crl_number_max = number.clone();
            }
            self.found.crl_files.push(path.to_owned());
        }
        self.found.crl_files.dedup();
        has_lists
    }

    /// The record of the certificate in a file. `None`: it is a CA certificate, or another CA has issued it.
    pub fn record_in(&mut self, path: &Path) -> Result<Option<Record>, Failure> {
        with_certificate(path, |certificate| Ok(self.adopt(path, certificate)))
    }

    /// As [`Self::record_in`], for a certificate that has been read.
    pub fn adopt(&mut self, path: &Path, certificate: &X509Certificate<'_>) -> Option<Record> {
        if let Some(known) = self.ledger.get(&fingerprint(certificate.as_raw())) {
            return Some(known.clone());
        }
        if certificate.is_ca() {
            return None;
        }
        let ca = self.cas.iter().find(|ca| ca.has_signed(certificate))?;
        let mut record = Record::new(path, &ca.id, certificate);
        record.origin = Origin::Adopted;
        if record.is_device {
            let is_predecessor =
                |old: &&Record| old.key == record.key && old.expires_at_s <= record.expires_at_s;
            let replaces =
                self.ledger.named(&record.name).rfind(is_predecessor).map(|old| old.fingerprint.clone());
            record.replaces = replaces;
            if is_newer_than_its_key(path, certificate) {
                record.origin = Origin::AdoptedRenewal;
            }
        }
        self.ledger.stage(Event::Certificate(Box::new(record.clone())));
        Some(record)
    }

    pub fn has_ca_of(&self, record: &Record) -> bool {
        self.cas.iter().any(|ca| ca.id == record.ca)
    }

    pub fn is_revoked(&self, record: &Record) -> bool {
        self.ledger.revoked().contains(&record.ca, &record.serial)
            || self.found.revoked.contains(&record.ca, &record.serial)
    }

    /// The keys that must be presumed compromised, because one of their certificates is revoked.
    pub fn revoked_keys(&self) -> BTreeSet<String> {
        let revoked = self.ledger.records().iter().filter(|record| self.is_revoked(record));
        revoked.filter(|record| !self.ledger.is_superseded(record)).map(|record| record.key.clone()).collect()
    }

    /// Whether a node with this directory's `ca.pem` and CRL accepts the certificate.
    pub fn is_valid(&self, record: &Record) -> bool {
        self.has_ca_of(record) && !record.is_expired() && !self.is_revoked(record)
    }

    pub fn valid_records(&self) -> impl Iterator<Item = &Record> {
        self.ledger.records().iter().filter(|record| self.is_valid(record))
    }
}

/// A key file is written just after its first certificate is signed, and never by a renewal.
fn is_newer_than_its_key(path: &Path, certificate: &X509Certificate<'_>) -> bool {
    // File systems keep coarser time than the clock.
    const TOLERANCE_S: i64 = 2;
    let written_at_s = fs::metadata(path.with_extension("key")).ok().map(|key| key.mtime());
    written_at_s
        .zip(issued_at_s(certificate))
        .is_some_and(|(written, issued)| written + TOLERANCE_S <= issued)
}
