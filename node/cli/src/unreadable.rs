//! `rookery cluster discard-unreadable`

use std::time::Duration;

use api::unreadable::{DiscardRequest, UnreadableMessages};

use super::args::Format;
use super::client::Api;
use super::exit::Failure;
use super::out;

const PATH: &str = "/api/v1/cluster/discard-unreadable";
/// The node scans its index, and asks every member.
const TIMEOUT: Duration = Duration::from_secs(600);

pub async fn discard(
    api: Api,
    mut request: DiscardRequest,
    yes: bool,
    format: Format,
) -> Result<(), Failure> {
    let api = api.with_timeout(TIMEOUT);
    if !request.dry_run && out::will_prompt(yes) {
        let found: UnreadableMessages = api.post(PATH, &DiscardRequest { dry_run: true, ..request }).await?;
        // Otherwise the request discards nothing, and says why.
        if found.messages > 0 && (request.force || found.unverified.is_empty()) {
            out::say(table(&found).trim_end());
            warn_of_copies(&found);
            out::confirm(
                &format!("Permanently discard these unreadable messages ({})?", found.messages),
                yes,
            )?;
        }
        request.max_messages =
            Some(if request.force || found.unverified.is_empty() { found.messages } else { 0 });
    }
    let report: UnreadableMessages = api.post(PATH, &request).await?;
    if report.repairable > 0 {
        out::say(&format!(
            "another member has a copy of {} missing messages; they are kept",
            report.repairable
        ));
    }
    match (report.messages, report.discarded) {
        (0, false) => out::say("found no messages that are unreadable on every member"),
        (messages, true) => out::say(&format!("discarded unreadable messages ({messages})")),
        (messages, false) => {
            warn_of_copies(&report);
            out::say(&format!("would discard unreadable messages ({messages})"));
        }
    }
    out::show(format, &report, table)
}

fn warn_of_copies(report: &UnreadableMessages) {
    for member in &report.unverified {
        let (node, reason) = (out::printable(&member.node), out::printable(&member.reason));
        out::say(&format!("warning: {node} may have a copy: {reason}"));
    }
}

fn table(report: &UnreadableMessages) -> String {
    let rows = report.consumers.iter().map(|consumer| {
        [consumer.kind.clone(), out::printable(&consumer.name), consumer.messages.to_string()]
    });
    out::table(["KIND", "NAME", "MESSAGES"], rows)
}
