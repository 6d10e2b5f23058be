//! Describes a change of the settings for the audit log, without hashes, verifiers or keys.

use std::collections::HashMap;

use auth::{PasswordHash, Rules};
use serde_json::{Value, json};
use state::Change;

use crate::tenants::Quotas;

/// `rules` and `revision`: the ACL in force, which a new one is compared with.
pub fn describe(change: &Change, rules: &Rules, revision: u64) -> Value {
    match change {
        Change::SetUser { name, user } | Change::RenewVerifier { name, user } => {
            let password = user.password.as_ref().map(PasswordHash::scheme);
            json!({ "name": name, "password": password, "scram": user.scram.is_some() })
        }
        Change::RotateUsers { users, grace_ms } => {
            json!({ "name": users.first().map(|(name, _)| name), "grace_ms": grace_ms })
        }
        Change::SetUsers { replace, .. } => json!({ "replace": replace }),
        Change::RemoveUser { name, .. }
        | Change::RemoveApiKey { name }
        | Change::SetFlow { name, .. }
        | Change::RemoveFlow { name }
        | Change::RemoveSchema { name }
        | Change::RemoveGroup { name } => json!(name),
        Change::SetRules { rules: new, .. } => {
            let lines = |rules: &Rules| rules.0.iter().map(ToString::to_string).collect::<Vec<_>>();
            let (removed, added) = diff(&lines(rules), &lines(new));
            json!({ "base_revision": revision, "rules": new.0.len(), "added": added, "removed": removed })
        }
        Change::Ban { banned, reason, for_ms } => {
            json!({ banned.kind(): banned.value(), "reason": reason, "for_ms": for_ms })
        }
        Change::LiftBan { banned } => json!({ banned.kind(): banned.value() }),
        Change::AddApiKey { name, role, for_ms, scope: None, tenant: None, .. } => {
            json!({ "name": name, "role": role, "for_ms": for_ms })
        }
        Change::AddApiKey { name, role, for_ms, scope, tenant: None, .. } => {
            json!({ "name": name, "role": role, "for_ms": for_ms, "topic": scope })
        }
        Change::AddApiKey { name, role, for_ms, scope, tenant, .. } => {
            json!({ "name": name, "role": role, "for_ms": for_ms, "topic": scope, "tenant": tenant })
        }
        Change::SetGroup { name, subscriptions } => json!({ "name": name, "subscriptions": subscriptions }),
        Change::SetMembers { group, add, remove } => {
            json!({ "name": group, "added": add, "removed": remove })
        }
        Change::ScopedGroup { name, change, .. } => {
            describe(&change.clone().of(name.clone(), None), rules, revision)
        }
        Change::SetTenant { tenant, config } => {
            json!({ "name": tenant, "quotas": Quotas::from(config.quotas), "user_quotas": Quotas::from(config.user_quotas) })
        }
        Change::SetSchema { name, descriptor_set, .. } => {
            json!({ "name": name, "bytes": descriptor_set.len() })
        }
        Change::SetTenantRules { tenant, rules, .. } => {
            json!({ "tenant": tenant, "rules": rules.0.iter().map(auth::Rule::local_text).collect::<Vec<_>>() })
        }
        Change::DefaultPolicy { .. } => Value::Null,
        Change::ApplyLock { run, .. } => json!(run),
        Change::RemoveTenant { tenant, .. } | Change::RestoreTenant { tenant, .. } => json!(tenant),
        Change::SetUserQuotas { user, quotas } => json!({ "name": user, "quotas": Quotas::from(*quotas) }),
    }
}

/// The removed and the added lines, each with its number. Order matters in an ACL, so a moved line is in both.
///
/// The unchanged lines are a longest increasing subsequence of their old positions, which takes O(n log n).
fn diff(old: &[String], new: &[String]) -> (Vec<String>, Vec<String>) {
    let mut positions: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, line) in old.iter().enumerate().rev() {
        positions.entry(line).or_default().push(at);
    }
    // Old position, new position, and the index of the preceding match in the subsequence.
    let mut matches: Vec<(usize, usize, Option<usize>)> = Vec::new();
    // For each length, the match that ends a subsequence of that length earliest.
    let mut tails: Vec<usize> = Vec::new();
    for (new_at, line) in new.iter().enumerate() {
        let Some(old_at) = positions.get_mut(line.as_str()).and_then(Vec::pop) else { continue };
        let length = tails.partition_point(|&tail| matches[tail].0 < old_at);
        let index = matches.len();
        matches.push((old_at, new_at, tails[..length].last().copied()));
        match tails.get_mut(length) {
            Some(tail) => *tail = index,
            None => tails.push(index),
        }
    }
    let (mut is_removed, mut is_added) = (vec![true; old.len()], vec![true; new.len()]);
    for index in std::iter::successors(tails.last().copied(), |&index| matches[index].2) {
        (is_removed[matches[index].0], is_added[matches[index].1]) = (false, false);
    }
    let numbered = |lines: &[String], is_changed: &[bool]| -> Vec<String> {
        (0..lines.len()).filter(|&at| is_changed[at]).map(|at| format!("{}: {}", at + 1, lines[at])).collect()
    };
    (numbered(old, &is_removed), numbered(new, &is_added))
}

#[cfg(test)]
mod tests {
    use auth::{Rule, User};

    use super::*;

    #[test]
    fn an_acl_change_lists_added_removed_and_moved_rules() {
        let rules = |topics: &str| {
            Rules(topics.chars().map(|topic| Rule::read(&format!("deny any {topic}")).unwrap()).collect())
        };
        for (old, new, removed, added) in [
            ("abc", "abc", &[][..], &[][..]),
            ("abc", "axbc", &[], &["2: deny any x"]),
            ("aba", "ab", &["3: deny any a"], &[]),
            ("abcd", "dabc", &["4: deny any d"], &["1: deny any d"]),
            ("abcde", "xbcdy", &["1: deny any a", "5: deny any e"], &["1: deny any x", "5: deny any y"]),
        ] {
            let shown = describe(&Change::SetRules { rules: rules(new), expected: None }, &rules(old), 7);
            assert_eq!(
                shown,
                json!({ "base_revision": 7, "rules": new.len(), "added": added, "removed": removed })
            );
        }
    }

    #[test]
    fn a_user_is_described_without_hash_or_verifier() {
        let password = "{SHA-1}5baa61e4c9b93f3f0682250b6cf8331b7ee68fd8".parse().ok();
        let change =
            Change::SetUser { name: "ann".into(), user: User { password, scram: Some("secret".into()) } };
        assert_eq!(
            describe(&change, &Rules::default(), 0),
            json!({ "name": "ann", "password": "sha1", "scram": true })
        );
    }
}
