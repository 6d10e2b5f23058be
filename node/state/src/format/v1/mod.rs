//! Format 1, as releases up to 0.2 wrote it. **Frozen:** `node/fixtures/format-1/` pins it.
//!
//! It had no optional fields, so each addition became another command or record. Those are converted on reading.

pub(super) mod commands;
pub(super) mod snapshot;
mod subscription;
