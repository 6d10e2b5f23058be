//! Runs the queries of `auth.database` over a pool of connections to PostgreSQL, MySQL or Redis.

mod credentials;
mod statement;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use auth::BadSetting;
use auth_backends::DatabaseConfig;
use auth_backends::database::{Database, Parameters, Placeholder, Query, QueryError, QueryFuture, Record};
use parking_lot::Mutex;
use tokio::time::timeout_at;
use util::env::Instant;

pub use statement::{Statement, placeholder};

use crate::redact::Redactor;
use crate::{BadTarget, Context, Options, Reach, Target, mysql, postgres, redis};
use credentials::Credentials;

/// A connection that runs the queries of one kind of database.
pub trait Driver: Sized + Send + 'static {
    /// Where the server is.
    type Endpoint: Send + Sync + 'static;
    type Query: Send + Sync + 'static;

    /// `timeout` covers a whole login, so each of several servers gets only a share of it.
    ///
    /// # Errors
    /// The URL cannot be used.
    fn endpoint(options: &mut Options, timeout: Duration) -> Result<Self::Endpoint, BadTarget>;

    /// Parses a query, and returns it with its placeholders.
    ///
    /// # Errors
    /// Says what to write instead.
    fn parse(text: &str, kind: Query) -> Result<(Self::Query, Vec<Placeholder>), String>;

    fn connect(
        endpoint: &Self::Endpoint,
        context: &Arc<Context>,
    ) -> impl Future<Output = Result<Self, String>> + Send;

    fn query(
        &mut self,
        query: &Self::Query,
        parameters: &Parameters,
    ) -> impl Future<Output = Result<Vec<Record>, Failed>> + Send;

    /// Closes a connection whose query has timed out.
    fn abort(self, _: &Arc<Context>) {}
}

/// Why a query has failed.
pub enum Failed {
    /// The connection is still usable.
    Query(String),
    /// As `Query`, but caused by this client's values or rows.
    Data(String),
    Connection(String),
}

/// Checks `auth.database` and reads the files that it names. Does not connect yet. Blocks.
///
/// # Errors
/// Names the key that cannot be used.
pub fn account_database(config: &DatabaseConfig) -> Result<Box<dyn Database>, BadSetting> {
    let credentials = Credentials::read(config)?;
    let target = credentials.target(config)?;
    match target.scheme() {
        "postgres" | "postgresql" => Pool::<postgres::Lookup>::boxed(config, &target, credentials),
        "mysql" | "mariadb" => Pool::<mysql::Lookup>::boxed(config, &target, credentials),
        _ => Pool::<redis::Lookup>::boxed(config, &target, credentials),
    }
}

/// Opens connections on demand. The caller's concurrency limit bounds their number.
struct Pool<D: Driver> {
    endpoint: D::Endpoint,
    queries: Vec<Configured<D::Query>>,
    context: Arc<Context>,
    idle: Mutex<Vec<D>>,
    redactor: Redactor,
    timeout: Duration,
}

struct Configured<Q> {
    kind: Query,
    query: Q,
    placeholders: Vec<Placeholder>,
}

impl<D: Driver> Pool<D> {
    fn boxed(
        config: &DatabaseConfig,
        target: &Target,
        credentials: Credentials,
    ) -> Result<Box<dyn Database>, BadSetting> {
        let timeout = Duration::from_millis(config.timeout_ms.into());
        let endpoint = Options::of(target).and_then(|mut options| D::endpoint(&mut options, timeout));
        // The messages are written for flows, whose URLs name a secret.
        let endpoint =
            endpoint.map_err(|error| BadSetting::new("url", error.what.replace(":${secret.NAME}", "")))?;
        if target.ignores_ca() {
            return Err(BadSetting::new(
                "ca_file",
                "has no effect with the URL's sslmode: remove one of them",
            ));
        }
        if config.user_query.is_none() {
            return Err(BadSetting::new(
                Query::User.key(),
                "is required: the query that finds a user's password hash",
            ));
        }
        let mut queries = Vec::new();
        for (kind, text) in [
            (Query::User, &config.user_query),
            (Query::Superuser, &config.superuser_query),
            (Query::Acl, &config.acl_query),
        ] {
            let Some(text) = text else { continue };
            let (query, placeholders) =
                D::parse(text, kind).map_err(|what| BadSetting::new(kind.key(), what))?;
            queries.push(Configured { kind, query, placeholders });
        }
        let redactor = credentials.redactor();
        // Unlike a flow, this URL comes from the node's own configuration, and may name this machine.
        let context =
            Context { secrets: credentials.into_secrets(), reach: Reach::anywhere(), ..Context::default() };
        Ok(Box::new(Self {
            endpoint,
            queries,
            context: Arc::new(context),
            idle: Mutex::default(),
            redactor,
            timeout,
        }))
    }

    fn configured(&self, kind: Query) -> Option<&Configured<D::Query>> {
        self.queries.iter().find(|configured| configured.kind == kind)
    }

    async fn run(
        &self,
        query: &D::Query,
        parameters: &Parameters,
        deadline: Instant,
    ) -> Result<Vec<Record>, QueryError> {
        let unavailable = |why: String| QueryError::Unavailable(self.redactor.redact(&why));
        let timed_out = || unavailable(format!("no response in {} ms", self.timeout.as_millis()));
        let mut pooled = self.idle.lock().pop();
        loop {
            let is_pooled = pooled.is_some();
            let mut connection = match pooled.take() {
                Some(connection) => connection,
                None => timeout_at(deadline, self.connect())
                    .await
                    .map_err(|_| timed_out())?
                    .map_err(unavailable)?,
            };
            let answer = timeout_at(deadline, connection.query(query, parameters)).await;
            let result = match answer {
                Ok(Ok(records)) => Ok(records),
                Ok(Err(Failed::Query(why))) => Err(unavailable(why)),
                Ok(Err(Failed::Data(why))) => Err(QueryError::Data(self.redactor.redact(&why))),
                Ok(Err(Failed::Connection(why))) => {
                    self.close_idle();
                    // The server may have restarted, or closed the connection while it was idle.
                    if is_pooled {
                        continue;
                    }
                    return Err(unavailable(why));
                }
                Err(_) => {
                    connection.abort(&self.context);
                    self.close_idle();
                    return Err(timed_out());
                }
            };
            self.idle.lock().push(connection);
            return result;
        }
    }

    async fn connect(&self) -> Result<D, String> {
        // The messages are written for flows.
        D::connect(&self.endpoint, &self.context)
            .await
            .map_err(|why| why.replace("the option ca", "auth.database.ca_file"))
    }

    /// What has broken one connection has probably broken all, and each would cost another login its timeout.
    fn close_idle(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        drop(idle);
    }
}

impl<D: Driver> Database for Pool<D> {
    fn binds(&self, query: Query, placeholder: Placeholder) -> bool {
        self.configured(query).is_some_and(|configured| configured.placeholders.contains(&placeholder))
    }

    fn query<'a>(&'a self, query: Query, parameters: &'a Parameters, deadline: Instant) -> QueryFuture<'a> {
        Box::pin(async move {
            let Some(configured) = self.configured(query) else { return Ok(Vec::new()) };
            self.run(&configured.query, parameters, deadline).await
        })
    }
}
