//! Validates a configuration before a node starts or reloads: keys against each other, and each section against the
//! component that will use it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use auth::{BadSetting, UserTable};
use auth_backends::database::DatabaseAuthenticator;
use auth_backends::http::{HttpCallback, Webhook};
use auth_backends::jwt::Jwt;
use auth_backends::jwt::oidc::Oidc;
use broker::telemetry;
use cluster::peer::JoinSecret;
use cluster::peer::lease::{LeaseTimes, SWEEP_MS};
use config::{
    AuthMethod, ClusterConfig, Config, ConfigError, Effective, EffectiveKey, Location, Problem,
    load_metrics_token, load_token,
};
use net::{Acceptor, Kind, TlsFileError};

/// Least difference between the longest and the shortest election timeout, milliseconds.
const SPREAD_MS: u64 = 10;

/// Checks that a node can start with this configuration. Blocks, since it reads the files that are named.
///
/// # Errors
/// All values that do not go together.
pub fn check_config(effective: &Effective) -> Result<(), ConfigError> {
    check_config_except_files_in(effective, &[])
}

/// As [`check_config`], on a machine that lacks the directories `absent`: keys that name a file in one of them are
/// taken to be valid.
///
/// # Errors
/// As [`check_config`].
pub fn check_config_except_files_in(effective: &Effective, absent: &[PathBuf]) -> Result<(), ConfigError> {
    let keys = effective.keys();
    let path_of = |key: &EffectiveKey<'_>| {
        PathBuf::from(key.value.as_deref().unwrap_or_default().trim_matches(['"', '\'']))
    };
    let is_absent = |key: &EffectiveKey<'_>| absent.iter().any(|dir| path_of(key).starts_with(dir));
    let mut found = Vec::new();
    check(effective.config(), &mut found);
    let mut problems = Vec::new();
    for problem in found {
        let Some(skipped) = keys.iter().find(|key| is_absent(key) && key.path() == problem.place.to_string())
        else {
            problems.push(problem);
            continue;
        };
        // Loading a section stops at its first unreadable file, so its other files have not been opened.
        for key in keys.iter().filter(|key| key.section == skipped.section && key.name.ends_with("_file")) {
            let path = path_of(key);
            if path != Path::new("") && !is_absent(key) && !path.exists() {
                let place = Location::KeyOf { section: key.section, key: key.name };
                problems.push(Problem::new(place, format!("{} does not exist", path.display())));
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(ConfigError { problems }) }
}

fn check(config: &Config, problems: &mut Vec<Problem>) {
    check_exposure(config, problems);
    check_encryption(config, problems);
    check_api(config, problems);
    check_users(config, problems);
    check_authenticators(config, problems);
    check_chain(config, problems);
    check_advertised(config, problems);
    check_timing(config, problems);
    check_ports(config, problems);
    check_certificates(config, problems);
    check_proxies(config, problems);
    check_origins(config, problems);
    check_formation(config, problems);
    check_telemetry(config, problems);
    check_alarm_webhook(config, problems);
    check_flows(config, problems);
    if let Err(BadSetting { key, what }) = archive::Archive::configured(&config.archive) {
        problems.push(Problem::new(Location::KeyOf { section: "archive", key }, what));
    }
}

/// The folders of flows must be there: a flow that cannot use them would fail much later.
fn check_flows(config: &Config, problems: &mut Vec<Problem>) {
    let folders =
        [("flows.secrets_dir", &config.flows.secrets_dir), ("flows.files_dir", &config.flows.files_dir)];
    for (key, folder) in folders {
        if let Some(folder) = folder.as_ref().filter(|folder| !folder.is_dir()) {
            problems
                .push(Problem::new(Location::Key(key), format!("{} is not a directory", folder.display())));
        }
    }
}

fn check_alarm_webhook(config: &Config, problems: &mut Vec<Problem>) {
    if config.alarms_webhook.is_set()
        && let Err(BadSetting { key, what }) = Webhook::new(&config.alarms_webhook)
    {
        problems.push(Problem::new(Location::KeyOf { section: "alarms.webhook", key }, what));
    }
}

/// Spans need a build with OpenTelemetry.
fn check_telemetry(config: &Config, problems: &mut Vec<Problem>) {
    if config.telemetry.otlp_endpoint.is_some() && !telemetry::IS_BUILT_IN {
        let what =
            "this binary was built without OpenTelemetry: remove the key, or build it with `--features otel`";
        problems.push(Problem::new(Location::Key("telemetry.otlp_endpoint"), what.to_owned()));
    }
}

/// A cluster that is to form by itself must be able to, and must not form twice.
fn check_formation(config: &Config, problems: &mut Vec<Problem>) {
    let ClusterConfig { seeds, expect, .. } = &config.cluster;
    let mut refuse = |key, what: String| problems.push(Problem::new(Location::Key(key), what));
    let secret = JoinSecret::configured(
        config.cluster.join_secret_file.as_deref(),
        config.cluster.join_secret.as_ref(),
    );
    if let Err(BadSetting { key, what }) = &secret {
        let key = if *key == "join_secret" { "cluster.join_secret" } else { "cluster.join_secret_file" };
        refuse(key, what.clone());
    }
    if *expect == 0 {
        return;
    }
    if matches!(secret, Ok(None)) {
        refuse(
            "cluster.expect",
            "requires a join secret: set cluster.join_secret_file, or \
             ROOKERY__CLUSTER__JOIN_SECRET in the environment"
                .to_owned(),
        );
    }
    if seeds.len() != *expect as usize {
        refuse(
            "cluster.expect",
            format!(
                "is {expect}, but cluster.seeds has {}: list exactly the nodes that may bootstrap \
                 the cluster, and set cluster.expect to their number; an unlisted node could \
                 bootstrap a second cluster",
                seeds.len()
            ),
        );
    }
    let twice = seeds.iter().enumerate().find(|(at, seed)| seeds[..*at].contains(seed));
    if let Some((_, seed)) = twice {
        refuse("cluster.seeds", format!("lists {seed} twice"));
    }
    if config.cluster.token_file.is_some() {
        refuse("cluster.token_file", "has no effect with cluster.expect: remove one of them".to_owned());
    }
}

/// Listeners that other machines can reach need authentication, or explicit permission to do without.
fn check_exposure(config: &Config, problems: &mut Vec<Problem>) {
    const OR_REQUIRE_AUTH: &str = ", or set auth.required = true to accept only clients that authenticate, such as users \
                       added by `rookery users add`";
    // Required client certificates are authentication.
    for (bind, listener) in
        config.listeners.enabled().filter(|(_, listener)| !listener.requires_client_cert())
    {
        let (section, proxied) = (listener.section, listener.proxy_protocol || listener.has_http_proxies());
        if !proxied && bind.ip().to_canonical().is_loopback() {
            continue;
        }
        if !config.auth.allow_anonymous && !config.auth.required {
            let here = if bind.is_ipv4() { "127.0.0.1" } else { "[::1]" };
            let keep = match proxied {
                true if listener.proxy_protocol => format!("remove {section}.proxy_protocol"),
                true => format!("remove {section}.forwarded_header"),
                false => {
                    format!("set {section}.bind = \"{here}:{}\" to listen on loopback only", bind.port())
                }
            };
            let by = if proxied { " through a proxy" } else { "" };
            let what = format!(
                "{bind} can be reached from other machines{by} and there is no authentication. Either \
                 {keep}{OR_REQUIRE_AUTH}, or set auth.allow_anonymous = true to accept anyone who can reach it"
            );
            problems.push(Problem::new(Location::KeyOf { section, key: "bind" }, what));
        }
    }
}

/// Keys and passwords must not cross a network unencrypted, unless the configuration says so.
fn check_encryption(config: &Config, problems: &mut Vec<Problem>) {
    let is_public = |bind: SocketAddr| !bind.ip().to_canonical().is_loopback();
    let (api, auth) = (&config.api, &config.auth);
    if is_public(api.bind) && api.tls_files().is_none() && !api.allow_plaintext {
        let what = format!(
            "{} can be reached from other machines, and API keys would be sent to it unencrypted. Either set \
             api.cert_file and api.key_file, or set api.allow_plaintext = true if a proxy terminates TLS",
            api.bind
        );
        problems.push(Problem::new(Location::Key("api.bind"), what));
    }
    // SCRAM and certificates send no secret. The default chain has `users`, also where nobody logs in.
    let takes_secrets = auth.chain.iter().any(|method| match method {
        AuthMethod::Certificate => false,
        AuthMethod::Users => auth.required,
        AuthMethod::Jwt | AuthMethod::Http | AuthMethod::Database => true,
    });
    if !takes_secrets || auth.allow_plaintext {
        return;
    }
    for (bind, listener) in config.listeners.enabled() {
        if is_public(bind) && listener.tls.is_none() {
            let encrypted = if listener.kind == Kind::Tcp { "listeners.tls" } else { "listeners.wss" };
            let what = format!(
                "{bind} can be reached from other machines, and passwords would be sent to it unencrypted. Either \
                 use {encrypted} instead and set this key to \"\", or set auth.allow_plaintext = true if a proxy \
                 terminates TLS or the network is trusted"
            );
            problems.push(Problem::new(Location::KeyOf { section: listener.section, key: "bind" }, what));
        }
    }
}

/// The administrator's socket, the tokens and single sign-on, must be usable.
fn check_api(config: &Config, problems: &mut Vec<Problem>) {
    let socket = config.api_socket();
    if std::os::unix::net::SocketAddr::from_pathname(&socket).is_err() {
        let what = format!(
            "{} is too long for a Unix socket path ({} bytes); set api.socket to a shorter path",
            socket.display(),
            socket.as_os_str().len()
        );
        problems.push(Problem::new(Location::Key("api.socket"), what));
    }
    for BadSetting { key, what } in
        [load_token, load_metrics_token].iter().filter_map(|load| load(&config.api).err())
    {
        problems.push(Problem::new(Location::KeyOf { section: "api", key }, what));
    }
    if let Err(BadSetting { key, what }) = Oidc::check(&config.api_oidc, &config.auth_jwt) {
        problems.push(Problem::new(Location::KeyOf { section: "api.oidc", key }, what));
    }
}

/// The file of SCRAM users must be readable.
fn check_users(config: &Config, problems: &mut Vec<Problem>) {
    let Some(path) = &config.auth.scram_users_file else { return };
    if let Err(error) = UserTable::load(path) {
        problems.push(match error.line {
            Some(line) => Problem::in_file(&error.path, line, error.what),
            None => Problem::new(Location::Key("auth.scram_users_file"), error.to_string()),
        });
    }
}

/// The settings of JWT, HTTP and database authentication must be usable.
fn check_authenticators(config: &Config, problems: &mut Vec<Problem>) {
    let jwt = config.auth_jwt.is_set().then(|| ("auth.jwt", Jwt::check(&config.auth_jwt)));
    let http = config.auth_http.url.is_some().then(|| ("auth.http", HttpCallback::check(&config.auth_http)));
    let database = config.auth_database.url.is_some().then(|| {
        let database = connectors::account_database(&config.auth_database);
        ("auth.database", database.and_then(|database| DatabaseAuthenticator::check(&*database)))
    });
    for (section, checked) in jwt.into_iter().chain(http).chain(database) {
        if let Err(BadSetting { key, what }) = checked {
            problems.push(Problem::new(Location::KeyOf { section, key }, what));
        }
    }
}

/// auth.chain must name exactly the methods that are configured.
fn check_chain(config: &Config, problems: &mut Vec<Problem>) {
    let has_client_ca = config.listeners.tls_files().any(|files| files.ca_file.is_some());
    for (method, name, is_set, section) in [
        (AuthMethod::Jwt, "jwt", config.auth_jwt.is_set(), "[auth.jwt] has no key"),
        (AuthMethod::Http, "http", config.auth_http.url.is_some(), "[auth.http] has no url"),
        (AuthMethod::Database, "database", config.auth_database.url.is_some(), "[auth.database] has no url"),
    ] {
        let is_asked = config.auth.chain.contains(&method);
        let what = match (is_asked, is_set) {
            (true, false) => format!("includes {name}, but {section}"),
            (false, true) => {
                format!("does not include {name}, but [auth.{name}] is set: add it, or remove that section")
            }
            _ => continue,
        };
        problems.push(Problem::new(Location::Key("auth.chain"), what));
    }
    let named = |method| config.auth.chain.iter().filter(|named| **named == method).count();
    if config.auth.certificate_tenant != auth::CertificateTenant::None && named(AuthMethod::Certificate) == 0
    {
        let what = "has no effect because auth.chain does not include certificate";
        problems.push(Problem::new(Location::Key("auth.certificate_tenant"), what));
    }
    let twice = config.auth.chain.iter().any(|method| named(*method) > 1);
    if twice {
        problems.push(Problem::new(Location::Key("auth.chain"), "lists a method twice"));
    }
    if config.auth.required && config.auth.chain.is_empty() && config.auth.scram_users_file.is_none() {
        let what = "rejects every client because auth.chain is empty";
        problems.push(Problem::new(Location::Key("auth.required"), what));
    }
    if named(AuthMethod::Certificate) == config.auth.chain.len()
        && config.auth.required
        && !has_client_ca
        && config.auth.scram_users_file.is_none()
    {
        let what =
            "rejects every client: auth.chain contains only certificate, and no listener has a ca_file";
        problems.push(Problem::new(Location::Key("auth.required"), what));
    }
}

fn check_advertised(config: &Config, problems: &mut Vec<Problem>) {
    match &config.cluster.advertise {
        None if config.cluster.bind.ip().is_unspecified() => problems.push(Problem::new(
            Location::Key("cluster.advertise"),
            format!(
                "is required when cluster.bind is {}: set it to the HOST:PORT at which other \
                 nodes reach this one",
                config.cluster.bind
            ),
        )),
        Some(address) if address.port == 0 => {
            problems.push(Problem::new(Location::Key("cluster.advertise"), "requires a nonzero port"));
        }
        _ => {}
    }
}

/// The wills of a dead node must fire within cluster.failover_promise_ms. Its lease has to expire first, at a leader
/// that may have to be elected.
fn check_timing(config: &Config, problems: &mut Vec<Problem>) {
    let cluster = &config.cluster;
    let least_max_ms = cluster.election_min_ms + SPREAD_MS;
    if cluster.election_max_ms < least_max_ms {
        problems.push(Problem::new(
            Location::Key("cluster.election_max_ms"),
            format!("must be at least {least_max_ms}, above cluster.election_min_ms, to avoid split votes"),
        ));
    }
    let lease = LeaseTimes::default();
    let total = lease.worst_ms(config.worst_election_ms());
    if total > cluster.failover_promise_ms {
        problems.push(Problem::new(
            Location::Key("cluster.election_max_ms"),
            format!(
                "the worst-case election ({} ms), the new leader's first {} ms and {SWEEP_MS} ms \
                 add up to {total} ms, but cluster.failover_promise_ms is {}: lower \
                 election_max_ms or raise failover_promise_ms",
                config.worst_election_ms(),
                lease.settle_ms,
                cluster.failover_promise_ms
            ),
        ));
    }
}

fn check_ports(config: &Config, problems: &mut Vec<Problem>) {
    let mut taken: Vec<(&'static str, SocketAddr)> = Vec::new();
    let listeners = config.listeners.enabled().map(|(bind, listener)| (listener.section, bind));
    for (section, bind) in listeners.chain([("api", config.api.bind), ("cluster", config.cluster.bind)]) {
        let clash = taken.iter().find(|(_, other)| {
            let overlap =
                other.ip() == bind.ip() || other.ip().is_unspecified() || bind.ip().is_unspecified();
            bind.port() != 0 && other.port() == bind.port() && overlap
        });
        if let Some((other, _)) = clash {
            let what = format!("has the same port as {other}.bind: {bind}");
            problems.push(Problem::new(Location::KeyOf { section, key: "bind" }, what));
        }
        taken.push((section, bind));
    }
}

/// Certificates must be usable.
fn check_certificates(config: &Config, problems: &mut Vec<Problem>) {
    let listeners =
        config.listeners.enabled().filter_map(|(_, listener)| Some((listener.tls_files()?, listener.kind)));
    let api = config.api.tls_files().map(|files| (files, Kind::WebSocket));
    for (files, kind) in listeners.chain(api) {
        if let Err(TlsFileError { section, key, what }) = Acceptor::load(files, kind, Default::default()) {
            problems.push(Problem::new(Location::KeyOf { section, key }, what));
        }
    }
}

/// A listener that takes clients' addresses from proxies must know which proxies to trust.
fn check_proxies(config: &Config, problems: &mut Vec<Problem>) {
    for listener in config.listeners.all() {
        let mut refuse = |key, what: String| {
            problems.push(Problem::new(Location::KeyOf { section: listener.section, key }, what));
        };
        let needed_by = |key: &str| {
            format!(
                "is required by {key} to prevent address spoofing: list the addresses or networks \
                 of your proxies, such as [\"10.0.0.7\", \"fd00::/8\"]"
            )
        };
        if listener.proxy_protocol && listener.proxy_trusted.is_empty() {
            refuse("proxy_trusted", needed_by("proxy_protocol"));
        }
        if listener.has_http_proxies() && listener.kind == Kind::Tcp {
            let what = "has no effect: only WebSocket has HTTP headers; use proxy_protocol";
            refuse("forwarded_header", what.to_owned());
        } else if listener.has_http_proxies() && listener.forwarded_trusted.is_empty() {
            refuse("forwarded_trusted", needed_by("forwarded_header"));
        }
    }
}

fn check_origins(config: &Config, problems: &mut Vec<Problem>) {
    for listener in config.listeners.all().filter(|listener| listener.kind == Kind::Tcp) {
        if !listener.allowed_origins.is_empty() {
            problems.push(Problem::new(
                Location::KeyOf { section: listener.section, key: "allowed_origins" },
                "has no effect: browsers only use MQTT over WebSocket; set listeners.wss.allowed_origins",
            ));
        }
    }
}
