//! Explanations of certificate errors, which rustls reports as the names of enum variants.

/// A fragment of rustls's message, and the explanation that replaces the message.
const EXPLANATIONS: [(&str, &str); 4] = [
    (
        "CaUsedAsEndEntity",
        "the peer presented a CA certificate (CA:TRUE, the default of `openssl req -x509`) as its own: recreate it \
         with `-addext basicConstraints=critical,CA:FALSE` and a subjectAltName, or use it to sign a separate \
         certificate",
    ),
    (
        "is not valid for any names",
        "the server certificate has no subjectAltName, and its Common Name is ignored: recreate it with \
         `-addext subjectAltName=DNS:HOST` or `IP:ADDRESS`",
    ),
    (
        "UnsupportedCertVersion",
        "the peer presented an X.509 v1 certificate, which cannot be verified: issue a v3 certificate, for example \
         by adding a subjectAltName",
    ),
    (
        "UnsupportedSignatureAlgorithmForPublicKey",
        "the certificate is not signed by a trusted CA, although one has the name of its issuer: check the CA file",
    ),
];

/// Describes an error, with the remedy if it is a common mistake with a self-made certificate.
///
/// Matches on text because database drivers do not expose the underlying `rustls::Error`.
pub fn explain(error: &(impl ToString + ?Sized)) -> String {
    let message = error.to_string();
    let found = EXPLANATIONS.iter().find(|(fragment, _)| message.contains(fragment));
    found.map_or(message, |(_, explanation)| (*explanation).to_owned())
}
