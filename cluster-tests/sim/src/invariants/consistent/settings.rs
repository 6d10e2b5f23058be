//! An API read shows every write.

use std::collections::BTreeMap;

use super::{Cause, Invariant, contradiction};
use crate::history::{Entry, Event};

#[derive(Default)]
pub struct Settings {
    /// By marker.
    written_ms: BTreeMap<u64, u64>,
}

impl Invariant for Settings {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Written { marker } => _ = self.written_ms.insert(marker, entry.at_ms),
            Event::Listed { ref markers, sent_ms, .. } => {
                let cause = Cause::Request { sent_ms };
                let mut written = self.written_ms.iter();
                let (marker, at_ms) =
                    written.find(|(marker, at_ms)| cause.follows(**at_ms) && !markers.contains(marker))?;
                return Some(contradiction(
                    "stale read",
                    entry,
                    &format!("the write of marker {marker}"),
                    *at_ms,
                ));
            }
            _ => {}
        }
        None
    }
}
