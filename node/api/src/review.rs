//! What the role `reviewer` may read: what `rookery apply --dry-run` needs, without literal secrets.

use auth::Role;
use flows::{Definition, MASK};

use crate::caller::Caller;
use crate::flows::FlowDetails;
use crate::route::Route;

/// The operations that admit a reviewer, whichever role they otherwise require.
const OPERATIONS: &[&str] = &[
    "listTenants",
    "getTenant",
    "getTenantContents",
    "listUserQuotas",
    "listSchemas",
    "getSchema",
    "listStreams",
    "getStream",
    "listQueues",
    "getQueue",
    "listFlows",
    "getFlow",
    "exportFlows",
    "compareFlow",
    "getRules",
    "listGroups",
    "listMembers",
    "listUsers",
    "getUserBacklog",
];

pub(super) fn admits(role: Role, route: &Route) -> bool {
    role == Role::Reviewer && OPERATIONS.contains(&route.id)
}

pub(super) fn is_reviewer(caller: &Caller) -> bool {
    caller.admission.role() == Some(Role::Reviewer)
}

/// Redacts the settings that may hold a literal secret, except for those that have the same value in `known`.
/// Stricter than [`Definition::redacted`], which masks only what looks like a secret.
pub(super) fn redact(flow: &mut Definition, known: &Definition) {
    *flow = flow.redacted_except(known);
    // No `..`: a new setting does not compile until it is classified here.
    let Definition {
        to,
        with,
        from,
        from_with,
        sql: _,
        guarantee: _,
        order_by: _,
        dead_letters: _,
        rebirth: _,
        when_full: _,
        dedup_window_ms: _,
        expiry: _,
        status_topic: _,
        allow_literal_secrets: _,
        paused: _,
    } = flow;
    let urls = [(Some(to), Some(&known.to)), (from.as_mut(), known.from.as_ref())];
    for (url, known) in urls {
        if let Some(url) = url {
            let redacted = redact_setting("url", url);
            conceal(url, known, redacted);
        }
    }
    for (options, known) in [(with, &known.with), (from_with, &known.from_with)] {
        for (name, value) in options {
            let redacted = redact_setting(name, value);
            conceal(value, known.get(name), redacted);
        }
    }
}

/// Replaces `value` by its `redacted` form, unless the caller knows it. A value that differs from `known` still does
/// afterwards, even if the caller has sent the mask itself.
fn conceal(value: &mut String, known: Option<&String>, redacted: String) {
    if known != Some(&*value) && *value != MASK {
        *value = if known == Some(&redacted) { redacted.replacen("***", "****", 1) } else { redacted };
    }
}

/// Masks the parts of a flow's setting or option that may be a literal secret: a header, a request body, a URL's userinfo
/// and query, and a webhook's path.
fn redact_setting(name: &str, value: &str) -> String {
    if name == "body" || name.contains("header.") {
        return "***".to_owned();
    }
    if !value.contains("://") {
        return value.to_owned();
    }
    let url = util::url::redact(value);
    let is_webhook = url.get(..4).is_some_and(|scheme| scheme.eq_ignore_ascii_case("http"));
    match url.match_indices('/').nth(2) {
        Some((path, _)) if is_webhook && path + 1 < url.len() => format!("{}/***", &url[..path]),
        _ => url,
    }
}

/// Also drops the last errors, which may quote a URL or a message.
pub(super) fn redact_details(details: &mut FlowDetails) {
    redact(&mut details.definition.known, &Definition::default());
    for status in details.nodes.iter_mut().map(|node| &mut node.status).chain(&mut details.status) {
        status.last_error = None;
    }
}
