//! Where a database is, and how to log in there.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use percent_encoding::percent_decode_str;
use url::Url;
use zeroize::Zeroizing;

use super::{Dialect, Libpq};
use crate::context::has_secret;
use crate::tls::TlsOptions;
use crate::{BadTarget, Options, Secrets, Target};

/// How a connection is encrypted, as the databases' own programs understand `sslmode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    Never,
    /// If the server can. Nobody is verified.
    Preferred,
    /// The server's certificate is verified if the target names an authority.
    Required,
    /// The certificate is verified, but not the name in it.
    Authority,
    /// The certificate and the name in it are verified.
    Full,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// A name, or an address without brackets.
    pub name: String,
    /// Where to connect instead of resolving the name.
    pub address: Option<IpAddr>,
    pub port: u16,
}

#[derive(Clone, Debug)]
pub struct Server {
    /// At least one, and exactly one for MySQL.
    pub hosts: Vec<Host>,
    pub database: Option<String>,
    pub encryption: Encryption,
    /// Whether `encryption` follows only from where the hosts are.
    is_implicit: bool,
    pub libpq: Libpq,
    pub tls: TlsOptions,
    /// With the names of secrets.
    user: String,
    /// With the names of secrets.
    password: Option<String>,
}

/// Who logs in. It has no `Debug`: nothing may print it.
pub struct Login {
    pub user: Zeroizing<String>,
    pub password: Option<Zeroizing<String>>,
}

impl Server {
    /// # Errors
    /// The URL lacks a part, or has one that means nothing here.
    pub fn take(options: &mut Options, dialect: Dialect) -> Result<Self, BadTarget> {
        let shape = &options.shape;
        let (scheme, rest) = options.url.split_once("://").unwrap_or((options.url.as_str(), ""));
        let example = format!("{scheme}://USER:${{secret.NAME}}@HOST/DATABASE");
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (login, place) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').map_or((login, None), |(user, word)| (user, Some(word)));
        let expected =
            || BadTarget::url(format!("expected {example}; only the user and password can be secrets"));
        let mut query = Query::parse(shape, dialect).map_err(BadTarget::url)?;
        if has_secret(place) || has_secret(&rest[authority.len()..]) {
            return Err(expected());
        }
        let hosts = query.hosts(place, dialect).map_err(BadTarget::url)?;
        let mut or_decoded = |parameter, text| {
            query.overrides.remove(parameter).map_or_else(|| decode(text), Ok).map_err(BadTarget::url)
        };
        let user = or_decoded("user", user)?;
        let database = or_decoded("dbname", shape.path().trim_start_matches('/'))?;
        if user.is_empty() || hosts.iter().any(|host| host.name.is_empty()) {
            return Err(expected());
        }
        if database.is_empty() && dialect == Dialect::MySql {
            return Err(BadTarget::url(format!("is missing a database name: expected {example}")));
        }
        let password = password.map(decode).transpose().map_err(BadTarget::url)?;
        let tls = TlsOptions::take(options)?;
        // Certificates that were named are meant to be used.
        let names_certificates = tls.ca.is_some() || tls.identity.is_some() || query.trusts_system;
        let is_local = !names_certificates && hosts.iter().all(Host::is_loopback);
        let default = if is_local { Encryption::Preferred } else { Encryption::Full };
        let encryption = query.encryption.unwrap_or(default);
        if query.trusts_system && encryption != Encryption::Full {
            return Err(BadTarget::url("sslrootcert=system requires sslmode=verify-full"));
        }
        Ok(Self {
            hosts,
            database: (!database.is_empty()).then_some(database),
            encryption,
            is_implicit: query.encryption.is_none() && !names_certificates,
            libpq: query.libpq,
            tls,
            user,
            password,
        })
    }

    /// `None`: the target is invalid, or not a SQL database.
    fn of(target: &Target) -> Option<Self> {
        let dialect = match target.scheme() {
            "postgres" | "postgresql" => Dialect::Postgres,
            "mysql" | "mariadb" => Dialect::MySql,
            _ => return None,
        };
        Self::take(&mut Options::of(target).ok()?, dialect).ok()
    }

    /// Reads the secrets. Blocks.
    ///
    /// # Errors
    /// This node does not have one of them.
    pub fn login(&self, secrets: &Secrets) -> Result<Login, String> {
        let fill = |text: &String| secrets.fill(text, str::to_owned);
        Ok(Login { user: fill(&self.user)?, password: self.password.as_ref().map(fill).transpose()? })
    }

    /// What is verified of the server's certificate.
    pub fn verified(&self) -> Encryption {
        match self.encryption {
            Encryption::Required if self.tls.ca.is_some() => Encryption::Authority,
            encryption => encryption,
        }
    }
}

impl Target {
    /// Whether this is a remote SQL database for which neither an `sslmode` nor certificates are given.
    pub fn lacks_sslmode(&self) -> bool {
        Server::of(self).is_some_and(|server| server.is_implicit && server.encryption == Encryption::Full)
    }

    /// Whether this is a SQL database whose `sslmode` makes no use of the option `ca`.
    pub fn ignores_ca(&self) -> bool {
        Server::of(self).is_some_and(|server| {
            server.tls.ca.is_some() && matches!(server.encryption, Encryption::Never | Encryption::Preferred)
        })
    }
}

impl Host {
    fn is_loopback(&self) -> bool {
        match self.address.or_else(|| self.name.parse().ok()) {
            Some(address) => address.to_canonical().is_loopback(),
            None => self.name.eq_ignore_ascii_case("localhost"),
        }
    }
}

/// The remedy for a certificate that the client has rejected, to append to that error.
pub fn certificate_hint(error: &str) -> &'static str {
    if error.contains("UnknownIssuer") {
        ": set the option ca to the CA of its certificate, or add sslmode=require to the URL to skip verification"
    } else if error.contains("certificate") {
        "; to skip verification, add sslmode=require to the URL, without the option ca"
    } else {
        ""
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.hosts.iter().map(Host::to_string).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.port)
    }
}

/// The parameters of a URL.
#[derive(Default)]
struct Query {
    encryption: Option<Encryption>,
    /// `sslrootcert=system`.
    trusts_system: bool,
    /// Those that replace another part of the URL.
    overrides: BTreeMap<String, String>,
    libpq: Libpq,
}

impl Query {
    fn parse(url: &Url, dialect: Dialect) -> Result<Self, String> {
        let mut query = Self::default();
        // Unlike in a form, `+` is not a space.
        for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let (name, value) = (decode(name)?, decode(value)?);
            match (&*name, &*value) {
                ("sslmode" | "ssl-mode" | "ssl_mode", _) => {
                    query.encryption = Some(Encryption::parse(&value)?)
                }
                _ if dialect == Dialect::MySql => {
                    return Err(format!("the parameter {name} is not supported: sslmode is the only one"));
                }
                ("ssl", "true") | ("requiressl", "1") => query.encryption = Some(Encryption::Required),
                ("sslrootcert", "system") => query.trusts_system = true,
                ("host" | "hostaddr" | "port" | "user" | "dbname", _) => {
                    _ = query.overrides.insert(name, value)
                }
                _ => query.libpq.set(&name, &value)?,
            }
        }
        Ok(query)
    }

    /// `place`: the hosts and ports between the login and the path.
    fn hosts(&self, place: &str, dialect: Dialect) -> Result<Vec<Host>, String> {
        let (default_port, most) = match dialect {
            Dialect::Postgres => (5432, usize::MAX),
            Dialect::MySql => (3306, 1),
        };
        let (mut names, mut ports) = (Vec::new(), Vec::new());
        for part in place.splitn(most, ',') {
            let url =
                Url::parse(&format!("db://{part}")).map_err(|error| format!("host {part:?}: {error}"))?;
            names.push(url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned());
            ports.push(url.port().unwrap_or(default_port));
        }
        let list = |name: &str| self.overrides.get(name).map(|list| list.split(','));
        if let Some(list) = list("host") {
            names = list.map(str::to_owned).collect();
        }
        if names.iter().any(|name| name.starts_with(['/', '@'])) {
            return Err("Unix sockets are not supported: name a host".to_owned());
        }
        if let Some(list) = list("port") {
            let port = |port: &str| if port.is_empty() { Ok(default_port) } else { port.parse() };
            ports = list.map(port).collect::<Result<_, _>>().map_err(|error| format!("port: {error}"))?;
        }
        let addresses =
            list("hostaddr").into_iter().flatten().map(str::parse).collect::<Result<Vec<IpAddr>, _>>();
        let addresses = addresses.map_err(|error| format!("hostaddr: {error}"))?;
        if names == [""] && !addresses.is_empty() {
            names = addresses.iter().map(IpAddr::to_string).collect();
        }
        if ![1, names.len()].contains(&ports.len()) || ![0, names.len()].contains(&addresses.len()) {
            return Err("port and hostaddr need one entry for each host".to_owned());
        }
        let hosts = names.into_iter().enumerate().map(|(at, name)| Host {
            name,
            address: addresses.get(at).copied(),
            port: ports[at % ports.len()],
        });
        Ok(hosts.collect())
    }
}

fn decode(text: &str) -> Result<String, String> {
    percent_decode_str(text).decode_utf8().map(Into::into).map_err(|_| "is not UTF-8".to_owned())
}

impl Encryption {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(match &*text.to_ascii_lowercase().replace('_', "-") {
            "disable" | "disabled" => Self::Never,
            // `allow` accepts either kind of connection, like `prefer`.
            "allow" | "prefer" | "preferred" => Self::Preferred,
            "require" | "required" => Self::Required,
            "verify-ca" => Self::Authority,
            "verify-full" | "verify-identity" => Self::Full,
            _ => {
                let known = "disable, allow, prefer, require, verify-ca and verify-full";
                return Err(format!("unknown sslmode {text:?}; valid modes: {known}"));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(url: &str, options: &[(&str, &str)]) -> Result<Server, BadTarget> {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let target = Target { url: url.to_owned(), options: options.collect() };
        let dialect = if url.starts_with("mysql") { Dialect::MySql } else { Dialect::Postgres };
        Server::take(&mut Options::of(&target)?, dialect)
    }

    #[test]
    fn urls_are_those_of_the_databases() {
        let ca = [("ca", "x")];
        for (url, options, place, database, encryption, verified) in [
            ("postgres://u@h", &[][..], "h:5432", None, Encryption::Full, Encryption::Full),
            ("postgres://u@h:1/d%20b", &ca, "h:1", Some("d b"), Encryption::Full, Encryption::Full),
            (
                "postgresql://u@[::1]/d?sslmode=require",
                &[],
                "::1:5432",
                Some("d"),
                Encryption::Required,
                Encryption::Required,
            ),
            (
                "postgres://u@h/d?sslmode=require",
                &ca,
                "h:5432",
                Some("d"),
                Encryption::Required,
                Encryption::Authority,
            ),
            (
                "mysql://u@h/d?ssl-mode=VERIFY_IDENTITY",
                &[],
                "h:3306",
                Some("d"),
                Encryption::Full,
                Encryption::Full,
            ),
        ] {
            let server = server(url, options).expect(url);
            assert_eq!((server.to_string().as_str(), server.database.as_deref()), (place, database));
            assert_eq!((server.encryption, server.verified()), (encryption, verified), "{url}");
        }
        for (url, named) in [
            ("postgres://h/d", "USER"),
            ("postgres:///d", "HOST"),
            ("postgres://u@${secret.a}/d", "only"),
            ("postgres://u@h/${secret.a}", "only"),
            ("postgres://u:word@h/d", "cannot be stored"),
            ("postgres://u@h/d?sslmode=maybe", "verify-full"),
            ("postgres://u@h/d?connect_timeout=soon", "connect_timeout"),
            ("postgres://u@h/d?password=word@", "${secret.NAME}"),
            ("postgres://u@h/d?sslrootcert=/etc/ca.pem", "option ca"),
            ("postgres://u@h/d?sslkey=/etc/key.pem", "cert and key"),
            ("postgres://u@h/d?sslrootcert=system&sslmode=prefer", "verify-full"),
            ("postgres://u@h/d?gssencmode=require", "not supported"),
            ("postgres://u@h/d?target_session_attrs=standby", "read-write"),
            ("postgres://u@h/d?colour=red", "application_name"),
            ("postgres://u@/d?host=/run/postgresql", "Unix sockets"),
            ("postgres://u@a,b/d?port=1,2,3", "each host"),
            ("postgres://u@a,/d", "HOST"),
            ("postgres://u@a,b:x/d", "port"),
            ("mysql://u@h/d?connect_timeout=3", "connect_timeout"),
            ("mysql://u@h", "DATABASE"),
        ] {
            let error = server(url, &[]).expect_err(url).to_string();
            assert!(error.contains(named) && !error.contains("word@"), "{error}");
        }
    }

    #[test]
    fn libpq_urls_are_understood() {
        for (url, hosts) in [
            ("postgres://u@a:1,[::1]:2,c/d", "a:1,::1:2,c:5432"),
            ("postgresql:///?host=a,b&port=7&user=u&dbname=d", "a:7,b:7"),
            ("postgres://u@/d?host=a,b&port=7,", "a:7,b:5432"),
            ("postgres://u@/d?hostaddr=192.0.2.1", "192.0.2.1:5432"),
        ] {
            let server = server(url, &[]).expect(url);
            assert_eq!(
                (&*server.to_string(), &*server.user, server.database.as_deref()),
                (hosts, "u", Some("d"))
            );
        }
        let url = "postgres://u@h?options=-c%20TimeZone%3DEtc/GMT+1&connect_timeout=0&sslrootcert=system";
        let server = server(url, &[]).expect(url);
        assert_eq!(
            server.libpq,
            Libpq { options: Some("-c TimeZone=Etc/GMT+1".to_owned()), ..Libpq::default() }
        );
        assert_eq!(server.encryption, Encryption::Full);
    }

    #[test]
    fn only_loopback_or_an_explicit_mode_skips_verification() {
        for (url, encryption) in [
            ("postgres://u@192.0.2.1/d", Encryption::Full),
            ("mysql://u@db/d", Encryption::Full),
            ("postgres://u@localhost.example/d", Encryption::Full),
            ("postgres://u@localhost,db/d", Encryption::Full),
            ("postgres://u@localhost/d?host=db", Encryption::Full),
            ("postgres://u@localhost/d?hostaddr=192.0.2.1", Encryption::Full),
            ("postgres://u@localhost,127.0.0.2,[::1]/d", Encryption::Preferred),
            ("mysql://u@127.0.0.1/d", Encryption::Preferred),
            ("mysql://u@db/d?sslmode=prefer", Encryption::Preferred),
        ] {
            assert_eq!(server(url, &[]).expect(url).encryption, encryption, "{url}");
        }
    }

    #[test]
    fn secrets_are_read_as_they_are() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("pg"), "a%20b/@:?").expect("written");
        let secrets = Secrets::new(Some(folder.path().to_owned()));
        let login = server("postgres://u%40x:${secret.pg}@h/d", &[]).expect("a server").login(&secrets);
        let login = login.expect("the secret is there");
        assert_eq!(login.user.as_str(), "u@x");
        assert_eq!(login.password.as_ref().map(|word| word.as_str()), Some("a%20b/@:?"));
    }
}
