//! The index of a row. Columns can fill in a name, but cannot change what kind of name it is.

use sql::Row;

use crate::keys::Keys;
use crate::pattern::{Encoding, Pattern};

const NAME_MAX_BYTES: usize = 255;
/// Invalid in a name, or syntax: wildcards, lists, date math, and `cluster:index`.
const SPECIAL: &str = " \"*\\<|,>/?#:";
/// A leading dot selects system and hidden indexes; the others are reserved.
const RESERVED_FIRST: [char; 4] = ['.', '_', '-', '+'];

pub struct IndexName {
    pattern: Pattern,
    /// The special characters that the flow's author wrote, for date math.
    specials: usize,
}

impl IndexName {
    /// # Errors
    /// The template cannot be read, has a secret, or is a constant that is not a valid name.
    pub fn parse(text: &str, columns: Option<&[&str]>) -> Result<Self, String> {
        let mut name = Self { pattern: Pattern::parse(text, Encoding::Plain, columns)?, specials: 0 };
        if name.pattern.secrets().next().is_some() {
            return Err("an index name cannot contain secrets".to_owned());
        }
        if name.pattern.has_columns() {
            name.specials = name.count_specials(&name.pattern.sample());
        } else {
            name.of(&Row::default())?;
        }
        Ok(name)
    }

    /// # Errors
    /// The row's columns do not give a valid name.
    pub fn of(&self, row: &Row) -> Result<String, String> {
        let name = self.pattern.try_render(row, &Keys::default(), NAME_MAX_BYTES);
        let name = name.map_err(|error| format!("index name: {error}"))?.to_lowercase();
        // With `.plant-${site}` the author has chosen the hidden indexes. With `.${name}` the message would.
        let has_prefix =
            self.pattern.has_columns() && !self.pattern.prefix().trim_start_matches(['<', '.']).is_empty();
        let bare = name.trim_start_matches('<');
        if bare.is_empty()
            || name.len() > NAME_MAX_BYTES
            || (bare.starts_with(RESERVED_FIRST) && !has_prefix)
            || self.count_specials(&name) > self.specials
        {
            let rule = "use lower case letters, digits, '-', '_' and '.', and begin with a letter or a digit";
            return Err(format!("{name:?} is not a valid index name: {rule}"));
        }
        Ok(name)
    }

    fn count_specials(&self, name: &str) -> usize {
        let is_date_math = self.pattern.prefix().starts_with('<');
        let is_special =
            |char: char| char.is_control() || SPECIAL.contains(char) || (is_date_math && "{}".contains(char));
        name.matches(is_special).count()
    }
}
