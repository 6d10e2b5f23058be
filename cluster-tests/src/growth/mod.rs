//! Measures a node whose state grows: how long a restart or a backup takes, and whether memory is freed when sessions
//! end.

mod backup;
mod churn;
mod restart;
mod trend;

pub use churn::{Churn, Sample, churn};
pub use restart::{Grown, size_of};
pub use trend::slope;
