//! Reads the files of a CA's directory, and writes them atomically.

use std::fmt::Display;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::KeyPair;
use rustls::pki_types::CertificateDer;
use tempfile::NamedTempFile;
use util::pem;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::exit::{Exit, Failure};

pub const PUBLIC: u32 = 0o644;
pub const PRIVATE: u32 = 0o600;

pub fn usage(what: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, what)
}

pub fn at<E: Display>(path: &Path) -> impl Fn(E) -> Failure {
    move |error| usage(format!("{}: {error}", path.display()))
}

pub fn shown(path: &Path) -> String {
    path.strip_prefix(".").unwrap_or(path).display().to_string()
}

pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    pem::certificates(&fs::read(path).map_err(at(path))?).map_err(at(path))
}

pub fn with_certificate<T>(
    path: &Path,
    read: impl FnOnce(&X509Certificate<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let chain = certificates(path)?;
    read(&X509Certificate::from_der(chain.first().map_or(&[], |first| first)).map_err(at(path))?.1)
}

pub fn key(path: &Path) -> Result<KeyPair, Failure> {
    let file = fs::read(path).map_err(at(path))?;
    KeyPair::try_from(&pem::private_key(&file).map_err(at(path))?).map_err(at(path))
}

pub fn encode_pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

pub fn list(dir: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(dir).map_err(at(dir))?;
    let mut paths = entries
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<Vec<_>, _>>()
        .map_err(at(dir))?;
    paths.retain(|path| {
        path.extension().is_some_and(|extension| extensions.iter().any(|wanted| extension == *wanted))
    });
    paths.sort();
    Ok(paths)
}

/// Fails if the file exists.
pub fn create(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    stage(parent(path), text, mode).map_err(at(path))?.persist_noclobber(path).map_err(at(path))?;
    Ok(())
}

/// Atomic, because a node may be watching the file. An existing file keeps its owner and mode; a new one gets `mode`.
pub fn replace(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let write = || -> io::Result<()> {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let existing = fs::metadata(&path).ok();
        let file = stage(parent(&path), text, existing.as_ref().map_or(mode, |existing| existing.mode()))?;
        if let Some(existing) = existing {
            fchown(file.as_file(), Some(existing.uid()), Some(existing.gid()))?;
        }
        file.persist(&path)?;
        sync_parent(&path)
    };
    write().map_err(at(path))
}

/// Replaces the first certificate of a file, and keeps a chain or key in it.
pub fn replace_certificate(path: &Path, certificate: &str) -> Result<(), Failure> {
    let bytes = fs::read(path).map_err(at(path))?;
    let text = util::text::decode_lines(&bytes).map_err(at(path))?;
    let around =
        text.split_once("-----BEGIN CERTIFICATE-----").zip(text.split_once("-----END CERTIFICATE-----"));
    let ((before, _), (_, after)) = around.ok_or_else(|| at(path)("not a PEM file"))?;
    replace(path, &[before, certificate.trim_end(), after].concat(), PUBLIC)
}

pub fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(path)(error)),
        _ => Ok(()),
    }
}

pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn stage(dir: &Path, text: &str, mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}
