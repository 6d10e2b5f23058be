//! Listing and forgetting the sites that are bridged to this cluster.

mod liveness;
mod monitor;
mod reports;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use broker::audit;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::{Member, Node};

use self::monitor::SurveyedSite;
pub use self::monitor::{SiteMonitor, SiteSurvey};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Query, Reply, run_to_completion};
use crate::sites::{SiteInfo, SiteList};
use crate::tenancy::{Name, View};

pub async fn list(
    State(node): State<Arc<Node>>,
    Extension(monitor): Extension<Arc<SiteMonitor>>,
    view: View,
) -> Reply<SiteList> {
    let survey = monitor.survey(&member_of(&node)?).await;
    let sites = survey.iter().filter(|site| view.has_name(&site.name)).cloned().collect();
    let truncated = survey.truncated.iter().any(|filter| view.has_topic(filter));
    Ok(view.json(SiteList { sites, truncated }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Forgetting {
    /// The site's user, if several have a site of this name. Empty selects the site without a user.
    user: Option<String>,
    /// Forget the site even if it is connected or has queued messages, which are discarded.
    #[serde(default)]
    force: bool,
}

pub async fn forget(
    State(node): State<Arc<Node>>,
    Extension(monitor): Extension<Arc<SiteMonitor>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
    Query(Forgetting { user, force }): Query<Forgetting>,
) -> Reply<()> {
    let user = user.map(|user| view.name(user));
    run_to_completion(async move {
        let forgotten = async {
            let member = member_of(&node)?;
            let survey = monitor.survey(&member).await;
            let site = select(&member, &survey, &name, user.as_deref())?;
            if !force {
                ensure_retired(&site.info)?;
            }
            remove(&member, site).await?;
            // Clears its alarms at once.
            monitor.survey(&member).await;
            Ok::<_, ApiError>(())
        };
        let what = json!({ "name": name, "user": user, "force": force });
        audit::noted(&caller.name, "site_forgotten", &what, forgotten.await)
    })
    .await
}

fn select<'a>(
    member: &Member,
    survey: &'a SiteSurvey,
    name: &str,
    user: Option<&str>,
) -> Result<&'a SurveyedSite, ApiError> {
    let has_user = |site: &SiteInfo| user.is_none_or(|user| site.user.as_deref().unwrap_or_default() == user);
    let mut matching = survey.sites.iter().filter(|site| site.info.name == name && has_user(&site.info));
    let site = matching.next().ok_or_else(|| not_found(member, name, user))?;
    if matching.next().is_some() {
        let what = format!("several users have a site named {name:?}: select one with --user (user)");
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    Ok(site)
}

fn not_found(member: &Member, name: &str, user: Option<&str>) -> ApiError {
    let flows = ["up", "urgent", "down"].into_iter().map(|role| format!("{name}-{role}"));
    let commands: Vec<String> = flows
        .filter(|flow| member.broker.state().settings().flow(flow).is_some())
        .map(|flow| format!("`rookery flow rm {flow}`"))
        .collect();
    let what = if commands.is_empty() {
        let of_user = user.map(|user| format!(" of user {user:?}")).unwrap_or_default();
        format!("site {name:?}{of_user} not found: see `rookery bridge ls`")
    } else {
        format!(
            "this cluster is the site {name:?}, not its center: remove the bridge here with {}, then forget the site \
             at the center",
            commands.join(" and ")
        )
    };
    ApiError::new(ErrorKind::NotFound, what)
}

fn ensure_retired(site: &SiteInfo) -> Result<(), ApiError> {
    let name = &site.name;
    let what = match site.queued.unwrap_or(0) {
        _ if site.connected => format!(
            "site {name:?} is still connected: remove its flows at the site first, or use --force (force=true)"
        ),
        0 => return Ok(()),
        queued => {
            format!("site {name:?} has queued messages ({queued}): use --force (force=true) to discard them")
        }
    };
    Err(ApiError::new(ErrorKind::Conflict, what))
}

/// The sessions go first: the site stays listed until the last step, so an interrupted request can be repeated.
async fn remove(member: &Member, site: &SurveyedSite) -> Result<(), ApiError> {
    let broker = &member.broker;
    for client in &site.info.clients {
        wait_committed(broker.disconnect.end_session(client)).await?;
    }
    if site.info.report.is_some() {
        wait_committed(broker.publisher.remove_retained(&reports::topic(&site.info.name))).await?;
    }
    if let Some(key) = &site.link_key {
        wait_committed(broker.sites.remove(key.clone())).await?;
    }
    Ok(())
}
