//! `rookery archive readiness`

use std::time::Duration;

use api::archive::FailoverReadiness;
use util::env;

use crate::args::Format;
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::out;

const PATH: &str = "/api/v1/archive/readiness";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A standby remembers a second writer for a minute.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// Waits up to `timeout` until there is no problem.
pub async fn run(api: &Api, timeout: Duration, format: Format) -> Result<(), Failure> {
    let deadline = env::now() + timeout;
    let readiness = loop {
        let is_last = env::now() >= deadline;
        match api.get::<FailoverReadiness>(PATH).await {
            Ok(readiness) if is_last || readiness.problems.is_empty() => break readiness,
            // The node may still be starting.
            Err(failure) if is_last || failure.exit != Exit::Unhealthy => return Err(failure),
            Ok(_) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    out::show(format, &readiness, describe)?;
    if readiness.ready { Ok(()) } else { Err(Failure::new(Exit::Unhealthy, "not ready to fail over")) }
}

/// Warns unless a standby could take over. It may also be started after the handover, so this refuses nothing.
pub async fn warn_unless_ready(api: &Api) {
    if let Ok(FailoverReadiness { ready: false, problems, .. }) = api.get(PATH).await {
        out::say(&format!("warning: no standby can take over yet: {}", out::escaped(&problems.join("; "))));
    }
}

fn describe(readiness: &FailoverReadiness) -> String {
    let mut rows = vec![("failover", readiness.state.replace('_', " "))];
    rows.extend(readiness.lag_ms.map(|ms| ("lag", format!("{:.1} s", ms as f64 / 1e3))));
    let nodes = &readiness.standby_nodes;
    let ready: Vec<&str> = nodes.iter().filter(|node| node.ready).map(|node| node.name.as_str()).collect();
    if !ready.is_empty() {
        rows.push((
            "standby",
            format!("{} of {} nodes ready: {}", ready.len(), nodes.len(), ready.join(", ")),
        ));
    }
    if let Some(count @ 1..) = readiness.buffered_flow_messages {
        rows.push(("unarchived", format!("{count} messages in the buffers of flows")));
    }
    rows.extend(readiness.problems.iter().map(|problem| ("problem", problem.clone())));
    rows.iter().map(|(name, value)| format!("{name:<11} {}\n", out::escaped(value))).collect()
}
