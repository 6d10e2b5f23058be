//! A setting whose default is derived at run time, for keys on which 0 has a meaning of its own.

use super::{Input, Setting, SettingError, Unexpected, Values, quote, text_of};

pub(super) const WORD: &str = "auto";

/// A value, or the word `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoOr<T> {
    Auto,
    Value(T),
}

impl<T> AutoOr<T> {
    /// The configured value, or `derived` for `auto`.
    pub fn unwrap_or(self, derived: T) -> T {
        match self {
            Self::Auto => derived,
            Self::Value(value) => value,
        }
    }
}

impl<T: Setting> Setting for AutoOr<T> {
    fn values() -> Values {
        Values::AutoOr(Box::new(T::values()))
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        if text_of(input, WORD).is_ok_and(|text| text == WORD) {
            return Ok(Self::Auto);
        }
        T::read(input).map(Self::Value).map_err(|error| match error {
            SettingError::Unexpected(Unexpected { expected, found }) => {
                Unexpected { expected: format!("{} or {expected}", quote(WORD)), found }.into()
            }
            other => other,
        })
    }

    fn show(&self) -> String {
        match self {
            Self::Auto => quote(WORD),
            Self::Value(value) => value.show(),
        }
    }
}
