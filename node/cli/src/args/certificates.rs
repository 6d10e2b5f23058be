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

#[derive(Debug, Args)]
pub struct DeviceArgs {
    /// The Common Names, which serve as usernames.
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// The subject's Organization, which can assign a tenant.
    #[arg(long)]
    pub organization: Option<String>,
    /// Sign this certificate signing request (CSR) instead of generating a key; - reads stdin. Only its public key is used.
    #[arg(long, value_name = "FILE", conflicts_with = "rsa")]
    pub csr: Option<PathBuf>,
    /// Replace the device's existing files. Its earlier certificates stay valid until they are revoked.
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    pub issue: IssueArgs,
}

#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// Revoke every certificate of these devices, by file name or Common Name.
    #[arg(value_name = "NAME", required_unless_present = "serials")]
    pub names: Vec<String>,
    /// Keep the certificate in NAME.pem, and revoke the others. Its delivery must be confirmed.
    #[arg(long, conflicts_with = "serials")]
    pub superseded: bool,
    /// Revoke the certificate with this serial number. Repeatable.
    #[arg(long = "serial", value_name = "HEX")]
    pub serials: Vec<String>,
    /// Accept a serial number that is not in the ledger.
    #[arg(long, requires = "serials")]
    pub force: bool,
    /// The directory of ca.pem, ca.key and the issued files.
    #[arg(long, default_value = ".")]
    pub dir: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct RotateArgs {
    /// Retire the previous CA, and reissue the server certificates under the new one.
    #[arg(long)]
    pub finish: bool,
    /// Finish even if that locks out devices.
    #[arg(long, requires = "finish")]
    pub force: bool,
    /// How long the new CA is valid.
    #[arg(long = "ca-for", value_name = "TIME", value_parser = duration_with_unit, default_value = "3650d", conflicts_with = "finish")]
    pub ca_validity: Duration,
    /// The directory of ca.pem, ca.key and the issued files.
    #[arg(long, default_value = ".")]
    pub dir: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Subcommand)]
pub enum TlsCommand {
    /// Create a private CA, and a certificate that all nodes share.
    ///
    /// Writes ca.pem, ca.key, crl.pem, server.pem and server.key. With --rsa, the CA has an RSA key, and server-rsa.pem and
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
    /// Issue client certificates, as NAME.pem and NAME.key, or sign a device's CSR.
    #[command(
        after_long_help = "Examples:\n  rookery tls device sensor-1 sensor-2\n  rookery tls device meter-7 --csr meter-7.csr"
    )]
    Device(DeviceArgs),
    /// Renew certificates, keeping their keys and names, and refresh the CRL.
    #[command(after_long_help = "Examples:\n  rookery tls renew\n  rookery tls renew server --for 90d")]
    Renew {
        /// Renew NAME.pem now. Without a name: all certificates of the CA in the last third of their validity,
        /// and during a CA rotation all device certificates of the previous CA.
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// The directory of ca.pem, ca.key and the issued files.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// How long they are valid. Defaults to their previous validity.
        #[arg(long = "for", value_name = "TIME", value_parser = duration_with_unit)]
        validity: Option<Duration>,
    },
    /// Record that devices have received their renewed certificates.
    #[command(after_long_help = "Example:\n  rookery tls confirm sensor-1 sensor-2")]
    Confirm {
        /// The devices that now have their NAME.pem.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// The directory of ca.pem, ca.key and the issued files.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
    },
    /// Revoke all certificates of a device, and write the revocation list crl.pem.
    ///
    /// Install crl.pem as crl_file on every node. The nodes then disconnect the device.
    #[command(after_long_help = "Example:\n  rookery tls revoke sensor-1")]
    Revoke(RevokeArgs),
    /// Create or refresh the certificate revocation list (CRL), crl.pem.
    ///
    /// It includes the entries of the CA's other CRLs in the directory. From then on, `rookery tls renew` refreshes it.
    Crl {
        /// The directory of ca.pem, ca.key and the issued files.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// How long this and later CRLs are valid. Defaults to the previous validity, at first 365d.
        #[arg(long = "for", value_name = "TIME", value_parser = duration_with_unit)]
        validity: Option<Duration>,
    },
    /// Replace the CA of servers and devices, in two steps.
    ///
    /// The first step adds a new CA to ca.pem and crl.pem. Install both on the nodes, run `rookery tls renew`, and deliver
    /// each certificate with ca.pem. Then retire the previous CA with --finish. For the CA that nodes use among
    /// themselves, see `rookery cluster rotate-ca`.
    #[command(after_long_help = "Examples:\n  rookery tls rotate-ca\n  rookery tls rotate-ca --finish")]
    RotateCa(RotateArgs),
    /// List the certificates in a directory, the first to expire first.
    #[command(
        after_help = "A renewed device is listed with its earlier certificate until `rookery tls confirm`."
    )]
    Ls {
        /// List only NAME.pem.
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// The directory.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// List every certificate in the ledger, including replaced and deleted ones. NAME may then also be a Common Name
        /// or a serial number.
        #[arg(long)]
        all: bool,
    },
    /// Show when the certificates, revocation lists and API keys of a running cluster expire.
    #[command(
        after_help = "Also lists the client certificates that the nodes have seen in handshakes, the earliest expiry first."
    )]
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
