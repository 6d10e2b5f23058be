//! An entry in the inventory of what the state holds.

/// How many items of one kind the state holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    pub count: usize,
    /// In the singular; an `s` makes the plural.
    pub kind: &'static str,
}

impl Holding {
    pub const fn new(count: usize, kind: &'static str) -> Self {
        Self { count, kind }
    }
}

impl std::fmt::Display for Holding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}{}", self.count, self.kind, if self.count == 1 { "" } else { "s" })
    }
}
