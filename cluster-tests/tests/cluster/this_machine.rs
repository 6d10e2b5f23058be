//! Commands without an address of a node. They use the default ports, so each test has its own machine: a network
//! namespace.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cluster_tests::cluster::{CommandOutput, binary, signal};
use cluster_tests::faults::{HostFeature, Namespaces};
use cluster_tests::wait::eventually;
use serde_json::Value;

const SOON: Duration = Duration::from_secs(20);

/// A `rookery` command that runs in `folder` and puts temporary files there.
pub(super) fn command(folder: &Path, args: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(args.split(' ')).current_dir(folder).env("TMPDIR", folder).stdin(Stdio::null());
    for variable in ["ROOKERY_API", "ROOKERY_API_TOKEN", "ROOKERY_URL"] {
        command.env_remove(variable);
    }
    command
}

pub(super) fn run(folder: &Path, args: &str) -> CommandOutput {
    command(folder, args).output().expect("starts").into()
}

pub(super) struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            signal(self.0.id(), "TERM");
            let _ = self.0.wait();
        }
    }
}

/// After the first key is created, TCP needs a key, but local commands still work. Explicit addresses and keys are used
/// as given.
#[track_caller]
fn local_commands_need_no_key(folder: &Path) {
    let made = run(folder, "apikey add grafana --role viewer");
    assert_eq!(made.code, Some(0), "{made:?}");
    let listed = run(folder, "apikey ls");
    assert!(listed.code == Some(0) && listed.stdout.contains("grafana"), "{listed:?}");

    let named = run(folder, "apikey ls --api 127.0.0.1:18083");
    assert_eq!(named.code, Some(7), "{named:?}");
    let variable = |name: &str, value: &str| -> CommandOutput {
        command(folder, "apikey ls").env(name, value).output().expect("starts").into()
    };
    let named = variable("ROOKERY_API", "127.0.0.1:18083");
    assert_eq!(named.code, Some(7), "{named:?}");
    let as_viewer = variable("ROOKERY_API_TOKEN", made.stdout.trim());
    assert!(as_viewer.code == Some(7) && as_viewer.stderr.contains("the role viewer"), "{as_viewer:?}");
}

/// Runs `work` in an empty folder on a machine where the default ports are free.
pub(super) fn on_a_machine(work: impl FnOnce(&Path) + Send) {
    let Some(namespaces) = HostFeature::NetworkNamespaces.or_skip(Namespaces::create(1)) else { return };
    let folder = tempfile::tempdir().expect("a directory");
    namespaces.enter(1, || work(folder.path()));
}

#[test]
fn commands_find_the_socket_of_the_node_in_this_folder() {
    on_a_machine(|folder| {
        let node = command(folder, "serve").stderr(Stdio::null()).spawn().expect("starts");
        let _node = Running(node);
        let formed = run(folder, "cluster init --wait");
        assert_eq!(formed.code, Some(0), "{formed:?}");
        local_commands_need_no_key(folder);
    });
}

#[test]
fn commands_use_another_node_of_a_development_cluster() {
    on_a_machine(|folder| {
        let mut dev = command(folder, "dev -o json --data-dir cluster")
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("starts");
        let mut line = String::new();
        let stdout = dev.stdout.take().expect("a pipe");
        let _dev = Running(dev);
        BufReader::new(stdout).read_line(&mut line).expect("a line");
        let ready: Value = serde_json::from_str(&line).expect("JSON");
        local_commands_need_no_key(folder);

        let first = ready["nodes"][0]["pid"].as_u64().expect("a pid");
        signal(u32::try_from(first).expect("a pid"), "KILL");
        eventually("the other process answers", SOON, || {
            let said = run(folder, "node ls -o json");
            (said.code == Some(0) && said.stderr.contains("cannot reach 127.0.0.1:18083")).then_some(())
        });
        let named = run(folder, "node ls --api 127.0.0.1:18083");
        assert_eq!(named.code, Some(4), "{named:?}");
    });
}
