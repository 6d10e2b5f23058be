//! How far the rows of a batch are. A request that is refused for good is halved until the bad row is alone.

use std::ops::Range;

use super::Report;

/// Rows that go out in order, some with each request.
#[derive(Debug)]
pub struct Progress {
    rows: usize,
    /// Rows of a request.
    at_once: usize,
    /// Rows at the start that need nothing more.
    done: usize,
    /// Where the next requests end, the first one last. Refused requests are cut there.
    ends: Vec<usize>,
    report: Report,
}

impl Progress {
    pub fn new(rows: usize, at_once: usize) -> Self {
        Self { rows, at_once, done: 0, ends: Vec::new(), report: Report::new(rows) }
    }

    /// The rows of the next request, at least one; `None`: all are done.
    pub fn ahead(&mut self) -> Option<Range<usize>> {
        while self.ends.pop_if(|end| *end <= self.done).is_some() {}
        if self.ends.is_empty() && self.done < self.rows {
            self.ends.push(self.rows.min(self.done + self.at_once));
        }
        self.ends.last().map(|end| self.done..*end)
    }

    /// The receiver has taken the next `count` rows.
    pub fn taken(&mut self, count: usize) {
        self.report.deliver(self.done..self.done + count);
        self.done += count;
    }

    /// The receiver will never take a request of the next `count` rows.
    pub fn refused(&mut self, count: usize, why: String) {
        if count > 1 {
            self.ends.push(self.done + count / 2);
        } else {
            self.report.reject(self.done, why);
            self.done += 1;
        }
    }

    /// What became of the rows so far.
    pub fn report(self) -> Report {
        self.report
    }

    /// A request with the next `count` rows has failed, for a reason that may be a row's or the receiver's.
    pub fn failed(self, count: usize, why: &str) -> Report {
        let rows = self.done..self.done + count;
        let mut report = self.report();
        report.fail(rows, why);
        report
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Outcome;

    /// Sends rows to a receiver that refuses every request with a bad row. Returns the requests.
    fn send(progress: &mut Progress, bad: &[usize]) -> Vec<Range<usize>> {
        let mut requests = Vec::new();
        while let Some(rows) = progress.ahead() {
            requests.push(rows.clone());
            match bad.iter().find(|row| rows.contains(row)) {
                Some(row) => progress.refused(rows.len(), format!("row {row}")),
                None => progress.taken(rows.len()),
            }
        }
        requests
    }

    #[test]
    fn a_refused_request_is_halved() {
        let mut progress = Progress::new(10, 8);
        let requests = send(&mut progress, &[5]);
        assert_eq!(requests, [0..8, 0..4, 4..8, 4..6, 4..5, 5..6, 6..8, 8..10]);
        assert!(progress.report().rejected().eq([(5, "row 5")]));
        assert_eq!(Progress::new(0, 8).ahead(), None);
    }

    #[test]
    fn a_failed_request_leaves_the_rest_pending() {
        let mut progress = Progress::new(4, 1);
        progress.ahead();
        progress.refused(1, "bad".to_owned());
        progress.ahead();
        progress.taken(1);
        let (bad, busy) = (Outcome::Rejected("bad".to_owned()), Outcome::Failed("busy".to_owned()));
        assert_eq!(progress.failed(1, "busy").outcomes, [bad, Outcome::Delivered, busy, Outcome::Pending]);
    }

    proptest! {
        #[test]
        fn only_bad_rows_are_rejected(rows in 0..200usize, at_once in 1..50usize, bad: Vec<u8>) {
            let mut bad: Vec<usize> = bad.into_iter().map(usize::from).filter(|row| *row < rows).collect();
            bad.sort_unstable();
            bad.dedup();
            let mut progress = Progress::new(rows, at_once);
            let requests = send(&mut progress, &bad);
            prop_assert!(requests.len() <= 2 * rows);
            let rejected: Vec<usize> = progress.report().rejected().map(|(row, _)| row).collect();
            prop_assert_eq!(rejected, bad);
        }
    }
}
