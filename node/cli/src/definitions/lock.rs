//! Serializes runs of `apply`, so that the cluster ends up with one file instead of a mixture of two.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use state::APPLY_LOCK_TTL_MS;
use util::env;

use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::out;

const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(300);
const ACQUIRE_INTERVAL: Duration = Duration::from_millis(500);
const RENEW_INTERVAL: Duration = Duration::from_millis(APPLY_LOCK_TTL_MS / 5);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// A write starts only this soon after a renewal, which leaves it the rest of the TTL to commit.
const RENEWAL_MAX_AGE_MS: u64 = APPLY_LOCK_TTL_MS / 3;

/// The lock of the cluster, or of the tenant that the requests are confined to.
pub struct ApplyLock<'a> {
    api: &'a Api,
    path: String,
    /// When the last successful renewal was sent.
    renewed_ms: Cell<u64>,
}

impl<'a> ApplyLock<'a> {
    /// Waits for the lock.
    pub async fn acquire(api: &'a Api) -> Result<Self, Failure> {
        let path = format!("/api/v1/apply-lock/{:016x}", env::random_u64());
        let deadline = env::now() + ACQUIRE_TIMEOUT;
        let mut is_waiting = false;
        loop {
            let sent_ms = env::boot_ms();
            let Err(failure) = api.post::<()>(&path, &()).await else {
                return Ok(Self { api, path, renewed_ms: Cell::new(sent_ms) });
            };
            if failure.exit != Exit::Unsafe {
                return Err(failure);
            }
            if env::now() >= deadline {
                let message = format!(
                    "another `rookery apply` is still running after {} s, so nothing was changed; try again later",
                    ACQUIRE_TIMEOUT.as_secs()
                );
                return Err(Failure::new(Exit::Timeout, message));
            }
            if !is_waiting {
                out::say("waiting for another `rookery apply` to finish");
                is_waiting = true;
            }
            tokio::time::sleep(ACQUIRE_INTERVAL).await;
        }
    }

    /// Renews the lock while `work` runs, and then releases it.
    pub async fn hold_during<T>(&self, work: impl Future<Output = T>) -> T {
        let output = tokio::select! {
            output = work => output,
            never = self.keep_alive() => match never {},
        };
        // If this fails, the lock expires.
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, self.api.delete::<()>(&self.path)).await;
        output
    }

    /// Fails if another run has taken over, for example while this process was suspended. Call it before each write.
    pub async fn ensure_held(&self) -> Result<(), Failure> {
        if env::boot_ms().saturating_sub(self.renewed_ms.get()) > RENEWAL_MAX_AGE_MS {
            // Exit code 5 would ask for `--discard-messages`.
            self.renew().await.map_err(|failure| match failure.exit {
                Exit::Unsafe => Failure { exit: Exit::Error, ..failure },
                _ => failure,
            })?;
        }
        Ok(())
    }

    async fn keep_alive(&self) -> Infallible {
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            // `ensure_held` reports a failure that lasts.
            let _ = self.renew().await;
        }
    }

    async fn renew(&self) -> Result<(), Failure> {
        let sent_ms = env::boot_ms();
        self.api.put::<()>(&self.path, &()).await?;
        self.renewed_ms.set(self.renewed_ms.get().max(sent_ms));
        Ok(())
    }
}
