//! PostgreSQL.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::server::{Sandbox, Server};
use super::{PASSWORD, at, lines, program};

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
        let programs = programs()?;
        let mut sandbox = Sandbox::create();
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
        command.args(arguments);
        let server = Server::start("PostgreSQL", sandbox, address, command, |address| {
            run(address, "SELECT 1").is_ok()
        });
        Some(Postgres { server })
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
