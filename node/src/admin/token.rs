//! The administrator's token from the configuration, which exists before the node first starts.

use std::sync::Arc;
use std::time::Duration;

use auth::{BadSetting, SecretHash, read_secret};
use parking_lot::RwLock;
use tokio::sync::watch;
use tracing::{error, info};
use util::env;
use zeroize::Zeroizing;

use crate::config::ApiConfig;

/// Shortest token, characters: nobody guesses 32 random ones.
const MIN_CHARS: usize = 32;
/// Longest token, characters: what fits into a header.
const MAX_CHARS: usize = 1_024;

/// The user name for the token in HTTP Basic.
pub(super) const TOKEN_NAME: &str = "admin";

/// How often `api.token_file` is read.
const POLL: Duration = Duration::from_secs(2);

/// The token in force.
#[derive(Debug)]
pub struct AdminToken(RwLock<SecretHash>);

impl AdminToken {
    pub fn new(hash: SecretHash) -> Arc<Self> {
        Arc::new(Self(RwLock::new(hash)))
    }

    pub(super) fn is(&self, secret: &SecretHash) -> bool {
        self.0.read().is(secret)
    }

    /// Follows changes of `api.token_file` until `stop`. While the file is unusable, the last token stays in force.
    pub async fn follow(self: Arc<Self>, config: ApiConfig, mut stop: watch::Receiver<bool>) {
        let mut logged = None;
        while config.token_file.is_some()
            && tokio::time::timeout(POLL, stop.wait_for(|stop| *stop)).await.is_err()
        {
            let config = config.clone();
            let loaded = env::blocking(move || load_token(&config)).await;
            match &loaded {
                Ok(Some(hash)) if !self.is(hash) => {
                    *self.0.write() = hash.clone();
                    info!("api.token_file has changed: the previous token is no longer accepted");
                }
                Err(why) if logged.as_ref() != Some(why) => {
                    error!("api.{why}; the previous token stays in force")
                }
                _ => {}
            }
            logged = loaded.err();
        }
    }
}

/// The hash of the token in `api.token_file` or `api.token`; `None`: neither is set. Blocks.
///
/// # Errors
/// Both are set, the file cannot be read, or what it holds cannot be a token.
pub fn load_token(config: &ApiConfig) -> Result<Option<SecretHash>, BadSetting> {
    let (key, token) = match (&config.token, &config.token_file) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => {
            let what = "is set, and api.token too: take one of them away";
            return Err(BadSetting::new("token_file", what));
        }
        (Some(token), None) => ("token", Zeroizing::new(token.expose().to_owned())),
        (None, Some(path)) => ("token_file", read_secret("token_file", path, MAX_CHARS)?),
    };
    let is_long = (MIN_CHARS..=MAX_CHARS).contains(&token.len());
    if !is_long || !token.iter().all(u8::is_ascii_graphic) {
        let what = format!(
            "needs {MIN_CHARS} to {MAX_CHARS} characters without spaces, as `openssl rand -hex 32` prints them"
        );
        return Err(BadSetting::new(key, what));
    }
    Ok(Some(SecretHash::of(&token)))
}
