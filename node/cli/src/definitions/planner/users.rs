//! Plans users and their passwords.
//!
//! Every user is created locked, by a request that fails if the name has been taken since planning. A password is then
//! set only for locked users, unless `--update-passwords` is given.

use std::collections::BTreeSet;

use api::settings::{BatchUser, USER_BATCH_MAX, UserBatchRequest, UserBatchResult};
use import::Credential;
use serde_json::json;

use super::{Planner, abridge, find};
use crate::definitions::model::{Section, UserSpec};
use crate::definitions::plan::{Action, Step};
use crate::definitions::request::Request;
use crate::exit::{Exit, Failure};
use crate::users::{FirstUser, password_as_text, text_password};
use crate::{out, password};

/// An all-zero Argon2id digest, so logging in would take a preimage. It is stored in clusters and identifies their
/// locked users: never change it.
const LOCKED_HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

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
        }
        self.prune_users(listed.is_empty());
        Ok(())
    }

    /// Those of `names` that are not locked. The API never returns a hash, but a dry run reports which ones differ.
    async fn with_password(&self, names: &[&String]) -> Result<BTreeSet<String>, Failure> {
        let mut unlocked = BTreeSet::new();
        for batch in names.chunks(USER_BATCH_MAX) {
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

    fn prune_users(&mut self, lists_none: bool) {
        let Self { wanted, current, .. } = *self;
        let mut removals = self.removals(Section::Users, &wanted.users, &current.users);
        removals.retain(|(_, user)| !user.is_generated);
        if lists_none && !removals.is_empty() && removals.len() == current.users.iter().flatten().count() {
            let message =
                "pruning every user can turn authentication off: list one, or use `rookery users rm`";
            self.problems.add(Section::Users, "", message);
        }
        self.steps.extend(removals.into_iter().map(|(step, _)| step));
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
