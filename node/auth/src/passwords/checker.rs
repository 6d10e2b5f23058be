//! Checks passwords against hashes, wherever those are stored.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use mqtt::ReasonCode;
use parking_lot::Mutex;

use super::hasher::Hasher;
use super::{PasswordCache, PasswordHash, SALT_BYTES, no_randomness};
use crate::recent::Recent;
use crate::username::{AMBIGUOUS, SlowHashBudget};
use crate::{Failure, FailureHistory, FormerCredentials, Judge, Login, Principal, TOO_MANY, Verdict};

pub const WRONG_PASSWORD: Failure =
    Failure::new(ReasonCode::BadUserNameOrPassword, "invalid username or password");
const BUSY: Failure = Failure::new(ReasonCode::ServerBusy, "too many pending password checks");

/// Slow hashes run on separate threads; a client that returns with the same password is accepted at once.
#[derive(Clone)]
pub struct PasswordChecker {
    hasher: Arc<Hasher>,
    known: Arc<PasswordCache>,
    /// Wrong passwords, each with its user and the hash it was checked against; and those users. A device
    /// with an old password keeps trying it.
    wrong: Arc<Mutex<Recent>>,
    /// Checked for unknown users, so that the time does not tell whether a user exists.
    decoy: Arc<PasswordHash>,
}

/// A user that a login may mean.
#[derive(Clone)]
pub(super) struct Candidate {
    pub principal: Arc<Principal>,
    pub hash: Arc<PasswordHash>,
}

/// Finds the one candidate that has a password.
struct Search {
    unchecked: VecDeque<Candidate>,
    /// Checked only once another has matched, so that a wrong password costs a bounded number of slow hashes.
    deferred: Vec<Candidate>,
    /// Checked like `deferred`, but they admit nobody.
    former: Vec<FormerCredentials>,
    matched: Vec<Arc<Principal>>,
}

impl Search {
    fn new(mut candidates: Vec<Candidate>, former: Vec<FormerCredentials>) -> Self {
        let mut budget = SlowHashBudget::default();
        let is_deferred = |Candidate { principal, hash }: &mut Candidate| {
            !hash.is_generated() && !budget.admits((principal.tenant.clone(), principal.name.clone()))
        };
        let deferred = candidates.extract_if(.., is_deferred).collect();
        Self { unchecked: candidates.into(), deferred, former, matched: Vec::new() }
    }

    fn add_match(&mut self, principal: Arc<Principal>) {
        if !self.former.is_empty() {
            let stored = principal.tenant.as_ref().map(|tenant| tenant.qualify(&principal.name));
            let others =
                self.former.drain(..).filter(|it| !it.is_of(stored.as_deref().unwrap_or(&principal.name)));
            let nobody = |hash| Candidate { principal: Arc::default(), hash: Arc::new(hash) };
            self.deferred.extend(others.filter_map(|former| former.user.password).map(nobody));
        }
        self.matched.push(principal);
        self.unchecked.extend(self.deferred.drain(..));
        self.skip_matched_users();
    }

    /// During a rotation a user has two hashes, which do not make its login ambiguous.
    fn skip_matched_users(&mut self) {
        self.unchecked.retain(|Candidate { principal, .. }| {
            !self.matched.iter().any(|user| user.name == principal.name && user.tenant == principal.tenant)
        });
    }

    /// `None`: nothing has matched, or a second candidate still may.
    fn verdict(&self) -> Option<Verdict> {
        match &self.matched[..] {
            [] => None,
            [only] => self.unchecked.is_empty().then(|| Verdict::Allow(only.clone())),
            _ => Some(Verdict::Deny(AMBIGUOUS)),
        }
    }
}

/// A login that needs slow hashes.
struct Attempt {
    login: Arc<Login>,
    search: Search,
    /// The verdict if it matches none at all.
    wrong: Verdict,
    /// The tags of the whole attempt and of its username, in [`PasswordChecker::wrong`].
    tried: u64,
    user: u64,
    is_guessed: bool,
    /// A hash as slow as the decoy has been checked.
    has_hashed: bool,
}

fn password_of(login: &Login) -> &[u8] {
    login.password.as_ref().map_or(&[], |password| password.expose())
}

impl PasswordChecker {
    /// # Errors
    /// The system gives no random numbers or no threads.
    pub fn start(known: Arc<PasswordCache>) -> io::Result<Self> {
        let mut random = [0; SALT_BYTES];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| no_randomness())?;
        let decoy = Arc::new(PasswordHash::decoy(&random));
        let wrong = Arc::default();
        Ok(Self { hasher: Arc::new(Hasher::start()?), known, wrong, decoy })
    }

    /// Allows the login as `principal` if its password matches `hash`. Without a hash the user is unknown, and the
    /// verdict is [`Verdict::Pass`].
    pub fn check(
        &self,
        login: &Arc<Login>,
        principal: Arc<Principal>,
        hash: Option<Arc<PasswordHash>>,
        judge: Judge,
    ) {
        let name = principal.name.clone();
        // Another authenticator may know the name.
        let wrong = if hash.is_some() { Verdict::Deny(WRONG_PASSWORD) } else { Verdict::Pass };
        let candidate = hash.map(|hash| Candidate { principal, hash });
        self.check_all(login, &name, candidate.as_slice(), Vec::new(), wrong, judge);
    }

    /// Allows the login as the only candidate whose password it has. If there is none, the verdict is `wrong`.
    pub(super) fn check_all(
        &self,
        login: &Arc<Login>,
        name: &str,
        candidates: &[Candidate],
        former: Vec<FormerCredentials>,
        wrong: Verdict,
        judge: Judge,
    ) {
        let password = password_of(login);
        let mut search = Search::new(candidates.to_vec(), former);
        let FailureHistory { throttled, crowd, hidden } = login.failure_history;
        // A mismatch takes the slow path below, so that its timing does not reveal that the user exists.
        if let Some(verdict) = self.search_without_hashing(&mut search, password, throttled) {
            return judge(verdict);
        }
        let hashes: Vec<&str> = candidates.iter().map(|candidate| candidate.hash.expose()).collect();
        let (tried, user, is_wrong, is_guessed) = {
            let seen = self.wrong.lock();
            let user = seen.tag((&login.tenant, name));
            let tried = seen.tag((user, password, hashes));
            (tried, user, seen.contains(tried), seen.contains(user))
        };
        if is_wrong {
            return judge(wrong);
        }
        if throttled && search.matched.is_empty() {
            return judge(Verdict::Deny(TOO_MANY));
        }
        if candidates.is_empty() && crowd > 0 && hidden {
            // Many log-ins from this address have failed: do not hash for unknown names.
            return judge(wrong);
        }
        let login = login.clone();
        self.enqueue(Attempt { login, search, wrong, tried, user, is_guessed, has_hashed: false }, judge);
    }

    /// Checks the candidates that need no slow hash.
    fn search_without_hashing(
        &self,
        search: &mut Search,
        password: &[u8],
        throttled: bool,
    ) -> Option<Verdict> {
        let mut unknown = VecDeque::new();
        while let Some(candidate) = search.unchecked.pop_front() {
            match self.known_result(&candidate.hash, password, throttled) {
                Some(true) => search.add_match(candidate.principal),
                Some(false) => {}
                None => unknown.push_back(candidate),
            }
        }
        if !search.matched.is_empty() {
            // Nodes share this cache, so a failover does not repeat the checks of namesakes.
            unknown.retain(|other| !self.known.has_other_password(&other.hash, password));
        }
        search.unchecked = unknown;
        search.skip_matched_users();
        search.verdict()
    }

    fn known_result(&self, hash: &PasswordHash, password: &[u8], throttled: bool) -> Option<bool> {
        if hash.is_generated() {
            return Some(hash.verifies(password));
        }
        if self.known.contains(hash, password, throttled) {
            return Some(true);
        }
        let seen = self.wrong.lock();
        seen.contains(seen.tag((password, hash.expose()))).then_some(false)
    }

    /// Each candidate takes its own turn, so a name that many tenants use delays other logins no more than any other.
    fn enqueue(&self, attempt: Attempt, judge: Judge) {
        let this = self.clone();
        if let Err(judge) =
            self.hasher.run(judge, attempt.is_guessed, move |judge| this.hash_next(attempt, judge))
        {
            judge(Verdict::Deny(BUSY));
        }
    }

    fn hash_next(&self, mut attempt: Attempt, judge: Judge) {
        let password = password_of(&attempt.login);
        // Many devices may send the same password at once: an earlier check may have decided this one.
        if let Some(verdict) = self.search_without_hashing(&mut attempt.search, password, false) {
            return judge(verdict);
        }
        if self.wrong.lock().contains(attempt.tried) {
            return judge(attempt.wrong);
        }
        if let Some(Candidate { principal, hash }) = attempt.search.unchecked.pop_front() {
            if self.known.verify(&hash, password) {
                attempt.search.add_match(principal);
            } else {
                attempt.has_hashed |= hash.scheme() == self.decoy.scheme();
                let mismatch = self.wrong.lock().tag((password, hash.expose()));
                self.wrong.lock().insert(mismatch);
            }
            if let Some(verdict) = attempt.search.verdict() {
                return judge(verdict);
            }
            if !attempt.search.unchecked.is_empty() {
                return self.enqueue(attempt, judge);
            }
        }
        // An imported hash is faster to check than ours. The time must not tell whether the user exists.
        if !attempt.has_hashed {
            self.decoy.verifies(password);
        }
        {
            let mut seen = self.wrong.lock();
            seen.insert(attempt.tried);
            seen.insert(attempt.user);
        }
        judge(attempt.wrong);
    }
}
