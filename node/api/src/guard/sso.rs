//! Admits callers that present a token of the OpenID provider (`api.oidc`).

use std::net::IpAddr;
use std::sync::Arc;

use auth_backends::jwt::oidc::{Identity, Rejection};
use axum::http::request::Parts;

use super::Guard;
use crate::ErrorKind;
use crate::caller::{Admission, bearer};
use crate::error::ApiError;
use crate::fence;

impl Guard {
    /// `None` if single sign-on is not configured, or the request has no JWT.
    ///
    /// # Errors
    /// The token is refused.
    pub(super) async fn verify_token(
        &self,
        request: &Parts,
        from: IpAddr,
    ) -> Result<Option<Admission>, ApiError> {
        let (Some(oidc), Some(token)) = (&self.access.oidc, bearer(&request.headers)) else {
            return Ok(None);
        };
        let config = self.node.config();
        let rejection = match oidc.verify(token, &config.auth_jwt).await {
            None => return Ok(None),
            Some(Ok(identity)) => match self.tenant_rejection(&identity).await? {
                None => return Ok(Some(Admission::Identity(Arc::new(identity)))),
                Some(rejection) => rejection,
            },
            Some(Err(rejection)) => rejection,
        };
        let message = rejection.to_string();
        self.refusals.note_request(self.node.events(), from, None, request.uri.path(), &message);
        let kind = match rejection {
            Rejection::Unverified(_) | Rejection::Issuer(_) => {
                tokio::time::sleep(self.failed(from)).await;
                ErrorKind::Unauthenticated
            }
            // The provider has signed these, so they are not throttled as guesses.
            Rejection::Claims(_)
            | Rejection::Audience { .. }
            | Rejection::Kind { .. }
            | Rejection::OtherClient(_)
            | Rejection::RemovedTenant(_)
            | Rejection::DeviceToken => ErrorKind::Unauthenticated,
            Rejection::NoRole { .. }
            | Rejection::NoTenant { .. }
            | Rejection::UnknownTenant { .. }
            | Rejection::UnverifiedEmail(_) => ErrorKind::Unauthorized,
            Rejection::NoKeys | Rejection::Busy => ErrorKind::Unavailable,
        };
        Err(ApiError::new(kind, message))
    }

    /// Why the token's tenant does not admit it. `None`: it does, or the token is for the whole cluster.
    ///
    /// # Errors
    /// This node may have missed the tenant's removal.
    async fn tenant_rejection(&self, identity: &Identity) -> Result<Option<Rejection>, ApiError> {
        let Some(tenant) = &identity.tenant else { return Ok(None) };
        let unknown = || Rejection::UnknownTenant { name: identity.name.clone(), tenant: tenant.clone() };
        let Some(member) = self.node.member() else { return Ok(Some(unknown())) };
        if !fence::wait_for_lease(&self.node).await {
            let what = "this node has no lease from a quorum, so it cannot verify the token's tenant; use another node";
            return Err(ApiError::new(ErrorKind::Unavailable, what));
        }
        let state = member.broker.state();
        let settings = state.settings();
        if settings.tenant(tenant.name()).is_none() {
            return Ok(Some(unknown()));
        }
        let is_current = settings.has_tenant_since(tenant.name(), identity.issued_at_ms);
        Ok((!is_current).then(|| Rejection::RemovedTenant(tenant.clone())))
    }
}

#[cfg(test)]
mod tests {
    use auth_backends::jwt::oidc::{Oidc, OidcConfig};
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use axum::http::Request;
    use axum::routing::any;
    use axum::{Json, Router};
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use serde_json::json;
    use tokio::net::TcpListener;
    use tokio::runtime::Handle;
    use util::env;

    use super::*;
    use crate::guard::is_still_admitted;
    use crate::testing::{Here, REMOTE, SOCKET, call};
    use crate::{Access, Via};

    struct Provider {
        issuer: String,
        key: Ed25519KeyPair,
    }

    impl Provider {
        /// One that is not `up` answers 404 to everything.
        async fn start(up: bool) -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let issuer = format!("http://{}", listener.local_addr().expect("bound"));
            let key = Ed25519KeyPair::generate().expect("a key");
            // Serves as the metadata, the JWKS and the token response.
            let document = Json(json!({
                "issuer": issuer,
                "jwks_uri": format!("{issuer}/keys"),
                "authorization_endpoint": format!("{issuer}/authorize"),
                "token_endpoint": format!("{issuer}/token"),
                "access_token": "issued",
                "token_type": "Bearer",
                "keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.public_key())}],
            }));
            let serve = any(move || std::future::ready(document.clone()));
            let router = if up { Router::new().fallback(serve) } else { Router::new() };
            tokio::spawn(axum::serve(listener, router).into_future());
            Self { issuer, key }
        }

        fn config(&self) -> OidcConfig {
            OidcConfig {
                issuer: Some(self.issuer.clone()),
                client_id: "dashboard".to_owned(),
                roles: ["staff=viewer", "root=admin"].map(|role| role.parse().expect("a mapping")).into(),
                ..OidcConfig::default()
            }
        }

        fn access(&self) -> Access {
            let oidc = Oidc::open(&self.config(), &Handle::current()).expect("valid");
            Access { oidc: oidc.map(Arc::new), ..Access::default() }
        }

        /// An `Authorization` header.
        fn bearer(&self, audience: &str, role: &str) -> String {
            let now_s = env::wall_ms() / 1000;
            let claims = json!({
                "iss": self.issuer, "aud": audience, "iat": now_s, "exp": now_s + 3600,
                "sub": "u1", "email": "ann@example.com", "roles": [role], "org": "acme",
            });
            let message =
                [json!({"alg": "EdDSA"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
            format!("Bearer {message}.{}", BASE64.encode(self.key.sign(message.as_bytes())))
        }
    }

    #[tokio::test]
    async fn a_token_is_limited_to_its_role_and_names_its_user() {
        let (here, provider) = (Here::new().await, Provider::start(true).await);
        let access = provider.access();
        let reload = || call("POST", "/api/v1/config/reload").of(&access);
        assert_eq!(reload().status(&here).await, 401, "loopback access is closed");
        assert_eq!(reload().from(SOCKET).status(&here).await, 200);
        for (audience, role, status) in [
            ("dashboard", "root", 200),
            ("dashboard", "staff", 403),
            ("dashboard", "guest", 403),
            ("mqtt", "root", 401),
        ] {
            let request = reload().from(REMOTE).header("authorization", provider.bearer(audience, role));
            assert_eq!(request.status(&here).await, status, "{audience} {role}");
        }

        let me = || call("GET", "/api/v1/me").of(&access);
        let (_, stranger) = me().send(&here).await;
        assert_eq!((&stranger["role"], &stranger["sso"]["client_id"]), (&json!(null), &json!("dashboard")));
        let bearer = provider.bearer("dashboard", "staff");
        let (_, ann) = me().header("authorization", &bearer).send(&here).await;
        assert_eq!(
            json!([ann["user"], ann["role"], ann["open"]]),
            json!(["ann@example.com", "viewer", false])
        );

        let request = Request::get("/").header("authorization", bearer);
        let request = request.extension(Via::Tcp(REMOTE.parse().expect("an address"))).body(());
        let guard = Guard::new(access.clone(), here.node.clone());
        let mut caller = guard.admit(&request.expect("a request").into_parts().0).await.expect("admitted");
        assert_eq!(caller.name.to_string(), "user ann@example.com (sub u1) from 192.0.2.1:5000");
        assert!(is_still_admitted(&here.node, &caller));
        let Admission::Identity(identity) = &mut caller.admission else { panic!("{caller:?}") };
        Arc::make_mut(identity).expires_at_ms = env::wall_ms();
        assert!(!is_still_admitted(&here.node, &caller), "an event stream ends with its token");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_tenant_claim_confines_an_administrator() {
        let (here, provider) = (Here::serving().await, Provider::start(true).await);
        let config = OidcConfig { tenant_claim: Some("org".to_owned()), ..provider.config() };
        let oidc = Oidc::open(&config, &Handle::current()).expect("valid");
        let access = Access { oidc: oidc.map(Arc::new), ..Access::default() };
        let bearer = provider.bearer("dashboard", "root");
        let get = |path: &str| call("GET", path).of(&access).header("authorization", &bearer);
        assert_eq!(get("/api/v1/users").status(&here).await, 403, "the tenant does not exist yet");
        assert_eq!(call("PUT", "/api/v1/tenants/acme").json(&json!({})).status(&here).await, 200);
        assert_eq!(get("/api/v1/me").send(&here).await.1["tenant"], "acme");
        for (path, status) in
            [("/api/v1/users", 200), ("/api/v1/users?tenant=other", 403), ("/api/v1/backup", 403)]
        {
            assert_eq!(get(path).status(&here).await, status, "{path}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_token_of_a_removed_tenant_does_not_enter_its_namesake() {
        let (here, provider) = (Here::serving().await, Provider::start(true).await);
        let config = OidcConfig { tenant_claim: Some("org".to_owned()), ..provider.config() };
        let oidc = Oidc::open(&config, &Handle::current()).expect("valid");
        let access = Access { oidc: oidc.map(Arc::new), ..Access::default() };
        let list = |bearer: &str| call("GET", "/api/v1/users").of(&access).header("authorization", bearer);
        let add = || call("PUT", "/api/v1/tenants/acme").json(&json!({}));
        assert_eq!(add().status(&here).await, 200);
        let old = provider.bearer("dashboard", "root");
        let request = Request::get("/").header("authorization", &old);
        let request = request.extension(Via::Tcp(REMOTE.parse().expect("an address"))).body(());
        let guard = Guard::new(access.clone(), here.node.clone());
        let caller = guard.admit(&request.expect("a request").into_parts().0).await.expect("admitted");
        assert!(is_still_admitted(&here.node, &caller));

        assert_eq!(call("DELETE", "/api/v1/tenants/acme").status(&here).await, 200);
        assert_eq!(add().status(&here).await, 200);
        assert_eq!(list(&provider.bearer("dashboard", "root")).status(&here).await, 200);
        assert_eq!(list(&old).status(&here).await, 401);
        assert!(!is_still_admitted(&here.node, &caller), "a request in progress ends too");
    }

    #[tokio::test]
    async fn anybody_can_redeem_a_grant_but_never_sees_the_client_secret() {
        let (here, provider) = (Here::new().await, Provider::start(true).await);
        let config = OidcConfig { client_secret: Some(auth::Password::new(b"hunter2")), ..provider.config() };
        let oidc = Oidc::open(&config, &Handle::current()).expect("valid");
        let access = Access { oidc: oidc.map(Arc::new), ..Access::default() };
        let redeem = |grant| call("POST", "/api/v1/sso/token").from(REMOTE).json(grant);
        let refresh = json!({"grant_type": "refresh_token", "refresh_token": "r"});
        let tokens = json!({"access_token": "issued", "token_type": "Bearer"});
        assert_eq!(redeem(&refresh).of(&access).send(&here).await, (200, tokens));
        assert_eq!(redeem(&refresh).of(&provider.access()).status(&here).await, 404, "a public client");
        let invalid = [
            json!({"grant_type": "client_credentials"}),
            json!({"grant_type": "refresh_token", "refresh_token": "r", "scope": "admin"}),
            json!({"grant_type": "authorization_code", "code": "c", "redirect_uri": "https://a.example/"}),
        ];
        for grant in &invalid {
            assert_eq!(redeem(grant).of(&access).status(&here).await, 400, "{grant}");
        }
        let (_, me) = call("GET", "/api/v1/me").of(&access).send(&here).await;
        assert_eq!(me["sso"]["confidential"], true);
        assert_eq!(me["sso"]["metadata"]["authorization_endpoint"], format!("{}/authorize", provider.issuer));
        assert!(!me.to_string().contains("hunter2"), "{me}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn api_keys_work_while_the_provider_is_down() {
        let (here, provider) = (Here::serving().await, Provider::start(false).await);
        let access = provider.access();
        let key = json!({ "name": "ci", "role": "viewer" });
        let (_, made) = call("POST", "/api/v1/apikeys").json(&key).from(SOCKET).send(&here).await;
        let key = format!("Bearer {}", made["secret"].as_str().expect("a secret"));
        for (bearer, status) in [(provider.bearer("dashboard", "root"), 503), (key, 200)] {
            let request = call("GET", "/api/v1/cluster").of(&access).header("authorization", bearer);
            assert_eq!(request.status(&here).await, status);
        }
    }
}
