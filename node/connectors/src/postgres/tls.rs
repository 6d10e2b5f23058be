//! TLS to PostgreSQL, with the checks that libpq makes for each `sslmode`.

use std::sync::Arc;

use auth_backends::http::trusting;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::Secrets;
use crate::table::{Encryption, Server};

/// Reads the certificates. Blocks.
///
/// # Errors
/// A secret is missing or cannot be used.
pub fn config(server: &Server, secrets: &Secrets) -> Result<ClientConfig, String> {
    let verified = server.verified();
    if verified == Encryption::Full {
        return server.tls.load(secrets).map(Arc::unwrap_or_clone);
    }
    let mut config = match server.tls.identity {
        Some(_) => server.tls.load(secrets).map(Arc::unwrap_or_clone)?,
        None => trusting(RootCertStore::empty()).map_err(|error| error.to_string())?.with_no_client_auth(),
    };
    let provider = Arc::new(aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let authorities = if verified == Encryption::Authority {
        let roots = server.tls.authorities(secrets)?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Some(verifier.map_err(|error| error.to_string())?)
    } else {
        None
    };
    config.dangerous().set_certificate_verifier(Arc::new(Lenient { authorities, algorithms }));
    Ok(config)
}

/// Accepts the certificates that `sslmode` accepts below `verify-full`.
#[derive(Debug)]
struct Lenient {
    /// Who must have signed the certificate, whatever name it has; `None`: anybody.
    authorities: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Lenient {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(verifier) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };
        match verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The name is looked at last.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(cert)?.subject_public_key.data;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == dss.scheme);
        // In TLS 1.2 a scheme does not name the curve.
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| algorithm.verify_signature(&key, message, dss.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(cert)?.raw.into(), dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// rustls only parses X.509 v3, but the commands in PostgreSQL's manual create v1 certificates.
fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfo<'a>, rustls::Error> {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki)
}
