//! Renews SCRAM verifiers with too few iterations when a client sends its password, which is stored nowhere.

use std::collections::HashSet;
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use util::workers::{CpuShare, Workers};

use super::PasswordHash;
use crate::scram::{self, SALT_BYTES, Verifier};
use crate::{Directory, Login, User};

/// Most users that wait. Those beyond are renewed at a later log-in.
const WAITING_MAX: usize = 1_024;

type Job = Box<dyn FnOnce() + Send>;

/// Derives verifiers on a separate thread: each takes much longer than a log-in.
pub(super) struct Renewal {
    directory: Arc<dyn Directory>,
    /// Iterations of a new verifier; 0: none is renewed.
    iterations: AtomicU32,
    worker: Workers<Job>,
    /// Users that wait, or whose new verifier is being committed.
    under_way: Arc<Mutex<HashSet<Arc<str>>>>,
}

impl Renewal {
    /// # Errors
    /// The system cannot start threads.
    pub fn start(directory: Arc<dyn Directory>, iterations: u32) -> io::Result<Self> {
        let worker = Workers::start("verifiers", 1, CpuShare::Low, WAITING_MAX, |job: Job| job())?;
        Ok(Self { directory, iterations: iterations.into(), worker, under_way: Arc::default() })
    }

    pub fn set_iterations(&self, iterations: u32) {
        self.iterations.store(iterations, Ordering::Relaxed);
    }

    /// Whether the user's verifier has too few iterations.
    pub fn is_due(&self, user: &User) -> bool {
        is_weak(user, self.iterations.load(Ordering::Relaxed))
    }

    /// Queues the renewal. The password in `login` has passed the check against `hash`.
    pub fn begin(&self, name: &Arc<str>, login: &Arc<Login>, hash: &PasswordHash) {
        if !self.under_way.lock().insert(name.clone()) {
            return;
        }
        let decided = {
            let (under_way, name) = (self.under_way.clone(), name.clone());
            move || {
                under_way.lock().remove(&name);
            }
        };
        let (directory, iterations) = (self.directory.clone(), self.iterations.load(Ordering::Relaxed));
        let (user, login, hash) = (name.clone(), login.clone(), hash.clone());
        let job = Box::new(move || {
            // Another node may have been faster.
            let is_due = directory.find(&user).is_some_and(|user| is_weak(&user, iterations));
            match is_due.then(|| verifier(&login, directory.shared_salt(&user), iterations)).flatten() {
                Some(verifier) => {
                    let renewed = User { password: Some(hash), scram: Some(verifier.to_string().into()) };
                    directory.renew(user, renewed, Box::new(decided));
                }
                None => decided(),
            }
        });
        if self.worker.submit(job).is_err() {
            self.under_way.lock().remove(name);
        }
    }
}

fn is_weak(user: &User, iterations: u32) -> bool {
    // More iterations would only slow down the client of a generated password.
    !user.has_generated_password()
        && user.scram.as_deref().and_then(scram::iterations_of).is_some_and(|has| has < iterations)
}

/// Derives a verifier from the password of a login. Slow.
fn verifier(login: &Login, shared_salt: Option<[u8; SALT_BYTES]>, iterations: u32) -> Option<Verifier> {
    let password = std::str::from_utf8(login.password.as_ref()?.expose()).ok()?;
    let mut salt = [0; SALT_BYTES];
    aws_lc_rs::rand::fill(&mut salt).ok()?;
    Verifier::derive(password, &shared_salt.unwrap_or(salt), NonZeroU32::new(iterations)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GeneratedPassword;

    #[test]
    fn the_verifier_of_a_generated_password_is_never_renewed() {
        let password = GeneratedPassword::random().unwrap();
        let scram = Some(password.verifier().unwrap().to_string().into());
        let generated = User { password: Some(password.hash()), scram };
        assert!(!is_weak(&generated, scram::ITERATIONS_DEFAULT));
        assert!(is_weak(&User { password: None, ..generated }, scram::ITERATIONS_DEFAULT));
    }
}
