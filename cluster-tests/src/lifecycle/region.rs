//! One cluster of the search, and the commands that an operator runs against it.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, PATIENT, cli};
use crate::faults::WallClock;
use crate::http;
use crate::wait::{eventually, within};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code for a node without a leader or a lease, which passes.
const UNHEALTHY: i32 = 4;
/// The password of the center's users, which every region has as the secret `center`.
pub(super) const PASSWORD: &str = "a-long-passphrase";

/// Runs a command whose arguments contain no spaces.
pub(super) fn try_command(api: SocketAddr, line: &str) -> CommandOutput {
    cli::run_json(api, &line.split(' ').collect::<Vec<_>>(), "")
}

/// Like [`try_command`], for one that must succeed.
#[track_caller]
pub(super) fn command(api: SocketAddr, line: &str) {
    command_with(api, &line.split(' ').collect::<Vec<_>>());
}

#[track_caller]
pub(super) fn command_with(api: SocketAddr, arguments: &[&str]) {
    let output = when_healthy(api, arguments);
    assert_eq!(output.code, Some(0), "rookery {arguments:?}: {output:?}");
}

#[track_caller]
pub(super) fn command_with_input(api: SocketAddr, line: &str, input: &str) {
    let output = cli::run_json(api, &line.split(' ').collect::<Vec<_>>(), input);
    assert_eq!(output.code, Some(0), "rookery {line}: {output:?}");
}

/// Runs a command, and repeats it while the cluster is electing a leader.
pub(super) fn when_healthy(api: SocketAddr, arguments: &[&str]) -> CommandOutput {
    let attempt = || cli::run_json(api, arguments, "");
    within(AGREE_TIMEOUT, || Some(attempt()).filter(|output| output.code != Some(UNHEALTHY)))
        .unwrap_or_else(attempt)
}

/// The items that an `ls` command prints, or none if it fails.
pub(super) fn list(api: SocketAddr, line: &str) -> Vec<Value> {
    serde_json::from_str(&try_command(api, line).stdout).unwrap_or_default()
}

pub(super) fn archive_status(api: SocketAddr) -> Value {
    eventually("the status of the archive", AGREE_TIMEOUT, || match http::get(api, "/api/v1/archive") {
        Ok((200, body)) => serde_json::from_str(&body).ok(),
        _ => None,
    })
}

/// What the nodes of a region do when they start without data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Standby,
    AwaitsBackup,
    /// A primary without an archive.
    Unarchived,
}

pub(super) struct Region {
    pub cluster: Cluster,
    pub clock: WallClock,
    /// A symbolic link that stands for this region's mount of the shared archive.
    pub mount: PathBuf,
}

impl Region {
    /// Configures nodes without starting them.
    pub fn new(nodes: usize, archive: &Path, role: Role) -> Self {
        let mut cluster = Cluster::forming(nodes, nodes);
        let mount = cluster.path().join("mount");
        fs::create_dir_all(archive).expect("the directory of the archive");
        symlink(archive, &mount).expect("mounted");
        let secrets = cluster.path().join("secrets");
        fs::create_dir(&secrets).expect("the directory of the secrets");
        fs::write(secrets.join("center"), PASSWORD).expect("the secret is written");
        let mut config = format!(
            "{PATIENT}wait_for_restore = {}\n\
             [flows]\nallowed_networks = ['127.0.0.1']\nsecrets_dir = {secrets:?}\n",
            role == Role::AwaitsBackup,
        );
        if role != Role::Unarchived {
            let is_standby = role == Role::Standby;
            config += &format!("[archive]\nurl = 'file://{}'\nstandby = {is_standby}\n", mount.display());
        }
        let clock = WallClock::new().expect("the clock library compiles");
        for i in 1..=nodes {
            cluster.node(i).configure(&config);
            clock.install(cluster.node(i));
        }
        Region { cluster, clock, mount }
    }

    pub fn spawned(nodes: usize, archive: &Path, role: Role) -> Self {
        let mut region = Region::new(nodes, archive, role);
        region.spawn_missing();
        region
    }

    /// Starts the nodes that are down, and waits until all answer.
    pub fn spawn_missing(&mut self) {
        let running = self.running();
        for i in (1..=self.cluster.len()).filter(|i| !running.contains(i)) {
            self.cluster.node(i).spawn();
        }
        for i in 1..=self.cluster.len() {
            self.cluster.node(i).wait_live();
        }
    }

    fn running(&mut self) -> Vec<usize> {
        (1..=self.cluster.len()).filter(|i| self.cluster.node(*i).running()).collect()
    }

    /// The API of the first running node.
    #[track_caller]
    pub fn api(&mut self) -> SocketAddr {
        let first = *self.running().first().expect("a running node");
        self.cluster.api(first)
    }

    /// The MQTT listener of the first running node.
    #[track_caller]
    pub fn mqtt(&mut self) -> SocketAddr {
        let first = *self.running().first().expect("a running node");
        self.cluster.mqtt(first)
    }

    pub fn apis(&mut self) -> Vec<SocketAddr> {
        let running = self.running();
        running.into_iter().map(|i| self.cluster.api(i)).collect()
    }

    /// Waits until all running nodes serve at the same time.
    pub fn wait_ready(&mut self) {
        let running = self.running();
        eventually("the running nodes are ready", READY_TIMEOUT, || {
            running.iter().all(|i| self.cluster.node(*i).answers("/readyz")).then_some(())
        });
    }

    /// Restarts all nodes gracefully, with another directory behind their original URL.
    pub fn remount(&mut self, directory: &Path) {
        self.cluster.stop_all();
        fs::remove_file(&self.mount).expect("unmounted");
        symlink(directory, &self.mount).expect("mounted");
        let mount = self.mount.clone();
        self.start_at(&mount);
    }

    /// Restarts all nodes gracefully, with another URL.
    pub fn move_archive(&mut self, directory: &Path) {
        self.cluster.stop_all();
        self.start_at(directory);
    }

    fn start_at(&mut self, archive: &Path) {
        self.set_archive_url(archive);
        self.cluster.start_all();
    }

    /// Takes effect at the next start.
    pub fn set_archive_url(&mut self, archive: &Path) {
        let url = format!("file://{}", archive.display());
        for i in 1..=self.cluster.len() {
            self.cluster.node(i).set_variable("ROOKERY__ARCHIVE__URL", &url);
        }
    }

    /// Takes effect at the next start.
    pub fn set_binary(&mut self, binary: &Path) {
        for i in 1..=self.cluster.len() {
            self.cluster.node(i).set_binary(binary);
        }
    }

    pub fn kill(&mut self) {
        for i in 1..=self.cluster.len() {
            self.cluster.kill9(i);
        }
    }

    /// Kills the nodes and deletes their data. Their logs and ports remain until the region is dropped.
    pub fn destroy(&mut self) {
        self.kill();
        for i in 1..=self.cluster.len() {
            fs::remove_dir_all(self.cluster.node(i).data_dir()).expect("the data is deleted");
        }
    }
}
