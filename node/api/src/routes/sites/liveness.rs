//! Decides whether a site has gone silent. All times are on the replicated clock.

/// Three missed heartbeats.
const HEARTBEAT_TIMEOUT_MS: u64 = 180_000;
const DISCONNECTED_TIMEOUT_MS: u64 = 60_000;
/// An idle site that receives nothing reconnects only for its next report, which is due within this time of the last.
const NEXT_REPORT_TIMEOUT_MS: u64 = 70_000;
/// A longer gap between two surveys means that this node, and possibly the cluster, was unavailable.
const SURVEY_GAP_MAX_MS: u64 = 20_000;

/// The period for which this node has observed the sites without interruption.
#[derive(Clone, Copy)]
pub struct Uptime {
    since_ms: u64,
    pub now_ms: u64,
}

impl Uptime {
    pub fn advance(previous: Option<Self>, now_ms: u64) -> Self {
        let unbroken = previous.filter(|previous| now_ms.abs_diff(previous.now_ms) <= SURVEY_GAP_MAX_MS);
        Self { since_ms: unbroken.map_or(now_ms, |previous| previous.since_ms), now_ms }
    }

    pub fn age_ms(self, at_ms: u64) -> u64 {
        self.now_ms.saturating_sub(at_ms)
    }
}

/// What one survey finds out about a site.
#[derive(Clone, Copy, Default)]
pub struct Observation {
    pub is_connected: bool,
    pub has_session: bool,
    pub heartbeat_ms: Option<u64>,
}

#[derive(Clone, Copy, Default)]
pub struct Liveness {
    heartbeat_ms: Option<u64>,
    /// When the site was last known to be connected.
    pub contact_ms: Option<u64>,
    pub is_silent: bool,
}

impl Liveness {
    pub fn update(&mut self, observation: Observation, uptime: Uptime) {
        let Observation { is_connected, has_session, heartbeat_ms } = observation;
        self.contact_ms = if is_connected { Some(uptime.now_ms) } else { self.contact_ms.max(heartbeat_ms) };
        // A site cannot be blamed for the time in which the center was down.
        let unheard_ms = uptime.age_ms(heartbeat_ms.unwrap_or(0).max(uptime.since_ms));
        let has_left = self
            .contact_ms
            .is_some_and(|at_ms| at_ms >= uptime.since_ms && uptime.age_ms(at_ms) >= DISCONNECTED_TIMEOUT_MS);
        let is_overdue = has_left && (has_session || unheard_ms >= NEXT_REPORT_TIMEOUT_MS);
        let stays_silent = self.is_silent && !is_connected && heartbeat_ms == self.heartbeat_ms;
        self.is_silent = unheard_ms >= HEARTBEAT_TIMEOUT_MS || is_overdue || stays_silent;
        self.heartbeat_ms = heartbeat_ms;
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const CONNECTED: Observation =
        Observation { is_connected: true, has_session: true, heartbeat_ms: Some(0) };
    const DISCONNECTED: Observation = Observation { is_connected: false, ..CONNECTED };

    #[derive(Default)]
    struct Center {
        uptime: Option<Uptime>,
        site: Liveness,
    }

    impl Center {
        /// Surveys once a second, until the site is silent.
        fn silent_at(&mut self, mut seconds: Range<u64>, observation: Observation) -> Option<u64> {
            seconds.find(|second| {
                let uptime = Uptime::advance(self.uptime, second * 1_000);
                self.uptime = Some(uptime);
                self.site.update(observation, uptime);
                self.site.is_silent
            })
        }
    }

    #[test]
    fn a_connected_site_is_silent_from_three_minutes_after_a_heartbeat_until_the_next() {
        let mut center = Center::default();
        assert_eq!(center.silent_at(0..999, CONNECTED), Some(180));
        assert_eq!(
            center.silent_at(181..999, Observation { heartbeat_ms: Some(181_000), ..CONNECTED }),
            Some(361)
        );
    }

    #[test]
    fn a_disconnected_site_is_silent_after_a_minute_unless_it_need_not_reconnect_yet() {
        for (has_session, expected) in [(true, 62), (false, 70)] {
            let mut center = Center::default();
            assert_eq!(center.silent_at(0..3, CONNECTED), None);
            assert_eq!(center.silent_at(3..999, Observation { has_session, ..DISCONNECTED }), Some(expected));
        }
    }

    #[test]
    fn an_outage_of_the_center_neither_raises_nor_clears_the_alarm() {
        let mut center = Center::default();
        assert_eq!(center.silent_at(0..10, CONNECTED), None);
        assert_eq!(center.silent_at(1_000..2_000, DISCONNECTED), Some(1_180));
        assert_eq!(center.silent_at(3_000..4_000, DISCONNECTED), Some(3_000));
    }

    #[test]
    fn sites_have_three_minutes_to_return_after_a_restart() {
        for heartbeat_ms in [None, Some(0)] {
            let observation = Observation { heartbeat_ms, ..DISCONNECTED };
            assert_eq!(Center::default().silent_at(1_000..2_000, observation), Some(1_180));
        }
    }
}
