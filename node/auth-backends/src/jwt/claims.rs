//! Checks the claims of a token, and derives the principal from them. Pure: the time is an argument.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use auth::{
    Failure, Login, Principal, Rules, SubscriptionTemplate, TenantField, kept_claims, read_acl, read_device,
    read_subscriptions,
};
use mqtt::ReasonCode;
use serde_json::{Map, Value};
use util::settings::Unexpected;

const fn no(what: &'static str) -> Failure {
    Failure::new(ReasonCode::NotAuthorized, what)
}

pub const EXPIRED: Failure = no("token has expired");
pub const NOT_YET_VALID: Failure = no("token is not valid yet");
pub const NO_EXPIRY: Failure = no("token has no expiry");
pub const BAD_TIME: Failure = no("token has a non-numeric time claim");
pub const ISSUER: Failure = no("token issuer mismatch");
pub const AUDIENCE: Failure =
    no("token is for another audience: to accept it, add its aud claim to auth.jwt.audience");
pub const NO_USER: Failure = no("token has no username claim");
pub const ANOTHER: Failure = no("token was issued for another client");
pub const BAD_RULES: Failure = no("token has invalid ACL rules");
pub const BAD_DEVICE: Failure = no("token has an invalid device kind");
pub const BAD_SUBSCRIPTIONS: Failure = no("token has invalid subscriptions");

/// The end of the year 9999; later times are taken for this one.
const LATEST_MS: f64 = 253_402_300_799_000.0;

/// A value of CONNECT or the certificate that a claim has to match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    ClientId,
    Username,
    CommonName,
}

const FIELDS: [(&str, Field); 3] =
    [("client_id", Field::ClientId), ("username", Field::Username), ("common_name", Field::CommonName)];

/// A claim that has to match a value of the client: `client_id=sub`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    pub field: Field,
    pub claim: String,
}

impl FromStr for Requirement {
    type Err = Unexpected;

    fn from_str(text: &str) -> Result<Self, Unexpected> {
        let wrong = || {
            let fields = FIELDS.map(|(name, _)| name).join(", ");
            Unexpected::text(
                format!("FIELD=CLAIM such as client_id=sub, where FIELD is one of {fields}"),
                text,
            )
        };
        let (field, claim) = text.split_once('=').ok_or_else(wrong)?;
        let (_, field) = *FIELDS.iter().find(|(name, _)| *name == field.trim()).ok_or_else(wrong)?;
        let claim = claim.trim().to_owned();
        if claim.is_empty() { Err(wrong()) } else { Ok(Self { field, claim }) }
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = FIELDS.iter().find(|(_, field)| *field == self.field).map_or("", |(name, _)| name);
        write!(f, "{name}={}", self.claim)
    }
}

impl Requirement {
    fn holds(&self, claims: &Map<String, Value>, login: &Login) -> bool {
        let shown = match self.field {
            Field::ClientId => Some(&*login.client_id),
            Field::Username => login.username.as_deref(),
            Field::CommonName => login.common_name(),
        };
        let claimed = claims.get(&self.claim).and_then(Value::as_str);
        shown.is_some_and(|shown| !shown.is_empty() && claimed == Some(shown))
    }
}

/// What every token needs besides its signature.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    /// `iss`; `None`: any.
    pub issuer: Option<String>,
    /// `aud` has to name one of these; empty: it must name none.
    pub audience: Vec<String>,
    /// `exp` is required.
    pub expiry_required: bool,
    /// How far clocks may differ.
    pub leeway_ms: u64,
    pub username_claim: String,
    /// Empty: rules are not read.
    pub acl_claim: String,
    /// `None`: the kind of device is not read.
    pub device_claim: Option<String>,
    /// `None`: subscriptions are not read.
    pub subscriptions_claim: Option<String>,
    /// `None`: the tenant is not read.
    pub tenant_claim: Option<TenantField>,
    /// The names of claims that the principal keeps for subscriptions.
    pub kept: Vec<Box<str>>,
    pub requirements: Vec<Requirement>,
}

impl Expected {
    /// The principal with these claims. `now_ms`: since the Unix epoch. The principal is valid for as long as
    /// the token would be accepted, so the leeway counts too.
    ///
    /// # Errors
    /// A claim is missing, wrong or expired.
    pub fn judge(
        &self,
        claims: &Map<String, Value>,
        login: &Login,
        now_ms: u64,
        method: &'static str,
    ) -> Result<Principal, Failure> {
        let expires_at_ms = match time_ms(claims, "exp")? {
            None if self.expiry_required => return Err(NO_EXPIRY),
            None => None,
            Some(at_ms) => Some(at_ms.saturating_add(self.leeway_ms)),
        };
        if expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            return Err(EXPIRED);
        }
        if time_ms(claims, "nbf")?.is_some_and(|from_ms| from_ms > now_ms.saturating_add(self.leeway_ms)) {
            return Err(NOT_YET_VALID);
        }
        if let Some(issuer) = &self.issuer
            && claims.get("iss").and_then(Value::as_str) != Some(issuer)
        {
            return Err(ISSUER);
        }
        if !self.is_for_us(claims.get("aud")) {
            return Err(AUDIENCE);
        }
        if !self.requirements.iter().all(|requirement| requirement.holds(claims, login)) {
            return Err(ANOTHER);
        }
        // Without that claim, the user name of CONNECT counts if a requirement binds it to another claim.
        let by_connect = || {
            let bound = self.requirements.iter().any(|requirement| requirement.field == Field::Username);
            login.username.as_deref().filter(|_| bound)
        };
        let named = claims.get(&self.username_claim);
        let name = named.map_or_else(by_connect, Value::as_str).unwrap_or_default();
        if name.is_empty() || name.contains(char::is_control) {
            return Err(NO_USER);
        }
        let rules = match claims.get(&self.acl_claim) {
            Some(acl) => read_acl(acl).map_err(|_| BAD_RULES)?,
            None => Rules::default(),
        };
        let device = match self.device_claim.as_ref().and_then(|claim| claims.get(claim)) {
            Some(word) => Some(word.as_str().and_then(|word| read_device(word).ok()).ok_or(BAD_DEVICE)?),
            None => None,
        };
        let subscriptions = match self.subscriptions_claim.as_ref().and_then(|claim| claims.get(claim)) {
            Some(list) => read_subscriptions(list).map_err(|_| BAD_SUBSCRIPTIONS)?,
            None => Arc::default(),
        };
        let tenant = self.tenant_claim.as_ref().map_or(Ok(None), |claim| claim.read(claims, login))?;
        // A malformed `iat` alone is no reason to refuse a device. One in the future, as in milliseconds, proves nothing.
        let is_past = |at_ms: &u64| *at_ms <= now_ms.saturating_add(self.leeway_ms);
        let issued_at_ms = Some(time_ms(claims, "iat").ok().flatten().filter(is_past).unwrap_or(0));
        let mut kept = self.kept.clone();
        kept.extend(subscriptions.iter().flat_map(SubscriptionTemplate::claims));
        let claims = kept_claims(&kept, claims);
        let common_name = login.common_name().map(Into::into);
        let name = name.into();
        Ok(Principal {
            name,
            method,
            common_name,
            expires_at_ms,
            issued_at_ms,
            rules,
            device,
            subscriptions,
            claims,
            tenant,
            ..Principal::default()
        })
    }

    /// [RFC 7519 4.1.3]
    fn is_for_us(&self, audience: Option<&Value>) -> bool {
        let ours = |audience: &Value| audience.as_str().is_some_and(|a| self.audience.iter().any(|o| o == a));
        match audience {
            None | Some(Value::Null) => self.audience.is_empty(),
            Some(Value::Array(none)) if none.is_empty() => self.audience.is_empty(),
            Some(Value::Array(several)) => several.iter().any(ours),
            Some(one) => ours(one),
        }
    }
}

/// A NumericDate [RFC 7519 2], milliseconds; `None`: there is no such claim.
pub fn time_ms(claims: &Map<String, Value>, claim: &str) -> Result<Option<u64>, Failure> {
    let Some(value) = claims.get(claim) else { return Ok(None) };
    let seconds = value.as_f64().filter(|seconds| seconds.is_finite()).ok_or(BAD_TIME)?;
    Ok(Some((seconds * 1000.0).clamp(0.0, LATEST_MS) as u64))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use auth::Certificate;
    use serde_json::json;

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn expected() -> Expected {
        Expected {
            expiry_required: true,
            username_claim: "sub".to_owned(),
            acl_claim: "acl".to_owned(),
            ..Expected::default()
        }
    }

    fn judge(expected: &Expected, claims: Value) -> Result<Principal, Failure> {
        let login = Login {
            client_id: "c1".into(),
            username: Some("ann".into()),
            certificate: Certificate::named("dev-7").map(Arc::new),
            ..Login::default()
        };
        let Value::Object(claims) = claims else { panic!("{claims}") };
        expected.judge(&claims, &login, NOW_S * 1000, "jwt")
    }

    #[test]
    fn the_principal_of_a_token() {
        let principal = judge(&expected(), json!({"sub": "ann", "exp": NOW_S + 1, "acl": ["allow any a"]}));
        let principal = principal.expect("good");
        assert_eq!((&*principal.name, principal.method), ("ann", "jwt"));
        assert_eq!(principal.expires_at_ms, Some((NOW_S + 1) * 1000));
        assert_eq!(principal.common_name.as_deref(), Some("dev-7"));
        assert_eq!(principal.rules.0.len(), 1);
        let by_mail = Expected { username_claim: "mail".to_owned(), ..expected() };
        let principal = judge(&by_mail, json!({"sub": "x", "mail": "a@b", "exp": NOW_S + 1})).expect("good");
        assert_eq!(&*principal.name, "a@b");
    }

    #[test]
    fn the_kind_of_device_is_a_plain_word() {
        let reads = Expected { device_claim: Some("kind".to_owned()), ..expected() };
        let of = |expected: &Expected, kind: Value| {
            let principal = judge(expected, json!({"sub": "ann", "exp": NOW_S + 1, "kind": kind}));
            principal.map(|principal| principal.device.as_deref().map(str::to_owned))
        };
        assert_eq!(of(&reads, json!("phone")), Ok(Some("phone".to_owned())));
        for strange in [json!("a phone"), json!(7), json!("")] {
            assert_eq!(of(&reads, strange.clone()), Err(BAD_DEVICE));
            assert_eq!(of(&expected(), strange), Ok(None), "nobody asked for it");
        }
    }

    #[test]
    fn only_the_configured_claim_names_the_tenant() {
        let reads = Expected { tenant_claim: TenantField::new(Some("tenant"), true), ..expected() };
        let of = |expected: &Expected, tenant: Value| {
            let principal = judge(expected, json!({"sub": "ann", "exp": NOW_S + 1, "tenant": tenant}));
            principal.map(|principal| principal.tenant)
        };
        assert_eq!(of(&reads, json!("acme")), Ok("acme".parse().ok()));
        assert_eq!(of(&reads, Value::Null), Err(auth::NO_TENANT));
        assert_eq!(of(&expected(), json!("acme")), Ok(None));
    }

    #[test]
    fn times() {
        let of = |leeway_ms, claims: Value| {
            let Value::Object(mut all) = json!({"sub": "ann"}) else { panic!() };
            all.extend(claims.as_object().expect("claims").clone());
            let expected = Expected { leeway_ms, ..expected() };
            judge(&expected, Value::Object(all)).map(|principal| principal.expires_at_ms)
        };
        let until = |ms: u64| Ok(Some(ms));
        assert_eq!(of(0, json!({})), Err(NO_EXPIRY));
        assert_eq!(of(0, json!({"exp": NOW_S})), Err(EXPIRED));
        assert_eq!(of(0, json!({"exp": NOW_S + 1})), until((NOW_S + 1) * 1000));
        assert_eq!(of(0, json!({"exp": NOW_S as f64 + 0.5})), until(NOW_S * 1000 + 500));
        assert_eq!(of(5_000, json!({"exp": NOW_S - 4})), until((NOW_S + 1) * 1000));
        assert_eq!(of(5_000, json!({"exp": NOW_S - 5})), Err(EXPIRED));
        assert_eq!(of(0, json!({"exp": -1})), Err(EXPIRED));
        assert_eq!(of(u64::MAX, json!({"exp": 1e300})), until(u64::MAX));
        assert_eq!(of(0, json!({"exp": 1e300})), until(LATEST_MS as u64));
        for strange in [json!("1800000001"), json!(null), json!([1_800_000_001])] {
            assert_eq!(of(0, json!({"exp": strange})), Err(BAD_TIME));
            assert_eq!(of(0, json!({"exp": NOW_S + 1, "nbf": strange})), Err(BAD_TIME));
        }
        assert_eq!(of(0, json!({"exp": NOW_S + 9, "nbf": NOW_S})), until((NOW_S + 9) * 1000));
        assert_eq!(of(0, json!({"exp": NOW_S + 9, "nbf": NOW_S + 1})), Err(NOT_YET_VALID));
        assert!(of(1_000, json!({"exp": NOW_S + 9, "nbf": NOW_S + 1})).is_ok());
        let lasting = Expected { expiry_required: false, ..expected() };
        assert_eq!(judge(&lasting, json!({"sub": "ann"})).expect("good").expires_at_ms, None);
        assert_eq!(judge(&lasting, json!({"sub": "ann", "exp": NOW_S})).err(), Some(EXPIRED));
    }

    #[test]
    fn issuer_and_audience() {
        let strict = Expected {
            issuer: Some("https://id".to_owned()),
            audience: vec!["mqtt".to_owned(), "iot".to_owned()],
            ..expected()
        };
        for (iss, aud, failure) in [
            (json!("https://id"), json!("mqtt"), None),
            (json!("https://id"), json!(["x", "iot"]), None),
            (json!("https://id/"), json!("mqtt"), Some(ISSUER)),
            (json!(["https://id"]), json!("mqtt"), Some(ISSUER)),
            (json!(null), json!("mqtt"), Some(ISSUER)),
            (json!("https://id"), json!("MQTT"), Some(AUDIENCE)),
            (json!("https://id"), json!([]), Some(AUDIENCE)),
            (json!("https://id"), json!({"mqtt": 1}), Some(AUDIENCE)),
            (json!("https://id"), json!(null), Some(AUDIENCE)),
        ] {
            let claims = json!({"sub": "ann", "exp": NOW_S + 1, "iss": iss, "aud": aud});
            assert_eq!(judge(&strict, claims.clone()).err(), failure, "{claims}");
            let names_none = aud.is_null() || aud == json!([]);
            assert_eq!(judge(&expected(), claims).err(), (!names_none).then_some(AUDIENCE), "{aud}");
        }
        assert_eq!(judge(&strict, json!({"sub": "ann", "exp": NOW_S + 1})).err(), Some(ISSUER));
    }

    #[test]
    fn a_token_may_be_bound_to_a_client() {
        for (requirement, claim, good) in [
            ("client_id=device", json!("c1"), true),
            ("client_id=device", json!("c2"), false),
            ("client_id=device", json!(["c1"]), false),
            ("username=device", json!("ann"), true),
            ("username=device", json!("c1"), false),
            ("common_name=device", json!("dev-7"), true),
            ("client_id=other", json!("c1"), false),
        ] {
            let bound = Expected { requirements: vec![requirement.parse().expect("one")], ..expected() };
            let judged = judge(&bound, json!({"sub": "x", "exp": NOW_S + 1, "device": claim}));
            assert_eq!(judged.err(), (!good).then_some(ANOTHER), "{requirement} {claim}");
        }
        // A client without an id, which is to be assigned one, matches no claim.
        let bound = Expected { requirements: vec!["client_id=sub".parse().expect("one")], ..expected() };
        let claims = json!({"sub": "", "exp": NOW_S + 1});
        let judged = bound.judge(claims.as_object().expect("claims"), &Login::default(), 0, "jwt");
        assert_eq!(judged.err(), Some(ANOTHER));
    }

    #[test]
    fn a_user_and_rules_that_cannot_be_read() {
        for sub in [json!(""), json!(7), json!(null), json!("a\nb"), json!("a\0")] {
            assert_eq!(judge(&expected(), json!({"sub": sub, "exp": NOW_S + 1})).err(), Some(NO_USER));
        }
        for acl in [json!(null), json!("allow any #"), json!(["allow any"])] {
            let claims = json!({"sub": "ann", "exp": NOW_S + 1, "acl": acl});
            assert_eq!(judge(&expected(), claims.clone()).err(), Some(BAD_RULES), "{claims}");
            let elsewhere = Expected { acl_claim: "rules".to_owned(), ..expected() };
            assert!(judge(&elsewhere, claims).expect("good").rules.0.is_empty());
        }
    }

    #[test]
    fn subscriptions_and_the_claims_that_they_name() {
        let reads = Expected {
            subscriptions_claim: Some("subscriptions".to_owned()),
            kept: vec!["tenant".into()],
            ..expected()
        };
        let claims = json!({
            "sub": "ann", "exp": NOW_S + 1, "tenant": 7, "org": "acme", "other": "x",
            "subscriptions": ["e/${claim.org}/#", {"filter": "b", "qos": 2}],
        });
        let principal = judge(&reads, claims.clone()).expect("good");
        let written: Vec<_> = principal.subscriptions.iter().map(ToString::to_string).collect();
        assert_eq!(written, ["e/${claim.org}/#", "b qos=2"]);
        assert_eq!(*principal.claims, [("tenant".into(), "7".into()), ("org".into(), "acme".into())]);
        let unread = judge(&expected(), claims).expect("good");
        assert!(unread.subscriptions.is_empty() && unread.claims.is_empty());
        let claims = json!({"sub": "ann", "exp": NOW_S + 1, "subscriptions": "a"});
        assert_eq!(judge(&reads, claims).err(), Some(BAD_SUBSCRIPTIONS));
    }

    /// Tokens for EMQX are often like this.
    #[test]
    fn without_sub_a_bound_user_name_of_connect_counts() {
        let bound = |requirement: &str| Expected {
            requirements: vec![requirement.parse().expect("one")],
            ..expected()
        };
        let claims = json!({"username": "ann", "device": "c1", "exp": NOW_S + 1, "acl": ["allow any a"]});
        let principal = judge(&bound("username=username"), claims.clone()).expect("good");
        assert_eq!((&*principal.name, principal.rules.0.len()), ("ann", 1));
        // Otherwise whoever has the token could give any name.
        assert_eq!(judge(&expected(), claims.clone()).err(), Some(NO_USER));
        assert_eq!(judge(&bound("client_id=device"), claims.clone()).err(), Some(NO_USER));
        let mut other = claims;
        other["sub"] = 7.into();
        assert_eq!(judge(&bound("username=username"), other).err(), Some(NO_USER));
    }

    #[test]
    fn requirements_are_written_as_they_are_read() {
        for text in ["client_id=sub", "username=a=b", "common_name=x y"] {
            assert_eq!(text.parse::<Requirement>().expect("one").to_string(), text);
        }
        for text in ["", "client_id", "client_id=", "=sub", "clientid=sub"] {
            let error = text.parse::<Requirement>().expect_err(text).to_string();
            assert!(error.contains("client_id=sub"), "{error}");
        }
    }
}
