//! Tells whether a change of the rules can concern a client. With a rule per device, most concern one.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use foldhash::fast::FixedState;

use super::keys::Key;
use super::{Conditions, RuleIndex};
use crate::rules::Subject;
use crate::rules::name::Names;

/// Sums of the hashes of rules. A hash includes the rule's position, because the order decides.
#[derive(Debug, Default)]
pub(super) struct Digests {
    by_key: HashMap<Key, u64, FixedState>,
    /// Any client may join any share group, so these rules concern all.
    of_shares: u64,
}

impl RuleIndex {
    /// Differs between two ACLs if they can decide differently about the client. It is the same on every node.
    pub fn digest(&self, subject: &Subject<'_>) -> u64 {
        let digests = self.digests.get_or_init(|| self.compute_digests());
        subject.localized(|subject| {
            let names = Names::of(subject);
            let mut sum = digests.of_shares;
            Conditions::of_client(&names, None).for_each_key(&self.shapes, |key| {
                sum = sum.wrapping_add(digests.by_key.get(&key).copied().unwrap_or(0));
            });
            sum
        })
    }

    fn compute_digests(&self) -> Digests {
        let mut digests = Digests::default();
        for &(key, position) in &self.filed {
            let rule = &self.rules.0[position as usize];
            let mut hasher = DefaultHasher::new();
            (position, rule.to_string()).hash(&mut hasher);
            let sum = if rule.share.is_some() {
                &mut digests.of_shares
            } else {
                digests.by_key.entry(key).or_default()
            };
            *sum = sum.wrapping_add(hasher.finish());
        }
        digests
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;

    #[test]
    fn only_rules_that_can_match_the_client_change_its_digest() {
        let digest = |lines: &[&str]| {
            let rules = Rules(lines.iter().map(|line| line.parse().expect("a rule")).collect());
            RuleIndex::new(&rules).digest(&Subject {
                client_id: "c",
                user: Some("ann"),
                ..Subject::default()
            })
        };
        let deny = "deny client c any a";
        let allow = "allow user ann any #";
        let before = digest(&[deny, allow]);
        assert_eq!(digest(&[deny, allow, "allow user bob any #", "deny client d* any #"]), before);
        for changed in [
            &[allow, deny][..],
            &[allow],
            &[deny, allow, "deny any b"],
            &[deny, allow, "allow share g subscribe a"],
        ] {
            assert_ne!(digest(changed), before, "{changed:?}");
        }
    }
}
