//! The command line as an operator uses it. Tests change the cluster's membership only through the binary and read its
//! answers with `-o json`.

use std::ffi::OsStr;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

/// The binary under test: `ROOKERY_BIN`, or the `rookery` that cargo built with the tests.
///
/// # Panics
/// When there is none.
pub fn binary() -> PathBuf {
    let given = std::env::var_os("ROOKERY_BIN").map(PathBuf::from);
    given.unwrap_or_else(|| crate::tools::built("rookery"))
}

/// The binary of the previous release, from `ROOKERY_PREVIOUS_BIN`.
///
/// # Panics
/// When the variable is not set.
pub fn previous_release() -> PathBuf {
    let path = std::env::var_os("ROOKERY_PREVIOUS_BIN");
    path.expect("ROOKERY_PREVIOUS_BIN is not set: set it to the output of cluster-tests/previous-release")
        .into()
}

/// Exit code and output of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        CommandOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Runs `rookery` and waits for it to exit.
pub fn rookery<S: AsRef<OsStr>>(args: &[S]) -> CommandOutput {
    run(Command::new(binary()).args(args))
}

fn run(command: &mut Command) -> CommandOutput {
    let output = command.stdin(Stdio::null()).output();
    output.unwrap_or_else(|e| panic!("{} cannot be started: {e}", binary().display())).into()
}

/// Runs `rookery` with JSON output against the node whose API is at `api`, with `input` on stdin.
#[track_caller]
pub fn run_json(api: SocketAddr, args: &[&str], input: &str) -> CommandOutput {
    let mut child = Command::new(binary())
        .args(args)
        .args(["--api", &api.to_string(), "-o", "json"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|e| panic!("{} cannot be started: {e}", binary().display()));
    let mut stdin = child.stdin.take().expect("a pipe");
    // A command that reads no input may have exited already.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    child.wait_with_output().expect("the command exits").into()
}

/// Runs `rookery cluster …` against the node whose API is at `api`.
pub fn cluster(api: SocketAddr, args: &[&str]) -> CommandOutput {
    run(&mut cluster_command(api, args))
}

fn cluster_command(api: SocketAddr, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.arg("cluster").args(args).args(["--api", &api.to_string(), "-o", "json"]);
    command
}

/// The JSON that a successful command printed.
#[track_caller]
fn json(said: &CommandOutput, what: &str) -> Value {
    assert_eq!(said.code, Some(0), "rookery cluster {what}: {said:?}");
    serde_json::from_str(&said.stdout).unwrap_or_else(|e| panic!("rookery cluster {what}: {e}: {said:?}"))
}

/// Forms a cluster of the single node at `api`.
pub fn init(api: SocketAddr) {
    json(&cluster(api, &["init"]), "init");
}

/// A token with which other nodes can join.
pub fn token(api: SocketAddr) -> String {
    let answer = json(&cluster(api, &["token"]), "token");
    answer["token"].as_str().unwrap_or_else(|| panic!("no token in {answer}")).to_owned()
}

/// Tells the node at `api` to join the cluster of the peer at `seed`; returns once it is a member.
pub fn join(api: SocketAddr, seed: SocketAddr, token: &str) {
    let said = try_join(api, seed, token);
    json(&said, "join");
}

/// Like [`join`], but returns the result instead of checking it.
pub fn try_join(api: SocketAddr, seed: SocketAddr, token: &str) -> CommandOutput {
    run(cluster_command(api, &["join", &seed.to_string()]).env("ROOKERY_TOKEN", token))
}

/// Removes the node at `api` from its cluster.
pub fn leave(api: SocketAddr) -> CommandOutput {
    cluster(api, &["leave", "--yes"])
}

/// Removes a node that is down from the cluster of `api`.
pub fn forget(api: SocketAddr, name: &str) -> CommandOutput {
    cluster(api, &["forget", name, "--yes"])
}

/// Replaces the CA of the cluster of `api`.
pub fn rotate_ca(api: SocketAddr, more: &[&str]) -> CommandOutput {
    cluster(api, &[&["rotate-ca", "--yes"], more].concat())
}

/// The cluster as a node reports it.
#[derive(Clone, Debug)]
pub struct Status {
    /// Name of the leader, if there is one.
    pub leader: Option<String>,
    pub members: Vec<Member>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub name: String,
    pub voter: bool,
    /// Not declared down.
    pub up: bool,
}

impl Status {
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    pub fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }
}

/// The status as the node at `api` reports it; `None` if it cannot. An unhealthy cluster has a status too; only the
/// exit code differs.
pub fn status(api: SocketAddr) -> Option<Status> {
    let said = cluster(api, &["status"]);
    let answer: Value = serde_json::from_str(&said.stdout).ok()?;
    let members = answer["members"].as_array()?.iter().map(|member| Member {
        name: member["name"].as_str().unwrap_or_default().to_owned(),
        voter: member["role"] == "voter",
        up: member["state"] == "up",
    });
    Some(Status { leader: answer["leader"].as_str().map(str::to_owned), members: members.collect() })
}

/// Appends the ACL rule that keeps all topics open to all clients, whatever users and authenticators there are.
#[track_caller]
pub fn allow_everything(api: SocketAddr) {
    let said = run_json(api, &["rules", "add", "allow any # $#"], "");
    assert_eq!(said.code, Some(0), "{said:?}");
}
