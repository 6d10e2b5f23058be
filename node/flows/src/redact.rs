//! Finds the secrets that are written out in a flow.
//!
//! Connectors refuse literal passwords where they know that one goes. A key can also be in any header, path, query or
//! body, where only its name or its randomness gives it away. That is a guess, so a flow can be allowed to have one, and
//! older flows keep theirs. It is masked wherever the flow is read, and restored when the mask is written back.

use std::collections::BTreeMap;

use super::{BadFlow, Definition};

/// Stands for a literal secret. Unlike `***`, it is not text that a message would have.
pub const MASK: &str = "<redacted>";

/// Parts of the name of a header, parameter or field that holds a credential.
const SECRET_NAMES: [&str; 11] = [
    "key",
    "token",
    "secret",
    "password",
    "passwd",
    "credential",
    "signature",
    "authorization",
    "authentication",
    "cookie",
    "license",
];
/// Too short to be searched for within a word.
const SECRET_WORDS: [&str; 4] = ["auth", "sig", "pass", "pwd"];
const HARMLESS_NAMES: [&str; 4] = ["idempotency", "partition", "dedup", "keyword"];

impl Definition {
    /// The definition for display, with everything masked that looks like a literal secret.
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self {
            sql: redact_statement(&self.sql),
            to: redact_url(&self.to),
            with: redact_options(&self.with),
            from: self.from.as_deref().map(redact_url),
            from_with: redact_options(&self.from_with),
            ..self.clone()
        }
    }

    /// As [`Self::redacted`], except for the fields that have the same value in `known`.
    #[must_use]
    pub fn redacted_except(&self, known: &Self) -> Self {
        let (mut shown, own, known) = (self.redacted(), self.texts(), known.texts());
        for (field, text) in shown.texts_mut() {
            if known.get(&field) == own.get(&field) {
                text.clone_from(&own[&field]);
            }
        }
        shown
    }

    pub fn is_masked(&self) -> bool {
        self.texts().values().any(|text| text.contains(MASK))
    }

    /// Restores the fields that are those of `stored`, masked.
    pub(crate) fn unmask(&mut self, stored: &Self) {
        let (masked, stored) = (stored.redacted().texts(), stored.texts());
        for (field, text) in self.texts_mut() {
            if masked.get(&field) == Some(&*text) {
                text.clone_from(&stored[&field]);
            }
        }
    }

    /// Refuses a mask that stands for nothing in `stored`, and a literal secret that is not allowed.
    pub(crate) fn check_secrets(&self, stored: Option<&Self>) -> Result<(), BadFlow> {
        let (own, stored) = (self.texts(), stored.map(Self::texts).unwrap_or_default());
        for (field, _) in self.redacted().texts().into_iter().filter(|(_, shown)| shown.contains(MASK)) {
            if own[&field].contains(MASK) && stored.get(&field) != own.get(&field) {
                return Err(BadFlow::new(
                    &field,
                    format!("has {MASK} in place of a key: write ${{secret.NAME}} there"),
                ));
            }
            if !self.allow_literal_secrets {
                let what = "has what looks like a literal secret: write ${secret.NAME} and provide the secret on each \
                            node, or set allow_literal_secrets (--allow-literal-secrets)";
                return Err(BadFlow::new(&field, what));
            }
        }
        Ok(())
    }

    /// The fields that can hold a secret, under the names of [`BadFlow::field`].
    fn texts_mut(&mut self) -> impl Iterator<Item = (String, &mut String)> {
        let fields = [("sql", &mut self.sql), ("to", &mut self.to)]
            .into_iter()
            .chain(self.from.as_mut().map(|from| ("from", from)));
        let options = [("with", &mut self.with), ("from_with", &mut self.from_with)].into_iter().flat_map(
            |(field, options)| options.iter_mut().map(move |(name, text)| (format!("{field}.{name}"), text)),
        );
        fields.map(|(field, text)| (field.to_owned(), text)).chain(options)
    }

    fn texts(&self) -> BTreeMap<String, String> {
        self.clone().texts_mut().map(|(field, text)| (field, std::mem::take(text))).collect()
    }
}

fn redact_options(options: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let redact = |name: &str, value: &str| match name.strip_prefix("header.") {
        Some(header) => redact_value(header, value).to_owned(),
        None if name.ends_with("_url") => redact_url(value),
        None if name == "body" => redact_body(value),
        None => value.to_owned(),
    };
    options.iter().map(|(name, value)| (name.clone(), redact(name, value))).collect()
}

/// Leaves the host alone: those of cloud services look random too.
fn redact_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    if !matches!(scheme.to_ascii_lowercase().as_str(), "http" | "https" | "ws" | "wss") {
        // Some brokers take a token as the user, without a password.
        return match rest.split_once('@').filter(|(user, _)| !user.contains([':', '/', '?'])) {
            Some((user, place)) => format!("{scheme}://{}@{place}", redact_value("", user)),
            None => url.to_owned(),
        };
    }
    let (rest, query) = rest.split_once('?').map_or((rest, None), |(rest, query)| (rest, Some(query)));
    let mut segments = rest.split('/');
    let authority = segments.next().unwrap_or_default();
    let mut shown = match authority.rsplit_once('@') {
        Some((user, host)) => format!("{scheme}://{}@{host}", redact_value("", user)),
        None => format!("{scheme}://{authority}"),
    };
    let mut name = "";
    for segment in segments {
        shown.push('/');
        shown.push_str(redact_value(name, segment));
        name = if segment == "key" { segment } else { "" };
    }
    if let Some(query) = query {
        let redact = |parameter: &str| match parameter.split_once('=') {
            Some((name, value)) if !looks_random(name) => format!("{name}={}", redact_value(name, value)),
            _ => redact_value("", parameter).to_owned(),
        };
        shown.push('?');
        shown.push_str(&query.split('&').map(redact).collect::<Vec<_>>().join("&"));
    }
    shown
}

/// Masks the values of JSON, form and similar bodies, without parsing them: they are templates.
fn redact_body(body: &str) -> String {
    let is_delimiter = |c: char| "\"'=:&,".contains(c) || c.is_whitespace();
    let mut shown = String::with_capacity(body.len());
    let mut previous = "";
    let mut is_assigned = false;
    for piece in body.split_inclusive(is_delimiter) {
        let word = piece.trim_end_matches(is_delimiter);
        let delimiter = &piece[word.len()..];
        if !word.is_empty() {
            let is_value = is_assigned && !word.starts_with(['{', '[']);
            shown.push_str(redact_value(if is_value { previous } else { "" }, word));
            previous = word;
            is_assigned = false;
        }
        shown.push_str(delimiter);
        is_assigned = matches!(delimiter, "=" | ":") || is_assigned && !matches!(delimiter, "," | "&");
    }
    shown
}

/// Masks the literal in `'…' AS api_key`. Other literals are often device IDs, which look like keys.
fn redact_statement(sql: &str) -> String {
    let mut pieces: Vec<&str> = sql.split('\'').collect();
    for literal in (1..pieces.len().saturating_sub(1)).step_by(2) {
        let mut words = pieces[literal + 1].split(|c: char| c.is_whitespace() || c == ',');
        let is_alias =
            words.find(|word| !word.is_empty()).is_some_and(|word| word.eq_ignore_ascii_case("as"));
        let alias = words.find(|word| !word.is_empty()).unwrap_or_default();
        // A column named `key` is usually the key of a Kafka record or a Redis entry.
        if is_alias && is_secret_name(alias) && (alias != "key" || looks_random(pieces[literal])) {
            pieces[literal] = MASK;
        }
    }
    pieces.join("'")
}

fn redact_value<'a>(name: &str, value: &'a str) -> &'a str {
    let is_literal = !value.is_empty() && !value.contains("${");
    if is_literal && is_secret_name(name) || literal_parts(value).any(looks_random) { MASK } else { value }
}

/// The text of a template outside its `${…}`.
fn literal_parts(template: &str) -> impl Iterator<Item = &str> {
    let mut parts = template.split("${");
    let first = parts.next();
    first.into_iter().chain(parts.filter_map(|part| Some(part.split_once('}')?.1)))
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let is_secret =
        SECRET_NAMES.iter().any(|part| name.contains(part)) || words.any(|word| SECRET_WORDS.contains(&word));
    is_secret && !HARMLESS_NAMES.iter().any(|part| name.contains(part))
}

/// Whether `text` contains a run that is too long or too irregular for words: hex, base64, base64url or a UUID.
fn looks_random(text: &str) -> bool {
    let is_long =
        |run: &str| run.len() >= 24 || run.len() >= 16 && run.contains(|c: char| c.is_ascii_digit());
    let is_uuid =
        |run: &str| run.len() >= 32 && run.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let is_irregular = |run: &str| {
        let is_break = |pair: &&[u8]| {
            pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase()
                || pair[0].is_ascii_digit() && pair[1].is_ascii_alphabetic()
        };
        run.len() >= 20 && run.as_bytes().windows(2).filter(is_break).count() * 5 >= run.len()
    };
    let mut joined = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '+' | '/'));
    text.split(|c: char| !c.is_ascii_alphanumeric()).any(is_long)
        || joined.any(|run| is_uuid(run) || is_irregular(run))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SQL: &str = "SELECT 'a' AS key, 'b' AS kind FROM \"a\" WHERE clientid = '0004a30b001c0530'";

    fn flow(to: &str, option: &str) -> Definition {
        let with = option.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        Definition {
            sql: SQL.into(),
            to: to.into(),
            with: with.into_iter().collect(),
            ..Definition::default()
        }
    }

    #[track_caller]
    fn assert_hidden(flow: &Definition, secret: &str) {
        let (error, masked) = (flow.check_secrets(None).expect_err("a literal secret"), flow.redacted());
        let shown = format!("{error} {}", masked.to_text());
        assert!(!shown.contains(secret), "{shown}");
        assert_eq!(masked.redacted(), masked);
        assert_eq!(masked.admit(Some(flow)).as_ref(), Ok(flow));
    }

    #[test]
    fn a_random_key_is_found_in_any_place() {
        for key in [
            "q7Zk2mXw9RtB4vLc8NpY3sHd",
            "9f86d081884c7d65",
            "123e4567-e89b-12d3-a456-426614174000",
            "dGh-c1Bp_yBh9IH-NlY3_JldA",
        ] {
            for (to, option) in [
                ("https://h/services/T1/B1/KEY", ""),
                ("https://h/bot1:KEY/send", ""),
                ("https://h/${topic}?code=KEY&a=b", ""),
                ("https://h?KEY", ""),
                ("https://KEY@h/", ""),
                ("wss://h/mqtt?token=KEY", ""),
                ("mqtts://KEY@h", ""),
                ("https://h", "header.X-Team=KEY"),
                ("https://h", "header.Authorization=Splunk KEY ${id}"),
                ("https://h", r#"body={"to": "KEY", "text": "${text}"}"#),
                ("kafka://h", "token_url=https://h/token?code=KEY"),
            ] {
                assert_hidden(&flow(&to.replace("KEY", key), &option.replace("KEY", key)), key);
            }
        }
    }

    #[test]
    fn a_short_secret_is_found_by_its_name() {
        for (to, option) in [
            ("https://h/?apikey=hunter2", ""),
            ("https://h/with/key/hunter2", ""),
            ("https://h", "header.DD-API-KEY=hunter2"),
            ("https://h", "header.X-Auth=hunter2"),
            ("https://h", r#"body={"password": "hunter2"}"#),
            ("https://h", "body=a=${a}&token=hunter2"),
        ] {
            assert_hidden(&flow(to, option), "hunter2");
        }
        let sql = "SELECT 'hunter2' AS api_key, topic FROM \"a\"".to_owned();
        assert_hidden(&Definition { sql, ..flow("https://h", "") }, "hunter2");
    }

    #[test]
    fn a_change_keeps_a_literal_secret_only_if_that_is_allowed() {
        let stored = flow("https://h/a?token=hunter2", "lanes=1");
        let changed = Definition { with: BTreeMap::new(), ..stored.redacted() };
        let allowed = Definition { allow_literal_secrets: true, ..changed.clone() };
        let moved = Definition { to: allowed.to.replace("/a", "/b"), ..allowed.clone() };
        // A client sees the stored flow masked, and must come to the node's verdict.
        for stored in [stored.clone(), stored.redacted()] {
            let admit = |flow: &Definition| flow.clone().admit(Some(&stored)).map(|flow| flow.to);
            assert_eq!(admit(&Definition { paused: true, ..stored.redacted() }), Ok(stored.to.clone()));
            assert!(admit(&changed).is_err_and(|error| error.what.contains("allow_literal_secrets")));
            assert_eq!(admit(&allowed), Ok(stored.to.clone()));
            assert!(admit(&moved).is_err_and(|error| error.what.contains(MASK)));
        }
        assert!(allowed.admit(None).is_err_and(|error| error.field == "to"));
    }

    #[test]
    fn references_and_ordinary_text_are_left_alone() {
        for (to, option) in [
            ("https://a1b2c3d4e5f6g7h8i9.example/api/v2/plant-7-temperature-alerts?db=plant", ""),
            ("https://app:${secret.a1b2c3d4e5f6g7h8i9}@h/${secret.hook}?token=${secret.t}", ""),
            ("https://h/oauth/token/", "header.Authorization=Bearer ${secret.hook}"),
            ("https://h", "header.X-Partition-Key=plant"),
            ("https://h", r#"body={"token": "${secret.t}", "auth": {"a": "the key is lost"}}"#),
            ("topic:devices/0004a30b001c0530", ""),
            ("kafka://h", "key=client-key"),
        ] {
            let flow = flow(to, option);
            assert_eq!(flow.redacted(), flow);
            assert_eq!(flow.check_secrets(None), Ok(()));
        }
    }
}
