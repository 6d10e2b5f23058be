//! Compares a plan with what a cluster has already. Pure.

use std::collections::BTreeSet;

use crate::Plan;

#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    pub rules: Vec<String>,
    pub users: BTreeSet<String>,
}

/// What happens to a user of the files whose name the cluster has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingUsers {
    Keep,
    Replace,
}

/// The operator's answers to conflicts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrides {
    pub replace_rules: bool,
    pub existing_users: Option<ExistingUsers>,
}

/// Why applying a plan could grant more than the original did.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error(
        "the cluster has other rules ({0}), and two lists cannot be merged because the first \
         match wins: save them with `rookery rules ls`, then add --replace-rules"
    )]
    Rules(usize),
    #[error(
        "the cluster already has users ({count}, such as {example:?}), and the imported rules would apply to them: \
         remove those who must not get these rights, then add --existing-users keep, or --existing-users replace to \
         overwrite the passwords of users with the same name"
    )]
    Users { count: usize, example: String },
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The rules to set; `None`: the cluster's stay.
    pub rules: Option<Vec<String>>,
    /// Rules of the cluster that are not in the plan. They are removed if `rules` is set.
    pub other_rules: Vec<String>,
    pub added_users: Vec<String>,
    pub replaced_users: Vec<String>,
    pub kept_users: Vec<String>,
    /// Nothing may be applied while there are any.
    pub conflicts: Vec<Conflict>,
}

pub fn reconcile(plan: &Plan, cluster: &ClusterState, overrides: Overrides) -> Changes {
    let mut changes = Changes::default();
    for name in plan.users.keys() {
        let list = match (cluster.users.contains(name), overrides.existing_users) {
            (false, _) => &mut changes.added_users,
            (true, Some(ExistingUsers::Replace)) => &mut changes.replaced_users,
            (true, _) => &mut changes.kept_users,
        };
        list.push(name.clone());
    }
    let Some(rules) = &plan.rules else {
        changes.other_rules.clone_from(&cluster.rules);
        return changes;
    };
    let rules: Vec<String> = rules.iter().map(ToString::to_string).collect();
    let mut missing = rules.iter().peekable();
    let extra: Vec<&String> =
        cluster.rules.iter().filter(|rule| missing.next_if_eq(rule).is_none()).collect();
    let is_imported = missing.next().is_none();
    let planned: BTreeSet<&String> = rules.iter().collect();
    changes.other_rules = cluster.rules.iter().filter(|rule| !planned.contains(rule)).cloned().collect();
    // Rules that were added after an earlier import stay, unless they could grant a new user more.
    let sets_users = !changes.added_users.is_empty() || !changes.replaced_users.is_empty();
    let is_harmless = |rule: &&String| !sets_users || !may_grant_to_planned_user(rule, plan);
    if is_imported && (extra.is_empty() || !overrides.replace_rules && extra.iter().all(is_harmless)) {
        return changes;
    }
    if !cluster.rules.is_empty() && !overrides.replace_rules {
        changes.conflicts.push(Conflict::Rules(cluster.rules.len()));
    }
    if let (Some(example), None) = (cluster.users.first(), overrides.existing_users) {
        changes.conflicts.push(Conflict::Users { count: cluster.users.len(), example: example.clone() });
    }
    changes.rules = Some(rules);
    changes
}

/// False only for a deny rule, or one that plainly names another user.
fn may_grant_to_planned_user(rule: &str, plan: &Plan) -> bool {
    let user = rule.strip_prefix("allow user ").and_then(|rest| rest.split(' ').next());
    let is_other =
        |name: &str| name.is_ascii() && !name.contains(['*', '"']) && !plan.users.contains_key(name);
    !rule.starts_with("deny ") && !user.is_some_and(is_other)
}
