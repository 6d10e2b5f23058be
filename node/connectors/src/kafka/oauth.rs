//! The OAuth 2.0 client credentials grant (RFC 6749, section 4.4). librdkafka's own would bypass the address guard.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, header};
use serde_json::Value;
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

use crate::http::{Client, Draft, Failure, Service};
use crate::servers::Login;
use crate::{BadTarget, Context, Options, Target};

const RESPONSE_MAX_BYTES: usize = 64 << 10;
/// Assumed if the response has no `expires_in`.
const DEFAULT_LIFETIME_S: u64 = 300;
const MAX_LIFETIME_S: u64 = 3600;

#[derive(Clone)]
pub struct TokenEndpoint {
    service: Arc<Service>,
    path: String,
    scope: Option<String>,
}

impl TokenEndpoint {
    /// # Errors
    /// Names the option that cannot be used.
    pub fn take(options: &mut Options) -> Result<Option<Self>, BadTarget> {
        let Some(url) = options.text("token_url") else {
            let stray = ["token_ca", "scope"].into_iter().find(|name| options.has(name));
            return stray.map_or(Ok(None), |name| Err(BadTarget::option(name, "requires token_url")));
        };
        let bad = |error: BadTarget| BadTarget::option("token_url", error.what);
        let has_placeholder = url.contains("${");
        let ca = options.text("token_ca").map(|ca| ("ca".to_owned(), ca));
        let mut http = Options::of(&Target { url, options: ca.into_iter().collect() }).map_err(bad)?;
        let is_encrypted = http.shape.scheme() == "https";
        if !(is_encrypted || http.shape.scheme() == "http")
            || has_placeholder
            || !http.shape.username().is_empty()
        {
            return Err(BadTarget::option("token_url", "expected a URL such as https://host.example/token"));
        }
        let (service, _) = Service::take(&mut http, is_encrypted, 443, Some(&[])).map_err(bad)?;
        if http.has("ca") {
            return Err(BadTarget::option("token_ca", "requires an https token_url"));
        }
        let path = http.shape[url::Position::BeforePath..url::Position::AfterQuery].to_owned();
        Ok(Some(Self { service: Arc::new(service), path, scope: options.text("scope") }))
    }

    /// Returns an access token, and when to request the next one.
    ///
    /// # Errors
    /// The endpoint cannot be reached, or issues no token.
    pub async fn request(
        &self,
        login: &Login,
        context: &Arc<Context>,
    ) -> Result<(Zeroizing<String>, Duration), String> {
        let mut client = Client::new(&self.service, context, [], RESPONSE_MAX_BYTES);
        let answer = match client.send(|_| Ok(self.draft(login))).await {
            Ok(answer) => answer,
            Err(Failure::Row(why) | Failure::Unavailable(why) | Failure::Request(why)) => {
                return Err(format!("token_url: {why}"));
            }
        };
        if !answer.status.is_success() {
            return Err(format!("token_url: {}: {}", self.service, answer.told));
        }
        let response: Value = serde_json::from_slice(&Zeroizing::new(answer.body)).unwrap_or_default();
        let token = response["access_token"].as_str();
        let token = token.ok_or_else(|| format!("token_url: {} sent no access_token", self.service))?;
        // Some providers send the number as a string.
        let expires_in = &response["expires_in"];
        let lifetime = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
        let lifetime = Duration::from_secs(lifetime.unwrap_or(DEFAULT_LIFETIME_S).min(MAX_LIFETIME_S));
        Ok((Zeroizing::new(token.to_owned()), lifetime * 3 / 4))
    }

    fn draft(&self, (id, secret): &Login) -> Draft {
        let encode = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
        let basic = STANDARD.encode(format!("{}:{}", encode(id), encode(secret)));
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials");
        form.extend_pairs(self.scope.iter().map(|scope| ("scope", scope)));
        let headers = vec![
            (header::AUTHORIZATION, format!("Basic {basic}")),
            (header::CONTENT_TYPE, "application/x-www-form-urlencoded".to_owned()),
            (header::ACCEPT, "application/json".to_owned()),
        ];
        Draft { method: Method::POST, path: self.path.clone(), headers, body: form.finish().into() }
    }
}
