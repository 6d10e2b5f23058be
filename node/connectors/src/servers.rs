//! The servers that a URL names, and who logs in there.

use percent_encoding::percent_decode_str;
use url::Url;
use zeroize::Zeroizing;

use super::{BadTarget, Options, Secrets};

/// A host and a port. IPv6 addresses have brackets.
pub type Server = (String, u16);

/// A user and a password. No user: the password alone.
pub type Login = (Zeroizing<String>, Zeroizing<String>);

/// The part of a URL between its scheme and its path.
#[derive(Clone, Debug)]
pub struct Servers {
    /// At least one.
    pub list: Vec<Server>,
    /// User and password as stored, with the names of secrets in them.
    login: Option<(String, String)>,
}

impl Servers {
    /// # Errors
    /// Names the server that cannot be read. A user needs a password.
    pub fn of(options: &Options, default_port: u16) -> Result<Self, BadTarget> {
        let (scheme, rest) = options.url.split_once("://").unwrap_or_default();
        if options.shape.query().is_some() || options.shape.fragment().is_some() {
            return Err(BadTarget::url("cannot have a query string or fragment: pass options separately"));
        }
        let authority = rest.split('/').next().unwrap_or_default();
        let (login, list) = match authority.rsplit_once('@') {
            None => (None, authority),
            Some((login, list)) => {
                let parts = login.split_once(':').filter(|(_, password)| !password.is_empty());
                let (user, password) = parts.ok_or_else(|| {
                    BadTarget::url("a user needs a password: write USER:${secret.NAME}@ before the server")
                })?;
                (Some((decode(user), decode(password))), list)
            }
        };
        let server = |text: &str| {
            let wrong = |why: &dyn std::fmt::Display| {
                BadTarget::url(format!("{text:?} is not a valid server address: {why}"))
            };
            let url: Url = format!("{scheme}://{text}").parse().map_err(|error| wrong(&error))?;
            let host =
                url.host_str().filter(|host| !host.is_empty()).ok_or_else(|| wrong(&"it has no host"))?;
            Ok((host.to_owned(), url.port().unwrap_or(default_port)))
        };
        Ok(Self { list: list.split(',').map(server).collect::<Result<_, _>>()?, login })
    }

    /// Reads the secrets. Blocks.
    ///
    /// # Errors
    /// This node does not have one of them.
    pub fn login(&self, secrets: &Secrets) -> Result<Option<Login>, String> {
        let fill = |text: &str| secrets.fill(text, str::to_owned);
        self.login.as_ref().map(|(user, password)| Ok((fill(user)?, fill(password)?))).transpose()
    }

    #[cfg(feature = "kafka")]
    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }
}

/// Undoes percent-encoding.
fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Target;

    fn servers(url: &str) -> Result<Servers, BadTarget> {
        let target = Target { url: url.to_owned(), ..Target::default() };
        Servers::of(&Options::of(&target)?, 6379)
    }

    #[test]
    fn servers_are_read() {
        for (url, expected) in [
            ("redis://a", vec![("a", 6379)]),
            ("redis://a:1/0", vec![("a", 1)]),
            ("redis://[::1]:7", vec![("[::1]", 7)]),
            ("kafka://a:1,b,[::1]:3/t", vec![("a", 1), ("b", 6379), ("[::1]", 3)]),
            ("kafka://u:${secret.x}@a,b:2/t", vec![("a", 6379), ("b", 2)]),
        ] {
            let found = servers(url).expect(url).list;
            let found: Vec<_> = found.iter().map(|(host, port)| (host.as_str(), *port)).collect();
            assert_eq!(found, expected, "{url}");
        }
        for (url, named) in [
            ("redis://u@a", "needs a password"),
            ("redis://u:pass@a", "cannot be stored"),
            ("kafka://u:pass@a,b", "cannot be stored"),
            ("redis://a?x=1", "options"),
            ("redis:///0", "no host"),
            ("kafka://a,b:x/t", "b:x"),
        ] {
            let error = servers(url).expect_err(url).to_string();
            assert!(error.contains(named) && !error.contains(":pass"), "{url}: {error}");
        }
    }

    #[test]
    fn a_login_has_its_secrets() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("r"), "50%41@:/").expect("written");
        let secrets = Secrets::new(Some(folder.path().to_owned()));
        for (url, expected) in [
            ("redis://a", None),
            ("redis://:${secret.r}@a", Some(("", "50%41@:/"))),
            ("redis://u%40x%:${secret.r}@a", Some(("u@x%", "50%41@:/"))),
        ] {
            let login = servers(url).expect(url).login(&secrets).expect(url);
            let login = login.as_ref().map(|(user, password)| (user.as_str(), password.as_str()));
            assert_eq!(login, expected, "{url}");
        }
    }
}
