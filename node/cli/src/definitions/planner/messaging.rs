//! Plans schemas, streams and work queues.

use api::queues::QueueInfo;
use api::schemas::SchemaRequest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flows::SchemaRegistry;
use serde_json::json;
use sql::Statement;

use super::{Planner, upserts};
use crate::definitions::irreversible;
use crate::definitions::model::Section;
use crate::definitions::plan::Step;
use crate::definitions::request::{Request, path};
use crate::definitions::risk::Risk;
use crate::exit::{Exit, Failure};

impl Planner<'_> {
    pub(super) fn schemas(&mut self) {
        let Self { wanted, current, .. } = *self;
        for (mut step, old, new) in upserts(Section::Schemas, &wanted.schemas, &current.schemas) {
            // Two base64 strings tell a reviewer nothing.
            step.details.clear();
            step.irreversible.extend(old.map(|_| irreversible::SCHEMA_UPDATE.to_owned()));
            let body = json!(SchemaRequest { descriptor_set: new.descriptor_set.clone() });
            let request = Request::Put(path(step.section, &step.name), body);
            step.requests.push(request.with_query(&format!("create_only={}", old.is_none())));
            self.steps.push(step);
        }
        for (step, _) in self.removals(Section::Schemas, &wanted.schemas, &current.schemas) {
            self.steps.push(step);
        }
        // A tenant cannot read the schemas, so only the node can check its flows against them.
        if current.schemas.is_some() {
            self.check_schema_references();
        }
    }

    fn check_schema_references(&mut self) {
        let Self { wanted, current, .. } = *self;
        let schemas = self.outcome(&wanted.schemas, &current.schemas).into_iter();
        let schemas: state::Schemas = schemas
            .filter_map(|(name, spec)| {
                Some((name.into(), STANDARD.decode(&spec.descriptor_set).ok()?.into()))
            })
            .collect();
        let registry = SchemaRegistry::new(&schemas);
        for (name, flow) in self.outcome(&wanted.flows, &current.flows) {
            if let Ok(statement) = Statement::parse(&flow.sql)
                && let Err(error) = registry.bind(&statement)
            {
                self.problems.add(Section::Flows, name, format!("with this file applied, {}", error.what));
            }
        }
    }

    pub(super) fn streams(&mut self) {
        let Self { wanted, current, .. } = *self;
        for (mut step, old, new) in upserts(Section::Streams, &wanted.streams, &current.streams) {
            match old {
                Some(old) => step.irreversible = irreversible::stream(old, new),
                None => step.details.push(format!("reads {}", new.filters.join(", "))),
            }
            let body = new.to_request(&step.name);
            step.requests.push(Request::declare(step.section, &step.name, &body, old.is_some()));
            step.risk = old.is_some().then_some(Risk::StreamUpdate(body));
            self.steps.push(step);
        }
        for (step, _) in self.removals(Section::Streams, &wanted.streams, &current.streams) {
            self.steps.push(Step {
                risk: Some(Risk::StreamRemoval),
                ..step.with_effect(irreversible::STREAM_REMOVAL)
            });
        }
    }

    pub(super) async fn queues(&mut self) -> Result<(), Failure> {
        let Self { api, wanted, current, .. } = *self;
        for (mut step, old, new) in upserts(Section::Queues, &wanted.queues, &current.queues) {
            match old {
                Some(old) => step.irreversible = irreversible::queue(old, new),
                None => step.details.push(format!("reads {}", new.filters.join(", "))),
            }
            if old.is_some_and(|old| old.order_by != new.order_by) {
                let QueueInfo { jobs, .. } = api.get(&path(step.section, &step.name)).await?;
                if jobs > 0 {
                    return Err(conflict(
                        &step,
                        &format!(
                            "order_by cannot change while it has jobs ({jobs}): drain or purge it first"
                        ),
                    ));
                }
            }
            step.requests.push(Request::declare(
                step.section,
                &step.name,
                &new.to_request(&step.name),
                old.is_some(),
            ));
            self.steps.push(step);
        }
        let force = format!("force={}", self.args.discard_messages);
        for (step, _) in self.removals(Section::Queues, &wanted.queues, &current.queues) {
            let requests = vec![Request::Delete(path(step.section, &step.name)).with_query(&force)];
            self.steps.push(Step {
                requests,
                risk: Some(Risk::QueueRemoval),
                ..step.with_effect(irreversible::QUEUE_REMOVAL)
            });
        }
        Ok(())
    }
}

/// Not a usage error: the same file can succeed later, and the Helm job retries it.
pub(super) fn conflict(step: &Step, reason: &str) -> Failure {
    Failure::new(Exit::Error, format!("cannot {step}: {reason}\nnothing was changed"))
}
