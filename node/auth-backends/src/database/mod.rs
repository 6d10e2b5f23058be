//! Authenticates clients against the operator's database, which also supplies their ACLs. The drivers are behind
//! [`Database`], in `connectors`.

mod parameters;
mod records;
#[cfg(test)]
mod tests;
mod url;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use auth::{
    Authenticator, BadSetting, CacheContext, Count, Failure, HashScheme, Judge, Login, NO_TENANT,
    PasswordCache, PasswordChecker, PasswordHash, Principal, Rules, SharedCache, TenantField, Verdict,
    WRONG_PASSWORD,
};
use mqtt::{ReasonCode, Tenant};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use util::env::{self, Instant};
use util::rate_limit::RateLimit;

pub use parameters::{Parameters, Placeholder};
pub use records::{RECORDS_MAX, Record};
pub use url::{DatabaseUrl, DatabaseUrlError};

use crate::DatabaseConfig;
use crate::concurrency_limit::RunPermit;
use crate::remote::{Bounds, Counts, Dispatcher, FAILURE_LOG_INTERVAL_MS, Limits};
use records::{BadRecord, UserRecord};

const LOG_TARGET: &str = "rookery_auth::database";
const NAME: &str = "database";
/// A server's error may quote a client's user name, which can have 64 KiB.
const ERROR_MAX_CHARS: usize = 500;

const UNAVAILABLE: Failure =
    Failure::new(ReasonCode::ServerUnavailable, "the authentication database is unavailable");
const UNUSABLE_ACL: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the user's ACL in the authentication database is unusable");

/// The queries of `auth.database`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    User,
    Superuser,
    Acl,
}

impl Query {
    /// Its key in the configuration.
    pub fn key(self) -> &'static str {
        match self {
            Self::User => "user_query",
            Self::Superuser => "superuser_query",
            Self::Acl => "acl_query",
        }
    }
}

/// Why a query has no result, for the log. Contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The server is unavailable, or the query fails for everybody.
    #[error("{0}")]
    Unavailable(String),
    /// The query fails for this client's values or rows.
    #[error("{0}")]
    Data(String),
}

pub type QueryFuture<'a> = Pin<Box<dyn Future<Output = Result<Vec<Record>, QueryError>> + Send + 'a>>;

/// A database with the configured queries.
pub trait Database: Send + Sync + 'static {
    /// Whether the query has this placeholder.
    fn binds(&self, query: Query, placeholder: Placeholder) -> bool;

    /// Runs a query, and fails if it has not finished by `deadline`. A query that is not configured has no records.
    /// Reading may stop after [`RECORDS_MAX`] of them.
    fn query<'a>(&'a self, query: Query, parameters: &'a Parameters, deadline: Instant) -> QueryFuture<'a>;
}

/// The method `database` of `auth.chain`.
pub struct DatabaseAuthenticator(Arc<Shared>);

struct Shared {
    database: Box<dyn Database>,
    /// The placeholders of all queries: with the password, what a verdict depends on.
    placeholders: Vec<Placeholder>,
    /// What the user query identifies a client by. CONNECT's user name proves nothing unless the query looks at it.
    identity: Placeholder,
    scheme: Option<HashScheme>,
    tenant_column: Option<TenantField>,
    timeout: Duration,
    dispatcher: Arc<Dispatcher>,
    checker: PasswordChecker,
    log: RateLimit,
    /// Separate, so that one user's data cannot keep an outage out of the log.
    unusable_log: RateLimit,
    unusable: AtomicU64,
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("{}: {}", .0.key(), .1)]
    Query(Query, QueryError),
    #[error("{} for {:?}: {}", .0.key(), .1, .2)]
    Record(Query, Arc<str>, BadRecord),
}

impl LookupError {
    /// Whether it concerns only this client. Any client could otherwise raise the outage alarm by its choice of name.
    fn is_about_user(&self) -> bool {
        match self {
            Self::Query(_, error) => matches!(error, QueryError::Data(_)),
            Self::Record(.., error) => !error.is_misconfiguration(),
        }
    }
}

/// What the database has about a client whose password is still to be checked.
struct Account {
    name: Arc<str>,
    user: UserRecord,
    acl: Vec<Record>,
    /// A failure is reported only after the password check.
    tenant: Result<Option<Tenant>, Failure>,
}

impl DatabaseAuthenticator {
    /// Does not connect yet.
    ///
    /// # Errors
    /// See [`Self::check`]; or the system gives no threads or random numbers.
    pub fn new(
        config: &DatabaseConfig,
        database: Box<dyn Database>,
        context: &CacheContext,
        passwords: Arc<PasswordCache>,
        runtime: &Handle,
    ) -> Result<Self, BadSetting> {
        let timeout = Duration::from_millis(config.timeout_ms.into());
        let limits = Limits {
            concurrency_max: config.concurrency_max as usize,
            queue_max: config.queue_max as usize,
            queue_timeout: timeout,
            cache: Bounds::new(config.cache_max, config.cache_ttl_s, config.deny_cache_ttl_s),
        };
        let is_bound = |placeholder: &Placeholder| {
            [Query::User, Query::Superuser, Query::Acl]
                .iter()
                .any(|query| database.binds(*query, *placeholder))
        };
        let unusable = |error| BadSetting::new("url", format!("cannot be used: {error}"));
        Ok(Self(Arc::new(Shared {
            placeholders: Placeholder::ALL.into_iter().filter(is_bound).collect(),
            identity: identity(&*database)?,
            database,
            scheme: config.hash,
            tenant_column: tenant_column(config),
            timeout,
            dispatcher: Dispatcher::new(NAME, limits, UNAVAILABLE, cache_context(config, context), runtime),
            checker: PasswordChecker::start(passwords).map_err(unusable)?,
            log: RateLimit::new(FAILURE_LOG_INTERVAL_MS),
            unusable_log: RateLimit::new(FAILURE_LOG_INTERVAL_MS),
            unusable: AtomicU64::new(0),
        })))
    }

    /// # Errors
    /// The user query does not depend on who the client is.
    pub fn check(database: &dyn Database) -> Result<(), BadSetting> {
        identity(database).map(drop)
    }

    pub fn cache(&self) -> Arc<dyn SharedCache> {
        self.0.dispatcher.clone()
    }
}

/// Binds the cache to the settings that can change a verdict.
fn cache_context(config: &DatabaseConfig, context: &CacheContext) -> CacheContext {
    let scheme = config.hash.map(|scheme| scheme.to_string());
    let texts =
        [&config.sentinel_master, &config.user_query, &config.superuser_query, &config.acl_query, &scheme];
    let settings =
        texts.into_iter().map(Option::as_deref).chain([config.url.as_ref().map(DatabaseUrl::as_str)]);
    let column = tenant_column(config);
    let tenants = column.iter().flat_map(TenantField::settings);
    context.derive("database 2", settings.map(|text| text.map(str::as_bytes)).chain(tenants))
}

fn tenant_column(config: &DatabaseConfig) -> Option<TenantField> {
    TenantField::new(
        config.tenant_column.as_deref().map(str::to_lowercase).as_deref(),
        config.tenant_required,
    )
}

fn identity(database: &dyn Database) -> Result<Placeholder, BadSetting> {
    let mut candidates = [Placeholder::Username, Placeholder::ClientId, Placeholder::CommonName].into_iter();
    candidates.find(|placeholder| database.binds(Query::User, *placeholder)).ok_or_else(|| {
        BadSetting::new(
            Query::User.key(),
            "must select the user by ${username}, ${clientid} or ${cert_common_name}",
        )
    })
}

impl Authenticator for DatabaseAuthenticator {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn metrics(&self) -> Vec<(Count, u64)> {
        let Counts { requests, failures, cached, joined, busy } = self.0.dispatcher.counts();
        vec![
            (Count::DatabaseRequests, requests),
            (Count::DatabaseFailures, failures),
            (Count::DatabaseCached, cached),
            (Count::DatabaseJoined, joined),
            (Count::DatabaseBusy, busy),
            (Count::DatabaseUnusable, self.0.unusable.load(Ordering::Relaxed)),
        ]
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let parameters = Parameters::of(login);
        let Some(claimed) = parameters.get(self.0.identity).map(Arc::<str>::from) else {
            return judge(Verdict::Pass);
        };
        let bound = self.0.placeholders.iter().map(|placeholder| parameters.get(*placeholder));
        // The common name becomes part of the principal, even if no query has it.
        let names = bound.chain([login.common_name()]).map(|name| name.map(str::as_bytes));
        let tag = self.0.dispatcher.tag(login, names);
        let (shared, login) = (self.0.clone(), login.clone());
        self.0.dispatcher.judge(tag, login.failure_history, judge, move |permit| async move {
            match shared.decide(&login, claimed, parameters, permit).await {
                Ok(verdict) => Some(verdict),
                Err(error) => shared.refuse(&error),
            }
        });
    }
}

impl Shared {
    async fn decide(
        &self,
        login: &Arc<Login>,
        claimed: Arc<str>,
        parameters: Parameters,
        permit: RunPermit,
    ) -> Result<Verdict, LookupError> {
        let account = self.look_up(login, &claimed, parameters).await?;
        // Hashing has its own limit, and must not keep other logins from the database.
        drop(permit);
        let Some(Account { name, user, acl, tenant }) = account else {
            return Ok(match login.password {
                Some(_) => self.check(login, Principal::new(claimed, NAME), None).await,
                None => Verdict::Pass,
            });
        };
        let (Some(hash), Some(_)) = (user.hash, &login.password) else {
            return Ok(Verdict::Deny(WRONG_PASSWORD));
        };
        let verdict = self.check(login, Principal::new(name.clone(), NAME), Some(Arc::new(hash))).await;
        if !matches!(verdict, Verdict::Allow(_)) {
            return Ok(verdict);
        }
        let tenant = match tenant {
            Ok(tenant) => tenant,
            Err(failure) => return Ok(Verdict::Deny(failure)),
        };
        // Parsed only now, so that a wrong password counts as one whatever the user's ACL is.
        let rules: Rules = if user.is_superuser {
            records::superuser_rules()
        } else {
            records::rules(&acl).map_err(|error| LookupError::Record(Query::Acl, name.clone(), error))?
        };
        let common_name = login.common_name().map(Into::into);
        Ok(Verdict::Allow(Arc::new(Principal {
            name,
            method: NAME,
            common_name,
            rules,
            tenant,
            ..Principal::default()
        })))
    }

    /// Runs the queries. `None`: there is no such user.
    async fn look_up(
        &self,
        login: &Login,
        claimed: &Arc<str>,
        parameters: Parameters,
    ) -> Result<Option<Account>, LookupError> {
        self.dispatcher.count_request();
        let deadline = env::now() + self.timeout;
        let found = self.run(Query::User, &parameters, deadline).await?;
        let user = records::user(&found, self.scheme);
        let Some(mut user) =
            user.map_err(|error| LookupError::Record(Query::User, claimed.clone(), error))?
        else {
            return Ok(None);
        };
        let name = user.name.take().unwrap_or_else(|| claimed.clone());
        if name.ends_with(' ') {
            return Err(LookupError::Record(Query::User, claimed.clone(), BadRecord::Padded("username")));
        }
        let tenant = match self.tenant_column.as_ref().zip(found.first()) {
            None => Ok(None),
            Some((column, record)) if record.contains_key(&column.name) => column.read(record, login),
            // Unlike NULL, a misspelled column must not put every user outside all tenants.
            Some(_) => Err(NO_TENANT),
        };
        let Ok(of_row) = tenant.clone() else {
            return Ok(Some(Account { name, user, acl: Vec::new(), tenant }));
        };
        // Rights belong to the name that the password proves, not to the one in CONNECT.
        let parameters =
            Parameters { username: Some(name.clone()), tenant: of_row.or(parameters.tenant), ..parameters };
        if !user.is_superuser {
            user.is_superuser =
                records::is_superuser(&self.run(Query::Superuser, &parameters, deadline).await?);
        }
        let acl =
            if user.is_superuser { Vec::new() } else { self.run(Query::Acl, &parameters, deadline).await? };
        Ok(Some(Account { name, user, acl, tenant }))
    }

    async fn run(
        &self,
        query: Query,
        parameters: &Parameters,
        deadline: Instant,
    ) -> Result<Vec<Record>, LookupError> {
        self.database
            .query(query, parameters, deadline)
            .await
            .map_err(|error| LookupError::Query(query, error))
    }

    async fn check(
        &self,
        login: &Arc<Login>,
        principal: Arc<Principal>,
        hash: Option<Arc<PasswordHash>>,
    ) -> Verdict {
        let (sender, verdict) = oneshot::channel();
        self.checker.check(login, principal, hash, Box::new(move |verdict| drop(sender.send(verdict))));
        verdict.await.unwrap_or(Verdict::Deny(UNAVAILABLE))
    }

    /// Logs and counts a failed lookup. `None`: it is an outage.
    fn refuse(&self, error: &LookupError) -> Option<Verdict> {
        let what = || error.to_string().chars().take(ERROR_MAX_CHARS).collect::<String>();
        if !error.is_about_user() {
            if let Some(more) = self.log.permit() {
                tracing::warn!(
                    target: LOG_TARGET,
                    what = what(),
                    more,
                    "authentication database lookup failed; refusing clients"
                );
            }
            return None;
        }
        self.unusable.fetch_add(1, Ordering::Relaxed);
        if let Some(more) = self.unusable_log.permit() {
            tracing::warn!(
                target: LOG_TARGET,
                what = what(),
                more,
                "unusable data in the authentication database; refusing the user"
            );
        }
        // Only ACL rows are parsed after the password check. Before it, the refusal must not reveal that the user exists.
        let is_authenticated = matches!(error, LookupError::Record(Query::Acl, ..));
        Some(Verdict::Deny(if is_authenticated { UNUSABLE_ACL } else { WRONG_PASSWORD }))
    }
}
