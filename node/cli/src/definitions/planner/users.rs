//! Plans users and their passwords.
//!
//! Every user is created locked, by a request that fails if the name has been taken since planning. A password is then
//! set only for locked users, unless `--update-passwords` is given.

use std::collections::BTreeSet;

use api::settings::{BatchUser, LOCKED_HASH, USER_BATCH_MAX, UserBatchRequest, UserBatchResult};
use auth::Role;
use import::Credential;
use serde_json::json;

use super::{Planner, abridge, find};
use crate::definitions::irreversible;
use crate::definitions::model::{Section, UserSpec};
use crate::definitions::plan::{Action, Step};
use crate::definitions::request::Request;
use crate::definitions::risk::Risk;
use crate::exit::{Exit, Failure};
use crate::users::{FirstUser, password_as_text, text_password};
use crate::{out, password};

impl Planner<'_> {
    pub(super) async fn users(&mut self) -> Result<(), Failure> {
        let Self { wanted, current, .. } = *self;
        let Some(listed) = &wanted.users else { return Ok(()) };
        let exists = |name: &str| find(&current.users, name).is_some();
        let existing: Vec<_> = listed.keys().filter(|name| exists(name)).collect();
        let unlocked = self.with_password(&existing).await?;
        let mut locked = Vec::new();
        for (name, user) in listed {
            let mut step = Step::new(Action::Update, Section::Users, name);
            if !exists(name) {
                step.action = Action::Create;
                step.requests.push(create_locked(&[name], false));
            }
            if !unlocked.contains(name) || self.args.update_passwords {
                self.set_password(&mut step, user);
            }
            if !exists(name) && wanted.prune.keeps_user(name) {
                step.irreversible.push(irreversible::PROTECTED_USER.to_owned());
            } else if exists(name) && !step.details.is_empty() {
                let effect = if unlocked.contains(name) {
                    irreversible::PASSWORD_UPDATE
                } else {
                    irreversible::UNLOCK
                };
                step.irreversible.push(effect.to_owned());
            }
            if !unlocked.contains(name) && !user.has_password() {
                locked.push(name);
            }
            if step.action == Action::Create || !step.details.is_empty() {
                self.steps.push(step);
            }
        }
        if !locked.is_empty() {
            out::say(&format!(
                "note: these users cannot log in until they get a password_file or password_env: {}",
                abridge(&locked)
            ));
        }
        // A tenant's key can neither see nor add the cluster's first user.
        let is_tenant_key = wanted.tenant.is_some() && self.api.tenant().is_none();
        if !is_tenant_key
            && existing.is_empty()
            && !listed.is_empty()
            && let Some(first) = FirstUser::check(self.api).await?
        {
            first.warn(wanted.acl.as_ref().map_or(&[], |acl| &acl.rules));
            if first.may_restrict()
                && let Some(step) = self.steps.iter_mut().find(|step| step.section == Section::Users)
            {
                step.irreversible.push(irreversible::FIRST_USER.to_owned());
            }
        }
        self.prune_users(listed.is_empty()).await
    }

    /// The users in `names` that are not locked. Nodes before 0.4 do not say, but a dry run reports whose hash differs.
    async fn with_password(&self, names: &[&String]) -> Result<BTreeSet<String>, Failure> {
        let is_locked = |name: &str| find(&self.current.users, name).is_some_and(|user| user.is_locked);
        let candidates: Vec<_> = names.iter().copied().filter(|name| !is_locked(name)).collect();
        // A reviewer may not make the dry run, and its key proves that the node is new enough.
        if self.role == Some(Role::Reviewer) {
            return Ok(candidates.into_iter().cloned().collect());
        }
        let mut unlocked = BTreeSet::new();
        for batch in candidates.chunks(USER_BATCH_MAX) {
            unlocked.extend(create_locked(batch, true).send::<UserBatchResult>(self.api).await?.existing);
        }
        Ok(unlocked)
    }

    fn set_password(&mut self, step: &mut Step, user: &UserSpec) {
        let (origin, password) = match (&user.password_file, &user.password_env) {
            (Some(file), _) => (file.display().to_string(), text_password(file)),
            (None, Some(variable)) => {
                let unset = || Failure::new(Exit::Usage, format!("the variable {variable} is not set"));
                (
                    format!("${variable}"),
                    password::from_env(variable).ok_or_else(unset).and_then(password_as_text),
                )
            }
            (None, None) => return,
        };
        step.details.push(format!("password from {origin}"));
        match password {
            Ok(password) => {
                step.requests.push(Request::set_user(&step.name, &Credential::Password(password)))
            }
            // The pipeline that reviews a change should not need the secrets.
            Err(failure) if self.args.dry_run => {
                out::say(&out::escaped(&format!("warning: {}: {failure}", step.section.label(&step.name))));
            }
            Err(failure) => self.problems.add(step.section, &step.name, failure),
        }
    }

    async fn prune_users(&mut self, lists_none: bool) -> Result<(), Failure> {
        let Self { wanted, current, .. } = *self;
        let users: Vec<_> =
            wanted.users.iter().chain(&current.users).flatten().map(|(name, _)| name).collect();
        for pattern in wanted.prune.unused_patterns(&users) {
            out::say(&format!(
                "warning: prune.keep_users: {pattern:?} matches no user; each item is one name, or a prefix and *"
            ));
        }
        let mut removals = self.removals(Section::Users, &wanted.users, &current.users);
        removals.retain(|(step, user)| !user.is_generated && !wanted.prune.keeps_user(&step.name));
        if lists_none && !removals.is_empty() && removals.len() == current.users.iter().flatten().count() {
            let message =
                "pruning every user would lock all of them out: list one, or use `rookery users rm`";
            self.problems.add(Section::Users, "", message);
        }
        let names: Vec<_> = removals.iter().map(|(step, _)| &step.name).collect();
        let unlocked = self.with_password(&names).await?;
        for (mut step, _) in removals {
            if unlocked.contains(&step.name) {
                step.irreversible.push(irreversible::PASSWORD_REMOVAL.to_owned());
            }
            step.risk = Some(Risk::UserRemoval);
            self.steps.push(step);
        }
        Ok(())
    }
}

fn create_locked(names: &[&String], dry_run: bool) -> Request {
    let users = names.iter().map(|name| BatchUser {
        name: (*name).clone(),
        password_hash: Some(LOCKED_HASH.to_owned()),
        ..BatchUser::default()
    });
    let batch = UserBatchRequest { users: users.collect(), dry_run, ..UserBatchRequest::default() };
    Request::Post("/api/v1/users".to_owned(), json!(batch))
}
