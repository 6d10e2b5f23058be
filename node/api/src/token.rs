//! The administrator's token in force, which follows `api.token_file`.

use std::sync::Arc;
use std::time::Duration;

use auth::SecretHash;
use config::{ApiConfig, load_token};
use parking_lot::RwLock;
use tracing::{error, info};
use util::env;

/// The user name for the token in HTTP Basic.
pub(super) const TOKEN_NAME: &str = "admin";

/// How often `api.token_file` is read.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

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

    /// Follows changes of `api.token_file`. While the file is unusable, the last token stays in force.
    pub async fn follow(self: Arc<Self>, config: ApiConfig) {
        if config.token_file.is_none() {
            return;
        }
        let mut logged = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let config = config.clone();
            let loaded = env::blocking(move || load_token(&config)).await;
            match &loaded {
                Ok(Some(hash)) if !self.is(hash) => {
                    *self.0.write() = hash.clone();
                    info!("api.token_file has changed: the previous token is no longer accepted");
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
