//! Command handlers. Each borrows the parts of the state that its commands change.

pub(crate) mod backlog;
pub(crate) mod ownership;
pub(crate) mod publish;
pub(crate) mod shared;
pub(crate) mod streams;
pub(crate) mod subscribe;
pub(crate) mod work_queues;
