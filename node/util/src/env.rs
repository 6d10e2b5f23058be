//! Everything a deterministic simulation has to replace: clock, randomness, task spawning and
//! the network. Nothing else in the node names `Instant::now`, a random generator,
//! `tokio::spawn` or a socket address lookup.
//!
//! Time comes from tokio's clock, which a simulation pauses and advances. Outside a runtime (on event loop
//! threads) it is the system's monotonic clock.

mod pauses;
pub mod simulated;

use std::any::Any;
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Interval, MissedTickBehavior};

pub use pauses::PauseWitnesses;
pub use tokio::time::Instant;

thread_local! {
    static RNG: RefCell<StdRng> = RefCell::new(rand::make_rng());
}

/// The monotonic clock.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub fn now() -> Instant {
    Instant::now()
}

/// Milliseconds on a clock that never goes back and keeps running while the machine is suspended. Comparable
/// only on this machine and within one boot. Leases use it: a node that slept through its lease must know
/// when it wakes up. It may stand still while a virtual machine is paused; see [`PauseWitnesses`].
pub fn boot_ms() -> u64 {
    if cfg!(feature = "simulation") {
        return simulated::boot_ms();
    }
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1000 + u64::try_from(now.tv_nsec).unwrap_or(0) / 1_000_000
}

/// The CPU time of this thread, for metrics; zero in a simulation. It takes a system call.
pub fn thread_cpu_time() -> Duration {
    if cfg!(feature = "simulation") {
        return Duration::ZERO;
    }
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(spent).unwrap_or_default()
}

/// Milliseconds of wall time since the Unix epoch. Only for what leaves the node (token expiry,
/// timestamps) or spans its restarts (how long all nodes were down); never for measuring a duration.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub fn wall_ms() -> u64 {
    if cfg!(feature = "simulation") {
        return simulated::wall_ms();
    }
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
}

/// The boot of the machine that [`boot_ms`] counts from; `None` if the system does not tell. Reads a kernel
/// file.
pub fn boot_id() -> Option<u128> {
    if cfg!(feature = "simulation") {
        return Some(simulated::BOOT_ID);
    }
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    uuid::Uuid::parse_str(text.trim()).ok().map(|id| id.as_u128())
}

/// Fixes this thread's randomness, for a simulation that must replay from a seed.
pub fn seed(seed: u64) {
    RNG.with(|r| *r.borrow_mut() = StdRng::seed_from_u64(seed));
}

/// 64 random bits. Not for secrets: those come from `auth`'s cryptographic generator.
pub fn random_u64() -> u64 {
    RNG.with(|r| r.borrow_mut().next_u64())
}

/// A number in `0..bound`; 0 when `bound` is 0.
pub fn random_below(bound: u64) -> u64 {
    if bound == 0 { 0 } else { RNG.with(|r| r.borrow_mut().random_range(0..bound)) }
}

/// Ticks at once, and then every `period`, which divides a second or is a multiple of one. All that tick together wake
/// the processor once: an idle node does little else. Simulated nodes share a process, but not their moments.
pub fn ticks(period: Duration) -> Interval {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    let now = now();
    let since = now.saturating_duration_since(*ORIGIN.get_or_init(|| now));
    let over = match cfg!(feature = "simulation") {
        true => Duration::ZERO,
        false => Duration::from_nanos((since.as_nanos() % period.as_nanos().max(1)) as u64),
    };
    let mut ticks = tokio::time::interval_at(now - over, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Completes at that moment; never, if there is none.
pub async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

/// Starts a task on the current runtime.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), future)
}

/// Starts a task on this runtime.
///
/// The future is boxed because tokio instantiates its task harness four times for each type of future, which
/// dominates compile time.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let future: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(future);
    runtime.spawn(future)
}

/// Runs blocking work on a thread of its own; in a simulation, inline, once the disk does not hang.
///
/// # Panics
/// If `work` panics.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if cfg!(feature = "simulation") {
        simulated::disk_ready().await;
        return work();
    }
    match spawn_erased(Box::new(move || Box::new(work()))).await.map_err(JoinError::try_into_panic) {
        Ok(done) => *done.downcast().expect("the task returns the output of `work`"),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime stops, and drops whoever waits for this.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Not generic, so that all blocking work shares one instance of tokio's task harness.
fn spawn_erased(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_of_one_period_tick_together_whenever_they_were_started() {
        const PERIOD: Duration = Duration::from_millis(50);
        let mut first = ticks(PERIOD);
        first.tick().await;
        tokio::time::advance(Duration::from_millis(70)).await;
        let mut second = ticks(PERIOD);
        second.tick().await;
        assert_eq!(first.tick().await + PERIOD, second.tick().await);
        assert_eq!(first.tick().await, now());
    }

    #[test]
    fn work_that_a_stopped_runtime_refuses_is_not_reported_as_a_panic() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let handle = runtime.handle().clone();
        drop(runtime);
        let _inside = handle.enter();
        let waiting = pin!(blocking(|| ()));
        assert!(waiting.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
}
