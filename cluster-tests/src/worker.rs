//! Background threads that run until they are told to stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// Tells a worker's thread when to return.
#[derive(Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    pub fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A thread with a result. Dropping it stops and joins the thread, so that its connections are closed afterwards.
pub struct Worker<T> {
    stop: Stop,
    thread: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> Worker<T> {
    pub fn spawn(work: impl FnOnce(&Stop) -> T + Send + 'static) -> Self {
        let stop = Stop::default();
        let signal = stop.clone();
        Worker { stop, thread: Some(thread::spawn(move || work(&signal))) }
    }

    pub fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Stops the thread and returns its result.
    ///
    /// # Panics
    /// When the thread panicked.
    #[track_caller]
    pub fn stop(mut self) -> T {
        self.stop.0.store(true, Ordering::Relaxed);
        self.thread.take().and_then(|thread| thread.join().ok()).expect("the worker does not panic")
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.stop.0.store(true, Ordering::Relaxed);
        // After a failure, the thread may be blocked on a broken node; waiting would only delay the report.
        if !thread::panicking() {
            // A panic of the thread has been printed already.
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}
