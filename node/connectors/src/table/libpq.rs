//! The parameters of a PostgreSQL URL, with the names and meanings that libpq gives them.

use std::time::Duration;

/// Parameters that change how a connection is made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Libpq {
    pub application_name: Option<String>,
    /// Command-line options for the server process.
    pub options: Option<String>,
    /// For each host.
    pub connect_timeout: Option<Duration>,
    /// Whether read-only servers are skipped; `None`: if there are several hosts.
    pub needs_writable: Option<bool>,
    /// Whether SCRAM is bound to the TLS connection; `None`: if the server supports it.
    pub channel_binding: Option<bool>,
    pub shuffles_hosts: bool,
    pub omits_sni: bool,
    pub omits_keepalives: bool,
    pub keepalives_idle: Option<Duration>,
    pub keepalives_interval: Option<Duration>,
    pub keepalives_count: Option<u32>,
    pub tcp_user_timeout: Option<Duration>,
}

const KNOWN: &str = "host, hostaddr, port, user, dbname, sslmode, sslsni, application_name, options, connect_timeout, \
    target_session_attrs, load_balance_hosts, channel_binding, keepalives, keepalives_idle, keepalives_interval, \
    keepalives_count and tcp_user_timeout";

impl Libpq {
    /// # Errors
    /// The parameter or its value is not supported. Values of unknown parameters are not shown: they may be secret.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let choice = |choices: &[&str]| {
            let found = choices.iter().position(|choice| choice.eq_ignore_ascii_case(value));
            found.ok_or_else(|| format!("{name}={value} is not supported: use {}", choices.join(" or ")))
        };
        // Zero selects the default.
        let number = || match value.parse::<i32>() {
            Ok(number) => Ok(u32::try_from(number).ok().filter(|number| *number > 0)),
            Err(_) => Err(format!("{name}={value}: expected an integer")),
        };
        let seconds = || number().map(|number| number.map(|seconds| Duration::from_secs(seconds.into())));
        let instead = |what: &str| Err(format!("{name} is not read from the URL or from a file: {what}"));
        match name {
            "application_name" => self.application_name = Some(value.to_owned()),
            "fallback_application_name" => {
                self.application_name.get_or_insert_with(|| value.to_owned());
            }
            "options" => self.options = Some(value.to_owned()),
            "connect_timeout" => self.connect_timeout = seconds()?,
            // A flow writes, so it has no use for a standby.
            "target_session_attrs" => {
                self.needs_writable = Some(choice(&["any", "read-write", "primary"])? > 0)
            }
            "channel_binding" => {
                self.channel_binding =
                    [Some(false), None, Some(true)][choice(&["disable", "prefer", "require"])?];
            }
            "load_balance_hosts" => self.shuffles_hosts = choice(&["disable", "random"])? == 1,
            "sslsni" => self.omits_sni = number()?.is_none(),
            "keepalives" => self.omits_keepalives = number()?.is_none(),
            "keepalives_idle" => self.keepalives_idle = seconds()?,
            "keepalives_interval" => self.keepalives_interval = seconds()?,
            "keepalives_count" => self.keepalives_count = number()?,
            "tcp_user_timeout" => {
                self.tcp_user_timeout = number()?.map(|ms| Duration::from_millis(ms.into()))
            }
            // These values describe what the client does anyway.
            "client_encoding" => _ = choice(&["UTF8", "UTF-8", "unicode", "auto"])?,
            "gssencmode" => _ = choice(&["disable", "prefer"])?,
            "sslnegotiation" => _ = choice(&["postgres"])?,
            "ssl_min_protocol_version" => _ = choice(&["TLSv1", "TLSv1.1", "TLSv1.2"])?,
            "sslcompression" | "pgbouncer" => {}
            "password" | "passfile" => return instead("write USER:${secret.NAME}@ before the host"),
            "sslrootcert" => {
                return instead("store the certificate as a secret, and name it with the option ca");
            }
            "sslcert" | "sslkey" | "sslpassword" => {
                return instead(
                    "store the certificate and its unencrypted key as secrets, and name them with the options cert \
                     and key",
                );
            }
            "service" => return instead("write the service's parameters in the URL"),
            _ => return Err(format!("the parameter {name} is not supported; supported parameters: {KNOWN}")),
        }
        Ok(())
    }
}
