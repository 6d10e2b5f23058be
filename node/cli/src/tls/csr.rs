//! Reads a certificate signing request (CSR). A device writes it, so only its public key is used: the subject and
//! extensions that it requests could name another user or tenant, or make it a CA.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use rcgen::SubjectPublicKeyInfo;
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;

use super::files::{at, usage};
use crate::exit::Failure;
use crate::out;

const CSR_MAX_BYTES: usize = 64 * 1_024;
const RSA_MIN_BITS: usize = 2_048;
const SUPPORTED: &str = "use ECDSA P-256 or P-384, Ed25519, or RSA with 2,048 to 8,192 bits, and SHA-256";

/// The public key of the CSR in a file, or on stdin for `-`.
pub fn public_key(path: &Path, name: &str) -> Result<SubjectPublicKeyInfo, Failure> {
    let source: Box<dyn io::Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).map_err(at(path))?)
    };
    let mut bytes = Vec::new();
    source.take(CSR_MAX_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(at(path))?;
    decode(bytes).and_then(|der| verify(&der, name)).map_err(at(path))
}

/// Accepts DER, and PEM as editors and mail programs leave it.
fn decode(bytes: Vec<u8>) -> Result<Vec<u8>, Failure> {
    if bytes.len() > CSR_MAX_BYTES {
        return Err(usage(format!("is not a CSR: it has more than {CSR_MAX_BYTES} bytes")));
    }
    if X509CertificationRequest::from_der(&bytes).is_ok() {
        return Ok(bytes);
    }
    let text = util::text::decode_lines(&bytes).unwrap_or_default();
    let text = text.replace("NEW CERTIFICATE REQUEST", "CERTIFICATE REQUEST");
    let text = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let blocks = CertificateSigningRequestDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    match blocks.as_deref() {
        Ok([only]) => Ok(only.to_vec()),
        Ok([_, _, ..]) => Err(usage("contains several CSRs: pass one per device")),
        _ => Err(usage("contains no readable CSR: expected -----BEGIN CERTIFICATE REQUEST-----, or DER")),
    }
}

fn verify(der: &[u8], name: &str) -> Result<SubjectPublicKeyInfo, Failure> {
    let (_, request) = X509CertificationRequest::from_der(der)
        .map_err(|_| usage("the CSR is corrupt: create it again on the device"))?;
    let info = &request.certification_request_info;
    if matches!(info.subject_pki.parsed(), Ok(PublicKey::RSA(key)) if key.key_size() < RSA_MIN_BITS) {
        return Err(usage(format!("the RSA key is too short: {SUPPORTED}")));
    }
    let key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw)
        .map_err(|_| usage(format!("the key's algorithm is not supported: {SUPPORTED}")))?;
    request.verify_signature().map_err(|_| {
        usage(format!("the CSR's signature is invalid or unsupported: create it again; {SUPPORTED}"))
    })?;
    if info.subject.iter_attributes().any(|attribute| !attribute.as_str().is_ok_and(|value| value == name)) {
        let subject = out::escaped(&info.subject.to_string());
        out::say(&format!("warning: ignoring the CSR's subject, {subject}: the command line sets it"));
    }
    if request.requested_extensions().is_some_and(|mut extensions| extensions.next().is_some()) {
        out::say("warning: ignoring the extensions that the CSR requests");
    }
    Ok(key)
}
