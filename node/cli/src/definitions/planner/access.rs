//! Plans ACLs and groups.

use std::collections::BTreeSet;

use auth::SubscriptionTemplate;
use serde_json::json;

use super::{Planner, abridge, diff, find, kept};
use crate::definitions::irreversible;
use crate::definitions::model::{AclSpec, GroupSpec, Section};
use crate::definitions::plan::{Action, Step};
use crate::definitions::request::{Request, path};
use crate::definitions::risk::Risk;

/// The API's limits for one change of a group's members, with room for the JSON around the names.
const MEMBER_BATCH_MAX: usize = 1_000;
const MEMBER_BATCH_MAX_BYTES: usize = 60 << 10;

impl Planner<'_> {
    pub(super) fn acls(&mut self) {
        let Self { wanted, current, .. } = *self;
        // A tenant's own rules restrict what the cluster's grant, so they go first.
        for (name, new) in &wanted.tenant_acls {
            self.acl(Section::TenantAcls, name, current.tenant_acls.get(name), new);
        }
        if let Some(new) = &wanted.acl {
            self.acl(Section::Acl, "", current.acl.as_ref(), new);
        }
    }

    fn acl(&mut self, section: Section, name: &str, old: Option<&AclSpec>, new: &AclSpec) {
        let old_rules: &[String] = old.map_or(&[], |old| &old.rules);
        let details = diff::list(old_rules, &new.rules);
        if details.is_empty() {
            return;
        }
        let mut request = Request::set_rules(&new.rules, old.map(|old| old.revision));
        if section == Section::TenantAcls {
            request = request.with_query(&format!("own=true&tenant={name}"));
        } else if self.wanted.tenant.is_some() {
            request = request.with_query("own=true");
        }
        let mut effects = irreversible::acl(old_rules, &new.rules);
        if section == Section::TenantAcls && old_rules.is_empty() {
            effects.push(irreversible::TENANT_ACL.to_owned());
        }
        self.steps.push(Step {
            details,
            irreversible: effects,
            requests: vec![request],
            ..Step::new(Action::Update, section, name)
        });
    }

    pub(super) fn groups(&mut self) {
        let Self { wanted, current, .. } = *self;
        for (name, new) in wanted.groups.iter().flatten() {
            let step = self.group(name, find(&current.groups, name), new);
            if !step.requests.is_empty() {
                self.steps.push(step);
            }
        }
        for (mut step, old) in self.removals(Section::Groups, &wanted.groups, &current.groups) {
            if has_members(old) && !old.subscriptions.is_empty() {
                step.irreversible.push(irreversible::UNSUBSCRIBE.to_owned());
            }
            self.steps.push(Step { risk: unsubscribe_risk(old, &[]), ..step });
        }
    }

    fn group(&mut self, name: &str, old: Option<&GroupSpec>, new: &GroupSpec) -> Step {
        let action = if old.is_some() { Action::Update } else { Action::Create };
        let mut step = Step::new(action, Section::Groups, name);
        let members = old.and_then(|old| old.members.clone()).unwrap_or_default();
        let listed = new.members.iter().flatten();
        let listed: BTreeSet<_> =
            listed.map(|user| self.stored_username(user, |user| members.contains(user))).collect();
        let is_tenants = mqtt::tenant::split_name(name).is_some();
        let reason_to_keep = if new.members.is_none() {
            Some("the group has no `members` key; `members = []` lets --prune remove them")
        } else if is_tenants {
            Some(irreversible::TENANT_ENTRY)
        } else {
            (!self.args.prune).then_some(kept::WITHOUT_PRUNE)
        };
        let mut leaving: Vec<_> = members.difference(&listed).collect();
        if let Some(reason) = reason_to_keep {
            self.keep(Section::Groups, name, leaving.drain(..).cloned().collect(), reason);
        }
        let joining: Vec<_> = listed.difference(&members).collect();

        // In this order, no user ever has subscriptions that neither the old nor the new definition gives it.
        change_members(&mut step, "remove", &leaving);
        if old.is_none_or(|old| old.subscriptions != new.subscriptions) {
            let body = |group: &GroupSpec| json!({ "subscriptions": group.subscriptions });
            match old {
                Some(old) => step.details.extend(diff::fields(&body(old), &body(new))),
                None => step.details.push(format!("subscriptions: {}", json!(new.subscriptions))),
            }
            step.requests.push(Request::Put(path(step.section, name), body(new)));
        }
        change_members(&mut step, "add", &joining);

        let kept: &[String] = if leaving.is_empty() { &new.subscriptions } else { &[] };
        step.risk = old.and_then(|old| unsubscribe_risk(old, kept));
        if old.is_some_and(|old| has_members(old) && old.subscriptions.iter().any(|it| !kept.contains(it))) {
            step.irreversible.push(irreversible::UNSUBSCRIBE.to_owned());
        }
        if is_tenants && old.is_some() && !joining.is_empty() {
            step.irreversible.push(irreversible::TENANT_ENTRY.to_owned());
        }
        step
    }
}

/// `operation` is `add` or `remove`.
fn change_members(step: &mut Step, operation: &str, users: &[&String]) {
    let Some(longest) = users.iter().map(|user| json!(user).to_string().len()).max() else { return };
    step.details.push(format!("{operation} members: {}", abridge(users)));
    let path = format!("{}/members", path(step.section, &step.name));
    for batch in users.chunks((MEMBER_BATCH_MAX_BYTES / longest).clamp(1, MEMBER_BATCH_MAX)) {
        step.requests.push(Request::Post(path.clone(), json!({ operation: batch })));
    }
}

/// The risk if members of the group keep only the subscriptions in `kept`.
fn unsubscribe_risk(group: &GroupSpec, kept: &[String]) -> Option<Risk> {
    let shared_filters = |subscriptions: &[String]| -> BTreeSet<String> {
        let templates = subscriptions.iter().filter_map(|text| text.parse::<SubscriptionTemplate>().ok());
        let filters = templates.map(|template| template.filter().to_owned());
        filters.filter(|filter| mqtt::topic::parse_share(filter).is_some()).collect()
    };
    let lost: Vec<_> =
        shared_filters(&group.subscriptions).difference(&shared_filters(kept)).cloned().collect();
    (has_members(group) && !lost.is_empty()).then_some(Risk::Unsubscribe(lost))
}

fn has_members(group: &GroupSpec) -> bool {
    group.members.as_ref().is_some_and(|members| !members.is_empty())
}
