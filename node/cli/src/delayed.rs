//! `rookery delayed …`

use api::delayed::{DelayedCleared, DelayedInfo};

use super::args::{DelayedCommand, Format};
use super::client::{Api, escape};
use super::exit::Failure;
use super::listing::{list, query};
use super::{out, units};

pub async fn run(command: DelayedCommand, format: Format) -> Result<(), Failure> {
    match command {
        DelayedCommand::Ls { api, limit } => {
            let path = query("/api/v1/delayed", &[]);
            let listing = list::<DelayedInfo>(&Api::new(api.api), &path, limit).await?;
            out::show(format, &listing.items, |messages| table(messages))
        }
        DelayedCommand::Cancel { api, id, yes } => {
            let (api, path) = (Api::new(api.api), format!("/api/v1/delayed/{}", escape(&id)));
            if out::will_prompt(yes) {
                api.ensure_exists(&path).await?;
                out::confirm(&format!("Discard the delayed message {}?", out::printable(&id)), yes)?;
            }
            api.delete::<()>(&path).await?;
            out::say(&format!("cancelled the delayed message {}", out::printable(&id)));
            out::done(format, &out::Removed { removed: id })
        }
        DelayedCommand::Clear { api, user, client, filter, yes } => {
            let selection =
                [("user", user.as_deref()), ("client", client.as_deref()), ("filter", filter.as_deref())];
            let (api, path) = (Api::new(api.api), query("/api/v1/delayed", &selection));
            if out::will_prompt(yes) {
                let DelayedCleared { cancelled } = api.delete(&format!("{path}&dry_run=true")).await?;
                out::confirm(&format!("Discard all delayed messages that match ({cancelled})?"), yes)?;
            }
            let cleared: DelayedCleared = api.delete(&path).await?;
            out::say(&format!("delayed messages cancelled: {}", cleared.cancelled));
            out::done(format, &cleared)
        }
    }
}

fn table(messages: &[DelayedInfo]) -> String {
    let rows = messages.iter().map(|message| {
        let due = units::remaining(message.due_in_s);
        let DelayedInfo { id, topic, publisher, bytes, qos, .. } = message;
        [id.clone(), due, topic.clone(), bytes.to_string(), qos.to_string(), publisher.clone()]
    });
    out::table(["ID", "DUE", "TOPIC", "BYTES", "QOS", "PUBLISHER"], rows)
}
