//! `rookery users`, `rules`, `acl` and `ban`: who may connect, and what clients may do

use std::path::PathBuf;
use std::time::Duration;

use auth::scram::{ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use state::limits::USERS_MAX;

use super::value::{duration, duration_with_unit, number};
use super::{ApiArgs, QuotaArgs};

#[derive(Debug, Subcommand)]
pub enum GroupsCommand {
    /// List user groups.
    Ls(ApiArgs),
    /// Show a group and its members.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// The group name.
        group: String,
    },
    /// Add a group, or replace its subscriptions. They apply to all of its members' clients.
    #[command(after_long_help = "Example:\n  rookery groups set 42 'im/g/${group} qos=1'")]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// The group name.
        group: String,
        /// Topic filters, each with its options: qos=0|1|2, no_local, retain_as_published, retain_handling=0|1|2.
        #[arg(value_name = "FILTER [OPTION]…")]
        subscriptions: Vec<String>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a group and unsubscribe its members' clients.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The group name.
        group: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Add users to a group.
    Join {
        #[command(flatten)]
        api: ApiArgs,
        /// The group name.
        group: String,
        /// Usernames.
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Remove users from a group.
    Leave {
        #[command(flatten)]
        api: ApiArgs,
        /// The group name.
        group: String,
        /// Usernames.
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("users").required(true).args(["names", "names_file", "prefix"])))]
pub struct GenerateArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// Usernames.
    #[arg(value_name = "NAME", conflicts_with_all = ["count", "start", "digits"])]
    pub names: Vec<String>,
    /// A file with one username per line, or - for stdin.
    #[arg(long, value_name = "FILE|-", conflicts_with_all = ["count", "start", "digits"])]
    pub names_file: Option<PathBuf>,
    /// Name the users PREFIX1, PREFIX2, and so on.
    #[arg(long, requires = "count")]
    pub prefix: Option<String>,
    /// The number of users, with --prefix.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=USERS_MAX as i64))]
    pub count: Option<u32>,
    /// The first number, with --prefix. Defaults to 1.
    #[arg(long, value_name = "N")]
    pub start: Option<u32>,
    /// Pad the numbers with zeros to this width, with --prefix.
    #[arg(long, value_name = "N")]
    pub digits: Option<u8>,
    /// Write the credentials to this file, with mode 0600. It appears once all of them work; until then they are in
    /// FILE.pending, from which a rerun resumes.
    #[arg(long)]
    pub file: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long, requires = "file")]
    pub overwrite: bool,
    /// Leave existing users unchanged, and omit them from the output.
    // Overwriting would discard the only copy of the skipped users' passwords.
    #[arg(long, conflicts_with_all = ["replace", "overwrite"])]
    pub skip_existing: bool,
    /// Give existing users a new password, and disconnect their clients.
    #[arg(long)]
    pub replace: bool,
    /// With --replace: keep the previous passwords valid for this long, and disconnect their clients only then.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit, requires = "replace")]
    pub grace: Option<Duration>,
    /// Also store SCRAM-SHA-256 verifiers, which take about a millisecond of CPU each.
    #[arg(long)]
    pub scram: bool,
    /// Also append this ACL rule, unless it already exists. Repeatable.
    #[arg(long)]
    pub rule: Vec<String>,
    /// How long to retry a batch while the cluster is unavailable.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub timeout: Duration,
}

#[derive(Debug, Subcommand)]
pub enum UsersCommand {
    /// List the cluster's users.
    Ls(ApiArgs),
    /// Add a user to the cluster, or change a user's password.
    ///
    /// With the first user, the ACL denies by default. The command reports how many connected clients that affects and,
    /// if you type the password at a terminal, offers to add the first ACL rules.
    #[command(after_long_help = "Example:\n  rookery users add alice --password-file alice.password")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// The username.
        name: String,
        /// A file containing the password, or - for stdin.
        #[arg(long, value_name = "FILE|-", default_value = "-")]
        password_file: PathBuf,
        /// Keep the previous password valid for this long, and disconnect its clients only then.
        #[arg(long, value_name = "TIME", value_parser = duration_with_unit)]
        grace: Option<Duration>,
        /// Also append this ACL rule, unless it already exists. Repeatable.
        #[arg(long)]
        rule: Vec<String>,
    },
    /// Add users with generated passwords, which log in without a slow hash.
    ///
    /// Prints the credentials as CSV, or as JSON Lines with -o json. The cluster stores only their hashes. Nothing is
    /// changed if a user already exists, unless you pass --skip-existing or --replace.
    #[command(after_long_help = "Examples:\n  \
        rookery users generate --prefix sensor- --count 100000 --file sensors.csv\n  \
        rookery users generate --names-file serials.txt --skip-existing --file new.csv\n  \
        rookery users generate sensor-17 --replace")]
    Generate(GenerateArgs),
    /// Remove a user with its sessions, memberships, quotas and delayed messages.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// The username.
        name: String,
        /// Remove only the credentials, for a user who moves to another authenticator.
        #[arg(long)]
        keep_sessions: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Show whether a user is online, and from which clients.
    Presence {
        #[command(flatten)]
        api: ApiArgs,
        /// The username.
        name: String,
    },
    /// Show a user's quotas and usage, or change its quotas. `none` reverts to the default of its tenant.
    #[command(after_long_help = "Example:\n  rookery users quotas alice --max-connections 5 --tenant acme")]
    Quotas {
        #[command(flatten)]
        api: ApiArgs,
        /// The username, from any authenticator.
        name: String,
        #[command(flatten)]
        quotas: QuotaArgs,
    },
    /// Import users from a mosquitto password file.
    #[command(after_long_help = "Example:\n  rookery users import /etc/mosquitto/passwd")]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        /// A file created by mosquitto_passwd.
        file: PathBuf,
    },
    /// Print a user's entry for auth.scram_users_file. It does not contain the password,
    /// but keep it secret.
    #[command(after_long_help = "Example:\n  \
        rookery users scram alice --password-file alice.password >> scram-users")]
    Scram {
        /// The username.
        name: String,
        /// A file containing the password, or - for stdin.
        #[arg(long, value_name = "FILE|-", default_value = "-")]
        password_file: PathBuf,
        /// PBKDF2 iteration count. Higher values slow down both brute-force attacks and logins.
        #[arg(long, value_name = "N", default_value_t = ITERATIONS_DEFAULT,
            value_parser = clap::value_parser!(u32).range(i64::from(ITERATIONS_MIN)..=i64::from(ITERATIONS_MAX)))]
        iterations: u32,
    },
}

#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// List the ACL rules in order; the first match wins.
    Ls(ApiArgs),
    /// Replace all ACL rules.
    #[command(after_long_help = "Example:\n  rookery rules set rules.txt")]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// A file with one rule per line, or - for stdin. Lines that begin with # are comments.
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
        /// Remove all rules if the file has none.
        #[arg(long)]
        allow_empty: bool,
    },
    /// Add a rule, such as: allow user alice publish,subscribe home/alice/#. An existing rule is not added
    /// again unless --at is given.
    #[command(after_long_help = "Examples:\n  \
        rookery rules add allow user alice publish,subscribe home/alice/#\n  \
        rookery rules add --at 1 deny publish secret/#")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// Insert at this position instead of appending.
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
        /// The rule number, as shown by `rules ls`.
        #[arg(value_parser = number)]
        number: usize,
    },
    /// Replace all ACL rules with those from a mosquitto ACL file.
    #[command(after_long_help = "Example:\n  rookery rules import /etc/mosquitto/acl --dry-run")]
    Import {
        #[command(flatten)]
        api: ApiArgs,
        /// The acl_file from mosquitto.conf.
        file: PathBuf,
        /// Print the rules without applying them.
        #[arg(long)]
        dry_run: bool,
        /// Remove all rules if the file has none.
        #[arg(long)]
        allow_empty: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Check whether the ACL allows an action, and show the matching rule. Exits with 7 if denied.
    #[command(after_long_help = "Example:\n  rookery acl check --user alice publish home/alice/lamp")]
    Check {
        #[command(flatten)]
        api: ApiArgs,
        /// The client ID.
        #[arg(long, short = 'i', default_value = "", hide_default_value = true)]
        client_id: String,
        /// The authenticated username. Omit for an anonymous client.
        #[arg(long, short = 'u')]
        user: Option<String>,
        /// The common name of the client's certificate.
        #[arg(long)]
        common_name: Option<String>,
        /// The client's IP address.
        #[arg(long)]
        address: Option<String>,
        /// The requested QoS.
        #[arg(long, short = 'q', default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
        qos: u8,
        /// Check a retained publish.
        #[arg(long, short = 'r')]
        retain: bool,
        /// The action to check.
        action: AclAction,
        /// The topic to publish to, or the filter to subscribe to.
        topic: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AclAction {
    Publish,
    Subscribe,
    Consume,
}

impl AclAction {
    pub fn name(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Consume => "consume",
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum BanCommand {
    /// List active bans.
    Ls(ApiArgs),
    /// Ban a client, user or address, and close its connections.
    #[command(after_long_help = "Examples:\n  \
        rookery ban add client sensor-7 --reason stolen\n  \
        rookery ban add address 10.0.0.0/8 --for 1h")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// What to ban.
        kind: BanKind,
        /// A client ID, a username, an address or a network such as 10.0.0.0/8.
        value: String,
        /// The reason, shown by `ban ls`.
        #[arg(long, default_value = "", hide_default_value = true)]
        reason: String,
        /// The ban duration. Permanent by default.
        #[arg(long, value_parser = duration)]
        r#for: Option<Duration>,
    },
    /// Remove a ban.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// What is banned.
        kind: BanKind,
        /// The value, as shown by `ban ls`.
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
