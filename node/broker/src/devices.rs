//! Kinds of devices, and what becomes of connections that compete.

use std::sync::Arc;

use auth::DeviceRule;
use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use state::{Conflict, ConflictPolicy, Login};
use util::env;
use util::settings::word_setting;

use super::Broker;
use super::notice::ReplacedNotice;

/// What happens when a client logs in while another connection has its client id, or its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenRivals {
    /// The new connection replaces the older one, as the standard wants it [MQTT-3.1.4-3].
    Replace,
    /// The new connection is refused.
    Refuse,
}

/// How many connections a user may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DevicesPerUser {
    Any,
    OnePerKind,
}

word_setting!(WhenRivals { Replace = "replace", Refuse = "refuse" });
word_setting!(DevicesPerUser { Any = "any", OnePerKind = "one_per_kind" });

/// The rules of this node for clients that log in.
#[derive(Clone, Debug, Default)]
pub struct LogInRules {
    pub devices: Vec<DeviceRule>,
    pub rivals: ConflictPolicy,
    /// What a replaced client gets before its connection is closed.
    pub notice: Option<ReplacedNotice>,
}

impl Broker {
    /// Replaces the rules for clients that log in from now on. The notice counts for all.
    pub fn set_log_in_rules(&self, rules: LogInRules) {
        self.log_in_rules.store(Arc::new(rules));
    }

    /// The kind of a client's device: by its authentication, else by its id. Empty: unknown.
    pub fn device_of(&self, conn: &Conn, client_id: &str) -> Arc<str> {
        let told = conn.principal().and_then(|principal| principal.device.clone());
        told.or_else(|| DeviceRule::find(&self.log_in_rules.load().devices, client_id)).unwrap_or_default()
    }

    pub(super) fn rivals(&self) -> ConflictPolicy {
        self.log_in_rules.load().rivals
    }

    pub(super) fn login_of(&self, conn: &Conn, client_id: &str) -> Login {
        Login {
            user: conn.principal().map_or_else(Arc::default, |principal| principal.name.clone()),
            device: self.device_of(conn, client_id),
            address: conn.address().map(|address| address.ip().to_canonical()),
            listener: conn.listener().into(),
            at_ms: env::wall_ms(),
        }
    }

    /// Closes a connection of this node whose client id or place another one has now, or that was kicked.
    pub(super) fn close_replaced(&self, conn: &Arc<Conn>, by: Option<Conflict>) {
        // Once connections claim by `LogIn`, an anonymous claim of a client's id is a kick. Presence says the same.
        if by.is_none() && self.knows_logins() {
            return conn.close(Cause::Server, ReasonCode::AdministrativeAction);
        }
        if by != Some(Conflict::Device) {
            self.conflicts.lost(conn);
        }
        let rules = self.log_in_rules.load();
        match rules.notice.as_ref().filter(|_| by.is_some()) {
            Some(notice) => notice.close(conn, &self.device_of(conn, conn.client())),
            None => conn.replace(None),
        }
    }
}

/// Tells a client why it cannot log in: another client id would do, or no other device of this kind.
pub(super) fn refuse_rival(conn: &Arc<Conn>, rival: Conflict) {
    conn.handshake().refuse(match rival {
        Conflict::ClientId => {
            Reason::new(ReasonCode::ClientIdentifierNotValid, "a connected client has this client id")
        }
        Conflict::Device => {
            Reason::new(ReasonCode::QuotaExceeded, "the user is connected from another device of this kind")
        }
    });
}
