use super::*;

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const DECADE_MS: i64 = 87_600 * HOUR_MS;
const RETENTION_MS: u64 = 7 * 86_400_000;
/// Longer than the tolerated skew.
const INTERVAL_MS: u64 = 10_000;

/// Writes catalogs as the shipper does. The true date of segment `n` is `true_ms(n)`.
#[derive(Default)]
struct Writer {
    head: Head,
    epoch: u64,
    /// How far the wall clock is ahead.
    error_ms: i64,
    /// The downtime that the replicated clock has missed.
    missed_ms: i64,
    /// The date that each segment records.
    recorded_ms: Vec<u64>,
}

fn true_ms(segment: u64) -> u64 {
    START_MS + segment * INTERVAL_MS
}

impl Writer {
    fn reading(&self) -> ClockReading {
        ClockReading {
            run: (1, self.epoch),
            date_ms: true_ms(self.head.number).saturating_add_signed(self.error_ms),
            offset_ms: START_MS.cast_signed() + self.error_ms + self.missed_ms,
        }
    }

    /// Writes five segments with this clock error, and a base whenever one is due.
    fn write(&mut self, error_ms: i64) -> &mut Self {
        self.error_ms = error_ms;
        for _ in 0..5 {
            let base = self.head.is_base_due(RETENTION_MS).then(|| self.freeze());
            self.append(base);
        }
        self
    }

    fn freeze(&self) -> Base {
        let ClockReading { date_ms, offset_ms, .. } = self.reading();
        Base { clock_offset_ms: Some(offset_ms), ..self.head.new_base(self.head.number, 0, date_ms) }
    }

    fn append(&mut self, base: Option<Base>) {
        self.head.number += 1;
        let reading = self.reading();
        self.head.observe(&reading);
        self.head.until_ms = reading.date_ms;
        self.head.extend_current_base();
        if let Some(base) = base {
            self.head.add_base(&base);
        }
        self.recorded_ms.push(reading.date_ms);
    }

    fn restart(&mut self) -> &mut Self {
        self.epoch += 1;
        self
    }

    /// The last segment that a restore to just after this segment's true date applies in full.
    fn restore(&self, segment: u64) -> (u64, Option<ClockDoubt>) {
        let point = self.head.locate(true_ms(segment) + 1).expect("within the archive");
        let base = self.head.bases.iter().rfind(|base| point.follows(base)).expect("a base");
        let is_applied = |number: &u64| {
            let correction_ms = self.head.timeline.correction_ms(*number);
            let date_ms = self.recorded_ms[*number as usize - 1].saturating_add_signed(correction_ms);
            *number < point.segments.start || (*number < point.segments.end && date_ms <= point.date_ms)
        };
        let last = (base.first_segment..=self.head.number).take_while(is_applied).last();
        (last.unwrap_or(base.first_segment - 1), point.doubt)
    }
}

fn corrected(segment: u64, error_ms: i64) -> (u64, Option<ClockDoubt>) {
    let recorded_ms = (true_ms(segment) + 1).saturating_add_signed(error_ms);
    (segment, Some(ClockDoubt::Corrected { recorded_ms }))
}

#[test]
fn every_moment_around_a_corrected_step_is_restored_by_its_true_date() {
    for error_ms in [25_000, -25_000, 2 * HOUR_MS, -2 * HOUR_MS, DECADE_MS, -DECADE_MS] {
        for is_corrected_by_restart in [false, true] {
            let mut writer = Writer::default();
            writer.restart().write(0).write(error_ms);
            if is_corrected_by_restart {
                writer.restart();
            }
            writer.write(0);
            assert_eq!(writer.head.periods(), [START_MS..=true_ms(15)], "{error_ms}");
            assert_eq!([2, 13].map(|at| writer.restore(at)), [(2, None), (13, None)], "{error_ms}");
            assert_eq!(writer.restore(7), corrected(7, error_ms));
            assert_eq!(writer.head.locate(true_ms(15) + 1), None);
        }
    }
}

#[test]
fn a_clock_that_was_wrong_since_a_restart_does_not_redate_earlier_runs() {
    for error_ms in [2 * HOUR_MS, -2 * HOUR_MS, DECADE_MS, -START_MS.cast_signed()] {
        let mut writer = Writer::default();
        writer.restart().write(0).restart().write(error_ms).write(0);
        assert_eq!(writer.restore(2), (2, Some(ClockDoubt::Ambiguous)), "{error_ms}");
        assert_eq!(writer.restore(7), corrected(7, error_ms));
        assert_eq!(writer.restore(13), (13, None));
    }
}

#[test]
fn a_run_that_was_never_corrected_hides_neither_of_its_neighbors() {
    for error_ms in [DECADE_MS, -DECADE_MS] {
        let mut writer = Writer::default();
        writer.restart().write(0).restart().write(error_ms).restart().write(0);
        assert_eq!(writer.restore(2), (2, Some(ClockDoubt::Ambiguous)), "{error_ms}");
        assert_eq!(writer.restore(7).1, Some(ClockDoubt::Ambiguous));
        assert_eq!(writer.restore(13), (13, None));
        assert_eq!(writer.head.periods().last().map(|period| *period.end()), Some(true_ms(15)));
    }
}

#[test]
fn a_date_that_two_runs_share_is_ambiguous() {
    let mut writer = Writer::default();
    writer.restart().write(HOUR_MS / 60).restart().write(0);
    assert_eq!(writer.restore(8), (8, Some(ClockDoubt::Ambiguous)));
}

#[test]
fn missed_downtime_is_no_correction_and_restarts_do_not_grow_the_catalog() {
    let mut writer = Writer::default();
    for _ in 0..2 * ERAS_MAX {
        writer.missed_ms += 5_000;
        writer.restart().write(0);
    }
    assert!(writer.head.timeline.eras.len() <= 3);
    for segment in 1..writer.head.number {
        assert_eq!(writer.restore(segment), (segment, None));
    }
}

#[test]
fn the_catalog_stays_bounded_under_a_flapping_clock() {
    let mut writer = Writer::default();
    writer.restart();
    for round in 1..=2 * ERAS_MAX as i64 {
        writer.write(round * HOUR_MS).write(0);
    }
    assert!(writer.head.timeline.eras.len() <= ERAS_MAX);
    let recent = writer.head.number - 2;
    assert_eq!(writer.restore(recent), (recent, None));
    assert_eq!(writer.restore(7).1, Some(ClockDoubt::Ambiguous));
}

#[test]
fn a_reader_reverts_a_step_into_the_future_that_the_cluster_never_corrected() {
    let mut writer = Writer::default();
    writer.restart().write(0).write(2 * HOUR_MS);
    writer.head.revert_step_into_future(true_ms(11));
    assert_eq!([2, 7].map(|at| writer.restore(at)), [(2, None), corrected(7, 2 * HOUR_MS)]);

    let mut writer = Writer::default();
    writer.restart().write(-2 * HOUR_MS).write(0);
    writer.head.revert_step_into_future(true_ms(11));
    assert_eq!(writer.restore(2), corrected(2, -2 * HOUR_MS));
}

#[test]
fn a_base_that_is_uploaded_across_a_step_gets_the_corrected_date() {
    let mut writer = Writer::default();
    writer.restart().write(0).write(2 * HOUR_MS);
    let base = writer.freeze();
    writer.write(0).append(Some(base));
    assert_eq!(writer.head.bases.last().map(|base| base.from_ms), Some(true_ms(10)));
}

#[test]
fn a_step_expires_nothing_and_future_dates_do_not_block_retention() {
    let mut writer = Writer::default();
    writer.restart().write(0);
    let base = writer.freeze();
    writer.append(Some(base));
    writer.write(DECADE_MS);
    writer.head.expire(writer.head.until_ms - RETENTION_MS);
    assert_eq!(writer.head.bases.len(), 2);

    let mut writer = Writer::default();
    writer.restart().write(0).restart().write(DECADE_MS).restart().write(0);
    writer.head.expire(true_ms(5));
    assert_eq!(writer.head.bases.len(), 3);
    writer.head.expire(true_ms(14));
    assert_eq!(writer.head.bases.iter().map(|base| base.from_ms).collect::<Vec<_>>(), [true_ms(11)]);
}

#[test]
fn a_catalog_without_a_timeline_is_restorable_and_can_be_continued() {
    let mut writer = Writer::default();
    writer.restart().write(0);
    let mut json = serde_json::to_value(&writer.head).unwrap();
    json.as_object_mut().unwrap().remove("timeline").unwrap();
    writer.head = serde_json::from_value(json).unwrap();
    assert_eq!(writer.restore(2), (2, None));
    writer.restart().write(0);
    assert_eq!([2, 7].map(|at| writer.restore(at)), [(2, None), (7, None)]);
}
