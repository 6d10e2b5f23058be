//! The cluster tests that link the product, and so are rebuilt after every edit of it. All others belong in
//! `cluster-tests/tests/cluster/`.

mod expected;
mod floor;
mod peer_callers;
mod peers;
