//! Finds the server to talk to: a standalone server, any live node of a cluster, or the master that the sentinels name.

use std::sync::Arc;
use std::time::Duration;

use ::redis::{Value, cmd, from_redis_value, from_redis_value_ref};
use util::env::{self, Instant};

use super::connection::{Connection, Role};
use super::error::announced;
use super::{Cause, Endpoint, Error};
use crate::Context;
use crate::servers::Server;

/// A demoted master accepts writes, and later discards them, until the sentinels reconfigure it. Polling them keeps that
/// window short.
const SENTINEL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a cluster's node list is refreshed, and unreachable sentinels are retried.
const SLOW_INTERVAL: Duration = Duration::from_secs(10);
/// The recommended maximum size of a cluster.
const MAX_NODES: usize = 1000;

pub struct Discovery {
    endpoint: Arc<Endpoint>,
    context: Arc<Context>,
    /// The servers of the URL and the known nodes of the cluster, in the order in which they are tried.
    candidates: Vec<Server>,
    is_cluster: bool,
    /// The sentinel that answered last.
    sentinel: Option<(Server, Connection)>,
    /// `None`: a standalone server, for which there is nothing to refresh.
    refresh_at: Option<Instant>,
}

impl Discovery {
    pub fn new(endpoint: Arc<Endpoint>, context: Arc<Context>) -> Self {
        let candidates = endpoint.servers.list.clone();
        Self { endpoint, context, candidates, is_cluster: false, sentinel: None, refresh_at: None }
    }

    /// Connects to a data node.
    ///
    /// # Errors
    /// Always [`Cause::Unreachable`].
    pub async fn connect(&self, server: &Server) -> Result<Connection, Cause> {
        Connection::open(&self.endpoint, &self.context, server, Role::Data).await
    }

    /// Finds a server and connects to it.
    ///
    /// # Errors
    /// Always [`Cause::Unreachable`], for the first server that was tried.
    pub async fn locate(&mut self) -> Result<(Server, Connection), Error> {
        if self.endpoint.sentinel.is_some() {
            return self.connect_to_master().await;
        }
        let mut first_error = None;
        for server in self.candidates.clone() {
            match self.probe(&server).await {
                Ok(connection) => return Ok((server, connection)),
                Err(cause) => first_error = first_error.or(Some(cause.at(&server))),
            }
            self.demote(&server);
        }
        Err(first_error.expect("a URL has a server"))
    }

    /// Refreshes the topology if that is due. Returns false if `server` is no longer the master.
    pub async fn confirm(&mut self, server: &Server, connection: &mut Connection) -> bool {
        if self.refresh_at.is_none_or(|at| env::now() < at) {
            return true;
        }
        if self.endpoint.sentinel.is_some() {
            // A master that still answers remains in use while the sentinels are down.
            return self.master().await.ok().is_none_or(|master| master == *server);
        }
        self.refresh_at = Some(env::now() + SLOW_INTERVAL);
        if let Ok(slots) = connection.query(cmd("CLUSTER").arg("SLOTS")).await {
            self.learn(&slots, server);
        }
        true
    }

    /// Makes `server` the last to be tried.
    pub fn demote(&mut self, server: &Server) {
        if self.is_cluster || self.endpoint.sentinel.is_some() {
            self.candidates.sort_by_key(|candidate| candidate == server);
        }
    }

    /// Notes a node of the cluster. Redirects reveal nodes even to users who may not run `CLUSTER SLOTS`.
    pub fn add(&mut self, node: &Server) {
        if self.endpoint.sentinel.is_none() {
            self.is_cluster = true;
            if self.candidates.len() < MAX_NODES && !self.candidates.contains(node) {
                self.candidates.push(node.clone());
            }
        }
    }

    /// Connects, and finds out whether the server belongs to a cluster.
    async fn probe(&mut self, server: &Server) -> Result<Connection, Cause> {
        let mut connection = self.connect(server).await?;
        match connection.query(cmd("CLUSTER").arg("SLOTS")).await {
            Ok(slots) => self.learn(&slots, server),
            Err(cause) if cause.is_forbidden_command() => {}
            // Falling back to an unrelated standalone server would split the data.
            Err(Cause::Reply(_)) if !self.is_cluster && *server != self.endpoint.servers.list[0] => {
                let why = "is not a cluster node: several servers need a cluster, or the option sentinel";
                return Err(Cause::Unreachable(why.to_owned()));
            }
            Err(_) => {}
        }
        // Some proxies close the connection on a command that they do not support.
        if connection.is_open() { Ok(connection) } else { self.connect(server).await }
    }

    /// Replaces the known nodes by those in a reply to `CLUSTER SLOTS`.
    fn learn(&mut self, slots: &Value, from: &Server) {
        let ranges = slots.as_sequence().unwrap_or_default().iter().filter_map(Value::as_sequence);
        let nodes = ranges.flat_map(|range| range.iter().skip(2)).filter_map(|node| {
            let [host, port, ..] = node.as_sequence()? else { return None };
            let host: Option<String> = from_redis_value_ref(host).ok()?;
            Some(announced(&host.unwrap_or_default(), from_redis_value_ref(port).ok()?, from))
        });
        self.candidates.clear();
        let seeds = self.endpoint.servers.list.clone();
        [from.clone()].into_iter().chain(seeds).chain(nodes).for_each(|node| self.add(&node));
        self.refresh_at = Some(env::now() + SLOW_INTERVAL);
    }

    async fn connect_to_master(&mut self) -> Result<(Server, Connection), Error> {
        let master = self.master().await?;
        let verified = async {
            let mut connection = self.connect(&master).await?;
            // An ACL may deny ROLE. Writes to a replica then fail with READONLY.
            let role = connection.query(&cmd("ROLE")).await.unwrap_or_default();
            match role.as_sequence() {
                Some([Value::BulkString(role), ..]) if role != b"master" => {
                    let why = "the sentinels report it as the master, but it is not: a failover may be \
                         in progress";
                    Err(Cause::Unreachable(why.to_owned()))
                }
                _ => Ok(connection),
            }
        };
        match verified.await {
            Ok(connection) => Ok((master, connection)),
            Err(cause) => {
                // This sentinel may be partitioned from the others, and have missed a failover.
                if let Some((sentinel, _)) = self.sentinel.take() {
                    self.demote(&sentinel);
                }
                Err(cause.at(&master))
            }
        }
    }

    /// Asks the sentinels for the master's address.
    async fn master(&mut self) -> Result<Server, Error> {
        let mut first_error = None;
        for sentinel in self.candidates.clone() {
            match self.ask(&sentinel).await {
                Ok(master) => {
                    self.refresh_at = Some(env::now() + SENTINEL_INTERVAL);
                    return Ok(master);
                }
                Err(why) => first_error = first_error.or(Some(Cause::Unreachable(why).at(&sentinel))),
            }
            self.demote(&sentinel);
        }
        self.refresh_at = Some(env::now() + SLOW_INTERVAL);
        Err(first_error.expect("a URL has a server"))
    }

    async fn ask(&mut self, sentinel: &Server) -> Result<Server, String> {
        let name = self.endpoint.sentinel.as_ref().map_or("", |sentinel| &sentinel.master);
        let failed = |cause: Cause| {
            let needs_login = ["NOAUTH", "WRONGPASS"].iter().any(|code| cause.to_string().contains(code));
            let hint = if needs_login { " (check sentinel_user and sentinel_password)" } else { "" };
            format!("sentinel: {cause}{hint}")
        };
        let mut connection = match self.sentinel.take() {
            Some((server, connection)) if server == *sentinel && connection.is_open() => connection,
            _ => Connection::open(&self.endpoint, &self.context, sentinel, Role::Sentinel)
                .await
                .map_err(failed)?,
        };
        let reply = connection.query(cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name)).await;
        let Ok((host, port)) = from_redis_value::<(String, u16)>(reply.map_err(failed)?) else {
            return Err(format!(
                "this sentinel monitors no master named {name:?}: check the option sentinel"
            ));
        };
        self.sentinel = Some((sentinel.clone(), connection));
        Ok(announced(&host, port, sentinel))
    }
}
