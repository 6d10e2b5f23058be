//! `rookery bridge`

use clap::Subcommand;

use super::BridgeArgs;

#[derive(Debug, Subcommand)]
pub enum BridgeCommand {
    /// Add the flows NAME-up and NAME-down. Manage them with `rookery flow`.
    ///
    /// Messages are on disk before they are acknowledged, and carry an ID, their original time and their remaining
    /// expiry. A central stream or queue with a deduplication window stores each exactly once.
    #[command(after_long_help = "Example:\n  \
        rookery bridge add oslo 'mqtts://oslo:${secret.center}@center.example' --up 'plant/#' --prefix sites/oslo/ --when-full refuse --down 'commands/oslo/#'")]
    Add(BridgeArgs),
}
