//! One node of a development cluster as a child process.

use std::process::{ExitStatus, Stdio};

use tokio::process::{ChildStdin, Command};
use tokio::sync::{mpsc, oneshot};
use util::env;

use super::super::exit::{Exit, Failure};
use super::folder::Folder;
use super::ports::Ports;

pub struct Node {
    pub ports: Ports,
    running: Option<Running>,
}

struct Running {
    pid: u32,
    /// The child stops when this is closed: by us, or by the kernel when we die.
    stdin: Option<ChildStdin>,
    kill: Option<oneshot::Sender<()>>,
}

/// A child process has ended.
pub struct NodeExit {
    pub index: usize,
    pub pid: u32,
    /// The exit status in words.
    pub how: String,
}

impl Node {
    pub fn new(ports: Ports) -> Self {
        Self { ports, running: None }
    }

    /// `None` if it is not running.
    pub fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.pid)
    }

    /// Starts the process, and sends its exit to `exits`.
    pub fn start(
        &mut self,
        index: usize,
        folder: &Folder,
        settings: &[String],
        exits: mpsc::UnboundedSender<NodeExit>,
    ) -> Result<(), Failure> {
        let name = &self.ports.name;
        let fail = |error: std::io::Error| Failure::new(Exit::Error, format!("cannot start {name}: {error}"));
        let mut command = Command::new(std::env::current_exe().map_err(fail)?);
        command.args(["serve", "--stop-on-stdin-close", "--dev"]);
        for assignment in settings {
            command.args(["--set", assignment]);
        }
        // It has its own process group: Ctrl-C reaches only this process, which then stops the nodes.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(folder.log(name).map_err(fail)?);
        let mut child = command.spawn().map_err(fail)?;
        let pid = child.id().unwrap_or_default();
        let (kill, killed) = oneshot::channel();
        self.running = Some(Running { pid, stdin: child.stdin.take(), kill: Some(kill) });
        env::spawn(async move {
            let status = tokio::select! {
                status = child.wait() => status,
                _ = killed => match child.start_kill() {
                    Ok(()) => child.wait().await,
                    Err(error) => Err(error),
                },
            };
            // Nobody receives this once the cluster is dropped.
            let _ = exits.send(NodeExit { index, pid, how: describe(status) });
        });
        Ok(())
    }

    pub fn ask_to_stop(&mut self) {
        if let Some(running) = &mut self.running {
            running.stdin = None;
        }
    }

    pub fn kill(&mut self) {
        if let Some(kill) = self.running.as_mut().and_then(|running| running.kill.take()) {
            // An error means that it has ended by itself.
            let _ = kill.send(());
        }
    }

    /// Notes that the process has ended.
    pub fn forget(&mut self) {
        self.running = None;
    }
}

fn describe(status: std::io::Result<ExitStatus>) -> String {
    status.map_or_else(|error| error.to_string(), |status| status.to_string())
}
