//! Operations whose duration grows with the cluster: they report progress on stderr, and time out only without it.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use util::env::{self, Instant};

use super::exit::{Exit, Failure};
use super::out;

/// The pause between two lines when stderr is not a terminal. A shorter operation prints none.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may leave polls unanswered while a request to it is pending.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// A status line on stderr. A terminal gets it redrawn in place, and erased on drop.
pub struct Progress {
    /// A dumb terminal does not count: it cannot erase a line.
    is_terminal: bool,
    is_drawn: bool,
    shown_at: Instant,
}

impl Progress {
    pub fn start() -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            is_terminal: std::io::stderr().is_terminal() && !is_dumb,
            is_drawn: false,
            shown_at: env::now(),
        }
    }

    /// Shows `status`, unless the previous one is too recent.
    pub fn update(&mut self, status: &str) {
        let interval = if self.is_terminal { REDRAW_INTERVAL } else { LOG_INTERVAL };
        if self.shown_at.elapsed() < interval {
            return;
        }
        self.shown_at = env::now();
        if self.is_terminal {
            self.is_drawn = true;
            redraw(&out::escaped(status));
        } else {
            out::say(status);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_drawn {
            redraw("");
        }
    }
}

fn redraw(line: &str) {
    // If stderr is closed, nobody reads this.
    let _ = write!(std::io::stderr(), "\r\x1b[K{line}");
}

/// Awaits a `request` that the node itself ends if it stalls, and shows what `poll` returns meanwhile.
///
/// # Errors
/// Those of `request`; the node has stopped answering `poll`.
pub async fn follow<T>(
    request: impl Future<Output = Result<T, Failure>>,
    poll: impl AsyncFn() -> Result<Option<String>, Failure>,
) -> Result<T, Failure> {
    let silent = async {
        let mut progress = Progress::start();
        let mut deadline = env::now() + SILENCE_TIMEOUT;
        while env::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            match tokio::time::timeout_at(deadline, poll()).await {
                Ok(Ok(Some(status))) => progress.update(&status),
                Ok(Err(failure)) if matches!(failure.exit, Exit::Unhealthy | Exit::Timeout) => continue,
                // A refusal is a sign of life too: a node that joins starts to require the cluster's API keys.
                Ok(Ok(None) | Err(_)) => {}
                Err(_) => break,
            }
            deadline = env::now() + SILENCE_TIMEOUT;
        }
    };
    tokio::select! {
        biased;
        response = request => response,
        () = silent => {
            let what = format!(
                "the node has not responded for {} s; the operation may continue there, see its log",
                SILENCE_TIMEOUT.as_secs()
            );
            Err(Failure::new(Exit::Timeout, what))
        }
    }
}

/// Repeats `attempt` after each timeout, as long as the work that is `left` has shrunk. `count` measures it again.
///
/// # Errors
/// Those of the last attempt, or of `count`.
pub async fn repeat_while_shrinking<T>(
    mut left: u64,
    attempt: impl AsyncFn() -> Result<T, Failure>,
    count: impl AsyncFn() -> Result<u64, Failure>,
) -> Result<T, Failure> {
    loop {
        let timeout = match attempt().await {
            Err(failure) if failure.exit == Exit::Timeout => failure,
            done => return done,
        };
        let before = std::mem::replace(&mut left, count().await?);
        if left >= before {
            return Err(timeout);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    async fn slow_request() -> Result<(), Failure> {
        tokio::time::sleep(10 * SILENCE_TIMEOUT).await;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_has_no_timeout_while_the_node_responds() {
        follow(slow_request(), async || Ok(None)).await.unwrap();
        follow(slow_request(), async || Err(Failure::new(Exit::Unauthorized, "no key"))).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_times_out_when_the_node_is_unreachable_or_hangs() {
        let unreachable = follow(slow_request(), async || Err(Failure::new(Exit::Unhealthy, "no route")));
        assert_eq!(unreachable.await.unwrap_err().exit, Exit::Timeout);
        let hung = follow(slow_request(), async || std::future::pending().await);
        assert_eq!(hung.await.unwrap_err().exit, Exit::Timeout);
    }

    #[tokio::test]
    async fn a_timeout_is_final_only_without_progress() {
        for (stuck_at, expected) in [(0, Ok(())), (2, Err(Exit::Timeout))] {
            let left = Cell::new(5_u64);
            let attempt = async || {
                left.set((left.get() - 1).max(stuck_at));
                if left.get() == 0 { Ok(()) } else { Err(Failure::new(Exit::Timeout, "unfinished")) }
            };
            let result = repeat_while_shrinking(5, attempt, async || Ok(left.get())).await;
            assert_eq!((result.map_err(|failure| failure.exit), left.get()), (expected, stuck_at));
        }
    }
}
