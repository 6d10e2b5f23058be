//! Sparkplug B's topic namespace, and what a birth certificate declares. Payloads are decoded in `sql`.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::topic::{matches, parse_share};

const NAMESPACE: &str = "spBv1.0";

/// `spBv1.0/GROUP/TYPE/EDGE_NODE[/DEVICE]`, behind any prefix, such as a tenant's or a bridge's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic<'a> {
    /// All levels before the message type.
    group: &'a str,
    is_birth: bool,
    edge_node: &'a str,
    device: Option<&'a str>,
}

impl<'a> Topic<'a> {
    pub fn parse(topic: &'a str) -> Option<Self> {
        let (rest, last) = topic.rsplit_once('/')?;
        Self::split(rest, Some(last)).or_else(|| Self::split(topic, None))
    }

    fn split(topic: &'a str, device: Option<&'a str>) -> Option<Self> {
        let (rest, edge_node) = topic.rsplit_once('/')?;
        let (group, message_type) = rest.rsplit_once('/')?;
        let verb = message_type.strip_prefix(if device.is_some() { 'D' } else { 'N' })?;
        let (namespace, _) = group.rsplit_once('/')?;
        (matches!(verb, "BIRTH" | "DATA" | "CMD" | "DEATH") && ends_with_namespace(namespace))
            .then_some(Self { group, is_birth: verb == "BIRTH", edge_node, device })
    }

    pub fn is_birth(&self) -> bool {
        self.is_birth
    }

    /// The topic of the birth that declares this topic's metrics.
    pub fn birth(&self) -> String {
        let Self { group, edge_node, .. } = self;
        match self.device {
            Some(device) => format!("{group}/DBIRTH/{edge_node}/{device}"),
            None => format!("{group}/NBIRTH/{edge_node}"),
        }
    }

    /// The topic on which its edge node takes commands.
    pub fn node_command(&self) -> String {
        format!("{}/NCMD/{}", self.group, self.edge_node)
    }

    /// For a device, the topic of its edge node's birth.
    pub fn parent_birth(&self) -> Option<String> {
        self.device.map(|_| Self { device: None, ..*self }.birth())
    }
}

fn ends_with_namespace(levels: &str) -> bool {
    levels.strip_suffix(NAMESPACE).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('/'))
}

/// Whether this is a host application's `spBv1.0/STATE/HOST`, whose payload is JSON.
pub fn is_state(topic: &str) -> bool {
    topic.rsplit_once('/').and_then(|(rest, _)| rest.strip_suffix("/STATE")).is_some_and(ends_with_namespace)
}

/// The further filters that a subscriber to `filters` needs to receive the corresponding births.
pub fn birth_filters(filters: &[Box<str>]) -> Vec<Box<str>> {
    let mut added: Vec<Box<str>> = Vec::new();
    for filter in filters {
        // Every member of a shared subscription needs every birth.
        let filter = parse_share(filter).map_or(&**filter, |(_, filter)| filter);
        let levels: Vec<&str> = filter.split('/').collect();
        let by_type = levels.iter().position(|level| matches!(*level, "NDATA" | "DDATA" | "NCMD" | "DCMD"));
        let by_namespace = levels.iter().rposition(|level| *level == NAMESPACE);
        let Some(start) = by_namespace.or_else(|| by_type?.checked_sub(2)) else { continue };
        let level = |at: usize| levels.get(start + at).copied().filter(|level| *level != "#").unwrap_or("+");
        if level(1) == "STATE" {
            continue;
        }
        let group = format!("{}/{}", levels[..=start].join("/"), level(1));
        let of_node = format!("{group}/NBIRTH/{}", level(3));
        let of_device =
            (!level(2).starts_with('N')).then(|| format!("{group}/DBIRTH/{}/{}", level(3), level(4)));
        for birth in [Some(of_node), of_device].into_iter().flatten() {
            if !filters.iter().chain(&added).any(|known| covers(known, &birth)) {
                added.push(birth.into());
            }
        }
    }
    added
}

/// `birth` has no `#`. No level of a filter is this control character, so only a wildcard matches it.
fn covers(filter: &str, birth: &str) -> bool {
    matches(filter, &birth.replace('+', "\u{1}"))
}

/// A metric that a birth declares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Declaration {
    scope: Scope,
    /// Its place in [`MetricTable::names`].
    name: Range<u32>,
    alias: Option<u64>,
    datatype: u8,
}

/// The metrics of a payload, or the members of one template instance. Each scope has its own names and aliases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Scope(u32);

impl Scope {
    pub const PAYLOAD: Self = Self(0);
}

/// An entry of a [`MetricTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeclaredMetric<'a> {
    pub name: &'a str,
    /// 0 if the birth has none.
    pub datatype: u8,
    pub members: Scope,
}

/// The names, aliases and data types of a birth, without its values. It is part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricTable {
    names: String,
    metrics: Vec<Declaration>,
    /// Indexes of `metrics`, sorted by scope and alias. An alias that is declared twice is left out.
    by_alias: Vec<u32>,
    /// The same for names.
    by_name: Vec<u32>,
}

impl MetricTable {
    /// Adds a metric, and returns the scope of its members. The caller bounds [`Self::size_bytes`] far below 4 GiB.
    pub fn declare(&mut self, scope: Scope, name: &str, alias: Option<u64>, datatype: u8) -> Scope {
        let start = self.names.len() as u32;
        self.names.push_str(name);
        self.metrics.push(Declaration { scope, name: start..self.names.len() as u32, alias, datatype });
        Scope(self.metrics.len() as u32)
    }

    /// Builds the indexes, after the last [`Self::declare`].
    #[must_use]
    pub fn indexed(mut self) -> Self {
        self.by_alias = self.index(|metric| Some((metric.scope, metric.alias?)));
        self.by_name = self.index(|metric| Some((metric.scope, self.name(metric))));
        self.names.shrink_to_fit();
        self.metrics.shrink_to_fit();
        self
    }

    fn index<K: Ord>(&self, key: impl Fn(&Declaration) -> Option<K>) -> Vec<u32> {
        let mut keys: Vec<(K, u32)> =
            self.metrics.iter().zip(0..).filter_map(|(metric, at)| Some((key(metric)?, at))).collect();
        keys.sort_unstable();
        keys.chunk_by(|a, b| a.0 == b.0).filter(|run| run.len() == 1).map(|run| run[0].1).collect()
    }

    pub fn by_alias(&self, scope: Scope, alias: u64) -> Option<DeclaredMetric<'_>> {
        self.find(&self.by_alias, (scope, Some(alias)), |metric| (metric.scope, metric.alias))
    }

    pub fn by_name(&self, scope: Scope, name: &str) -> Option<DeclaredMetric<'_>> {
        self.find(&self.by_name, (scope, name), |metric| (metric.scope, self.name(metric)))
    }

    fn find<K: Ord>(
        &self,
        index: &[u32],
        wanted: K,
        key: impl Fn(&Declaration) -> K,
    ) -> Option<DeclaredMetric<'_>> {
        let found = index.binary_search_by(|at| key(&self.metrics[*at as usize]).cmp(&wanted)).ok()?;
        let (metric, members) = (&self.metrics[index[found] as usize], Scope(index[found] + 1));
        Some(DeclaredMetric { name: self.name(metric), datatype: metric.datatype, members })
    }

    fn name(&self, metric: &Declaration) -> &str {
        &self.names[metric.name.start as usize..metric.name.end as usize]
    }

    /// Approximate memory. `apply` evicts by this number, so changing it needs a feature level.
    pub fn size_bytes(&self) -> usize {
        128 + self.names.len() + 40 * self.metrics.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_names_its_birth_behind_any_prefix() {
        for (topic, birth) in [
            ("spBv1.0/g/NDATA/e", Some("spBv1.0/g/NBIRTH/e")),
            ("spBv1.0/g/DCMD/e/d", Some("spBv1.0/g/DBIRTH/e/d")),
            ("$tenant/spBv1.0/spBv1.0/g/DDATA/e/d", Some("$tenant/spBv1.0/spBv1.0/g/DBIRTH/e/d")),
            ("spBv1.0/g/DDATA/e", None),
            ("spBv1.0/g/NDATA/e/d", None),
            ("xspBv1.0/g/NDATA/e", None),
            ("spBv1.0/STATE/host", None),
        ] {
            assert_eq!(Topic::parse(topic).map(|topic| topic.birth()).as_deref(), birth, "{topic}");
        }
    }

    #[test]
    fn birth_filters_are_as_narrow_as_the_filters_and_do_not_repeat_them() {
        for (filters, expected) in [
            ("spBv1.0/+/DDATA/#", "spBv1.0/+/NBIRTH/+ spBv1.0/+/DBIRTH/+/+"),
            ("$share/s/site/spBv1.0/g/NDATA/e", "site/spBv1.0/g/NBIRTH/e"),
            ("+/g/NDATA/+ +/g/DDATA/e/d", "+/g/NBIRTH/+ +/g/DBIRTH/e/d"),
            ("spBv1.0/g/+/e/d", "spBv1.0/g/NBIRTH/e"),
            ("spBv1.0/# # a/b spBv1.0/STATE/+", ""),
        ] {
            let filters: Vec<Box<str>> = filters.split(' ').map(Into::into).collect();
            assert_eq!(birth_filters(&filters).join(" "), expected);
        }
    }
}
