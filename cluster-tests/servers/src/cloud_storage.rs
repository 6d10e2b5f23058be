//! Emulators of Azure Blob Storage and Google Cloud Storage, each with one empty bucket.

use std::fs;
use std::path::PathBuf;

use serde_json::json;

use crate::server::{Sandbox, Server, listens};
use crate::{http, program, skip, tools_dir};

const BUCKET: &str = "backups";
const AZURE_ACCOUNT: &str = "rookery";
const AZURE_KEY: &str = "b25seSBmb3IgdGhlIGVtdWxhdG9y";

pub struct CloudStorage {
    /// The `[archive]` section for the bucket.
    pub config: String,
    _servers: Vec<Server>,
}

fn emulator(path: &str) -> Option<PathBuf> {
    let found = fs::canonicalize(tools_dir().join("cloud-storage").join(path)).ok();
    if found.is_none() {
        skip(&format!("{path} is not installed; run `scripts/test-tools cloud-storage`"));
    }
    found
}

fn section(scheme: &str, endpoint: &str, credentials: &Sandbox) -> String {
    let dir = credentials.path();
    format!(
        "[archive]\nurl = '{scheme}://{BUCKET}/prod'\nendpoint = '{endpoint}'\ncredentials_dir = {dir:?}\n"
    )
}

impl CloudStorage {
    /// Azurite, which checks signatures.
    pub fn azure() -> Option<Self> {
        let azurite = emulator("node_modules/.bin/azurite-blob")?;
        let node = program("node")?;
        let mut sandbox = Sandbox::create();
        let address = sandbox.address();
        let endpoint = format!("http://{address}/{AZURE_ACCOUNT}");
        sandbox.write("account-key", AZURE_KEY);
        let config = format!("{}account = '{AZURE_ACCOUNT}'\n", section("az", &endpoint, &sandbox));

        let mut command = sandbox.command(&node);
        command.arg(azurite).args(["--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck"]);
        command.args(["--blobHost", &address.ip().to_string(), "--blobPort", &address.port().to_string()]);
        command.env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{AZURE_KEY}"));
        let server = Server::start("azurite", sandbox, address, command, listens);

        let script = server.sandbox.write("container.mjs", include_str!("azurite-container.mjs"));
        let mut create = server.sandbox.command(&node);
        server.sandbox.prepare(create.arg(script).args([
            endpoint.as_str(),
            BUCKET,
            AZURE_ACCOUNT,
            AZURE_KEY,
        ]));
        Some(Self { config, _servers: vec![server] })
    }

    /// fake-gcs-server behind `gcs-proxy`. It accepts any token.
    pub fn google() -> Option<Self> {
        let fake = emulator("fake-gcs-server")?;
        let proxy = emulator("gcs-proxy")?;
        let openssl = program("openssl")?;
        let mut sandbox = Sandbox::create();
        let upstream = sandbox.address();
        let host = upstream.ip().to_string();
        let mut command = sandbox.command(&fake);
        command.args(["-scheme", "http", "-backend", "memory", "-host", &host, "-public-host", &host]);
        command.args(["-port", &upstream.port().to_string()]);
        let fake = Server::start("fake-gcs-server", sandbox, upstream, command, listens);
        let bucket = json!({ "name": BUCKET }).to_string();
        http::send(upstream, "POST", "/storage/v1/b", "application/json", &bucket).expect("the bucket");

        let mut sandbox = Sandbox::create();
        let address = sandbox.address();
        sandbox.prepare(sandbox.command(&openssl).args(["genpkey", "-algorithm", "RSA", "-out", "key"]));
        let key = fs::read_to_string(sandbox.path().join("key")).expect("the key");
        // The client signs its own token with this key, and contacts no token service.
        let account = json!({ "private_key": key, "private_key_id": "1", "client_email": "a@example.org" });
        sandbox.write("service-account.json", &account.to_string());
        let config = section("gs", &format!("http://{address}"), &sandbox);
        let mut command = sandbox.command(&proxy);
        command.args([address.to_string(), upstream.to_string()]);
        let proxy = Server::start("gcs-proxy", sandbox, address, command, listens);
        Some(Self { config, _servers: vec![proxy, fake] })
    }
}
