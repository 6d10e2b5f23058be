//! Connections that are refused before the client has sent any MQTT.

use std::fmt::{self, Display};

use rustls::CertificateError;
use session::{Metric, Rejection, Service};

use super::proxy::{InvalidHop, Malformed};
use super::tls::split_name;
use super::websocket::Refusal;

/// Why a connection is refused.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Refused {
    /// The client's certificate is invalid, or missing.
    Tls(rustls::Error),
    /// The listener accepts only trusted proxies, and this is not one.
    ProxySource,
    ProxyHeader(Malformed),
    /// [`Service::admits_address`](session::Service::admits_address) refuses the address.
    Address,
    ForwardedHeader(InvalidHop),
    /// As `Address`, for a client behind an HTTP proxy.
    ForwardedAddress,
    /// The web page must not connect. The browser reported this origin.
    Origin(String),
    /// The request is too large, or is no valid WebSocket handshake.
    Http(Refusal),
}

impl Refused {
    /// `None`: a TLS error that has nothing to do with the client's certificate.
    pub fn by_tls(error: &rustls::Error) -> Option<Self> {
        use rustls::Error::{InvalidCertRevocationList, InvalidCertificate, NoCertificatesPresented};
        let concerns_certificate =
            matches!(error, InvalidCertificate(_) | InvalidCertRevocationList(_) | NoCertificatesPresented);
        concerns_certificate.then(|| Self::Tls(error.clone()))
    }

    /// Whether the client gets an HTTP response that says why.
    pub fn has_response(&self) -> bool {
        matches!(self, Self::Http(_) | Self::Origin(_) | Self::ForwardedHeader(_) | Self::ForwardedAddress)
    }

    pub fn metric(&self) -> Metric {
        match self {
            Self::Tls(_) => Metric::TlsFailures,
            Self::ProxySource => Metric::ProxySourcesRefused,
            Self::ProxyHeader(_) | Self::ForwardedHeader(_) => Metric::ProxyHeadersRefused,
            Self::Address | Self::ForwardedAddress => Metric::AddressesRefused,
            Self::Origin(_) => Metric::OriginsRefused,
            Self::Http(_) => Metric::RequestsRefused,
        }
    }

    /// Records it in the event log.
    pub fn report(&self, service: &dyn Service, address: &str) {
        let (client, reason) = match self {
            Self::Tls(error) => {
                let (name, error) = split_name(error);
                (name, describe(error))
            }
            other => ("", other.to_string()),
        };
        let action = self.event().trim_end_matches("_refused");
        service.rejected_early(address, Rejection { action, client, topic: None, reason: &reason });
    }

    /// The name of the event in the audit log.
    pub fn event(&self) -> &'static str {
        match self {
            Self::Tls(_) => "tls_refused",
            Self::ProxySource | Self::ProxyHeader(_) | Self::ForwardedHeader(_) => "proxy_refused",
            Self::Address | Self::ForwardedAddress => "address_refused",
            Self::Origin(_) => "origin_refused",
            Self::Http(_) => "http_refused",
        }
    }
}

/// rustls includes the current time in some messages, so their repetitions would not be aggregated.
fn describe(error: &rustls::Error) -> String {
    use CertificateError as Why;
    use rustls::Error::{InvalidCertificate as Invalid, NoCertificatesPresented};
    let text = match error {
        Invalid(Why::Expired | Why::ExpiredContext { .. }) => {
            "the client certificate or its issuer has expired"
        }
        Invalid(Why::NotValidYet | Why::NotValidYetContext { .. }) => {
            "the client certificate is not valid yet"
        }
        Invalid(Why::Revoked) => "the client certificate is revoked",
        Invalid(Why::UnknownIssuer) => "the client certificate is not signed by a CA in ca_file",
        Invalid(Why::UnknownRevocationStatus) => "crl_file has no revocation list of the client's CA",
        Invalid(Why::ExpiredRevocationList | Why::ExpiredRevocationListContext { .. }) => {
            "the revocation list has expired"
        }
        NoCertificatesPresented => "the client sent no certificate",
        other => return util::tls_error::explain(other),
    };
    text.to_owned()
}

impl Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tls(error) => f.write_str(&util::tls_error::explain(split_name(error).1)),
            Self::ProxySource => f.write_str("source address is not in the listener's proxy_trusted"),
            Self::ProxyHeader(malformed) => malformed.fmt(f),
            Self::ForwardedHeader(invalid) => invalid.fmt(f),
            Self::Address | Self::ForwardedAddress => f.write_str("source address is not allowed"),
            Self::Origin(origin) => write!(f, "origin {origin} is not allowed"),
            Self::Http(Refusal { status, text, .. }) => write!(f, "{status}: {text}"),
        }
    }
}
