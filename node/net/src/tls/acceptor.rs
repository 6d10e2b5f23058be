//! The TLS settings for new connections of a listener.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use util::env;

use super::files::Written;
use super::inventory::{Inventory, Role, Validity};
use super::rejected::NamingVerifier;
use super::session::{Configs, Session, fragment_size};
use super::summary::CertificateSummary;
use super::tickets::{TicketPolicy, Ticketer};
use super::trust::{Trust, Verified};
use super::{HandshakeLog, TicketKeys, TlsFileError, TlsFiles};
use crate::Kind;

/// The certificates of one listener, shared by the event loops. New connections use those that were loaded
/// last; established ones keep theirs.
#[derive(Debug)]
pub struct Acceptor {
    section: &'static str,
    kind: Kind,
    ticket_keys: Arc<TicketKeys>,
    settings: RwLock<Arc<Settings>>,
    /// The files in use.
    read: Mutex<(TlsFiles, Written)>,
    /// Why their changed contents are not.
    failure: Mutex<Option<TlsFileError>>,
    handshakes: HandshakeLog,
}

/// What is derived from the files.
#[derive(Debug)]
struct Settings {
    config: Arc<ServerConfig>,
    /// See [`Configs::fast_groups`].
    fast_groups: Arc<ServerConfig>,
    /// `None`: sessions are not resumed.
    tickets: Option<Arc<TicketPolicy>>,
    chain: Vec<CertificateDer<'static>>,
    /// When `chain` replaced another one, Unix time; 0 if it is the first of this process.
    renewed_at_ms: u64,
    summary: CertificateSummary,
    inventory: Inventory,
    trust: Arc<Trust>,
}

impl Settings {
    fn config_at(&self, clock: fn() -> u64) -> Arc<ServerConfig> {
        let Some(policy) = &self.tickets else { return self.config.clone() };
        let mut config = ServerConfig::clone(&self.config);
        config.ticketer = Arc::new(Ticketer::new(policy.clone(), clock));
        Arc::new(config)
    }
}

/// Files that are valid, and not in use yet.
#[derive(Debug)]
pub struct Loaded {
    files: TlsFiles,
    written: Written,
    settings: Arc<Settings>,
}

impl Loaded {
    fn read(
        files: TlsFiles,
        kind: Kind,
        ticket_keys: &Arc<TicketKeys>,
        previous: Option<&Settings>,
    ) -> Result<Self, TlsFileError> {
        // Noted before the files are read, so that a change meanwhile is found.
        let written = files.written();
        let settings = Arc::new(build(&files, kind, ticket_keys, previous)?);
        Ok(Self { files, written, settings })
    }
}

impl Acceptor {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    /// A file is missing or unreadable, or does not hold what it should.
    pub fn load(
        files: TlsFiles,
        kind: Kind,
        ticket_keys: Arc<TicketKeys>,
    ) -> Result<Arc<Self>, TlsFileError> {
        let Loaded { files, written, settings } = Loaded::read(files, kind, &ticket_keys, None)?;
        Ok(Arc::new(Self {
            section: files.section,
            kind,
            ticket_keys,
            settings: RwLock::new(settings),
            read: Mutex::new((files, written)),
            failure: Mutex::default(),
            handshakes: HandshakeLog::default(),
        }))
    }

    /// Reads new files, which [`Acceptor::put`] puts in use. Blocks.
    ///
    /// # Errors
    /// As [`Acceptor::load`].
    pub fn prepare(&self, files: TlsFiles) -> Result<Loaded, TlsFileError> {
        let previous = self.settings.read().clone();
        Loaded::read(files, self.kind, &self.ticket_keys, Some(&previous))
    }

    /// Uses these files for new connections.
    pub fn put(&self, Loaded { files, written, settings }: Loaded) {
        *self.read.lock() = (files, written);
        *self.settings.write() = settings;
        *self.failure.lock() = None;
    }

    /// Reads the files again, for new connections. Blocks.
    ///
    /// # Errors
    /// As [`Acceptor::load`]; the files that were loaded before stay in use.
    pub fn reload(&self) -> Result<(), TlsFileError> {
        let files = self.read.lock().0.clone();
        self.put(self.prepare(files).inspect_err(|error| *self.failure.lock() = Some(error.clone()))?);
        Ok(())
    }

    /// Whether the files need a reload. A failed one is retried: permissions get fixed, and certificates become valid.
    /// Blocks.
    pub fn is_outdated(&self) -> bool {
        let (files, written) = self.read.lock().clone();
        files.written() != written || self.failure.lock().is_some()
    }

    /// Why the files on disk are not in use.
    pub fn failure(&self) -> Option<TlsFileError> {
        self.failure.lock().clone()
    }

    /// The certificates and revocation lists in use.
    pub fn inventory(&self) -> Vec<Validity> {
        self.settings.read().inventory.items.clone()
    }

    /// The certificates in the revocation lists in use, identified as by [`Sighting::certificate`](super::Sighting).
    pub fn revoked(&self) -> Arc<BTreeSet<u64>> {
        self.settings.read().inventory.revoked.clone()
    }

    /// The outcomes of the handshakes of MQTT clients.
    pub fn handshakes(&self) -> &HandshakeLog {
        &self.handshakes
    }

    /// The section of the configuration for this listener.
    pub fn section(&self) -> &'static str {
        self.section
    }

    /// The settings for exactly one new connection, for callers that bring their own stream.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config_at(env::wall_ms)
    }

    /// As [`Self::config`], with the clock by which tickets are judged.
    pub(crate) fn config_at(&self, clock: fn() -> u64) -> Arc<ServerConfig> {
        let settings = self.settings.read().clone();
        settings.config_at(clock)
    }

    /// When the first of the certificates that clients are sent expires, Unix time in seconds.
    pub fn expires_at_s(&self) -> i64 {
        let sent = self
            .inventory()
            .into_iter()
            .filter(|item| matches!(item.role, Role::Certificate | Role::Intermediate));
        sent.map(|item| item.until_s).min().unwrap_or(0)
    }

    /// A host that the certificate is valid for: one of `preferred`, if possible.
    pub fn valid_host(&self, preferred: &[&str]) -> Option<String> {
        self.settings.read().summary.valid_host(preferred)
    }

    /// The cipher state of a new connection.
    pub(crate) fn session(&self) -> Result<Session, rustls::Error> {
        let settings = self.settings.read().clone();
        let (all_groups, fast_groups) = (settings.config_at(env::wall_ms), settings.fast_groups.clone());
        let mut session = Session::new(Configs { all_groups, fast_groups })?;
        session.verified =
            Verified { generation: settings.trust.generation, at_s: (env::wall_ms() / 1_000) as u32 };
        Ok(session)
    }

    /// Which clients the files in use accept.
    pub(super) fn trust(&self) -> Arc<Trust> {
        self.settings.read().trust.clone()
    }
}

/// In order of preference.
#[derive(Debug)]
struct ServerKeys(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for ServerKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // rustls has already removed the schemes that none of the client's cipher suites allows.
        let usable =
            self.0.iter().find(|certified| certified.key.choose_scheme(hello.signature_schemes()).is_some());
        usable.or(self.0.first()).cloned()
    }
}

/// At startup there is nothing better to keep, and what an expired list revokes must stay revoked.
fn check_validity(
    files: &TlsFiles,
    inventory: &Inventory,
    previous: Option<&Settings>,
) -> Result<(), TlsFileError> {
    let now_s = (env::wall_ms() / 1_000) as i64;
    if let Some((key, defect)) =
        previous.and_then(|previous| inventory.regression(&previous.inventory, now_s))
    {
        return Err(files.error(key, format!("{defect}, so clients could not connect: replace the file")));
    }
    for list in
        inventory.items.iter().filter(|item| item.role == Role::RevocationList && item.until_s <= now_s)
    {
        tracing::warn!(
            authority = %list.subject,
            "{}.crl_file: a revocation list has expired; client certificates from its CA are refused until it is updated",
            files.section
        );
    }
    Ok(())
}

fn build(
    files: &TlsFiles,
    kind: Kind,
    ticket_keys: &Arc<TicketKeys>,
    previous: Option<&Settings>,
) -> Result<Settings, TlsFileError> {
    // Set explicitly, because a process-wide default would depend on what else is linked.
    let provider = Arc::new(aws_lc_rs::default_provider());
    let certified = files.certified_key(&provider)?;
    let rsa = files.rsa_key(&provider)?;
    let summary = certified.end_entity_cert().map(|der| CertificateSummary::parse(der)).unwrap_or_default();
    let mut inventory = Inventory::default();
    inventory.add_chain("cert_file", &certified.cert);
    inventory.add_chain("rsa_cert_file", rsa.as_ref().map_or(&[], |rsa| &rsa.cert));
    let verifier = files.client_verifier(&provider, &mut inventory)?;
    check_validity(files, &inventory, previous)?;
    let unusable = |error: rustls::Error| files.error("bind", format!("cannot configure TLS: {error}"));
    let keys = Arc::new(ServerKeys([certified].into_iter().chain(rsa).map(Arc::new).collect()));
    let chain: Vec<_> = keys.0.iter().flat_map(|key| key.cert.clone()).collect();
    let is_resumable = verifier.is_none() || files.mtls_resumption;
    let configure = |provider| {
        let builder = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?;
        let builder = match verifier.clone() {
            Some(verifier) => builder.with_client_cert_verifier(Arc::new(NamingVerifier(verifier))),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(keys.clone());
        // A client that offers only other protocols is refused. One that offers none is accepted.
        config.alpn_protocols = vec![match kind {
            Kind::Tcp => b"mqtt".to_vec(),
            Kind::WebSocket => b"http/1.1".to_vec(),
        }];
        config.max_fragment_size = Some(fragment_size(files.record_max_bytes));
        // Sessions are resumed by tickets, which the clients keep, or not at all.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        if !is_resumable {
            config.send_tls13_tickets = 0;
        }
        Ok(Arc::new(config))
    };
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    let fast_groups = configure(Arc::new(CryptoProvider { kx_groups, ..CryptoProvider::clone(&provider) }))?;
    let config = configure(provider)?;
    // A resumed handshake has no server certificate, so sessions from before a renewal are not resumed.
    let renewed_at_ms = match previous {
        Some(previous) if previous.chain == chain => previous.renewed_at_ms,
        Some(_) => env::wall_ms(),
        None => 0,
    };
    let trust = Arc::new(Trust::new(verifier.clone(), &inventory, previous.map(|previous| &*previous.trust)));
    let tickets = is_resumable
        .then(|| Arc::new(TicketPolicy::new(ticket_keys.clone(), files.section, verifier, renewed_at_ms)));
    Ok(Settings { config, fast_groups, tickets, chain, renewed_at_ms, summary, inventory, trust })
}
