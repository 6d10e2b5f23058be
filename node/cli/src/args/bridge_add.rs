//! `rookery bridge add`

use clap::Args;

use super::ApiArgs;
use super::flows::WhenFull;
use super::value::{Limit, age_limit, pair};

#[derive(Args, Debug)]
pub struct BridgeArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// The name of this site. Its backlog is reported to bridges/NAME at the center.
    pub name: String,
    /// The central broker: mqtt://…, mqtts://…, ws://… or wss://…. Write secrets as ${secret.NAME}, in single quotes.
    pub url: String,
    /// Another address of the center, tried when the URL's is unreachable. Repeatable.
    #[arg(long, value_name = "HOST:PORT")]
    pub fallback: Vec<String>,
    /// Send local messages that match this filter. Repeatable.
    #[arg(long, value_name = "FILTER", required_unless_present = "down", requires = "when_full")]
    pub up: Vec<String>,
    /// Send local messages that match this filter ahead of the backlog, through the flow NAME-urgent. Repeatable. To add
    /// it to a bridge, repeat that bridge's command with this option.
    #[arg(long, value_name = "FILTER", requires = "up")]
    pub urgent: Vec<String>,
    /// Receive central messages that match this filter. Repeatable.
    #[arg(long, value_name = "FILTER")]
    pub down: Vec<String>,
    /// This cluster replaces a lost site of the same name and user, and takes the commands that are queued for it.
    #[arg(long, requires = "down")]
    pub replaces: bool,
    /// What to do when an outage has filled `flows.buffer_bytes`. Required with --up.
    #[arg(long, value_enum, requires = "up")]
    pub when_full: Option<WhenFull>,
    /// Prepend this to the topics of sent messages, such as sites/oslo/.
    #[arg(long, requires = "up")]
    pub prefix: Option<String>,
    /// Ignore a local publisher's retry whose `msg-id` was seen within this window, or `none`.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = age_limit)]
    pub dedup_window: Limit,
    /// An option of the MQTT target. Those of the connection, such as ca, apply in both directions.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub with: Vec<(String, String)>,
    /// Accept what looks like a key in the URL, instead of ${secret.NAME}.
    #[arg(long)]
    pub allow_literal_secrets: bool,
}
