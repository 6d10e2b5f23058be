//! What a node has answered to a user.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use cluster_tests::report::thousands;

/// Accepted requests, received messages, and refusals by reason.
#[derive(Default)]
pub struct Tally {
    pub accepted: u64,
    pub received: u64,
    refusals: BTreeMap<String, u64>,
}

impl Tally {
    pub fn refuse(&mut self, reason: impl Display) {
        *self.refusals.entry(reason.to_string()).or_default() += 1;
    }

    pub fn count(&mut self, packet: &str, code: u8) {
        match code {
            ..0x80 => self.accepted += 1,
            _ => self.refuse(format_args!("{packet} {code:#04x}")),
        }
    }

    pub fn refused(&self) -> u64 {
        self.refusals.values().sum()
    }
}

impl Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} accepted", thousands(self.accepted))?;
        if self.received > 0 {
            write!(f, ", {} received", thousands(self.received))?;
        }
        self.refusals.iter().try_for_each(|(reason, count)| write!(f, ", {} × {reason}", thousands(*count)))
    }
}
