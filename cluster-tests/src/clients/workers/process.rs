//! A running example worker, and the log that it prints.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::clients::driver::at_low_priority;
use crate::cluster::signal;
use crate::wait::within;

/// The exit code of a JVM after SIGTERM, even when its shutdown hooks have finished.
const JVM_TERMINATED: i32 = 128 + 15;

/// Lines of output that a failure shows.
const TAIL: usize = 15;

/// A line `VERB $worker/QUEUE/JOB-ID/ATTEMPT/QUEUE/NUMBER [REASON]` of a worker's output.
#[derive(Debug, PartialEq, Eq)]
pub struct Event {
    /// `start`, or the worker's answer.
    pub verb: String,
    pub attempt: u32,
    /// The job's position in the scenario.
    pub number: usize,
}

impl Event {
    fn parse(line: &str) -> Option<Event> {
        let mut words = line.split(' ');
        let verb = words.next()?.to_owned();
        let levels: Vec<&str> = words.next()?.split('/').collect();
        let ["$worker", _, _, attempt, _, number] = levels[..] else { return None };
        Some(Event { verb, attempt: attempt.parse().ok()?, number: number.parse().ok()? })
    }
}

/// Dropping it kills the process.
pub struct Process {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Process {
    pub fn start(program: &Command) -> Result<Self, String> {
        let spawn = || {
            let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
            let mut command = at_low_priority(program);
            let child =
                command.stdin(Stdio::null()).stdout(stdout.reopen()?).stderr(stderr.reopen()?).spawn()?;
            std::io::Result::Ok(Process { child, stdout, stderr })
        };
        spawn().map_err(|error| format!("{:?}: {error}", program.get_program()))
    }

    pub fn output(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap_or_default()
    }

    pub fn events(&self) -> Vec<Event> {
        // The last line may be incomplete.
        let output = self.output();
        output.split_inclusive('\n').filter_map(|line| Event::parse(line.strip_suffix('\n')?)).collect()
    }

    /// The last lines of its standard output and standard error.
    pub fn tail(&self) -> String {
        let tail = |file: &NamedTempFile| {
            let text = fs::read_to_string(file).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            lines[lines.len().saturating_sub(TAIL)..].join("\n")
        };
        format!("{}\n{}", tail(&self.stdout), tail(&self.stderr))
    }

    /// Sends SIGTERM, and waits for an orderly exit.
    pub fn stop(&mut self, timeout: Duration) -> Result<(), String> {
        signal(self.child.id(), "TERM");
        match within(timeout, || self.child.try_wait().ok().flatten()) {
            Some(status) if matches!(status.code(), Some(0 | JVM_TERMINATED)) => Ok(()),
            Some(status) => Err(format!("after SIGTERM: {status}")),
            None => Err(format!("still running {timeout:?} after SIGTERM")),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
