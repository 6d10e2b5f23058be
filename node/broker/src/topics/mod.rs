//! What the special topics and filters stand for. The ACL needs this as well as the features themselves.

pub mod answer;

use mqtt::topic;

/// The topic that rules decide about: that on which a delayed message will be published.
pub(crate) fn final_topic(name: &str) -> &str {
    match topic::delayed(name) {
        Some(Ok(delay)) => delay.topic,
        _ => name,
    }
}

/// The shared subscription that `$queue/FILTER` stands for, as in EMQX 5.
pub(crate) fn shared_form(filter: &str) -> String {
    format!("$share/{filter}")
}
