//! The processes of one server.

use std::fs::{self, File, Permissions};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::wait::eventually;
use crate::{PortBlock, is_root};

/// Time for a server to start, also after a crash, and for killed processes to end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes of the log that a failed test shows.
const TAIL_BYTES: usize = 2000;

/// User and group of programs that refuse to run as root.
const NOBODY: u32 = 65534;

/// A directory and ports for a server.
#[derive(Debug)]
pub struct Sandbox {
    dir: TempDir,
    ports: PortBlock,
}

impl Sandbox {
    pub fn create() -> Self {
        // Other users must be able to pass.
        let open = Permissions::from_mode(0o711);
        let dir = tempfile::Builder::new().prefix("rookery-server-").permissions(open).tempdir();
        Sandbox { dir: dir.expect("a temporary directory"), ports: PortBlock::reserve() }
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// A port that the server keeps when it is started again.
    pub fn address(&mut self) -> SocketAddr {
        self.ports.address()
    }

    /// Creates a folder for [`unprivileged`](Self::unprivileged) programs.
    pub fn folder(&self, name: &str) -> PathBuf {
        let path = self.path().join(name);
        fs::create_dir(&path).expect("a folder");
        hand_over(path)
    }

    /// Writes a file that only [`unprivileged`](Self::unprivileged) programs may read.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        fs::write(&path, text).expect("written");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("its mode");
        hand_over(path)
    }

    /// A program that runs here. Its output goes to the log.
    pub fn command(&self, program: &Path) -> Command {
        let log = File::options().create(true).append(true).open(self.log_file()).expect("the server's log");
        let mut command = Command::new(program);
        command.current_dir(self.path()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a second handle of the log")).stderr(log);
        command
    }

    /// Like [`command`](Self::command), for programs that refuse to run as root.
    pub fn unprivileged(&self, program: &Path) -> Command {
        let mut command = self.command(program);
        if is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Runs a program that prepares the server.
    ///
    /// # Panics
    /// When it fails.
    pub fn prepare(&self, command: &mut Command) {
        let status = command.status();
        assert!(status.is_ok_and(|status| status.success()), "{command:?}: {}", self.log_tail());
    }

    fn log_file(&self) -> PathBuf {
        self.path().join("log")
    }

    fn log_tail(&self) -> String {
        let log = fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(TAIL_BYTES)..]).into_owned()
    }
}

/// Makes the unprivileged user the owner.
fn hand_over(path: PathBuf) -> PathBuf {
    if is_root() {
        chown(&path, Some(NOBODY), Some(NOBODY)).expect("root may do that");
    }
    path
}

/// A server that runs until it is dropped.
pub struct Server {
    name: String,
    pub address: SocketAddr,
    /// Arguments that are added here apply from the next start.
    pub command: Command,
    /// Whether the server at this address serves.
    serves: fn(SocketAddr) -> bool,
    child: Option<Child>,
    pub sandbox: Sandbox,
}

impl Server {
    pub fn start(
        name: &str,
        sandbox: Sandbox,
        address: SocketAddr,
        command: Command,
        serves: fn(SocketAddr) -> bool,
    ) -> Self {
        let mut server = Server { name: name.into(), address, command, serves, child: None, sandbox };
        server.restart();
        server
    }

    /// Starts it again with its data and on its port, and waits until it serves.
    pub fn restart(&mut self) {
        assert!(self.child.is_none(), "{} is already running", self.name);
        self.child = Some(self.command.spawn().unwrap_or_else(|error| panic!("{}: {error}", self.name)));
        let what = format!("{} serves", self.name);
        eventually(&what, TIMEOUT, || (self.serves)(self.address).then_some(()));
    }

    /// # Panics
    /// When it was killed.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().map(Child::id).unwrap_or_else(|| panic!("{} does not run", self.name))
    }

    /// Stops all its processes with SIGSTOP. Connections stay open, and nobody answers.
    pub fn hang(&self) {
        // The first process starts the others, so after it there are no new ones.
        pause(self.pid());
        children(self.pid()).into_iter().for_each(pause);
    }

    /// Continues after [`hang`](Self::hang).
    pub fn resume(&self) {
        children(self.pid()).into_iter().chain([self.pid()]).for_each(|pid| signal(pid, "CONT"));
    }

    /// Kills all its processes with SIGKILL.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        if child.try_wait().expect("the state of a child").is_none() {
            pause(child.id());
            let others = children(child.id());
            others.iter().for_each(|pid| signal(*pid, "KILL"));
            eventually("killed processes end", TIMEOUT, || {
                others.iter().all(|pid| has_ended(*pid)).then_some(())
            });
            child.kill().expect("a stopped child can be killed");
            child.wait().expect("a killed child can be waited for");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("---- end of the log of {}\n{}", self.name, self.sandbox.log_tail());
        }
    }
}

/// Whether something listens at the address.
pub fn listens(address: SocketAddr) -> bool {
    TcpStream::connect(address).is_ok()
}

fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = threads.map(|thread| fs::read_to_string(thread.path().join("children")).unwrap_or_default());
    let lists: String = lists.collect();
    lists.split_whitespace().map(|pid| pid.parse().expect("a process id")).collect()
}

/// Whether a process has ended. Its parent may not have asked for its exit status yet.
fn has_ended(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('Z'))
}

/// Sends SIGSTOP to a process that this test started, and waits until every thread has stopped. The thread that receives
/// the signal stops the others; on a busy machine they keep serving until then.
pub fn pause(pid: u32) {
    signal(pid, "STOP");
    eventually("every thread to stop", TIMEOUT, || stands_still(pid).then_some(()));
}

/// Whether all threads of a process have stopped or ended.
fn stands_still(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
    threads.flatten().all(|thread| {
        // The state follows the name, which may contain anything, even parentheses.
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['T', 'Z']))
    })
}

/// Sends a signal to a process that this test started.
pub fn signal(pid: u32, name: &str) {
    let status = Command::new("sh").args(["-c", "kill -\"$0\" \"$1\"", name, &pid.to_string()]).status();
    assert!(status.is_ok_and(|s| s.success()), "kill -{name} {pid}");
}
