//! Tells a standby from the writer's markers that the archive is not what its cluster wrote. Pure: no I/O.

use std::time::Duration;

use util::env::Instant;

/// Several samples in a row can miss the marker of a rival.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether each marker exists.
#[derive(Clone, Copy)]
pub(super) struct Markers {
    pub writer: bool,
    pub rival: bool,
}

#[derive(Default)]
pub(super) struct DisturbanceDetector {
    last: Option<Markers>,
    /// Release 0.3 writes no marker, so its absence alone means nothing.
    has_seen_writer: bool,
    /// A rival keeps creating its marker, and the writer deleting it. One that just stays is a leftover in an
    /// immutable bucket.
    rival_changed_at: Option<Instant>,
}

impl DisturbanceDetector {
    pub fn observe(&mut self, markers: Markers, now: Instant) {
        self.has_seen_writer |= markers.writer;
        if self.last.is_some_and(|last| last.rival != markers.rival) {
            self.rival_changed_at = Some(now);
        }
        self.last = Some(markers);
    }

    /// Continues a sentence that begins with the node's name.
    pub fn problem(&self, now: Instant) -> Option<&'static str> {
        if self.has_seen_writer && !self.last?.writer {
            return Some("follows an archive that has been emptied or unmounted");
        }
        let is_contested = now - self.rival_changed_at? < RIVAL_TIMEOUT;
        is_contested
            .then_some("follows an archive that two clusters claim, so it may have the wrong one's state")
    }
}

#[cfg(test)]
mod tests {
    use util::env;

    use super::*;

    /// Whether there is a problem after each sample of the writer's and the rival's marker, 40 s apart.
    fn problems<const N: usize>(samples: [(bool, bool); N]) -> [bool; N] {
        let mut detector = DisturbanceDetector::default();
        let mut now = env::now();
        samples.map(|(writer, rival)| {
            now += Duration::from_secs(40);
            detector.observe(Markers { writer, rival }, now);
            detector.problem(now).is_some()
        })
    }

    #[test]
    fn only_a_writer_marker_that_has_vanished_is_a_problem() {
        let samples = [false, true, false, false, true].map(|writer| (writer, false));
        assert_eq!(problems(samples), [false, false, true, true, false]);
    }

    #[test]
    fn a_rival_is_a_problem_for_as_long_as_its_marker_comes_and_goes() {
        let samples = [true, true, false, true, true, true].map(|rival| (true, rival));
        assert_eq!(problems(samples), [false, false, true, true, true, false]);
    }
}
