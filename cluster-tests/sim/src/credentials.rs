//! Authentication of simulated clients. Replicated users are checked by the real authenticator. Any other user name is
//! accepted, and its password stands in for a token: it carries one claim, a device kind, a tenant, a subscription or
//! an ACL.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use auth::{
    Access, Authenticator, CacheContext, Chain, Judge, Login, PasswordCache, Passwords, Principal, Rules,
    Verdict, WRONG_PASSWORD,
};
use broker::Broker;
use util::env;

use cluster_tests::mqtt::Options;

pub const REPLICATED_USER_PREFIX: &str = "user-";
/// How long the check of a password takes at most.
const HASH_MS: u64 = 60;

/// Logs in as `user` from a kind of device.
pub fn with_device(options: Options, user: &str, device: &str) -> Options {
    options.user(user, &format!("device={device}"))
}

/// Logs in to a tenant, with the same user name in each.
pub fn with_tenant(options: Options, tenant: &str) -> Options {
    options.user("member", &format!("tenant={tenant}"))
}

/// Logs in with a subscription that the server makes at CONNECT.
pub fn with_subscription(options: Options, filter: &str, qos: u8) -> Options {
    options.user("presubscribed", &format!("subscribe={filter} qos={qos}"))
}

/// Logs in as `user` with rules of its own.
pub fn with_rules(options: Options, user: &str, rules: &[String]) -> Options {
    options.user(user, &format!("acl={}", rules.join(";")))
}

/// The access policy of every node. Clients without a user name stay anonymous.
///
/// # Errors
/// The system gives no threads.
pub fn access(broker: &Broker, has_users: bool) -> io::Result<Access> {
    let mut chain: Vec<Box<dyn Authenticator>> = Vec::new();
    if has_users {
        let cache = Arc::new(PasswordCache::new(&CacheContext::new(b"simulation", || {})));
        chain.push(Box::new(ReplicatedUsers(Passwords::new(broker.acl.clone(), 0, cache)?)));
    }
    chain.push(Box::new(TrustClaims));
    Ok(Access::default().with_authenticators(Chain::new(chain)))
}

/// Keeps [`Passwords`] off its hashing threads, which would not replay, and lets simulated time pass instead.
struct ReplicatedUsers(Passwords);

impl Authenticator for ReplicatedUsers {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        if !login.username.as_ref().is_some_and(|name| name.starts_with(REPLICATED_USER_PREFIX)) {
            return judge(Verdict::Pass);
        }
        // A throttled login is accepted at once if it has a generated password, and is otherwise refused without a hash.
        let mut login = Login::clone(login);
        login.failure_history.throttled = true;
        let delayed = move |verdict: Verdict| {
            let is_allowed = matches!(verdict, Verdict::Allow(_));
            env::spawn(async move {
                tokio::time::sleep(Duration::from_millis(env::random_below(HASH_MS))).await;
                judge(if is_allowed { verdict } else { Verdict::Deny(WRONG_PASSWORD) });
            });
        };
        self.0.judge(&Arc::new(login), Box::new(delayed));
    }
}

struct TrustClaims;

impl Authenticator for TrustClaims {
    fn name(&self) -> &'static str {
        "simulation"
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let (Some(name), Some(password)) = (&login.username, &login.password) else {
            return judge(Verdict::Pass);
        };
        let mut principal = Principal { name: name.clone(), method: self.name(), ..Principal::default() };
        match String::from_utf8_lossy(password.expose()).split_once('=') {
            Some(("device", kind)) => principal.device = Some(kind.into()),
            Some(("tenant", name)) => principal.tenant = name.parse().ok(),
            Some(("subscribe", template)) => {
                principal.subscriptions = [template.parse().expect("a valid template")].into();
            }
            Some(("acl", rules)) => {
                principal.rules =
                    Rules(rules.split(';').map(|rule| rule.parse().expect("a valid rule")).collect());
            }
            _ => {}
        }
        judge(Verdict::Allow(Arc::new(principal)));
    }
}
