//! Declaration of configuration sections: a table of keys gives their types, defaults, bounds and
//! explanations, and each type says how its values are written. The module that uses a setting declares it;
//! the node's configuration assembles the sections.

mod auto;
mod error;
mod section;
mod value;
mod values;

pub use auto::AutoOr;
pub use error::{SettingError, Unexpected};
pub use section::{Applies, Key, Section};
pub use value::{HostPort, Input, Setting, path, quote, text_of, unquoted};
pub use values::{Rule, Values, at_most, auto_or, one_of, range, rule, zero_or};

pub use crate::{section, word_setting, written_setting};
