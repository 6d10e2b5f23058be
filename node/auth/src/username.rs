//! Which stored user a username in a login refers to. A tenant's users are stored under their global names.

use std::sync::Arc;

use mqtt::tenant::{self, Tenant};

use crate::{CredentialRevision, NotPrepared, Principal, prepare};

/// Most users that one login is checked against with a slow hash, or with a SCRAM proof.
pub(crate) const CHECKED_USERS_MAX: usize = 16;

/// Normalizes a local or global username. The prefix is left out of SASLprep, whose bidi rule would reject its Latin
/// letters before a right-to-left name.
///
/// # Errors
/// As [`prepare`].
pub fn prepare_username(name: &str) -> Result<String, NotPrepared> {
    match tenant::split_name(name) {
        Some((of, local)) => Ok([tenant::PREFIX, of, "/", &prepare(local)?].concat()),
        None => prepare(name),
    }
}

/// The name to look up for a client of this listener. On a tenant's listener it is always within that tenant.
pub(crate) fn stored_name(name: String, of_listener: Option<&Tenant>) -> String {
    match of_listener {
        Some(tenant) if tenant.local_name(&name).is_none() => tenant.qualify(&name),
        _ => name,
    }
}

pub(crate) fn local_name(stored: &str) -> &str {
    tenant::split_name(stored).map_or(stored, |(_, local)| local)
}

impl Principal {
    /// The principal of the user that is stored under this name. `has_tenants`: see [`crate::Directory::has_tenants`].
    pub(crate) fn of_user(
        stored: &str,
        method: &'static str,
        has_tenants: bool,
        revision: Option<CredentialRevision>,
    ) -> Arc<Self> {
        let (tenant, name) = match tenant::split_name(stored) {
            Some((tenant, local)) if has_tenants => (tenant.parse().ok(), local),
            _ => (None, stored),
        };
        Arc::new(Self { name: name.into(), method, tenant, revision, ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_global_name_is_normalized_like_its_local_part() {
        for local in ["Zoe\u{308}", "\u{5d0}\u{5d1}", "\u{ad}", "", "\u{7}"] {
            let expected = prepare(local).map(|local| format!("$tenant/acme/{local}"));
            assert_eq!(prepare_username(&format!("$tenant/acme/{local}")), expected, "{local:?}");
        }
    }
}
