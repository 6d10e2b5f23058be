//! Applies the users and rules of a Helm revision, and reverts those of later revisions after a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api::settings::{RuleList, RulesRequest, UserRequest};
use auth::Rule;
use futures::{StreamExt as _, stream};
use serde::Deserialize;

use crate::client::Api;
use crate::definitions::{Definitions, Source};
use crate::exit::{Exit, Failure};
use crate::{input, out, rules, users};

/// Each request costs the node a password hash, so more would compete with log-ins for CPU and memory.
const CONCURRENT_USERS: usize = 4;

/// `auth.json`, which `helm/templates/_auth.tpl` renders for each revision.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Revision {
    /// The users in the values, with their password files.
    passwords: BTreeMap<String, PathBuf>,
    /// The users that this revision or an earlier one has added.
    users: BTreeSet<String>,
    /// The rules that this revision or an earlier one has set.
    rules: Vec<String>,
    /// Whether the values list rules. If so, `rules` replaces all others.
    replace_rules: bool,
    /// The number of the last revision whose values listed rules; 0: none did.
    replaced_in: u64,
    first_user_rule: Option<String>,
}

impl Revision {
    fn read(file: &Path) -> Result<Self, Failure> {
        serde_json::from_str(&input::text(file)?)
            .map_err(|error| Failure::new(Exit::Usage, format!("{}: {error}", file.display())))
    }

    fn check(&self) -> Result<(), Failure> {
        let invalid: Vec<String> = (self.rules.iter().filter(|_| self.replace_rules))
            .filter_map(|line| Some((line, rules::parse_file(line).err()?)))
            .flat_map(|(line, errors)| {
                errors.into_iter().map(move |(_, why)| format!("auth.rules: {line:?}: {why}"))
            })
            .collect();
        if invalid.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Usage, invalid.join("\n"))) }
    }

    /// Why the jobs for `auth` and for `definitions` would undo each other's changes, if they would.
    fn conflict(&self, definitions: &Definitions, prune: bool) -> Option<String> {
        if let Some(acl) = &definitions.acl {
            if self.replace_rules {
                return Some("[acl] would replace auth.rules: move those rules into it".to_owned());
            }
            if let Some(rule) = normalized(self.first_user_rule.as_slice()).pop()
                && !acl.rules.contains(&rule)
            {
                return Some(format!(
                    "[acl] lacks the first user's rule: add {rule:?}, or set auth.user to \"\""
                ));
            }
        }
        let users = definitions.users.as_ref()?;
        self.passwords.keys().find_map(|name| match users.get(name) {
            None if prune && !definitions.prune.keeps_user(name) => {
                Some(format!("pruning would remove a user that auth defines: add [users.{name:?}]"))
            }
            Some(user) if user.has_password() => {
                Some(format!("auth already sets the password of {name:?}: remove it from [users.{name:?}]"))
            }
            _ => None,
        })
    }

    /// The rules that the cluster should have, given its `current` ones.
    fn wanted_rules(&self, current: &[String], reverted: Option<&Self>) -> Vec<String> {
        let own = normalized(&self.rules);
        if self.replace_rules {
            return own;
        }
        let first_user = normalized(self.first_user_rule.as_slice());
        let mut wanted = current.to_vec();
        if let Some(reverted) = reverted {
            // Rules that were replaced are not restored: they may have been restricted by hand before that.
            let kept = if reverted.replaced_in == self.replaced_in { &own } else { &first_user };
            let later = normalized(&reverted.rules);
            wanted.retain(|rule| kept.contains(rule) || !later.contains(rule));
        }
        wanted.extend(first_user.into_iter().filter(|rule| !current.contains(rule)));
        wanted
    }
}

/// The rules as the API prints them. An invalid one is left out: it has never reached the cluster.
fn normalized(lines: &[String]) -> Vec<String> {
    let parsed = lines.iter().flat_map(|line| rules::parse_file(line).unwrap_or_default());
    parsed.map(|rule: Rule| rule.to_string()).collect()
}

pub(super) fn check(file: &Path) -> Result<(), Failure> {
    Revision::read(file)?.check()
}

pub(super) fn check_definitions(file: &Path, definitions: &Path, prune: bool) -> Result<(), Failure> {
    let definitions = Source::read(definitions)?.parse(None)?;
    match Revision::read(file)?.conflict(&definitions, prune) {
        Some(conflict) => Err(Failure::new(Exit::Usage, format!("definitions.file: {conflict}"))),
        None => Ok(()),
    }
}

pub(super) async fn apply(api: &Api, file: &Path, revert: Option<&Path>) -> Result<(), Failure> {
    let revision = Revision::read(file)?;
    revision.check()?;
    let reverted = revert.filter(|file| file.exists()).map(Revision::read).transpose()?;
    // Access is revoked first, so that a missing password cannot leave it in force.
    for name in reverted.iter().flat_map(|reverted| reverted.users.difference(&revision.users)) {
        match api.delete::<()>(&users::path(name)).await {
            Ok(()) => out::say(&format!("removed user {}", out::printable(name))),
            Err(failure) if failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    apply_rules(api, &revision, reverted.as_ref()).await?;
    let outcomes = stream::iter(&revision.passwords).map(|(name, file)| set_user(api, name, file));
    let mut outcomes = outcomes.buffered(CONCURRENT_USERS);
    let mut invalid = Vec::new();
    while let Some(outcome) = outcomes.next().await {
        match outcome {
            Err(failure) if failure.exit == Exit::Usage => invalid.push(failure.message),
            outcome => outcome?,
        }
    }
    out::say(&format!("set {} users", revision.passwords.len() - invalid.len()));
    if invalid.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Usage, invalid.join("\n"))) }
}

async fn apply_rules(api: &Api, revision: &Revision, reverted: Option<&Revision>) -> Result<(), Failure> {
    if revision.rules.is_empty() && reverted.is_none_or(|reverted| reverted.rules.is_empty()) {
        return Ok(());
    }
    let current: RuleList = api.get(rules::PATH).await?;
    let rules = revision.wanted_rules(&current.rules, reverted);
    if rules != current.rules {
        let set: RuleList =
            api.put(rules::PATH, &RulesRequest { rules, revision: Some(current.revision) }).await?;
        out::say(&format!("set {} rules", set.rules.len()));
    }
    Ok(())
}

async fn set_user(api: &Api, name: &str, password_file: &Path) -> Result<(), Failure> {
    let set = async {
        let user =
            UserRequest { password: Some(users::text_password(password_file)?), ..UserRequest::default() };
        api.put(&users::path(name), &user).await
    };
    set.await.map_err(|failure| Failure {
        message: format!("user {}: {failure}", out::printable(name)),
        ..failure
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "allow user rookery any #";
    const NEWS: &str = "allow user * subscribe news/#";
    const DENY: &str = "deny any secret/#";
    const ALL: &str = "allow user * any #";
    const MANUAL: &str = "allow user ann publish home/#";

    fn strings(lines: &[&str]) -> Vec<String> {
        lines.iter().map(ToString::to_string).collect()
    }

    fn revision(rules: &[&str], replace_rules: bool) -> Revision {
        let first_user_rule = Some("allow user \"rookery\" any #".to_owned());
        let replaced_in = replace_rules.into();
        Revision { rules: strings(rules), replace_rules, replaced_in, first_user_rule, ..Revision::default() }
    }

    #[test]
    fn an_upgrade_replaces_rules_only_if_the_values_list_some() {
        let current = strings(&[MANUAL]);
        assert_eq!(revision(&[FIRST, "# a comment", NEWS], true).wanted_rules(&current, None), [FIRST, NEWS]);
        assert_eq!(revision(&[FIRST, NEWS], false).wanted_rules(&current, None), [MANUAL, FIRST]);
    }

    #[test]
    fn a_rollback_removes_the_rules_of_later_revisions() {
        let later = revision(&[FIRST, ALL, "not a rule"], true);
        let current = strings(&[FIRST, ALL, MANUAL]);
        let rolled_back = |to: Revision| to.wanted_rules(&current, Some(&later));
        assert_eq!(rolled_back(revision(&[FIRST, NEWS], true)), [FIRST, NEWS]);
        assert_eq!(rolled_back(revision(&[FIRST], false)), [FIRST, MANUAL]);
        assert_eq!(rolled_back(Revision::default()), [MANUAL]);
        // Keeping the allow rule without the deny rule, which was replaced, would grant more than the revision did.
        assert_eq!(rolled_back(revision(&[FIRST, DENY, ALL], false)), [FIRST, MANUAL]);
    }

    #[test]
    fn a_rollback_keeps_manual_changes_in_place_if_no_later_revision_replaced_the_rules() {
        const ADMIN: &str = "allow user admin any #";
        let target = Revision { first_user_rule: None, ..revision(&[FIRST, NEWS], false) };
        let later = revision(&[FIRST, NEWS, ADMIN], false);
        assert_eq!(target.wanted_rules(&strings(&[DENY, NEWS, ADMIN]), Some(&later)), [DENY, NEWS]);
    }

    #[test]
    fn definitions_must_not_undo_the_auth_values() {
        let acl = format!("acl.rules = [{FIRST:?}]");
        for (text, replace_rules, prune, conflicts) in [
            ("[streams]", true, true, false),
            (&acl, false, false, false),
            (&acl, true, false, true),
            ("acl.rules = []", false, false, true),
            ("[users.ann]", false, false, false),
            ("[users.ann]", false, true, true),
            ("[users.rookery]", false, true, false),
            ("users.rookery.password_env = 'A'", false, false, true),
        ] {
            let passwords = [("rookery".to_owned(), PathBuf::new())].into();
            let revision = Revision { passwords, ..revision(&[FIRST], replace_rules) };
            let definitions = toml::from_str(text).expect("valid");
            assert_eq!(revision.conflict(&definitions, prune).is_some(), conflicts, "{text}");
        }
    }

    #[test]
    fn invalid_rules_in_the_values_are_named() {
        let failure = revision(&[FIRST, "permit any #"], true).check().expect_err("invalid");
        assert!(failure.message.starts_with("auth.rules: \"permit any #\": "), "{failure}");
    }
}
