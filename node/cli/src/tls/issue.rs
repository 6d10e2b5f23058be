//! Issues and renews certificates.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{Certificate, CertificateParams, PublicKeyData as _, RsaKeySize, SubjectPublicKeyInfo};
use x509_parser::prelude::X509Certificate;

use super::authority::{self, Authority, fingerprint, is_due, new_key, now_s, parse, validity_of};
use super::directory::Directory;
use super::files::{self, PRIVATE, PUBLIC, at, usage, with_certificate};
use super::ledger::{Event, Record};
use super::listing::{self, CertificateFile};
use super::{csr, revocation};
use crate::args::{DeviceArgs, IssueArgs};
use crate::exit::Failure;
use crate::out;

/// The least validity under a new CA for a certificate that the previous CA's expiry had cut short.
const UNCAPPED_VALIDITY: Duration = Duration::from_secs(365 * 86_400);

pub fn init(
    hosts: &[String],
    args: &IssueArgs,
    ca_validity: Duration,
) -> Result<Vec<CertificateFile>, Failure> {
    let mut servers = vec![("server", None, authority::server(hosts, args.validity)?)];
    if args.rsa {
        servers.push(("server-rsa", Some(RsaKeySize::_2048), authority::server(hosts, args.validity)?));
    }
    for name in ["ca"].into_iter().chain(servers.iter().map(|server| server.0)) {
        ensure_unused(&args.dir, name)?;
    }
    let authority = Authority::create(new_key(args.rsa.then_some(RsaKeySize::_3072))?, ca_validity)?;
    fs::create_dir_all(&args.dir).map_err(at(&args.dir))?;
    let mut paths = vec![args.dir.join("ca.pem")];
    files::create(&args.dir.join("ca.key"), &authority.key().serialize_pem(), PRIVATE)?;
    files::create(&paths[0], &files::encode_pem("CERTIFICATE", &authority.ca.der), PUBLIC)?;
    let (mut directory, _) = Directory::lock(&args.dir)?;
    for (name, rsa, params) in servers {
        paths.push(issue_server(&mut directory, &authority, name, params, rsa)?);
    }
    directory.scan()?;
    revocation::write(&mut directory, [&authority], None)?;
    out::say("give ca.pem to clients, and keep ca.key off the nodes");
    listing::written(&directory, &paths)
}

pub fn node(hosts: &[String], name: &str, args: &IssueArgs) -> Result<Vec<CertificateFile>, Failure> {
    let (mut directory, signers) = Directory::lock(&args.dir)?;
    check_names([name])?;
    ensure_unused(&args.dir, name)?;
    let params = authority::server(hosts, args.validity)?;
    if directory.ledger.records().is_empty() {
        directory.scan()?;
    }
    let authority = signers.for_servers();
    let path = issue_server(&mut directory, authority, name, params, key_size(args, authority))?;
    listing::written(&directory, &[path])
}

fn issue_server(
    directory: &mut Directory,
    authority: &Authority,
    name: &str,
    params: CertificateParams,
    rsa: Option<RsaKeySize>,
) -> Result<PathBuf, Failure> {
    let path = directory.path.join(format!("{name}.pem"));
    let key = new_key(rsa)?;
    let certificate = authority.sign(params, &key)?;
    commit(directory, new_record(&path, authority, &certificate)?)?;
    files::create(&key_file(&path), &key.serialize_pem(), PRIVATE)?;
    files::create(&path, &certificate.pem(), PUBLIC)?;
    Ok(path)
}

pub fn devices(args: &DeviceArgs) -> Result<Vec<CertificateFile>, Failure> {
    let requested_key = match (&args.csr, args.names.as_slice()) {
        (None, _) => None,
        (Some(path), [name]) => Some(csr::public_key(path, name)?),
        (Some(_), _) => return Err(usage("--csr takes one NAME: each device needs its own key")),
    };
    let (mut directory, signers) = Directory::lock(&args.issue.dir)?;
    check_names(args.names.iter().map(String::as_str))?;
    // A provisioning script runs this once per device, so it reads every file only if it must.
    if args.replace || requested_key.is_some() || directory.ledger.records().is_empty() {
        directory.scan()?;
    }
    let mut orders = Vec::new();
    for name in &args.names {
        let path = directory.path.join(format!("{name}.pem"));
        let predecessor = if args.replace {
            replaceable(&mut directory, name, &path)?
        } else {
            ensure_unused(&directory.path, name)?;
            None
        };
        let params = authority::device(name, args.organization.as_deref(), args.issue.validity)?;
        orders.push((path, params, predecessor));
    }

    let authority = &signers.current;
    let rsa = key_size(&args.issue, authority);
    let write = if args.replace { files::replace } else { files::create };
    let mut paths = Vec::new();
    for (path, params, predecessor) in orders {
        let (certificate, key) = if let Some(public_key) = &requested_key {
            (authority.sign(params, public_key)?, None)
        } else {
            let key = new_key(rsa)?;
            (authority.sign(params, &key)?, Some(key))
        };
        let mut record = new_record(&path, authority, &certificate)?;
        if let Some(public_key) = &requested_key {
            check_requested_key(&directory, public_key, &record.subject)?;
        }
        if let Some(predecessor) = predecessor {
            if predecessor.subject != record.subject {
                let subject = out::escaped(&predecessor.subject);
                return Err(at(&path)(format!(
                    "belongs to {subject}: pass the same --organization, or revoke it first"
                )));
            }
            record.replaces = Some(predecessor.fingerprint);
        } else {
            record.replaces = recorded_predecessor(&directory, &record);
        }
        warn_about_other_keys(&directory, &record);
        let has_stale_key =
            files::key(&key_file(&path)).is_ok_and(|old| fingerprint(old.der_bytes()) != record.key);
        commit(&mut directory, record)?;
        match key {
            Some(key) => write(&key_file(&path), &key.serialize_pem(), PRIVATE)?,
            None if has_stale_key => files::remove(&key_file(&path))?,
            None => {}
        }
        write(&path, &certificate.pem(), PUBLIC)?;
        paths.push(path);
    }
    listing::written(&directory, &paths)
}

/// A device keeps its certificate when the files here are moved away.
fn recorded_predecessor(directory: &Directory, new: &Record) -> Option<String> {
    let latest =
        directory.ledger.named(&new.name).rfind(|old| old.is_device && old.subject == new.subject)?;
    if directory.is_revoked(latest) { None } else { Some(latest.fingerprint.clone()) }
}

/// Checks that `--replace` would overwrite only a device's files, and returns its certificate unless that is revoked.
fn replaceable(directory: &mut Directory, name: &str, path: &Path) -> Result<Option<Record>, Failure> {
    if !path.exists() {
        // An interrupted command may have left the key.
        if !directory.ledger.named(name).next_back().is_some_and(|record| record.is_device) {
            ensure_unused(&directory.path, name)?;
        }
        return Ok(None);
    }
    match directory.record_in(path)? {
        Some(record) if record.is_device && directory.is_revoked(&record) => Ok(None),
        Some(record) if record.is_device => Ok(Some(record)),
        _ => Err(at(path)("not a device certificate of this CA, and nothing was changed")),
    }
}

fn check_requested_key(
    directory: &Directory,
    key: &SubjectPublicKeyInfo,
    subject: &str,
) -> Result<(), Failure> {
    let key = fingerprint(key.der_bytes());
    if directory.revoked_keys().contains(&key) {
        return Err(usage("the CSR's key has been revoked: generate a new key on the device"));
    }
    match directory.ledger.records().iter().find(|record| record.key == key && record.subject != subject) {
        Some(other) => Err(usage(format!(
            "the CSR's key belongs to {}: check that this is the right CSR, or generate a new key on the device",
            out::escaped(&other.subject)
        ))),
        None => Ok(()),
    }
}

fn warn_about_other_keys(directory: &Directory, new: &Record) {
    let is_other_key =
        |old: &Record| old.subject == new.subject && old.key != new.key && directory.is_valid(old);
    if directory.ledger.named(&new.name).any(is_other_key) {
        out::say(&format!(
            "warning: {} has a valid certificate for an earlier key: once the device has the new one, run \
             `rookery tls revoke --superseded NAME`",
            out::escaped(&new.name)
        ));
    }
}

/// One certificate that cannot be renewed does not hold up the others, or the CRL.
pub fn renew(
    dir: &Path,
    names: &[String],
    validity: Option<Duration>,
) -> Result<Vec<CertificateFile>, Failure> {
    let (mut directory, signers) = Directory::lock(dir)?;
    directory.scan()?;
    directory.ledger.commit()?;
    let mut errors = Vec::new();
    if directory.ledger.crl_validity().is_some() {
        errors.extend(revocation::publish(&mut directory, signers.all(), None).err());
    }
    revocation::warn_about_partial_revocations(&directory);
    signers.current.ensure_unexpired()?;
    let paths = if names.is_empty() {
        directory.found.certificate_files.clone()
    } else {
        names.iter().map(|name| directory.file(name)).collect()
    };
    // Another tool's CRL may list a certificate that was merely replaced, so it alone blocks no key.
    let revoked_keys =
        if directory.ledger.crl_validity().is_some() { directory.revoked_keys() } else { BTreeSet::new() };
    let mut renewed = Vec::new();
    let mut has_devices = false;
    for path in paths {
        let result = with_certificate(&path, |old| {
            let record = match directory.adopt(&path, old) {
                Some(record) if directory.is_revoked(&record) || revoked_keys.contains(&record.key) => {
                    Err("it is revoked: issue a certificate with a new key")
                }
                Some(record) if directory.has_ca_of(&record) => Ok(record),
                _ => Err("not a node or device certificate of this CA"),
            };
            let record = match record {
                Ok(record) => record,
                Err(_) if names.is_empty() => return Ok(()),
                Err(why) => return Err(at(&path)(why)),
            };
            let authority = if record.is_device { &signers.current } else { signers.for_servers() };
            let must_move = record.is_device && record.ca != authority.ca.id;
            if names.is_empty() && !must_move && !is_due(old) {
                return Ok(());
            }
            let validity = validity.unwrap_or_else(|| renewal_validity(old, signers.previous.as_ref()));
            reissue(&mut directory, authority, &path, old, validity)?;
            has_devices |= record.is_device;
            renewed.push(path.clone());
            Ok(())
        });
        errors.extend(result.err());
    }
    out::say(&format!("certificates renewed: {}", renewed.len()));
    if has_devices {
        out::say("deliver each device's new certificate, then record that with `rookery tls confirm NAME`");
    }
    if !errors.is_empty() {
        return Err(usage(errors.into_iter().map(|failure| failure.message).collect::<Vec<_>>().join("\n")));
    }
    listing::written(&directory, &renewed)
}

pub fn renewal_validity(old: &X509Certificate<'_>, previous: Option<&Authority>) -> Duration {
    let was_capped = previous.is_some_and(|ca| ca.expires_at_s() == old.validity().not_after.timestamp());
    if was_capped { validity_of(old).max(UNCAPPED_VALIDITY) } else { validity_of(old) }
}

/// Replaces `old`, which must be in the ledger, by a certificate with the same names and key.
pub fn reissue(
    directory: &mut Directory,
    authority: &Authority,
    path: &Path,
    old: &X509Certificate<'_>,
    validity: Duration,
) -> Result<(), Failure> {
    let certificate = authority.renew(old, validity).map_err(at(path))?;
    let mut record = new_record(path, authority, &certificate)?;
    if record.is_device {
        record.replaces = Some(fingerprint(old.as_raw()));
    }
    commit(directory, record)?;
    files::replace_certificate(path, &certificate.pem())
}

/// Records that each device has the certificate in its file.
pub fn confirm(dir: &Path, names: &[String]) -> Result<Vec<CertificateFile>, Failure> {
    let (mut directory, _) = Directory::lock(dir)?;
    directory.scan()?;
    let paths: Vec<_> = names.iter().map(|name| directory.file(name)).collect();
    for path in &paths {
        let record = directory.record_in(path)?;
        let record = record.ok_or_else(|| at(path)("not a certificate that this CA has issued"))?;
        if !directory.ledger.is_delivered(&record) {
            directory.ledger.stage(Event::Confirmed { fingerprint: record.fingerprint, at_s: now_s() });
        }
    }
    directory.ledger.commit()?;
    listing::written(&directory, &paths)
}

fn new_record(path: &Path, authority: &Authority, certificate: &Certificate) -> Result<Record, Failure> {
    Ok(Record::new(path, &authority.ca.id, &parse(certificate.der())?))
}

fn commit(directory: &mut Directory, record: Record) -> Result<(), Failure> {
    directory.ledger.stage(Event::Certificate(Box::new(record)));
    directory.ledger.commit()
}

fn key_file(certificate_file: &Path) -> PathBuf {
    certificate_file.with_extension("key")
}

fn key_size(args: &IssueArgs, authority: &Authority) -> Option<RsaKeySize> {
    if args.rsa && !authority.is_rsa() {
        out::say(
            "warning: a device without ECDSA cannot verify this CA's signatures: see `rookery tls init --rsa`",
        );
    }
    args.rsa.then_some(RsaKeySize::_2048)
}

fn check_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for name in names {
        if name.is_empty() || name.contains(|c: char| c == '/' || c.is_control()) || !seen.insert(name) {
            return Err(usage(format!("{name:?} is repeated, or cannot be a file name")));
        }
    }
    Ok(())
}

fn ensure_unused(dir: &Path, name: &str) -> Result<(), Failure> {
    let paths = ["pem", "key"].map(|extension| dir.join(format!("{name}.{extension}")));
    match paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        Some(path) => Err(at(path)(
            "already exists, and nothing was changed; see `rookery tls renew` and `rookery tls device --replace`, \
             or move it away",
        )),
        None => Ok(()),
    }
}
