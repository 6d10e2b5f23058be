//! Replaces the CA of a directory without locking out a device.
//!
//! During a rotation, `ca.pem` holds the new CA and then the previous one, and both sign a CRL. The new CA signs
//! device certificates at once, because nodes are quick to update. Server certificates move last, because every
//! client must first have the new `ca.pem`. Writing `ca.pem` is the commit point of both steps.

use std::collections::BTreeSet;
use std::fs;
use std::iter;
use std::path::Path;

use rcgen::{PublicKeyData as _, RsaKeySize};

use super::authority::{Authority, Ca, fingerprint, key_fingerprint, new_key, parse};
use super::directory::Directory;
use super::files::{self, PRIVATE, PUBLIC, at, usage, with_certificate};
use super::listing::{self, CertificateFile};
use super::{issue, revocation};
use crate::args::RotateArgs;
use crate::exit::{Exit, Failure};
use crate::out;

/// A subdirectory, where the keys cannot collide with those of devices.
const KEYS: &str = "rotation";
const PREVIOUS_KEY: &str = "rotation/previous.key";
const NEXT_KEY: &str = "rotation/next.key";
const NAMES_SHOWN_MAX: usize = 10;

pub struct Signers {
    pub current: Authority,
    /// Present during a rotation.
    pub previous: Option<Authority>,
}

impl Signers {
    /// Also completes a rotation's start that was interrupted after its commit point. The caller holds the lock.
    pub fn open(dir: &Path) -> Result<Self, Failure> {
        let ca_file = dir.join("ca.pem");
        if dir.join(NEXT_KEY).exists() {
            let next = files::key(&dir.join(NEXT_KEY))?;
            if with_certificate(&ca_file, |first| Ok(key_fingerprint(first)))?
                == fingerprint(next.der_bytes())
            {
                files::replace(&dir.join("ca.key"), &next.serialize_pem(), PRIVATE)?;
            }
            files::remove(&dir.join(NEXT_KEY))?;
        }
        let key = files::key(&dir.join("ca.key"))?;
        let current = with_certificate(&ca_file, |first| Authority::open(first, key))?;
        let mut previous = None;
        if dir.join(PREVIOUS_KEY).exists() {
            let key = files::key(&dir.join(PREVIOUS_KEY))?;
            let id = fingerprint(key.der_bytes());
            if id != current.ca.id
                && let Some(ca) = all_cas(dir).into_iter().find(|ca| ca.id == id)
            {
                previous = Some(Authority::open(&parse(&ca.der)?, key)?);
            }
        }
        Ok(Self { current, previous })
    }

    pub fn all(&self) -> impl Iterator<Item = &Authority> {
        iter::once(&self.current).chain(&self.previous)
    }

    pub fn for_servers(&self) -> &Authority {
        self.previous.as_ref().filter(|previous| previous.ensure_unexpired().is_ok()).unwrap_or(&self.current)
    }
}

fn all_cas(dir: &Path) -> Vec<Ca> {
    let ders = files::certificates(&dir.join("ca.pem")).unwrap_or_default();
    ders.iter().filter_map(|der| parse(der).ok()).map(|certificate| Ca::new(&certificate)).collect()
}

/// The CAs that [`Signers::open`] would find, for a reader without access to their keys.
pub fn cas_in(dir: &Path) -> Vec<Ca> {
    let mut cas = all_cas(dir);
    cas.truncate(if dir.join(PREVIOUS_KEY).exists() { 2 } else { 1 });
    cas
}

fn write_ca_file(dir: &Path, cas: &[Ca]) -> Result<(), Failure> {
    let text: String = cas.iter().map(|ca| files::encode_pem("CERTIFICATE", &ca.der)).collect();
    files::replace(&dir.join("ca.pem"), &text, PUBLIC)
}

/// Repeating it during a rotation creates no third CA.
pub fn start(args: &RotateArgs) -> Result<Vec<CertificateFile>, Failure> {
    let dir = &args.dir;
    let (mut directory, mut signers) = Directory::lock(dir)?;
    if signers.previous.is_some() {
        out::say("a rotation is already in progress");
    } else {
        if pem_has_key(&dir.join("ca.pem")) {
            return Err(usage(
                "ca.pem contains a private key, and nothing was changed: keep it only in ca.key",
            ));
        }
        let key = new_key(signers.current.is_rsa().then_some(RsaKeySize::_3072))?;
        let next = Authority::create(key, args.ca_validity)?;
        fs::create_dir_all(dir.join(KEYS))
            .and_then(|()| files::sync_parent(&dir.join(KEYS)))
            .map_err(at(dir))?;
        files::replace(&dir.join(PREVIOUS_KEY), &signers.current.key().serialize_pem(), PRIVATE)?;
        files::replace(&dir.join(NEXT_KEY), &next.key().serialize_pem(), PRIVATE)?;
        write_ca_file(dir, &[vec![next.ca.clone()], all_cas(dir)].concat())?;
        signers = Signers::open(dir)?;
        directory.cas.insert(0, next.ca);
    }
    directory.scan()?;
    directory.ledger.commit()?;
    // A node with a crl_file refuses the clients of a CA that has no list in it.
    if directory.ledger.crl_validity().is_some() || !directory.found.crl_files.is_empty() {
        revocation::publish(&mut directory, signers.all(), None)?;
    } else {
        out::say("if the nodes have a crl_file, run `rookery tls crl`: the new CA needs a CRL too");
    }
    out::say(
        "install ca.pem on every node, then run `rookery tls renew` and deliver ca.pem with each certificate",
    );
    listing::written(&directory, &[dir.join("ca.pem")])
}

fn pem_has_key(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| util::pem::has_private_key(&bytes))
}

pub fn finish(args: &RotateArgs) -> Result<Vec<CertificateFile>, Failure> {
    let dir = &args.dir;
    let (mut directory, signers) = Directory::lock(dir)?;
    let Some(previous) = &signers.previous else {
        return Err(usage("no rotation is in progress: start one with `rookery tls rotate-ca`"));
    };
    directory.scan()?;
    if !args.force {
        ensure_devices_have_moved(&directory, &signers.current.ca)?;
    }
    out::confirm("Does every client, including those with passwords, trust the new ca.pem?", args.yes)?;

    let mut paths = Vec::new();
    for path in directory.found.certificate_files.clone() {
        with_certificate(&path, |old| {
            let Some(record) = directory.adopt(&path, old) else { return Ok(()) };
            if record.is_device || directory.is_revoked(&record) || !directory.has_ca_of(&record) {
                return Ok(());
            }
            if record.ca == previous.ca.id {
                let validity = issue::renewal_validity(old, Some(previous));
                issue::reissue(&mut directory, &signers.current, &path, old, validity)?;
            }
            paths.push(path.clone());
            Ok(())
        })?;
    }
    directory.ledger.commit()?;
    if directory.ledger.crl_validity().is_some() {
        revocation::publish(&mut directory, [&signers.current], None)?;
    }
    // The key and certificate are kept, in case a forgotten device can only be reached through the retired CA.
    let retired = previous.key().serialize_pem() + &files::encode_pem("CERTIFICATE", &previous.ca.der);
    files::replace(&dir.join(KEYS).join(format!("retired-{}.key", previous.ca.id)), &retired, PRIVATE)?;
    let mut cas = all_cas(dir);
    cas.retain(|ca| ca.id != previous.ca.id);
    write_ca_file(dir, &cas)?;
    files::remove(&dir.join(PREVIOUS_KEY))?;
    directory.cas.truncate(1);
    paths.push(dir.join("ca.pem"));
    out::say("install these files on every node");
    listing::written(&directory, &paths)
}

fn ensure_devices_have_moved(directory: &Directory, current: &Ca) -> Result<(), Failure> {
    let devices = || directory.valid_records().filter(|record| record.is_device);
    let moved: BTreeSet<_> = devices()
        .filter(|record| record.ca == current.id && directory.ledger.is_delivered(record))
        .map(|record| &record.subject)
        .collect();
    let behind: BTreeSet<_> =
        devices().filter(|record| !moved.contains(&record.subject)).map(|record| &record.name).collect();
    if behind.is_empty() {
        return Ok(());
    }
    let mut names: Vec<_> = behind.iter().take(NAMES_SHOWN_MAX).map(|name| out::escaped(name)).collect();
    if behind.len() > NAMES_SHOWN_MAX {
        names.push(format!("and {} more", behind.len() - NAMES_SHOWN_MAX));
    }
    Err(Failure::new(
        Exit::Unsafe,
        format!(
            "these devices may still depend on the previous CA: {}; renew, deliver and confirm their certificates, \
             revoke them, or pass --force to lock them out",
            names.join(", ")
        ),
    ))
}
