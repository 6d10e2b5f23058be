//! Text with columns and secrets in it. Each value is escaped for its context, so that it stays one value there.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use sql::{Row, Template};

use super::context::without_secrets;
use super::keys::Keys;

const SECRET: &str = "secret.";

/// What a value in a URL may keep [RFC 3986, 2.3].
const VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// What a path or a query cannot have, however it was written.
const URL: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// How values are escaped in a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Values are written as they are.
    Plain,
    /// One line of a file or a header: values have no control characters.
    Line,
    /// Path and query of a URL, and forms: values are percent-encoded.
    Url,
    /// Values are escaped within quotes, and JSON values of their own elsewhere.
    Json,
    /// Values have no markup.
    Xml,
}

impl Encoding {
    /// The encoding for a body with this content type.
    pub fn of_type(content_type: &str) -> Self {
        let kind = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        match kind.as_str() {
            kind if kind.ends_with("json") => Self::Json,
            kind if kind.ends_with("xml") || kind.ends_with("html") => Self::Xml,
            "application/x-www-form-urlencoded" => Self::Url,
            _ => Self::Plain,
        }
    }

    fn encode(self, text: &str) -> Cow<'_, str> {
        match self {
            Self::Plain => text.into(),
            Self::Line if !text.contains(char::is_control) => text.into(),
            Self::Line => text.replace(char::is_control, " ").into(),
            Self::Url => utf8_percent_encode(text, VALUE).into(),
            Self::Json => escape_json(text).into(),
            Self::Xml if !text.contains(['&', '<', '>', '"', '\'']) => text.into(),
            Self::Xml => {
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                text.replace('"', "&quot;").replace('\'', "&#39;").into()
            }
        }
    }
}

/// A checked text.
#[derive(Clone, Debug)]
pub struct Pattern {
    parts: Vec<Part>,
    encoding: Encoding,
}

#[derive(Clone, Debug)]
enum Part {
    Text(Box<str>),
    /// `quoted`: within a JSON string.
    Secret {
        name: Box<str>,
        quoted: bool,
    },
    /// A single placeholder.
    Column {
        template: Template,
        quoted: bool,
    },
}

impl Pattern {
    /// Reads a text in which `${secret.NAME}` is a secret, and any other `${…}` a column.
    ///
    /// # Errors
    /// A placeholder cannot be read, names a column that the SELECT does not have, or leaves no JSON behind.
    pub fn parse(text: &str, encoding: Encoding, columns: Option<&[&str]>) -> Result<Self, String> {
        let mut pattern = Self { parts: Vec::new(), encoding };
        let (mut rest, mut quoted) = (text, false);
        while let Some(at) = rest.find("${") {
            let (before, placeholder) = rest.split_at(at);
            let end = placeholder.find('}').ok_or("${ needs a closing brace")?;
            let (placeholder, after) = placeholder.split_at(end + 1);
            pattern.push_text(before, &mut quoted);
            let name = &placeholder[2..end];
            if let Some(name) = name.strip_prefix(SECRET) {
                without_secrets(placeholder)?;
                pattern.parts.push(Part::Secret { name: name.into(), quoted });
            } else {
                let template = Template::checked(placeholder, columns).map_err(|error| error.to_string())?;
                if template.has_columns() {
                    pattern.parts.push(Part::Column { template, quoted });
                } else {
                    // A dollar sign, for example.
                    pattern.push_text(&template.render(&Row::default()), &mut quoted);
                }
            }
            rest = after;
        }
        pattern.push_text(rest, &mut quoted);
        if encoding == Encoding::Json && !matches!(*pattern.parts, [Part::Column { .. }]) {
            let sample = pattern.render(&Row::default(), &Keys::default());
            serde_json::from_str::<serde_json::Value>(&sample)
                .map_err(|error| format!("is no JSON: {error} of {sample}"))?;
        }
        Ok(pattern)
    }

    /// Adds text, and follows where JSON strings begin and end.
    fn push_text(&mut self, text: &str, quoted: &mut bool) {
        if text.is_empty() {
            return;
        }
        let mut escaped = false;
        for byte in text.bytes() {
            match byte {
                b'"' if !escaped => *quoted = !*quoted,
                b'\\' if *quoted && !escaped => {
                    escaped = true;
                    continue;
                }
                _ => {}
            }
            escaped = false;
        }
        self.parts.push(Part::Text(match self.encoding {
            Encoding::Url => utf8_percent_encode(text, URL).to_string().into(),
            _ => text.into(),
        }));
    }

    /// The names of its secrets.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Secret { name, .. } => Some(&**name),
            _ => None,
        })
    }

    pub fn has_columns(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Column { .. }))
    }

    /// Secrets that `keys` does not have stay as they are written.
    pub fn render(&self, row: &Row, keys: &Keys) -> String {
        let mut out = String::new();
        for part in &self.parts {
            match part {
                Part::Text(text) => out.push_str(text),
                Part::Secret { name, quoted } => {
                    let value = keys.get(name).map(|value| self.encoding.encode(value));
                    let value = value.unwrap_or_else(|| format!("${{{SECRET}{name}}}").into());
                    let quote = if self.encoding == Encoding::Json && !quoted { "\"" } else { "" };
                    out.extend([quote, &value, quote]);
                }
                Part::Column { template, quoted } => match template.value(row).unwrap_or_default() {
                    value if self.encoding == Encoding::Json && !quoted => value.write_json(&mut out),
                    value => out.push_str(&self.encoding.encode(&value.to_text())),
                },
            }
        }
        out
    }

    /// Like [`Self::render`]. A column alone passes as it is, so that payloads stay byte for byte what they were.
    pub fn render_bytes(&self, row: &Row, keys: &Keys) -> Vec<u8> {
        match &*self.parts {
            [Part::Column { template, .. }] => {
                template.value(row).unwrap_or_default().to_bytes().into_owned()
            }
            _ => self.render(row, keys).into_bytes(),
        }
    }
}

/// The text as it stands within the quotes of a JSON string.
pub fn escape_json(text: &str) -> String {
    let mut quoted = serde_json::Value::from(text).to_string();
    quoted.pop();
    quoted.remove(0);
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Secrets;
    use crate::testing::row;

    #[test]
    fn values_stay_values() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("key"), "k\"&/").expect("written");
        let secrets = Secrets { folder: Some(folder.path().to_owned()) };
        let keys = Keys::read(["key"], &secrets).expect("there");
        let row = row(r#"{"t": 30.5, "who": "a\"b\n<../c> &ü", "in": {"x": [1, "2"]}, "no": null}"#);
        for (encoding, text, expected) in [
            (Encoding::Plain, "${t} ${who} ${secret.key}", "30.5 a\"b\n<../c> &ü k\"&/"),
            (Encoding::Line, "${who}\t!", "a\"b <../c> &ü\t!"),
            (
                Encoding::Url,
                "/a b/${who}?t=${t}&k=${secret.key}",
                "/a%20b/a%22b%0A%3C..%2Fc%3E%20%26%C3%BC?t=30.5&k=k%22%26%2F",
            ),
            (Encoding::Xml, "<a b='${who}'/>", "<a b='a&quot;b\n&lt;../c&gt; &amp;ü'/>"),
            (
                Encoding::Json,
                r#"{"t": ${t}, "a \"${who}\" ${no}": ${in.x}, "w": ${who}, "k": ["${secret.key}", ${secret.key}]}"#,
                r#"{"t": 30.5, "a \"a\"b\n<../c> &ü\" null": [1,"2"], "w": "a\"b\n<../c> &ü", "k": ["k\"&/", "k\"&/"]}"#,
            ),
            (Encoding::Json, "${who}", "\"a\\\"b\\n<../c> &ü\""),
        ] {
            let pattern = Pattern::parse(text, encoding, None).expect(text);
            let rendered = pattern.render(&row, &keys);
            assert_eq!(rendered, expected, "{text}");
        }
        let alone = Pattern::parse("${who}", Encoding::Json, None).expect("a column");
        assert_eq!(alone.render_bytes(&row, &keys), "a\"b\n<../c> &ü".as_bytes());
    }

    #[test]
    fn bad_texts_are_refused() {
        for (encoding, text, named) in [
            (Encoding::Plain, "a ${b", "closing brace"),
            (Encoding::Json, "{\"a\": ${b}", "no JSON"),
            (Encoding::Json, "hot: ${b}", "no JSON"),
            (Encoding::Json, "{\"a\": \"${b}}", "no JSON"),
            (Encoding::Plain, "${other}", "other"),
        ] {
            let error = Pattern::parse(text, encoding, Some(&["b"])).expect_err(text);
            assert!(error.contains(named), "{error}");
        }
        assert_eq!(Encoding::of_type("application/vnd.api+JSON; charset=utf-8"), Encoding::Json);
        assert_eq!(Encoding::of_type("text/plain"), Encoding::Plain);
    }
}
