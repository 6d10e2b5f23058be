//! `rookery tls …`

mod authority;
mod status;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, RsaKeySize};
use schemars::JsonSchema;
use serde::Serialize;
use tempfile::NamedTempFile;
use util::{env, pem};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use self::authority::{Authority, is_due, new_key, validity_of};
use crate::args::{Format, IssueArgs, TlsCommand};
use crate::backup::shown_time;
use crate::exit::{Exit, Failure};
use crate::{out, units};

const CA: &str = "ca";

/// The first certificate in a PEM file.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CertificateFile {
    file: String,
    subject: String,
    /// Unix time in seconds.
    expires_at_s: i64,
}

pub async fn run(command: TlsCommand, format: Format) -> Result<(), Failure> {
    let paths = match command {
        TlsCommand::Init { hosts, issue, ca_validity } => init(&hosts, &issue, ca_validity)?,
        TlsCommand::Node { hosts, name, issue } => {
            issue_all(&issue, &[name], |_| authority::server(&hosts, issue.validity))?
        }
        TlsCommand::Device { names, organization, issue } => issue_all(&issue, &names, |name| {
            authority::device(name, organization.as_deref(), issue.validity)
        })?,
        TlsCommand::Renew { names, dir, validity } => renew(&dir, &names, validity)?,
        TlsCommand::Ls { dir } => certificates_in(&dir)?,
        TlsCommand::Status { node, search, limit } => {
            return status::run(node, search.as_deref(), limit, format).await;
        }
    };
    let describe = |path: &PathBuf| {
        with_certificate(path, |certificate| {
            Ok(CertificateFile {
                file: path.strip_prefix(".").unwrap_or(path).display().to_string(),
                subject: certificate.subject().to_string(),
                expires_at_s: certificate.validity().not_after.timestamp(),
            })
        })
    };
    let mut files = paths.iter().map(describe).collect::<Result<Vec<_>, _>>()?;
    files.sort_by_key(|file| file.expires_at_s);
    out::show(format, &files, |files| {
        let rows = files.iter().map(|file| {
            let (expires, left) = expiry(file.expires_at_s);
            [file.file.clone(), expires, left, file.subject.clone()]
        });
        out::table(["FILE", "EXPIRES", "LEFT", "SUBJECT"], rows)
    })
}

fn expiry(at_s: i64) -> (String, String) {
    let at_ms = u64::try_from(at_s).unwrap_or(0).saturating_mul(1_000);
    let left_ms = at_ms.checked_sub(env::wall_ms());
    (shown_time(at_ms), if left_ms.is_some() { units::age(left_ms) } else { "expired".to_owned() })
}

fn init(hosts: &[String], args: &IssueArgs, ca_validity: Duration) -> Result<Vec<PathBuf>, Failure> {
    let mut servers = vec![("server", None, authority::server(hosts, args.validity)?)];
    if args.rsa {
        servers.push(("server-rsa", Some(RsaKeySize::_2048), authority::server(hosts, args.validity)?));
    }
    ensure_unused(&args.dir, [CA].into_iter().chain(servers.iter().map(|server| server.0)))?;
    let (ca, certificate) = Authority::create(new_key(args.rsa.then_some(RsaKeySize::_3072))?, ca_validity)?;
    fs::create_dir_all(&args.dir).map_err(at(&args.dir))?;
    let mut paths = vec![store(&args.dir, CA, &certificate, ca.key())?];
    for (name, rsa, params) in servers {
        let key = new_key(rsa)?;
        paths.push(store(&args.dir, name, &ca.sign(params, &key)?, &key)?);
    }
    out::say("give ca.pem to clients, and keep ca.key off the nodes");
    Ok(paths)
}

fn issue_all(
    args: &IssueArgs,
    names: &[String],
    params: impl Fn(&str) -> Result<CertificateParams, Failure>,
) -> Result<Vec<PathBuf>, Failure> {
    let ca = open_ca(&args.dir)?;
    ensure_unused(&args.dir, names.iter().map(String::as_str))?;
    let params = names.iter().map(|name| params(name)).collect::<Result<Vec<_>, _>>()?;
    if args.rsa && ca.key().algorithm() != &rcgen::PKCS_RSA_SHA256 {
        out::say(
            "warning: a device without ECDSA cannot verify this CA's signatures: see `rookery tls init --rsa`",
        );
    }
    let issue = |(name, params): (&String, _)| {
        let key = new_key(args.rsa.then_some(RsaKeySize::_2048))?;
        store(&args.dir, name, &ca.sign(params, &key)?, &key)
    };
    names.iter().zip(params).map(issue).collect()
}

/// One certificate that cannot be renewed does not hold up the others.
fn renew(dir: &Path, names: &[String], validity: Option<Duration>) -> Result<Vec<PathBuf>, Failure> {
    let ca = open_ca(dir)?;
    let named =
        names.iter().map(|name| dir.join(format!("{}.pem", name.strip_suffix(".pem").unwrap_or(name))));
    let paths = if names.is_empty() { certificates_in(dir)? } else { named.collect() };
    let (mut renewed, mut errors) = (Vec::new(), Vec::new());
    with_certificate(&dir.join("ca.pem"), |issuer| {
        let revoked = revoked_serials(dir, issuer)?;
        for path in paths {
            let result = with_certificate(&path, |old| {
                let is_ours = !old.is_ca() && old.verify_signature(Some(issuer.public_key())).is_ok();
                let is_revoked = revoked.contains(old.raw_serial());
                if names.is_empty() && !(is_ours && !is_revoked && is_due(old)) {
                    return Ok(());
                }
                if !is_ours {
                    return Err(at(&path)("not a node or device certificate of this CA"));
                }
                if is_revoked {
                    return Err(at(&path)("it is revoked: issue a certificate with a new key"));
                }
                let new = ca.renew(old, validity.unwrap_or_else(|| validity_of(old))).map_err(at(&path))?;
                replace_certificate(&path, &new).map_err(at(&path))?;
                renewed.push(path.clone());
                Ok(())
            });
            errors.extend(result.err().map(|failure| failure.message));
        }
        Ok(())
    })?;
    out::say(&format!("certificates renewed: {}", renewed.len()));
    if errors.is_empty() { Ok(renewed) } else { Err(usage(errors.join("\n"))) }
}

/// From the lists in the directory. A renewal has a new serial number, so it would undo a revocation.
fn revoked_serials(dir: &Path, ca: &X509Certificate<'_>) -> Result<BTreeSet<Vec<u8>>, Failure> {
    let mut serials = BTreeSet::new();
    for path in files_in(dir, &["pem", "crl"])? {
        let lists =
            fs::read(&path).ok().and_then(|file| pem::revocation_lists(&file).ok()).unwrap_or_default();
        for (_, list) in lists.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok()) {
            if list.issuer() == ca.subject() {
                serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()));
            }
        }
    }
    Ok(serials)
}

fn open_ca(dir: &Path) -> Result<Authority, Failure> {
    let path = dir.join("ca.key");
    let file = fs::read(&path).map_err(|error| {
        at(&path)(format!("{error}; pass the CA's --dir, or create one with `rookery tls init`"))
    })?;
    let key = KeyPair::try_from(&pem::private_key(&file).map_err(at(&path))?).map_err(at(&path))?;
    with_certificate(&dir.join("ca.pem"), |certificate| Authority::open(certificate, key))
}

fn with_certificate<T>(
    path: &Path,
    read: impl FnOnce(&X509Certificate<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let chain = pem::certificates(&fs::read(path).map_err(at(path))?).map_err(at(path))?;
    read(&X509Certificate::from_der(chain.first().map_or(&[], |first| first)).map_err(at(path))?.1)
}

/// Reports the other `.pem` files, so that a damaged certificate does not expire unnoticed.
fn certificates_in(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut paths = files_in(dir, &["pem"])?;
    let report = |failure: &Failure| out::say(&format!("skipping {}", out::escaped(&failure.message)));
    paths.retain(|path| with_certificate(path, |_| Ok(())).inspect_err(report).is_ok());
    Ok(paths)
}

fn files_in(dir: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>, Failure> {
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

fn ensure_unused<'a>(dir: &Path, names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for name in names {
        if name.is_empty() || name.contains(|c: char| c == '/' || c.is_control()) || !seen.insert(name) {
            return Err(usage(format!("{name:?} is repeated, or cannot be a file name")));
        }
        let paths = ["pem", "key"].map(|extension| dir.join(format!("{name}.{extension}")));
        if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
            return Err(at(path)(
                "already exists, and nothing was changed; see `rookery tls renew`, or move it away",
            ));
        }
    }
    Ok(())
}

fn store(dir: &Path, name: &str, certificate: &str, key: &KeyPair) -> Result<PathBuf, Failure> {
    let create = |extension: &str, text: &str, mode: u32| {
        let path = dir.join(format!("{name}.{extension}"));
        stage(dir, text, mode).map_err(at(&path))?.persist_noclobber(&path).map_err(at(&path))?;
        Ok::<_, Failure>(path)
    };
    create("key", &key.serialize_pem(), 0o600)?;
    create("pem", certificate, 0o644)
}

/// Atomic, because a node may be watching the file. Keeps its owner and mode, and a chain or key in it.
fn replace_certificate(path: &Path, certificate: &str) -> std::io::Result<()> {
    let path = path.canonicalize()?;
    let (bytes, metadata) = (fs::read(&path)?, fs::metadata(&path)?);
    let text = util::text::decode_lines(&bytes).map_err(std::io::Error::other)?;
    let around =
        text.split_once("-----BEGIN CERTIFICATE-----").zip(text.split_once("-----END CERTIFICATE-----"));
    let ((before, _), (_, after)) = around.ok_or_else(|| std::io::Error::other("not a PEM file"))?;
    let file = stage(
        path.parent().unwrap_or(&path),
        &[before, certificate.trim_end(), after].concat(),
        metadata.mode(),
    )?;
    fchown(file.as_file(), Some(metadata.uid()), Some(metadata.gid()))?;
    Ok(file.persist(&path).map(drop)?)
}

fn stage(dir: &Path, text: &str, mode: u32) -> std::io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn usage(what: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, what)
}

fn at<E: Display>(path: &Path) -> impl Fn(E) -> Failure {
    move |error| usage(format!("{}: {error}", path.display()))
}
