//! The tokens in force, which follow `api.token_file` and `api.metrics_token_file`.

use std::sync::Arc;
use std::time::Duration;

use auth::{BadSetting, SecretHash};
use config::ApiConfig;
use parking_lot::RwLock;
use tracing::{error, info};
use util::env;

/// The user name for the admin token in HTTP Basic.
pub(super) const TOKEN_NAME: &str = "admin";

/// How often a token's file is read.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A token that comes from the configuration instead of the replicated state.
#[derive(Debug)]
pub struct StaticToken(RwLock<SecretHash>);

impl StaticToken {
    pub fn new(hash: SecretHash) -> Arc<Self> {
        Arc::new(Self(RwLock::new(hash)))
    }

    pub(super) fn is(&self, secret: &SecretHash) -> bool {
        self.0.read().is(secret)
    }

    /// Follows changes of the file that `key` names. While the file is unusable, the last token stays in force.
    pub async fn follow(
        self: Arc<Self>,
        key: &'static str,
        config: ApiConfig,
        load: fn(&ApiConfig) -> Result<Option<SecretHash>, BadSetting>,
    ) {
        let mut logged = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let config = config.clone();
            let loaded = env::blocking(move || load(&config)).await;
            match &loaded {
                Ok(Some(hash)) if !self.is(hash) => {
                    *self.0.write() = hash.clone();
                    info!("{key} has changed: the previous token is no longer accepted");
                }
                Err(why) if logged.as_ref() != Some(why) => {
                    error!("api.{why}; keeping the previous token")
                }
                _ => {}
            }
            logged = loaded.err();
        }
    }
}
