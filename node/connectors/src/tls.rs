//! TLS to receivers, by the options that all encrypted targets have: `ca`, `cert` and `key` name secrets in PEM.

use std::sync::Arc;
use std::time::Duration;

use auth_backends::http::{roots, trusting};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use util::env::{self, Instant};
use util::pem;

use super::{BadTarget, Options, Secrets};

/// How long the authorities of the machine are not read again.
const FRESH: Duration = Duration::from_secs(600);

/// Trusts the authorities of the machine. They take milliseconds to read and hundreds of kilobytes, so all connections
/// share them.
static MACHINE: Mutex<Option<(Instant, Arc<ClientConfig>)>> = Mutex::new(None);

/// The names of the secrets with the certificates of a connection.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// The authorities to trust; `None`: those of the machine.
    pub ca: Option<String>,
    /// The client's own certificate and its key.
    pub identity: Option<(String, String)>,
}

/// Options that every encrypted target has.
pub const KNOWN: [&str; 3] = ["ca", "cert", "key"];

impl TlsOptions {
    /// # Errors
    /// A certificate without a key, or the other way round.
    pub fn take(options: &mut Options) -> Result<Self, BadTarget> {
        let ca = options.text("ca");
        let identity = match (options.text("cert"), options.text("key")) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some((cert, key)),
            (Some(_), None) => return Err(BadTarget::option("key", "is required with cert")),
            (None, Some(_)) => return Err(BadTarget::option("cert", "is required with key")),
        };
        Ok(Self { ca, identity })
    }

    /// Reads the certificates. Blocks.
    ///
    /// # Errors
    /// A secret is missing or cannot be used.
    pub fn load(&self, secrets: &Secrets) -> Result<Arc<ClientConfig>, String> {
        if self.ca.is_some() || self.identity.is_some() {
            return self.read(secrets).map(Arc::new);
        }
        let known = MACHINE.lock().clone().filter(|(since, _)| since.elapsed() < FRESH);
        if let Some((_, config)) = known {
            return Ok(config);
        }
        let config = Arc::new(self.read(secrets)?);
        *MACHINE.lock() = Some((env::now(), config.clone()));
        Ok(config)
    }

    /// Reads the authorities that sign servers' certificates. Blocks.
    ///
    /// # Errors
    /// The secret is missing or cannot be used, or the machine trusts none.
    pub fn authorities(&self, secrets: &Secrets) -> Result<RootCertStore, String> {
        let Some(name) = &self.ca else {
            return roots(None).map_err(|error| format!("the option ca {}", error.what));
        };
        let mut roots = RootCertStore::empty();
        for certificate in certificates(name, secrets)? {
            roots.add(certificate).map_err(|error| format!("secret {name} cannot be used: {error}"))?;
        }
        Ok(roots)
    }

    fn read(&self, secrets: &Secrets) -> Result<ClientConfig, String> {
        let builder = trusting(self.authorities(secrets)?).map_err(|error| error.to_string())?;
        let config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let text = secrets.read(key)?;
                let private =
                    pem::private_key(text.as_bytes()).map_err(|error| format!("secret {key} {error}"))?;
                let chain = certificates(cert, secrets)?;
                let config = builder.with_client_auth_cert(chain, private);
                config.map_err(|error| format!("secrets {cert} and {key} cannot be used: {error}"))?
            }
        };
        Ok(config)
    }
}

fn certificates(name: &str, secrets: &Secrets) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = secrets.read(name)?;
    pem::certificates(text.as_bytes()).map_err(|error| format!("secret {name} {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authorities_of_the_machine_are_shared() {
        let load = || TlsOptions::default().load(&Secrets::default());
        match (load(), load()) {
            (Ok(first), Ok(second)) => assert!(Arc::ptr_eq(&first, &second)),
            (first, _) => assert!(first.expect_err("it has none").starts_with("the option ca is needed")),
        }
    }
}
