//! Names the client certificate that a handshake has rejected, which rustls does not.

use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::client_certificate;

thread_local! {
    /// The verifier is shared by all connections, and must return its error unchanged for the client to get the right
    /// alert. So the name travels beside the error, within one synchronous call.
    static COMMON_NAME: Cell<Option<String>> = const { Cell::new(None) };
}

#[derive(Debug, thiserror::Error)]
#[error("{error}")]
struct Named {
    common_name: String,
    error: Error,
}

/// Call this with every error of a handshake, on its thread.
pub(super) fn attach_name(error: Error) -> Error {
    let Some(common_name) = COMMON_NAME.take() else { return error };
    CertificateError::Other(OtherError(Arc::new(Named { common_name, error }))).into()
}

/// The unverified Common Name, or an empty one, and the original error.
pub fn split_name(error: &Error) -> (&str, &Error) {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return ("", error) };
    other.0.downcast_ref::<Named>().map_or(("", error), |named| (&named.common_name, &named.error))
}

#[derive(Debug)]
pub(super) struct NamingVerifier(pub Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for NamingVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_client_cert(certificate, intermediates, now).inspect_err(|_| {
            let names = client_certificate::parse(certificate).ok();
            COMMON_NAME.set(names.and_then(|names| names.common_name.as_deref().map(str::to_owned)));
        })
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
