//! `rookery retained …`

use api::messages::{Cleared, RetainedInfo, RetainedMessage};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;

use super::args::{Format, RetainedCommand};
use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::listing::{list, query};
use super::{out, units};

const CONCURRENT_REMOVALS: usize = 16;

pub async fn run(command: RetainedCommand, format: Format) -> Result<(), Failure> {
    match command {
        RetainedCommand::Ls { api, filter, limit } => {
            let path = query("/api/v1/retained", &[("filter", Some(&filter))]);
            let listing = list::<RetainedInfo>(&Api::new(api.api), &path, limit).await?;
            out::show(format, &listing.items, |messages| table(messages))
        }
        RetainedCommand::Show { api, topic, raw } => {
            let message: RetainedMessage = Api::new(api.api).get(&path(&topic)).await?;
            let payload = decode(&message.payload_base64)?;
            if raw {
                return out::write(&payload).map(drop);
            }
            out::show(format, &message, |message| describe(message, &payload))
        }
        RetainedCommand::Clear { api, filter, yes } => {
            out::done(format, &clear(&Api::new(api.api), &filter, yes).await?)
        }
        RetainedCommand::Rm { api, topic, yes } => {
            let api = Api::new(api.api);
            if out::will_prompt(yes) {
                api.ensure_exists(&path(&topic)).await?;
                out::confirm(&format!("Discard the retained message of {}?", out::printable(&topic)), yes)?;
            }
            api.delete::<()>(&path(&topic)).await?;
            out::say(&format!("removed the retained message of {}", out::printable(&topic)));
            out::done(format, &out::Removed { removed: topic })
        }
    }
}

/// Removes the topics one by one. The bulk route has a limit, and fails whenever a publisher adds a topic meanwhile.
async fn clear(api: &Api, filter: &str, yes: bool) -> Result<Cleared, Failure> {
    let messages =
        list::<RetainedInfo>(api, &query("/api/v1/retained", &[("filter", Some(filter))]), 0).await?.items;
    let question = format!("Discard the retained messages that match ({})?", messages.len());
    out::confirm(&question, yes || messages.is_empty())?;
    let (mut removed, mut failure) = (0, None);
    for batch in messages.chunks(CONCURRENT_REMOVALS) {
        let paths: Vec<_> = batch.iter().map(|message| path(&message.topic)).collect();
        for result in join_all(paths.iter().map(|path| api.delete::<()>(path))).await {
            match result {
                Ok(()) => removed += 1,
                Err(error) if error.exit == Exit::NotFound => {}
                Err(error) => failure = Some(error),
            }
        }
        if failure.is_some() {
            break;
        }
    }
    out::say(&format!("retained messages removed: {removed}"));
    failure.map_or(Ok(Cleared { removed }), Err)
}

pub(super) fn decode(payload_base64: &str) -> Result<Vec<u8>, Failure> {
    let payload = STANDARD.decode(payload_base64);
    payload.map_err(|error| Failure::new(Exit::Error, format!("the payload is not base64: {error}")))
}

fn path(topic: &str) -> String {
    format!("/api/v1/retained/{}", escape(topic))
}

fn expiry(message: &RetainedInfo) -> String {
    message.expires_in_s.map_or("never".to_owned(), units::remaining)
}

fn table(messages: &[RetainedInfo]) -> String {
    let rows = messages.iter().map(|m| [m.topic.clone(), m.bytes.to_string(), m.qos.to_string(), expiry(m)]);
    out::table(["TOPIC", "BYTES", "QOS", "EXPIRES"], rows)
}

fn describe(message: &RetainedMessage, payload: &[u8]) -> String {
    let info = &message.info;
    let shown = match std::str::from_utf8(payload) {
        Ok(text) => out::printable(text),
        Err(_) => "binary; use --raw to print it".to_owned(),
    };
    let mut rows = vec![
        ("topic", out::printable(&info.topic)),
        ("bytes", info.bytes.to_string()),
        ("qos", info.qos.to_string()),
        ("expires", expiry(info)),
        ("publisher", out::printable(&message.publisher)),
        ("content type", message.content_type.as_deref().map_or("-".to_owned(), out::printable)),
    ];
    rows.extend(
        message.user_properties.iter().map(|(name, value)| {
            ("property", format!("{}: {}", out::printable(name), out::printable(value)))
        }),
    );
    rows.push(("payload", shown));
    rows.iter().map(|(name, value)| format!("{name:<14} {value}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_clients_cannot_end_a_line() {
        let info = RetainedInfo { topic: "a\nb".to_owned(), bytes: 3, qos: 1, expires_in_s: Some(9) };
        assert_eq!(
            table(std::slice::from_ref(&info)),
            "TOPIC  BYTES  QOS  EXPIRES\na\\nb   3      1    in 9s\n"
        );
        let message = RetainedMessage {
            info,
            content_type: Some("text/\nplain".to_owned()),
            user_properties: vec![("k\n".to_owned(), "v\n".to_owned())],
            ..RetainedMessage::default()
        };
        assert_eq!(describe(&message, b"x\ny").lines().count(), 8);
        assert!(describe(&message, &[0xff]).ends_with("payload        binary; use --raw to print it\n"));
    }
}
