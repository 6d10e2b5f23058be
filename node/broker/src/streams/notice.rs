//! What a `$reader` is told besides the stream's messages.

use mqtt::topic::{has_wildcard, levels};
use mqtt::{Message, QoS};
use state::ReadSpan;

#[derive(Clone, Copy, Debug)]
pub(super) enum Notice {
    /// The replay has reached the live end.
    CaughtUp { next_offset: u64 },
    /// A bounded read is complete.
    End { span: ReadSpan, has_older: bool },
    /// Retention has removed `from..next_offset` before the reader got there.
    Overtaken { from: u64, next_offset: u64 },
}

impl Notice {
    pub(super) fn next_offset(self) -> u64 {
        match self {
            Self::CaughtUp { next_offset } | Self::Overtaken { next_offset, .. } => next_offset,
            Self::End { span, .. } => span.end,
        }
    }

    /// The message for a subscription to `whole`, which begins with `prefix`. Its topic matches that filter, so that
    /// client libraries route it to the subscription's callback.
    pub(super) fn message(self, prefix: &str, whole: &str, qos: QoS) -> Message {
        let next = self.next_offset();
        let (word, payload) = match self {
            Self::CaughtUp { .. } => ("caught-up", format!(r#"{{"next_offset":{next}}}"#)),
            Self::End { span: ReadSpan { first, .. }, has_older } => {
                ("end", format!(r#"{{"first_offset":{first},"next_offset":{next},"more":{has_older}}}"#))
            }
            Self::Overtaken { from, .. } => {
                ("overtaken", format!(r#"{{"from":{from},"next_offset":{next}}}"#))
            }
        };
        // `#` is filled in too, because not every library lets it match its parent level.
        let rest =
            levels(&whole[prefix.len()..]).skip(2).map(|level| if has_wildcard(level) { "_" } else { level });
        Message {
            content: mqtt::Content::new(
                &[prefix, word].into_iter().chain(rest).collect::<Vec<_>>().join("/"),
                payload.as_bytes(),
                &[],
                "",
            ),
            qos,
            retain: false,
            expires_at_ms: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topic_of_a_notice_matches_the_filter() {
        for (filter, rest) in [("#", ""), ("+/#", "/_"), ("+/a/+/7", "/a/_/7"), ("+//a/#", "//a/_")] {
            let (prefix, whole) = ("$reader/s@last:5", format!("$reader/s@last:5/{filter}"));
            let message = Notice::CaughtUp { next_offset: 9 }.message(prefix, &whole, QoS::AtMostOnce);
            assert_eq!(*message.topic(), format!("{prefix}/caught-up{rest}"));
            assert!(mqtt::topic::matches(&whole, message.topic()), "{whole}");
        }
    }
}
