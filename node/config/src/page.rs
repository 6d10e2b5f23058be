//! Generates `docs/reference/configuration.md` and the schema beside it from the sections.

use std::fmt::Write as _;

use util::settings::Section;

use super::schema::applies;
use super::{Config, SECTIONS};

const HEAD: &str = "# Configuration

Every key of a node's configuration, written from the code: after a change,
`WRITE_PAGE=1 cargo test -p rookery-config page` writes it anew. `rookery config example` prints the same as a file to
begin with. [How to change the configuration](../how-to/configuration.md) says how to apply it to a running cluster.

A node reads its file (TOML), then the environment, then `--set KEY=VALUE`; later sources win. The variable of a key
has its name in capitals, with two underscores for each dot: `limits.max_connections` is `ROOKERY__LIMITS__MAX_CONNECTIONS`.
Lists are written there with commas. An empty text resets what was set before.

**Named listeners.** `[listeners.KIND.NAME]`, such as `[listeners.tls.devices]`, adds a listener with all keys of
`[listeners.KIND]`. It inherits nothing from that section, and `bind` is required. See
[Several listeners of one kind](../how-to/configuration.md#several-listeners-of-one-kind).

**A change takes** a restart of the node; or a reload (`rookery config reload`, SIGHUP, `systemctl reload rookery`),
after which it applies at once; or a reload after which it applies to new connections, while connected clients keep the
old value.

Editors that know TOML complete and check the file with [rookery.schema.json](rookery.schema.json), which
`rookery config schema` prints: put `#:schema ./rookery.schema.json` into the first line of the file.
";

/// Escapes text for a cell of a table.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('*', "\\*").replace('<', "\\<")
}

fn page() -> String {
    let config = Config::default();
    let mut page = HEAD.to_owned();
    for name in SECTIONS {
        let variable = name.to_ascii_uppercase().replace('.', "__");
        let _ = write!(
            page,
            "\n## {name}\n\nIn the environment: `ROOKERY__{variable}__…`\n\n\
             | key | default | values | a change takes | |\n|---|---|---|---|---|\n"
        );
        for key in config.section(name).map(Section::keys).unwrap_or_default() {
            let (values, takes) = (cell(&key.values.to_string()), applies(key.applies));
            let _ = writeln!(
                page,
                "| `{}` | `{}` | {values} | {takes} | {} |",
                key.name,
                key.value,
                cell(&key.text())
            );
        }
    }
    page
}

fn assert_up_to_date(name: &str, text: &str) {
    let path = format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("WRITE_PAGE").is_some() {
        std::fs::write(&path, text).expect("the page can be written");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == text,
        "docs/reference/{name} is out of date: WRITE_PAGE=1 cargo test -p rookery-config page"
    );
}

#[test]
fn the_page_is_up_to_date() {
    assert_up_to_date("configuration.md", &page());
}

#[test]
fn the_schema_is_up_to_date() {
    let schema = serde_json::to_string_pretty(&Config::schema()).expect("JSON");
    assert_up_to_date("rookery.schema.json", &format!("{schema}\n"));
}

/// The defaults have the types and bounds of the schema.
#[test]
fn the_schema_describes_the_example() {
    let schema = Config::schema();
    for path in Config::default().key_paths() {
        let pointer = format!("/properties/{}", path.replace('.', "/properties/"));
        let key = schema.pointer(&pointer).unwrap_or_else(|| panic!("{path} is missing"));
        let default = &key["default"];
        let is_good = match key["type"].as_str() {
            Some("boolean") => default.is_boolean(),
            Some("integer") => {
                let within = |n: u64| (key["minimum"].as_u64()..=key["maximum"].as_u64()).contains(&Some(n));
                default.as_u64().is_some_and(within)
            }
            Some("array") => default.is_array(),
            Some("string") => default.is_string(),
            None if key["anyOf"].is_array() => key["anyOf"][0]["const"] == *default,
            _ => key["enum"].as_array().is_some_and(|all| all.contains(default)),
        };
        assert!(is_good, "{path}: {key}");
    }
}
