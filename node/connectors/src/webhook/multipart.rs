//! Keeps columns from adding parts to a multipart body, where nothing can be escaped.

use crate::pattern::{Pattern, RenderError};

/// The delimiter of a multipart body, and how often the template has it.
pub struct Boundary {
    delimiter: String,
    count: usize,
}

impl Boundary {
    /// `None`: the body is not multipart, or a column provides all of its parts.
    pub fn of(content_type: &str, body: &Pattern) -> Option<Self> {
        let mut parameters = content_type.split(';').filter_map(|parameter| parameter.split_once('='));
        let (_, boundary) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))?;
        let delimiter = format!("--{}", boundary.trim().trim_matches('"'));
        let count = body.sample().matches(&delimiter).count();
        (count > 0).then_some(Self { delimiter, count })
    }

    /// # Errors
    /// The rendered body has more delimiters than the template.
    pub fn check(&self, body: &[u8]) -> Result<(), RenderError> {
        if String::from_utf8_lossy(body).matches(&self.delimiter).count() > self.count {
            return Err(RenderError::Row(format!(
                "a column contains the multipart boundary {}",
                self.delimiter
            )));
        }
        Ok(())
    }
}
