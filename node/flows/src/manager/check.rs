//! Checks that this node can connect to a flow's target and source.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::timeout;
use util::env;

use super::Flows;
use crate::plan::Plan;

/// An operator waits for the result.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Flows {
    /// Connects to the target and the source of a stored definition, and returns a warning for each that fails.
    pub async fn check_connections(self: &Arc<Self>, name: &str, text: &str) -> Vec<String> {
        let (flows, name, text) = (self.clone(), name.to_owned(), text.to_owned());
        let plan = env::blocking(move || Plan::read(&name, &text, &flows.around)).await;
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
}

async fn warning(what: &str, check: impl Future<Output = Result<(), String>>) -> Option<String> {
    let checked = timeout(TIMEOUT, check).await;
    let why = checked.unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs()))).err()?;
    Some(format!("connection check of the {what}: {why}"))
}
