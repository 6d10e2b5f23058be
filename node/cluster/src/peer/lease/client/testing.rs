//! A lease that a test controls, without a leader, tasks or a clock.

use super::*;

impl Lease {
    /// A lease that is not valid until [`Self::grant`].
    pub fn in_hand() -> Arc<Self> {
        let lease = Self::new(PauseWitnesses::default());
        lease.reads.bypass();
        lease
    }

    /// Makes the lease valid from now on.
    pub fn grant(&self) {
        self.deadline.never_ends();
        self.tell_ready();
    }

    /// Lets the lease expire.
    pub fn lapse(&self) {
        self.deadline.end();
    }

    /// Reports, as the leader would, that every live node has applied the log up to `index`.
    pub fn learn(&self, index: LogIndex) {
        self.advance(index);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;
    use crate::peer::PeerChannel;
    use crate::peer::lease::Live;

    /// Nobody leads, and nobody can be reached.
    struct Nobody;

    impl LeaseHost for Nobody {
        fn me(&self) -> (NodeId, Epoch) {
            (0, 0)
        }

        fn leader(&self) -> Option<NodeId> {
            None
        }

        fn leading(&self) -> Option<u64> {
            None
        }

        fn heard_leaders(&self, _: u64) -> Option<u64> {
            None
        }

        fn term_applied(&self) -> bool {
            false
        }

        fn committed(&self) -> LogIndex {
            0
        }

        fn live(&self) -> Vec<Live> {
            Vec::new()
        }

        fn quorum_round(&self) -> BoxFuture<'static, bool> {
            std::future::ready(false).boxed()
        }

        fn propose_down(&self, _: NodeId, _: Epoch, _: u64) {}
    }

    impl Dial for Nobody {
        fn bulk(&self, _: NodeId) -> Option<PeerChannel> {
            None
        }

        fn consensus(&self, _: NodeId) -> Option<PeerChannel> {
            None
        }
    }

    fn granted(lease: &Arc<Lease>, epoch: Epoch, sent_ms: u64) {
        let mut asked = Asked::default();
        asked.renewals.push_back((1, epoch, Moment::at(sent_ms)));
        let answer = LeaseAnswer::Granted as i32;
        let grant = LeaseGrant { renewal: 1, answer, ..LeaseGrant::default() };
        let (host, times) = (Arc::new(Nobody), LeaseTimes::default());
        let core = Core::new(host.clone(), times, lease.applied_watch());
        RenewalTask { lease: lease.clone(), host: host.clone(), times, dial: host, core }
            .granted(&grant, &mut asked);
    }

    /// The grant arrived after the lease had expired, or the node slept before it read it. Fails if `renewed`
    /// counts from now.
    #[test]
    fn a_lease_counts_from_when_its_renewal_was_sent() {
        let (times, now_ms) = (LeaseTimes::default(), env::boot_ms());
        let lease = Lease::in_hand();
        granted(&lease, 1, now_ms - times.fence_ms);
        assert!(!lease.is_valid());
        granted(&lease, 1, now_ms);
        assert!(lease.is_valid());
        // A late grant does not shorten the lease.
        granted(&lease, 1, now_ms - times.fence_ms);
        assert!(lease.is_valid());
    }

    /// A grant that arrives after its epoch has ended must not count for the next one. Fails if `renewed` does not
    /// check which epochs have ended.
    #[test]
    fn a_grant_for_an_ended_epoch_does_not_count() {
        let lease = Lease::in_hand();
        lease.end_epoch(1);
        granted(&lease, 1, env::boot_ms());
        assert!(!lease.is_valid());
        granted(&lease, 2, env::boot_ms());
        assert!(lease.is_valid());
    }
}
