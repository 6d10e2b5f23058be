//! An ordered list of changes: how it is printed and executed.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;

use super::irreversible::PASSWORD_REMOVAL;
use super::lock::ApplyLock;
use super::model::Section;
use super::planner::abridge;
use super::request::Request;
use super::risk::Risk;
use crate::args::ApplyArgs;
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::out;

/// The changes that make the cluster match a definitions file.
#[derive(Serialize, JsonSchema)]
pub struct Plan {
    /// In the order of execution.
    changes: Vec<Step>,
    /// How many of them were applied.
    applied: usize,
    /// What the cluster keeps although the file does not list it.
    kept: Vec<Kept>,
    /// Likely mistakes in the file, such as a rule that matches nobody. They do not affect the exit code.
    pub(super) warnings: Vec<String>,
}

/// Entries that are kept for the same reason.
#[derive(Serialize, JsonSchema)]
pub(super) struct Kept {
    pub section: Section,
    /// The group or tenant whose members or rules are kept; empty for the section's own entries.
    pub name: String,
    /// Names, or the rules of an ACL. For a section that the file lacks, at most 1,000 names.
    pub entries: Vec<String>,
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Create,
    Update,
    Remove,
}

/// A change to one entry.
#[derive(Serialize, JsonSchema)]
pub(super) struct Step {
    pub action: Action,
    pub section: Section,
    /// Empty for the section `acl`.
    pub name: String,
    /// Human-readable differences.
    pub details: Vec<String>,
    /// The messages that the change discards; `null`: none.
    pub discards: Option<String>,
    /// Other effects that applying the previous file again does not undo.
    pub irreversible: Vec<String>,
    #[serde(skip)]
    pub risk: Option<Risk>,
    #[serde(skip)]
    pub requests: Vec<Request>,
}

impl Step {
    pub fn new(action: Action, section: Section, name: &str) -> Self {
        let name = name.to_owned();
        Self {
            action,
            section,
            name,
            details: Vec::new(),
            discards: None,
            irreversible: Vec::new(),
            risk: None,
            requests: Vec::new(),
        }
    }

    /// Adds an [irreversible](super::irreversible) effect.
    pub fn with_effect(mut self, effect: &str) -> Self {
        self.irreversible.push(effect.to_owned());
        self
    }

    async fn loss(&self, api: &Api) -> Result<Option<String>, Failure> {
        match &self.risk {
            Some(risk) => risk.assess(api, &self.name).await,
            None => Ok(None),
        }
    }

    async fn execute(
        &self,
        api: &Api,
        lock: Option<&ApplyLock<'_>>,
        may_discard: bool,
    ) -> Result<(), Failure> {
        // Messages may have arrived while the earlier steps ran.
        if !may_discard && let Some(loss) = self.loss(api).await? {
            return Err(Failure::new(
                Exit::Unsafe,
                format!("it now discards {loss}, which requires --discard-messages"),
            ));
        }
        for request in &self.requests {
            if let Some(lock) = lock {
                lock.ensure_held().await?;
            }
            request.execute(api).await?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.action {
            Action::Create => "create",
            Action::Update => "update",
            Action::Remove => "remove",
        };
        write!(f, "{verb} {}", self.section.label(&self.name))
    }
}

impl Plan {
    /// Takes steps in dependency order. Removals move to the end, dependents first, so that a replacement exists before
    /// its predecessor goes.
    pub(super) async fn new(api: &Api, steps: Vec<Step>, kept: Vec<Kept>) -> Result<Self, Failure> {
        let (removals, mut changes): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|step| step.action == Action::Remove);
        changes.extend(removals.into_iter().rev());
        for step in &mut changes {
            step.discards = step.loss(api).await?;
        }
        Ok(Self { changes, applied: 0, kept, warnings: Vec::new() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Prints to stderr, since scripts compare stdout with "no changes".
    pub(super) fn report_kept(&self) {
        for Kept { section, name, entries, reason } in &self.kept {
            let entries = abridge(&entries.iter().collect::<Vec<_>>());
            out::say(&format!(
                "note: not in the file, but kept in {}: {entries} ({reason})",
                section.label(name)
            ));
        }
    }

    fn confirm_password_removals(&self, yes: bool) -> Result<(), Failure> {
        let steps =
            self.changes.iter().filter(|step| step.irreversible.iter().any(|it| it == PASSWORD_REMOVAL));
        let users: Vec<_> = steps.map(|step| &step.name).collect();
        if users.is_empty() {
            return Ok(());
        }
        out::say(&format!(
            "warning: pruning destroys passwords ({}), which a revert cannot restore; to keep these users, list them \
             in [users] or in prune.keep_users",
            users.len()
        ));
        out::confirm(&format!("Remove {}?", abridge(&users)), yes)
    }

    pub(super) async fn execute(
        &mut self,
        api: &Api,
        lock: Option<&ApplyLock<'_>>,
        args: &ApplyArgs,
    ) -> Result<(), Failure> {
        let may_discard = args.discard_messages;
        if !may_discard && self.changes.iter().any(|step| step.discards.is_some()) {
            let message =
                "the plan discards messages, so nothing was changed; pass --discard-messages to allow it";
            return Err(Failure::new(Exit::Unsafe, message));
        }
        // The prompt blocks renewals of the lock, so an unanswered one does not hold up other runs.
        self.confirm_password_removals(args.yes)?;
        for step in &self.changes {
            if let Err(failure) = step.execute(api, lock, may_discard).await {
                let progress = format!("{} of {} changes were applied", self.applied, self.changes.len());
                let message =
                    format!("cannot {step}: {failure}\n{progress}; apply the file again to continue");
                return Err(Failure { message, ..failure });
            }
            self.applied += 1;
        }
        Ok(())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return writeln!(f, "no changes");
        }
        for step in &self.changes {
            writeln!(f, "{step}")?;
            for detail in &step.details {
                writeln!(f, "    {}", out::escaped(detail))?;
            }
            if let Some(loss) = &step.discards {
                writeln!(f, "    DISCARDS {}", out::escaped(loss))?;
            }
            for effect in &step.irreversible {
                writeln!(f, "    IRREVERSIBLE: {}", out::escaped(effect))?;
            }
        }
        let [create, update, remove] = [Action::Create, Action::Update, Action::Remove]
            .map(|action| self.changes.iter().filter(|step| step.action == action).count());
        writeln!(f, "plan: {create} to create, {update} to update, {remove} to remove")
    }
}
