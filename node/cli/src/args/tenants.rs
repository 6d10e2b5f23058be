//! `rookery tenants`

use std::sync::LazyLock;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use mqtt::Tenant;
use state::{PerResource, Resource, ResourceInfo, Unit};

use super::ApiArgs;
use super::value::{Limit, count_limit, size_limit};

/// The long option of each quota, such as `max-retained-bytes`. Static, because clap borrows names for `'static`.
static QUOTA_OPTIONS: LazyLock<PerResource<String>> =
    LazyLock::new(|| PerResource::from_fn(|resource| format!("max-{}", resource.name().replace('_', "-"))));

/// The quotas to change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaArgs(pub PerResource<Option<Limit>>);

fn quota_option(resource: Resource) -> Arg {
    let name = QUOTA_OPTIONS[resource].as_str();
    let option = Arg::new(name).long(name);
    let ResourceInfo { unit, description, .. } = resource.info();
    match unit {
        Unit::Count => {
            option.value_name("N").value_parser(count_limit).help(format!("{description}, or `none`"))
        }
        Unit::Bytes { example } => option
            .value_name("SIZE")
            .value_parser(size_limit)
            .help(format!("{description}, such as {example}, or `none`")),
    }
}

impl Args for QuotaArgs {
    fn augment_args(command: Command) -> Command {
        command.args(Resource::ALL.map(quota_option))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for QuotaArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut args = Self::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for resource in Resource::ALL {
            if let Some(limit) = matches.get_one::<Limit>(&QUOTA_OPTIONS[resource]) {
                self.0[resource] = Some(*limit);
            }
        }
        Ok(())
    }
}

#[derive(Debug, Subcommand)]
pub enum TenantsCommand {
    /// Add a tenant, optionally with cluster-wide quotas for all of its clients together.
    #[command(after_long_help = "Example:\n  rookery tenants add acme --max-connections 1000")]
    Add {
        #[command(flatten)]
        api: ApiArgs,
        /// Tenant name: ASCII letters, digits, `_`, `-` and `.`.
        name: Tenant,
        /// Confirm that the callback, database, SCRAM file or proxy no longer admits the devices of a removed tenant of
        /// this name.
        #[arg(long)]
        reuse_name: bool,
        #[command(flatten)]
        quotas: QuotaArgs,
    },
    /// Change a tenant's quotas. Those that are not given stay as they are.
    #[command(
        after_long_help = "Examples:\n  rookery tenants set acme --max-backlog-bytes 1GiB --max-sessions none\n  \
        rookery tenants set acme --per-user --max-connections 5"
    )]
    Set {
        #[command(flatten)]
        api: ApiArgs,
        /// Tenant name.
        name: Tenant,
        #[command(flatten)]
        quotas: QuotaArgs,
        /// Change the defaults for each of its users, instead of its totals.
        #[arg(long)]
        per_user: bool,
    },
    /// List tenants, with their usage and quotas.
    Ls(ApiArgs),
    /// Show a tenant's usage and quotas.
    Show {
        #[command(flatten)]
        api: ApiArgs,
        /// Tenant name.
        name: Tenant,
    },
    /// Remove a tenant. Fails if it has any sessions, messages, users or settings, unless --force is given.
    Rm {
        #[command(flatten)]
        api: ApiArgs,
        /// Tenant name.
        name: Tenant,
        /// Disconnect its clients, and delete everything that it has.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}
