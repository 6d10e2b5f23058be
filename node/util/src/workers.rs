//! Threads for long computations. They run outside the event loops and with a small share of the cores, so
//! that connected clients do not wait for new ones.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use thread_priority::{NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy};

use crate::env::{self, Instant};

/// Of 19 at most. A thread this nice gets little of a busy core.
const NICENESS: i32 = 10;
/// A quarter of a busy core, so that background work cannot starve.
const BACKGROUND_NICENESS: i32 = 5;
/// How long a job waits for an idle core before a thread with [`CpuShare::Low`] takes it.
const PATIENCE: Duration = Duration::from_millis(250);

/// How the threads compete for the cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuShare {
    /// They get little of a busy core. A thread that wakes up there may wait some milliseconds until the
    /// running one has used its time slice.
    Low,
    /// They get nothing of a busy core, and are preempted at once. For jobs of milliseconds: a longer one
    /// could be interrupted for ever. One more thread, with [`CpuShare::Low`], takes jobs that have waited
    /// for a quarter of a second.
    Idle,
}

/// Blocks while `work` runs at a lower priority. It must take no lock that others wait for.
///
/// It gets a thread of its own, because an unprivileged thread cannot regain its priority.
pub fn run_in_background<T: Send>(mut work: impl FnMut() -> T + Send) -> T {
    if cfg!(feature = "simulation") {
        return work();
    }
    let done = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("background".into()).spawn_scoped(scope, || {
            let _ = rustix::process::nice(BACKGROUND_NICENESS);
            work()
        });
        Some(thread.ok()?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    done.unwrap_or_else(work)
}

/// Threads that run jobs, the oldest first. They end when this is dropped.
pub struct Workers<J>(Arc<Queue<J>>);

struct Queue<J> {
    waiting: Mutex<Waiting<J>>,
    /// Signals a waiting job.
    some: Condvar,
    /// Wakes the helper: there is a job that might wait for too long.
    first: Condvar,
    work: fn(J),
}

struct Waiting<J> {
    /// With their arrival times.
    jobs: VecDeque<(Instant, J)>,
    jobs_max: usize,
    /// The helper sleeps until the next job.
    unwatched: bool,
    over: bool,
}

impl<J: Send + 'static> Workers<J> {
    /// Starts `count` threads, named `name-0` and so on, that call `work` with each job. At most
    /// `waiting_max` jobs wait.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(
        name: &str,
        count: usize,
        share: CpuShare,
        waiting_max: usize,
        work: fn(J),
    ) -> io::Result<Self> {
        let jobs = VecDeque::new();
        let waiting =
            Waiting { jobs, jobs_max: waiting_max, unwatched: share == CpuShare::Idle, over: false };
        let (some, first) = (Condvar::new(), Condvar::new());
        let workers = Self(Arc::new(Queue { waiting: Mutex::new(waiting), some, first, work }));
        let spawn = |index: usize, run: fn(&Queue<J>)| {
            let queue = workers.0.clone();
            std::thread::Builder::new().name(format!("{name}-{index}")).spawn(move || run(&queue))
        };
        for index in 0..count {
            match share {
                CpuShare::Low => spawn(index, |queue| {
                    take_low_share();
                    queue.serve();
                })?,
                CpuShare::Idle => spawn(index, |queue| {
                    take_idle_share();
                    queue.serve();
                })?,
            };
        }
        if share == CpuShare::Idle {
            spawn(count, |queue| {
                take_low_share();
                queue.help();
            })?;
        }
        Ok(workers)
    }
}

impl<J> Workers<J> {
    /// Changes how many jobs may wait.
    pub fn set_waiting_max(&self, waiting_max: usize) {
        self.0.waiting.lock().jobs_max = waiting_max;
    }

    /// Queues a job.
    ///
    /// # Errors
    /// Too many jobs wait; returns this one.
    pub fn submit(&self, job: J) -> Result<(), J> {
        let mut waiting = self.0.waiting.lock();
        if waiting.jobs.len() >= waiting.jobs_max {
            return Err(job);
        }
        waiting.jobs.push_back((env::now(), job));
        let unwatched = std::mem::take(&mut waiting.unwatched);
        drop(waiting);
        self.0.some.notify_one();
        if unwatched {
            self.0.first.notify_one();
        }
        Ok(())
    }
}

impl<J> Drop for Workers<J> {
    fn drop(&mut self) {
        self.0.waiting.lock().over = true;
        self.0.some.notify_all();
        self.0.first.notify_all();
    }
}

impl<J> Queue<J> {
    /// Runs jobs until the [`Workers`] are dropped and none waits.
    fn serve(&self) {
        let mut waiting = self.waiting.lock();
        loop {
            if let Some((_, job)) = waiting.jobs.pop_front() {
                drop(waiting);
                (self.work)(job);
                // Let others run before this thread's time slice is over.
                std::thread::yield_now();
                waiting = self.waiting.lock();
            } else if waiting.over {
                return;
            } else {
                self.some.wait(&mut waiting);
            }
        }
    }

    /// Runs jobs that have waited for too long. Wakes up only while there are jobs.
    fn help(&self) {
        let mut waiting = self.waiting.lock();
        while !waiting.over {
            let waited = waiting.jobs.front().map(|(since, _)| env::now().duration_since(*since));
            match waited {
                None => {
                    waiting.unwatched = true;
                    self.first.wait(&mut waiting);
                }
                Some(waited) if waited < PATIENCE => {
                    self.first.wait_for(&mut waiting, PATIENCE - waited);
                }
                Some(_) => {
                    let job = waiting.jobs.pop_front();
                    drop(waiting);
                    job.into_iter().for_each(|(_, job)| (self.work)(job));
                    std::thread::yield_now();
                    waiting = self.waiting.lock();
                }
            }
        }
    }
}

/// On Linux this affects the calling thread alone. If it fails, the thread keeps its share.
fn take_low_share() {
    let _ = rustix::process::nice(NICENESS);
}

/// SCHED_IDLE: any other thread that wakes up preempts this one. A merely nice thread keeps the core until
/// its time slice is over.
fn take_idle_share() {
    let idle = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle);
    let this = thread_priority::thread_native_id();
    if thread_priority::set_thread_priority_and_policy(this, ThreadPriority::Min, idle).is_err() {
        take_low_share();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    type Job = (u32, Receiver<()>, Sender<u32>);

    #[test]
    fn jobs_run_in_order_and_a_bounded_number_waits() {
        let workers = Workers::start("test", 1, CpuShare::Low, 2, |(number, may, done): Job| {
            may.recv().expect("the test goes on");
            done.send(number).expect("the test waits");
        })
        .expect("a thread");
        let (done, numbers) = channel();
        let mut gates = Vec::new();
        let mut give = |number| {
            let (gate, may) = channel();
            let taken = workers.submit((number, may, done.clone())).is_ok();
            gates.push(gate);
            taken
        };
        assert!(give(0));
        while !workers.0.waiting.lock().jobs.is_empty() {
            std::thread::yield_now();
        }
        let taken = 1 + (1..10).filter(|number| give(*number)).count();
        assert_eq!(taken, 3, "one runs, and two wait");
        for gate in &gates {
            let _ = gate.send(());
        }
        let order: Vec<_> = (0..taken).map(|_| numbers.recv().expect("all are done")).collect();
        assert_eq!(order, (0..taken as u32).collect::<Vec<_>>());
    }

    #[test]
    fn the_helper_runs_a_job_that_waits_too_long_for_an_idle_core() {
        let workers = Workers::start("idle", 1, CpuShare::Idle, 8, |(number, may, done): Job| {
            may.recv().expect("the test goes on");
            done.send(number).expect("the test waits");
        })
        .expect("threads");
        let (done, numbers) = channel();
        let (first_gate, may) = channel();
        assert!(workers.submit((0, may, done.clone())).is_ok());
        while !workers.0.waiting.lock().jobs.is_empty() {
            std::thread::yield_now();
        }
        // The only idle thread is busy; the helper runs the next job.
        let (second_gate, may) = channel();
        assert!(workers.submit((1, may, done)).is_ok());
        second_gate.send(()).expect("it waits");
        assert_eq!(numbers.recv().expect("the helper does it"), 1);
        first_gate.send(()).expect("it waits");
        assert_eq!(numbers.recv().expect("the thread goes on"), 0);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn an_idle_thread_has_the_policy_for_it() {
        type Told = Sender<(bool, ThreadSchedulePolicy)>;
        let workers = Workers::start("policy", 1, CpuShare::Idle, 1, |told: Told| {
            let is_helper = std::thread::current().name() == Some("policy-1");
            let policy = thread_priority::thread_schedule_policy().expect("this system tells");
            told.send((is_helper, policy)).expect("the test waits");
        })
        .expect("threads");
        // On a busy machine the helper may be first.
        loop {
            let (told, policies) = channel();
            assert!(workers.submit(told).is_ok());
            let (is_helper, policy) = policies.recv().expect("told");
            let idle = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle);
            assert_eq!(policy == idle, !is_helper);
            if !is_helper {
                return;
            }
        }
    }
}
