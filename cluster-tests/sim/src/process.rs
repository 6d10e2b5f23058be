//! The process of a simulated machine. It can be stopped and continued, as with SIGSTOP and SIGCONT.
//!
//! It has its own runtime, which runs only during a tick. While the process is stopped, its clock runs on and its
//! sockets fill (`kernel.rs`). Afterwards all its timers are late at once.

use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};
use tokio::task::JoinHandle;

const TICK: Duration = Duration::from_millis(super::TICK_MS);
/// How many tasks a runtime polls before it checks its timers. A resumed process either runs its late timers first or
/// reads its sockets first; with several threads both happen.
const TIMER_INTERVALS: [u32; 2] = [1, 61];
/// Bounds the wait for tasks that keep yielding.
const DRAIN_ROUNDS_MAX: usize = 10_000;

/// How a node's software exits. It never does so on its own, unless something is wrong.
pub type Exit = Result<(), Box<dyn Error + Send + Sync>>;

/// Counts how often a process has been continued.
#[derive(Clone, Default)]
pub struct Resumed(Arc<AtomicU64>);

impl Resumed {
    pub fn times(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

pub struct Process {
    runtime: Runtime,
    software: JoinHandle<Exit>,
    is_stopped: bool,
    /// How long it has been stopped.
    missed: Duration,
    resumed: Resumed,
}

impl Process {
    /// Starts the software; `seed` decides the order in which its tasks run.
    pub fn start(seed: u64, resumed: Resumed, software: impl Future<Output = Exit> + Send + 'static) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .event_interval(TIMER_INTERVALS[seed as usize % TIMER_INTERVALS.len()])
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .unhandled_panic(UnhandledPanic::ShutdownRuntime)
            .build()
            .expect("a runtime without I/O");
        let software = runtime.spawn(software);
        Self { runtime, software, is_stopped: false, missed: Duration::ZERO, resumed }
    }

    /// Starts a task in the process. A crash cancels it.
    pub fn spawn<F: Future<Output: Send> + Send + 'static>(&self, task: F) -> JoinHandle<F::Output> {
        self.runtime.spawn(task)
    }

    /// Calls `read` with this process's monotonic clock.
    pub fn inspect<T>(&self, read: impl FnOnce() -> T) -> T {
        let _runtime = self.runtime.enter();
        read()
    }

    /// A process stops only once its ready tasks have run. No broker can help being stopped between its last check and
    /// the write of a packet, so that must not count as sending it late.
    pub fn set_stopped(&mut self, is_stopped: bool) {
        if is_stopped && !self.is_stopped {
            let metrics = self.runtime.metrics();
            self.runtime.block_on(async {
                for _ in 0..DRAIN_ROUNDS_MAX {
                    tokio::task::yield_now().await;
                    if metrics.global_queue_depth() + metrics.worker_local_queue_depth(0) == 0 {
                        break;
                    }
                }
            });
        }
        self.is_stopped = is_stopped;
    }

    /// Runs the process for a tick.
    ///
    /// # Errors
    /// When the software has exited.
    pub fn tick(&mut self) -> Result<(), String> {
        if self.is_stopped {
            self.missed += TICK;
            return Ok(());
        }
        let missed = std::mem::take(&mut self.missed);
        if !missed.is_zero() {
            self.resumed.0.fetch_add(1, Ordering::Relaxed);
        }
        let Self { runtime, software, .. } = self;
        runtime.block_on(async {
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            tokio::select! {
                biased;
                exit = software => Err(format!("the software has exited: {exit:?}")),
                () = tokio::time::sleep(TICK) => Ok(()),
            }
        })
    }
}
