//! Checks credentials in log order. The node that has checked one may have been behind, or slow to propose.

use std::sync::Arc;

use auth::CredentialRevision;
use serde::{Deserialize, Serialize};

use super::Cluster;

/// What has authorized a request to the HTTP API, if that is part of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApiCredential {
    /// A local program needs no key until the first one exists.
    NoKeys,
    Key {
        name: Arc<str>,
        revision: CredentialRevision,
    },
    /// A single sign-on token that is limited to a tenant. Only once [`Cluster::checks_tenant_tokens`].
    TenantToken {
        tenant: Arc<str>,
        /// Unix time.
        issued_at_ms: u64,
    },
}

impl Cluster {
    pub(crate) fn accepts(&self, credential: &ApiCredential) -> bool {
        match credential {
            ApiCredential::NoKeys => self.settings.api_key_count() == 0,
            ApiCredential::Key { name, revision } => {
                let key = self.settings.api_keys.get(name);
                key.is_some_and(|key| key.hash.revision() == *revision && !key.is_over(self.clock_ms()))
            }
            ApiCredential::TenantToken { tenant, issued_at_ms } => {
                self.settings.has_tenant_since(tenant, *issued_at_ms)
            }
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
