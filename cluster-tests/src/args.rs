//! Parsers for the options of scenarios that tests and benchmarks share.

use std::time::Duration;

use clap::builder::RangedU64ValueParser;

pub fn at_least(least: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(least..)
}

/// Parses a positive number of seconds.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.filter(|time| !time.is_zero()).ok_or("expected a positive number of seconds")
}
