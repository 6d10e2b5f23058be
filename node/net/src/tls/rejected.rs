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
    /// alert. So the details travel beside the error, within one synchronous call.
    static DETAILS: Cell<Option<Details>> = const { Cell::new(None) };
}

#[derive(Debug)]
struct Details {
    common_name: String,
    /// The chain was valid until it expired.
    is_verified_expiry: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("{error}")]
struct Named {
    details: Details,
    error: Error,
}

/// Call this with every error of a handshake, on its thread.
pub(super) fn attach_name(error: Error) -> Error {
    let Some(details) = DETAILS.take() else { return error };
    CertificateError::Other(OtherError(Arc::new(Named { details, error }))).into()
}

/// The unverified Common Name, or an empty one, and the original error.
pub fn split_name(error: &Error) -> (&str, &Error) {
    named(error).map_or(("", error), |named| (&named.details.common_name, &named.error))
}

/// Whether a trusted CA has issued the rejected certificate, and expiry is its only defect. The client has not proven
/// that it has the key.
pub(super) fn is_verified_expiry(error: &Error) -> bool {
    named(error).is_some_and(|named| named.details.is_verified_expiry)
}

fn named(error: &Error) -> Option<&Named> {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return None };
    other.0.downcast_ref()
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
        self.0.verify_client_cert(certificate, intermediates, now).inspect_err(|error| {
            // The verifier checks dates before signatures, so it also reports a forged certificate as expired.
            let is_verified_expiry = match error {
                Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
                    self.0.verify_client_cert(certificate, intermediates, *not_after).is_ok()
                }
                _ => false,
            };
            let names = client_certificate::parse(certificate).ok();
            let common_name = names.and_then(|names| names.common_name).unwrap_or_default().into();
            DETAILS.set(Some(Details { common_name, is_verified_expiry }));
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
