//! Requests to the callback, and what its answers mean. Pure.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use auth::{
    Failure, Login, Principal, Rules, TenantField, Verdict, kept_claims, read_acl, read_device,
    read_subscriptions,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, StatusCode, header};
use mqtt::{ReasonCode, Tenant};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use util::text;
use zeroize::Zeroizing;

use super::NAME;

/// Largest answer that is read, bytes.
pub const ANSWER_MAX_BYTES: usize = 64 << 10;

const REFUSED: Failure =
    Failure::new(ReasonCode::BadUserNameOrPassword, "refused by the authentication service");
const FORBIDDEN: Failure = Failure::new(ReasonCode::NotAuthorized, "forbidden by the authentication service");
const NAMELESS: Failure =
    Failure::new(ReasonCode::BadUserNameOrPassword, "the username is missing or has control characters");

const EXPIRED: Failure = Failure::new(
    ReasonCode::BadUserNameOrPassword,
    "the authentication service returned an expiry time in the past",
);

/// The body of a request, without fields that have no value. A new field also belongs in the cache key.
#[derive(Serialize)]
struct Question<'a> {
    client_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    username: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<&'a str>,
    /// A password that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    password_base64: Option<String>,
    /// Without the port, which differs with every connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    common_name: Option<&'a str>,
    /// That of the client's listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<&'a Tenant>,
    node: &'a str,
}

/// The request for a login as JSON; `None`: it has no credentials.
pub fn question(login: &Login, node: &str) -> Option<Zeroizing<Vec<u8>>> {
    if login.username.is_none() && login.password.is_none() && login.common_name().is_none() {
        return None;
    }
    let secret = login.password.as_ref().map(|password| password.expose());
    let password = secret.and_then(|secret| std::str::from_utf8(secret).ok());
    let question = Question {
        client_id: &login.client_id,
        username: login.username.as_deref(),
        password,
        password_base64: secret.filter(|_| password.is_none()).map(|secret| STANDARD.encode(secret)),
        address: login.address.map(|address| address.ip().to_canonical().to_string()),
        common_name: login.common_name(),
        tenant: login.tenant.as_ref(),
        node,
    };
    // Large enough for most requests, so that growing leaves no copy of the password behind.
    let mut body = Zeroizing::new(Vec::with_capacity(1024));
    serde_json::to_writer(&mut *body, &question).ok()?;
    Some(body)
}

#[derive(Default, Deserialize)]
struct Answer {
    result: Decision,
    username: Option<String>,
    expires_in_s: Option<u64>,
    /// In EMQX's form: seconds since the Unix epoch.
    expire_at: Option<u64>,
    acl: Option<Value>,
    device: Option<String>,
    subscriptions: Option<Value>,
    /// They count like those of a token.
    #[serde(default)]
    claims: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Decision {
    #[default]
    Allow,
    Deny,
    Ignore,
}

/// How long the service asks not to be called; `None`: it does not ask.
pub fn retry_after(status: StatusCode, headers: &HeaderMap, now_ms: u64) -> Option<Duration> {
    if ![StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&status) {
        return None;
    }
    let after = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = after.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let at = httpdate::parse_http_date(after).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(at.saturating_sub(Duration::from_millis(now_ms)))
}

/// The verdict on a login by an answer. `now_ms`: since the Unix epoch.
///
/// # Errors
/// What is wrong with an answer that cannot be used.
pub fn verdict(
    status: StatusCode,
    body: &[u8],
    login: &Login,
    tenant_field: Option<&TenantField>,
    now_ms: u64,
) -> Result<Verdict, String> {
    let tenant_of =
        |fields: &Map<String, Value>| tenant_field.map_or(Ok(None), |field| field.read(fields, login));
    let (tenant, answer) = match status {
        StatusCode::OK => text::json::<Map<String, Value>>(body)
            .and_then(|fields| Ok((tenant_of(&fields), serde_json::from_value(Value::Object(fields))?)))
            .map_err(|error| format!("invalid response: {error}"))?,
        StatusCode::NO_CONTENT => (tenant_of(&Map::new()), Answer::default()),
        // Only the client's own values can make a request too large.
        StatusCode::UNAUTHORIZED | StatusCode::PAYLOAD_TOO_LARGE => return Ok(Verdict::Deny(REFUSED)),
        StatusCode::FORBIDDEN => return Ok(Verdict::Deny(FORBIDDEN)),
        other => return Err(format!("status {other}")),
    };
    match answer.result {
        Decision::Allow => {}
        Decision::Deny => return Ok(Verdict::Deny(REFUSED)),
        Decision::Ignore => return Ok(Verdict::Pass),
    }
    let tenant = match tenant {
        Ok(tenant) => tenant,
        Err(failure) => return Ok(Verdict::Deny(failure)),
    };
    let rules = match &answer.acl {
        Some(acl) => read_acl(acl).map_err(|error| format!("invalid ACL rules: {error}"))?,
        None => Rules::default(),
    };
    let subscriptions = match &answer.subscriptions {
        Some(list) => read_subscriptions(list).map_err(|error| format!("invalid subscriptions: {error}"))?,
        None => Arc::default(),
    };
    let device = answer.device.as_deref().map(read_device).transpose().map_err(|error| error.to_string())?;
    let named: Vec<Box<str>> = answer.claims.keys().map(|name| name.as_str().into()).collect();
    let claims = kept_claims(&named, &answer.claims);
    // Never the client id, which anyone can choose.
    let name = answer.username.as_deref().or(login.username.as_deref()).or_else(|| login.common_name());
    let name: Arc<str> = match name.filter(|name| !name.is_empty() && !name.contains(char::is_control)) {
        Some(name) => name.into(),
        // The client chose it, so this is no failure of the service.
        None if answer.username.is_none() => return Ok(Verdict::Deny(NAMELESS)),
        None => return Err("the username in the response is empty or has control characters".to_owned()),
    };
    let expire_at_ms = answer.expire_at.map(|s| s.saturating_mul(1000));
    if expire_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
        return Ok(Verdict::Deny(EXPIRED));
    }
    if answer.expire_at.is_some_and(|s| s >= now_ms) {
        return Err("expire_at must be a Unix time in seconds".to_owned());
    }
    let expires_in_ms = answer.expires_in_s.map(|s| now_ms.saturating_add(s.saturating_mul(1000)));
    let expires_at_ms = expires_in_ms.into_iter().chain(expire_at_ms).min();
    let common_name = login.common_name().map(Into::into);
    Ok(Verdict::Allow(Arc::new(Principal {
        name,
        method: NAME,
        common_name,
        expires_at_ms,
        rules,
        device,
        subscriptions,
        claims,
        tenant,
        ..Principal::default()
    })))
}

#[cfg(test)]
mod tests {
    use auth::{Certificate, Password};
    use serde_json::json;

    use super::*;

    fn verdict(status: StatusCode, body: &[u8], login: &Login, now_ms: u64) -> Result<Verdict, String> {
        super::verdict(status, body, login, None, now_ms)
    }

    fn ann() -> Login {
        Login {
            client_id: "c1".into(),
            username: Some("ann".into()),
            password: Some(Password::new(b"secret")),
            address: "[::ffff:10.0.0.1]:4711".parse().ok(),
            ..Login::default()
        }
    }

    fn asked(login: &Login) -> Option<Value> {
        question(login, "n1").map(|body| serde_json::from_slice(&body).expect("JSON"))
    }

    #[test]
    fn request_bodies() {
        let mut login = ann();
        let whole = json!({
            "client_id": "c1", "username": "ann", "password": "secret", "address": "10.0.0.1", "node": "n1"
        });
        assert_eq!(asked(&login), Some(whole));
        login.password = Some(Password::new(&[0xff, 0xfe]));
        let binary = asked(&login).expect("something to judge");
        assert_eq!((&binary["password"], &binary["password_base64"]), (&json!(null), &json!("//4=")));
        let certified = Login { certificate: Certificate::named("dev-7").map(Arc::new), ..Login::default() };
        let asked_about = asked(&certified).expect("something to judge");
        assert_eq!(asked_about, json!({"client_id": "", "common_name": "dev-7", "node": "n1"}));
        assert_eq!(asked(&Login { client_id: "c1".into(), ..Login::default() }), None);
    }

    #[test]
    fn retry_after_of_answers() {
        // The 21st of December 2026, at noon.
        let now_ms = 1_797_854_400_000;
        for (status, after, seconds) in [
            (503, "7", Some(7)),
            (429, " 0 ", Some(0)),
            (503, "Mon, 21 Dec 2026 12:00:09 GMT", Some(9)),
            (503, "Mon, 21 Dec 2026 11:00:00 GMT", Some(0)),
            (503, "soon", None),
            (503, "-1", None),
            (500, "7", None),
            (200, "7", None),
        ] {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, after.parse().expect("a value"))]);
            let status = StatusCode::from_u16(status).expect("a status");
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(retry_after(status, &headers, now_ms), expected, "{status} {after}");
            assert_eq!(retry_after(status, &HeaderMap::new(), now_ms), None);
        }
    }

    /// The field by which EMQX limits a connection.
    #[test]
    fn the_earlier_time_limit_counts() {
        let now_ms = 1_800_000_000_500;
        let of = |more: &str| {
            let body = format!(r#"{{"result":"allow",{more}}}"#);
            verdict(StatusCode::OK, body.as_bytes(), &ann(), now_ms)
        };
        for (more, expires_at_ms) in [
            (r#""expire_at":1800000001"#, 1_800_000_001_000),
            (r#""expire_at":1800000009,"expires_in_s":2"#, 1_800_000_002_500),
            (r#""expire_at":1800000001,"expires_in_s":9"#, 1_800_000_001_000),
        ] {
            let Ok(Verdict::Allow(principal)) = of(more) else { panic!("{more}: let in") };
            assert_eq!(principal.expires_at_ms, Some(expires_at_ms), "{more}");
        }
        assert!(matches!(of(r#""expire_at":1800000000"#), Ok(Verdict::Deny(EXPIRED))));
        for wrong in [r#""expire_at":1800000001000"#, r#""expire_at":"1800000001""#, r#""expire_at":-1"#] {
            assert!(of(wrong).is_err(), "{wrong}");
        }
    }

    fn name(verdict: Result<Verdict, String>) -> String {
        match verdict.expect("understood") {
            Verdict::Allow(principal) => principal.name.to_string(),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn verdicts_by_answers() {
        let of = |status: u16, body: &str| {
            verdict(StatusCode::from_u16(status).expect("a status"), body.as_bytes(), &ann(), 1_000)
        };
        assert_eq!(name(of(204, "")), "ann");
        assert_eq!(name(of(200, r#"{"result":"allow"}"#)), "ann");
        assert_eq!(name(of(200, r#"{"result":"allow","username":"bob","more":1}"#)), "bob");
        assert_eq!(name(of(200, r#"{"result":"ignore"}"#)), "Pass");
        let denied = |code: ReasonCode, verdict: Result<Verdict, String>| matches!(verdict, Ok(Verdict::Deny(failure)) if failure.reason == code);
        assert!(denied(ReasonCode::BadUserNameOrPassword, of(200, r#"{"result":"deny","username":"bob"}"#)));
        assert!(denied(ReasonCode::BadUserNameOrPassword, of(401, "whatever")));
        assert!(denied(ReasonCode::NotAuthorized, of(403, "")));
        let Ok(Verdict::Allow(subscribed)) =
            of(200, r#"{"result":"allow","subscriptions":["a/%u",{"filter":"b","qos":0}]}"#)
        else {
            panic!("let in")
        };
        assert_eq!(subscribed.subscriptions.len(), 2);
        let Ok(Verdict::Allow(claiming)) =
            of(200, r#"{"result":"allow","claims":{"org":"acme","n":7,"no":[]}}"#)
        else {
            panic!("let in")
        };
        assert_eq!(*claiming.claims, [("n".into(), "7".into()), ("org".into(), "acme".into())]);
        let Ok(Verdict::Allow(phone)) = of(200, r#"{"result":"allow","device":"phone"}"#) else {
            panic!("let in")
        };
        assert_eq!((subscribed.device.as_deref(), phone.device.as_deref()), (None, Some("phone")));
        let Ok(Verdict::Allow(limited)) =
            of(200, r#"{"result":"allow","expires_in_s":5,"acl":["allow any a"]}"#)
        else {
            panic!("let in")
        };
        assert_eq!((limited.expires_at_ms, limited.rules.0.len()), (Some(6_000), 1));
        for (status, body) in [
            (200, ""),
            (200, "allow"),
            (200, "{}"),
            (200, r#"{"result":true}"#),
            (200, r#"{"result":"Allow"}"#),
            (200, r#"{"result":"allow","expires_in_s":-1}"#),
            (200, r#"{"result":"allow","acl":"allow any #"}"#),
            (200, r#"{"result":"allow","acl":["allow"]}"#),
            (200, r#"{"result":"allow","subscriptions":"a"}"#),
            (200, r#"{"result":"allow","device":"a phone"}"#),
            (200, r#"{"result":"allow","claims":"acme"}"#),
            (200, r#"{"result":"allow","username":""}"#),
            (200, r#"{"result":"allow","username":"a\u0000"}"#),
            (200, r#"["allow"]"#),
            (200, r#"["allow",null,null,null]"#),
            (200, "[]"),
            (201, ""),
            (302, ""),
            (404, ""),
            (500, r#"{"result":"allow"}"#),
        ] {
            assert!(of(status, body).is_err(), "{status} {body}");
        }
        let nameless = Login { username: None, ..ann() };
        assert!(denied(
            ReasonCode::BadUserNameOrPassword,
            verdict(StatusCode::NO_CONTENT, b"", &nameless, 0)
        ));
        assert!(denied(ReasonCode::BadUserNameOrPassword, of(413, "")));
        let certified = Login { certificate: Certificate::named("dev-7").map(Arc::new), ..nameless };
        assert_eq!(name(verdict(StatusCode::NO_CONTENT, b"", &certified, 0)), "dev-7");
    }
}
