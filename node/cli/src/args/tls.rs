//! The TLS options of MQTT clients.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Clone, Debug, Default)]
pub struct TlsArgs {
    /// For mqtts:// and wss://: PEM file with the CA certificates that verify the broker's certificate. Without it:
    /// those that this machine trusts.
    #[arg(long, alias = "cafile", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client's own certificate, then the intermediate ones, for a broker that asks for one.
    #[arg(long, alias = "cert", value_name = "FILE", requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// PEM file with the private key of that certificate, not encrypted.
    #[arg(long, alias = "key", value_name = "FILE", requires = "cert_file")]
    pub key_file: Option<PathBuf>,
}

impl TlsArgs {
    /// One of the options that were given, if any was.
    pub fn given(&self) -> Option<&'static str> {
        let options = [("--ca-file", &self.ca_file), ("--cert-file", &self.cert_file)];
        options.into_iter().find(|(_, file)| file.is_some()).map(|(option, _)| option)
    }
}
