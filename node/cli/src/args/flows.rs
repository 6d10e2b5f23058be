//! `rookery flow`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use flows::FullQueuePolicy;

use super::ApiArgs;
use super::value::{Limit, age_limit, pair};

#[derive(Debug, Subcommand)]
pub enum FlowCommand {
    /// List flows with their cluster-wide counters.
    Ls(ApiArgs),
    /// Show a flow's SQL statement, target and per-node status.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// Flow name.
        name: String,
    },
    /// Add a flow. It runs as soon as the command returns.
    #[command(after_long_help = "Examples:\n  \
        rookery flow add hot 'SELECT payload.temp AS t, topic FROM \"s/+\" WHERE payload.temp > 30' --to https://alerts.example/hook\n  \
        rookery flow add log 'SELECT * FROM \"plant/#\"' --to 'postgres://app:${secret.pg}@db/plant' --with batch=100 --guarantee cluster\n  \
        rookery flow add in 'SELECT payload FROM \"orders\"' --from kafka://broker --to topic:orders")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the new flow: letters, digits, '.', '_' and '-'.
        name: String,
        /// SQL statement.
        sql: String,
        /// The target: https://…, postgres://…, mysql://…, redis://…, kafka://…, opensearch://…, influxdb://…,
        /// clickhouse://…, mqtt://…, file:NAME, or topic:TOPIC in this cluster. Write secrets as ${secret.NAME}, in
        /// single quotes.
        #[arg(long, value_name = "URL")]
        to: String,
        #[command(flatten)]
        origin: FlowOrigin,
        #[command(flatten)]
        options: FlowOptions,
        /// Create the flow paused: messages are buffered until `flow resume`.
        #[arg(long)]
        paused: bool,
    },
    /// Update or create a flow. Omitted settings are unchanged. Buffered messages use the new definition.
    #[command(after_long_help = "Examples:\n  \
        rookery flow set hot --to https://alerts.example/new\n  \
        rookery flow set hot --with batch=500 --with timeout=")]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// Flow name.
        name: String,
        /// New SQL statement.
        sql: Option<String>,
        /// New target. Changing the target type resets its options.
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        #[command(flatten)]
        origin: FlowOrigin,
        #[command(flatten)]
        options: FlowOptions,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a flow and discard its buffered messages.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// Flow name.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Dry-run a flow on sample messages: print its rows and what it would send.
    ///
    /// Samples are JSON Lines, as printed by `rookery mqtt sub -o json`, with the fields topic, payload, qos,
    /// retain, client_id, username, address and user_properties. For an event, the topic is its name and the
    /// payload holds its fields.
    #[command(after_long_help = "Examples:\n  \
        rookery flow test hot --topic s/1 --payload '{\"temp\":31}'\n  \
        rookery flow test 'SELECT upper(clientid) AS c FROM \"#\"' --topic s/1 --client-id sensor-7\n  \
        rookery flow test hot samples.jsonl")]
    Test {
        #[command(flatten)]
        api: ApiArgs,
        /// Flow name or SQL statement.
        flow: String,
        /// Sample file (UTF-8, or UTF-16 with a BOM), or - for stdin.
        #[arg(value_name = "FILE|-", required_unless_present = "topic", conflicts_with_all = ["topic", "payload", "client_id"])]
        file: Option<PathBuf>,
        /// The topic of a message, or the name of an event, such as $events/connected.
        #[arg(long, short = 't')]
        topic: Option<String>,
        /// The payload.
        #[arg(long, short = 'm', requires = "topic", allow_hyphen_values = true)]
        payload: Option<String>,
        /// Client ID of the publisher.
        #[arg(long, short = 'i', requires = "topic")]
        client_id: Option<String>,
        /// Target for which to preview the output.
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        #[command(flatten)]
        options: FlowOptions,
    },
    /// Pause a flow and buffer its messages.
    Pause {
        #[command(flatten)]
        api: ApiArgs,
        /// Flow name.
        name: String,
    },
    /// Resume a flow and send its buffered messages.
    Resume {
        #[command(flatten)]
        api: ApiArgs,
        /// Flow name.
        name: String,
    },
    /// Export all flows as TOML.
    #[command(after_long_help = "Example:\n  rookery flow export > flows.toml")]
    Export(ApiArgs),
    /// Create or update flows from a file.
    #[command(after_long_help = "Example:\n  rookery flow import flows.toml --prune --dry-run")]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        /// Output of `flow export`, or - for stdin.
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
        /// Also remove flows that are not in the file, discarding their buffered messages.
        #[arg(long)]
        prune: bool,
        /// Show the changes without applying them.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// Where a flow takes its messages from.
#[derive(Args, Clone, Debug, Default)]
pub struct FlowOrigin {
    /// External source: kafka://…, redis://…, or mqtt://… for another broker. The FROM clause names its topic or
    /// stream. An empty URL means this cluster.
    #[arg(long, value_name = "URL")]
    pub from: Option<String>,
    /// Source option. An empty value restores the default.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub from_with: Vec<(String, String)>,
}

/// How a flow sends its rows.
#[derive(Args, Clone, Debug, Default)]
pub struct FlowOptions {
    /// Target option. An empty value restores the default.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub with: Vec<(String, String)>,
    /// Where undelivered messages are buffered. node: on the disk of the node that received them. cluster:
    /// replicated to a quorum.
    #[arg(long, value_enum)]
    pub guarantee: Option<Promise>,
    /// Ordering key, such as ${device}: rows with the same key stay in order. Defaults to the client.
    #[arg(long, value_name = "TEMPLATE")]
    pub order_by: Option<String>,
    /// Topic for messages that the target permanently rejects. Defaults to $flows/NAME/dead.
    #[arg(long, value_name = "TOPIC")]
    pub dead_letters: Option<String>,
    /// Request a rebirth from Sparkplug edge nodes whose birth is unknown.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub rebirth: Option<bool>,
    /// What a full queue does, with the guarantee cluster. Defaults to refuse.
    #[arg(long, value_enum)]
    pub when_full: Option<WhenFull>,
    /// With the guarantee cluster, ignore a message whose `msg-id` was seen within this window, such as 2m, or `none`.
    #[arg(long, value_name = "DURATION", value_parser = age_limit)]
    pub dedup_window: Option<Limit>,
    /// Honor message expiry, with the guarantee cluster or an MQTT source.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub expiry: Option<bool>,
    /// Report the backlog to this topic at the target MQTT broker, with the guarantee cluster.
    #[arg(long, value_name = "TOPIC")]
    pub status_topic: Option<String>,
    /// Accept what looks like a key in the statement, a URL, a header or the body, instead of ${secret.NAME}.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub allow_literal_secrets: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Promise {
    Node,
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WhenFull {
    /// Refuse new publishes, which then reach no local subscriber either.
    Refuse,
    /// Drop and count the oldest messages.
    DropOldest,
}

impl From<WhenFull> for FullQueuePolicy {
    fn from(policy: WhenFull) -> Self {
        match policy {
            WhenFull::Refuse => Self::Refuse,
            WhenFull::DropOldest => Self::DropOldest,
        }
    }
}
