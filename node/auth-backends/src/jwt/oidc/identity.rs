//! Derives an API caller from the claims of a verified token. Pure: the time is an argument.

use auth::{Login, Role};
use mqtt::Tenant;
use serde_json::{Map, Value};

use super::super::claims::{AUDIENCE, Expected, time_ms};
use super::{OidcConfig, Rejection};
use crate::JwtConfig;

/// Longest name that is shown and logged, in bytes: the limit for `sub` [OpenID Connect Core 2].
const NAME_MAX_BYTES: usize = 255;
/// Most characters of a claim that an error quotes.
const QUOTE_MAX_CHARS: usize = 200;
/// The claims that name the client to which a token was issued: those of OpenID Connect Core 2 and RFC 9068, Okta's,
/// and Entra ID's in version 1 tokens. The first one present counts.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

/// A user or service that the provider has authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// For display. Users can often change it, so the audit log also has `subject`.
    pub name: String,
    /// The `sub` claim.
    pub subject: String,
    pub role: Role,
    /// `None`: the role applies to the whole cluster.
    pub tenant: Option<Tenant>,
    /// The `iat` claim as a Unix time; 0 without one, so that the token predates every removal of a tenant.
    pub issued_at_ms: u64,
    /// Unix time, including the leeway.
    pub expires_at_ms: u64,
}

impl Identity {
    /// `devices` is the `auth.jwt` in force.
    ///
    /// # Errors
    /// The token is not valid for the API now, or maps to no role.
    pub(super) fn of(
        claims: &Map<String, Value>,
        config: &OidcConfig,
        devices: &JwtConfig,
        now_ms: u64,
    ) -> Result<Self, Rejection> {
        let expected = Expected {
            issuer: config.issuer.clone(),
            audience: vec![config.required_audience().to_owned()],
            expiry_required: true,
            leeway_ms: u64::from(config.leeway_s) * 1000,
            username_claim: "sub".to_owned(),
            ..Expected::default()
        };
        let audiences = strings_at(claims, "aud");
        let principal = expected.judge(claims, &Login::default(), now_ms, "oidc").map_err(|failure| {
            if failure == AUDIENCE {
                Rejection::Audience { found: quote(&audiences), required: config.required_audience().into() }
            } else {
                Rejection::Claims(failure.what)
            }
        })?;
        let issued_at_ms = time_ms(claims, "iat").map_err(|failure| Rejection::Claims(failure.what))?;
        if issued_at_ms.is_some_and(|at_ms| at_ms > now_ms.saturating_add(expected.leeway_ms)) {
            return Err(Rejection::Claims(
                "token was issued in the future; check the clocks, or api.oidc.leeway_s",
            ));
        }
        if admits_to_mqtt(devices, config, &audiences) {
            return Err(Rejection::DeviceToken);
        }
        check_client(claims, config, &audiences)?;
        let is_name =
            |name: &&str| (1..=NAME_MAX_BYTES).contains(&name.len()) && !name.contains(char::is_control);
        let subject = Some(&*principal.name).filter(is_name);
        let subject = subject.ok_or(Rejection::Claims("token has an invalid sub claim"))?;
        // A name grants nothing and is logged with the subject, so it needs no proof of verification.
        let name_claims =
            config.name_claims.iter().filter(|claim| !has_unverified_email(claims, claim, true));
        let mut names = name_claims.flat_map(|claim| strings_at(claims, claim));
        let name = names.find(is_name).unwrap_or(subject).to_owned();

        for claim in [&config.role_claim].into_iter().chain(&config.tenant_claim) {
            if has_unverified_email(claims, claim, config.assume_email_verified) {
                return Err(Rejection::UnverifiedEmail(claim.clone()));
            }
        }
        let values = strings_at(claims, &config.role_claim);
        let matching = config.roles.iter().filter(|mapping| values.contains(&mapping.value.as_str()));
        let highest = matching.map(|mapping| mapping.role).reduce(|a, b| if a.includes(b) { a } else { b });
        let Some(role) = highest else {
            return Err(Rejection::NoRole { name, claim: config.role_claim.clone(), found: quote(&values) });
        };
        let tenant = config.tenant_claim.as_ref().map_or(Ok(None), |claim| tenant(claims, claim, &name))?;
        let expires_at_ms = principal.expires_at_ms.unwrap_or_default();
        let issued_at_ms = issued_at_ms.unwrap_or_default();
        Ok(Self { name, subject: subject.to_owned(), role, tenant, issued_at_ms, expires_at_ms })
    }
}

/// An audience does not prove who requested a token: Keycloak lists every client in which the user has a role
/// [OpenID Connect Core 3.1.3.7, steps 3 to 5].
fn check_client(
    claims: &Map<String, Value>,
    config: &OidcConfig,
    audiences: &[&str],
) -> Result<(), Rejection> {
    let clients: Vec<&str> = match CLIENT_CLAIMS.into_iter().find_map(|claim| claims.get(claim)) {
        Some(Value::String(client)) => vec![client.as_str()],
        // Any of its other audiences may have requested it.
        None if config.audience.is_none() || config.allowed_clients.is_empty() => {
            audiences.iter().copied().filter(|audience| *audience != config.required_audience()).collect()
        }
        _ => return Err(Rejection::Claims("token has no valid azp or client_id claim")),
    };
    let is_allowed =
        |client: &str| client == config.client_id || config.allowed_clients.iter().any(|it| it == client);
    let others: Vec<_> = clients.into_iter().filter(|client| !is_allowed(client)).collect();
    if others.is_empty() { Ok(()) } else { Err(Rejection::OtherClient(quote(&others))) }
}

/// Whether `claim` holds an email address that the user may have chosen freely [OpenID Connect Core 5.1, 5.7].
/// `assume_verified` applies if the token does not say.
fn has_unverified_email(claims: &Map<String, Value>, claim: &str, assume_verified: bool) -> bool {
    let values = strings_at(claims, claim);
    // Entra ID sends `xms_edov` instead of the standard claim.
    let flag = claims.get("email_verified").or_else(|| claims.get("xms_edov"));
    // Also a nested or namespaced one, such as `https://example.com/email`.
    if claim.rsplit(['.', '/', ':']).next() == Some("email") {
        let own_flag = values_at(claims, &format!("{claim}_verified")).first().copied();
        return !values.is_empty() && !own_flag.or(flag).map_or(assume_verified, is_true);
    }
    // Providers copy the address into other claims, such as `preferred_username`.
    let email = claims.get("email").and_then(Value::as_str);
    let is_copy = email.is_some_and(|email| values.iter().any(|value| value.eq_ignore_ascii_case(email)));
    is_copy && flag.is_some_and(|flag| !is_true(flag))
}

/// Some providers send a boolean as a string.
fn is_true(flag: &Value) -> bool {
    *flag == true || flag.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true") || text == "1")
}

/// Access to the whole cluster must be explicit, or a user whose claim was forgotten would get it.
fn tenant(claims: &Map<String, Value>, claim: &str, name: &str) -> Result<Option<Tenant>, Rejection> {
    let values = strings_at(claims, claim);
    let tenant = match values[..] {
        ["*"] => return Ok(None),
        [tenant] => tenant.parse().ok(),
        _ => None,
    };
    let missing = || Rejection::NoTenant { name: name.into(), claim: claim.into(), found: quote(&values) };
    tenant.map(Some).ok_or_else(missing)
}

/// Whether `auth.jwt` could accept a token from the provider that has these audiences.
pub(super) fn admits_to_mqtt(devices: &JwtConfig, config: &OidcConfig, audiences: &[&str]) -> bool {
    // The API accepts no HMAC, and a secret verifies nothing else.
    let has_public_keys = devices.is_set() && devices.secret.is_none() && devices.secret_file.is_none();
    let is_for_devices = |audience: &String| audiences.contains(&audience.as_str());
    has_public_keys
        && (devices.issuer.is_none() || devices.issuer == config.issuer)
        && devices.audience.iter().any(is_for_devices)
}

fn strings_at<'a>(claims: &'a Map<String, Value>, path: &str) -> Vec<&'a str> {
    values_at(claims, path).into_iter().filter_map(Value::as_str).collect()
}

/// The values at a dotted path, with arrays flattened. A claim's own name may contain dots, as
/// `https://example.com/roles` does, so the longest name that matches is taken at each level.
fn values_at<'a>(claims: &'a Map<String, Value>, path: &str) -> Vec<&'a Value> {
    if let Some(value) = claims.get(path) {
        return items(value).iter().collect();
    }
    let mut splits = path.rmatch_indices('.').map(|(at, _)| (&path[..at], &path[at + 1..]));
    let Some((parent, rest)) = splits.find_map(|(name, rest)| Some((claims.get(name)?, rest))) else {
        return Vec::new();
    };
    items(parent).iter().filter_map(Value::as_object).flat_map(|object| values_at(object, rest)).collect()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Escaped and truncated, for an error or the log.
fn quote(values: &[&str]) -> String {
    let text = format!("{values:?}");
    match text.char_indices().nth(QUOTE_MAX_CHARS) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}
