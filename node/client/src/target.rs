//! A broker to connect to, over TCP or TLS.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, Error as TlsError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use util::tls_error;

use super::{Error, Kind, Url};

/// A byte stream: TCP, or TLS over it.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// What users can do about a certificate, in the words of the options that they have.
#[derive(Clone, Copy, Debug, Default)]
pub struct Remedies {
    /// The broker's certificate comes from an authority that is not trusted.
    pub unknown_ca: &'static str,
    /// The broker asks for a certificate of the client.
    pub no_certificate: &'static str,
}

#[derive(Clone)]
pub struct Tls {
    pub config: Arc<ClientConfig>,
    pub remedies: Remedies,
}

#[derive(Clone)]
pub struct Target {
    pub url: Url,
    /// Must be there if the URL says that the connection uses TLS.
    pub tls: Option<Tls>,
}

impl Target {
    /// Connects, including the TLS handshake.
    ///
    /// # Errors
    /// See [`Self::secure`].
    pub async fn dial(&self) -> Result<Box<dyn Duplex>, Error> {
        let stream = async {
            let stream = TcpStream::connect(&self.url.address).await?;
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        self.secure(stream.await.map_err(|error| self.unreachable(&error))?).await
    }

    /// Makes the TLS handshake over a connection to the broker, if the URL says so.
    ///
    /// # Errors
    /// The connection fails, or one side refuses the other's certificate.
    pub async fn secure(&self, stream: TcpStream) -> Result<Box<dyn Duplex>, Error> {
        if !self.url.is_encrypted {
            return Ok(Box::new(stream));
        }
        let Some(tls) = &self.tls else {
            return Err(Error::new(Kind::Invalid, format!("{} needs TLS settings", self.url.address)));
        };
        let host = self.url.host();
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| Error::new(Kind::Invalid, format!("{host:?} is not a valid TLS server name")))?;
        let secured = TlsConnector::from(Arc::clone(&tls.config)).connect(name, stream).await;
        match secured {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(self.unreachable(&io::Error::other(
                    "connection closed during the TLS handshake: for a plaintext port, use mqtt:// or ws://",
                )))
            }
            Err(error) => Err(self.unreachable(&error)),
        }
    }

    pub(super) fn remedies(&self) -> Remedies {
        self.tls.as_ref().map(|tls| tls.remedies).unwrap_or_default()
    }

    fn unreachable(&self, error: &io::Error) -> Error {
        let what = describe(error, self.remedies());
        Error::new(Kind::Unreachable, format!("cannot connect to {}: {what}", self.url.address))
    }
}

/// Describes an error, and what to do about a TLS error.
pub(super) fn describe(error: &io::Error, remedies: Remedies) -> String {
    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) else {
        return error.to_string();
    };
    match tls {
        // `BadSignature` comes from an unknown CA that has the name of a trusted one.
        TlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            format!("the broker's certificate is not signed by a trusted CA: {}", remedies.unknown_ca)
        }
        TlsError::InvalidCertificate(why) => {
            format!("invalid broker certificate: {}", tls_error::explain(why))
        }
        TlsError::AlertReceived(AlertDescription::CertificateRequired) => {
            format!("the broker requires a client certificate: {}", remedies.no_certificate)
        }
        TlsError::AlertReceived(alert) => {
            format!("the broker rejected the TLS handshake: {alert:?}; its log has the reason")
        }
        TlsError::InvalidMessage(_) => "the response is not TLS".to_owned(),
        other => other.to_string(),
    }
}
