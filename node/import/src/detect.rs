//! Recognizes a file by its content: people rename exports.

use util::text;

use crate::json::Json;
use crate::source::Source;
use crate::{Notes, emqx, mosquitto};

pub(crate) enum Format {
    Mosquitto(mosquitto::Format),
    Emqx(emqx::Format),
}

const KNOWN: &str = "expected mosquitto.conf, a password or ACL file or dynamic-security.json of mosquitto, or EMQX's \
                     acl.conf, its users as CSV or JSON with a user_id column, or a JSON export of its rules";

pub(crate) fn format(source: &Source, notes: &mut Notes) -> Option<Format> {
    let start = source.text.trim_start();
    let is_json = start.starts_with('[')
        || start.strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with(['"', '}']));
    let format = if is_json {
        match Json::parse(&source.text) {
            Ok(json) => Some(of_json(json)),
            Err(error) => {
                notes.error(&source.whole(), format!("invalid JSON: {error}"));
                return None;
            }
        }
    } else if start.starts_with(['%', '{']) {
        Some(Format::Emqx(emqx::Format::AclConf))
    } else if emqx::has_csv_header(&source.text) {
        Some(Format::Emqx(emqx::Format::UsersCsv))
    } else {
        of_lines(&source.text).map(Format::Mosquitto)
    };
    if format.is_none() {
        notes.error(&source.whole(), format!("unknown format: {KNOWN}"));
    }
    format
}

fn of_json(json: Json) -> Format {
    if ["defaultACLAccess", "clients", "groups", "roles"].iter().any(|key| json.get(key).is_some()) {
        Format::Mosquitto(mosquitto::Format::DynamicSecurity)
    } else {
        Format::Emqx(emqx::Format::Export(json))
    }
}

fn of_lines(text: &str) -> Option<mosquitto::Format> {
    let words = || text::lines(text).filter_map(|(_, line)| line.split_whitespace().next());
    let has = |wanted: &str| words().any(|word| word == wanted);
    // `user` and `topic` are also options of mosquitto.conf, the latter only in a bridge.
    if (has("topic") || has("pattern")) && !has("connection") {
        Some(mosquitto::Format::AclFile)
    } else if words().any(|word| word != "user" && mosquitto::is_option(word)) {
        Some(mosquitto::Format::Conf)
    } else {
        text::lines(text).any(|(_, line)| line.contains(':')).then_some(mosquitto::Format::PasswordFile)
    }
}
