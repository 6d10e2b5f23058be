//! `rookery users`, `rules`, `acl` and `ban`: who may connect, and what clients may do

use std::path::PathBuf;
use std::time::Duration;

use auth::scram::{ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN};
use clap::{Subcommand, ValueEnum};

use super::ApiArgs;
use super::value::{duration, number};

#[derive(Debug, Subcommand)]
pub enum GroupsCommand {
    /// List the groups of users.
    Ls(ApiArgs),
    /// Show a group and its members.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the group.
        group: String,
    },
    /// Add a group, or replace its subscriptions. All clients of its members have them.
    #[command(after_long_help = "Example:\n  rookery groups set 42 'im/g/${group} qos=1'")]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the group.
        group: String,
        /// Topic filters, each with its options: qos=0|1|2, no_local, retain_as_published, retain_handling=0|1|2.
        #[arg(value_name = "FILTER [OPTION]…")]
        subscriptions: Vec<String>,
    },
    /// Remove a group, and its subscriptions from the clients of its members.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the group.
        group: String,
    },
    /// Let users join a group.
    Join {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the group.
        group: String,
        /// Names of users.
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Let users leave a group.
    Leave {
        #[command(flatten)]
        api: ApiArgs,
        /// The name of the group.
        group: String,
        /// Names of users.
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum UsersCommand {
    /// List the cluster's users.
    Ls(ApiArgs),
    /// Add a user to the cluster, or change a user's password.
    #[command(after_long_help = "Example:\n  rookery users add alice --password-file alice.password")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// The user name.
        name: String,
        /// A file with the password, or - for stdin.
        #[arg(long, value_name = "FILE|-", default_value = "-")]
        password_file: PathBuf,
    },
    /// Remove a user from the cluster and disconnect its clients.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The user name.
        name: String,
    },
    /// Show whether a user is online, and from which clients.
    Presence {
        #[command(flatten)]
        api: ApiArgs,
        /// The user name.
        name: String,
    },
    /// Add the users of a mosquitto password file.
    #[command(after_long_help = "Example:\n  rookery users import /etc/mosquitto/passwd")]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        /// A file that mosquitto_passwd made.
        file: PathBuf,
    },
    /// Print a user's line for the file that auth.scram_users_file names. It does not contain the password,
    /// but keep it secret.
    #[command(after_long_help = "Example:\n  \
        rookery users scram alice --password-file alice.password >> scram-users")]
    Scram {
        /// The user name.
        name: String,
        /// A file with the password, or - for stdin.
        #[arg(long, value_name = "FILE|-", default_value = "-")]
        password_file: PathBuf,
        /// Iterations of the hash. More of them slow down a thief of the file who tries passwords, and also
        /// every login.
        #[arg(long, value_name = "N", default_value_t = ITERATIONS_DEFAULT,
            value_parser = clap::value_parser!(u32).range(i64::from(ITERATIONS_MIN)..=i64::from(ITERATIONS_MAX)))]
        iterations: u32,
    },
}

#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// List the rules in order; the first match decides.
    Ls(ApiArgs),
    /// Replace all rules.
    #[command(after_long_help = "Example:\n  rookery rules set rules.txt")]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// A file with a rule on each line, or - for stdin. Lines that begin with # are comments.
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
        /// Remove all rules if the file has none.
        #[arg(long)]
        allow_empty: bool,
    },
    /// Add a rule, such as: allow user alice publish,subscribe home/alice/#. A rule that exists already stays
    /// where it is, unless --at is given.
    #[command(after_long_help = "Examples:\n  \
        rookery rules add allow user alice publish,subscribe home/alice/#\n  \
        rookery rules add --at 1 deny publish secret/#")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// The number of the new rule; without it, the rule is added at the end.
        #[arg(long, value_parser = number)]
        at: Option<usize>,
        /// The rule, as one argument or several.
        #[arg(required = true)]
        rule: Vec<String>,
    },
    /// Remove a rule by its number.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The number that `rules ls` shows, from 1.
        #[arg(value_parser = number)]
        number: usize,
    },
    /// Replace all rules by those of a mosquitto ACL file.
    #[command(after_long_help = "Example:\n  rookery rules import /etc/mosquitto/acl --dry-run")]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        /// The file that acl_file names in mosquitto.conf.
        file: PathBuf,
        /// Print the rules and change nothing.
        #[arg(long)]
        dry_run: bool,
        /// Remove all rules if the file has none.
        #[arg(long)]
        allow_empty: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Check whether the rules allow something, and which rule decides. Exits with 7 if not allowed.
    #[command(after_long_help = "Example:\n  rookery acl check --user alice publish home/alice/lamp")]
    Check {
        #[command(flatten)]
        api: ApiArgs,
        /// The client id.
        #[arg(long, short = 'i', default_value = "", hide_default_value = true)]
        client_id: String,
        /// The user that the client has authenticated as; without it, none.
        #[arg(long, short = 'u')]
        user: Option<String>,
        /// The common name of the client's certificate.
        #[arg(long)]
        common_name: Option<String>,
        /// The client's IP address.
        #[arg(long)]
        address: Option<String>,
        /// The quality of service requested.
        #[arg(long, short = 'q', default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
        qos: u8,
        /// The message is retained.
        #[arg(long, short = 'r')]
        retain: bool,
        /// What the client wants to do.
        action: AclAction,
        /// A topic, or for subscribe a filter.
        topic: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AclAction {
    Publish,
    Subscribe,
}

impl AclAction {
    pub fn name(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum BanCommand {
    /// List the bans that are in force.
    Ls(ApiArgs),
    /// Ban a client, user or address, and end its connections.
    #[command(after_long_help = "Examples:\n  \
        rookery ban add client sensor-7 --reason stolen\n  \
        rookery ban add address 10.0.0.0/8 --for 1h")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// What to ban.
        kind: BanKind,
        /// A client id, a user name, an address or a network such as 10.0.0.0/8.
        value: String,
        /// The reason, which `ban ls` shows.
        #[arg(long, default_value = "", hide_default_value = true)]
        reason: String,
        /// For how long; without it, until the ban is removed.
        #[arg(long, value_parser = duration)]
        r#for: Option<Duration>,
    },
    /// Remove a ban.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// What is banned.
        kind: BanKind,
        /// The value that `ban ls` shows.
        value: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BanKind {
    Client,
    User,
    Address,
}

impl BanKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::User => "user",
            Self::Address => "address",
        }
    }
}
