//! PgBouncer.

use super::server::{Sandbox, Server, listens};
use super::{PASSWORD, Postgres, program};

/// A pooler in transaction mode that uses its server connections in turn, so that no session state survives.
pub struct PgBouncer {
    pub server: Server,
}

impl PgBouncer {
    /// Starts a pooler for all databases of a server; `None` if this machine has no PgBouncer.
    pub fn start(postgres: &Postgres) -> Option<Self> {
        Self::start_in(postgres, "transaction")
    }

    pub fn start_in(postgres: &Postgres, pool_mode: &str) -> Option<Self> {
        let pgbouncer = program("pgbouncer")?;
        let mut sandbox = Sandbox::create();
        let address = sandbox.address();
        let users = sandbox.write("users", &format!("\"rookery\" \"{}\"\n", PASSWORD.replace('"', "\"\"")));
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = scram-sha-256\nauth_file = {}\npool_mode = {pool_mode}\nserver_round_robin = 1\n",
            postgres.server.address.port(),
            address.port(),
            users.display(),
        );
        let mut command = sandbox.unprivileged(&pgbouncer);
        command.arg(sandbox.write("pgbouncer.ini", &settings));
        Some(PgBouncer { server: Server::start("PgBouncer", sandbox, address, command, listens) })
    }

    /// The URL for a flow; the node needs the password as the secret `database`.
    pub fn url(&self) -> String {
        format!("postgres://rookery:${{secret.database}}@{}/postgres", self.server.address)
    }
}
