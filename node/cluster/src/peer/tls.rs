//! TLS between nodes: only 1.3, with certificates of the cluster's own CA on both sides. No session is resumed, because
//! each connection must be checked against the authorities that are trusted now.

use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use hyper_util::client::legacy::connect::HttpConnector;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ConnectionCommon, DigitallySignedStruct, DistinguishedName, Error,
    ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::Uri;
use tower::ServiceExt;

use super::auth::ClusterId;
use super::authority::{Certified, Fingerprint, Roots, Side};

/// The protocol that carries gRPC.
const PROTOCOL: &[u8] = b"h2";

fn provider() -> &'static Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    PROVIDER.get_or_init(|| Arc::new(aws_lc_rs::default_provider()))
}

/// The algorithms that certificates may be signed with.
pub(super) fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

/// Asks callers for a certificate. Callers without one are accepted as well, but may only join.
pub(super) fn server_config(
    own: &Certified,
    ca: &CertificateDer<'static>,
    roots: Roots,
) -> Result<Arc<ServerConfig>, Error> {
    let (chain, key) = shown(own, Some(ca));
    let mut config = ServerConfig::builder_with_provider(provider().clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(TrustedCertificates::Members(roots)))
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Presents this node's certificate, and trusts those of members.
pub(super) fn client_config(own: &Certified, roots: Roots) -> Result<Arc<ClientConfig>, Error> {
    let (chain, key) = shown(own, None);
    let config = ClientConfig::builder_with_provider(provider().clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(TrustedCertificates::Members(roots)))
        .with_client_auth_cert(chain, key)?;
    Ok(client(config))
}

/// For a joining node, which has no certificate. It trusts the CA with the fingerprint from its token.
pub(super) fn joining_config(cluster: ClusterId, ca: Fingerprint) -> Result<Arc<ClientConfig>, Error> {
    anonymous_client(TrustedCertificates::Pinned { cluster, ca })
}

/// For a node that knows no cluster yet. The other side has to authenticate itself with the connection's [`Binding`].
pub(super) fn seeking_config() -> Result<Arc<ClientConfig>, Error> {
    anonymous_client(TrustedCertificates::Anybody)
}

fn anonymous_client(believed: TrustedCertificates) -> Result<Arc<ClientConfig>, Error> {
    let config = ClientConfig::builder_with_provider(provider().clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(believed))
        .with_no_client_auth();
    Ok(client(config))
}

fn client(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Arc::new(config)
}

/// The certificate chain and the key to present. The chain has the CA's certificate for joining nodes; members know it.
fn shown(
    own: &Certified,
    ca: Option<&CertificateDer<'static>>,
) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = std::iter::once(own.certificate.clone().into()).chain(ca.cloned()).collect();
    (chain, PrivateKeyDer::Pkcs8(own.key.clone().into()))
}

/// Opens an encrypted connection to a host and port.
///
/// # Errors
/// Network errors, and those that [`rejected`] recognises.
pub(super) async fn connect(to: Uri, config: Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    let mut network = HttpConnector::new();
    network.set_nodelay(true);
    let tcp = network.oneshot(to).await.map_err(io::Error::other)?.into_inner();
    // The name is not sent, and not checked: the certificate says which node answers.
    let name = ServerName::try_from("rookery").map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, tcp).await
}

/// A value that only the two ends of a connection know, and that is different for each connection (RFC 9266). A proof
/// that includes it is of no use to somebody in the middle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Binding([u8; 32]);

impl Binding {
    /// # Errors
    /// The handshake is not complete.
    pub(super) fn of<Data>(connection: &ConnectionCommon<Data>) -> io::Result<Self> {
        let exported = connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""));
        exported.map(Self).map_err(io::Error::other)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Binding(…)")
    }
}

/// Whether one side did not accept the other's certificate.
pub(super) fn rejected(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    use rustls::AlertDescription as Alert;
    matches!(
        tls,
        Some(
            Error::InvalidCertificate(_)
                | Error::AlertReceived(
                    Alert::UnknownCA
                        | Alert::BadCertificate
                        | Alert::CertificateUnknown
                        | Alert::AccessDenied
                        | Alert::DecryptError
                )
        )
    )
}

/// Which certificates are trusted.
#[derive(Debug)]
enum TrustedCertificates {
    /// Those of members.
    Members(Roots),
    /// Those of any node of the cluster whose CA has this fingerprint. The node presents its CA as well.
    Pinned { cluster: ClusterId, ca: Fingerprint },
    /// All of them: certificates authenticate nobody here.
    Anybody,
}

impl TrustedCertificates {
    fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let proven = match self {
            Self::Anybody => return Ok(()),
            Self::Members(roots) => roots.verify(shown, side, now),
            Self::Pinned { cluster, ca } => others
                .iter()
                .find(|other| Fingerprint::of(other) == *ca)
                .and_then(|ca| Roots::new(*cluster).trust(ca).ok())
                .and_then(|roots| roots.verify(shown, side, now)),
        };
        proven.map(drop).ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))
    }
}

impl ServerCertVerifier for TrustedCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, Side::Server, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(too_old())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

impl ClientCertVerifier for TrustedCertificates {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity, intermediates, Side::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(too_old())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

fn too_old() -> Error {
    Error::General("peer connections require TLS 1.3".to_owned())
}
