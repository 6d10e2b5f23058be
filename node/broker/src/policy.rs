//! The operators' settings as this node enforces them. When a change counts as applied here, clients are
//! judged by it, and those that it excludes are disconnected.

use std::sync::Arc;

use arc_swap::ArcSwap;
use auth::scram::Shapes;
use auth::{Banned, Directory, Network, Passwords, Principal, Rule, Rules, User, is_same_name, scram};
use cluster::raft::Abandoned;
use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use state::{Change, Command, Outcome, State, Unchanged, VERIFIERS_LEVEL};

use super::{Broker, Permissions};

/// What decides what clients may do.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub rules: Rules,
    /// The cluster has users, so that clients can authenticate.
    pub has_users: bool,
    pub looks_at_addresses: bool,
    /// Some rule depends on the groups of the user.
    pub names_groups: bool,
    /// From this node's configuration.
    pub permissions: Permissions,
}

/// The current policy. It is read with every publish, without a lock.
#[derive(Default)]
pub(super) struct Current(ArcSwap<Policy>);

impl Current {
    pub fn follow(&self, state: &State) {
        let (rules, _) = state.settings().rules();
        let looks_at_addresses = rules.0.iter().any(Rule::looks_at_address);
        let names_groups = rules.names_groups();
        let has_users = state.settings().user_count() > 0;
        self.0.rcu(|now| {
            let permissions = now.permissions;
            Policy { rules: rules.clone(), has_users, looks_at_addresses, names_groups, permissions }
        });
    }

    fn set_permissions(&self, permissions: Permissions) {
        self.0.rcu(|now| Policy { permissions, ..Policy::clone(now) });
    }

    pub fn load(&self) -> arc_swap::Guard<Arc<Policy>> {
        self.0.load()
    }
}

/// Why an operator's change failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeFailed {
    #[error(transparent)]
    Unchanged(#[from] Unchanged),
    /// The change may still be applied.
    #[error(transparent)]
    Abandoned(#[from] Abandoned),
}

impl Directory for Broker {
    fn find(&self, name: &str) -> Option<User> {
        self.state().settings().user(name).cloned()
    }

    fn is_empty(&self) -> bool {
        !self.policy().has_users
    }

    fn shapes(&self) -> Shapes {
        self.state().settings().verifier_shapes()
    }

    fn renews(&self) -> bool {
        self.state().cluster().feature_level() >= VERIFIERS_LEVEL
    }

    fn renew(&self, name: Arc<str>, user: User, decided: Box<dyn FnOnce() + Send>) {
        let change = Change::RenewVerifier { name, user };
        self.propose(Command::Settings(change), Box::new(move |_| decided()));
    }
}

impl Broker {
    /// The current policy.
    pub fn policy(&self) -> arc_swap::Guard<Arc<Policy>> {
        self.policy.load()
    }

    /// Replaces what this node's configuration says about permissions.
    pub fn set_permissions(&self, permissions: Permissions) {
        self.policy.set_permissions(permissions);
    }

    /// Changes a setting. When it returns, the change is in force on every live node.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn change_settings(self: &Arc<Self>, change: Change) -> Result<(), ChangeFailed> {
        self.change(Command::Settings(change)).await
    }

    /// Proposes an operator's command, and waits until every live node has applied it.
    pub(super) async fn change(self: &Arc<Self>, command: Command) -> Result<(), ChangeFailed> {
        self.outcome_of(command).await.map(drop)
    }

    /// As [`Self::change`], and returns what came of it.
    pub(super) async fn outcome_of(self: &Arc<Self>, command: Command) -> Result<Outcome, ChangeFailed> {
        let applied = self.propose_and_wait(command).await?;
        match applied.outcome {
            Outcome::Unchanged(why) => Err(why.into()),
            outcome if self.everywhere(applied.at.index).await => Ok(outcome),
            _ => Err(Abandoned.into()),
        }
    }

    /// Closes the connections that a change excludes.
    pub(super) fn enforce(&self, change: &Change) {
        match change {
            Change::SetUser { name, .. } | Change::RemoveUser { name } => {
                let what = "the user was changed or removed";
                self.close_those(ReasonCode::NotAuthorized, what, |conn| is_user(conn, name));
            }
            Change::Ban { banned: Banned::Client(client), .. } => {
                if let Some(conn) = self.clients.get(client) {
                    close_banned(&conn);
                }
                // Other client ids may be the same name in another Unicode form.
                if !client.is_ascii() {
                    self.close_those(ReasonCode::AdministrativeAction, BANNED, |conn| {
                        is_same_name(conn.client(), client)
                    });
                }
            }
            Change::Ban { banned: Banned::User(name), .. } => {
                self.close_those(ReasonCode::AdministrativeAction, BANNED, |conn| {
                    conn.principal().is_some_and(|principal| is_same_name(&principal.name, name))
                });
            }
            Change::Ban { banned: Banned::Network(network), .. } => {
                self.close_those(ReasonCode::AdministrativeAction, BANNED, |conn| is_from(conn, network));
            }
            Change::SetRules { .. }
            | Change::LiftBan { .. }
            | Change::AddApiKey { .. }
            | Change::RenewVerifier { .. }
            | Change::RemoveApiKey { .. }
            | Change::SetFlow { .. }
            | Change::RemoveFlow { .. }
            // The state and the clients' nodes follow groups.
            | Change::SetGroup { .. }
            | Change::RemoveGroup { .. }
            | Change::SetMembers { .. } => {}
        }
    }

    /// Whether a client that has just been accepted was banned or removed meanwhile. A change before its
    /// claim found no connection to close.
    pub(super) fn is_unwanted(&self, conn: &Conn) -> bool {
        let principal = conn.principal();
        let is_gone =
            |p: &Principal| p.method == Passwords::NAME && self.state().settings().user(&p.name).is_none();
        principal.is_some_and(is_gone)
            || self.is_banned(conn, conn.client(), principal.map(|principal| &*principal.name))
    }

    /// Whether a client is banned: its address, its client id, or the user name that it gives or has
    /// authenticated with.
    pub(super) fn is_banned(&self, conn: &Conn, client_id: &str, user: Option<&str>) -> bool {
        // A system call, made before the state is locked.
        let address = conn.address().map(|address| address.ip());
        self.state().cluster().is_banned(client_id, user, address)
    }

    fn close_those(&self, reason: ReasonCode, what: &str, concerns: impl Fn(&Conn) -> bool) {
        for conn in self.clients.all() {
            if concerns(&conn) {
                conn.close(Cause::Server, Reason::new(reason, what));
            }
        }
    }
}

const BANNED: &str = "banned";

fn close_banned(conn: &Arc<Conn>) {
    conn.close(Cause::Server, Reason::new(ReasonCode::AdministrativeAction, BANNED));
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
