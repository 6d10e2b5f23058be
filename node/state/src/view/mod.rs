//! Read-only views that span several parts of the state.

pub(crate) mod charges;
pub(crate) mod fan_out;
pub(crate) mod retained;
pub(crate) mod routing;
pub(crate) mod sweep;
pub(crate) mod usage;
