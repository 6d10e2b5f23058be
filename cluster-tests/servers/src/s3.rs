//! S3-compatible servers, each with one empty bucket.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::server::{Sandbox, Server, listens};
use crate::wait::eventually;
use crate::{skip, tools_dir};

const TIMEOUT: Duration = Duration::from_secs(60);

pub struct S3 {
    pub server: Server,
    pub endpoint: String,
}

fn program(name: &str) -> Option<PathBuf> {
    let found = fs::canonicalize(tools_dir().join("s3/bin").join(name)).ok();
    if found.is_none() {
        skip(&format!("{name} is not installed; run `scripts/test-tools servers`"));
    }
    found
}

impl S3 {
    pub const BUCKET: &str = "backups";
    /// In the format that Garage requires.
    pub const KEY_ID: &str = "GK0123456789abcdef01234567";
    pub const SECRET: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";

    /// Over TLS, with this certificate and key (PEM). An object is the directory `data/BUCKET/NAME`.
    pub fn minio(data: &Path, cert: &str, key: &str) -> Option<Self> {
        let (minio, mut sandbox) = (program("minio")?, Sandbox::create());
        let address = sandbox.address();
        sandbox.write("public.crt", cert);
        sandbox.write("private.key", key);
        fs::create_dir_all(data.join(Self::BUCKET)).expect("the bucket");
        let mut command = sandbox.command(&minio);
        command.args(["server", "--certs-dir", ".", "--address", &address.to_string()]).arg(data);
        command.env("MINIO_ROOT_USER", Self::KEY_ID).env("MINIO_ROOT_PASSWORD", Self::SECRET);
        command.env("MINIO_UPDATE", "off").env("MINIO_BROWSER", "off").env("HOME", sandbox.path());
        let server = Server::start("minio", sandbox, address, command, listens);
        Some(Self { server, endpoint: format!("https://{address}") })
    }

    /// It ignores create-only writes.
    pub fn garage() -> Option<Self> {
        let (garage, mut sandbox) = (program("garage")?, Sandbox::create());
        let [address, rpc]: [SocketAddr; 2] = [sandbox.address(), sandbox.address()];
        let config = format!(
            "metadata_dir = 'meta'\ndata_dir = 'data'\nreplication_factor = 1\nrpc_bind_addr = '{rpc}'\n\
             rpc_public_addr = '{rpc}'\nrpc_secret = '{}'\n[s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{address}'\n",
            Self::SECRET
        );
        sandbox.write("garage.toml", &config);
        let command = |sandbox: &Sandbox, line: &str| {
            let mut command = sandbox.command(&garage);
            command.args(["-c", "garage.toml"]).args(line.split(' '));
            command
        };
        let serve = command(&sandbox, "server");
        let server = Server::start("garage", sandbox, address, serve, listens);
        let id = fs::read(server.sandbox.path().join("meta/node_key.pub")).expect("the node's ID");
        for line in [
            format!("layout assign -z a -c 1G {:02x}{:02x}", id[0], id[1]),
            "layout apply --version 1".to_owned(),
            format!("bucket create {}", Self::BUCKET),
            format!("key import --yes {} {}", Self::KEY_ID, Self::SECRET),
            format!("bucket allow --read --write {} --key {}", Self::BUCKET, Self::KEY_ID),
        ] {
            eventually(&line, TIMEOUT, || {
                command(&server.sandbox, &line).status().ok().filter(|it| it.success())
            });
        }
        Some(Self { server, endpoint: format!("http://{address}") })
    }
}
