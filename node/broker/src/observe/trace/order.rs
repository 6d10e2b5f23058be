//! A trace, as all nodes know it.

use serde::{Deserialize, Serialize};

use super::Target;

/// How long the files are kept after a trace has ended, milliseconds: a day.
pub const KEPT_MS: u64 = 86_400_000;

/// The state of a trace. It only moves forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    #[default]
    Running,
    Ended,
    /// Remembered for a while, so that a node that missed the removal cannot bring the trace back.
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    /// The name of the trace and of its files, see [`is_name`].
    pub name: String,
    pub target: Target,
    /// How many bytes of each payload are recorded.
    pub payload_bytes: u32,
    /// Wall time of the node that started it, later than that of any earlier trace of the same name.
    pub began_ms: u64,
    /// When it ends or has ended, by this node's wall clock.
    pub ends_ms: u64,
    pub phase: Phase,
}

impl Trace {
    /// Whether this is newer than `known`, a trace of the same name.
    pub fn is_news(&self, known: &Self) -> bool {
        (self.began_ms, self.phase) > (known.began_ms, known.phase)
    }

    /// The trace at this time; `None`: it can be forgotten.
    pub fn at(self, now_ms: u64) -> Option<Self> {
        if self.ends_ms + KEPT_MS <= now_ms {
            return None;
        }
        let is_over = self.phase == Phase::Running && self.ends_ms <= now_ms;
        Some(if is_over { Self { phase: Phase::Ended, ..self } } else { self })
    }
}

/// Whether this is a valid name: 1 to 64 letters, digits, `-`, `_` and `.`, not beginning with `.`.
pub fn is_name(name: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    (1..=64).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(fits)
}

/// Makes up a name that is not taken, for a trace that was given none.
pub fn name_for(target: &Target, is_taken: impl Fn(&str) -> bool) -> String {
    let words = format!("{}-{}", target.kind(), target.value());
    let fits = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') { c } else { '_' };
    let base: String = words.chars().take(56).map(fits).collect();
    let numbered = (2..).map(|n: u32| format!("{base}-{n}"));
    std::iter::once(base.clone()).chain(numbered).find(|name| !is_taken(name)).unwrap_or(base)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(began_ms: u64, phase: Phase) -> Trace {
        let target = Target::Client("c".into());
        Trace { name: "t".to_owned(), target, payload_bytes: 0, began_ms, ends_ms: 1_000, phase }
    }

    #[test]
    fn an_ended_or_removed_trace_does_not_come_back() {
        assert!(trace(1, Phase::Ended).is_news(&trace(1, Phase::Running)));
        assert!(!trace(1, Phase::Running).is_news(&trace(1, Phase::Removed)));
        assert!(!trace(1, Phase::Running).is_news(&trace(1, Phase::Running)));
        assert!(trace(2, Phase::Running).is_news(&trace(1, Phase::Removed)), "a new trace of the same name");
    }

    #[test]
    fn a_trace_ends_and_is_forgotten_in_time() {
        let running = trace(1, Phase::Running);
        let phase = |now_ms| running.clone().at(now_ms).map(|trace| trace.phase);
        assert_eq!(phase(999), Some(Phase::Running));
        assert_eq!(phase(1_000), Some(Phase::Ended));
        assert_eq!(phase(1_000 + KEPT_MS), None);
    }

    #[test]
    fn names_are_safe_for_files() {
        assert!(is_name("client-sensor_7.b"));
        for name in ["", "..", ".a", "a/b", "a b", "ü", &"x".repeat(65)] {
            assert!(!is_name(name), "{name}");
        }
        let target = Target::Topic("../plant/#".into());
        let first = name_for(&target, |_| false);
        assert!(is_name(&first), "{first}");
        assert_eq!(name_for(&target, |name| name == first), format!("{first}-2"));
        let long = name_for(&Target::Client("ü".repeat(500).into()), |name| !name.ends_with("-99"));
        assert!(is_name(&long), "{long}");
    }
}
