//! PostgreSQL.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::server::{Sandbox, Server};
use super::{PASSWORD, at, lines, program, tools_dir};

/// A database `postgres` with the user `rookery`.
pub struct Postgres {
    pub server: Server,
}

impl Postgres {
    /// Starts a server; `None` if this machine has no PostgreSQL.
    pub fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// Like [`start`](Self::start), with more arguments for the server.
    pub fn start_with(arguments: &[&str]) -> Option<Self> {
        Some(Self::launch(&programs()?, Sandbox::create(), arguments))
    }

    /// Starts a server that has loaded TimescaleDB; `None` if it is not installed. No database has the extension yet.
    pub fn start_timescale() -> Option<Self> {
        const PROGRAMS: &str = "usr/lib/postgresql/17/bin";
        let installed = std::path::absolute(tools_dir().join("timescaledb")).expect("a working directory");
        program(&installed.join(PROGRAMS).join("postgres").to_string_lossy())?;
        // The client.
        programs()?;
        // PostgreSQL refuses to run as root, and other users may have no access to the tools directory.
        let sandbox = Sandbox::create();
        sandbox.prepare(sandbox.command(Path::new("cp")).arg("-a").arg(installed.join("usr")).arg("."));
        let settings = ["shared_preload_libraries=timescaledb", "timescaledb.telemetry_level=off", "jit=off"];
        let arguments = settings.map(|setting| ["-c", setting]);
        Some(Self::launch(&sandbox.path().join(PROGRAMS), sandbox, arguments.as_flattened()))
    }

    fn launch(programs: &Path, mut sandbox: Sandbox, arguments: &[&str]) -> Self {
        let (data, password) = (sandbox.folder("data"), sandbox.write("password", PASSWORD));
        let mut initdb = sandbox.unprivileged(&programs.join("initdb"));
        initdb.args(["--username=rookery", "--auth=scram-sha-256", "--no-sync"]);
        initdb.args(["--encoding=UTF8", "--locale=C"]);
        sandbox.prepare(initdb.arg("--pwfile").arg(&password).arg(&data));

        let address = sandbox.address();
        let mut command = sandbox.unprivileged(&programs.join("postgres"));
        command.arg("-D").arg(&data).args(["-p", &address.port().to_string()]);
        // Processes are killed here, not machines, so the disk need not keep up.
        for setting in ["listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off"] {
            command.args(["-c", setting]);
        }
        // A killed server would leak its POSIX segments in /dev/shm. These files are deleted with the sandbox.
        command.args(["-c", "dynamic_shared_memory_type=mmap"]);
        command.args(arguments);
        let server = Server::start("PostgreSQL", sandbox, address, command, |address| {
            run(address, "SELECT 1").is_ok()
        });
        Postgres { server }
    }

    /// The URL for a flow; the node needs the password as the secret `database`.
    pub fn url(&self) -> String {
        format!("postgres://rookery:${{secret.database}}@{}/postgres", self.server.address)
    }

    /// Runs a statement and returns the rows, with `|` between the columns.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    pub fn query(&self, sql: &str) -> Vec<String> {
        self.try_query(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Like [`query`](Self::query), for a statement that may fail, for example because a table is not there yet.
    pub fn try_query(&self, sql: &str) -> Result<Vec<String>, String> {
        run(self.server.address, sql)
    }
}

/// The folder of a version, with all its programs.
fn programs() -> Option<PathBuf> {
    let postgres = program("postgres")?.canonicalize().expect("a program");
    postgres.parent().map(Path::to_owned)
}

fn run(address: SocketAddr, sql: &str) -> Result<Vec<String>, String> {
    let mut command = Command::new(programs().expect("it runs").join("psql"));
    command.env("PGPASSWORD", PASSWORD).args(["-AtqX", "--username=rookery", "--dbname=postgres"]);
    command.args(at(address)).args(["--command", sql]);
    lines(&mut command)
}
