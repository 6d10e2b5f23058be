//! Kinds of devices: words such as `web` and `phone`.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use util::settings::written_setting;
use util::text::glob;

/// Longest word for a kind of device.
const DEVICE_MAX_BYTES: usize = 32;

const EXPECTED_RULE: &str = "expected KIND=PATTERN such as \"web=web-*\"";

/// Why a kind of device, or a [`DeviceRule`], cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeviceError {
    #[error("a device kind must be 1 to {DEVICE_MAX_BYTES} letters, digits, '.', '_' or '-'")]
    BadKind,
    #[error("{why} in {0:?}: {EXPECTED_RULE}", why = Self::BadKind)]
    BadKindInRule(String),
    #[error("missing '=' in {0:?}: {EXPECTED_RULE}")]
    NoSeparator(String),
    #[error("missing client ID pattern in {0:?}: {EXPECTED_RULE}")]
    NoPattern(String),
}

/// Checks a word for a kind of device.
///
/// # Errors
/// It has characters that do not fit into topics and logs everywhere, or is too long.
pub fn read_device(word: &str) -> Result<Arc<str>, DeviceError> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    if !word.is_empty() && word.len() <= DEVICE_MAX_BYTES && word.bytes().all(fits) {
        return Ok(word.into());
    }
    Err(DeviceError::BadKind)
}

/// `KIND=PATTERN`: clients whose id matches have this kind of device. `*` stands for any text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceRule {
    kind: Arc<str>,
    pattern: Box<str>,
}

impl DeviceRule {
    /// The kind of a client's device by the first rule that matches.
    pub fn find(rules: &[Self], client_id: &str) -> Option<Arc<str>> {
        rules.iter().find(|rule| glob(&rule.pattern, client_id)).map(|rule| Arc::clone(&rule.kind))
    }
}

impl FromStr for DeviceRule {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, DeviceError> {
        let (kind, pattern) = text.split_once('=').ok_or_else(|| DeviceError::NoSeparator(text.into()))?;
        let pattern = pattern.trim();
        if pattern.is_empty() {
            return Err(DeviceError::NoPattern(text.into()));
        }
        let kind = read_device(kind.trim()).map_err(|_| DeviceError::BadKindInRule(text.into()))?;
        Ok(Self { kind, pattern: pattern.into() })
    }
}

impl fmt::Display for DeviceRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.kind, self.pattern)
    }
}

written_setting!(DeviceRule = "KIND=PATTERN");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_a_client_id_counts() {
        let rules: Vec<DeviceRule> =
            ["web = web-*", "phone=ios-*", "phone=android-*", "pc=*-pc", "test=web-test"]
                .map(|rule| rule.parse().expect(rule))
                .into();
        for (client, kind) in
            [("web-test", Some("web")), ("android-1", Some("phone")), ("a-pc", Some("pc")), ("x", None)]
        {
            assert_eq!(DeviceRule::find(&rules, client).as_deref(), kind, "{client}");
        }
        assert_eq!(rules[0].to_string(), "web=web-*");
        for (wrong, why) in [
            ("web", "missing '='"),
            ("web=", "missing client ID"),
            ("=x", "device kind"),
            ("a b=x", "device kind"),
        ] {
            let error = wrong.parse::<DeviceRule>().expect_err(wrong).to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(read_device(&"x".repeat(33)).is_err());
    }
}
