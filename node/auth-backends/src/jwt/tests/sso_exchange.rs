//! Token requests of a confidential client.

use std::net::{IpAddr, Ipv4Addr};

use auth::Password;
use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::*;
use crate::jwt::oidc::{ClientAuthMethod, ExchangeError, Grant, Oidc, OidcConfig};
use crate::testing::{Server, json as answer};

const FROM: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const VERIFIER: &str = "0123456789012345678901234567890123456789-._~";

struct Provider {
    tokens: Server,
    discovery: Server,
}

impl Provider {
    /// Its access token is the request's `Authorization` header and body. The refresh token `STATUS-ERROR` fails so.
    async fn start(auth_methods: Value) -> Self {
        let tokens = Server::start(|_, headers: HeaderMap, body: Bytes| {
            let body = String::from_utf8_lossy(&body);
            let authorization = headers.get("authorization").map_or("", |it| it.to_str().expect("text"));
            let echo = format!("{authorization}|{body}");
            let failure = body.split_once("&refresh_token=").and_then(|(_, token)| token.split_once('-'));
            std::future::ready(match failure {
                Some((status, error)) => answer(
                    status.parse().expect("a status"),
                    json!({"error": error, "error_description": echo}),
                ),
                None => {
                    answer(200, json!({"access_token": echo, "token_type": "Bearer", "expires_in": "60"}))
                }
            })
        })
        .await;
        let token_endpoint = tokens.url("/token").to_string();
        let discovery = Server::start(move |_, headers: HeaderMap, _| {
            let issuer = format!("http://{}/realm", headers["host"].to_str().expect("text"));
            // Serves as both the metadata and the JWKS.
            let metadata = json!({
                "issuer": issuer, "jwks_uri": issuer, "keys": [], "token_endpoint": token_endpoint,
                "token_endpoint_auth_methods_supported": auth_methods,
            });
            std::future::ready(answer(200, metadata))
        })
        .await;
        Self { tokens, discovery }
    }

    fn config(&self) -> OidcConfig {
        OidcConfig {
            issuer: Some(self.discovery.url("/realm").to_string()),
            client_id: "app:1".to_owned(),
            client_secret: Some(Password::new(b"s+c~t")),
            roles: vec!["ops=admin".parse().expect("a mapping")],
            ..OidcConfig::default()
        }
    }
}

fn start(config: &OidcConfig) -> Oidc {
    Oidc::open(config, &Handle::current()).expect("valid").expect("configured")
}

async fn echo(oidc: &Oidc, grant: Grant<'_>) -> Result<String, ExchangeError> {
    oidc.exchange(grant, FROM).await.map(|tokens| tokens.access_token)
}

#[tokio::test]
async fn the_secret_is_sent_as_the_metadata_or_the_configuration_says() {
    let form = "grant_type=refresh_token&refresh_token=r";
    let basic = Ok(format!("Basic {}|{form}", STANDARD.encode("app%3A1:s%2Bc~t")));
    let post = Ok(format!("|{form}&client_id=app%3A1&client_secret=s%2Bc~t"));
    let both = json!(["client_secret_post", "client_secret_basic"]);
    for (supported, client_auth_method, expected) in [
        (json!(null), ClientAuthMethod::Auto, &basic),
        (both.clone(), ClientAuthMethod::Auto, &basic),
        (both, ClientAuthMethod::Post, &post),
        (json!(["client_secret_post"]), ClientAuthMethod::Auto, &post),
        (json!(["private_key_jwt"]), ClientAuthMethod::Auto, &Err(ExchangeError::Unavailable)),
    ] {
        let provider = Provider::start(supported.clone()).await;
        let oidc = start(&OidcConfig { client_auth_method, ..provider.config() });
        assert_eq!(&echo(&oidc, Grant::RefreshToken("r")).await, expected, "{supported}");
    }
}

#[tokio::test]
async fn a_code_needs_a_verifier_and_cannot_add_parameters() {
    let provider = Provider::start(json!(null)).await;
    let authorization_params = ["resource=api", "prompt=login"].map(|it| it.parse().expect("valid")).into();
    let oidc = start(&OidcConfig { authorization_params, ..provider.config() });
    let grant =
        |code_verifier| Grant::AuthorizationCode { code: "c&scope=x", code_verifier, redirect_uri: "/" };
    assert!(matches!(echo(&oidc, grant("")).await, Err(ExchangeError::Malformed(_))));
    assert_eq!(provider.tokens.requests(), 0);
    let tokens = oidc.exchange(grant(VERIFIER), FROM).await.expect("issued");
    let form = format!(
        "grant_type=authorization_code&code=c%26scope%3Dx&code_verifier={VERIFIER}&redirect_uri=%2F&resource=api"
    );
    assert_eq!(tokens.access_token.split_once('|').expect("an echo").1, form);
    assert_eq!(tokens.expires_in_s, Some(60));
}

#[tokio::test]
async fn a_replaced_secret_file_applies_to_the_next_request() {
    let provider = Provider::start(json!(["client_secret_post"])).await;
    let (_dir, path) = file("old\n");
    let both = OidcConfig { client_secret_file: Some(path.clone()), ..provider.config() };
    assert_eq!(Oidc::check(&both, &JwtConfig::default()).expect_err("ambiguous").key, "client_secret");
    let oidc = start(&OidcConfig { client_secret: None, ..both });
    std::fs::write(path, "new\n").expect("written");
    let sent = echo(&oidc, Grant::RefreshToken("r")).await.expect("issued");
    assert!(sent.ends_with("&client_secret=new"), "{sent}");
}

#[tokio::test]
async fn failures_are_delayed_and_relay_only_standard_error_codes() {
    let provider = Provider::start(json!(null)).await;
    let oidc = start(&provider.config());
    for (token, expected) in [
        ("400-invalid_grant", ExchangeError::GrantRefused("invalid_grant")),
        ("403-anything", ExchangeError::GrantRefused("no standard error code")),
        ("400-invalid_client", ExchangeError::ClientRefused),
        ("307-moved", ExchangeError::Unavailable),
    ] {
        let began = env::now();
        assert_eq!(echo(&oidc, Grant::RefreshToken(token)).await, Err(expected));
        assert!(env::now().saturating_duration_since(began) >= Duration::from_secs(1), "{token}");
    }
}
