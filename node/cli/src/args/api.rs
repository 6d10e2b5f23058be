//! Which node a command talks to, its credentials, and `rookery apikey`

use std::io::{BufRead as _, Read as _, stdin};
use std::path::PathBuf;
use std::time::Duration;

use auth::{Password, Role};
use clap::{Args, Subcommand};
use util::text;

use super::value::{api_address, duration};

/// Longest API key, bytes: what fits a header.
const KEY_MAX_BYTES: u64 = 1_024;

/// Which node to talk to.
#[derive(Args, Clone, Debug)]
pub struct ApiArgs {
    #[command(flatten)]
    pub api: NodeArgs,
}

#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// A node's HTTP API: HOST, HOST:PORT, https://HOST:PORT, or on the node's machine unix:PATH, with the
    /// path of its api.socket, which requires no key. Without it: 127.0.0.1:18083, or if that does not answer or
    /// requires a key and none is given, the api.socket of a node on this machine.
    #[arg(id = "api", long, env = "ROOKERY_API", value_name = "ADDRESS", value_parser = api_address)]
    pub address: Option<String>,
    /// A file with an API key, or - for a line of stdin. Without it, the key is in ROOKERY_API_TOKEN,
    /// if one is needed.
    #[arg(id = "api-token-file", long, value_name = "FILE|-", value_parser = key_in)]
    pub key: Option<Password>,
    /// PEM file with the CA certificates that verify the certificate of an https:// node. Without it: those
    /// that this machine trusts.
    #[arg(id = "api-ca-file", long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum ApiKeyCommand {
    /// List the keys.
    Ls(ApiArgs),
    /// Make a key and print it. It cannot be shown again: if it is lost, remove it and make another. Once there
    /// is a key, programs on the nodes' machines need one too, except on a node's socket.
    #[command(
        after_long_help = "Example:\n  rookery apikey add dashboard --role viewer --for 90d\n  rookery apikey add notifier --role publisher --topic 'chat/#'"
    )]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// The key's name, which also appears in the audit log.
        name: String,
        /// viewer: see what is not private. operator: also see messages, and manage clients, messages and running
        /// nodes. admin: everything. publisher: only publish. groups: only manage groups of users.
        #[arg(long)]
        role: Role,
        /// Restrict a key with the role publisher or groups to this topic filter.
        #[arg(long, value_name = "FILTER")]
        topic: Option<String>,
        /// For how long; without it, until the key is removed.
        #[arg(long, value_parser = duration)]
        r#for: Option<Duration>,
    },
    /// Remove a key, which is then no longer accepted.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `apikey ls` shows.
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
    if key.is_empty() { Err("it contains no key".to_owned()) } else { Ok(Password::new(&key)) }
}
