//! Generates `docs/reference/configuration.md` and the schema beside it from the sections.

use std::fmt::Write as _;

use util::settings::Section;

use super::schema::applies;
use super::{Config, SECTIONS};

const HEAD: &str = "# Configuration reference

<!-- Generated. To update: WRITE_PAGE=1 cargo test -p rookery-config page -->

This page lists every configuration key. `rookery config example` prints them as a starter file. To apply changes to a
running cluster, see [Configuration](../how-to/configuration.md).

**Precedence.** `--set KEY=VALUE` overrides environment variables, which override the TOML file. Variable names are
uppercase, with two underscores for each dot: `limits.max_connections` is `ROOKERY__LIMITS__MAX_CONNECTIONS`. Outside
the file, lists are comma-separated. An empty string clears an earlier value.

**Named listeners.** `[listeners.KIND.NAME]`, such as `[listeners.tls.devices]`, adds a listener that accepts the same
keys as `[listeners.KIND]`. It inherits nothing from that section, and `bind` is required. See
[Multiple listeners](../how-to/configuration.md#multiple-listeners).

**Applying changes.** The *Applied on* column shows when a change takes effect:

- *restart*: when the node restarts.
- *reload*: immediately on `rookery config reload`, SIGHUP or `systemctl reload rookery`.
- *reload, new connections*: on reload, but existing connections keep the old value.

**Editor support.** For completion and validation, save [rookery.schema.json](rookery.schema.json) (printed by
`rookery config schema`) next to the file, and add `#:schema ./rookery.schema.json` as the first line.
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
            "\n## {name}\n\nEnvironment variables: `ROOKERY__{variable}__…`\n\n\
             | Key | Default | Values | Applied on | Description |\n|---|---|---|---|---|\n"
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
