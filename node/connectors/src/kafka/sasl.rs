//! SASL mechanisms and their credentials.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use util::env;
use zeroize::Zeroizing;

use super::oauth::TokenEndpoint;
use crate::context::{has_secret, without_secrets};
use crate::servers::{Login, Servers};
use crate::{BadTarget, Context, Options};

pub const KNOWN: [&str; 6] = ["sasl", "token", "token_url", "token_ca", "scope", "extension.NAME"];
const EXTENSION: &str = "extension.";
/// How often secrets are read again, so that reauthentication uses the current ones.
const REREAD: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub enum Sasl {
    /// With the user and password of the URL.
    Password {
        mechanism: &'static str,
    },
    OAuthBearer {
        token: Token,
        extensions: BTreeMap<String, String>,
    },
}

#[derive(Clone)]
pub enum Token {
    /// A reference to a secret.
    Secret(String),
    /// The user and password of the URL are the client id and the client secret.
    ClientCredentials(TokenEndpoint),
}

pub enum Credentials {
    Password(Login),
    Token { token: Zeroizing<String>, extensions: BTreeMap<String, String> },
}

impl Sasl {
    /// # Errors
    /// Names the option that cannot be used.
    pub fn take(options: &mut Options, servers: &Servers) -> Result<Option<Self>, BadTarget> {
        let name = options.text("sasl").map(|name| name.to_ascii_lowercase());
        let mechanism = match name.as_deref() {
            None | Some("plain") => "PLAIN",
            Some("scram-sha-256") => "SCRAM-SHA-256",
            Some("scram-sha-512") => "SCRAM-SHA-512",
            Some("oauthbearer") => return Self::take_oauth(options, servers).map(Some),
            Some(_) => {
                let what = "expected plain, scram-sha-256, scram-sha-512 or oauthbearer";
                return Err(BadTarget::option("sasl", what));
            }
        };
        let extension = options.beginning_with(EXTENSION).into_keys().next();
        if let Some(option) = KNOWN.into_iter().find(|name| options.has(name)).or(extension.as_deref()) {
            return Err(BadTarget::option(option, "requires sasl=oauthbearer"));
        }
        if name.is_some() && !servers.has_login() {
            let what = "requires a user: write USER:${secret.NAME}@ before the server";
            return Err(BadTarget::option("sasl", what));
        }
        Ok(servers.has_login().then_some(Self::Password { mechanism }))
    }

    fn take_oauth(options: &mut Options, servers: &Servers) -> Result<Self, BadTarget> {
        let token = match (options.text("token"), TokenEndpoint::take(options)?, servers.has_login()) {
            (Some(token), None, false) if has_secret(&token) => {
                without_secrets(&token).map_err(|why| BadTarget::option("token", why))?;
                Token::Secret(token)
            }
            (Some(_), None, false) => {
                let what =
                    "cannot be stored in a flow: use ${secret.NAME}, and provide the secret on each node";
                return Err(BadTarget::option("token", what));
            }
            (None, Some(endpoint), true) => Token::ClientCredentials(endpoint),
            _ => {
                let what = "oauthbearer requires either token=${secret.NAME}, or token_url and \
                 CLIENT_ID:${secret.NAME}@ before the server";
                return Err(BadTarget::option("sasl", what));
            }
        };
        let extensions = options.beginning_with(EXTENSION).into_iter();
        let extensions =
            extensions.map(|(name, value)| (name[EXTENSION.len()..].to_owned(), value)).collect();
        Ok(Self::OAuthBearer { token, extensions })
    }

    pub fn mechanism(&self) -> &'static str {
        match self {
            Self::Password { mechanism } => mechanism,
            Self::OAuthBearer { .. } => "OAUTHBEARER",
        }
    }

    /// Returns the current credentials, and when to refresh them.
    ///
    /// # Errors
    /// A secret is missing, or the token endpoint issues no token.
    pub async fn credentials(
        &self,
        servers: &Servers,
        context: &Arc<Context>,
    ) -> Result<(Credentials, Duration), String> {
        let (servers, secrets) = (servers.clone(), context.secrets.clone());
        let login = env::blocking(move || servers.login(&secrets)).await?.unwrap_or_default();
        let Self::OAuthBearer { token, extensions } = self else {
            return Ok((Credentials::Password(login), REREAD));
        };
        let (token, refresh) = match token {
            Token::Secret(reference) => {
                let (reference, secrets) = (reference.clone(), context.secrets.clone());
                (env::blocking(move || secrets.fill(&reference, str::to_owned)).await?, REREAD)
            }
            Token::ClientCredentials(endpoint) => endpoint.request(&login, context).await?,
        };
        Ok((Credentials::Token { token, extensions: extensions.clone() }, refresh))
    }
}
