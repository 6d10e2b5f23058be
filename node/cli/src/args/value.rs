//! Values of options.

use std::net::Ipv6Addr;
use std::time::Duration;

use client::is_number;
use util::settings::HostPort;

use crate::units::SIZE_UNITS;

/// A number from 1.
pub(super) fn number(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|number| *number > 0)
        .ok_or_else(|| format!("{text:?} is not a positive integer"))
}

/// Parses `90`, `90s`, `250ms`, `15m`, `1h`, `7d`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let wrong = || format!("expected a duration such as 250ms, 90s, 15m, 1h or 7d, not {text:?}");
    let number: u64 = text[..digits].parse().map_err(|_| wrong())?;
    let unit_ms = match &text[digits..] {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(wrong()),
    };
    number.checked_mul(unit_ms).map(Duration::from_millis).ok_or_else(wrong)
}

/// For periods that people count in days, where a bare number would be taken as seconds.
pub(super) fn duration_with_unit(text: &str) -> Result<Duration, String> {
    if text.ends_with(|c: char| c.is_ascii_digit()) {
        return Err("add a unit, such as 30d or 12h".to_owned());
    }
    duration(text)
}

/// A limit; `None`: unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit(pub Option<u64>);

fn limit(text: &str, expected: &str, parse: impl FnOnce() -> Option<u64>) -> Result<Limit, String> {
    if text == "none" {
        return Ok(Limit(None));
    }
    parse()
        .map(|value| Limit(Some(value)))
        .ok_or_else(|| format!("expected {expected}, or none, not {text:?}"))
}

pub fn count_limit(text: &str) -> Result<Limit, String> {
    limit(text, "a number", || text.parse().ok())
}

/// In milliseconds. The unit is required: a `7` that was meant as days would discard a stream within seconds.
pub fn age_limit(text: &str) -> Result<Limit, String> {
    limit(text, "a duration with a unit, such as 15m, 12h or 7d", || {
        duration(text).ok().filter(|_| !is_number(text))?.as_millis().try_into().ok()
    })
}

/// In bytes. Parses `4096`, `4096B`, `64KiB`, `10GiB` and the decimal `10GB`.
pub fn size_limit(text: &str) -> Result<Limit, String> {
    const DECIMAL: [(&str, u64); 6] = [
        ("", 1),
        ("B", 1),
        ("KB", 1_000),
        ("MB", 1_000_000),
        ("GB", 1_000_000_000),
        ("TB", 1_000_000_000_000),
    ];
    limit(text, "a size such as 4096, 500MB or 10GiB", || {
        let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let (_, size) =
            SIZE_UNITS.iter().chain(&DECIMAL).find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
        digits.parse::<u64>().ok()?.checked_mul(*size)
    })
}

/// The default port of a node's API.
pub const API_PORT: u16 = 18083;

/// Parses the address of a node's API. A refused one is never resolved, and never sent a key.
pub(super) fn api_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.strip_prefix("unix:").is_some_and(|path| !path.is_empty()) {
        return Ok(text.to_owned());
    }
    let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
    if scheme.is_some_and(|scheme| !matches!(scheme, "http" | "https")) {
        return Err("unsupported scheme: expected HOST:PORT, https://HOST:PORT or unix:PATH".to_owned());
    }
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let digits = authority.strip_prefix(':').unwrap_or(authority);
    if is_number(digits) {
        return Err(format!("missing host: use 127.0.0.1:{digits} for this machine"));
    }
    let wrong = || "expected HOST:PORT, https://HOST:PORT or unix:PATH".to_owned();
    let is_plain = path.bytes().all(|b| b.is_ascii_graphic() && !matches!(b, b'?' | b'#'));
    if !is_plain || scheme.is_none() && !path.trim_matches('/').is_empty() {
        return Err(wrong());
    }
    let address = match authority.parse::<HostPort>() {
        Ok(address) => address,
        Err(_) => HostPort { host: host(authority).ok_or_else(wrong)?, port: API_PORT },
    };
    if is_number(&address.host) {
        return Err(wrong());
    }
    // A URL without a port has that of its scheme.
    Ok(if scheme.is_some() { text.to_owned() } else { address.to_string() })
}

/// The name or address of a host, without brackets; `None` if invalid.
pub fn host(text: &str) -> Option<String> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = bare.parse::<Ipv6Addr>() {
        return Some(address.to_string());
    }
    let host = format!("{text}:0").parse::<HostPort>().ok()?.host;
    (!is_number(&host)).then_some(host)
}

/// Parses `NAME=VALUE`; the value may be empty, and may contain `=`.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = pair.ok_or_else(|| format!("expected NAME=VALUE, not {text:?}"))?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("90"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("2h"), Ok(Duration::from_secs(7_200)));
        for wrong in ["", "s", "1w", "-1s", "1.5s", "99999999999999999999", "18446744073709551615d"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn limits_have_units_or_are_none() {
        for (text, bytes) in [("4096", 4_096), ("7B", 7), ("10GiB", 10 << 30), ("2kb", 2_000)] {
            assert_eq!(size_limit(text), Ok(Limit(Some(bytes))));
        }
        for wrong in ["", "GiB", "1G", "1.5GiB", "-1", "99999999999TiB"] {
            assert!(size_limit(wrong).is_err(), "{wrong}");
        }
        assert_eq!(age_limit("2m"), Ok(Limit(Some(120_000))));
        assert!(age_limit("7").is_err());
        for parse in [size_limit, age_limit, count_limit] {
            assert_eq!(parse("none"), Ok(Limit(None)));
        }
    }

    #[test]
    fn an_api_has_a_host_and_the_usual_port() {
        for good in [
            "127.0.0.1:18083",
            "[::1]:18083",
            "n1.example:18083",
            "http://n1",
            "https://n1.example:443/",
            "https://proxy.example/rookery",
            "https://[::1]:1",
            "unix:/run/a b",
        ] {
            assert_eq!(api_address(&format!("{good}\n")).as_deref(), Ok(good));
        }
        for (typed, meant) in [
            ("localhost", "localhost:18083"),
            ("10.0.0.7", "10.0.0.7:18083"),
            ("::1", "[::1]:18083"),
            ("[::1]", "[::1]:18083"),
            ("n1:1/", "n1:1"),
        ] {
            assert_eq!(api_address(typed).as_deref(), Ok(meant));
        }
        for (wrong, said) in [
            ("18083", "use 127.0.0.1:18083"),
            (":18083", "use 127.0.0.1:18083"),
            ("http://18083", "use 127.0.0.1:18083"),
            ("http://18083/", "use 127.0.0.1:18083"),
            ("tcp://n1:1", "expected HOST:PORT, https://HOST:PORT or unix:PATH"),
            ("mqtt://n1", "expected HOST:PORT, https://HOST:PORT or unix:PATH"),
            ("18083:18083", "expected HOST:PORT"),
            ("", "expected HOST:PORT"),
            ("unix:", "expected HOST:PORT"),
            ("n1:x", "expected HOST:PORT"),
            ("n1:1/api", "expected HOST:PORT"),
            ("n1 n2", "expected HOST:PORT"),
            ("http://u:p@h:1", "expected HOST:PORT"),
            ("http://h:1/a?b", "expected HOST:PORT"),
        ] {
            let refused = api_address(wrong).expect_err(wrong);
            assert!(refused.contains(said), "{wrong}: {refused}");
        }
    }

    #[test]
    fn pairs_have_a_name() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(pair("a="), Ok(("a".to_owned(), String::new())));
        for wrong in ["", "a", "=b"] {
            assert!(pair(wrong).is_err(), "{wrong}");
        }
    }
}
