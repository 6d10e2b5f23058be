//! `rookery flow`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::ApiArgs;
use super::value::pair;

#[derive(Debug, Subcommand)]
pub enum FlowCommand {
    /// List flows with their counters, those of all nodes together.
    Ls(ApiArgs),
    /// Show a flow: its statement, its target, and what it does on each node.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `flow ls` shows.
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
        /// The statement.
        sql: String,
        /// The target: https://…, postgres://…, mysql://…, redis://…, kafka://…, opensearch://…, mqtt://…, file:NAME, or
        /// topic:TOPIC in this cluster. Write secrets as ${secret.NAME}, in single quotes.
        #[arg(long, value_name = "URL")]
        to: String,
        #[command(flatten)]
        origin: FlowOrigin,
        #[command(flatten)]
        options: FlowOptions,
        /// Let messages wait until `flow resume`.
        #[arg(long)]
        paused: bool,
    },
    /// Change a flow, or add it. What is not given stays as it is. Waiting messages are sent as the flow says then.
    #[command(after_long_help = "Examples:\n  \
        rookery flow set hot --to https://alerts.example/new\n  \
        rookery flow set hot --with batch=500 --with timeout=")]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the flow.
        name: String,
        /// The new statement.
        sql: Option<String>,
        /// The new target. If it is of another kind, options begin anew.
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        #[command(flatten)]
        origin: FlowOrigin,
        #[command(flatten)]
        options: FlowOptions,
    },
    /// Remove a flow, and the messages that wait for its target.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `flow ls` shows.
        name: String,
    },
    /// Print what a flow makes of messages, and what it would send. Nothing is sent.
    ///
    /// Samples are lines of JSON, as `rookery mqtt sub -o json` prints them: topic, payload, qos, retain, client_id,
    /// username, address, user_properties. The topic of an event is its name, and the payload its fields.
    #[command(after_long_help = "Examples:\n  \
        rookery flow test hot --topic s/1 --payload '{\"temp\":31}'\n  \
        rookery flow test 'SELECT upper(clientid) AS c FROM \"#\"' --topic s/1 --client-id sensor-7\n  \
        rookery flow test hot samples.jsonl")]
    Test {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of a flow, or a statement.
        flow: String,
        /// A file of samples, or - for stdin.
        #[arg(value_name = "FILE|-", required_unless_present = "topic", conflicts_with_all = ["topic", "payload", "client_id"])]
        file: Option<PathBuf>,
        /// The topic of a message, or the name of an event, such as $events/connected.
        #[arg(long, short = 't')]
        topic: Option<String>,
        /// The payload.
        #[arg(long, short = 'm', requires = "topic", allow_hyphen_values = true)]
        payload: Option<String>,
        /// The client that published the message.
        #[arg(long, short = 'i', requires = "topic")]
        client_id: Option<String>,
        /// The target, to see what a statement would send there.
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        #[command(flatten)]
        options: FlowOptions,
    },
    /// Let the messages of a flow wait.
    Pause {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `flow ls` shows.
        name: String,
    },
    /// End the pause of a flow: what waits is sent.
    Resume {
        #[command(flatten)]
        api: ApiArgs,
        /// The name that `flow ls` shows.
        name: String,
    },
    /// Print all flows as a file (TOML).
    #[command(after_long_help = "Example:\n  rookery flow export > flows.toml")]
    Export(ApiArgs),
    /// Add the flows of a file, and change those that are different.
    #[command(after_long_help = "Example:\n  rookery flow import flows.toml --prune --dry-run")]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        /// A file that `flow export` made, or - for stdin.
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
        /// Also remove the flows that the file does not have, with the messages that wait for their targets.
        #[arg(long)]
        prune: bool,
        /// Print what would change, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Where a flow takes its messages from.
#[derive(Args, Clone, Debug, Default)]
pub struct FlowOrigin {
    /// Another system that the messages come from: kafka://…, redis://…, or mqtt://… for another broker. FROM names the
    /// topic or stream there. An empty URL: this cluster.
    #[arg(long, value_name = "URL")]
    pub from: Option<String>,
    /// An option of --from. Without a value: the option's default.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub from_with: Vec<(String, String)>,
}

/// How a flow sends its rows.
#[derive(Args, Clone, Debug, Default)]
pub struct FlowOptions {
    /// An option of the target. Without a value: the option's default.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub with: Vec<(String, String)>,
    /// Where messages wait that the target cannot take. node: on the disk of the node that they were published on.
    /// cluster: on a majority of the nodes.
    #[arg(long, value_enum)]
    pub guarantee: Option<Promise>,
    /// Rows with the same text keep their order, such as ${device}; without it, those of the same client.
    #[arg(long, value_name = "TEMPLATE")]
    pub order_by: Option<String>,
    /// The topic for messages that the target refuses for good; without it, $flows/NAME/dead.
    #[arg(long, value_name = "TOPIC")]
    pub dead_letters: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Promise {
    Node,
    Cluster,
}
