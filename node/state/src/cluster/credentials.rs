//! Checks credentials in log order. The node that has checked one may have been behind, or slow to propose.

use std::sync::Arc;

use auth::CredentialRevision;
use serde::{Deserialize, Serialize};

use super::Cluster;

/// What has authorized a request to the HTTP API, if that is part of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApiCredential {
    /// A local program on a development cluster, which needs no key while none exists. Also any other local program
    /// before [`Cluster::closes_api_for_good`].
    NoKeys,
    Key {
        name: Arc<str>,
        revision: CredentialRevision,
    },
    /// A single sign-on token that is limited to a tenant.
    TenantToken {
        tenant: Arc<str>,
        /// Unix time.
        issued_at_ms: u64,
    },
    /// A local program, which needs no key until the API is [closed](Cluster::is_api_closed).
    Unprotected,
}

impl Cluster {
    pub(crate) fn accepts(&self, credential: &ApiCredential) -> bool {
        match credential {
            ApiCredential::NoKeys => self.settings.api_key_count() == 0,
            ApiCredential::Unprotected => !self.is_api_closed(),
            ApiCredential::Key { name, revision } => {
                let key = self.settings.api_keys.get(name);
                key.is_some_and(|key| key.hash.revision() == *revision && !key.is_over(self.clock_ms()))
            }
            ApiCredential::TenantToken { tenant, issued_at_ms } => {
                self.settings.has_tenant_since(tenant, *issued_at_ms)
            }
        }
    }

    /// Whether the cluster has, or has ever had, something that the HTTP API must protect from local programs.
    pub fn is_api_closed(&self) -> bool {
        let settings = &self.settings;
        self.was_api_closed
            || settings.user_count() > 0
            || settings.api_key_count() > 0
            || !settings.rules().0.0.is_empty()
            || settings.tenants.declared.len() > 0
    }

    /// `Command::CloseApi`.
    pub(crate) fn close_api(&mut self) {
        self.was_api_closed = self.closes_api_for_good();
    }

    /// Ensures that removing the last user, key, rule or tenant does not reopen the API.
    pub(crate) fn keep_api_closed(&mut self) {
        if self.is_api_closed() {
            self.close_api();
        }
    }

    /// Whether the user still has this credential.
    pub fn has_credential(&self, user: &str, revision: CredentialRevision) -> bool {
        self.settings.user(user).is_some_and(|user| user.has_revision(revision))
            || self.settings.previous_credentials(user).is_some_and(|(previous, until_ms)| {
                self.clock_ms() < *until_ms && previous.has_revision(revision)
            })
    }
}
