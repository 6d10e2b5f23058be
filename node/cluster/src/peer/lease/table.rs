//! The leader's record of leases. Pure: time is an argument, in milliseconds of the leader's clock.

use std::collections::{BTreeMap, VecDeque};

use state::{Epoch, LogIndex, NodeId};

use super::{LeaseTimes, Live};

/// If the leader has not updated its table for this long, it was not running, and renewals from that time may still be
/// unread.
const STALL_MS: u64 = 500;
/// Longer than a round that waits for a heartbeat, so that none is under way when a lease expires.
const SOON_MS: u64 = 400;

/// The leases of one leader's term; a new term begins with a new table.
pub struct Table {
    times: LeaseTimes,
    /// Nobody is declared down before this moment: until then, nodes may have leases of an earlier leader, and need
    /// time to ask for new ones.
    patient_until_ms: u64,
    observed_ms: u64,
    /// When a quorum last confirmed that this node leads.
    confirmed_ms: u64,
    nodes: BTreeMap<NodeId, Entry>,
    /// (time, committed index), oldest first. Covers the last `lease_ms`, and one sample before.
    history: VecDeque<(u64, LogIndex)>,
}

struct Entry {
    epoch: Epoch,
    expires_at_ms: u64,
    applied: LogIndex,
    /// This leader has granted it a lease.
    granted: bool,
    down_proposed: bool,
}

/// A node's request to be granted a lease.
#[derive(Clone, Copy, Debug)]
pub struct Renewal {
    pub node: NodeId,
    pub epoch: Epoch,
    /// The last index the node has applied.
    pub applied: LogIndex,
    pub arrived_ms: u64,
}

/// One request to a quorum to confirm that this node still leads.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    pub began_ms: u64,
    pub succeeded: bool,
}

/// Why a lease was not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No quorum answered a round that began after the request had arrived.
    NoQuorum,
    /// The leader has not applied an entry of its own term: its state may be behind.
    NotReady,
    /// The epoch is not live yet, or not any more.
    NotLive,
    /// The end of the epoch has been proposed.
    DeclaredDown,
    /// The node has not applied what was committed one lease earlier.
    Lagging,
}

impl Table {
    /// A table for a leader whose term begins now or began earlier. Every lease that was granted before counts from
    /// `heard_ms` or earlier.
    pub fn new(now_ms: u64, heard_ms: u64, times: LeaseTimes) -> Self {
        Self {
            times,
            patient_until_ms: (heard_ms.min(now_ms) + times.lease_ms).max(now_ms + times.settle_ms),
            observed_ms: now_ms,
            confirmed_ms: now_ms,
            nodes: BTreeMap::new(),
            history: VecDeque::new(),
        }
    }

    /// Updates the table from the leader's state. Call this often, at least every [`STALL_MS`].
    pub fn observe(&mut self, now_ms: u64, live: &[Live], committed: LogIndex) {
        let gap_ms = now_ms.saturating_sub(self.observed_ms);
        if gap_ms > STALL_MS {
            // Waiting too long is safe. Declaring a node down whose renewal was not read is not.
            self.patient_until_ms += gap_ms;
            for entry in self.nodes.values_mut() {
                entry.expires_at_ms += gap_ms;
            }
        }
        self.observed_ms = self.observed_ms.max(now_ms);

        self.nodes.retain(|node, entry| live.iter().any(|l| l.node == *node && l.epoch == entry.epoch));
        // `patient_until_ms` covers the epochs that are live when the table begins. A later one gets a full lease in
        // which to ask for its own.
        let is_first = self.history.is_empty();
        let ask_until_ms = if is_first { 0 } else { now_ms + self.times.lease_ms };
        let expires_at_ms = self.patient_until_ms.max(ask_until_ms);
        for live in live {
            self.nodes.entry(live.node).or_insert(Entry {
                epoch: live.epoch,
                expires_at_ms,
                applied: live.up_at.saturating_sub(1),
                granted: false,
                down_proposed: false,
            });
        }

        let newest = self.history.back().copied();
        if newest.is_none_or(|(at, index)| now_ms > at && committed >= index) {
            self.history.push_back((now_ms, committed));
        }
        let horizon_ms = now_ms.saturating_sub(self.times.lease_ms);
        while self.history.get(1).is_some_and(|(at, _)| *at <= horizon_ms) {
            self.history.pop_front();
        }
    }

    /// Call this when a quorum has confirmed that this node leads. After a gap, all nodes get time to ask again: the
    /// leader was cut off, and silent nodes may be alive.
    pub fn confirm(&mut self, now_ms: u64) {
        if now_ms.saturating_sub(self.confirmed_ms) > STALL_MS {
            self.patient_until_ms = self.patient_until_ms.max(now_ms + self.times.settle_ms);
        }
        self.confirmed_ms = now_ms;
    }

    /// Records that the node has applied the log up to `applied`. Returns true if that is new.
    pub fn report(&mut self, node: NodeId, epoch: Epoch, applied: LogIndex) -> bool {
        match self.nodes.get_mut(&node) {
            Some(entry) if entry.epoch == epoch && entry.applied < applied => {
                entry.applied = applied;
                true
            }
            _ => false,
        }
    }

    /// Grants a lease that counts from the request's arrival. `ready`: the leader has applied an entry of its own term.
    ///
    /// # Errors
    /// See [`Refusal`]; the node has no new lease.
    pub fn renew(
        &mut self,
        now_ms: u64,
        ready: bool,
        renewal: &Renewal,
        round: &Round,
    ) -> Result<(), Refusal> {
        self.report(renewal.node, renewal.epoch, renewal.applied);
        let must_have_applied = self.committed_one_lease_ago(now_ms);
        let entry = self.nodes.get_mut(&renewal.node).filter(|entry| entry.epoch == renewal.epoch);
        // A leader that was deposed or is behind may not know that the epoch has begun.
        let entry = entry.ok_or(match (ready, round.succeeded) {
            (true, true) => Refusal::NotLive,
            (true, false) => Refusal::NoQuorum,
            (false, _) => Refusal::NotReady,
        })?;
        if entry.down_proposed {
            return Err(Refusal::DeclaredDown);
        }
        let expires_at_ms = entry.expires_at_ms.max(renewal.arrived_ms + self.times.lease_ms);
        let confirmed_since_arrival = round.succeeded && round.began_ms >= renewal.arrived_ms;
        if !ready || !confirmed_since_arrival {
            // This is the leader's fault. The node gets no lease, but is not declared down either.
            entry.expires_at_ms = expires_at_ms;
            return Err(if ready { Refusal::NoQuorum } else { Refusal::NotReady });
        }
        if entry.applied < must_have_applied {
            return Err(Refusal::Lagging);
        }
        entry.expires_at_ms = expires_at_ms;
        entry.granted = true;
        Ok(())
    }

    /// Whether a node waits for its first lease, or has to be declared down soon.
    pub fn is_urgent<'a>(&self, now_ms: u64, renewals: impl IntoIterator<Item = &'a Renewal>) -> bool {
        let is_first = |r: &Renewal| self.nodes.get(&r.node).is_none_or(|e| e.epoch != r.epoch || !e.granted);
        renewals.into_iter().any(is_first)
            || self.first_expiry_ms().is_some_and(|at_ms| at_ms <= now_ms + SOON_MS)
    }

    /// When the next epoch has to be declared down, unless it renews its lease.
    pub fn first_expiry_ms(&self) -> Option<u64> {
        self.nodes.values().map(|e| e.expires_at_ms.max(self.patient_until_ms)).min()
    }

    /// The epochs whose lease has expired and whose end is due to be proposed, or proposed again.
    pub fn expired(&self, now_ms: u64) -> Vec<(NodeId, Epoch)> {
        if now_ms < self.patient_until_ms {
            return Vec::new();
        }
        let expired = |e: &Entry| e.expires_at_ms <= now_ms;
        self.nodes.iter().filter(|(_, e)| expired(e)).map(|(node, e)| (*node, e.epoch)).collect()
    }

    /// Marks the epoch, so that it is never renewed again. Returns false and does nothing if its lease was renewed
    /// meanwhile, or if it was marked less than a lease ago.
    pub fn declare_down(&mut self, now_ms: u64, node: NodeId, epoch: Epoch) -> bool {
        if now_ms < self.patient_until_ms {
            return false;
        }
        match self.nodes.get_mut(&node) {
            Some(e) if e.epoch == epoch && e.expires_at_ms <= now_ms => {
                e.down_proposed = true;
                // Schedules a retry: the proposal is discarded if the leader's own epoch ends first.
                e.expires_at_ms = now_ms + self.times.lease_ms;
                true
            }
            _ => false,
        }
    }

    /// The index up to which every epoch in `live` has applied the log. An epoch that has not reported counts as having
    /// applied only what came before it.
    pub fn min_applied(&self, live: &[Live]) -> LogIndex {
        let applied = |live: &Live| match self.nodes.get(&live.node) {
            Some(entry) if entry.epoch == live.epoch => entry.applied,
            _ => live.up_at.saturating_sub(1),
        };
        live.iter().map(applied).min().unwrap_or(0)
    }

    fn committed_one_lease_ago(&self, now_ms: u64) -> LogIndex {
        let horizon_ms = now_ms.saturating_sub(self.times.lease_ms);
        self.history.iter().take_while(|(at, _)| *at <= horizon_ms).last().map_or(0, |(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TIMES: LeaseTimes = LeaseTimes { lease_ms: 1800, fence_ms: 1400, renew_ms: 300, settle_ms: 1000 };
    const A: Live = Live { node: 1, epoch: 10, up_at: 5 };
    const B: Live = Live { node: 2, epoch: 20, up_at: 6 };

    /// The table of a leader since time 0, updated every 100 ms up to `now_ms`.
    fn leading(now_ms: u64, committed: LogIndex) -> Table {
        let mut table = Table::new(0, 0, TIMES);
        pass(&mut table, 0, now_ms, committed);
        table
    }

    fn pass(table: &mut Table, from_ms: u64, to_ms: u64, committed: LogIndex) {
        for at in (from_ms..=to_ms).step_by(100) {
            table.observe(at, &[A, B], committed);
        }
        table.observe(to_ms, &[A, B], committed);
    }

    fn ask(arrived_ms: u64, applied: LogIndex) -> Renewal {
        Renewal { node: A.node, epoch: A.epoch, applied, arrived_ms }
    }

    fn ok(began_ms: u64) -> Round {
        Round { began_ms, succeeded: true }
    }

    #[test]
    fn a_round_begun_before_the_request_arrived_proves_nothing() {
        let mut table = leading(100, 7);
        assert_eq!(table.renew(130, true, &ask(120, 7), &ok(119)), Err(Refusal::NoQuorum));
        assert_eq!(table.renew(130, true, &ask(120, 7), &ok(120)), Ok(()));
    }

    #[test]
    fn a_failed_round_renews_nothing() {
        let mut table = leading(100, 7);
        let round = Round { began_ms: 125, succeeded: false };
        assert_eq!(table.renew(130, true, &ask(120, 7), &round), Err(Refusal::NoQuorum));
    }

    #[test]
    fn a_leader_without_a_quorum_does_not_declare_down_a_node_that_still_asks() {
        let mut table = leading(2000, 7);
        let failed = Round { began_ms: 1990, succeeded: false };
        for (ready, round) in [(true, failed), (false, ok(1990))] {
            assert!(table.renew(2000, ready, &ask(1950, 7), &round).is_err());
            assert_eq!(table.expired(2000), [(B.node, B.epoch)]);
        }
        pass(&mut table, 2000, 3750, 7);
        assert!(table.expired(3750).contains(&(A.node, A.epoch)));
    }

    #[test]
    fn a_leader_that_was_cut_off_gives_all_nodes_time_to_ask() {
        let mut table = leading(2000, 7);
        table.confirm(2000);
        assert!(table.expired(2000).is_empty(), "2 s without a quorum");
        for at_ms in (2300..=2900).step_by(300) {
            pass(&mut table, at_ms - 300, at_ms, 7);
            table.confirm(at_ms);
        }
        table.renew(2950, true, &ask(2940, 7), &ok(2945)).unwrap();
        assert!(table.expired(2999).is_empty());
        assert_eq!(table.expired(3000), [(B.node, B.epoch)]);
    }

    #[test]
    fn a_lease_runs_from_the_arrival_not_from_the_grant() {
        let mut table = leading(2000, 7);
        table.renew(2900, true, &ask(2000, 7), &ok(2500)).unwrap();
        table
            .renew(2900, true, &Renewal { node: B.node, epoch: B.epoch, ..ask(2900, 7) }, &ok(2900))
            .unwrap();
        pass(&mut table, 2000, 3799, 7);
        assert!(table.expired(3799).is_empty());
        assert_eq!(table.expired(3800), [(A.node, A.epoch)]);
    }

    #[test]
    fn only_first_leases_and_ends_are_urgent() {
        let mut table = leading(2000, 7);
        table.patient_until_ms = 0;
        let renew = |table: &mut Table, node: Live, at_ms| {
            let asked = Renewal { node: node.node, epoch: node.epoch, ..ask(at_ms, 7) };
            table.renew(at_ms, true, &asked, &ok(at_ms)).expect("granted");
        };
        renew(&mut table, B, 2000);
        assert!(table.is_urgent(2000, [&ask(2000, 7)]), "its first lease");
        renew(&mut table, A, 2000);
        assert!(!table.is_urgent(2300, [&ask(2300, 7)]));
        assert!(table.is_urgent(2300, [&Renewal { epoch: A.epoch + 1, ..ask(2300, 7) }]), "a new epoch");
        renew(&mut table, A, 3400);
        assert!(table.is_urgent(3500, []), "a lease ends in 300 ms");
    }

    #[test]
    fn a_new_leader_waits_until_it_has_applied_its_own_first_entry() {
        let mut table = leading(100, 7);
        assert_eq!(table.renew(130, false, &ask(120, 7), &ok(125)), Err(Refusal::NotReady));
    }

    #[test]
    fn a_new_leader_waits_for_leases_since_the_old_leader_was_last_heard() {
        let mut table = Table::new(700, 100, TIMES);
        pass(&mut table, 700, 1899, 7);
        assert_eq!(table.first_expiry_ms(), Some(1900));
        assert!(table.expired(1899).is_empty());
        table.observe(1900, &[A, B], 7);
        assert_eq!(table.expired(1900).len(), 2);
    }

    #[test]
    fn a_leader_that_is_elected_late_gives_all_nodes_time_to_ask() {
        let mut table = Table::new(5000, 100, TIMES);
        pass(&mut table, 5000, 5500, 7);
        table.renew(5500, true, &ask(5490, 7), &ok(5495)).unwrap();
        pass(&mut table, 5500, 5999, 7);
        assert!(table.expired(5999).is_empty());
        table.observe(6000, &[A, B], 7);
        assert_eq!(table.expired(6000), [(B.node, B.epoch)]);
        assert!(!table.declare_down(6000, A.node, A.epoch));
    }

    #[test]
    fn a_leader_that_may_have_been_deposed_a_moment_ago_waits_a_full_lease() {
        let mut table = leading(1799, 7);
        assert!(table.expired(1799).is_empty());
        assert!(!table.declare_down(1799, A.node, A.epoch));
        table.observe(1800, &[A, B], 7);
        assert_eq!(table.expired(1800), [(A.node, A.epoch), (B.node, B.epoch)]);
    }

    #[test]
    fn an_epoch_that_begins_late_has_a_full_lease_to_ask() {
        let mut table = Table::new(0, 0, TIMES);
        for at in (0..3000).step_by(100) {
            table.observe(at, &[], 7);
        }
        pass(&mut table, 3000, 4700, 7);
        assert!(table.expired(4799).is_empty());
        assert_eq!(table.expired(4800).len(), 2);
    }

    #[test]
    fn an_epoch_that_was_declared_down_is_never_renewed() {
        let mut table = leading(2000, 7);
        assert!(table.declare_down(2000, A.node, A.epoch));
        assert!(!table.declare_down(2000, A.node, A.epoch), "already proposed");
        assert_eq!(table.expired(2000), [(B.node, B.epoch)]);
        // Its request was already waiting for a round when it was declared down.
        assert_eq!(table.renew(2010, true, &ask(1990, 7), &ok(1995)), Err(Refusal::DeclaredDown));
        assert_eq!(table.renew(2100, true, &ask(2050, 7), &ok(2060)), Err(Refusal::DeclaredDown));
    }

    #[test]
    fn a_declaration_is_retried_until_the_epoch_has_ended() {
        let mut table = leading(2000, 7);
        let mut now_ms = 2000;
        for _ in 0..3 {
            assert_eq!(table.expired(now_ms), [(A.node, A.epoch), (B.node, B.epoch)]);
            assert!(table.declare_down(now_ms, A.node, A.epoch));
            assert!(table.declare_down(now_ms, B.node, B.epoch));
            let retry_ms = now_ms + TIMES.lease_ms;
            pass(&mut table, now_ms, retry_ms - 1, 7);
            // A keeps asking and B is silent. Neither gets a lease or delays the retry.
            let answer = table.renew(retry_ms - 1, true, &ask(retry_ms - 2, 7), &ok(retry_ms - 2));
            assert_eq!(answer, Err(Refusal::DeclaredDown));
            assert!(table.expired(retry_ms - 1).is_empty());
            assert_eq!(table.first_expiry_ms(), Some(retry_ms));
            now_ms = retry_ms;
        }
        table.observe(now_ms, &[B], 8);
        assert_eq!(table.expired(now_ms), [(B.node, B.epoch)]);
    }

    #[test]
    fn a_renewal_just_in_time_stops_the_declaration() {
        let mut table = leading(2000, 7);
        assert_eq!(table.expired(2000).len(), 2);
        table.renew(2010, true, &ask(2001, 7), &ok(2002)).unwrap();
        assert!(!table.declare_down(2011, A.node, A.epoch));
        assert!(table.declare_down(2011, B.node, B.epoch));
    }

    #[test]
    fn only_the_live_epoch_is_renewed() {
        let mut table = leading(100, 7);
        let older = Renewal { epoch: A.epoch - 1, ..ask(120, 7) };
        assert_eq!(table.renew(130, true, &older, &ok(125)), Err(Refusal::NotLive));
        let newer = Renewal { epoch: A.epoch + 1, ..ask(120, 7) };
        assert_eq!(table.renew(130, true, &newer, &ok(125)), Err(Refusal::NotLive));
        assert_eq!(table.renew(130, false, &newer, &ok(125)), Err(Refusal::NotReady));
        let alone = Round { succeeded: false, ..ok(125) };
        assert_eq!(table.renew(130, true, &newer, &alone), Err(Refusal::NoQuorum));
        let next = Live { epoch: A.epoch + 1, up_at: 8, ..A };
        table.observe(140, &[next, B], 8);
        assert_eq!(table.renew(150, true, &newer, &ok(145)), Ok(()));
        assert_eq!(table.renew(150, true, &ask(141, 8), &ok(145)), Err(Refusal::NotLive));
    }

    #[test]
    fn a_new_epoch_is_renewed_after_the_old_one_was_declared_down() {
        let mut table = leading(2000, 7);
        assert!(table.declare_down(2000, A.node, A.epoch));
        let next = Live { epoch: A.epoch + 1, up_at: 8, ..A };
        table.observe(2100, &[next, B], 8);
        let renewal = Renewal { epoch: next.epoch, ..ask(2110, 8) };
        assert_eq!(table.renew(2120, true, &renewal, &ok(2115)), Ok(()));
    }

    #[test]
    fn a_node_that_lags_by_more_than_a_lease_is_refused() {
        let mut table = leading(1000, 100);
        pass(&mut table, 1100, 2000, 200);
        // At 2000, one lease ago is 200: 100 was committed then.
        assert_eq!(table.renew(2000, true, &ask(2000, 99), &ok(2000)), Err(Refusal::Lagging));
        assert_eq!(table.renew(2000, true, &ask(2000, 100), &ok(2000)), Ok(()));
        pass(&mut table, 2100, 2900, 300);
        assert_eq!(table.renew(2899, true, &ask(2890, 100), &ok(2890)), Ok(()));
        assert_eq!(table.renew(2900, true, &ask(2890, 100), &ok(2890)), Err(Refusal::Lagging));
        assert_eq!(table.renew(2900, true, &ask(2890, 200), &ok(2890)), Ok(()));
        assert!(table.history.len() < 25, "the history stays short");
    }

    #[test]
    fn a_leader_that_slept_extends_all_leases_by_that_time() {
        let mut table = leading(2000, 7);
        table.renew(2000, true, &ask(2000, 7), &ok(2000)).unwrap();
        table.observe(7000, &[A, B], 7);
        assert!(!table.expired(7000).contains(&(A.node, A.epoch)));
        pass(&mut table, 7000, 8800, 7);
        assert!(table.expired(8800).contains(&(A.node, A.epoch)));
    }

    #[test]
    fn the_minimum_is_over_the_live_epochs_only() {
        let mut table = leading(100, 50);
        assert!(table.report(A.node, A.epoch, 40));
        assert!(!table.report(A.node, A.epoch, 39), "never backwards");
        assert!(!table.report(A.node, A.epoch + 1, 60), "of no live epoch");
        assert_eq!(table.min_applied(&[A]), 40);
        assert_eq!(table.min_applied(&[A, B]), B.up_at - 1, "B holds back everything since its beginning");
        table.report(B.node, B.epoch, 45);
        assert_eq!(table.min_applied(&[A, B]), 40);
        // A new epoch of A holds back nothing older than itself, even before it is observed.
        let next = Live { node: A.node, epoch: A.epoch + 1, up_at: 44 };
        assert_eq!(table.min_applied(&[next, B]), 43);
        table.observe(200, &[B], 50);
        assert_eq!(table.min_applied(&[B]), 45);
    }

    /// A renewal in a test with one node and two leaders. The first leader is heard until some time before the second
    /// begins. A round of the first succeeds only if it began before that.
    #[derive(Clone, Copy, Debug)]
    struct Request {
        sent_ms: u64,
        travel_ms: u64,
        wait_ms: u64,
        round_ms: u64,
        back_ms: u64,
        second: bool,
    }

    fn request() -> impl Strategy<Value = Request> {
        let delay = || prop_oneof![3 => 0u64..20, 1 => 0u64..3000];
        (0u64..12_000, delay(), delay(), delay(), delay(), any::<bool>()).prop_map(
            |(sent_ms, travel_ms, wait_ms, round_ms, back_ms, second)| Request {
                sent_ms,
                travel_ms,
                wait_ms,
                round_ms,
                back_ms,
                second,
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]
        /// With any delays and either leader, a node's own deadline has passed when it is declared down.
        #[test]
        fn a_nodes_lease_has_ended_when_it_is_declared_down(
            requests in proptest::collection::vec(request(), 0..60),
            takeover_ms in 0u64..10_000,
            silence_ms in prop_oneof![0u64..3000, 0u64..300],
            last in (0u64..300, 0u64..50, 0u64..50),
            cut_ms in 0u64..2000,
            look_ms in 1u64..200,
            pauses in proptest::collection::vec((0u64..14_000, 0u64..4000), 0..3),
            committed: bool,
        ) {
            let heard_ms = takeover_ms.saturating_sub(silence_ms);
            let mut requests = requests;
            // The worst case: a renewal just before the first leader falls silent, and a second leader that the node
            // cannot reach for a while.
            let (before_ms, travel_ms, back_ms) = last;
            requests.retain(|r| !r.second || r.sent_ms + r.travel_ms >= takeover_ms + cut_ms);
            let sent_ms = heard_ms.saturating_sub(before_ms + travel_ms);
            requests.push(Request { sent_ms, travel_ms, wait_ms: 0, round_ms: 0, back_ms, second: false });
            let mut tables = [Table::new(0, 0, TIMES), Table::new(takeover_ms, heard_ms, TIMES)];
            // (time of the grant at the leader, request)
            let mut grants: Vec<(u64, Request)> = requests
                .iter()
                .map(|r| (r.sent_ms + r.travel_ms + r.wait_ms + r.round_ms, *r))
                .collect();
            grants.sort_by_key(|(at, _)| *at);
            let mut grants = grants.into_iter().peekable();
            let mut deadlines: Vec<(u64, u64)> = Vec::new();
            let mut declared = None;

            for now in 0..16_000u64 {
                if now == takeover_ms && !committed {
                    // `NodeDown` was not committed in the first leader's term, so it never will be.
                    declared = None;
                }
                let live: &[Live] = if declared.is_some() && now >= takeover_ms { &[] } else { &[A] };
                for (which, table) in tables.iter_mut().enumerate() {
                    // The worst case: the first leader never learns that it was deposed.
                    let paused = pauses.iter().any(|(at, len)| now >= *at && now < at + len);
                    if (which == 1 && now < takeover_ms) || paused || !now.is_multiple_of(look_ms) {
                        continue;
                    }
                    table.observe(now, live, 7);
                    for (node, epoch) in table.expired(now) {
                        // Like the service, ask a quorum before declaring anybody down.
                        let leads = if which == 1 { now >= takeover_ms } else { now <= heard_ms };
                        if leads && table.declare_down(now, node, epoch) {
                            declared = declared.or(Some(now));
                        }
                    }
                }
                while let Some((at, r)) = grants.next_if(|(at, _)| *at <= now) {
                    let table = &mut tables[usize::from(r.second)];
                    let began_ms = r.sent_ms + r.travel_ms + r.wait_ms;
                    let succeeded = if r.second { began_ms >= takeover_ms } else { began_ms <= heard_ms };
                    let arrived_ms = r.sent_ms + r.travel_ms;
                    let round = Round { began_ms, succeeded };
                    if table.renew(at, true, &ask(arrived_ms, 7), &round).is_ok() {
                        deadlines.push((at + r.back_ms, r.sent_ms + TIMES.fence_ms));
                    }
                }
                if let Some(declared) = declared {
                    // Grants that have not arrived yet count as well.
                    let last = deadlines.iter().map(|(_, deadline)| *deadline).max().unwrap_or(0);
                    prop_assert!(last <= declared, "its lease ends at {last}, but it was declared down at {declared}");
                }
            }
        }
    }
}
