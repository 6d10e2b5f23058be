//! Warnings about input that was accepted. A plan, a header and a response body may all carry the same one.

use std::collections::BTreeSet;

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
