//! What a connection's identity rests on, so that the connection can end when that is withdrawn.

use std::fmt;
use std::sync::Arc;

use mqtt::ReasonCode;

use crate::{CredentialRevision, Failure, Login, Principal, Verdict};

const REJECTED: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the authentication backend no longer accepts this login");
/// The failure for a changed credential. Its reason code is that of an expired token, so clients reconnect.
const CHANGED: Failure =
    Failure::new(ReasonCode::MaximumConnectTime, "the authentication backend has changed this login");

/// Covers the credentials that the cluster does not store; [`Principal::revision`] covers the others.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Basis {
    #[default]
    None,
    /// The key that signed its token, or its verifier in the SCRAM file.
    Key(CredentialRevision),
    /// What a backend has accepted, and is asked about again.
    Login(Arc<Login>),
}

/// A username may be a token, and a key's digest allows guessing.
impl fmt::Debug for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "None",
            Self::Key(_) => "Key(…)",
            Self::Login(_) => "Login(…)",
        })
    }
}

impl Principal {
    /// Why a backend's new verdict on `login` ends the connection of this principal, whose name is global. An outage
    /// does not.
    pub(crate) fn contradiction(&self, login: &Login, verdict: &Verdict) -> Option<Failure> {
        match verdict {
            Verdict::Pass => Some(REJECTED),
            Verdict::Deny(failure) => failure.is_verdict().then_some(REJECTED),
            Verdict::Allow(now) => {
                let tenant = now.tenant.as_ref().or(login.fixed_tenant());
                let name = tenant.map_or_else(|| now.name.to_string(), |tenant| tenant.qualify(&now.name));
                let is_same = tenant == self.tenant.as_ref() && name == *self.name && now.rules == self.rules;
                (!is_same).then_some(CHANGED)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Password, WRONG_PASSWORD, read_acl};

    #[test]
    fn only_an_outage_or_the_same_rights_keep_a_connection() {
        let principal = |name: &str, tenant: &str, rule: &str| Principal {
            name: name.into(),
            tenant: tenant.parse().ok(),
            rules: read_acl(&json!([rule])).unwrap(),
            ..Principal::default()
        };
        let allow = |name, tenant, rule| Verdict::Allow(Arc::new(principal(name, tenant, rule)));
        let connected = principal("$tenant/acme/ann", "acme", "allow any a");
        for (listener, verdict, expected) in [
            ("", allow("ann", "acme", "allow any a"), None),
            ("acme", allow("ann", "", "allow any a"), None),
            ("", allow("ann", "", "allow any a"), Some(CHANGED)),
            ("", allow("ann", "globex", "allow any a"), Some(CHANGED)),
            ("", allow("bob", "acme", "allow any a"), Some(CHANGED)),
            ("", allow("ann", "acme", "allow any b"), Some(CHANGED)),
            ("", Verdict::Pass, Some(REJECTED)),
            ("", Verdict::Deny(WRONG_PASSWORD), Some(REJECTED)),
            ("", Verdict::Deny(Failure::new(ReasonCode::ServerUnavailable, "down")), None),
            ("", Verdict::Deny(Failure::new(ReasonCode::ServerBusy, "busy")), None),
        ] {
            let login = Login { tenant: listener.parse().ok(), ..Login::default() };
            assert_eq!(connected.contradiction(&login, &verdict), expected, "{listener:?} {verdict:?}");
        }
    }

    #[test]
    fn a_kept_login_is_never_printed() {
        let username = Some("secret".into());
        let password = Some(Password::new(b"secret"));
        let basis = Basis::Login(Arc::new(Login { username, password, ..Login::default() }));
        assert_eq!(format!("{basis:?}"), "Login(…)");
    }
}
