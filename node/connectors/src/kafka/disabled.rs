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

#[cfg(all(test, feature = "kafka"))]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{Target, kafka, sources};

    /// CI builds with Kafka, so nothing else compiles this module there.
    #[test]
    fn it_replaces_the_kafka_module_and_says_how_to_get_it() {
        // The elements of an array must have the same signature.
        let ([connector, _], _) = ([connector, kafka::connector], [source, sources::kafka::source]);
        let target = Target { url: "kafka://broker/topic".to_owned(), options: BTreeMap::new() };
        let error = connector(Options::of(&target).expect("valid"), "flow", None).err().expect("refused");
        assert!(error.what.contains("cargo run --release"), "{}", error.what);
    }
}
