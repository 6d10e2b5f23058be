//! When programs on the node's machine need no key: until there is something to protect.

use std::sync::Weak;
use std::time::Duration;

use config::Config;
use server::Node;
use state::ApiCredential;

use crate::keys::LocalSocket;

/// How often a node tries to close the API of the other nodes.
const CLOSE_RETRY: Duration = Duration::from_secs(1);
/// How often a node checks whether a reload has added authentication.
const RELOAD_POLL: Duration = Duration::from_secs(5);

/// What a node runs for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Production,
    /// `rookery dev`: only an API key, a token or single sign-on closes the API.
    Development,
}

impl Mode {
    /// Whether local programs are administrators, unless there is a token or single sign-on.
    pub(crate) fn is_open(self, node: &Node) -> bool {
        match self {
            Self::Production => !is_protected(node) && is_caught_up(node),
            Self::Development => !has_keys(node),
        }
    }

    /// What `apply` checks again for a change by such a program.
    pub(crate) fn credential(self, node: &Node) -> ApiCredential {
        let stays_closed =
            node.member().is_some_and(|member| member.broker.state().cluster().closes_api_for_good());
        if self == Self::Production && stays_closed {
            ApiCredential::Unprotected
        } else {
            ApiCredential::NoKeys
        }
    }
}

/// An expired key counts too.
fn has_keys(node: &Node) -> bool {
    node.member().is_some_and(|member| member.broker.state().settings().api_key_count() > 0)
}

/// Whether the node knows of something to protect. A standby holds the data of another cluster.
pub(super) fn is_protected(node: &Node) -> bool {
    has_authentication(&node.config())
        || node.is_standby()
        || node.member().is_some_and(|member| member.broker.state().cluster().is_api_closed())
}

/// Whether the node has applied what was committed before its start, which may have closed the API.
pub(super) fn is_caught_up(node: &Node) -> bool {
    node.cluster_id().is_none()
        || node.mqtt().has_started()
        || node.member().is_some_and(|member| member.broker.node.is_alive())
}

fn has_api_credentials(config: &Config) -> bool {
    config.api.token.is_some() || config.api.token_file.is_some() || config.api_oidc.issuer.is_some()
}

fn has_authentication(config: &Config) -> bool {
    has_api_credentials(config)
        || config.api.metrics_token_file.is_some()
        || config.auth.required
        || config.auth.scram_users_file.is_some()
        || config.auth_jwt.is_set()
        || config.auth_http.url.is_some()
        || config.auth_database.url.is_some()
        || config.listeners.tls_files().any(|files| files.ca_file.is_some())
}

/// The node's socket, while there is no key or token that a caller could send instead.
pub(crate) fn only_socket(node: &Node) -> Option<LocalSocket> {
    let config = node.config();
    if has_keys(node) || has_api_credentials(&config) {
        return None;
    }
    let path = std::path::absolute(config.api_socket()).ok()?.to_str()?.to_owned();
    Some(LocalSocket { path, node_id: format!("{:016x}", node.id()) })
}

/// Records in the log that this node's configuration has authentication. That closes the API of nodes with another
/// configuration, and of a cluster that is restored from a backup.
pub(crate) async fn close_for_authentication(node: Weak<Node>) {
    loop {
        let (has_authentication, member) = match node.upgrade() {
            Some(node) => (has_authentication(&node.config()), node.member()),
            None => return,
        };
        if let Some(member) = member.filter(|member| has_authentication && member.broker.node.has_lease()) {
            let is_supported = member.broker.state().cluster().closes_api_for_good();
            let is_closed = member.broker.state().cluster().is_api_closed();
            if is_supported && (is_closed || member.broker.node.log.close_api().await.is_ok()) {
                return;
            }
        }
        tokio::time::sleep(if has_authentication { CLOSE_RETRY } else { RELOAD_POLL }).await;
    }
}
