//! Reads one configuration value from a file or from text, and shows it.

use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use toml::de::DeValue;

use super::{SettingError, Unexpected, Values};

/// Where a value comes from: a TOML file, or the text of an environment variable or `--set`.
pub enum Input<'a> {
    Toml(&'a DeValue<'a>),
    Text(&'a str),
}

impl Input<'_> {
    fn unexpected(&self, expected: &str) -> SettingError {
        let found = match self {
            Self::Text(text) => format!("{text:?}"),
            Self::Toml(DeValue::Integer(n)) => format!("the integer {}", n.as_str()),
            Self::Toml(DeValue::Float(n)) => format!("the float {}", n.as_str()),
            Self::Toml(DeValue::Boolean(b)) => b.to_string(),
            Self::Toml(DeValue::String(s)) => format!("the string {s:?}"),
            Self::Toml(DeValue::Array(_)) => "an array".to_owned(),
            Self::Toml(DeValue::Table(_)) => "a table".to_owned(),
            Self::Toml(DeValue::Datetime(_)) => "a date".to_owned(),
        };
        Unexpected { expected: expected.to_owned(), found }.into()
    }
}

/// A type that configuration keys can have.
pub trait Setting: Sized {
    /// Whether the value is secret: never shown, and refused as an argument, which other users of the machine
    /// can see.
    const SECRET: bool = false;

    /// The values that can be written.
    fn values() -> Values;

    /// # Errors
    /// The input is not a value of this type.
    fn read(input: &Input<'_>) -> Result<Self, SettingError>;

    /// The value as TOML.
    fn show(&self) -> String;
}

/// A peer's address as written by a person: an IP address or a host name, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// Without the brackets of an IPv6 address.
    pub host: String,
    pub port: u16,
}

impl FromStr for HostPort {
    type Err = Unexpected;

    fn from_str(text: &str) -> Result<Self, Unexpected> {
        let wrong = || Unexpected::text("HOST:PORT such as 10.0.0.5:17883", text);
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Self { host: address.ip().to_string(), port: address.port() });
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let is_name = !host.is_empty()
            && host.len() <= 253
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_'));
        if !is_name {
            return Err(wrong());
        }
        Ok(Self { host: host.to_owned(), port: port.parse().map_err(|_| wrong())? })
    }
}

impl Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The text as a TOML string.
pub fn quote(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// The text of a value, without the blanks around it.
pub fn text_of<'a>(input: &'a Input<'_>, expected: &str) -> Result<&'a str, SettingError> {
    match input {
        Input::Text(text) => Ok(unquoted(text)),
        Input::Toml(value) => value.as_str().map(str::trim).ok_or_else(|| input.unexpected(expected)),
    }
}

/// Strips the quotes around a value: some tools that set variables keep them (`docker --env-file`).
pub fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let inner = |quote| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    inner('"').or_else(|| inner('\'')).unwrap_or(text)
}

/// Reads a path. One that looks like a mistake is refused, not corrected: data may already be stored there.
pub fn path(text: &str) -> Result<PathBuf, SettingError> {
    let first = text.split('/').next().unwrap_or_default();
    if text.is_empty() {
        Err(SettingError::EmptyPath)
    } else if text.contains('\n') || text.contains("-----BEGIN") {
        Err(SettingError::ContentAsPath)
    } else if text != text.trim() || text != unquoted(text) {
        Err(SettingError::PaddedPath(text.into()))
    } else if first == "~" || first.starts_with('~') && text.contains('/') {
        Err(SettingError::UnexpandedTilde { tilde: first.into(), path: text.into() })
    } else {
        Ok(text.into())
    }
}

impl Setting for String {
    fn values() -> Values {
        Values::Text("text")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        text_of(input, "a string").map(str::to_owned)
    }

    fn show(&self) -> String {
        quote(self)
    }
}

impl Setting for PathBuf {
    fn values() -> Values {
        Values::Text("path")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        match input {
            Input::Text(text) => path(text),
            Input::Toml(value) => path(value.as_str().ok_or_else(|| input.unexpected("a path in quotes"))?),
        }
    }

    fn show(&self) -> String {
        quote(&self.to_string_lossy())
    }
}

impl Setting for bool {
    fn values() -> Values {
        Values::Bool
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        let value = match input {
            Input::Toml(value) => value.as_bool(),
            Input::Text(text) => unquoted(text).parse().ok(),
        };
        value.ok_or_else(|| input.unexpected("true or false"))
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

macro_rules! integer_setting {
    ($($ty:ty),+) => { $(
        impl Setting for $ty {
            fn values() -> Values {
                Values::Integer(0, <$ty>::MAX.into())
            }

            fn read(input: &Input<'_>) -> Result<Self, SettingError> {
                let value = match input {
                    Input::Text(text) => unquoted(text).replace('_', "").parse(),
                    Input::Toml(DeValue::Integer(n)) => <$ty>::from_str_radix(n.as_str(), n.radix()),
                    Input::Toml(_) => return Err(input.unexpected("an integer")),
                };
                value.map_err(|_| input.unexpected(&format!("an integer from 0 to {}", <$ty>::MAX)))
            }

            fn show(&self) -> String {
                self.to_string()
            }
        }
    )+ };
}
integer_setting!(u16, u32, u64);

impl Setting for SocketAddr {
    fn values() -> Values {
        Values::Text("IP:PORT")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        let expected = "an IP address and port in quotes such as \"127.0.0.1:1883\"";
        let text = text_of(input, expected)?;
        text.parse().map_err(|_| Unexpected::text(expected, text).into())
    }

    fn show(&self) -> String {
        quote(&self.to_string())
    }
}

/// An empty string means "not set", so that a later source can unset a file's value.
impl<T: Setting> Setting for Option<T> {
    const SECRET: bool = T::SECRET;

    fn values() -> Values {
        T::values()
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        match input {
            Input::Text(text) if unquoted(text).is_empty() => Ok(None),
            Input::Toml(DeValue::String(s)) if s.is_empty() => Ok(None),
            input => T::read(input).map(Some),
        }
    }

    fn show(&self) -> String {
        self.as_ref().map_or_else(|| "\"\"".to_owned(), Setting::show)
    }
}

/// An array in a file; in text an array, or items separated by commas.
impl<T: Setting> Setting for Vec<T> {
    fn values() -> Values {
        Values::List(Box::new(T::values()))
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        match input {
            Input::Toml(DeValue::Array(items)) => {
                items.iter().map(|item| T::read(&Input::Toml(item.get_ref()))).collect()
            }
            Input::Toml(_) => Err(input.unexpected("an array")),
            Input::Text(text) => {
                let text = unquoted(text);
                let inner = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
                if inner.is_some()
                    && let Ok(array) = DeValue::parse(text)
                {
                    return Self::read(&Input::Toml(array.get_ref()));
                }
                let items = inner.unwrap_or(text).split(',').map(str::trim).filter(|item| !item.is_empty());
                items.map(|item| T::read(&Input::Text(item))).collect()
            }
        }
    }

    fn show(&self) -> String {
        format!("[{}]", self.iter().map(Setting::show).collect::<Vec<_>>().join(", "))
    }
}

/// Implements `Setting` for an enum whose values are written as words.
#[macro_export]
macro_rules! word_setting {
    ($name:ident { $($variant:ident = $word:literal),+ $(,)? }) => {
        impl $crate::settings::Setting for $name {
            fn values() -> $crate::settings::Values {
                $crate::settings::Values::Word(vec![$($word),+])
            }

            fn read(input: &$crate::settings::Input<'_>) -> Result<Self, $crate::settings::SettingError> {
                match $crate::settings::text_of(input, "a word") {
                    $(Ok($word) => Ok(Self::$variant),)+
                    _ => Err($crate::settings::SettingError::UnknownWord(&[$($word),+])),
                }
            }

            fn show(&self) -> String {
                $crate::settings::quote(match self { $(Self::$variant => $word),+ })
            }
        }
    };
}
/// Implements `Setting` for types by their `FromStr` and `Display`.
#[macro_export]
macro_rules! written_setting {
    ($($ty:ty = $what:literal),+ $(,)?) => { $(
        impl $crate::settings::Setting for $ty {
            fn values() -> $crate::settings::Values {
                $crate::settings::Values::Text($what)
            }

            fn read(input: &$crate::settings::Input<'_>) -> Result<Self, $crate::settings::SettingError> {
                let text = $crate::settings::text_of(input, concat!($what, " in quotes"))?;
                text.parse().map_err($crate::settings::SettingError::invalid)
            }

            fn show(&self) -> String {
                $crate::settings::quote(&self.to_string())
            }
        }
    )+ };
}

written_setting!(HostPort = "HOST:PORT");
