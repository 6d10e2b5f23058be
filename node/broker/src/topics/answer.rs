//! What a `$worker` publishes about a job: `$worker/NAME/JOB-ID/ATTEMPT[/TOPIC]/VERB`.
//!
//! The verb comes last, so a worker appends it to the job's topic and parses nothing.

use std::sync::Arc;
use std::time::Duration;

use mqtt::ReasonCode;
use state::limits::{JOB_DELAY_MAX_MS, JOB_REASON_BYTES_MAX};
use state::{FailureReason, WORKER_PREFIX, check_name, duration_ms, split_sink};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Done,
    /// `None`: by the queue's ack timeout.
    Extend(Option<Duration>),
    Release {
        delay_ms: u32,
    },
    /// `retry`, `fail`, or a negative PUBACK.
    Fail(FailureReason),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub queue: Arc<str>,
    pub job_id: u64,
    pub attempt: u32,
    pub verb: Verb,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidAnswer {
    #[error("expected the job's topic, followed by /done, /extend, /release, /retry or /fail")]
    Topic,
    #[error("expected an empty payload, or a duration of at most 1d, such as 90s")]
    Duration,
}

impl InvalidAnswer {
    pub(crate) fn code(self) -> ReasonCode {
        match self {
            Self::Topic => ReasonCode::TopicNameInvalid,
            Self::Duration => ReasonCode::PayloadFormatInvalid,
        }
    }
}

impl Answer {
    pub(crate) fn parse(topic: &str, payload: &[u8]) -> Result<Self, InvalidAnswer> {
        let levels = || {
            let (queue, rest) = split_sink(topic.strip_prefix(WORKER_PREFIX)?);
            let mut levels = rest.filter(|_| check_name(queue).is_ok())?.split('/');
            Some((queue, levels.next()?.parse().ok()?, levels.next()?.parse().ok()?, levels.next_back()?))
        };
        let (queue, job_id, attempt, verb) = levels().ok_or(InvalidAnswer::Topic)?;
        let verb = match verb {
            "done" => Verb::Done,
            "extend" => Verb::Extend(duration(payload)?.map(|ms| Duration::from_millis(ms.into()))),
            "release" => Verb::Release { delay_ms: duration(payload)?.unwrap_or(0) },
            "retry" | "fail" => {
                Verb::Fail(FailureReason::Worker { text: reason(payload), is_final: verb == "fail" })
            }
            _ => return Err(InvalidAnswer::Topic),
        };
        Ok(Self { queue: queue.into(), job_id, attempt, verb })
    }
}

fn duration(payload: &[u8]) -> Result<Option<u32>, InvalidAnswer> {
    let text = str::from_utf8(payload).map_err(|_| InvalidAnswer::Duration)?.trim();
    let ms = || duration_ms(text).filter(|ms| *ms <= JOB_DELAY_MAX_MS)?.try_into().ok();
    if text.is_empty() { Ok(None) } else { ms().map(Some).ok_or(InvalidAnswer::Duration) }
}

/// A reason that is too long or not UTF-8 must not keep its job from failing.
fn reason(payload: &[u8]) -> Arc<str> {
    let text = String::from_utf8_lossy(&payload[..payload.len().min(2 * JOB_REASON_BYTES_MAX)]);
    text[..text.floor_char_boundary(JOB_REASON_BYTES_MAX)].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verb(topic: &str, payload: &[u8]) -> Result<Verb, InvalidAnswer> {
        Answer::parse(&format!("$worker/q/7/2/{topic}"), payload).map(|answer| answer.verb)
    }

    #[test]
    fn the_last_level_is_the_verb() {
        let answer = Answer { queue: "q".into(), job_id: 7, attempt: 2, verb: Verb::Done };
        assert_eq!(Answer::parse("$worker/q/7/2/done", b"ignored"), Ok(answer));
        assert_eq!(verb("jobs/done//extend", b""), Ok(Verb::Extend(None)));
        assert_eq!(verb("extend", b"90s\n"), Ok(Verb::Extend(Some(Duration::from_secs(90)))));
        assert_eq!(verb("release", b"1d"), Ok(Verb::Release { delay_ms: 86_400_000 }));
        for wrong in [
            "$worker/q/7/done",
            "$worker/q/7/2",
            "$worker/q/x/2/done",
            "$worker//7/2/done",
            "$worker/q/7/2/ack",
        ] {
            assert_eq!(Answer::parse(wrong, b""), Err(InvalidAnswer::Topic), "{wrong}");
        }
        for wrong in [&b"90"[..], b"2d", b"-1s", b"\xff"] {
            assert_eq!(verb("release", wrong), Err(InvalidAnswer::Duration), "{wrong:?}");
        }
    }

    #[test]
    fn any_reason_is_accepted_and_bounded() {
        let failure =
            |text: &str, is_final| Ok(Verb::Fail(FailureReason::Worker { text: text.into(), is_final }));
        assert_eq!(verb("retry", b"a\xff"), failure("a\u{fffd}", false));
        assert_eq!(verb("fail", "€".repeat(999).as_bytes()), failure(&"€".repeat(170), true));
    }
}
