//! `rookery tls`

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::NodeArgs;
use super::value::duration_with_unit;

#[derive(Debug, Args)]
pub struct IssueArgs {
    /// The directory of ca.pem, ca.key and the issued files.
    #[arg(long, default_value = ".")]
    pub dir: PathBuf,
    /// How long the certificate is valid. It never outlasts the CA.
    #[arg(long = "for", value_name = "TIME", value_parser = duration_with_unit, default_value = "365d")]
    pub validity: Duration,
    /// Use RSA instead of ECDSA P-256, for older devices.
    #[arg(long)]
    pub rsa: bool,
}

#[derive(Debug, Subcommand)]
pub enum TlsCommand {
    /// Create a private CA, and a certificate that all nodes share.
    ///
    /// Writes ca.pem, ca.key, server.pem and server.key. With --rsa, the CA has an RSA key, and server-rsa.pem and
    /// server-rsa.key are issued as well.
    #[command(after_long_help = "Example:\n  rookery tls init mqtt.example.org n1 n2 n3")]
    Init {
        /// The DNS names and IP addresses that clients connect to.
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        issue: IssueArgs,
        /// How long the CA is valid.
        #[arg(long = "ca-for", value_name = "TIME", value_parser = duration_with_unit, default_value = "3650d")]
        ca_validity: Duration,
    },
    /// Issue a server certificate.
    #[command(after_long_help = "Example:\n  rookery tls node --name n4 mqtt.example.org n4 10.0.0.4")]
    Node {
        /// The DNS names and IP addresses that clients connect to.
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        /// Write NAME.pem and NAME.key.
        #[arg(long, default_value = "server")]
        name: String,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Issue client certificates, as NAME.pem and NAME.key.
    #[command(after_long_help = "Example:\n  rookery tls device sensor-1 sensor-2")]
    Device {
        /// The Common Names, which serve as usernames.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// The subject's Organization, which can assign a tenant.
        #[arg(long)]
        organization: Option<String>,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Renew certificates, keeping their keys and names.
    #[command(after_long_help = "Examples:\n  rookery tls renew\n  rookery tls renew server --for 90d")]
    Renew {
        /// Renew NAME.pem now. Without a name: all certificates of the CA in the last third of their validity.
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// The directory of ca.pem, ca.key and the issued files.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// How long they are valid. Defaults to their previous validity.
        #[arg(long = "for", value_name = "TIME", value_parser = duration_with_unit)]
        validity: Option<Duration>,
    },
    /// List the certificates in a directory, the first to expire first.
    Ls {
        /// The directory.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
    },
    /// Show when the certificates, revocation lists and API keys of a running cluster expire.
    ///
    /// Also lists the client certificates that the nodes have seen in handshakes, the earliest expiry first.
    Status {
        #[command(flatten)]
        node: NodeArgs,
        /// List only the client certificates whose name, issuer or serial number contains this text.
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// The number of client certificates to list.
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=10_000))]
        limit: u32,
    },
}
