//! The jobs that one worker holds, their deadlines, and whose fault it is if one is missed.
//!
//! MQTT does not tell whether a worker has started a job. Workers start jobs in the order of their delivery, so a job has
//! started once a later one is answered. Until then it may be waiting behind the oldest one that was not overtaken.

use std::collections::VecDeque;
use std::time::Duration;

use state::limits::JOB_LEASE_MS;
use state::{FailureReason, JobId, JobResult, Lease};
use util::env::Instant;

/// Leaves time for an election before a lease ends.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_millis(JOB_LEASE_MS / 3);

/// A job that is leased to this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leased {
    pub lease: Lease,
    pub job_id: u64,
    pub fencing_token: Option<u64>,
    /// See [`Assignment::isolated`](state::Assignment::isolated).
    pub is_isolated: bool,
    pub renewed_at: Instant,
}

impl Leased {
    pub(super) fn is_retry(&self) -> bool {
        self.lease.attempt > 1 || self.is_isolated
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    /// Ascending. The same lease can be delivered twice, since not every attempt counts.
    pub serial: u64,
    pub job: Leased,
    pub size_bytes: u32,
    /// Its PUBACK does not complete it.
    pub is_explicit: bool,
    /// `None`: it is overdue, and no longer leased for this worker.
    deadline: Option<Instant>,
    is_overtaken: bool,
    is_extended: bool,
}

impl Delivery {
    pub(super) fn is_live(&self) -> bool {
        self.deadline.is_some()
    }

    fn has_started(&self, blocker: Option<JobId>) -> bool {
        self.is_overtaken || self.is_extended || blocker == Some(self.job.lease.job)
    }
}

#[derive(Debug, Default)]
pub(super) struct Held {
    deliveries: VecDeque<Delivery>,
    live: usize,
    /// The worker's last answer restarted the deadlines of the jobs that may have been waiting. They end here.
    waiting_deadline: Option<Instant>,
}

impl Held {
    pub(super) fn len(&self) -> usize {
        self.deliveries.len()
    }

    pub(super) fn live(&self) -> usize {
        self.live
    }

    pub(super) fn overdue(&self) -> usize {
        self.deliveries.len() - self.live
    }

    /// The IDs of the live jobs, and when their attempts time out.
    pub(super) fn deadlines(&self) -> Vec<(u64, Instant)> {
        self.deliveries
            .iter()
            .filter_map(|delivery| Some((delivery.job.job_id, deadline_of(delivery, self.waiting_deadline)?)))
            .collect()
    }

    fn live_deliveries(&self) -> impl Iterator<Item = &Delivery> {
        self.deliveries.iter().filter(|delivery| delivery.is_live())
    }

    /// No job is delivered after an isolated one, so it is the last.
    pub(super) fn has_isolated(&self) -> bool {
        self.deliveries.iter().rfind(|delivery| delivery.is_live()).is_some_and(|last| last.job.is_isolated)
    }

    /// The jobs that have to end before an isolated one can start. Extended jobs may take hours, so it runs beside
    /// them, and a crash then counts for none. `None`: they leave it no room.
    pub(super) fn before_isolated(&self, prefetch: u32) -> Option<usize> {
        let extended = || self.live_deliveries().filter(|delivery| delivery.is_extended);
        let has_room =
            extended().count() < prefetch as usize && !extended().any(|delivery| delivery.job.is_isolated);
        has_room.then(|| self.live - extended().count())
    }

    pub(super) fn has_extended(&self) -> bool {
        self.live_deliveries().any(|delivery| delivery.is_extended)
    }

    /// Whether the worker has a single live job, which is not waiting behind an overdue one.
    pub(super) fn has_one_running(&self) -> bool {
        let blocker = self.blocker();
        self.live == 1
            && self.deliveries.iter().any(|delivery| delivery.is_live() && delivery.has_started(blocker))
    }

    /// The job that all later ones may be waiting for.
    fn blocker(&self) -> Option<JobId> {
        self.deliveries.iter().find(|delivery| !delivery.is_overtaken).map(|first| first.job.lease.job)
    }

    pub(super) fn push(&mut self, serial: u64, job: Leased, is_explicit: bool, deadline: Instant) {
        let deadline = Some(deadline);
        let delivery = Delivery {
            serial,
            job,
            size_bytes: 0,
            is_explicit,
            deadline,
            is_overtaken: false,
            is_extended: false,
        };
        self.deliveries.push_back(delivery);
        self.live += 1;
    }

    /// The job has been read and sent, so its time starts now.
    pub(super) fn sent(&mut self, serial: u64, size_bytes: u32, deadline: Instant) {
        if let Some(index) = self.index_of(serial) {
            (self.deliveries[index].size_bytes, self.deliveries[index].deadline) =
                (size_bytes, Some(deadline));
        }
    }

    pub(super) fn index_of(&self, serial: u64) -> Option<usize> {
        self.deliveries.binary_search_by_key(&serial, |delivery| delivery.serial).ok()
    }

    pub(super) fn get(&self, index: usize) -> &Delivery {
        &self.deliveries[index]
    }

    /// The oldest delivery of this attempt.
    pub(super) fn find(&self, job_id: u64, attempt: u32, only_live: bool) -> Option<usize> {
        self.deliveries.iter().position(|delivery| {
            (delivery.job.job_id, delivery.job.lease.attempt) == (job_id, attempt)
                && (delivery.is_live() || !only_live)
        })
    }

    pub(super) fn remove(&mut self, index: usize) -> Option<Delivery> {
        self.deliveries.remove(index).inspect(|delivery| self.live -= usize::from(delivery.is_live()))
    }

    /// The worker has answered the delivery at `index`. Those behind it have time until `deadline`.
    pub(super) fn note_progress(&mut self, index: usize, deadline: Instant) {
        let earlier = self.deliveries.range_mut(..index).rev().take_while(|delivery| !delivery.is_overtaken);
        for delivery in earlier {
            delivery.deadline = deadline_of(delivery, self.waiting_deadline);
            delivery.is_overtaken = true;
        }
        self.waiting_deadline = Some(deadline);
    }

    pub(super) fn extend(&mut self, index: usize, deadline: Instant) {
        let delivery = &mut self.deliveries[index];
        (delivery.deadline, delivery.is_extended) = (delivery.deadline.and(Some(deadline)), true);
    }

    /// Ends the deliveries that have missed their deadline, and renews the leases of the others when that is due.
    pub(super) fn review(&mut self, now: Instant, mut settle: impl FnMut(Lease, JobResult)) {
        let blocker = self.blocker();
        for delivery in &mut self.deliveries {
            let (Some(deadline), lease) = (deadline_of(delivery, self.waiting_deadline), delivery.job.lease)
            else {
                continue;
            };
            if deadline <= now {
                (delivery.deadline, self.live) = (None, self.live - 1);
                match delivery.has_started(blocker) {
                    true => settle(lease, JobResult::Failed(FailureReason::Timeout)),
                    false => settle(lease, JobResult::Released { delay_ms: 0 }),
                }
            } else if delivery.job.renewed_at + RENEWAL_INTERVAL <= now {
                delivery.job.renewed_at = now;
                settle(lease, JobResult::Renewed);
            }
        }
        // These block nothing, and a late answer names its job itself.
        self.deliveries
            .retain(|delivery| delivery.is_live() || !delivery.is_explicit || !delivery.is_overtaken);
    }

    /// The leases of the live deliveries, the oldest first.
    pub(super) fn leases(&self) -> impl Iterator<Item = Lease> {
        self.live_deliveries().map(|delivery| delivery.job.lease)
    }
}

fn deadline_of(delivery: &Delivery, waiting_deadline: Option<Instant>) -> Option<Instant> {
    let restarted = waiting_deadline.filter(|_| !delivery.is_overtaken && !delivery.is_extended);
    delivery.deadline.map(|own| own.max(restarted.unwrap_or(own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMED_OUT: JobResult = JobResult::Failed(FailureReason::Timeout);
    const EXCUSED: JobResult = JobResult::Released { delay_ms: 0 };

    /// A worker with an ack timeout of three seconds.
    struct Rig {
        held: Held,
        start: Instant,
        serial: u64,
    }

    impl Rig {
        fn holding(jobs: u64) -> Self {
            let mut rig = Self { held: Held::default(), start: util::env::now(), serial: 0 };
            (0..jobs).for_each(|job| rig.deliver(job, 0));
            rig
        }

        fn at(&self, s: u64) -> Instant {
            self.start + Duration::from_secs(s)
        }

        fn deliver(&mut self, job: u64, s: u64) {
            let job = Leased {
                lease: Lease { job, attempt: 1 },
                job_id: job,
                fencing_token: None,
                is_isolated: false,
                renewed_at: self.at(s),
            };
            self.serial += 1;
            self.held.push(self.serial, job, false, self.at(s + 3));
        }

        fn progress(&mut self, job: u64, s: u64) -> usize {
            let index = self.held.find(job, 1, false).expect("a delivery");
            self.held.note_progress(index, self.at(s + 3));
            index
        }

        fn complete(&mut self, job: u64, s: u64) {
            let index = self.progress(job, s);
            self.held.remove(index);
        }

        fn review(&mut self, s: u64) -> Vec<(u64, JobResult)> {
            let mut results = Vec::new();
            self.held.review(self.at(s), |lease, result| results.push((lease.job, result)));
            results
        }
    }

    #[test]
    fn time_in_the_prefetch_of_a_serial_worker_does_not_count() {
        let mut rig = Rig::holding(4);
        for job in 0..4 {
            assert_eq!(rig.review(2 * job + 2), []);
            rig.complete(job, 2 * job + 2);
        }
    }

    #[test]
    fn only_the_job_that_blocks_a_worker_is_blamed() {
        let mut rig = Rig::holding(3);
        assert_eq!(rig.review(3), [(0, TIMED_OUT), (1, EXCUSED), (2, EXCUSED)]);
        rig.deliver(1, 3);
        rig.deliver(0, 3);
        assert_eq!(rig.review(6), [(1, EXCUSED), (0, TIMED_OUT)]);
        assert_eq!((rig.held.live(), rig.held.overdue()), (0, 5));
    }

    #[test]
    fn an_overtaken_job_has_its_own_deadline_and_blocks_nothing() {
        let mut rig = Rig::holding(5);
        rig.complete(2, 1);
        rig.complete(3, 2);
        assert_eq!(rig.review(3), [(0, TIMED_OUT), (1, TIMED_OUT)]);
        assert_eq!(rig.review(5), [(4, TIMED_OUT)]);
    }

    #[test]
    fn extending_a_job_keeps_those_behind_it_and_their_leases() {
        let mut rig = Rig::holding(2);
        for s in (2..=10).step_by(2) {
            let index = rig.progress(0, s);
            rig.held.extend(index, rig.at(s + 3));
        }
        assert_eq!(rig.review(10), [(0, JobResult::Renewed), (1, JobResult::Renewed)]);
        assert_eq!(rig.review(13), [(0, TIMED_OUT), (1, EXCUSED)]);
    }
}
