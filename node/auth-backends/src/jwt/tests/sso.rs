//! Tokens of API callers.

use auth::Role;
use axum::http::HeaderMap;
use parking_lot::Mutex;

use super::*;
use crate::jwt::oidc::{Identity, Oidc, OidcConfig, Rejection, RoleMapping};
use crate::testing::{Server, json as answer};

const HOUR: Duration = Duration::from_secs(3600);
const PROMPT: RefreshTimes = RefreshTimes { every: HOUR, cooldown: Duration::ZERO, patience: HOUR };

/// What the JWKS endpoint does.
#[derive(Clone)]
enum Jwks {
    Serves(String),
    Fails,
    Hangs,
}

struct Provider {
    issuer: String,
    signer: Signer,
    jwks: Arc<Mutex<Jwks>>,
    jwks_server: Server,
    discovery_server: Server,
}

impl Provider {
    async fn start() -> Self {
        let signer = Signer::p256();
        let jwks = Arc::new(Mutex::new(Jwks::Serves(signer::jwks(&[signer.jwk("k")]))));
        let served = jwks.clone();
        let jwks_server = Server::start(move |_, _, _| {
            let jwks = served.lock().clone();
            async move {
                match jwks {
                    Jwks::Serves(document) => answer(200, document),
                    Jwks::Fails => answer(503, ""),
                    Jwks::Hangs => std::future::pending().await,
                }
            }
        })
        .await;
        let jwks_uri = jwks_server.url("/keys").to_string();
        let discovery_server = Server::start(move |_, headers: HeaderMap, _| {
            let issuer = format!("http://{}/realm", headers["host"].to_str().expect("text"));
            let metadata =
                json!({"issuer": issuer, "jwks_uri": jwks_uri, "token_endpoint": "https://tokens.example/t"});
            std::future::ready(answer(200, metadata))
        })
        .await;
        let issuer = discovery_server.url("/realm").to_string();
        Self { issuer, signer, jwks, jwks_server, discovery_server }
    }

    fn config(&self) -> OidcConfig {
        let roles = ["staff=viewer", "cn=root,dc=example=admin", "ops=operator"];
        OidcConfig {
            issuer: Some(self.issuer.clone()),
            client_id: "dashboard".to_owned(),
            roles: roles.map(|mapping| mapping.parse().expect("a mapping")).into(),
            ..OidcConfig::default()
        }
    }

    /// An operator's claims, with `changes` applied; `null` removes a claim.
    fn claims(&self, changes: &Value) -> Value {
        let mut claims = claims_of("u1");
        let all = claims.as_object_mut().expect("an object");
        for part in [&json!({"iss": self.issuer, "aud": "dashboard", "roles": ["ops"]}), changes] {
            all.extend(part.as_object().expect("an object").clone());
        }
        all.retain(|_, value| !value.is_null());
        claims
    }

    fn token(&self, changes: &Value) -> String {
        self.signer.token_by("k", Algorithm::ES256, &self.claims(changes))
    }
}

fn start(config: &OidcConfig, refresh: RefreshTimes) -> Oidc {
    Oidc::with_refresh(config, refresh, &Handle::current()).expect("valid").expect("configured")
}

async fn verify(oidc: &Oidc, token: &str) -> Result<Identity, Rejection> {
    oidc.verify(token, &JwtConfig::default()).await.expect("a JWT")
}

#[tokio::test]
async fn the_role_claim_selects_the_highest_mapped_role() {
    let provider = Provider::start().await;
    for (claim, claims, role) in [
        ("roles", json!({"roles": "staff"}), Some(Role::Viewer)),
        ("groups", json!({"groups": ["staff", 7, "ops", "other"]}), Some(Role::Operator)),
        ("groups", json!({"groups": ["ops", "cn=root,dc=example"]}), Some(Role::Admin)),
        ("realm_access.roles", json!({"realm_access": {"roles": ["staff"]}}), Some(Role::Viewer)),
        ("access.my.app.roles", json!({"access": {"my.app": {"roles": ["staff"]}}}), Some(Role::Viewer)),
        ("https://example.com/roles", json!({"https://example.com/roles": ["staff"]}), Some(Role::Viewer)),
        ("teams.name", json!({"teams": [{"name": "x"}, {"name": "staff"}]}), Some(Role::Viewer)),
        ("groups", json!({}), None),
        ("roles", json!({"roles": ["admin", "Ops", "ops staff"]}), None),
        ("roles", json!({"roles": {"ops": true}}), None),
        ("access.app.roles", json!({"access": {"other": {"roles": ["ops"]}}}), None),
    ] {
        let oidc = start(&OidcConfig { role_claim: claim.to_owned(), ..provider.config() }, PROMPT);
        match verify(&oidc, &provider.token(&claims)).await {
            Ok(identity) => assert_eq!(Some(identity.role), role, "{claims}"),
            Err(why) => assert!(role.is_none() && matches!(why, Rejection::NoRole { .. }), "{claims}: {why}"),
        }
    }
}

#[tokio::test]
async fn the_tenant_claim_must_name_one_tenant_or_the_cluster() {
    let provider = Provider::start().await;
    let oidc = start(&OidcConfig { tenant_claim: Some("org".to_owned()), ..provider.config() }, PROMPT);
    for (org, tenant) in [(json!("acme"), Some("acme")), (json!(["acme"]), Some("acme")), (json!("*"), None)]
    {
        let identity = verify(&oidc, &provider.token(&json!({"org": org}))).await.expect("valid");
        assert_eq!(identity.tenant.as_ref().map(mqtt::Tenant::name), tenant);
    }
    for org in [json!(null), json!(""), json!("a/b"), json!(7), json!(["acme", "*"])] {
        let refused = verify(&oidc, &provider.token(&json!({"org": org}))).await;
        assert!(matches!(refused, Err(Rejection::NoTenant { .. })), "{org}: {refused:?}");
    }
}

#[tokio::test]
async fn the_first_usable_name_claim_names_the_caller() {
    let provider = Provider::start().await;
    let oidc = start(&provider.config(), PROMPT);
    for (claims, name) in [
        (json!({"preferred_username": "ann", "email": "a@example.com"}), "ann"),
        (json!({"preferred_username": "a\nb", "email": "a@example.com"}), "a@example.com"),
        (json!({"email": "a@example.com", "email_verified": false}), "u1"),
        (
            json!({"preferred_username": "A@example.com", "email": "a@example.com", "email_verified": "false"}),
            "u1",
        ),
        (json!({"preferred_username": "ann", "email": "a@example.com", "email_verified": false}), "ann"),
        (json!({"email": "a".repeat(256)}), "u1"),
    ] {
        let identity = verify(&oidc, &provider.token(&claims)).await.expect("valid");
        assert_eq!((&*identity.name, &*identity.subject), (name, "u1"));
    }
    let issuer = provider.issuer.strip_suffix("/realm").expect("a path");
    assert_eq!(oidc.origins(), [issuer, "https://tokens.example"]);
}

#[tokio::test]
async fn invalid_tokens_are_refused() {
    let provider = Provider::start().await;
    let oidc = start(&provider.config(), PROMPT);
    let (now_s, good) = (env::wall_ms() / 1000, provider.claims(&json!({})));
    let unsigned = format!("{}.{}.", signer::encode(r#"{"alg":"none"}"#), signer::encode(good.to_string()));
    for (token, why) in [
        (provider.token(&json!({"exp": now_s - 31})), "expired"),
        (provider.token(&json!({"exp": null})), "no expiry"),
        (provider.token(&json!({"nbf": now_s + 600})), "not valid yet"),
        (provider.token(&json!({"iat": now_s + 600})), "in the future"),
        (provider.token(&json!({"iat": "today"})), "non-numeric"),
        (provider.token(&json!({"sub": null})), "username"),
        (provider.token(&json!({"iss": format!("{}/", provider.issuer)})), "not issued by"),
        (provider.token(&json!({"aud": ["mqtt"]})), r#"["mqtt"], but the API requires "dashboard""#),
        (provider.token(&json!({"aud": null})), "audience []"),
        (provider.token(&json!({"pad": "x".repeat(32 << 10)})), "too long"),
        (Signer::p256().token_by("k", Algorithm::ES256, &good), "signature"),
        (Signer::Secret(provider.signer.spki()).token_by("k", Algorithm::HS256, &good), "algorithm"),
        (unsigned, "algorithm"),
    ] {
        let refused = verify(&oidc, &token).await.expect_err(why).to_string();
        assert!(refused.contains(why), "{why}: {refused}");
    }
    assert_eq!(oidc.verify("rookery_key", &JwtConfig::default()).await, None);
    // With an audience of its own, the API refuses ID tokens.
    let oidc = start(&OidcConfig { audience: Some("api".to_owned()), ..provider.config() }, PROMPT);
    assert!(matches!(verify(&oidc, &provider.token(&json!({}))).await, Err(Rejection::Audience { .. })));
    verify(&oidc, &provider.token(&json!({"aud": ["account", "api"], "azp": "dashboard"})))
        .await
        .expect("valid");
}

#[tokio::test]
async fn tokens_of_other_clients_are_refused_unless_allowed() {
    let provider = Provider::start().await;
    for (audience, allowed, claims, is_valid) in [
        (None, None, json!({"azp": "dashboard", "iat": env::wall_ms() / 1000 + 10}), true),
        (None, None, json!({"aud": ["dashboard"]}), true),
        (None, None, json!({"aud": ["dashboard", "project"], "azp": "dashboard"}), true),
        (None, None, json!({"aud": ["dashboard", "account"], "azp": "wiki"}), false),
        (None, None, json!({"aud": ["dashboard", "wiki"]}), false),
        (None, None, json!({"azp": "wiki"}), false),
        (None, None, json!({"azp": ["dashboard"]}), false),
        (None, None, json!({"client_id": "wiki"}), false),
        (None, None, json!({"cid": "wiki"}), false),
        (None, None, json!({"appid": "wiki"}), false),
        (None, Some("cli"), json!({"aud": ["dashboard", "cli"], "azp": "cli"}), true),
        (None, Some("cli"), json!({"azp": "wiki"}), false),
        (Some("api"), None, json!({"aud": ["api", "account"], "azp": "ci"}), false),
        (Some("api"), None, json!({"aud": ["api", "account"], "azp": "dashboard"}), true),
        (Some("api"), None, json!({"aud": ["api", "wiki"]}), false),
        (Some("api"), None, json!({"aud": "api"}), true),
        (Some("dashboard"), None, json!({"azp": "ci"}), false),
        (Some("api"), Some("ci"), json!({"aud": "api", "client_id": "ci"}), true),
        (Some("api"), Some("ci"), json!({"aud": "api", "azp": "dashboard"}), true),
        (Some("api"), Some("ci"), json!({"aud": "api", "azp": "wiki"}), false),
        (Some("api"), Some("ci"), json!({"aud": "api"}), false),
    ] {
        let config = OidcConfig {
            audience: audience.map(str::to_owned),
            allowed_clients: allowed.into_iter().map(str::to_owned).collect(),
            ..provider.config()
        };
        let verified = verify(&start(&config, PROMPT), &provider.token(&claims)).await;
        assert_eq!(verified.is_ok(), is_valid, "{audience:?} {allowed:?} {claims}: {verified:?}");
    }
}

#[tokio::test]
async fn a_token_that_declares_another_kind_is_refused() {
    let provider = Provider::start().await;
    let by_id_token = start(&provider.config(), PROMPT);
    let by_access_token =
        start(&OidcConfig { audience: Some("dashboard".to_owned()), ..provider.config() }, PROMPT);
    let logout = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    for (media_type, claims, accepted) in [
        ("JWT", json!({}), [true, true]),
        ("JWT", json!({"typ": "ID"}), [true, false]),
        ("JWT", json!({"token_use": "id"}), [true, false]),
        ("JWT", json!({"typ": "Bearer"}), [false, true]),
        ("at+jwt", json!({}), [false, true]),
        ("application/AT+JWT", json!({}), [false, true]),
        ("at+jwt", json!({"typ": "Refresh"}), [false, false]),
        ("JWT", json!({"typ": "Offline"}), [false, false]),
        ("JWT", json!({"typ": "Logout"}), [false, false]),
        ("JWT", json!({"cnf": {"jkt": "thumbprint"}}), [false, false]),
        ("JWT", logout, [false, false]),
        ("logout+jwt", json!({}), [false, false]),
    ] {
        let header = json!({"alg": "ES256", "kid": "k", "typ": media_type});
        let token = provider.signer.token_with(Algorithm::ES256, &header, &provider.claims(&claims));
        let verified = [verify(&by_id_token, &token).await, verify(&by_access_token, &token).await];
        assert_eq!(verified.map(|it| it.is_ok()), accepted, "{media_type} {claims}");
    }
}

#[tokio::test]
async fn only_a_verified_email_address_selects_a_role_or_tenant() {
    const ANN: &str = "ann@example.com";
    let provider = Provider::start().await;
    // Whether the token is accepted by default, and with `assume_email_verified`.
    for (claim, claims, accepted) in [
        ("email", json!({"email_verified": true}), [true, true]),
        ("email", json!({"email_verified": "true"}), [true, true]),
        ("email", json!({"xms_edov": true}), [true, true]),
        ("email", json!({}), [false, true]),
        ("email", json!({"email_verified": false, "xms_edov": true}), [false, false]),
        ("email", json!({"email_verified": "false"}), [false, false]),
        ("email", json!({"xms_edov": "0"}), [false, false]),
        ("app.example/email", json!({"app.example/email": ANN}), [false, true]),
        ("user.email", json!({"user": {"email": ANN, "email_verified": true}}), [true, true]),
        ("upn", json!({"upn": ANN}), [true, true]),
        ("upn", json!({"upn": ANN, "email_verified": false}), [false, false]),
        ("roles", json!({"email_verified": false}), [true, true]),
    ] {
        let mut claims = claims;
        claims["email"] = ANN.into();
        for (assume_email_verified, is_accepted) in [false, true].into_iter().zip(accepted) {
            let mut config =
                OidcConfig { role_claim: claim.to_owned(), assume_email_verified, ..provider.config() };
            config.roles.push(RoleMapping { value: ANN.to_owned(), role: Role::Admin });
            let refusal = verify(&start(&config, PROMPT), &provider.token(&claims)).await.err();
            let expected = (!is_accepted).then(|| Rejection::UnverifiedEmail(claim.to_owned()));
            assert_eq!(refusal, expected, "{claim} {claims} {assume_email_verified}");
        }
    }
    let oidc = start(&OidcConfig { tenant_claim: Some("email".to_owned()), ..provider.config() }, PROMPT);
    let refused = verify(&oidc, &provider.token(&json!({"email": "*", "email_verified": false}))).await;
    assert_eq!(refused, Err(Rejection::UnverifiedEmail("email".to_owned())));
}

#[tokio::test]
async fn no_token_is_valid_for_both_mqtt_and_the_api() {
    let provider = Provider::start().await;
    let config = OidcConfig { audience: Some("api".to_owned()), ..provider.config() };
    let devices = |audience: &[&str]| JwtConfig {
        jwks_url: Some(provider.jwks_server.url("/keys")),
        audience: audience.iter().map(ToString::to_string).collect(),
        ..JwtConfig::default()
    };
    for (devices, is_valid) in [
        (devices(&["mqtt"]), true),
        (devices(&[]), true),
        (devices(&["mqtt", "api"]), false),
        (devices(&["dashboard"]), false),
        (JwtConfig { issuer: config.issuer.clone(), ..devices(&["api"]) }, false),
        (JwtConfig { issuer: Some("https://other.example".to_owned()), ..devices(&["api"]) }, true),
        (JwtConfig { secret_file: Some("secret".into()), ..JwtConfig::default() }, true),
    ] {
        assert_eq!(Oidc::check(&config, &devices).is_ok(), is_valid, "{devices:?}");
    }
    let (oidc, devices) = (start(&config, PROMPT), devices(&["mqtt"]));
    let jwt = open(&devices);
    for (audience, is_operator) in
        [(json!("api"), true), (json!("mqtt"), false), (json!(["api", "mqtt"]), false)]
    {
        let token = provider.token(&json!({"aud": audience}));
        assert_eq!(oidc.verify(&token, &devices).await.expect("a JWT").is_ok(), is_operator, "{audience}");
        assert_eq!(matches!(shown(&jwt, &token).await, Verdict::Allow(_)), !is_operator, "{audience}");
    }
}

#[tokio::test]
async fn rotated_keys_are_fetched_and_cached_ones_survive_an_outage() {
    let provider = Provider::start().await;
    let (by_old, new) = (provider.token(&json!({})), Signer::ed());
    let by_new = new.token_by("new", Algorithm::EdDSA, &provider.claims(&json!({})));
    let working = std::mem::replace(&mut *provider.jwks.lock(), Jwks::Fails);
    let oidc = start(&provider.config(), PROMPT);
    assert_eq!(verify(&oidc, &by_old).await, Err(Rejection::NoKeys));
    *provider.jwks.lock() = working;
    verify(&oidc, &by_old).await.expect("the provider is back");

    *provider.jwks.lock() = Jwks::Serves(signer::jwks(&[new.jwk("new")]));
    verify(&oidc, &by_new).await.expect("rotated");
    assert_eq!(verify(&oidc, &by_old).await, Err(Rejection::Unverified(UNKNOWN_KEY.what)));

    *provider.jwks.lock() = Jwks::Hangs;
    let requests = provider.jwks_server.requests();
    tokio::select! {
        biased;
        ended = verify(&oidc, &by_old) => panic!("an unknown key waits for the refresh: {ended:?}"),
        cached = async {
            provider.jwks_server.came(requests + 1).await;
            verify(&oidc, &by_new).await
        } => assert!(cached.is_ok(), "{cached:?}"),
    }
}

#[tokio::test]
async fn unknown_keys_cause_one_refresh_per_cooldown() {
    let provider = Provider::start().await;
    let oidc = start(&provider.config(), RefreshTimes { cooldown: HOUR, ..PROMPT });
    for kid in 0..50 {
        let token =
            provider.signer.token_by(&kid.to_string(), Algorithm::ES256, &provider.claims(&json!({})));
        assert!(verify(&oidc, &token).await.is_err());
    }
    assert_eq!((provider.discovery_server.requests(), provider.jwks_server.requests()), (1, 1));
}

#[tokio::test]
async fn metadata_of_another_issuer_is_not_used() {
    let provider = Provider::start().await;
    let issuer = format!("{}/", provider.issuer);
    let oidc = start(&OidcConfig { issuer: Some(issuer.clone()), ..provider.config() }, PROMPT);
    assert_eq!(verify(&oidc, &provider.token(&json!({"iss": issuer}))).await, Err(Rejection::NoKeys));
    assert_eq!(provider.jwks_server.requests(), 0);
}

#[tokio::test]
async fn incomplete_and_unsafe_configurations_are_refused() {
    let good = Provider::start().await.config();
    let issuer = |issuer: &str| OidcConfig { issuer: Some(issuer.to_owned()), ..good.clone() };
    for (config, key) in [
        (OidcConfig { issuer: None, ..good.clone() }, "issuer"),
        (issuer("http://id.example"), "issuer"),
        (issuer("id.example"), "issuer"),
        (issuer("https://id.example/.well-known/openid-configuration"), "issuer"),
        (OidcConfig { client_id: String::new(), ..good.clone() }, "client_id"),
        (OidcConfig { client_secret: Some(auth::Password::new(b"a\nb")), ..good.clone() }, "client_secret"),
        (
            OidcConfig { client_secret_file: Some("/nonexistent".into()), ..good.clone() },
            "client_secret_file",
        ),
        (OidcConfig { client_secret: Some(auth::Password::new(b"a")), ..OidcConfig::default() }, "issuer"),
        (OidcConfig { roles: Vec::new(), ..good.clone() }, "roles"),
    ] {
        assert_eq!(Oidc::check(&config, &JwtConfig::default()).expect_err(key).key, key);
    }
    for mapping in ["admin", "=admin", "ops=root", "ops=publisher"] {
        assert!(mapping.parse::<RoleMapping>().is_err(), "{mapping}");
    }
}
