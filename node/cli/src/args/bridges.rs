//! `rookery bridge`

use clap::Subcommand;

use super::{ApiArgs, BridgeArgs, ForgetSiteArgs};

#[derive(Debug, Subcommand)]
pub enum BridgeCommand {
    /// Add the flows NAME-up and NAME-down. Manage them with `rookery flow`.
    ///
    /// Messages are on disk before they are acknowledged, and carry an ID, their original time and their remaining
    /// expiry. Between two Rookery clusters, each is delivered exactly once.
    #[command(after_long_help = "Example:\n  \
        rookery bridge add oslo 'mqtts://oslo:${secret.center}@center.example' --up 'plant/#' --prefix sites/oslo/ --when-full refuse --down 'commands/oslo/#'")]
    Add(BridgeArgs),
    /// At the center: list the sites, with their status, backlog, lag and drops.
    ///
    /// BACKLOG, LAG, DROPS-UP and DEAD (dead letters) are from the site's last report. QUEUED and DROPS-DOWN count
    /// messages for the site in its session here.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
    },
    /// At the center: forget a retired site, with its retained report and its sessions.
    ///
    /// Fails if the site is connected or has queued messages, unless --force is given. On a site, remove a bridge with
    /// `rookery flow rm`.
    #[command(alias = "rm", after_long_help = "Example:\n  rookery bridge forget oslo")]
    Forget(ForgetSiteArgs),
}
