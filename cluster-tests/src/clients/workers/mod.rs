//! The example workers of `docs/examples/workers/`, unmodified. Each runs the same [scenario] on its own work queue.

mod process;
mod scenario;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

use super::{Client, Version, jvm};
use crate::tools;

pub use scenario::play;

/// An example worker.
#[derive(Debug)]
pub struct Program {
    /// The name of its library in [`CLIENTS`](super::CLIENTS).
    client: &'static str,
    version: Version,
    /// Relative to `docs/examples/workers/`.
    source: &'static str,
}

const PROGRAMS: [Program; 7] = [
    Program { client: "paho-mqtt (Python)", version: Version::V311, source: "python/worker.py" },
    Program { client: "MQTT.js (Node.js)", version: Version::V5, source: "javascript/worker.mjs" },
    Program { client: "HiveMQ MQTT Client (Java)", version: Version::V5, source: "java/HiveMqWorker.java" },
    Program { client: "Paho Java", version: Version::V311, source: "java/Paho3Worker.java" },
    Program { client: "Paho Java", version: Version::V5, source: "java/Paho5Worker.java" },
    Program { client: "Paho Go", version: Version::V311, source: "go/paho3/main.go" },
    Program { client: "Paho Go", version: Version::V5, source: "go/paho5/main.go" },
];

/// The test CA, in the formats that replace each runtime's default trust store.
struct Trust {
    pem: PathBuf,
    pkcs12: PathBuf,
}

const TRUST_STORE_PASSWORD: &str = "changeit";

impl Trust {
    fn new(pem: PathBuf) -> Self {
        let pkcs12 = pem.with_extension("p12");
        let mut keytool = Command::new("keytool");
        keytool.args(["-importcert", "-noprompt", "-storepass", TRUST_STORE_PASSWORD]);
        let output = keytool.arg("-file").arg(&pem).arg("-keystore").arg(&pkcs12).output();
        let output = output.expect("keytool runs; scripts/test-tools clients installs it");
        assert!(output.status.success(), "keytool: {output:?}");
        Trust { pem, pkcs12 }
    }
}

impl Program {
    /// The command that runs what `scripts/test-tools` has built from the source.
    fn command(&self, trust: &Trust) -> Command {
        let built = tools::tools_dir().join("workers");
        let (language, file) = self.source.split_once('/').expect("a folder per language");
        let mut command;
        match language {
            "python" => {
                command = tools::python();
                command.arg(tools::repository().join("docs/examples/workers").join(self.source));
            }
            "javascript" => {
                // ES modules ignore NODE_PATH, so run a link that is below `node_modules`' parent.
                command = tools::node();
                command.arg("--preserve-symlinks-main").arg(built.join(file));
            }
            "java" => {
                command = jvm(&built);
                command.arg(format!("-Djavax.net.ssl.trustStore={}", trust.pkcs12.display()));
                command.arg(format!("-Djavax.net.ssl.trustStorePassword={TRUST_STORE_PASSWORD}"));
                command.arg(file.trim_end_matches(".java"));
            }
            _ => command = Command::new(built.join(file.trim_end_matches("/main.go"))),
        }
        command.env("SSL_CERT_FILE", &trust.pem).env("NODE_EXTRA_CA_CERTS", &trust.pem);
        command
    }
}

/// What a worker that passed the scenario did.
#[derive(Debug)]
struct Tally {
    /// Distinct jobs that it reported as done.
    done: usize,
    long_job_runs: usize,
    /// The reason of the only dead letter.
    dead_letter: String,
}

/// The result of one example worker.
#[derive(Debug)]
pub struct Row {
    program: &'static Program,
    outcome: Result<Tally, String>,
}

/// The failures, each with its program.
pub fn failures(rows: &[Row]) -> Vec<String> {
    let failure = |row: &Row| Some(format!("{}: {}", row.program.source, row.outcome.as_ref().err()?));
    rows.iter().filter_map(failure).collect()
}

/// The rows as Markdown, for a page in `docs/reference/`.
pub fn table(rows: &[Row]) -> String {
    let mut text = String::from(
        "| client | version | MQTT | program | good jobs done | runs of the long job | dead letters | `$reader` |\n\
         |---|---|---|---|---|---|---|---|\n",
    );
    for Row { program: Program { client, version, source }, outcome } in rows {
        let library = Client::named(client).version(*version);
        let _ =
            write!(text, "| {client} | {library} | {version} | [{source}](../examples/workers/{source}) |");
        let _ = match outcome {
            Ok(Tally { done, long_job_runs, dead_letter }) => {
                let good = scenario::JOBS - 1;
                writeln!(text, " {done} of {good} | {long_job_runs} | 1: `{dead_letter}` | ok |")
            }
            Err(_) => writeln!(text, "{}", " **fail** |".repeat(4)),
        };
    }
    text
}
