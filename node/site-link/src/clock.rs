//! A site's estimate of the center's clock, by which messages expire on the link. Wall clocks play no part.

/// Two monotonic clocks are assumed to drift apart by at most one part in this many.
const DRIFT_DIVISOR: u64 = 10_000;

/// Bounds on the offset of the remote clock from a local one, from round trips (Cristian's algorithm).
#[derive(Clone, Copy, Debug)]
pub struct RemoteClock {
    lower_ms: i128,
    upper_ms: i128,
    /// The local time at which the bounds were valid.
    sampled_ms: u64,
}

impl RemoteClock {
    /// The remote clock showed `remote_ms` between these two local times.
    pub fn sample(sent_ms: u64, remote_ms: u64, received_ms: u64) -> Self {
        Self {
            lower_ms: i128::from(remote_ms) - i128::from(received_ms),
            upper_ms: i128::from(remote_ms) - i128::from(sent_ms),
            sampled_ms: received_ms,
        }
    }

    /// Intersects the bounds with those of a later sample, so that a stalled round trip does no harm.
    pub fn refine(&mut self, sample: Self) {
        let drift_ms = self.drift_ms(sample.sampled_ms);
        let lower_ms = sample.lower_ms.max(self.lower_ms - drift_ms);
        let upper_ms = sample.upper_ms.min(self.upper_ms + drift_ms);
        let has_stepped = lower_ms > upper_ms;
        *self = if has_stepped { sample } else { Self { lower_ms, upper_ms, ..sample } };
    }

    /// The largest error of a conversion at this local time.
    pub fn error_ms(&self, now_ms: u64) -> u64 {
        saturate((self.upper_ms - self.lower_ms) / 2 + self.drift_ms(now_ms))
    }

    pub fn to_remote(&self, local_ms: u64) -> u64 {
        saturate(i128::from(local_ms) + self.lower_ms.midpoint(self.upper_ms))
    }

    fn drift_ms(&self, now_ms: u64) -> i128 {
        (now_ms.saturating_sub(self.sampled_ms) / DRIFT_DIVISOR).into()
    }
}

fn saturate(ms: i128) -> u64 {
    u64::try_from(ms.max(0)).unwrap_or(u64::MAX)
}
