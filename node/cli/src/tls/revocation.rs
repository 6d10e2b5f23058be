//! Revokes certificates. The ledger is authoritative, and the CRL is derived from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use rcgen::RevokedCertParams;
use schemars::JsonSchema;
use serde::Serialize;
use time::OffsetDateTime;
use util::pem;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

use super::authority::{Authority, now_s, serial_hex};
use super::directory::Directory;
use super::files::{self, PUBLIC, at, usage};
use super::ledger::{Event, Origin, Record};
use super::listing::{self, CertificateFile};
use crate::args::RevokeArgs;
use crate::exit::{Exit, Failure};
use crate::out;

const CRL_FILE: &str = "crl.pem";
/// Long, because an expired CRL locks out every device, and nodes get a new one by push, not by polling.
const CRL_VALIDITY: Duration = Duration::from_secs(365 * 86_400);

/// The file with the CRL of each CA.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CrlFile {
    pub file: String,
    /// Unix time in seconds.
    pub expires_at_s: i64,
    /// The number of certificates listed.
    pub revoked: usize,
}

pub fn crl(dir: &Path, validity: Option<Duration>) -> Result<CrlFile, Failure> {
    let (mut directory, signers) = Directory::lock(dir)?;
    directory.scan()?;
    publish(&mut directory, signers.all(), validity)
}

pub fn revoke(args: &RevokeArgs) -> Result<Vec<CertificateFile>, Failure> {
    let (mut directory, signers) = Directory::lock(&args.dir)?;
    directory.scan()?;
    let mut records = Vec::new();
    for name in &args.names {
        let current = current_record(&mut directory, name)?;
        let mut all = certificates_of(&directory, name, current.as_ref())?;
        if args.superseded {
            let current =
                current.ok_or_else(|| usage(format!("{name:?} has no current certificate file")))?;
            if !directory.ledger.is_delivered(&current) {
                return Err(Failure::new(
                    Exit::Unsafe,
                    format!(
                        "{name:?} may still use an earlier certificate: deliver the new one, and run `rookery tls confirm`"
                    ),
                ));
            }
            all.retain(|record| record.fingerprint != current.fingerprint);
            for record in all.iter().filter(|record| record.key == current.key) {
                directory.ledger.stage(Event::Superseded { fingerprint: record.fingerprint.clone() });
            }
        }
        records.extend(all);
    }
    for text in &args.serials {
        let serial = serial_hex(&serial_bytes(text)?);
        let known = records.len();
        records.extend(directory.ledger.records().iter().filter(|record| record.serial == serial).cloned());
        if records.len() == known {
            revoke_unrecorded(&mut directory, serial, args)?;
        }
    }
    let mut seen = BTreeSet::new();
    records.retain(|record| seen.insert(record.fingerprint.clone()));

    // Also those of a retired CA, so that their keys are never certified again.
    for record in &records {
        stage(&mut directory, &record.ca, &record.serial, now_s());
    }
    if !records.is_empty() {
        out::confirm(&format!("Permanently revoke {} certificate(s)?", records.len()), args.yes)?;
    }
    publish(&mut directory, signers.all(), None)?;
    warn_about_gaps(&directory, &records);
    warn_about_partial_revocations(&directory);
    out::say("a node refuses and disconnects these clients only once its listener's crl_file has this list");
    Ok(records.iter().map(|record| listing::recorded(&directory, record)).collect())
}

fn current_record(directory: &mut Directory, name: &str) -> Result<Option<Record>, Failure> {
    let path = directory.file(name);
    if !path.exists() {
        return Ok(None);
    }
    match directory.record_in(&path) {
        Ok(None) => Err(at(&path)("not a node or device certificate of this CA")),
        Ok(record) => Ok(record),
        // The scan has reported the damaged file, and the ledger does not need it.
        Err(_) => Ok(None),
    }
}

/// Every certificate with which the holder of a name can log in: those with its subject, or with one of its keys.
fn certificates_of(
    directory: &Directory,
    name: &str,
    current: Option<&Record>,
) -> Result<Vec<Record>, Failure> {
    let stem = name.strip_suffix(".pem").unwrap_or(name);
    let records = directory.ledger.records();
    let has_name = |record: &&Record| {
        record.name == stem || record.is_device && record.common_name.as_deref() == Some(name)
    };
    let subjects: BTreeSet<&str> =
        records.iter().filter(has_name).map(|record| record.subject.as_str()).collect();
    let subject = match (current, subjects.first()) {
        (Some(current), _) => current.subject.as_str(),
        (None, Some(only)) if subjects.len() == 1 => *only,
        (None, Some(_)) => {
            return Err(usage(format!(
                "{name:?} is ambiguous, and nothing was changed: choose from `rookery tls ls --all` with --serial"
            )));
        }
        (None, None) => {
            return Err(Failure::new(
                Exit::NotFound,
                format!(
                    "no certificate is named {name:?}, and nothing was changed: see `rookery tls ls --all`"
                ),
            ));
        }
    };
    // Tenants may reuse a Common Name, and servers share theirs.
    let is_same = |record: &Record| record.subject == subject && (record.is_device || record.name == stem);
    let same = records.iter().filter(|record| is_same(record));
    let keys: BTreeSet<&str> = same.chain(current).map(|record| record.key.as_str()).collect();
    let is_covered = |record: &Record| keys.contains(record.key.as_str()) && record.subject == subject;
    let is_related = |record: &&Record| has_name(record) || keys.contains(record.key.as_str());
    for other in directory.valid_records().filter(is_related).filter(|record| !is_covered(record)) {
        out::say(&format!(
            "warning: {} has another subject, and stays valid: revoke it with --serial {}",
            out::escaped(&other.subject),
            other.serial
        ));
    }
    Ok(records.iter().filter(|record| is_covered(record)).cloned().collect())
}

fn revoke_unrecorded(directory: &mut Directory, serial: String, args: &RevokeArgs) -> Result<(), Failure> {
    if !args.force {
        return Err(Failure::new(
            Exit::NotFound,
            format!(
                "serial number {serial} is not in the ledger, and nothing was changed: check it, or pass --force"
            ),
        ));
    }
    for ca in directory.cas.clone() {
        stage(directory, &ca.id, &serial, now_s());
    }
    Ok(())
}

fn serial_bytes(text: &str) -> Result<Vec<u8>, Failure> {
    let digits = text.trim_start_matches("0x").replace(':', "");
    let number = BigUint::parse_bytes(digits.as_bytes(), 16);
    let bytes = number.map(|number| number.to_bytes_be());
    bytes.ok_or_else(|| usage(format!("{text:?} is not a serial number: expected hexadecimal digits")))
}

fn stage(directory: &mut Directory, ca: &str, serial: &str, at_s: i64) {
    if !directory.ledger.revoked().contains(ca, serial) {
        directory.ledger.stage(Event::Revoked { ca: ca.to_owned(), serial: serial.to_owned(), at_s });
    }
}

/// Names the certificates that the CRL cannot cover.
fn warn_about_gaps(directory: &Directory, revoked: &[Record]) {
    for record in revoked {
        let name = out::escaped(&record.name);
        if record.is_device && record.origin != Origin::Issued {
            out::say(&format!(
                "warning: {name} predates the ledger. If it was renewed back then, the device may hold an unrecorded \
                 certificate, which stays valid: also run `rookery ban add user USER`"
            ));
        }
        if !directory.has_ca_of(record) && !record.is_expired() {
            out::say(&format!(
                "warning: {name} has a certificate of a retired CA: check that no ca_file still has that CA"
            ));
        }
    }
}

/// `openssl ca -revoke` and `--serial` revoke one certificate, while its key may have others.
pub fn warn_about_partial_revocations(directory: &Directory) {
    let revoked_keys = directory.revoked_keys();
    for record in directory.valid_records().filter(|record| revoked_keys.contains(&record.key)) {
        out::say(&format!(
            "warning: {} has a revoked certificate, but {} is valid for the same key: run `rookery tls revoke NAME`, \
             with --superseded if the key is safe",
            out::escaped(&record.name),
            record.serial
        ));
    }
}

/// As [`write`], and says what to do with the file.
pub fn publish<'a>(
    directory: &mut Directory,
    authorities: impl IntoIterator<Item = &'a Authority>,
    validity: Option<Duration>,
) -> Result<CrlFile, Failure> {
    let is_first = directory.ledger.crl_validity().is_none();
    let written = write(directory, authorities, validity)?;
    if is_first {
        for source in &directory.found.crl_files {
            let source = out::escaped(&files::shown(source));
            out::say(&format!("imported {source}: from now on, install only CRLs that `rookery tls` writes"));
        }
        if directory.found.crl_files.is_empty() {
            out::say(
                "if the nodes already use a CRL of this CA, copy it here as old.crl and run `rookery tls crl` first",
            );
        }
    }
    out::say(&format!("install {} as crl_file on every node", written.file));
    Ok(written)
}

/// Commits the ledger, and writes a fresh CRL of each authority. The directory must have been scanned.
pub fn write<'a>(
    directory: &mut Directory,
    authorities: impl IntoIterator<Item = &'a Authority>,
    validity: Option<Duration>,
) -> Result<CrlFile, Failure> {
    let path = directory.path.join(CRL_FILE);
    let configured = directory.ledger.crl_validity();
    let validity = validity.or(configured).unwrap_or(CRL_VALIDITY);
    if configured != Some(validity) {
        directory.ledger.stage(Event::Crl { validity_s: validity.as_secs() });
    }
    // The time keeps the number increasing even if the previous file is lost.
    let number = (&directory.found.crl_number_max + 1_u32).max(BigUint::from(now_s().unsigned_abs()));
    let mut text = String::new();
    let mut revoked = 0;
    for authority in authorities {
        let ca = &authority.ca.id;
        let found: Vec<_> =
            directory.found.revoked.by_ca(ca).map(|(serial, at_s)| (serial.clone(), *at_s)).collect();
        for (serial, at_s) in found {
            stage(directory, ca, &serial, at_s);
        }
        let entries = entries(directory, ca)?;
        revoked += entries.len();
        text += &authority.sign_crl(entries, number.to_bytes_be(), validity)?;
    }
    text += &lists_of_other_cas(directory, &path)?;
    directory.ledger.commit()?;
    files::replace(&path, &text, PUBLIC)?;

    let file = files::shown(&path);
    Ok(CrlFile { file, expires_at_s: now_s().saturating_add_unsigned(validity.as_secs()), revoked })
}

/// Leaves out certificates that expired long ago: a node hashes the whole CRL in every handshake.
fn entries(directory: &Directory, ca: &str) -> Result<Vec<RevokedCertParams>, Failure> {
    let mut expiries = BTreeMap::new();
    for record in directory.ledger.records().iter().filter(|record| record.ca == ca) {
        let latest = expiries.entry(&record.serial).or_insert(record.expires_at_s);
        *latest = record.expires_at_s.max(*latest);
    }
    let horizon_s = now_s().saturating_sub_unsigned(CRL_VALIDITY.as_secs());
    let mut entries = Vec::new();
    for (serial, at_s) in directory.ledger.revoked().by_ca(ca) {
        if expiries.get(serial).is_none_or(|expires_at_s| *expires_at_s > horizon_s) {
            entries.push(RevokedCertParams {
                serial_number: serial_bytes(serial)?.into(),
                revocation_time: OffsetDateTime::from_unix_timestamp(*at_s)
                    .unwrap_or(OffsetDateTime::UNIX_EPOCH),
                reason_code: None,
                invalidity_date: None,
            });
        }
    }
    Ok(entries)
}

/// The lists in the existing file that must be kept as they are, such as that of an intermediate's root.
fn lists_of_other_cas(directory: &Directory, path: &Path) -> Result<String, Failure> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(String::new()),
        read => read.map_err(at(path))?,
    };
    if pem::certificates(&bytes).is_ok() || pem::has_private_key(&bytes) {
        return Err(at(path)("contains a certificate or key, and nothing was changed: move it away"));
    }
    let lists = pem::revocation_lists(&bytes).map_err(|error| {
        at(path)(format!("{error}; the CRL was not changed: repair the file, or move it away"))
    })?;
    let mut text = String::new();
    for der in &lists {
        let (_, list) = CertificateRevocationList::from_der(der).map_err(|_| {
            at(path)("contains a corrupt CRL, and was not changed: repair it, or move it away")
        })?;
        if !directory.cas.iter().any(|ca| ca.has_signed_list(&list)) {
            text += &files::encode_pem("X509 CRL", der);
        }
    }
    Ok(text)
}
