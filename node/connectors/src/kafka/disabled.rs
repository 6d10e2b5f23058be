//! Refuses Kafka targets and sources in a build without the feature `kafka`.

use std::sync::Arc;

use crate::{BadTarget, Connector, Context, Options, Source};

const WHY: &str = "this build has no Kafka support: rebuild without `--no-default-features`, as in \
                   `cargo run --release -- dev`, which needs make, pkg-config and the OpenSSL headers";

pub fn connector(_: Options, _: &str, _: Option<&[&str]>) -> Result<Box<dyn Connector>, BadTarget> {
    Err(BadTarget::url(WHY))
}

pub fn source(_: Options, _: &str, _: &str, _: &Arc<Context>) -> Result<Box<dyn Source>, BadTarget> {
    Err(BadTarget::url(WHY))
}
