//! `rookery clients`, `subs`, `topics` and `listeners`

use std::time::Duration;

use api::clients::KICK_RATE_DEFAULT;
use clap::{Args, Subcommand, ValueEnum};

use super::ApiArgs;
use super::value::duration;

#[derive(Debug, Subcommand)]
pub enum ClientsCommand {
    /// List the cluster's clients.
    #[command(after_long_help = "Examples:\n  \
        rookery clients ls --node n1\n  \
        rookery clients ls --user alice --state away")]
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        #[command(flatten)]
        filter: ClientFilterArgs,
        /// How many clients to list at most; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Show a client, its session, its recent events and why messages were dropped.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The client id.
        client: String,
    },
    /// List the messages at QoS 1 and 2 that are queued for a client.
    Queue {
        #[command(flatten)]
        api: ApiArgs,
        /// The client id.
        client: String,
        /// How many messages to list at most; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Subscribe a client, connected or away. The client sees nothing of it.
    #[command(after_long_help = "Examples:\n  \
        rookery clients subscribe sensor-7 'config/%c' 'news qos=0'\n  \
        rookery clients subscribe phone-42 inbox/42 --session-expiry 1d")]
    Subscribe {
        #[command(flatten)]
        api: ApiArgs,
        /// The client id.
        client: String,
        /// Topic filters, each with its options: qos=0|1|2, no_local, retain_as_published, retain_handling=0|1|2.
        #[arg(required = true, value_name = "FILTER [OPTION]…")]
        subscriptions: Vec<String>,
        /// If there is no such client: make a session for it, which lasts so long unless the client connects.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        session_expiry: Option<Duration>,
    },
    /// Remove subscriptions of a client.
    Unsubscribe {
        #[command(flatten)]
        api: ApiArgs,
        /// The client id.
        client: String,
        /// Topic filters.
        #[arg(required = true, value_name = "FILTER")]
        filters: Vec<String>,
    },
    /// Disconnect a client and end its session, or do so for all that match.
    #[command(after_long_help = "Examples:\n  \
        rookery clients kick sensor-7\n  \
        rookery clients kick --keep-session --user alice\n  \
        rookery clients kick --address 10.0.0.0/8 --rate 50 --dry-run")]
    Kick {
        #[command(flatten)]
        api: ApiArgs,
        /// The client id.
        #[arg(required_unless_present = "client_filter", conflicts_with = "client_filter")]
        client: Option<String>,
        #[command(flatten)]
        filter: ClientFilterArgs,
        /// Only disconnect: persistent sessions stay, with their queued messages.
        #[arg(long)]
        keep_session: bool,
        /// How many clients to disconnect per second at most.
        #[arg(long, default_value_t = KICK_RATE_DEFAULT, requires = "client_filter",
            value_parser = clap::value_parser!(u32).range(1..=10_000))]
        rate: u32,
        /// Only print which clients that would be.
        #[arg(long, requires = "client_filter")]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// A client matches if all given options match.
#[derive(Args, Clone, Debug)]
#[group(id = "client_filter", multiple = true)]
pub struct ClientFilterArgs {
    /// The node that it is connected to, by name or id.
    #[arg(long)]
    pub node: Option<String>,
    /// The user that the client has authenticated as.
    #[arg(long)]
    pub user: Option<String>,
    /// The client's address, or a network such as 10.0.0.0/8.
    #[arg(long)]
    pub address: Option<String>,
    /// Whether the client is connected.
    #[arg(long, value_enum)]
    pub state: Option<SessionState>,
    /// What happens to the session when the client disconnects.
    #[arg(long, value_enum)]
    pub session: Option<SessionKind>,
    /// Part of the client id.
    #[arg(long)]
    pub like: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SessionState {
    Connected,
    Away,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SessionKind {
    /// It outlives the connection.
    Persistent,
    /// It ends with the connection.
    Clean,
}

#[derive(Debug, Subcommand)]
pub enum SubsCommand {
    /// List subscriptions.
    #[command(after_long_help = "Examples:\n  \
        rookery subs ls --matches plant/1/temperature\n  \
        rookery subs ls --client sensor-7")]
    Ls(SubsArgs),
}

#[derive(Args, Debug)]
pub struct SubsArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// Only those of this client.
    #[arg(long)]
    pub client: Option<String>,
    /// Only those of clients connected to this node, by name or id.
    #[arg(long)]
    pub node: Option<String>,
    #[command(flatten)]
    pub topics: TopicArgs,
    /// How many subscriptions to list at most; 0 lists all.
    #[arg(long, default_value_t = 1_000)]
    pub limit: usize,
}

#[derive(Args, Clone, Debug)]
pub struct TopicArgs {
    /// Only this exact filter.
    #[arg(long)]
    pub filter: Option<String>,
    /// Only those that match this topic.
    #[arg(long, value_name = "TOPIC")]
    pub matches: Option<String>,
    /// Only shared subscriptions of this group.
    #[arg(long)]
    pub group: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum TopicsCommand {
    /// List the filters that have subscribers, and the nodes that these are connected to.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        #[command(flatten)]
        topics: TopicArgs,
        /// How many filters to list at most; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
}

#[derive(Debug, Subcommand)]
pub enum ListenersCommand {
    /// List the nodes' listeners for clients.
    Ls(ApiArgs),
}
