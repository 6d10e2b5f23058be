//! The users of the cluster, as authenticators see them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::scram::{SALT_BYTES, Shapes, Verifier};
use super::username::local_name;
use super::{CredentialRevision, PasswordHash};

/// A user's stored credentials. They hold no password, but allow guessing it offline.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// For clients that send their password.
    pub password: Option<PasswordHash>,
    /// For SCRAM-SHA-256: a [`Verifier`](super::scram::Verifier) as text.
    pub scram: Option<Box<str>>,
}

impl User {
    /// Verifiers are salted, so they are compared only if there is no password hash.
    pub fn has_same_password(&self, other: &Self) -> bool {
        self.password == other.password && (self.password.is_some() || self.scram == other.scram)
    }

    pub fn has_generated_password(&self) -> bool {
        self.password.as_ref().is_some_and(PasswordHash::is_generated)
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scram = self.scram.as_ref().map(|_| "…");
        f.debug_struct("User").field("password", &self.password).field("scram", &scram).finish()
    }
}

/// Credentials that a user has lost while others had its local name. Its devices may still send them, and must not log in
/// as one of those others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerCredentials {
    /// A digest of the stored name, so that a removed tenant's name is gone.
    owner: CredentialRevision,
    pub user: User,
}

impl FormerCredentials {
    pub fn new(stored_name: &str, user: User) -> Self {
        Self { owner: CredentialRevision::of(stored_name.as_bytes()), user }
    }

    pub fn is_of(&self, stored_name: &str) -> bool {
        self.owner == CredentialRevision::of(stored_name.as_bytes())
    }
}

/// Where users are looked up. Called on event loops: must not block.
pub trait Directory: Send + Sync + 'static {
    /// Finds a user by its prepared name.
    fn find(&self, name: &str) -> Option<User>;

    /// The users that a login with this name may mean, with their stored names: the user of exactly that name, and then
    /// those of tenants with that local name, oldest first, up to one more than [`NAMESAKES_MAX`](crate::NAMESAKES_MAX).
    /// During a rotation, a user is followed by its previous credentials.
    fn candidates(&self, name: &str) -> Vec<(Arc<str>, User)>;

    /// What makes a login with this name ambiguous besides its candidates. Call it after [`Self::candidates`], so that a user
    /// who is removed meanwhile is in one of them.
    fn former_credentials(&self, name: &str) -> Vec<FormerCredentials>;

    /// The salt for a new SCRAM verifier of this user, if others have the same local name. The server sends the salt
    /// before it can tell them apart, so they need the same one.
    fn shared_salt(&self, name: &str) -> Option<[u8; SALT_BYTES]> {
        let users = self.candidates(local_name(name));
        if users.iter().all(|(other, _)| **other == *name) {
            return None;
        }
        let first: Verifier = users.iter().find_map(|(_, user)| user.scram.as_ref()?.parse().ok())?;
        first.salt().try_into().ok()
    }

    /// Until a tenant is declared, `$tenant/…` is an ordinary username, as in older releases.
    fn has_tenants(&self) -> bool;

    fn is_empty(&self) -> bool;

    /// The shapes of all users' verifiers.
    fn shapes(&self) -> Shapes;

    /// Replaces a user's verifier by that of `user`, unless the user has another password by then. Calls
    /// `decided` when that is known.
    fn renew(&self, name: Arc<str>, user: User, decided: Box<dyn FnOnce() + Send>);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_of_a_user_shows_no_secret() {
        let password = Some(PasswordHash::derive(b"x", &[1; 16]));
        let user = User { password, scram: Some("SCRAM-SHA-256$…".into()) };
        assert_eq!(
            format!("{user:?}"),
            r#"User { password: Some(PasswordHash(argon2id, …)), scram: Some("…") }"#
        );
    }
}
