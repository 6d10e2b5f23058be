//! Whether this node can connect to a flow's target and source, and whether the flow makes progress here.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::timeout;
use util::env;

use super::{Flows, Running};
use crate::Stall;
use crate::plan::Plan;

/// An operator or a stalled flow waits for the result.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Flows {
    /// Connects to the target and the source of a stored definition, and returns a warning for each that fails.
    pub async fn check_connections(self: &Arc<Self>, name: &str, text: &str) -> Vec<String> {
        let (flows, name, text) = (self.clone(), name.to_owned(), text.to_owned());
        let plan = env::blocking(move || Plan::read(&name, &text, 0, &flows.around)).await;
        connection_warnings(&plan).await
    }

    /// False also if the flow is paused, or this node cannot use its definition.
    pub async fn can_connect(&self, name: &str) -> bool {
        let plan = self.running.read().get(name).map(|running| running.plan.borrow().clone());
        match plan {
            Some(plan) if plan.sending().is_some() => connection_warnings(&plan).await.is_empty(),
            _ => false,
        }
    }

    pub fn stall(&self, name: &str) -> Option<Stall> {
        self.running.read().get(name).and_then(stall)
    }

    /// The names of the flows that are stalled on this node.
    pub fn stalled(&self) -> Vec<Arc<str>> {
        let running = self.running.read();
        running.iter().filter(|(_, running)| stall(running).is_some()).map(|(name, _)| name.clone()).collect()
    }
}

fn stall(running: &Running) -> Option<Stall> {
    let stall = running.flow.stall()?;
    // A paused flow keeps the last error of its source.
    running.plan.borrow().sending().is_some().then_some(stall)
}

async fn connection_warnings(plan: &Plan) -> Vec<String> {
    let target = async {
        let Some(connector) = plan.checked().and_then(|checked| checked.connector()) else {
            return Ok(());
        };
        connector.open(&plan.context).check().await
    };
    let source = async {
        let Some(inlet) = &plan.inlet else { return Ok(()) };
        let mut source = inlet.open(&plan.context).map_err(|error| error.to_string())?;
        source.check().await.map_err(|error| error.to_string())
    };
    let (target, source) = join(warning("target", target), warning("source", source)).await;
    target.into_iter().chain(source).collect()
}

async fn warning(what: &str, check: impl Future<Output = Result<(), String>>) -> Option<String> {
    let checked = timeout(TIMEOUT, check).await;
    let why = checked.unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs()))).err()?;
    Some(format!("connection check of the {what}: {why}"))
}
