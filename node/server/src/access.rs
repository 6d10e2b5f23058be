//! Builds the authentication of clients from the configuration.

use std::path::PathBuf;
use std::sync::Arc;

use auth::scram::{Decoys, Scram};
use auth::{
    Access, Authenticator, BadSetting, CertificateAuthenticator, Chain, FileAndClusterUsers, Passwords,
    Stamp, SubscriptionTemplate, UserTable, stamp,
};
use auth_backends::database::DatabaseAuthenticator;
use auth_backends::http::HttpCallback;
use auth_backends::jwt::Jwt;
use auth_backends::{DatabaseConfig, HttpAuthConfig, JwtConfig};
use broker::{Broker, LogInRules, Permissions};
use config::{AuthMethod, ClientsConfig, Config, DevicesPerUser, OnConflict};
use session::{NoticeTemplate, ReplacedNotice};
use state::{Authentication, ConflictPolicy};
use tokio::runtime::Handle;
use tracing::info;
use util::env;

use super::error::StartError;
use super::logins::{LoginCaches, NamedCache};

/// The authenticators that have state. A reload keeps them unless their settings or files have changed.
#[derive(Default)]
pub(super) struct Authenticators {
    passwords: Option<Arc<Passwords>>,
    jwt: Option<Made<JwtSettings, Jwt>>,
    http: Option<Made<HttpAuthConfig, HttpCallback>>,
    database: Option<Made<DatabaseConfig, DatabaseAuthenticator>>,
    /// False before the node's first configuration.
    is_built: bool,
}

impl Authenticators {
    pub(super) fn backend_caches(&self) -> Vec<NamedCache> {
        let http = self.http.iter().map(|made| ("http", made.authenticator.cache()));
        http.chain(self.database.iter().map(|made| ("database", made.authenticator.cache()))).collect()
    }
}

/// The section, and the claims that subscriptions name.
type JwtSettings = (JwtConfig, Vec<Box<str>>);

struct Made<C, A> {
    config: C,
    files: Vec<Stamp>,
    authenticator: Arc<A>,
}

/// Keeps the authenticator if its settings and files are unchanged. Otherwise `make` creates a new one, and may use the
/// old.
fn keep_or_make<C: Clone + PartialEq, A>(
    before: Option<&Made<C, A>>,
    config: &C,
    files: &[&Option<PathBuf>],
    make: impl FnOnce(Option<&A>) -> Result<A, BadSetting>,
) -> Result<Made<C, A>, BadSetting> {
    let files: Vec<Stamp> = files.iter().map(|path| stamp(path.as_deref())).collect();
    if let Some(same) = before.filter(|before| before.config == *config && before.files == files) {
        let Made { config, files, authenticator } = same;
        return Ok(Made {
            config: config.clone(),
            files: files.clone(),
            authenticator: authenticator.clone(),
        });
    }
    let authenticator = Arc::new(make(before.map(|before| &*before.authenticator))?);
    Ok(Made { config: config.clone(), files, authenticator })
}

/// `secret`: the cluster's, so that all nodes answer alike for a user that does not exist. `before`: the authenticators
/// that the last call returned.
///
/// # Errors
/// A file can no longer be used, or the system gives no threads or random numbers.
pub(super) async fn access(
    config: &Config,
    broker: &Arc<Broker>,
    secret: &[u8],
    caches: &LoginCaches,
    runtime: &Handle,
    before: &Authenticators,
) -> Result<(Access, Authenticators), StartError> {
    let (auth, node) = (&config.auth, config.node_name());
    let file = match auth.scram_users_file.clone() {
        None => None,
        Some(path) => {
            let users = env::blocking(move || UserTable::load(&path)).await?;
            info!(users = users.len(), "SCRAM-SHA-256 authentication is enabled");
            Some(users)
        }
    };
    let users = Arc::new(FileAndClusterUsers::new(file, broker.acl.clone()));
    let mut now = Authenticators { is_built: true, ..Authenticators::default() };
    let mut context = caches.context().clone();
    // A reload that replaces a backend empties its cache. Peers must not refill it with older answers.
    context.not_before = before.is_built.then(env::now);
    let mut chain: Vec<Box<dyn Authenticator>> = Vec::new();
    for method in &auth.chain {
        match method {
            AuthMethod::Certificate => chain.push(Box::new(CertificateAuthenticator {
                name: auth.certificate_name,
                tenant: auth.certificate_tenant,
                is_tenant_required: auth.certificate_tenant_required,
            })),
            AuthMethod::Users => {
                let passwords = match &before.passwords {
                    Some(passwords) => passwords.clone(),
                    None => {
                        let passwords = Passwords::new(
                            broker.acl.clone(),
                            auth.scram_iterations,
                            caches.passwords().clone(),
                        );
                        Arc::new(passwords.map_err(StartError::Runtime)?)
                    }
                };
                passwords.set_iterations(auth.scram_iterations);
                chain.push(Box::new(now.passwords.insert(passwords).clone()));
            }
            AuthMethod::Jwt => {
                let jwt = &config.auth_jwt;
                let files = [&jwt.secret_file, &jwt.public_key_file, &jwt.jwks_file, &jwt.ca_file];
                let clients = &config.clients;
                let notice = clients.replaced_topic.iter().chain([&clients.replaced_payload]);
                let kept = clients.subscriptions.iter().flat_map(SubscriptionTemplate::claims);
                let kept: Vec<_> = kept.chain(notice.flat_map(NoticeTemplate::claims).cloned()).collect();
                let settings = (jwt.clone(), kept.clone());
                let make = |before: Option<&Jwt>| Jwt::open(jwt, &kept, runtime, before);
                let jwt = keep_or_make(before.jwt.as_ref(), &settings, &files, make)?;
                chain.push(Box::new(now.jwt.insert(jwt).authenticator.clone()));
            }
            AuthMethod::Http => {
                let http = &config.auth_http;
                let files = [&http.header_file, &http.ca_file];
                let make = |_: Option<&HttpCallback>| HttpCallback::new(http, &node, &context, runtime);
                let http = keep_or_make(before.http.as_ref(), http, &files, make)?;
                chain.push(Box::new(now.http.insert(http).authenticator.clone()));
            }
            AuthMethod::Database => {
                let database = &config.auth_database;
                let files =
                    [&database.password_file, &database.ca_file, &database.cert_file, &database.key_file];
                let make = |_: Option<&DatabaseAuthenticator>| {
                    let driver = connectors::account_database(database)?;
                    // This cache is shared by default, so a rolling restart must flush it too.
                    let mut context = context.clone();
                    context.not_before = Some(env::now());
                    DatabaseAuthenticator::new(
                        database,
                        driver,
                        &context,
                        caches.passwords().clone(),
                        runtime,
                    )
                };
                let database = keep_or_make(before.database.as_ref(), database, &files, make)?;
                chain.push(Box::new(now.database.insert(database).authenticator.clone()));
            }
        }
    }
    let access = Access::new(auth.required)
        .with(Scram::new(users, Decoys::new(secret)))
        .with_authenticators(Chain::new(chain))
        .with_revalidation(auth.revalidate_interval_s)
        .with_denied(auth.denied)
        .with_drop_denied_wills(auth.drop_denied_wills)
        .with_client_ids(auth.client_ids)
        .with_throttle(auth.into());
    Ok((access, now))
}

pub(super) fn permissions(config: &Config) -> Permissions {
    let auth = &config.auth;
    let asks = auth.required
        || auth.scram_users_file.is_some()
        || config.auth_jwt.is_set()
        || config.auth_http.url.is_some()
        || config.auth_database.url.is_some();
    let verifies_certificates =
        config.listeners.enabled().any(|(_, listener)| listener.tls.is_some_and(|tls| tls.ca_file.is_some()));
    let authentication = match (asks, verifies_certificates) {
        (true, _) => Authentication::Logins,
        (false, true) => Authentication::Certificates,
        (false, false) => Authentication::None,
    };
    let ignores_users = !auth.chain.contains(&AuthMethod::Users);
    Permissions { authentication, ignores_users }
}

pub(super) fn log_in_rules(config: &ClientsConfig) -> LogInRules {
    let payload = config.replaced_payload.clone();
    LogInRules {
        devices: config.device_kinds.clone(),
        conflict_policy: ConflictPolicy {
            refuse: config.same_client_id == OnConflict::Refuse,
            one_per_device: config.devices_per_user == DevicesPerUser::OnePerKind,
        },
        notice: config.replaced_topic.clone().map(|topic| ReplacedNotice { topic, payload }),
    }
}
