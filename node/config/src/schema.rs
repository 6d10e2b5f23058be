//! The configuration file as JSON Schema, with which editors complete and check it.

use serde_json::{Map, Value, json};
use util::settings::{Applies, Key, Section};

use super::listeners::{DEFAULT_SECTIONS, NAME_PATTERN};
use super::{Config, SECTIONS};

/// What a change of a key takes, in words.
pub(super) fn applies(applies: Applies) -> &'static str {
    match applies {
        Applies::Restart => "restart",
        Applies::NewConnections => "reload, new connections",
        Applies::Reload => "reload",
    }
}

fn schema(key: &Key) -> Value {
    let mut schema = key.values.schema();
    schema["description"] = format!("{} Applied on: {}.", key.text(), applies(key.applies)).into();
    if let Ok(default) = key.value.parse::<toml::Value>() {
        schema["default"] = json!(default);
    }
    schema
}

fn table() -> Value {
    json!({ "type": "object", "additionalProperties": false, "properties": {} })
}

/// A named listener has the `keys` of the default listener in `section`, but no default address.
fn named_listener(section: &str, keys: &Map<String, Value>) -> Value {
    let parent = format!("#/properties/{}/properties", section.replace('.', "/properties/"));
    let mut listener = table();
    listener["description"] = "A named listener of this kind.".into();
    for (name, key) in keys {
        listener["properties"][name] = match name.as_str() {
            "bind" => json!({ "type": key["type"], "description": key["description"] }),
            _ => json!({ "$ref": format!("{parent}/{name}") }),
        };
    }
    listener
}

impl Config {
    /// JSON Schema, draft 7, of the configuration file.
    pub fn schema() -> Value {
        let mut root = table();
        root["$schema"] = "http://json-schema.org/draft-07/schema#".into();
        root["title"] = "Rookery configuration".into();
        let config = Self::default();
        for &name in SECTIONS {
            let mut section = &mut root;
            for part in name.split('.') {
                let properties = &mut section["properties"];
                if properties[part].is_null() {
                    properties[part] = table();
                }
                section = &mut properties[part];
            }
            let keys = config.section(name).map(Section::keys).unwrap_or_default();
            let keys: Map<_, _> = keys.iter().map(|key| (key.name.to_owned(), schema(key))).collect();
            if DEFAULT_SECTIONS.contains(&name) {
                section["propertyNames"] = json!({ "pattern": NAME_PATTERN });
                section["additionalProperties"] = named_listener(name, &keys);
            }
            if let Value::Object(properties) = &mut section["properties"] {
                properties.extend(keys);
            }
        }
        root
    }
}
