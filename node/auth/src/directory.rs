//! The users of the cluster, as authenticators see them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::PasswordHash;
use super::scram::{SALT_BYTES, Shapes, Verifier};
use super::username::local_name;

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

/// Where users are looked up. Called on event loops: must not block.
pub trait Directory: Send + Sync + 'static {
    /// Finds a user by its prepared name.
    fn find(&self, name: &str) -> Option<User>;

    /// The users that a login with this name may mean, with their stored names: the user of exactly that name, and then
    /// those of tenants with that local name, oldest first, up to one more than [`NAMESAKES_MAX`](crate::NAMESAKES_MAX).
    /// During a rotation, a user is followed by its previous credentials.
    fn candidates(&self, name: &str) -> Vec<(Arc<str>, User)>;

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
