//! Read-only views that span several parts of the state.

pub(crate) mod routing;
