//! The TLS options of MQTT clients.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Clone, Debug, Default)]
pub struct TlsArgs {
    /// CA certificates (PEM) for verifying an mqtts:// or wss:// broker. Defaults to the system trust store.
    #[arg(long, alias = "cafile", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM) for mutual TLS, followed by any intermediates.
    #[arg(long, alias = "cert", value_name = "FILE", requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// Unencrypted private key (PEM) for --cert-file.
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
