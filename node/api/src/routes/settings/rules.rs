//! The rules for what clients may publish and subscribe to.

use std::sync::Arc;

use auth::{Ask, ClientIds, KnownNames, Membership, Rule, Rules, Subject, TENANT_RULES_MAX};
use axum::extract::State;
use axum::{Extension, Json};
use mqtt::{QoS, Tenant, tenant, topic};
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use state::Change;
use util::env;

use super::users::check_tenant;
use super::{change, user_of_cluster};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::guard::forbidden;
use crate::members::member_of;
use crate::request::{Body, Query, Reply, run_to_completion};
use crate::routes::messages::levels_max;
use crate::settings::{CheckRequest, Checked, RuleList, RulesRequest};
use crate::tenancy::View;

pub async fn show(State(node): State<Arc<Node>>, view: View) -> Reply<RuleList> {
    rule_list(&node, &view).await.map(Json)
}

async fn rule_list(node: &Node, view: &View) -> Result<RuleList, ApiError> {
    with_stored(node, view, |rules, revision, known, text| RuleList {
        revision,
        rules: rules.0.iter().map(text).collect(),
        warnings: rules.lint(known, text),
        binds_client_ids: known.binds_client_ids,
    })
    .await
}

/// Calls `work` off the runtime with the view's rules, their revision, the cluster's names, and how to print a rule.
async fn with_stored<T: Send + 'static>(
    node: &Node,
    view: &View,
    work: impl FnOnce(&Rules, u64, KnownNames<'_>, fn(&Rule) -> String) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let member = member_of(node)?;
    let (rules, revision) = {
        let state = member.broker.state();
        match view.tenant() {
            Some(tenant) => state.settings().tenant_rules().get(tenant.name()).cloned().unwrap_or_default(),
            None => {
                let (rules, revision) = state.settings().rules();
                (rules.clone(), revision)
            }
        }
    };
    let text: fn(&Rule) -> String = if view.tenant().is_some() { Rule::local_text } else { Rule::to_string };
    let binds_client_ids = node.config().auth.client_ids != ClientIds::Any;
    let done = env::blocking(move || {
        let known = KnownNames {
            has_user: &|name| member.broker.state().settings().user(name).is_some(),
            has_tenant: &|name| member.broker.state().settings().tenant(name).is_some(),
            tenant_of_user: &|name| tenant_of_user(&member, name),
            binds_client_ids,
        };
        work(&rules, revision, known, text)
    });
    Ok(done.await)
}

fn tenant_of_user(member: &Member, local_name: &str) -> Option<String> {
    let state = member.broker.state();
    let namesakes = state.settings().login_candidates(local_name);
    namesakes.iter().find_map(|(name, _)| Some(state.settings().tenant_of(name)?.0.to_owned()))
}

/// Refuses the first new rule that would fail open.
async fn refuse_mistakes(node: &Node, view: &View, rules: Rules) -> Result<(), ApiError> {
    let refusals =
        with_stored(node, view, move |stored, _, known, text| rules.refusals(stored, known, text)).await?;
    refusals.into_iter().next().map_or(Ok(()), |refusal| Err(ApiError::invalid(refusal.message)))
}

#[derive(Deserialize, JsonSchema)]
pub struct RuleOwner {
    /// With `tenant`, lets an administrator of the cluster replace that tenant's own rules.
    #[serde(default)]
    own: bool,
}

/// Replaces all rules. If the request names a revision, they must still have it.
pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Query(RuleOwner { own }): Query<RuleOwner>,
    Body(RulesRequest { rules, revision }): Body<RulesRequest>,
) -> Reply<RuleList> {
    let rules = rules_of(&rules, view.tenant())?;
    let proposed = rules.clone();
    let wanted = match view.tenant() {
        None if own => return Err(ApiError::invalid("own requires the parameter tenant")),
        None => Change::SetRules { rules, expected: revision },
        // An operator's `rules add --tenant` edits the cluster's list, so `rules rm --tenant` must not edit another.
        Some(_) if caller.admission.tenant().is_none() && !own => {
            return Err(ApiError::invalid(
                "only a tenant's key changes its own rules; for the cluster's, omit --tenant (tenant), and unset \
                 ROOKERY_TENANT",
            ));
        }
        Some(_) if rules.0.len() > TENANT_RULES_MAX => {
            let what =
                format!("a tenant may have {TENANT_RULES_MAX} rules: combine them with %u, %c or ${{group}}");
            return Err(ApiError::invalid(what));
        }
        Some(tenant) => Change::SetTenantRules { tenant: tenant.clone(), rules, expected: revision },
    };
    refuse_mistakes(&node, &view, proposed).await?;
    run_to_completion(async move {
        change(&node, &caller, "rules_set", wanted).await?;
        rule_list(&node, &view).await
    })
    .await
}

fn rules_of(lines: &[String], tenant: Option<&Tenant>) -> Result<Rules, ApiError> {
    let rules: Result<Vec<Rule>, _> = lines
        .iter()
        .zip(1..)
        .map(|(line, number)| {
            let rule = Rule::read(line).map_err(|error| error.to_string());
            let rule = match tenant {
                Some(tenant) => rule.and_then(|rule| rule.owned_by(tenant)),
                None => rule,
            };
            rule.map_err(|error| ApiError::invalid(format!("rule {number}: {error}")))
        })
        .collect();
    Ok(Rules(rules?.into()))
}

/// Checks whether the rules allow a client an action.
pub async fn check(
    State(node): State<Arc<Node>>,
    view: View,
    Body(mut check): Body<CheckRequest>,
) -> Reply<Checked> {
    if let Some(own) = view.tenant()
        && check.tenant.get_or_insert_with(|| own.to_string()) != own.name()
    {
        return Err(forbidden(format!("tenant: this request is limited to {own}")));
    }
    let levels_max = levels_max(&node);
    let qos = QoS::from_u8(check.qos).ok_or_else(|| ApiError::invalid("qos must be 0, 1 or 2"))?;
    let wrong = |error: topic::TopicError| ApiError::invalid(format!("topic: {error}"));
    let member = member_of(&node)?;
    let has_tenants = member.broker.state().settings().tenant_count() > 0;
    let of_user =
        check.user.as_deref().filter(|_| has_tenants).and_then(tenant::split_name).map(|(tenant, _)| tenant);
    let tenant = check.tenant.as_deref().or(of_user).map(str::parse::<Tenant>);
    let tenant = tenant.transpose().map_err(ApiError::invalid)?;
    let global = |name: &str| match &tenant {
        Some(tenant) => tenant.qualify(tenant.local_name(name).unwrap_or(name)),
        None => name.to_owned(),
    };
    let (client_id, user) = (global(&check.client_id), check.user.as_deref().map(global));
    let mounted = tenant.as_ref().map_or_else(|| check.topic.clone(), |tenant| tenant.mount(&check.topic));
    let ask = match &*check.action {
        "publish" => {
            topic::valid_name(&check.topic, levels_max).map_err(wrong)?;
            Ask::Publish { topic: &mounted, qos, retain: check.retain }
        }
        "subscribe" => {
            topic::valid_filter(&check.topic, levels_max).map_err(wrong)?;
            Ask::Subscribe { filter: &mounted, qos }
        }
        "consume" => {
            topic::valid_filter(&check.topic, levels_max).map_err(wrong)?;
            Ask::Consume { queue: "", filter: &mounted, qos, is_named: false }
        }
        other => {
            return Err(ApiError::invalid(format!(
                "action must be publish, subscribe or consume, not {other:?}"
            )));
        }
    };
    let address = check.address.as_deref().map(str::parse).transpose();
    if tenant.is_some() {
        check_tenant(&member, &client_id)?;
    }
    let known = user.as_deref().and_then(|user| user_of_cluster(&member, user));
    let user = known.as_deref().or(user.as_deref());
    let is_member =
        |group: &str| user.is_some_and(|user| member.broker.state().cluster().is_member(user, group));
    let subject = Subject {
        tenant: tenant.as_ref(),
        client_id: &client_id,
        user,
        common_name: check.common_name.as_deref(),
        address: address.map_err(|_| ApiError::invalid("address must be an IP address"))?,
        groups: Membership(Some(&is_member)),
    };
    let acl = &member.broker.acl;
    let (allowed, rule) = match (ask, topic::delayed(&mounted)) {
        (Ask::Publish { topic, qos, retain }, Some(delay)) => {
            let target = delay.map_err(|error| ApiError::invalid(format!("topic: {error}")))?.topic;
            match acl.decide_for(&subject, Ask::Delay { topic, qos, retain }) {
                denial @ (false, Some(_)) => denial,
                _ => acl.decide_for(&subject, Ask::Publish { topic: target, qos, retain }),
            }
        }
        _ => acl.decide_for(&subject, ask),
    };
    Ok(Json(Checked { allowed, rule: rule.map(|rule| rule.to_string()) }))
}
