//! One `rookery serve` process.

use std::fs::{self, File, OpenOptions};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::{Ports, binary, pause, signal, threads};
use crate::wait::within;
use crate::{http, tls, wait};

/// Time for a node to serve after its start. Generous: a restarted cluster has to elect first.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for a process to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Log lines that a failed test shows.
const TAIL: usize = 25;

#[derive(Debug)]
pub struct Node {
    pub name: String,
    pub ports: Ports,
    /// The address that other nodes use, if it is not the peer port.
    advertised: Option<SocketAddr>,
    dir: PathBuf,
    /// The binary to run; `None`: the one under test.
    binary: Option<PathBuf>,
    /// More configuration for this node.
    extra: String,
    /// More configuration for both encrypted listeners.
    encrypted: String,
    /// Limit of descriptors of the process; `None` inherits it.
    descriptors: Option<u32>,
    /// More environment variables of the process.
    variables: Vec<(String, String)>,
    /// `KEY=VALUE` for `--set`.
    pub(super) settings: Vec<String>,
    /// The directory of the log, if that is to outlive the node's own.
    pub(super) log_dir: Option<PathBuf>,
    /// The cgroups that the process joins before it starts.
    pub(super) cgroups: Vec<PathBuf>,
    child: Option<Child>,
}

impl Node {
    /// A node that is not started yet; its data and log are below `dir`.
    pub fn new(name: &str, dir: &Path, ports: Ports) -> Self {
        tls::install(dir);
        let dir = dir.join(name);
        fs::create_dir_all(&dir).expect("a directory for the node");
        let (extra, encrypted) = (String::new(), String::new());
        Node {
            name: name.into(),
            ports,
            advertised: None,
            dir,
            binary: None,
            extra,
            encrypted,
            descriptors: None,
            variables: Vec::new(),
            settings: Vec::new(),
            log_dir: None,
            cgroups: Vec::new(),
            child: None,
        }
    }

    /// Takes over another node's binary, `--set` options and log directory.
    pub(super) fn copy_setup(&mut self, other: &Node) {
        self.binary.clone_from(&other.binary);
        self.settings.clone_from(&other.settings);
        self.log_dir.clone_from(&other.log_dir);
    }

    /// Adds configuration as TOML: keys of `[cluster]`, then other tables.
    pub fn configure(&mut self, toml: &str) {
        self.extra.push_str(toml);
        self.extra.push('\n');
    }

    /// Advertises another address than the peer port.
    pub fn advertise(&mut self, address: SocketAddr) {
        self.advertised = Some(address);
    }

    /// The address that other nodes use.
    pub fn peer(&self) -> SocketAddr {
        self.advertised.unwrap_or(self.ports.peer)
    }

    /// Runs another binary from the next start.
    pub fn set_binary(&mut self, path: &Path) {
        self.binary = Some(path.into());
    }

    fn binary(&self) -> PathBuf {
        self.binary.clone().unwrap_or_else(binary)
    }

    /// Limits the descriptors of the process from its next start.
    pub fn limit_descriptors(&mut self, most: u32) {
        self.descriptors = Some(most);
    }

    /// Sets an environment variable of the process from its next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Undoes [`set_variable`](Self::set_variable).
    pub fn remove_variable(&mut self, name: &str) {
        self.variables.retain(|(other, _)| other != name);
    }

    /// Adds configuration to both encrypted listeners.
    pub fn configure_tls(&mut self, lines: &str) {
        self.encrypted.push_str(lines);
        self.encrypted.push('\n');
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn log_file(&self) -> PathBuf {
        match &self.log_dir {
            Some(dir) => dir.join(format!("{}.log", self.name)),
            None => self.dir.join("log"),
        }
    }

    pub fn log(&self) -> String {
        let bytes = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL)..].join("\n")
    }

    /// Writes the configuration file and returns its path.
    pub fn write_config(&self) -> PathBuf {
        let Ports { mqtt, ws, tls: tls_bind, wss, api, peer } = self.ports;
        let (name, data, extra, advertised) = (&self.name, self.data_dir(), &self.extra, self.peer());
        let data = data.display();
        let shared = self.dir.parent().expect("nodes live in their cluster's directory");
        let (cert, key) = (shared.join(tls::CERT_FILE), shared.join(tls::KEY_FILE));
        let certificate = format!("cert_file = {cert:?}\nkey_file = {key:?}\n{}", self.encrypted);
        let text = format!(
            "[node]\nname = \"{name}\"\ndata_dir = \"{data}\"\n\n\
             [listeners.tcp]\nbind = \"{mqtt}\"\n\n[listeners.ws]\nbind = \"{ws}\"\n\n\
             [listeners.tls]\nbind = \"{tls_bind}\"\n{certificate}\n\
             [listeners.wss]\nbind = \"{wss}\"\n{certificate}\n\
             [api]\nbind = \"{api}\"\n\n\
             [cluster]\nbind = \"{peer}\"\nadvertise = \"{advertised}\"\n\n{extra}"
        );
        let path = self.dir.join("rookery.toml");
        fs::write(&path, text).expect("the node's configuration is written");
        path
    }

    /// The command that runs this node, for tests that expect it to fail.
    pub fn command(&self) -> Command {
        let ulimit = self.descriptors.map(|most| format!("ulimit -n {most} && "));
        let join = |cgroup: &PathBuf| format!("echo $$ >'{}/cgroup.procs' && ", cgroup.display());
        let prelude: String = ulimit.into_iter().chain(self.cgroups.iter().map(join)).collect();
        let mut command = if prelude.is_empty() {
            Command::new(self.binary())
        } else {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("{prelude}exec \"$@\""), "sh"]).arg(self.binary());
            shell
        };
        command.arg("serve").arg("--config").arg(self.write_config());
        command.args(self.settings.iter().flat_map(|setting| ["--set", setting]));
        command.envs(threads::variable(&self.binary()));
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null());
        command
    }

    /// Starts the process without waiting for anything.
    pub fn spawn(&mut self) {
        let log = OpenOptions::new().create(true).append(true).open(self.log_file());
        self.spawn_logging_to(log.expect("the node's log opens"));
    }

    /// Like [`spawn`](Self::spawn), with another file for its output.
    pub fn spawn_logging_to(&mut self, log: File) {
        assert!(!self.running(), "{} is already running", self.name);
        let both = File::try_clone(&log).expect("a second handle of the log");
        let child = self.command().stdout(log).stderr(both).spawn();
        self.child =
            Some(child.unwrap_or_else(|e| panic!("{} cannot be started: {e}", self.binary().display())));
    }

    pub fn running(&mut self) -> bool {
        self.exit_status().is_none() && self.child.is_some()
    }

    /// The exit status; `None` if the process runs or was never started.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().expect("the state of a child")
    }

    /// # Panics
    /// When the node was not started.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().map(Child::id).unwrap_or_else(|| panic!("{} was not started", self.name))
    }

    /// Whether the HTTP API answers `path` with 200.
    pub fn answers(&self, path: &str) -> bool {
        http::get(self.ports.api, path).is_ok_and(|(status, _)| status == 200)
    }

    /// Waits until the process answers; it can then form or join a cluster.
    pub fn wait_live(&mut self) {
        self.wait_for("/livez");
    }

    /// Waits until the node serves clients as a member of its cluster.
    pub fn wait_ready(&mut self) {
        self.wait_for("/readyz");
    }

    #[track_caller]
    fn wait_for(&mut self, path: &str) {
        let outcome = within(READY_TIMEOUT, || match self.exit_status() {
            Some(status) => Some(Err(status)),
            None => self.answers(path).then_some(Ok(())),
        });
        match outcome {
            Some(Ok(())) => {}
            Some(Err(status)) => panic!("{} exited with {status} before {path} was 200", self.name),
            None => {
                let last = http::get(self.ports.api, path);
                panic!("{}: {path} not 200 within {READY_TIMEOUT:?}; last answer {last:?}", self.name);
            }
        }
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub fn kill9(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have exited already.
            let _ = child.kill();
            child.wait().expect("a killed child can be waited for");
        }
    }

    /// Sends a signal by name, such as `STOP`.
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Stops the process with SIGSTOP.
    pub fn pause(&self) {
        pause(self.pid());
    }

    /// Sends SIGTERM and waits until the process exits.
    pub fn stop(&mut self) {
        if !self.running() {
            return;
        }
        self.signal("TERM");
        self.wait_exit();
    }

    pub fn wait_exit(&mut self) -> ExitStatus {
        let name = self.name.clone();
        let what = format!("{name} to exit");
        let status = wait::eventually(&what, STOP_TIMEOUT, || self.exit_status());
        self.child = None;
        status
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill9();
    }
}
