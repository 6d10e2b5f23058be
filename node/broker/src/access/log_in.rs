//! Kinds of devices, and what happens when a log-in conflicts with an existing connection.

use std::sync::Arc;

use arc_swap::ArcSwap;
use auth::DeviceRule;
use session::{Conn, ReplacedNotice};
use state::{ConflictPolicy, Login};
use util::env;

/// The rules of this node for clients that log in.
#[derive(Clone, Debug, Default)]
pub struct LogInRules {
    pub devices: Vec<DeviceRule>,
    pub conflict_policy: ConflictPolicy,
    /// What a replaced client gets before its connection is closed.
    pub notice: Option<ReplacedNotice>,
}

/// The current [`LogInRules`]. A reload replaces them.
#[derive(Default)]
pub struct LogInPolicy(ArcSwap<LogInRules>);

impl LogInPolicy {
    /// Replaces the rules for clients that log in from now on. The notice applies to all.
    pub fn set_rules(&self, rules: LogInRules) {
        self.0.store(Arc::new(rules));
    }

    /// The kind of a client's device: by its authentication, else by its id. Empty: unknown.
    pub fn device_of(&self, conn: &Conn, client_id: &str) -> Arc<str> {
        let authenticated = conn.principal().and_then(|principal| principal.device.clone());
        let client_id = conn.namespace().local_name(client_id);
        authenticated.or_else(|| DeviceRule::find(&self.0.load().devices, client_id)).unwrap_or_default()
    }

    pub(crate) fn conflict_policy(&self) -> ConflictPolicy {
        self.0.load().conflict_policy
    }

    pub(crate) fn login_of(&self, conn: &Conn, client_id: &str, at_ms: u64) -> Login {
        Login {
            user: conn.principal().map_or_else(Arc::default, |principal| principal.name.clone()),
            device: self.device_of(conn, client_id),
            address: conn.address().map(|address| address.ip().to_canonical()),
            listener: conn.listener().into(),
            at_ms,
        }
    }

    /// Closes a connection that another one has replaced, after the notice if there is one.
    pub(crate) fn close_with_notice(&self, conn: &Arc<Conn>) {
        match &self.0.load().notice {
            Some(notice) => notice.close(conn, &self.device_of(conn, conn.client()), env::wall_ms()),
            None => conn.replace(None),
        }
    }
}
