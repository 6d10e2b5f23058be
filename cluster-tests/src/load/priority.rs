//! Runs load threads at idle priority.

use std::process::{Command, Stdio};

/// Runs a thread only when a core is idle. It stands for other machines, whose work would cost this one nothing.
pub fn low_priority(thread: i32) {
    // On a busy machine, the load would distort the figures. With the idle policy, the scheduler treats a core that
    // runs only this thread as idle; the lowest niceness does not do that. If `chrt` fails, the thread keeps its
    // priority.
    let mut idle = Command::new("chrt");
    let _ = idle.args(["--idle", "--pid", "0", &thread.to_string()]).stderr(Stdio::null()).status();
}

/// The thread id of the caller.
pub fn own_thread() -> i32 {
    rustix::thread::gettid().as_raw_nonzero().get()
}
