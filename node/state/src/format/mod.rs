//! How commands and snapshots are encoded. The rest of the crate knows only the current model; `DESIGN.md` explains how
//! to extend it.

pub(crate) mod commands;
pub(crate) mod fields;
pub(crate) mod pack;
#[cfg(test)]
mod samples;
pub(crate) mod snapshot;
mod table;
#[cfg(test)]
mod tests;
mod v1;
