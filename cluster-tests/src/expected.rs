//! What the tests expect of the product without linking it. `node/tests/cluster/expected.rs` compares it with the code.

use std::collections::BTreeMap;
use std::fs;
use std::sync::LazyLock;

use crate::tools::repository;

/// The feature level of a cluster whose nodes all run this build.
pub const FEATURE_LEVEL: u32 = 19;
/// The feature level of the previous release.
pub const PREVIOUS_LEVEL: u32 = 18;
/// The number of kinds of items that a tenant can own.
pub const TENANT_ITEM_KINDS: usize = 12;

/// What a command prints on stdout with `-o json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Prints {
    Document,
    Lines,
    /// Text of this kind; `-o json` is refused.
    File(String),
    Nothing,
}

/// Every command in the CLI reference, by its name after `rookery`.
pub static VERBS: LazyLock<BTreeMap<String, Prints>> = LazyLock::new(|| {
    let page = fs::read_to_string(repository().join("docs/reference/cli.md")).expect("the CLI reference");
    let verbs: BTreeMap<String, Prints> =
        page.split("# `rookery ").skip(1).filter_map(parse_section).collect();
    assert!(!verbs.is_empty(), "the CLI reference has no commands");
    verbs
});

/// Returns `None` for a section that only groups other commands, and so has no usage.
fn parse_section(section: &str) -> Option<(String, Prints)> {
    let (name, text) = section.split_once('`')?;
    if !text.contains(&format!("```\nrookery {name}")) {
        return None;
    }
    let prints = if text.contains("JSON: [schema]") {
        Prints::Document
    } else if text.contains("JSON Lines: [schema]") {
        Prints::Lines
    } else if let Some((before, _)) = text.rsplit_once(", not JSON.") {
        Prints::File(before.rsplit_once("Prints ")?.1.to_owned())
    } else {
        Prints::Nothing
    };
    Some((name.to_owned(), prints))
}
