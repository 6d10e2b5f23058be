//! Derives the ID of a row from that of its message.

use std::fmt::Write as _;
use std::sync::Arc;

/// How the rows of a message are numbered. It never changes for a message, because targets deduplicate by row ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbering {
    /// By the position of the array element.
    ByElement,
    /// By the count of preceding rows, which depends on the statement's condition. Only for messages that release 0.3
    /// or earlier may have delivered in part.
    Sequential,
}

impl Numbering {
    /// `ordinal` counts the preceding rows of the message, including failed ones.
    pub fn row_id(self, message_id: &str, ordinal: usize, position: &[usize]) -> Arc<str> {
        let suffix = match self {
            Self::ByElement => position,
            Self::Sequential if ordinal == 0 => &[],
            Self::Sequential => std::slice::from_ref(&ordinal),
        };
        if suffix.is_empty() {
            return message_id.into();
        }
        let mut id = message_id.to_owned();
        for index in suffix {
            // Writing to a string cannot fail.
            let _ = write!(id, ".{index}");
        }
        id.into()
    }
}
