//! Authenticates the cluster's users by their password.

mod checker;
mod format;
mod frameworks;
mod generated;
mod hash;
mod hasher;
mod known;
mod memory;
mod renewal;
mod scheme;

use std::sync::Arc;

pub use checker::{PasswordChecker, WRONG_PASSWORD};
pub use generated::GeneratedPassword;
pub use hash::{BadHash, PasswordHash, SALT_BYTES};
pub use known::PasswordCache;
pub use memory::limit_hash_memory;
pub use scheme::{Digest, HashScheme, SaltPosition, UnknownScheme};

use super::username::{checkable, stored_name};
use super::{
    Authenticator, CredentialRevision, Directory, Judge, Login, Principal, Verdict, prepare_username,
};
use checker::Candidate;
use renewal::Renewal;

/// Checks user names and passwords against the cluster's users.
pub struct Passwords {
    directory: Arc<dyn Directory>,
    checker: PasswordChecker,
    renewal: Arc<Renewal>,
}

impl Passwords {
    /// As [`Principal::method`].
    pub const NAME: &'static str = "users";

    /// `iterations`: as of [`Self::set_iterations`].
    ///
    /// # Errors
    /// The system gives no random numbers or no threads.
    pub fn new(
        directory: Arc<dyn Directory>,
        iterations: u32,
        cache: Arc<PasswordCache>,
    ) -> std::io::Result<Self> {
        let renewal = Arc::new(Renewal::start(directory.clone(), iterations)?);
        Ok(Self { directory, checker: PasswordChecker::start(cache)?, renewal })
    }

    /// A user whose SCRAM verifier has fewer iterations gets a new one when it sends its password.
    pub fn set_iterations(&self, iterations: u32) {
        self.renewal.set_iterations(iterations);
    }
}

fn no_randomness() -> std::io::Error {
    std::io::Error::other("the system random number generator failed")
}

impl Authenticator for Passwords {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let Some(username) = &login.username else { return judge(Verdict::Pass) };
        if self.directory.is_empty() {
            return judge(Verdict::Pass);
        }
        let (Ok(name), Some(_)) = (prepare_username(username), &login.password) else {
            return judge(Verdict::Deny(WRONG_PASSWORD));
        };
        let name = stored_name(name, login.tenant.as_ref());
        // A tenant's user with the same local name must not keep a client from the next authenticator.
        let mut wrong = Verdict::Pass;
        let (mut candidates, mut renewals) = (Vec::new(), Vec::new());
        let has_tenants = self.directory.has_tenants();
        for (stored, user) in checkable(&name, self.directory.candidates(&name)) {
            let is_due = self.renewal.is_due(&user);
            let Some(hash) = user.password else { continue };
            if *stored == *name {
                wrong = Verdict::Deny(WRONG_PASSWORD);
            }
            let revision = CredentialRevision::of_password(&hash);
            let principal = Principal::of_user(&stored, Self::NAME, has_tenants, Some(revision));
            let candidate = Candidate { principal, hash: Arc::new(hash) };
            // The second credentials of a user are those before a rotation, during which no verifier is renewed.
            if renewals.pop_if(|(other, _)| *other == stored).is_none() && is_due {
                renewals.push((stored, candidate.clone()));
            }
            candidates.push(candidate);
        }
        let judge = if renewals.is_empty() {
            judge
        } else {
            let (renewal, login) = (self.renewal.clone(), login.clone());
            Box::new(move |verdict: Verdict| {
                if let Verdict::Allow(principal) = &verdict
                    && let Some((name, due)) = renewals.iter().find(|(_, due)| due.principal == *principal)
                {
                    renewal.begin(name, &login, &due.hash);
                }
                judge(verdict);
            })
        };
        self.checker.check_all(
            login,
            &name,
            &candidates,
            self.directory.former_credentials(&name),
            wrong,
            judge,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::mpsc;

    use parking_lot::Mutex;

    use super::*;
    use crate::scram::{Shapes, Verifier, iterations_of};
    use crate::username::{CHECKED_USERS_MAX, NAMESAKES_MAX, local_name};
    use crate::{FailureHistory, GeneratedPassword, Password, User};

    #[derive(Default)]
    struct Book(Mutex<HashMap<String, User>>);

    impl Directory for Book {
        fn find(&self, name: &str) -> Option<User> {
            self.0.lock().get(name).cloned()
        }

        /// Tenants are older if their names sort first.
        fn candidates(&self, name: &str) -> Vec<(Arc<str>, User)> {
            let users = self.0.lock();
            let users = users.iter().filter(|(stored, _)| *stored == name || local_name(stored) == name);
            let mut users: Vec<_> =
                users.map(|(stored, user)| (Arc::from(stored.as_str()), user.clone())).collect();
            users.sort_by_key(|(stored, _): &(Arc<str>, User)| (**stored != *name, stored.clone()));
            users
        }

        fn former_credentials(&self, _: &str) -> Vec<crate::FormerCredentials> {
            Vec::new()
        }

        fn has_tenants(&self) -> bool {
            true
        }

        fn is_empty(&self) -> bool {
            self.0.lock().is_empty()
        }

        fn shapes(&self) -> Shapes {
            Shapes::default()
        }

        fn renew(&self, name: Arc<str>, user: User, decided: Box<dyn FnOnce() + Send>) {
            self.0.lock().insert(name.to_string(), user);
            decided();
        }
    }

    fn cache() -> Arc<PasswordCache> {
        Arc::new(PasswordCache::new(&crate::CacheContext::new(b"cluster", || {})))
    }

    fn set(book: &Book, name: &str, password: &str) {
        let password = Some(PasswordHash::derive(password.as_bytes(), &[3; SALT_BYTES]));
        book.0.lock().insert(name.into(), User { password, scram: None });
    }

    fn judge(passwords: &Passwords, login: &Login) -> String {
        let (sender, verdicts) = mpsc::channel();
        passwords.judge(&Arc::new(login.clone()), Box::new(move |verdict| drop(sender.send(verdict))));
        match verdicts.recv().expect("a verdict") {
            Verdict::Pass => "pass".into(),
            Verdict::Allow(principal) => match &principal.tenant {
                Some(tenant) => format!("allow {} of {tenant}", principal.name),
                None => format!("allow {}", principal.name),
            },
            Verdict::Deny(failure) => format!("deny {:?}", failure.reason),
        }
    }

    #[test]
    fn verdicts() {
        let book = Arc::new(Book::default());
        let passwords = Passwords::new(book.clone(), 0, cache()).expect("threads");
        let login = |username: &str, password: Option<&str>| Login {
            username: Some(username.into()),
            password: password.map(|password| Password::new(password.as_bytes())),
            ..Login::default()
        };
        assert_eq!(judge(&passwords, &login("ann", Some("x"))), "pass", "there are no users");
        set(&book, "ann", "secret");
        for (login, verdict) in [
            (Login::default(), "pass"),
            (login("ann", Some("secret")), "allow ann"),
            (login("ann", Some("Secret")), "deny BadUserNameOrPassword"),
            (login("ann", Some("")), "deny BadUserNameOrPassword"),
            (login("ann", None), "deny BadUserNameOrPassword"),
            (login("bob", Some("secret")), "pass"),
            (login("\u{7}", Some("secret")), "deny BadUserNameOrPassword"),
        ] {
            assert_eq!(judge(&passwords, &login), verdict, "{login:?}");
        }
        // A remembered password is accepted while others are not even checked.
        let standing = FailureHistory { throttled: true, ..FailureHistory::default() };
        let throttled = |password| Login { failure_history: standing, ..login("ann", Some(password)) };
        assert_eq!(judge(&passwords, &throttled("secret")), "allow ann");
        assert_eq!(judge(&passwords, &throttled("other")), "deny ConnectionRateExceeded");
        // A remembered wrong password is refused without a check, until the user's hash changes.
        assert_eq!(judge(&passwords, &throttled("Secret")), "deny BadUserNameOrPassword");
        set(&book, "ann", "Secret");
        assert_eq!(judge(&passwords, &login("ann", Some("Secret"))), "allow ann");
        // Unknown names are not hashed for an address with many failures.
        let standing = FailureHistory { crowd: 1, hidden: true, ..FailureHistory::default() };
        let in_crowd = |user, password| Login { failure_history: standing, ..login(user, Some(password)) };
        assert_eq!(judge(&passwords, &in_crowd("eve", "x")), "pass");
        assert_eq!(judge(&passwords, &in_crowd("ann", "x")), "deny BadUserNameOrPassword");
        set(&book, "ann", "new");
        assert_eq!(judge(&passwords, &login("ann", Some("secret"))), "deny BadUserNameOrPassword");
        assert_eq!(judge(&passwords, &login("ann", Some("new"))), "allow ann");
    }

    /// Only by the correct password, and never to fewer iterations.
    #[test]
    fn a_verifier_gets_more_iterations_when_the_password_is_sent() {
        let book = Arc::new(Book::default());
        let passwords = Passwords::new(book.clone(), 5_000, cache()).expect("threads");
        let iterations = |name: &str| {
            let scram = book.find(name).expect("a user").scram;
            scram.as_deref().and_then(iterations_of)
        };
        let add = |name: &str, iterations: Option<u32>| {
            let scram = iterations.map(|iterations| {
                let iterations = iterations.try_into().expect("some");
                Verifier::derive("secret", b"salt", iterations).expect("a verifier").to_string().into()
            });
            let password = Some(PasswordHash::derive(b"secret", &[3; SALT_BYTES]));
            book.0.lock().insert(name.into(), User { password, scram });
        };
        add("old", Some(4_096));
        add("strong", Some(6_000));
        add("none", None);
        let login = |name: &str, password: &str| Login {
            username: Some(name.into()),
            password: Some(Password::new(password.as_bytes())),
            ..Login::default()
        };
        assert_eq!(judge(&passwords, &login("old", "Secret")), "deny BadUserNameOrPassword");
        for name in ["strong", "none", "old"] {
            assert_eq!(judge(&passwords, &login(name, "secret")), format!("allow {name}"));
        }
        // One thread derives them in order, so none comes after the last.
        while iterations("old") == Some(4_096) {
            std::thread::yield_now();
        }
        assert_eq!(
            [iterations("old"), iterations("strong"), iterations("none")],
            [Some(5_000), Some(6_000), None]
        );
        let renewed: Verifier =
            book.find("old").and_then(|user| user.scram).expect("one").parse().expect("good");
        let of_password = Verifier::derive("secret", renewed.salt(), 5_000.try_into().expect("some"));
        assert_eq!(of_password, Ok(renewed));
        // A remembered password needs no slow hash, but the verifier is renewed all the same.
        passwords.set_iterations(5_500);
        while iterations("old") == Some(5_000) {
            // A login is passed over while the previous renewal is still being committed.
            assert_eq!(judge(&passwords, &login("old", "secret")), "allow old");
            std::thread::yield_now();
        }
        assert_eq!(iterations("old"), Some(5_500));
    }

    fn set_fast(book: &Book, name: &str, password: &str) {
        let hash =
            aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, format!("{name}{password}").as_bytes());
        let scheme = HashScheme::Salted(Digest::Sha256, SaltPosition::Prefix);
        let password = PasswordHash::from_parts(scheme, name.as_bytes(), hash.as_ref()).expect("a hash");
        book.0.lock().insert(name.into(), User { password: Some(password), scram: None });
    }

    fn login_at(listener: Option<&str>, username: &str, password: &str) -> Login {
        Login {
            username: Some(username.into()),
            password: Some(Password::new(password.as_bytes())),
            tenant: listener.map(|name| name.parse().expect("a tenant")),
            ..Login::default()
        }
    }

    #[test]
    fn the_listener_the_name_and_then_the_password_select_the_tenant() {
        let (book, cache) = (Arc::new(Book::default()), cache());
        let passwords = Passwords::new(book.clone(), 0, cache.clone()).expect("threads");
        for (name, password) in [
            ("$tenant/a/ann", "one"),
            ("$tenant/b/ann", "two"),
            ("$tenant/c/ann", "one"),
            ("operator", "root"),
        ] {
            set_fast(&book, name, password);
        }
        for (listener, username, password, verdict) in [
            (None, "$tenant/c/ann", "one", "allow ann of c"),
            (None, "ann", "one", "deny NotAuthorized"),
            (None, "ann", "two", "allow ann of b"),
            (None, "ann", "of a user in a database", "pass"),
            (None, "$tenant/a/ann", "two", "deny BadUserNameOrPassword"),
            (None, "operator", "root", "allow operator"),
            (Some("c"), "ann", "one", "allow ann of c"),
            (Some("c"), "$tenant/c/ann", "one", "allow ann of c"),
            (Some("c"), "ann", "two", "deny BadUserNameOrPassword"),
            (Some("c"), "$tenant/b/ann", "two", "pass"),
            (Some("c"), "operator", "root", "pass"),
        ] {
            let login = login_at(listener, username, password);
            assert_eq!(judge(&passwords, &login), verdict, "{listener:?} {username} {password}");
        }
        let checks = cache.checks();
        assert_eq!(judge(&passwords, &login_at(None, "ann", "two")), "allow ann of b");
        assert_eq!(cache.checks(), checks, "a returning client costs no hash, for older users either");
    }

    #[test]
    fn a_name_that_many_tenants_use_costs_a_bounded_number_of_hashes() {
        let (book, cache) = (Arc::new(Book::default()), cache());
        let passwords = Passwords::new(book.clone(), 0, cache.clone()).expect("threads");
        (10..60).for_each(|n| set_fast(&book, &format!("$tenant/{n}/ann"), &n.to_string()));
        let generated = GeneratedPassword::random().expect("random");
        book.0.lock().insert("$tenant/99/ann".into(), User { password: Some(generated.hash()), scram: None });
        assert_eq!(judge(&passwords, &login_at(None, "ann", "a guess")), "pass");
        assert_eq!(cache.checks(), CHECKED_USERS_MAX as u64);
        assert_eq!(judge(&passwords, &login_at(None, "ann", generated.expose())), "allow ann of 99");
        assert_eq!(judge(&passwords, &login_at(None, "$tenant/59/ann", "59")), "allow ann of 59");
    }

    #[test]
    fn a_password_that_two_namesakes_have_admits_neither() {
        for (others, twin) in [
            (0, "ann"),
            (0, "$tenant/z/ann"),
            (CHECKED_USERS_MAX, "$tenant/z/ann"),
            (NAMESAKES_MAX - 1, "$tenant/z/ann"),
        ] {
            let book = Arc::new(Book::default());
            let passwords = Passwords::new(book.clone(), 0, cache()).expect("threads");
            let verdict = |listener| judge(&passwords, &login_at(listener, "ann", "factory"));
            set_fast(&book, "$tenant/a/ann", "factory");
            (0..others).for_each(|n| set_fast(&book, &format!("$tenant/m{n}/ann"), &n.to_string()));
            assert_eq!(verdict(None), "allow ann of a");
            set_fast(&book, twin, "factory");
            for attempt in ["hashed", "cached"] {
                assert!(!verdict(None).starts_with("allow"), "{twin} after {others} others, {attempt}");
            }
            assert_eq!(verdict(Some("a")), "allow ann of a");
        }
    }
}
