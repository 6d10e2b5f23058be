//! Topics that delay their messages: `$delayed/SECONDS/TOPIC`.

const PREFIX: &str = "$delayed";

/// What a valid topic of this kind says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay<'a> {
    pub seconds: u32,
    /// Where the message is published then.
    pub topic: &'a str,
}

/// Why a topic below `$delayed` says nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DelayError {
    #[error("a delayed topic must have the form $delayed/SECONDS/TOPIC")]
    Incomplete,
    #[error("the delay in $delayed/SECONDS/TOPIC must be a number from 0 to 4294967295")]
    Seconds,
    #[error("wildcard in the topic of a delayed message")]
    Wildcard,
    #[error("a delayed message cannot target $SYS, $presence or $delayed")]
    Reserved,
}

/// Whether the topic is `$delayed` or below it.
#[inline]
pub fn is_delayed(topic: &str) -> bool {
    super::is_within(topic, PREFIX)
}

/// What the topic says about a delay; `None`: it is not below `$delayed`.
///
/// # Errors
/// See [`DelayError`].
#[inline]
pub fn delayed(topic: &str) -> Option<Result<Delay<'_>, DelayError>> {
    is_delayed(topic).then(|| read(topic))
}

fn read(topic: &str) -> Result<Delay<'_>, DelayError> {
    let rest = topic.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix('/'));
    let (seconds, inner) = rest.and_then(|rest| rest.split_once('/')).ok_or(DelayError::Incomplete)?;
    // `parse` would take a sign.
    let is_number = seconds.bytes().all(|byte| byte.is_ascii_digit());
    let seconds = seconds.parse().ok().filter(|_| is_number).ok_or(DelayError::Seconds)?;
    if inner.is_empty() {
        return Err(DelayError::Incomplete);
    }
    if super::has_wildcard(inner) {
        return Err(DelayError::Wildcard);
    }
    if super::is_reserved(inner) || is_delayed(inner) {
        return Err(DelayError::Reserved);
    }
    Ok(Delay { seconds, topic: inner })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_read_or_refused_with_the_reason() {
        for (topic, expected) in [
            ("a/b", None),
            ("$delayedly/5/a", None),
            ("a/$delayed/5/a", None),
            ("$delayed/0/a", Some(Ok((0, "a")))),
            ("$delayed/60/a/b", Some(Ok((60, "a/b")))),
            ("$delayed/60//a", Some(Ok((60, "/a")))),
            ("$delayed/007/a", Some(Ok((7, "a")))),
            ("$delayed/4294967295/$x", Some(Ok((u32::MAX, "$x")))),
            ("$delayed/5/$SYSTEM", Some(Ok((5, "$SYSTEM")))),
            ("$delayed", Some(Err(DelayError::Incomplete))),
            ("$delayed/", Some(Err(DelayError::Incomplete))),
            ("$delayed/5", Some(Err(DelayError::Incomplete))),
            ("$delayed/5/", Some(Err(DelayError::Incomplete))),
            ("$delayed//a", Some(Err(DelayError::Seconds))),
            ("$delayed/4294967296/a", Some(Err(DelayError::Seconds))),
            ("$delayed/-1/a", Some(Err(DelayError::Seconds))),
            ("$delayed/+1/a", Some(Err(DelayError::Seconds))),
            ("$delayed/1.5/a", Some(Err(DelayError::Seconds))),
            ("$delayed/5s/a", Some(Err(DelayError::Seconds))),
            ("$delayed/5/a/+", Some(Err(DelayError::Wildcard))),
            ("$delayed/5/$SYS", Some(Err(DelayError::Reserved))),
            ("$delayed/5/$SYS/x", Some(Err(DelayError::Reserved))),
            ("$delayed/5/$presence/clients/c", Some(Err(DelayError::Reserved))),
            ("$delayed/5/$delayed/5/a", Some(Err(DelayError::Reserved))),
        ] {
            let read = delayed(topic).map(|read| read.map(|delay| (delay.seconds, delay.topic)));
            assert_eq!(read, expected, "{topic}");
        }
    }
}
