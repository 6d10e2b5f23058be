//! MySQL 8.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use super::mariadb::{create_user, run_client};
use super::server::{Sandbox, Server};
use super::{program, tools_dir};

/// A database `plant` with the user `rookery`. It takes many seconds to initialize, so tests should share one.
pub struct MySql {
    pub server: Server,
}

impl MySql {
    /// Starts a server; `None` if this machine has no MySQL.
    pub fn start() -> Option<Self> {
        // The full path, because MariaDB installs programs with the same names.
        let mysqld = program(&installed("mysqld").to_string_lossy())?;
        let mut sandbox = Sandbox::create();
        let (data, temporary) = (sandbox.folder("data"), sandbox.folder("tmp"));
        let command = |sandbox: &Sandbox| {
            // An unprivileged user may have no access to the tools directory. Other users than root ignore `--user`.
            let mut command = sandbox.command(&mysqld);
            command.args(["--no-defaults", "--user=root", "--skip-log-bin", "--performance-schema=OFF"]);
            // Processes are killed here, not machines, so the disk need not keep up.
            command.args(["--innodb-flush-method=nosync", "--innodb-doublewrite=OFF"]);
            command
                .arg("--innodb-redo-log-capacity=8M")
                .arg("--datadir")
                .arg(&data)
                .env("TMPDIR", &temporary);
            command
        };
        sandbox.prepare(command(&sandbox).arg("--initialize-insecure"));

        let address = sandbox.address();
        let mut command = command(&sandbox);
        command.args(["--mysqlx=OFF", "--bind-address=127.0.0.1", &format!("--port={}", address.port())]);
        command.arg("--socket").arg(data.join("socket"));
        let server =
            Server::start("MySQL", sandbox, address, command, |address| run(address, "", "SELECT 1").is_ok());
        run(address, "", &create_user()).expect("root may do that");
        Some(MySql { server })
    }

    /// The URL for a flow; the node needs the password as the secret `database`.
    pub fn url(&self) -> String {
        format!("mysql://rookery:${{secret.database}}@{}/plant", self.server.address)
    }

    /// Runs a statement and returns the rows, with tabs between the columns.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    pub fn query(&self, sql: &str) -> Vec<String> {
        run(self.server.address, "plant", sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }
}

fn installed(name: &str) -> PathBuf {
    std::path::absolute(tools_dir().join("mysql/bin").join(name)).expect("a working directory")
}

fn run(address: SocketAddr, database: &str, sql: &str) -> Result<Vec<String>, String> {
    run_client(Command::new(installed("mysql")), address, database, sql)
}
