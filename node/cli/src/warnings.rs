//! Warnings about input that was accepted. A plan, a header and a response body may all carry the same one.

use std::collections::BTreeSet;

use flows::Definition;
use parking_lot::Mutex;

use crate::out;

static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Prints a warning to stderr, unless this process already has.
pub fn warn(text: &str) {
    let is_new = PRINTED.lock().insert(api::warnings::header_text(text));
    if is_new {
        out::say(&format!("warning: {}", out::escaped(text)));
    }
}

/// Suppresses warnings that predate a change, so that the change reports only its own.
pub fn mute(texts: &[String]) {
    PRINTED.lock().extend(texts.iter().map(|text| api::warnings::header_text(text)));
}

/// Grows with every warning that is printed.
pub fn count() -> usize {
    PRINTED.lock().len()
}

/// An export has flows verbatim, so that applying it changes nothing.
pub fn check_exported_flow(name: &str, flow: &Definition) {
    if let Some(warning) = flow.secret_warning() {
        warn(&format!("flow {name}: {warning}"));
    } else if flow.to.starts_with("http") && flow.to.contains('?') {
        warn(&format!("flow {name:?} has a URL with a query: check it for tokens before you commit it"));
    }
}
