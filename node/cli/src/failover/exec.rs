//! Runs the operator's command repeatedly, such as a script that kills a node.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};

use super::super::out;

/// How long the command may still run after the test, before it is killed.
const GRACE: Duration = Duration::from_secs(60);

pub struct Exec {
    command: String,
    every: Duration,
    child: Option<Child>,
    pub runs: u64,
    /// Runs that could not be started, or exited with another status than 0.
    pub failed: u64,
}

impl Exec {
    /// `command` is one for `sh -c`; a run begins `every` after the last one ended.
    pub fn new(command: &str, every: Duration) -> Self {
        Exec { command: command.to_owned(), every, child: None, runs: 0, failed: 0 }
    }

    /// Never returns. When the future was dropped, [`finish`](Self::finish) waits for a command that still runs.
    pub async fn run(&mut self) {
        loop {
            tokio::time::sleep(self.every).await;
            self.start();
            self.wait().await;
        }
    }

    /// Waits for a running command.
    pub async fn finish(&mut self) {
        if tokio::time::timeout(GRACE, self.wait()).await.is_err() {
            self.failed += 1;
            out::say(&format!("the command timed out after {} s and was killed", GRACE.as_secs()));
            // Dropping it kills it.
            self.child = None;
        }
    }

    fn start(&mut self) {
        self.runs += 1;
        let mut command = Command::new("sh");
        // It has its own process group, so that Ctrl-C does not interrupt it halfway through a restart.
        command.args(["-c", &self.command]).process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(std::io::stderr());
        match command.spawn() {
            Ok(child) => self.child = Some(child),
            Err(error) => self.fail(&error.to_string()),
        }
    }

    async fn wait(&mut self) {
        let Some(child) = &mut self.child else { return };
        let status = child.wait().await;
        self.child = None;
        match status {
            Ok(status) if status.success() => {}
            Ok(status) => self.fail(&status.to_string()),
            Err(error) => self.fail(&error.to_string()),
        }
    }

    fn fail(&mut self, why: &str) {
        self.failed += 1;
        out::say(&format!("the command failed: {why}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_that_fails_is_counted() {
        for (command, failed) in [("true", 0), ("exit 3", 1)] {
            let mut exec = Exec::new(command, Duration::ZERO);
            exec.start();
            exec.finish().await;
            assert_eq!((exec.runs, exec.failed), (1, failed), "{command}");
        }
    }
}
