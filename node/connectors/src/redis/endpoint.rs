//! The connection options that the action and the source share.

use std::time::Duration;

use zeroize::Zeroizing;

use crate::context::{has_secret, without_secrets};
use crate::servers::{Login, Servers};
use crate::tls::{self, TlsOptions};
use crate::{BadTarget, Options, Secrets};

const PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
const KNOWN: [&str; 4] = ["timeout_ms", "sentinel", "sentinel_user", "sentinel_password"];

#[derive(Clone, Debug)]
pub struct Endpoint {
    /// A standalone server, the seed nodes of a cluster, or sentinels. The login is always that of the data nodes.
    pub servers: Servers,
    pub database: u32,
    /// `None`: plaintext.
    pub tls: Option<TlsOptions>,
    /// Applies to connecting, and to the time that a request may go without any traffic.
    pub timeout: Duration,
    pub sentinel: Option<Sentinel>,
}

#[derive(Clone, Debug)]
pub struct Sentinel {
    /// The name under which the sentinels monitor the master.
    pub master: String,
    /// User and password, with unresolved secrets.
    login: Option<(String, String)>,
}

impl Endpoint {
    /// # Errors
    /// Names the invalid part of the target.
    pub fn take(options: &mut Options) -> Result<Self, BadTarget> {
        let database = match options.shape.path().trim_matches('/') {
            "" => 0,
            path => path.parse().map_err(|_| {
                let what = "the path must be a database number, not";
                BadTarget::url(format!("{what} {path:?}: name a stream with the option stream"))
            })?,
        };
        let is_encrypted = options.shape.scheme() == "rediss";
        let sentinel = Sentinel::take(options)?;
        Ok(Self {
            servers: Servers::of(options, if sentinel.is_some() { SENTINEL_PORT } else { PORT })?,
            database,
            tls: is_encrypted.then(|| TlsOptions::take(options)).transpose()?,
            timeout: Duration::from_millis(options.number("timeout_ms", 30_000, 10..=600_000)? as u64),
            sentinel,
        })
    }

    /// The names of these options.
    pub fn known(&self) -> Vec<&'static str> {
        [&KNOWN[..], if self.tls.is_some() { &tls::KNOWN } else { &[] }].concat()
    }
}

impl Sentinel {
    fn take(options: &mut Options) -> Result<Option<Self>, BadTarget> {
        let login = match (options.text("sentinel_user"), options.text("sentinel_password")) {
            (None, None) => None,
            (Some(_), None) => {
                return Err(BadTarget::option("sentinel_password", "is required with sentinel_user"));
            }
            (_, Some(password)) if !has_secret(&password) => {
                let what = "passwords cannot be stored in a flow: use ${secret.NAME}";
                return Err(BadTarget::option("sentinel_password", what));
            }
            (user, Some(password)) => {
                without_secrets(&password).map_err(|what| BadTarget::option("sentinel_password", what))?;
                Some((user.unwrap_or_default(), password))
            }
        };
        match options.text("sentinel") {
            None if login.is_none() => Ok(None),
            Some(master) if !master.is_empty() => Ok(Some(Self { master, login })),
            _ => Err(BadTarget::option("sentinel", "expected the name of the master, such as mymaster")),
        }
    }

    /// Reads the secrets. Blocks.
    ///
    /// # Errors
    /// This node does not have one of them.
    pub fn login(&self, secrets: &Secrets) -> Result<Option<Login>, String> {
        let fill = |text: &str| -> Result<Zeroizing<String>, String> { secrets.fill(text, str::to_owned) };
        self.login.as_ref().map(|(user, password)| Ok((fill(user)?, fill(password)?))).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::target;

    fn endpoint(url: &str, options: &[(&str, &str)]) -> Result<Endpoint, BadTarget> {
        Endpoint::take(&mut Options::of(&target(url, options))?)
    }

    #[test]
    fn sentinels_have_their_own_default_port() {
        for (options, port) in [(&[][..], 6379), (&[("sentinel", "main")], 26379)] {
            let found = endpoint("redis://:${secret.r}@a:1,b/2", options).expect("valid");
            assert_eq!(found.servers.list, [("a".to_owned(), 1), ("b".to_owned(), port)]);
            assert_eq!(found.database, 2);
        }
    }

    #[test]
    fn sentinel_options_are_validated() {
        for (options, named) in [
            (&[("sentinel", "")][..], "sentinel: expected"),
            (&[("sentinel_password", "${secret.s}")], "sentinel: expected"),
            (&[("sentinel", "main"), ("sentinel_user", "u")], "sentinel_password: is required"),
            (&[("sentinel", "main"), ("sentinel_password", "s3cret")], "cannot be stored"),
            (&[("sentinel", "main"), ("sentinel_password", "${secret.s")], "closing brace"),
        ] {
            let error = endpoint("redis://a", options).expect_err(named).to_string();
            assert!(error.contains(named) && !error.contains("s3cret"), "{error}");
        }
    }
}
