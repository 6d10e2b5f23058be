//! What a node has answered to a user.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io;
use std::iter::Sum;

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

    pub fn count_response(&mut self, status: io::Result<u16>) {
        match status {
            Ok(200..300) => self.accepted += 1,
            Ok(status) => self.refuse(format_args!("HTTP {status}")),
            Err(error) => self.refuse(error),
        }
    }

    pub fn refused(&self) -> u64 {
        self.refusals.values().sum()
    }

    pub fn reasons(&self) -> impl Iterator<Item = &str> {
        self.refusals.keys().map(String::as_str)
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        let mut sum = Tally::default();
        for Tally { accepted, received, refusals } in tallies {
            sum.accepted += accepted;
            sum.received += received;
            for (reason, count) in refusals {
                *sum.refusals.entry(reason).or_default() += count;
            }
        }
        sum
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
