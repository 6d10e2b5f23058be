//! The TLS settings for new connections of a listener.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::{self, Ticketer};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;

use super::files::Written;
use super::session::{Session, fragment_size};
use super::summary::CertificateSummary;
use super::{TlsFileError, TlsFiles};
use crate::Kind;

/// The certificates of one listener, shared by the event loops. New connections use those that were loaded
/// last; established ones keep theirs.
#[derive(Debug)]
pub struct Acceptor {
    section: &'static str,
    kind: Kind,
    config: RwLock<Arc<ServerConfig>>,
    summary: RwLock<CertificateSummary>,
    /// The files that were read last, whether or not they could be used.
    read: Mutex<(TlsFiles, Written)>,
}

/// Files that are valid, and not in use yet.
#[derive(Debug)]
pub struct Loaded {
    files: TlsFiles,
    written: Written,
    config: Arc<ServerConfig>,
    summary: CertificateSummary,
}

impl Loaded {
    fn read(files: TlsFiles, kind: Kind) -> Result<Self, TlsFileError> {
        // Noted before the files are read, so that a change meanwhile is found.
        let written = files.written();
        let (config, summary) = build(&files, kind)?;
        Ok(Self { files, written, config, summary })
    }
}

impl Acceptor {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    /// A file is missing or unreadable, or does not hold what it should.
    pub fn load(files: TlsFiles, kind: Kind) -> Result<Arc<Self>, TlsFileError> {
        let Loaded { files, written, config, summary } = Loaded::read(files, kind)?;
        Ok(Arc::new(Self {
            section: files.section,
            kind,
            config: RwLock::new(config),
            summary: RwLock::new(summary),
            read: Mutex::new((files, written)),
        }))
    }

    /// Reads new files, which [`Acceptor::put`] puts in use. Blocks.
    ///
    /// # Errors
    /// As [`Acceptor::load`].
    pub fn prepare(&self, files: TlsFiles) -> Result<Loaded, TlsFileError> {
        Loaded::read(files, self.kind)
    }

    /// Uses these files for new connections.
    pub fn put(&self, Loaded { files, written, config, summary }: Loaded) {
        *self.read.lock() = (files, written);
        *self.config.write() = config;
        *self.summary.write() = summary;
    }

    /// Reads the files again, for new connections. Blocks.
    ///
    /// # Errors
    /// As [`Acceptor::load`]; the files that were loaded before stay in use.
    pub fn reload(&self) -> Result<(), TlsFileError> {
        let files = {
            let mut read = self.read.lock();
            // Files that cannot be used are reported once.
            read.1 = read.0.written();
            read.0.clone()
        };
        self.put(self.prepare(files)?);
        Ok(())
    }

    /// Whether a file has changed since the files were read. Blocks.
    pub fn is_outdated(&self) -> bool {
        let (files, written) = self.read.lock().clone();
        files.written() != written
    }

    /// The section of the configuration for this listener.
    pub fn section(&self) -> &'static str {
        self.section
    }

    /// The settings for a new connection, for callers that bring their own stream.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.read().clone()
    }

    /// When the certificate for new connections expires, Unix time in seconds.
    pub fn expires_at_s(&self) -> i64 {
        self.summary.read().expires_at_s
    }

    /// A host that the certificate is valid for: one of `preferred`, if possible.
    pub fn valid_host(&self, preferred: &[&str]) -> Option<String> {
        self.summary.read().valid_host(preferred)
    }

    /// The cipher state of a new connection.
    pub(crate) fn session(&self) -> Result<Session, rustls::Error> {
        Session::new(self.config())
    }
}

/// The settings for new connections, and a summary of the listener's certificate.
fn build(files: &TlsFiles, kind: Kind) -> Result<(Arc<ServerConfig>, CertificateSummary), TlsFileError> {
    // Set explicitly, because a process-wide default would depend on what else is linked.
    let provider = Arc::new(aws_lc_rs::default_provider());
    let certified = files.certified_key(&provider)?;
    let summary = certified.end_entity_cert().map(|der| CertificateSummary::parse(der)).unwrap_or_default();
    let verifier = files.client_verifier(&provider)?;
    let unusable = |error: rustls::Error| files.error("bind", format!("cannot configure TLS: {error}"));
    let builder = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;
    let asks_clients = verifier.is_some();
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    // A client that offers only other protocols is refused. One that offers none is accepted.
    config.alpn_protocols = vec![match kind {
        Kind::Tcp => b"mqtt".to_vec(),
        Kind::WebSocket => b"http/1.1".to_vec(),
    }];
    config.max_fragment_size = Some(fragment_size(files.record_max_bytes));
    // Sessions are resumed by tickets, which the clients keep, or not at all. A resumed session is not
    // verified again, so there are no tickets where clients have certificates.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    if asks_clients {
        config.send_tls13_tickets = 0;
    } else {
        config.ticketer = Ticketer::new().map_err(unusable)?;
    }
    Ok((Arc::new(config), summary))
}
