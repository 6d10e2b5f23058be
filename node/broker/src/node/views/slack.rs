//! Estimates the memory that views take only for a while, and the free blocks that they leave in the allocator's pages.
//!
//! The old versions that a view held are scattered among live blocks, so freeing them returns few pages to the system.
//! The allocator reuses these blocks, but cannot report them. If they counted as used, a node that a backup has taken
//! over its limit would refuse clients until its next restart. While a view is open, its old versions do not count
//! either: the node gives up a backup before it runs out of memory, so that must not cost a client its connection.

/// Views are blamed only if they have raised the resident memory by this much, in percent of the limit.
const GROWTH_PERCENT_MIN: u64 = 3;
/// Below this percentage of the limit, the node refuses nothing because of its slack.
const RECOVERED_PERCENT: u64 = 95;
/// A block is reused only for its own size class, so the estimate fades to nothing at this percentage of the limit. The
/// node then refuses new clients at about 115 %, and all clients at 118 %. By default, its container has 125 %.
const FADED_PERCENT: u64 = 122;
/// The discount for open views fades to nothing at this percentage of the limit, where they count as bloated. The node
/// refuses new clients from 108 %.
const BLOATED_PERCENT: u64 = 110;

/// The memory of the process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub resident: u64,
    pub unaccounted: u64,
}

#[derive(Debug, Default)]
pub(super) struct Slack {
    /// The last sample without an open view.
    baseline: Option<Sample>,
    /// The highest resident memory with an open view since then.
    peak: u64,
    /// What views have added to the resident memory for good. 0: the node has no slack.
    growth: u64,
    /// The unaccounted memory before that. Only the excess is slack, so the estimate falls as the state reuses it.
    unaccounted_floor: u64,
}

impl Slack {
    /// Returns how many of the sample's unaccounted bytes are free for reuse, or will be once the views are freed.
    pub(super) fn update(&mut self, sample: Sample, open_views: usize, limit: u64) -> u64 {
        let percent = |percent: u64| (limit / 100).saturating_mul(percent);
        if open_views > 0 {
            self.peak = self.peak.max(sample.resident);
        } else {
            let peak = std::mem::take(&mut self.peak);
            let baseline = self.baseline.replace(sample).unwrap_or(sample);
            let growth = sample.resident.saturating_sub(baseline.resident);
            if peak >= limit && growth > percent(GROWTH_PERCENT_MIN) {
                if self.growth == 0 {
                    self.unaccounted_floor = baseline.unaccounted;
                }
                self.growth += growth;
            }
        }
        if limit == 0 || sample.resident < percent(RECOVERED_PERCENT) {
            self.growth = 0;
        }
        let unused = sample.unaccounted.saturating_sub(self.unaccounted_floor);
        let faded = percent(FADED_PERCENT).saturating_sub(sample.resident).saturating_mul(2);
        let left_behind = self.growth.min(unused).min(faded);
        // Without an open view, the baseline is this sample.
        let copies = sample.unaccounted.saturating_sub(self.baseline.unwrap_or(sample).unaccounted);
        // No further, or the state and the buffers would grow into memory that is still in use.
        let excess = sample.resident.saturating_sub(left_behind + percent(RECOVERED_PERCENT));
        let faded = percent(BLOATED_PERCENT).saturating_sub(sample.resident).saturating_mul(4);
        left_behind + copies.min(excess).min(faded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 100;

    /// Each step has the resident and the unaccounted memory, and the number of open views.
    fn estimate(steps: &[(u64, u64, usize)]) -> u64 {
        let mut slack = Slack::default();
        let mut bytes = 0;
        for &(resident, unaccounted, open_views) in steps {
            bytes = slack.update(Sample { resident, unaccounted }, open_views, LIMIT);
        }
        bytes
    }

    #[test]
    fn only_what_a_freed_view_has_added_beyond_the_limit_is_slack() {
        assert_eq!(estimate(&[(85, 10, 0), (110, 35, 1), (105, 30, 0)]), 20);
        assert_eq!(estimate(&[(85, 10, 0), (105, 30, 0)]), 0, "there was no view");
        assert_eq!(estimate(&[(85, 10, 0), (99, 24, 1), (99, 24, 0)]), 0, "the node stayed within its limit");
        assert_eq!(estimate(&[(85, 10, 0), (105, 10, 1), (105, 10, 0)]), 0, "the growth is in use");
        assert_eq!(estimate(&[(104, 29, 0), (105, 30, 1), (105, 30, 0)]), 0, "the node was full before");
    }

    #[test]
    fn an_open_view_is_discounted_until_it_is_bloated() {
        for (resident, slack) in [(90, 0), (95, 0), (102, 7), (107, 12), (108, 8), (110, 0), (120, 0)] {
            assert_eq!(estimate(&[(85, 10, 0), (resident, resident - 75, 1)]), slack, "at {resident} %");
        }
        assert_eq!(estimate(&[(85, 10, 0), (102, 10, 1)]), 0, "the growth is accounted");
        assert_eq!(estimate(&[(102, 27, 0), (104, 29, 1)]), 2, "the node was full before");
    }

    #[test]
    fn slack_shrinks_as_it_is_reused_or_returned_and_fades_near_the_container_limit() {
        for (resident, unaccounted, slack) in
            [(105, 15, 5), (108, 33, 20), (118, 43, 8), (122, 47, 0), (94, 19, 0)]
        {
            assert_eq!(
                estimate(&[(85, 10, 0), (110, 35, 1), (105, 30, 0), (resident, unaccounted, 0)]),
                slack
            );
        }
    }
}
