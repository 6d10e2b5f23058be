//! Describes certificates: what is in a file, what a device has, and what the ledger has recorded.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Serialize;

use super::authority::{fingerprint, now_s, serial_hex};
use super::directory::Directory;
use super::expiry;
use super::files::{self, with_certificate};
use super::ledger::Record;
use crate::args::Format;
use crate::exit::{Exit, Failure};
use crate::out;

/// The first certificate in a PEM file, or a certificate in the ledger.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CertificateFile {
    /// The certificate's file. With `--all`, it may since have been replaced or deleted.
    file: String,
    subject: String,
    /// Unix time in seconds. In `tls ls`, the earliest expiry among the certificates that the device may have.
    expires_at_s: i64,
    /// The serial number of that certificate, in hexadecimal.
    serial: String,
    status: Status,
    /// In `tls ls`, when the renewed certificate in the file expires, if its delivery is unconfirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    renewal_expires_at_s: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Status {
    Valid,
    Expired,
    Revoked,
    /// Renewed, but the device may still have an earlier certificate.
    Unconfirmed,
    /// Renewed before the ledger existed, so the device may have an unrecorded certificate that expires earlier.
    Unknown,
    /// Issued by the CA that is being rotated out.
    PreviousCa,
    /// Issued by a CA that the directory does not have, or no longer has.
    OtherCa,
}

impl Status {
    fn of(directory: &Directory, record: &Record) -> Self {
        if directory.is_revoked(record) {
            Self::Revoked
        } else if record.is_expired() {
            Self::Expired
        } else if !directory.has_ca_of(record) {
            Self::OtherCa
        } else if !directory.ledger.is_delivered(record) {
            if record.replaces.is_some() { Self::Unconfirmed } else { Self::Unknown }
        } else if directory.cas.first().is_some_and(|current| current.id != record.ca) {
            Self::PreviousCa
        } else {
            Self::Valid
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Unconfirmed => "unconfirmed",
            Self::Unknown => "unknown",
            Self::PreviousCa => "previous_ca",
            Self::OtherCa => "other_ca",
        }
    }
}

pub fn recorded(directory: &Directory, record: &Record) -> CertificateFile {
    CertificateFile {
        file: files::shown(&directory.path.join(format!("{}.pem", record.name))),
        subject: record.subject.clone(),
        expires_at_s: record.expires_at_s,
        serial: record.serial.clone(),
        status: Status::of(directory, record),
        renewal_expires_at_s: None,
    }
}

fn in_file<'a>(
    directory: &'a Directory,
    path: &Path,
) -> Result<(CertificateFile, Option<&'a Record>), Failure> {
    with_certificate(path, |certificate| {
        let record = directory.ledger.get(&fingerprint(certificate.as_raw()));
        let expires_at_s = certificate.validity().not_after.timestamp();
        let status = match record {
            Some(record) => Status::of(directory, record),
            None if expires_at_s < now_s() => Status::Expired,
            None if certificate.is_ca() => Status::Valid,
            None => Status::OtherCa,
        };
        let row = CertificateFile {
            file: files::shown(path),
            subject: certificate.subject().to_string(),
            expires_at_s,
            serial: serial_hex(certificate.raw_serial()),
            status,
            renewal_expires_at_s: None,
        };
        Ok((row, record))
    })
}

/// The certificates that are in these files now.
pub fn written(directory: &Directory, paths: &[PathBuf]) -> Result<Vec<CertificateFile>, Failure> {
    paths.iter().map(|path| in_file(directory, path).map(|(row, _)| row)).collect()
}

/// One row per file, with the certificate that its device is known to have.
pub fn deployed(dir: &Path, names: &[String]) -> Result<Vec<CertificateFile>, Failure> {
    let directory = Directory::read(dir)?;
    let named: Vec<_> = names.iter().map(|name| directory.file(name)).collect();
    if let Some(missing) = named.iter().find(|path| !path.exists()) {
        let message = format!("{} does not exist: search the ledger with --all", files::shown(missing));
        return Err(Failure::new(Exit::NotFound, message));
    }
    let mut rows = Vec::new();
    let mut listed_keys = BTreeSet::new();
    for path in if names.is_empty() { &directory.found.certificate_files } else { &named } {
        let (mut row, record) = in_file(&directory, path)?;
        if let Some(record) = record {
            let held: Vec<_> = directory.ledger.possibly_held(record).collect();
            listed_keys.extend(held.iter().map(|held| held.key.clone()));
            if row.status == Status::Unconfirmed
                && let Some(first) = held.iter().min_by_key(|held| held.expires_at_s)
            {
                row.renewal_expires_at_s = Some(row.expires_at_s);
                row.expires_at_s = first.expires_at_s;
                row.serial.clone_from(&first.serial);
            }
        }
        rows.push(row);
    }
    let unlisted = directory.valid_records().filter(|record| !listed_keys.contains(&record.key)).count();
    if names.is_empty() && unlisted > 0 {
        out::say(&format!("valid certificates whose file is gone or has another key: {unlisted}; see --all"));
    }
    if directory.cas.len() > 1 {
        out::say("a CA rotation is in progress: complete it with `rookery tls rotate-ca --finish`");
    }
    Ok(rows)
}

/// One row per certificate in the ledger. `wanted` are file names, Common Names or serial numbers.
pub fn history(dir: &Path, wanted: &[String]) -> Result<Vec<CertificateFile>, Failure> {
    let directory = Directory::read(dir)?;
    let matches = |record: &Record, text: &String| {
        record.name == text.strip_suffix(".pem").unwrap_or(text)
            || record.common_name.as_ref() == Some(text)
            || record.serial.eq_ignore_ascii_case(&text.replace(':', ""))
    };
    let records = directory.ledger.records();
    if let Some(text) = wanted.iter().find(|text| !records.iter().any(|record| matches(record, text))) {
        return Err(Failure::new(Exit::NotFound, format!("the ledger has no certificate for {text:?}")));
    }
    let is_wanted = |record: &&Record| wanted.is_empty() || wanted.iter().any(|text| matches(record, text));
    Ok(records.iter().filter(is_wanted).map(|record| recorded(&directory, record)).collect())
}

/// The columns after the subject.
#[derive(Clone, Copy)]
pub enum Columns {
    Basic,
    Status,
    StatusAndSerial,
}

pub fn show(format: Format, mut files: Vec<CertificateFile>, columns: Columns) -> Result<(), Failure> {
    files.sort_by_key(|file| file.expires_at_s);
    out::show(format, &files, |files| {
        let rows = files.iter().map(|file| {
            let (expires, left) = expiry(file.expires_at_s);
            [
                file.file.clone(),
                expires,
                left,
                file.subject.clone(),
                file.status.name().to_owned(),
                file.serial.clone(),
            ]
        });
        let head = ["FILE", "EXPIRES", "LEFT", "SUBJECT", "STATUS", "SERIAL"];
        match columns {
            Columns::Basic => first_columns::<4>(head, rows),
            Columns::Status => first_columns::<5>(head, rows),
            Columns::StatusAndSerial => out::table(head, rows),
        }
    })
}

fn first_columns<const N: usize>(head: [&str; 6], rows: impl Iterator<Item = [String; 6]>) -> String {
    let rows = rows.map(|mut row| std::array::from_fn(|column| std::mem::take(&mut row[column])));
    out::table::<N>(std::array::from_fn(|column| head[column]), rows)
}
