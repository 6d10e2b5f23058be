//! Clusters that have users or rules already.

use super::*;
use crate::{Changes, ClusterState, Conflict, ExistingUsers, Overrides, reconcile};

fn changes(rules: impl Fn(Vec<String>) -> Vec<String>, users: &[&str], overrides: Overrides) -> Changes {
    let plan = plan_of(2, &[("passwd", ANN), ("acl", "user ann\ntopic a\n")], &Options::default());
    let users = users.iter().map(|name| (*name).to_owned()).collect();
    reconcile(&plan, &ClusterState { rules: rules(lines(&plan)), users }, overrides)
}

fn after(rule: &'static str) -> impl Fn(Vec<String>) -> Vec<String> {
    move |imported| [vec![rule.to_owned()], imported].concat()
}

#[test]
fn a_second_run_changes_nothing() {
    let again = changes(|imported| imported, &["ann"], Overrides::default());
    assert_eq!(again, Changes { kept_users: vec!["ann".into()], ..Changes::default() });
    let edited = changes(after("allow any x"), &["ann", "bob"], Overrides::default());
    assert_eq!(edited, Changes { other_rules: vec!["allow any x".into()], ..again });
}

#[test]
fn an_interrupted_run_is_completed() {
    let rest = changes(after("allow user bridge any #"), &["bridge"], Overrides::default());
    assert_eq!((rest.added_users, rest.rules, rest.conflicts), (vec!["ann".to_owned()], None, vec![]));
}

#[test]
fn other_rules_never_apply_to_imported_users_unasked() {
    assert_eq!(
        changes(|_| vec!["deny any x".into()], &[], Overrides::default()).conflicts,
        [Conflict::Rules(1)]
    );
    for rule in ["allow any #", "allow user ann any #", "allow user a* any #"] {
        assert!(
            matches!(changes(after(rule), &[], Overrides::default()).conflicts[..], [Conflict::Rules(_)]),
            "{rule}"
        );
        let replaced = changes(after(rule), &[], Overrides { replace_rules: true, existing_users: None });
        assert!(replaced.conflicts.is_empty() && !replaced.rules.unwrap().contains(&rule.to_owned()));
    }
}

#[test]
fn imported_rules_never_apply_to_other_users_unasked() {
    let with = |existing_users| {
        changes(|_| Vec::new(), &["ann"], Overrides { replace_rules: false, existing_users })
    };
    assert!(matches!(with(None).conflicts[..], [Conflict::Users { count: 1, .. }]));
    let (kept, replaced) = (with(Some(ExistingUsers::Keep)), with(Some(ExistingUsers::Replace)));
    assert!(kept.conflicts.is_empty() && kept.kept_users == ["ann"] && kept.replaced_users.is_empty());
    assert!(replaced.conflicts.is_empty() && replaced.replaced_users == ["ann"]);
}
