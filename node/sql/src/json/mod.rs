//! Values from and to JSON. Whole numbers stay exact.

pub mod lenient;
mod read;
mod write;

pub use read::{Tree, container, parse, parse_strict, read_with};
pub use write::{charge, write, write_to};
