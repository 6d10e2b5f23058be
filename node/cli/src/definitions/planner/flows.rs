//! Plans flows. A plan ends up in logs and reviews, so it shows them redacted.

use api::flows::FlowDetails;
use flows::Definition;
use serde_json::{Value, json};
use sql::{Source, Statement};

use super::messaging::conflict;
use super::{Planner, diff, upserts};
use crate::client::Api;
use crate::definitions::irreversible;
use crate::definitions::model::{Definitions, Section};
use crate::definitions::plan::Step;
use crate::definitions::request::{Request, path};
use crate::definitions::risk::Risk;
use crate::exit::Failure;

impl Planner<'_> {
    pub(super) async fn flows(&mut self) -> Result<(), Failure> {
        let Self { api, wanted, current, .. } = *self;
        for (mut step, old, new) in upserts(Section::Flows, &wanted.flows, &current.flows) {
            let new = &match new.clone().admit(old) {
                Ok(new) if old == Some(&new) => continue,
                Ok(new) => new,
                Err(error) => {
                    self.problems.add(step.section, &step.name, error);
                    continue;
                }
            };
            let mut revision = 0;
            if let Some(old) = old {
                if !self.args.dry_run {
                    let details: FlowDetails = api.get(&path(step.section, &step.name)).await?;
                    if details.definition.known.redacted() != old.redacted() {
                        return Err(conflict(&step, "it was modified concurrently: apply the file again"));
                    }
                    revision = details.revision;
                }
                step.risk = Risk::of_flow_update(old, new);
                step.irreversible = irreversible::flow(old, new);
            }
            step.details = describe(old, new);
            step.requests.push(Request::set_flow(&step.name, new, revision));
            self.steps.push(step);
        }
        for (step, _) in self.removals(Section::Flows, &wanted.flows, &current.flows) {
            let step = step.with_effect(irreversible::FLOW_REMOVAL);
            self.steps.push(Step { risk: Some(Risk::FlowRemoval), ..step });
        }
        Ok(())
    }
}

/// Flows are read redacted, which would look like a change. The node reveals the values that the file has too.
pub(super) async fn reveal_unchanged(
    api: &Api,
    is_reviewer: bool,
    wanted: &Definitions,
    current: &mut Definitions,
) -> Result<(), Failure> {
    for (name, old) in current.flows.iter_mut().flatten() {
        if let Some(new) = super::find(&wanted.flows, name)
            && (is_reviewer || old.is_masked())
            && (*new != *old || new.to_text().contains("***"))
        {
            *old = api.post(&format!("{}/compare", path(Section::Flows, name)), new).await?;
        }
    }
    Ok(())
}

fn describe(old: Option<&Definition>, new: &Definition) -> Vec<String> {
    let shown = new.redacted();
    let mut lines = vec![format!("reads {}", sources(&shown)), format!("sends to {}", shown.to)];
    if let Some(old) = old {
        let visible = diff::changes(&old.redacted(), &shown);
        lines.extend(diff::changes(old, new).into_keys().map(|field| match visible.get(&field) {
            Some((old, new)) => diff::line(&field, old, new),
            None => format!("{field}: a redacted part changes"),
        }));
    } else {
        let settings = diff::changes(&json!({ "to": shown.to, "from": shown.from }), &json!(shown));
        lines.extend(settings.into_iter().map(|(field, (_, value))| match value {
            Value::String(text) => format!("{field}: {}", text.trim()),
            value => format!("{field}: {value}"),
        }));
    }
    lines
}

fn sources(flow: &Definition) -> String {
    let statement = Statement::parse(&flow.sql).ok();
    let sources = statement.iter().flat_map(Statement::sources).map(|source| match source {
        Source::Messages(filter) => &**filter,
        Source::Event(name) => *name,
    });
    let sources = sources.collect::<Vec<&str>>().join(", ");
    match &flow.from {
        Some(from) => format!("{sources} from {from}"),
        None => sources,
    }
}
