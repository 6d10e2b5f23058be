//! The violations of a run. It continues after the first, so that a frequent fault does not mask the others.

use crate::now_ms;

/// One fault often causes many violations of a kind, and the first ones tell most.
const SHOWN_PER_KIND: usize = 2;

/// In the order of their first occurrence.
#[derive(Default)]
pub struct Violations(Vec<Kind>);

struct Kind {
    /// The text before the colon.
    name: String,
    shown: Vec<String>,
    count: usize,
}

impl Violations {
    pub fn extend(&mut self, violations: Vec<String>) {
        for violation in violations {
            let name = violation.split(':').next().unwrap_or_default();
            let at = self.0.iter().position(|kind| kind.name == name).unwrap_or_else(|| {
                self.0.push(Kind { name: name.to_owned(), shown: Vec::new(), count: 0 });
                self.0.len() - 1
            });
            let kind = &mut self.0[at];
            kind.count += 1;
            if kind.count <= SHOWN_PER_KIND {
                crate::trace(&format!("VIOLATION {violation}"));
                kind.shown.push(format!("at {} ms: {violation}", now_ms()));
            }
        }
    }

    pub fn into_lines(self) -> Vec<String> {
        let lines = |Kind { name, shown, count }: Kind| {
            let more = (count > shown.len()).then(|| format!("{name}: and {} more", count - shown.len()));
            shown.into_iter().chain(more)
        };
        self.0.into_iter().flat_map(lines).collect()
    }
}
