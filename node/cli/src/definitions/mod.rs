//! `rookery export` and `rookery apply`
//!
//! Both the file ([`source`]) and the cluster ([`snapshot`]) are read into [`Definitions`]. An export prints the
//! cluster's; the [`planner`] turns the difference between the two into a [`Plan`].

mod irreversible;
mod lint;
mod lock;
mod model;
mod plan;
mod planner;
mod quantity;
mod request;
mod risk;
mod snapshot;
mod source;
#[cfg(test)]
mod tests;
mod validate;

use api::keys::Me;
use auth::Role;
use mqtt::Tenant;
use util::open_enum::OpenEnum;

use self::lock::ApplyLock;
pub use self::model::Definitions;
pub use self::plan::Plan;
pub use self::request::Request;
pub use self::source::Source;
use crate::args::{ApiArgs, ApplyArgs, Format};
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::{out, warnings};

pub const FILE_KIND: &str = "a definitions file";
const HEADER: &str = "# Rookery definitions. `rookery apply` reads this file.\n\n";

pub async fn export(args: ApiArgs, format: Format) -> Result<(), Failure> {
    let api = Api::new(args.api);
    let caller = Caller::identify(&api).await?;
    if caller.role == Some(Role::Reviewer) {
        let message =
            "a reviewer's key reads flows redacted, so its export could not be applied: use an admin key";
        return Err(Failure::new(Exit::Unauthorized, message));
    }
    let mut definitions = snapshot::read(&api, caller.tenant, |_| true).await?;
    if let Some(users) = &mut definitions.users {
        // A locked placeholder would only get in the way of provisioning these devices again.
        let omitted = users.extract_if(.., |_, user| user.is_generated).count();
        if omitted > 0 {
            out::say(&format!("note: users with generated passwords ({omitted}) are not exported"));
        }
    }
    // A node of release 0.4 does not mask them.
    for flow in definitions.flows.iter_mut().flat_map(|flows| flows.values_mut()) {
        *flow = flow.redacted();
    }
    definitions.tenant_acls.retain(|_, acl| !acl.rules.is_empty());
    let text = toml::to_string_pretty(&definitions).map_err(|error| {
        Failure::new(Exit::Error, format!("cannot write the definitions as TOML: {error}"))
    })?;
    out::file(format, FILE_KIND, &format!("{HEADER}{text}"))
}

pub async fn apply(args: ApplyArgs, format: Format) -> Result<(), Failure> {
    let source = Source::read(&args.file)?;
    let api = Api::new(args.api.api.clone());
    let Caller { role, tenant } = Caller::identify(&api).await?;
    if role == Some(Role::Reviewer) && !args.dry_run {
        let message = "a reviewer's key can only plan: pass --dry-run, or use an admin key";
        return Err(Failure::new(Exit::Unauthorized, message));
    }
    let wanted = source.parse(tenant)?;
    let plan = planner::plan(&api, &args, role, &source, &wanted);
    // Before planning, so that the plan starts from the complete result of the previous run.
    let needs_lock = !args.dry_run && role == Some(Role::Admin);
    let lock = if needs_lock { Some(ApplyLock::acquire(&api).await?) } else { None };
    let run = Box::pin(async { carry_out(plan.await?, &api, lock.as_ref(), &args, format).await });
    match &lock {
        Some(lock) => lock.hold_during(run).await,
        None => run.await,
    }
}

async fn carry_out(
    mut plan: Plan,
    api: &Api,
    lock: Option<&ApplyLock<'_>>,
    args: &ApplyArgs,
    format: Format,
) -> Result<(), Failure> {
    if format == Format::Table {
        out::print(&plan.to_string())?;
    }
    plan.report_kept();
    plan.warnings.iter().for_each(|warning| warnings::warn(warning));
    let outcome = if plan.is_empty() {
        Ok(())
    } else if args.dry_run {
        Err(Failure::new(Exit::Differs, "the cluster differs from the file; nothing was changed (--dry-run)"))
    } else {
        plan.execute(api, lock, args).await.inspect(|()| out::say("applied"))
    };
    out::done(format, &plan)?;
    outcome
}

struct Caller {
    /// `None`: a role of a newer release.
    role: Option<Role>,
    /// The tenant that requests are confined to, by `--tenant` or by the API key.
    tenant: Option<Tenant>,
}

impl Caller {
    async fn identify(api: &Api) -> Result<Self, Failure> {
        let mut me: Me = api.get("/api/v1/me").await?;
        if me.role.is_none() {
            // This route is public. A private one reports why the caller is not authenticated, or switches to the socket.
            api.ensure_exists(crate::rules::PATH).await?;
            me = api.get("/api/v1/me").await?;
        }
        let role = if let Some(OpenEnum::Known(role)) = me.role { Some(role) } else { None };
        let tenant = me.tenant.map(Tenant::try_from).transpose();
        Ok(Self { role, tenant: tenant.map_err(|error| Failure::new(Exit::Error, error.to_string()))? })
    }
}
