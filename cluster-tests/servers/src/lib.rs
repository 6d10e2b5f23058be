//! Third-party servers for tests and benchmarks, each with its data in a temporary directory. `scripts/test-tools servers`
//! installs them.
//!
//! This is a crate of its own so that the tests of the connectors need not build a node.

mod clickhouse;
mod cloud_storage;
mod haproxy;
mod hook;
mod http;
mod influxdb;
mod kafka;
mod mariadb;
mod mosquitto;
mod mysql;
mod nginx;
mod opensearch;
mod pgbouncer;
mod ports;
mod postgres;
mod redis;
mod s3;
mod server;
mod skip;
pub mod wait;

use std::env;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub use clickhouse::ClickHouse;
pub use cloud_storage::CloudStorage;
pub use haproxy::HaProxy;
pub use hook::{Answer, Hook, Request};
pub use influxdb::InfluxDb;
pub use kafka::Kafka;
pub use mariadb::MariaDb;
pub use mosquitto::Mosquitto;
pub use mysql::MySql;
pub use nginx::Nginx;
pub use opensearch::OpenSearch;
pub use pgbouncer::PgBouncer;
pub use ports::{PortBlock, Ports};
pub use postgres::Postgres;
pub use redis::Redis;
pub use s3::S3;
pub use server::{Sandbox, Server, listens, pause, signal};
pub use skip::{HostFeature, skip};

/// The password of the user `rookery` in the databases. Its characters mean something in URLs, SQL or shells.
pub const PASSWORD: &str = "p@ss:w/o?r%41d '\"";

/// The root of the repository.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The directory that `scripts/test-tools` installs to.
pub fn tools_dir() -> PathBuf {
    env::var_os("ROOKERY_TEST_TOOLS").map_or_else(|| repository().join("target/test-tools"), PathBuf::from)
}

/// Whether this process can make network namespaces, mount file systems and change its user.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Finds an installed program, or reports the current test as [skipped](skip()).
///
/// # Panics
/// In CI, if the program is not installed.
pub fn program(name: &str) -> Option<PathBuf> {
    let found = find_program(name);
    if found.is_none() {
        skip(&format!("{name} is not installed; run `scripts/test-tools servers`"));
    }
    found
}

/// Finds an installed program.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    // Debian keeps these folders out of the users' PATH.
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let others = versions.map(|version| version.path().join("bin")).chain(["/usr/sbin".into()]);
    let folders = env::split_paths(&path).chain([tools_dir().join("bin")]).chain(others);
    folders.map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// The address of a server, as clients of databases take it.
fn at(address: SocketAddr) -> [String; 2] {
    [format!("--host={}", address.ip()), format!("--port={}", address.port())]
}

/// The lines that a client prints.
///
/// # Errors
/// What it says when it fails.
fn lines(client: &mut Command) -> Result<Vec<String>, String> {
    let output = client.stdin(Stdio::null()).output().map_err(|error| format!("{client:?}: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}
