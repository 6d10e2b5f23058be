//! Clusters that were secured by the previous release's manual are upgraded under load, and refuse no rightful client.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cluster_tests::cluster::cli::previous_release;
use cluster_tests::cluster::{Cluster, CommandOutput, Setup, binary};
use cluster_tests::expected::{FEATURE_LEVEL, PREVIOUS_LEVEL};
use cluster_tests::{tls, wait};
use serde_json::Value;

use super::fleet::{Fleet, Login, PASSWORD, QUEUES, READINGS, USERS};
use super::{DRAIN, stop_and_replace};

/// Those of the production checklist, and one for a worker that only reads.
const RULES: [&str; 3] = [
    "allow user * any devices/${username}/#",
    "allow user backend any devices/#",
    "allow user worker subscribe devices/#",
];

/// The checklist sets this key, and the changelog says to delete it.
const METRICS_PUBLIC: &str = "ROOKERY__API__METRICS_PUBLIC";

/// Three nodes that serve only over TLS. The operator works on each with its own binary, through its socket.
struct Deployment {
    cluster: Cluster,
    releases: [PathBuf; 3],
    key_files: Vec<PathBuf>,
}

impl Deployment {
    /// Starts the previous release. `variables` is the configuration beyond TLS.
    fn start(variables: impl Fn(&Cluster) -> Vec<(&'static str, String)>) -> Self {
        let previous = previous_release();
        let settings = ["listeners.tcp.bind=", "listeners.ws.bind="].map(str::to_owned).into();
        let setup = Setup { binary: Some(previous.clone()), settings, ..Setup::default() };
        // The harness forms a cluster over plain HTTP.
        let mut cluster = Cluster::set_up(3, setup).expect("plain processes work on every machine");
        cluster.stop_all();
        let variables = variables(&cluster);
        for i in 1..=3 {
            variables.iter().for_each(|(name, value)| cluster.node(i).set_variable(name, value));
            cluster.node(i).spawn();
        }
        let mut this = Self { cluster, releases: [(); 3].map(|()| previous.clone()), key_files: Vec::new() };
        this.wait_for_level(PREVIOUS_LEVEL);
        for queue in QUEUES {
            this.run(1, &format!("queue add {queue} {READINGS} --prefetch 10 --max-attempts 100"));
        }
        this
    }

    fn try_run(&mut self, i: usize, line: &str, input: &str) -> CommandOutput {
        let socket = format!("unix:{}", self.cluster.node(i).data_dir().join("api.sock").display());
        let mut child = Command::new(&self.releases[i - 1])
            .args(line.split(' '))
            .args(["--api", &socket])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the command starts");
        // A command that reads no input may have exited already.
        let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
        child.wait_with_output().expect("the command exits").into()
    }

    #[track_caller]
    fn run(&mut self, i: usize, line: &str) -> String {
        let output = self.try_run(i, line, PASSWORD);
        assert_eq!(output.code, Some(0), "{line}: {output:?}");
        output.stdout
    }

    fn add_rules(&mut self) {
        for rule in RULES {
            self.run(1, &format!("rules add {rule}"));
        }
    }

    fn add_key(&mut self, name: &str, role: &str) {
        let file = self.cluster.path().join(format!("{name}.key"));
        fs::write(&file, self.run(1, &format!("apikey add {name} --role {role}"))).expect("written");
        self.key_files.push(file);
    }

    fn wait_for_level(&mut self, level: u32) {
        for i in 1..=3 {
            wait::eventually(&format!("n{i} serves at feature level {level}"), DRAIN, || {
                assert!(self.cluster.node(i).running(), "n{i} has exited");
                let output = self.try_run(i, "cluster status --wait --nodes 3 -o json", "");
                let status: Value = serde_json::from_str(&output.stdout).ok()?;
                (output.code == Some(0) && status["feature_level"] == level).then_some(())
            });
        }
    }

    /// Uses every key on every node, from a workstation that still has the previous release.
    fn use_keys(&self) {
        for (key_file, i) in self.key_files.iter().flat_map(|file| (1..=3).map(move |i| (file, i))) {
            let mut command = Command::new(previous_release());
            command.args(["cluster", "members", "--api", &format!("https://{}", self.cluster.api(i))]);
            command.arg("--api-ca-file").arg(self.cluster.ca_file()).arg("--api-token-file").arg(key_file);
            let output = command.output().expect("the command runs");
            assert!(output.status.success(), "{} on n{i}: {output:?}", key_file.display());
        }
    }

    /// Follows `docs/how-to/upgrade.md` and the changelog.
    fn upgrade_under_load(mut self, login: Login) {
        let mut fleet = Fleet::start(&self.cluster, login);
        fleet.exercise(&self.cluster);
        for (i, level) in [(1, PREVIOUS_LEVEL), (2, PREVIOUS_LEVEL), (3, FEATURE_LEVEL)] {
            self.run(i, "node drain");
            stop_and_replace(&mut self.cluster, i, &binary());
            self.releases[i - 1] = binary();
            self.cluster.node(i).remove_variable(METRICS_PUBLIC);
            self.cluster.node(i).spawn();
            self.wait_for_level(level);
            fleet.exercise(&self.cluster);
            self.use_keys();
        }
        fleet.verify(&self.cluster);
        println!("the ACL after the upgrade:\n{}", self.run(1, "rules ls"));
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
#[ignore = "upgrade: needs a build of the previous release"]
fn a_cluster_from_the_production_checklist_refuses_no_rightful_client() {
    let mut deployment = Deployment::start(|cluster| {
        vec![
            ("ROOKERY__AUTH__REQUIRED", "true".to_owned()),
            ("ROOKERY__API__CERT_FILE", text(&cluster.path().join(tls::CERT_FILE))),
            ("ROOKERY__API__KEY_FILE", text(&cluster.path().join(tls::KEY_FILE))),
            (METRICS_PUBLIC, "false".to_owned()),
        ]
    });
    deployment.add_rules();
    for user in USERS {
        deployment.run(1, &format!("users add {user}"));
    }
    deployment.add_key("admin", "admin");
    deployment.add_key("prometheus", "viewer");
    deployment.upgrade_under_load(Login::Password);
}

fn with_certificates_only() -> Deployment {
    Deployment::start(|cluster| {
        vec![
            ("ROOKERY__LISTENERS__TLS__CA_FILE", text(&cluster.ca_file())),
            ("ROOKERY__LISTENERS__TLS__REQUIRE_CLIENT_CERT", "true".to_owned()),
            ("ROOKERY__LISTENERS__WSS__CA_FILE", text(&cluster.ca_file())),
            ("ROOKERY__LISTENERS__WSS__REQUIRE_CLIENT_CERT", "true".to_owned()),
        ]
    })
}

#[test]
#[ignore = "upgrade: needs a build of the previous release"]
fn a_cluster_with_certificates_and_rules_refuses_no_rightful_client() {
    let mut deployment = with_certificates_only();
    deployment.add_rules();
    deployment.upgrade_under_load(Login::Certificate);
}

#[test]
#[ignore = "upgrade: needs a build of the previous release"]
fn a_cluster_with_certificates_and_no_rules_refuses_no_rightful_client() {
    with_certificates_only().upgrade_under_load(Login::Certificate);
}
