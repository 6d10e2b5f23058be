//! The keys under which rules are filed by their conditions. A key is a hash: a collision only adds candidates.

use std::hash::{BuildHasher, Hash};
use std::net::IpAddr;

use foldhash::fast::FixedState;

use crate::Network;
use crate::rules::name::{NamePattern, Names};
use crate::rules::{Effect, Rule};

pub(super) type Key = u64;

/// How a key is derived from a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Shape {
    /// The key includes the tenant.
    has_tenant: bool,
    condition: Condition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Condition {
    None,
    /// A name condition, with its index into [`Conditions::names`].
    Name(usize, Affix),
    Network {
        prefix_bits: u8,
    },
    /// Deny rules for any network match then.
    UnknownAddress,
}

/// The part of a name that a pattern fixes, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Affix {
    Whole,
    Prefix(usize),
    Suffix(usize),
}

impl Affix {
    /// A pattern's text before its first `*`, or else after its last. `None`: that is empty.
    fn of_pattern(pattern: &str, is_prefix: bool) -> Option<Self> {
        match pattern.find('*').zip(pattern.rfind('*')) {
            None => is_prefix.then_some(Self::Whole),
            Some((first, _)) if is_prefix => (first > 0).then_some(Self::Prefix(first)),
            Some((_, last)) => (last + 1 < pattern.len()).then(|| Self::Suffix(pattern.len() - last - 1)),
        }
    }

    fn of(self, name: &str) -> Option<&[u8]> {
        let name = name.as_bytes();
        match self {
            Self::Whole => Some(name),
            Self::Prefix(bytes) => name.get(..bytes),
            Self::Suffix(bytes) => name.get(name.len().checked_sub(bytes)?..),
        }
    }
}

/// What the conditions of rules are compared with.
pub(in crate::rules) struct Conditions<'a> {
    tenant: Option<&'a str>,
    /// The forms of the username, the client ID and the share group.
    names: [[Option<&'a str>; 2]; 3],
    address: Option<IpAddr>,
}

impl<'a> Conditions<'a> {
    pub(super) fn of_client(names: &'a Names<'_>, share: Option<&'a str>) -> Self {
        Self {
            tenant: names.subject.tenant.map(mqtt::Tenant::name),
            names: [names.user_forms(), names.client_forms(), [share, None]],
            address: names.subject.address,
        }
    }

    /// Finds the rules whose conditions include those of `rule`.
    pub fn of_rule(rule: &'a Rule) -> Self {
        let forms = |name: &'a Option<NamePattern>| name.as_ref().map_or([None; 2], NamePattern::forms);
        Self {
            tenant: rule.tenant(),
            names: [forms(&rule.who.user), forms(&rule.who.client), [rule.share.as_deref(), None]],
            address: rule.who.network.map(|network| *network.addresses().start()),
        }
    }

    pub(super) fn for_each_key(&self, shapes: &[Shape], mut visit: impl FnMut(Key)) {
        for &Shape { has_tenant, condition } in shapes {
            if has_tenant && self.tenant.is_none() {
                continue;
            }
            let tenant = self.tenant.filter(|_| has_tenant);
            match condition {
                Condition::UnknownAddress if self.address.is_some() => {}
                Condition::None | Condition::UnknownAddress => visit(keyed(tenant, condition, ()).1),
                Condition::Name(name, affix) => {
                    for part in self.names[name].into_iter().flatten().filter_map(|form| affix.of(form)) {
                        visit(keyed(tenant, condition, part).1);
                    }
                }
                Condition::Network { prefix_bits } => {
                    if let Some(network) = self.address.and_then(|address| Network::of(address, prefix_bits))
                    {
                        visit(keyed(tenant, condition, network).1);
                    }
                }
            }
        }
    }
}

fn keyed(tenant: Option<&str>, condition: Condition, value: impl Hash) -> (Shape, Key) {
    let key = FixedState::default().hash_one((tenant, condition, value));
    (Shape { has_tenant: tenant.is_some(), condition }, key)
}

/// The key of a rule that has no [`choices`].
pub(super) fn unconditional(rule: &Rule) -> (Shape, Key) {
    keyed(rule.tenant(), Condition::None, ())
}

/// The ways to file a rule. Each is a non-empty set of keys, of which every client that the rule matches has one.
pub(super) fn choices(rule: &Rule) -> Vec<Vec<(Shape, Key)>> {
    let Conditions { tenant, names, .. } = Conditions::of_rule(rule);
    let mut choices = Vec::new();
    for (name, forms) in names.into_iter().enumerate().filter(|(_, forms)| forms[0].is_some()) {
        for is_prefix in [true, false] {
            let keys = forms.into_iter().flatten().map(|pattern| {
                let affix = Affix::of_pattern(pattern, is_prefix)?;
                Some(keyed(tenant, Condition::Name(name, affix), affix.of(pattern)?))
            });
            choices.extend(keys.collect::<Option<Vec<_>>>());
        }
    }
    if let Some(network) = rule.who.network {
        let mut keys =
            vec![keyed(tenant, Condition::Network { prefix_bits: network.prefix_bits() }, network)];
        keys.extend((rule.effect == Effect::Deny).then(|| keyed(tenant, Condition::UnknownAddress, ())));
        choices.push(keys);
    }
    choices
}
