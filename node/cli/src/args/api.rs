//! Which node a command talks to, its credentials, and `rookery apikey`

use std::io::{BufRead as _, Read as _, stdin};
use std::path::PathBuf;
use std::time::Duration;

use auth::{Password, Role};
use clap::{Args, Subcommand};
use mqtt::Tenant;
use util::text;

use super::value::{api_address, duration};

/// Largest file with an API key or a single sign-on token, in bytes. It leaves room for UTF-16.
const KEY_MAX_BYTES: u64 = 4 * auth_backends::jwt::oidc::TOKEN_MAX_BYTES as u64;

/// Which node to talk to.
#[derive(Args, Clone, Debug)]
pub struct ApiArgs {
    #[command(flatten)]
    pub api: NodeArgs,
}

#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// Node API address: HOST, HOST:PORT, https://HOST:PORT, or unix:PATH for a local api.socket, which needs no
    /// key. Defaults to 127.0.0.1:18083, and falls back to a local node's socket if that is unreachable, uses
    /// TLS, or requires a key and none is given. Until a key exists, any loopback address falls back to its node's socket.
    #[arg(id = "api", long, env = "ROOKERY_API", value_name = "ADDRESS", value_parser = api_address)]
    pub address: Option<String>,
    /// File containing the API key, or - to read one line from stdin. Defaults to the key in ROOKERY_API_TOKEN.
    #[arg(id = "api-token-file", long, value_name = "FILE|-", value_parser = key_in)]
    pub key: Option<Password>,
    /// CA certificates (PEM) for verifying an https:// node. Defaults to the system trust store.
    #[arg(id = "api-ca-file", long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Confine the command to this tenant, and use its local names and topics. Commands for the whole cluster refuse it.
    #[arg(long, env = "ROOKERY_TENANT", value_name = "NAME")]
    pub tenant: Option<Tenant>,
}

#[derive(Debug, Subcommand)]
pub enum ApiKeyCommand {
    /// List API keys.
    Ls(ApiArgs),
    /// Create an API key and print it once. A lost key must be removed and recreated. Once a key has been created, local
    /// clients need one too, except over the node's Unix socket. A key created in a tenant is limited to that tenant.
    #[command(
        after_long_help = "Example:\n  rookery apikey add dashboard --role viewer --for 90d\n  rookery apikey add notifier --role publisher --topic 'chat/#'"
    )]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// The key's name, which also appears in the audit log.
        name: String,
        /// viewer: read non-private data. operator: also read messages, and manage clients, messages and running
        /// nodes. admin: full access. publisher: publish only. groups: manage user groups only. reviewer: run
        /// `apply --dry-run` only.
        #[arg(long)]
        role: Role,
        /// Restrict a key with the role publisher or groups to this topic filter.
        #[arg(long, value_name = "FILTER")]
        topic: Option<String>,
        /// Key lifetime. By default, it never expires.
        #[arg(long, value_parser = duration)]
        r#for: Option<Duration>,
    },
    /// Revoke an API key.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// Key name.
        name: String,
    },
}

/// Reads the key while the options are parsed: stdin can be read only once, and a command may make several
/// requests. Only the first line is read; the rest is for other options, such as `--password-file -`.
fn key_in(path: &str) -> Result<Password, String> {
    let mut file = Vec::new();
    let read = if path == "-" {
        stdin().lock().read_until(b'\n', &mut file)
    } else {
        std::fs::File::open(path).and_then(|open| open.take(KEY_MAX_BYTES).read_to_end(&mut file))
    };
    read.map_err(|error| error.to_string())?;
    let key = text::secret(&file);
    if key.is_empty() { Err("no key found".to_owned()) } else { Ok(Password::new(&key)) }
}
