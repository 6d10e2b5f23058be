//! Disconnects the clients that a ban or a changed user excludes, before the change counts as applied here.

use std::sync::Arc;

use auth::{Banned, CertificateAuthenticator, Network, Passwords, Principal, is_same_name, scram};
use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use state::{Change, CredentialCutoff};
use util::env;

use super::Acl;

const BANNED: &str = "banned";
const USER_CHANGED: &str = "the user was changed or removed";
const TENANT_REMOVED: &str = "the tenant was removed";

impl Acl {
    /// Closes the connections that a change excludes.
    pub(crate) fn enforce(&self, change: &Change) {
        let clients = &self.node.clients;
        let banned = Reason::new(ReasonCode::AdministrativeAction, BANNED);
        let close_user = |name: &str| {
            let reason = Reason::new(ReasonCode::NotAuthorized, USER_CHANGED);
            close_matching(clients.named(name), reason, |conn| is_user(conn, name));
        };
        match change {
            Change::SetUser { name, .. } | Change::RemoveUser { name, .. } => close_user(name),
            Change::SetUsers { users, .. } => users.iter().for_each(|(name, _)| close_user(name)),
            Change::RotateUsers { users, .. } => {
                let reason = Reason::new(ReasonCode::NotAuthorized, USER_CHANGED);
                for (name, _) in users.iter() {
                    close_matching(clients.named(name), reason, |conn| self.has_lost_credential(conn));
                }
            }
            Change::Ban { banned: Banned::Client(client), .. } => {
                close_matching(clients.named(client), banned, |conn| is_same_name(conn.client(), client));
            }
            Change::Ban { banned: Banned::User(name), .. } => {
                close_matching(clients.named(name), banned, |conn| {
                    conn.principal().is_some_and(|principal| is_same_name(&principal.name, name))
                });
            }
            Change::Ban { banned: Banned::Network(network), .. } => {
                close_matching(clients.within(network), banned, |conn| is_from(conn, network));
            }
            Change::RemoveTenant { tenant, .. } => {
                // No index leads from a tenant to its connections, and `apply` must not scan them all.
                let (node, tenant) = (self.node.clone(), tenant.clone());
                env::spawn_on(&self.node.runtime, async move {
                    env::blocking(move || {
                        let reason = Reason::new(ReasonCode::NotAuthorized, TENANT_REMOVED);
                        close_matching(node.clients.all(), reason, |conn| conn.tenant() == Some(&tenant));
                    })
                    .await;
                });
            }
            Change::SetRules { .. }
            | Change::SetTenantRules { .. }
            | Change::DefaultPolicy { .. }
            | Change::SetTenant { .. }
            | Change::RestoreTenant { .. }
            | Change::SetUserQuotas { .. }
            | Change::ApplyLock { .. }
            | Change::LiftBan { .. }
            | Change::AddApiKey { .. }
            | Change::RenewVerifier { .. }
            | Change::RemoveApiKey { .. }
            | Change::SetFlow { .. }
            | Change::RemoveFlow { .. }
            | Change::SetSchema { .. }
            | Change::RemoveSchema { .. }
            // The state and the clients' nodes follow groups.
            | Change::SetGroup { .. }
            | Change::RemoveGroup { .. }
            | Change::ScopedGroup { .. }
            | Change::SetMembers { .. } => {}
        }
    }

    /// Why a client that has authenticated may no longer connect. A change finds no connection to close until that is
    /// registered.
    pub(crate) fn revocation(&self, conn: &Conn, client_id: &str) -> Option<Reason<'static>> {
        let principal = conn.principal();
        if self.has_lost_credential(conn) {
            Some(Reason::new(ReasonCode::NotAuthorized, USER_CHANGED))
        } else if self.lacks_tenant(conn) || self.predates_tenant(conn) {
            Some(Reason::new(ReasonCode::NotAuthorized, TENANT_REMOVED))
        } else if self.is_banned(conn, client_id, principal.map(|principal| &*principal.name)) {
            Some(Reason::new(ReasonCode::Banned, BANNED))
        } else {
            conn.context().service.withdrawal(conn).map(|failure| Reason::new(failure.reason, failure.what))
        }
    }

    fn has_lost_credential(&self, conn: &Conn) -> bool {
        let Some(Principal { name, revision: Some(revision), .. }) = conn.principal() else { return false };
        !self.node.state().cluster().has_credential(name, *revision)
    }

    /// Whether the client was assigned to a tenant that is not declared.
    pub(crate) fn lacks_tenant(&self, conn: &Conn) -> bool {
        conn.tenant().is_some_and(|tenant| self.node.state().settings().tenant(tenant.name()).is_none())
    }

    /// Whether the client's token or certificate may have been issued for a removed tenant of the same name.
    pub(crate) fn predates_tenant(&self, conn: &Conn) -> bool {
        let Some(tenant) = conn.tenant() else { return false };
        let CredentialCutoff { at_ms, is_strict } =
            self.node.state().settings().credential_cutoff(tenant.name());
        let issued_at_ms = match conn.principal() {
            Some(Principal { issued_at_ms: Some(ms), .. }) => (is_strict || *ms > 0).then_some(*ms),
            Some(principal) if principal.method != CertificateAuthenticator::NAME => None,
            // An anonymous client may owe its admission to a certificate too.
            _ => conn.certificate().filter(|_| is_strict).and_then(|certificate| certificate.issued_at_ms),
        };
        issued_at_ms.is_some_and(|ms| ms < at_ms)
    }

    /// Whether a client is banned: its address, its client id, or the user name that it gives or has
    /// authenticated with.
    pub(crate) fn is_banned(&self, conn: &Conn, client_id: &str, user: Option<&str>) -> bool {
        // A system call, made before the state is locked.
        let address = conn.address().map(|address| address.ip());
        self.node.state().cluster().is_banned(client_id, user, address)
    }
}

fn close_matching(candidates: Vec<Arc<Conn>>, reason: Reason<'_>, concerns: impl Fn(&Conn) -> bool) {
    candidates.iter().filter(|conn| concerns(conn)).for_each(|conn| conn.close(Cause::Server, reason));
}

/// Whether the client has authenticated as this user, with what the cluster stores about users.
fn is_user(conn: &Conn, name: &str) -> bool {
    conn.principal().is_some_and(|principal| {
        *principal.name == *name && [Passwords::NAME, scram::NAME].contains(&principal.method)
    })
}

fn is_from(conn: &Conn, network: &Network) -> bool {
    conn.address().is_some_and(|address| network.contains(address.ip()))
}
