//! Durations and sizes in tables.

/// In descending order.
const TIME_UNITS: [(&str, u64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
pub const SIZE_UNITS: [(&str, u64); 4] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// In the largest unit that divides it, so that an option accepts it back.
fn exact(value: u64, units: [(&str, u64); 4], base: &str) -> String {
    let fitting = units.into_iter().find(|(_, size)| value > 0 && value.is_multiple_of(*size));
    let (unit, size) = fitting.unwrap_or((base, 1));
    format!("{}{unit}", value / size)
}

pub fn duration(ms: u64) -> String {
    exact(ms, TIME_UNITS, "ms")
}

pub fn size(bytes: u64) -> String {
    exact(bytes, SIZE_UNITS, "B")
}

pub fn limit(limit: Option<u64>, shown: fn(u64) -> String) -> String {
    limit.map_or_else(|| "none".to_owned(), shown)
}

/// Rounded down, in the largest unit of which it has at least two; empty if there is none.
pub fn age(ms: Option<u64>) -> String {
    ms.map_or_else(String::new, |ms| {
        let (unit, size) = TIME_UNITS.into_iter().find(|(_, size)| ms >= 2 * size).unwrap_or(("s", 1_000));
        format!("{}{unit}", ms / size)
    })
}

/// The time until an event, rounded like [`age`].
pub fn remaining(seconds: u64) -> String {
    format!("in {}", age(Some(seconds.saturating_mul(1_000))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_exact_and_ages_are_rounded() {
        assert_eq!([0, 1_500, 90_000, 604_800_000].map(duration), ["0ms", "1500ms", "90s", "7d"]);
        assert_eq!([1_000, 3 << 29, 1 << 30].map(size), ["1000B", "1536MiB", "1GiB"]);
        assert_eq!(limit(None, size), "none");
        assert_eq!([None, Some(999), Some(119_999), Some(7_300_000)].map(age), ["", "0s", "119s", "2h"]);
        assert_eq!([9, 3_600, 7_776_000].map(remaining), ["in 9s", "in 60m", "in 90d"]);
    }
}
