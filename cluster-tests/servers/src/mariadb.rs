//! MariaDB.

use std::net::SocketAddr;
use std::process::Command;

use super::server::{Sandbox, Server};
use super::{PASSWORD, at, lines, program};

/// A database `plant` with the user `rookery`.
pub struct MariaDb {
    pub server: Server,
}

impl MariaDb {
    /// Starts a server; `None` if this machine has no MariaDB.
    pub fn start() -> Option<Self> {
        let (install, mariadbd) = (program("mariadb-install-db")?, program("mariadbd")?);
        program("mariadb")?;
        let mut sandbox = Sandbox::create();
        let data = sandbox.folder("data");
        // The first argument: no settings of this machine.
        let mut command = sandbox.unprivileged(&install);
        command.args(["--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db"]);
        // This program takes no option in two words.
        let datadir = format!("--datadir={}", data.display());
        // Temporary tables have the same names in all servers.
        sandbox.prepare(command.arg(&datadir).env("TMPDIR", &data));

        let address = sandbox.address();
        let mut command = sandbox.unprivileged(&mariadbd);
        command.args(["--no-defaults", "--bind-address=127.0.0.1", &format!("--port={}", address.port())]);
        command.arg(&datadir).arg("--socket").arg(data.join("socket")).env("TMPDIR", &data);
        // Processes are killed here, not machines, so the disk need not keep up.
        command.arg("--innodb-flush-log-at-trx-commit=2");
        let server = Server::start("MariaDB", sandbox, address, command, |address| {
            run(address, "", "SELECT 1").is_ok()
        });
        run(address, "", &create_user()).expect("root may do that");
        Some(MariaDb { server })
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

fn run(address: SocketAddr, database: &str, sql: &str) -> Result<Vec<String>, String> {
    run_client(Command::new("mariadb"), address, database, sql)
}

/// Runs a statement as root with the client of MariaDB or of MySQL.
pub fn run_client(
    mut client: Command,
    address: SocketAddr,
    database: &str,
    sql: &str,
) -> Result<Vec<String>, String> {
    client.args(["--no-defaults", "--batch", "--raw", "--skip-column-names", "--user=root"]);
    lines(client.args(at(address)).args(["--execute", sql, database]))
}

/// Creates the database and the user of the tests.
pub fn create_user() -> String {
    let password = PASSWORD.replace('\'', "''");
    format!(
        "CREATE DATABASE plant; CREATE USER rookery IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO rookery"
    )
}
