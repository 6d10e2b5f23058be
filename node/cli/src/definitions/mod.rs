//! `rookery export` and `rookery apply`
//!
//! Both the file ([`source`]) and the cluster ([`snapshot`]) are read into [`Definitions`]. An export prints the
//! cluster's; the [`planner`] turns the difference between the two into a [`Plan`].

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
use mqtt::Tenant;

pub use self::model::Definitions;
pub use self::plan::Plan;
pub use self::request::Request;
pub use self::source::Source;
use crate::args::{ApiArgs, ApplyArgs, Format};
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::out;

pub const FILE_KIND: &str = "a definitions file";
const HEADER: &str = "# Rookery definitions. `rookery apply` reads this file.\n\n";

pub async fn export(args: ApiArgs, format: Format) -> Result<(), Failure> {
    let api = Api::new(args.api);
    let mut definitions = snapshot::read(&api, scope(&api).await?, |_| true).await?;
    if let Some(users) = &mut definitions.users {
        // A locked placeholder would only get in the way of provisioning these devices again.
        let omitted = users.extract_if(.., |_, user| user.is_generated).count();
        if omitted > 0 {
            out::say(&format!("note: users with generated passwords ({omitted}) are not exported"));
        }
    }
    for (name, flow) in definitions.flows.iter().flatten() {
        if flow.to.starts_with("http") && flow.to.contains('?') {
            out::say(&format!(
                "warning: flow {name:?} has a URL with a query: check it for tokens before you commit it"
            ));
        }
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
    let wanted = source.parse(scope(&api).await?)?;
    let mut plan = planner::plan(&api, &args, &source, &wanted).await?;
    if format == Format::Table {
        out::print(&plan.to_string())?;
    }
    let outcome = if plan.is_empty() {
        Ok(())
    } else if args.dry_run {
        Err(Failure::new(Exit::Differs, "the cluster differs from the file; nothing was changed (--dry-run)"))
    } else {
        plan.execute(&api, args.discard_messages).await.inspect(|()| out::say("applied"))
    };
    out::done(format, &plan)?;
    outcome
}

/// The tenant that requests are confined to, by `--tenant` or by the API key.
async fn scope(api: &Api) -> Result<Option<Tenant>, Failure> {
    let me: Me = api.get("/api/v1/me").await?;
    if me.role.is_none() {
        // This route is public. A private one reports why the caller is not authenticated.
        api.ensure_exists(crate::rules::PATH).await?;
    }
    me.tenant.map(Tenant::try_from).transpose().map_err(|error| Failure::new(Exit::Error, error.to_string()))
}
