//! Measures the queued bytes of tenants and users. That walks all sessions, so one node does it, only after a change, and
//! for a bounded share of its time.

use std::sync::Arc;
use std::time::Duration;

use state::{Command, State};
use util::env;

use crate::log::Sponsor;
use crate::node::LocalNode;

/// The node that is chosen for this name measures.
const DUTY: &str = "quotas";
const INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause, and its ratio to the duration of the last round. Freed space is usable after the next round.
const PAUSE: (Duration, u32) = (Duration::ZERO, 20);
/// The same if there is no backlog quota, so that the result is only displayed.
const DISPLAY_PAUSE: (Duration, u32) = (Duration::from_secs(2), 200);
const PAUSE_MAX: Duration = Duration::from_secs(30);

pub(super) async fn run(node: Arc<LocalNode>) {
    let (mut changes, mut measured) = (node.changes(), None);
    let (mut ticks, mut last_round) = (env::ticks(INTERVAL), (env::now(), Duration::ZERO));
    loop {
        ticks.tick().await;
        node.epoch_begun().await;
        let generation = *changes.borrow_and_update();
        let (is_needed, has_quotas, cursors) = {
            let state = node.state();
            (state.has_measured_backlogs(), state.settings().has_backlog_quotas(), state.backlog_changes())
        };
        if !is_needed {
            // The sender lives as long as the node.
            let _ = changes.changed().await;
            continue;
        }
        let (began, busy) = last_round;
        let (pause_min, factor) = if has_quotas { PAUSE } else { DISPLAY_PAUSE };
        let fingerprint = (generation, cursors, node.queue_memory.messages(), node.queue_memory.references());
        if measured == Some(fingerprint)
            || env::now() < began + (busy * factor).clamp(pause_min, PAUSE_MAX)
            || !node.is_chosen_for(DUTY)
        {
            continue;
        }
        let began = env::now();
        let frozen = {
            let state = node.loaded_state().await;
            node.view(&state, State::freeze_usage)
        };
        let report = env::blocking(move || frozen.measure()).await;
        last_round = (began, env::now().saturating_duration_since(began));
        // A report may be stale or truncated, so only a round without one ends the measuring.
        measured = report.is_none().then_some(fingerprint);
        if let Some(report) = report {
            let _ = node.log.submit_and_wait(Sponsor::Node, Command::Usage(report)).await;
        }
    }
}
