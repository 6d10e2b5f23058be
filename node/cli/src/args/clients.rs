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
        rookery clients ls --user alice --state offline")]
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        #[command(flatten)]
        filter: ClientFilterArgs,
        /// Maximum number of clients to list; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Show a client, its session, its recent events and why messages were dropped.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        client: String,
    },
    /// List the QoS 1 and 2 messages queued for a client.
    Queue {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        client: String,
        /// Maximum number of messages to list; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
    /// Discard the messages queued for a persistent session, keeping its subscriptions and connection.
    ///
    /// Messages of shared subscriptions and streams stay. Those in flight may still arrive, but are not sent again.
    Purge {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        client: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Give a persistent session, with its queue, to another user.
    ///
    /// Use this when a device changes its login. Its current connection is closed.
    Transfer {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        client: String,
        /// The username with which the device logs in from now on.
        user: String,
    },
    /// Add subscriptions on behalf of a connected or offline client. The client is not notified.
    #[command(after_long_help = "Examples:\n  \
        rookery clients subscribe sensor-7 'config/%c' 'news qos=0'\n  \
        rookery clients subscribe phone-42 inbox/42 --session-expiry 1d")]
    Subscribe {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        client: String,
        /// Topic filters, each with its options: qos=0|1|2, no_local, retain_as_published, retain_handling=0|1|2.
        #[arg(required = true, value_name = "FILTER [OPTION]…")]
        subscriptions: Vec<String>,
        /// If the client does not exist, create a session that expires after this time unless the client connects.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        session_expiry: Option<Duration>,
    },
    /// Remove a client's subscriptions.
    Unsubscribe {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        client: String,
        /// Topic filters.
        #[arg(required = true, value_name = "FILTER")]
        filters: Vec<String>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Disconnect one client or all matching clients, and end their sessions.
    #[command(after_long_help = "Examples:\n  \
        rookery clients kick sensor-7\n  \
        rookery clients kick --keep-session --user alice\n  \
        rookery clients kick --address 10.0.0.0/8 --rate 50 --dry-run")]
    Kick {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        #[arg(required_unless_present = "client_filter", conflicts_with = "client_filter")]
        client: Option<String>,
        #[command(flatten)]
        filter: ClientFilterArgs,
        /// Keep persistent sessions and their queued messages.
        #[arg(long)]
        keep_session: bool,
        /// Maximum number of clients to disconnect per second.
        #[arg(long, default_value_t = KICK_RATE_DEFAULT, requires = "client_filter",
            value_parser = clap::value_parser!(u32).range(1..=10_000))]
        rate: u32,
        /// List the matching clients without disconnecting them.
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
    /// The client's node, by name or ID.
    #[arg(long)]
    pub node: Option<String>,
    /// The authenticated username.
    #[arg(long)]
    pub user: Option<String>,
    /// The client's address, or a network such as 10.0.0.0/8.
    #[arg(long)]
    pub address: Option<String>,
    /// Whether the client is connected; `away` is a synonym of `offline`.
    #[arg(long, value_enum)]
    pub state: Option<SessionState>,
    /// The session type.
    #[arg(long, value_enum)]
    pub session: Option<SessionKind>,
    /// A substring of the client ID.
    #[arg(long)]
    pub like: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SessionState {
    Connected,
    Offline,
    // A hidden alias would drop out of the help and the shell completions that released versions offer.
    Away,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SessionKind {
    /// Outlives the connection.
    Persistent,
    /// Ends with the connection.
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
    /// Only subscriptions of this client.
    #[arg(long)]
    pub client: Option<String>,
    /// Only subscriptions of clients connected to this node, by name or ID.
    #[arg(long)]
    pub node: Option<String>,
    #[command(flatten)]
    pub topics: TopicArgs,
    /// Maximum number of subscriptions to list; 0 lists all.
    #[arg(long, default_value_t = 1_000)]
    pub limit: usize,
}

#[derive(Args, Clone, Debug)]
pub struct TopicArgs {
    /// Only this exact filter.
    #[arg(long)]
    pub filter: Option<String>,
    /// Only subscriptions that match this topic.
    #[arg(long, value_name = "TOPIC")]
    pub matches: Option<String>,
    /// Only shared subscriptions of this group.
    #[arg(long)]
    pub group: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum TopicsCommand {
    /// List subscribed topic filters and their subscribers' nodes.
    Ls {
        #[command(flatten)]
        api: ApiArgs,
        #[command(flatten)]
        topics: TopicArgs,
        /// Maximum number of filters to list; 0 lists all.
        #[arg(long, default_value_t = 1_000)]
        limit: usize,
    },
}

#[derive(Debug, Subcommand)]
pub enum ListenersCommand {
    /// List the MQTT listeners of all nodes.
    Ls(ApiArgs),
}
