//! `rookery events` and `rookery alarms`

use std::time::Duration;

use clap::Args;

use super::value::duration;

#[derive(Debug, Args)]
pub struct EventFilterArgs {
    /// Only entries that contain all of these words, such as a client ID, user, address, topic or reason.
    #[arg(value_name = "WORD")]
    pub words: Vec<String>,
    /// Only entries from this recent period.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub since: Option<Duration>,
    /// Maximum number of entries.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub limit: u16,
}
