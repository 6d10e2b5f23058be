//! The persistent sessions that subscribe to a filter, shared subscriptions aside.

use std::sync::Arc;

use mqtt::QoS;
use smallvec::SmallVec;
use util::heap;

use crate::AtQos0;
use crate::cow_set::CowSet;
use crate::subscription::Sub;

/// The persistent sessions that subscribe to one filter. Most filters have one, which needs no allocation.
#[derive(Debug, Default)]
pub(crate) enum Subscribers {
    #[default]
    None,
    /// Its flags say whether it is [parked](Many::parked).
    One(Arc<str>, Sub),
    Many(Box<Many>),
}

/// Subscriptions, ordered by client id.
#[derive(Debug, Default)]
struct ByClient(CowSet<(Arc<str>, Sub)>);

impl ByClient {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Sub)> {
        self.0.items().map(|(client, sub)| (client, sub))
    }

    fn get(&self, client: &str) -> Option<&Sub> {
        self.0.find_by(|(other, _)| (**other).cmp(client)).map(|(_, sub)| sub)
    }

    fn insert(&mut self, client: Arc<str>, sub: Sub) -> Option<Sub> {
        self.0.replace_by((client, sub), |a, b| a.0.cmp(&b.0)).map(|(_, old)| old)
    }

    fn remove(&mut self, client: &str) -> Option<(Arc<str>, Sub)> {
        self.0.remove_by(|(other, _)| (**other).cmp(client))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Many {
    subs: ByClient,
    /// Offline sessions that follow the filter's feed, which a publish need not visit. Visiting one has no effect, so
    /// nodes may differ in which of them are here.
    parked: ByClient,
    /// How many of them have a QoS above 0.
    durable: usize,
}

impl Many {
    fn insert(&mut self, client: Arc<str>, sub: Sub, is_parked: bool) {
        let Self { subs, parked, .. } = self;
        let (from, to) = if is_parked { (subs, parked) } else { (parked, subs) };
        let moved = from.remove(&client).map(|(_, old)| old);
        let old = to.insert(client, sub).or(moved);
        self.durable -= usize::from(old.is_some_and(|s| s.is_durable()));
        self.durable += usize::from(sub.is_durable());
    }
}

impl Subscribers {
    /// All of them, in the order of client ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Sub)> {
        let parked = if let Self::Many(many) = self { Some(many.parked.iter()) } else { None };
        let parked = self.sole(true).into_iter().chain(parked.into_iter().flatten());
        let (mut active, mut parked) = (self.active().peekable(), parked.peekable());
        std::iter::from_fn(move || match (active.peek(), parked.peek()) {
            (Some(a), Some(p)) if p.0 < a.0 => parked.next(),
            (Some(_), _) => active.next(),
            (None, _) => parked.next(),
        })
    }

    /// Those that a publish has to visit, in the order of client ids.
    pub(crate) fn active(&self) -> impl Iterator<Item = (&Arc<str>, &Sub)> {
        let many = if let Self::Many(many) = self { Some(many.subs.iter()) } else { None };
        self.sole(false).into_iter().chain(many.into_iter().flatten())
    }

    #[inline]
    fn sole(&self, is_parked: bool) -> Option<(&Arc<str>, &Sub)> {
        match self {
            Self::One(client, sub) if sub.options.flags.is_parked() == is_parked => Some((client, sub)),
            _ => None,
        }
    }

    fn one(client: Arc<str>, mut sub: Sub, is_parked: bool) -> Self {
        sub.options.flags.set_parked(is_parked);
        Self::One(client, sub)
    }

    /// The active ones whose client ids follow `client`.
    pub(crate) fn after<'a>(
        &'a self,
        client: &str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Sub)> + use<'a> {
        let (one, many) = match self {
            Self::One(only, _) if **only > *client => (self.sole(false), None),
            Self::Many(many) => (
                None,
                Some(
                    many.subs
                        .0
                        .items_after(|(other, _)| **other <= *client)
                        .map(|(client, sub)| (client, sub)),
                ),
            ),
            _ => (None, None),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(..) => 1,
            Self::Many(many) => many.subs.len() + many.parked.len(),
        }
    }

    /// Estimated memory. It does not depend on which sessions are parked.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Many(_) => {
                heap::block(size_of::<Many>()) + CowSet::<(Arc<str>, Sub)>::typical_bytes(self.len())
            }
            _ => 0,
        }
    }

    pub(crate) fn get(&self, client: &str) -> Option<&Sub> {
        match self {
            Self::One(only, sub) if **only == *client => Some(sub),
            Self::Many(many) => many.subs.get(client).or_else(|| many.parked.get(client)),
            _ => None,
        }
    }

    pub(crate) fn set_parked(&mut self, client: &str, is_parked: bool) {
        let many = match self {
            Self::One(only, sub) if **only == *client => return sub.options.flags.set_parked(is_parked),
            Self::Many(many) => many,
            _ => return,
        };
        let Many { subs, parked, .. } = &mut **many;
        let (from, to) = if is_parked { (subs, parked) } else { (parked, subs) };
        if let Some((client, sub)) = from.remove(client) {
            to.insert(client, sub);
        }
    }

    pub(crate) fn active_len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_, sub) => usize::from(!sub.options.flags.is_parked()),
            Self::Many(many) => many.subs.len(),
        }
    }

    pub(crate) fn insert(&mut self, client: &Arc<str>, sub: Sub, is_parked: bool) {
        match self {
            Self::Many(many) => many.insert(Arc::clone(client), sub, is_parked),
            Self::One(only, old) if *only != *client => {
                let mut many = Many::default();
                let was_parked = old.options.flags.is_parked();
                old.options.flags.set_parked(false);
                many.insert(Arc::clone(only), *old, was_parked);
                many.insert(Arc::clone(client), sub, is_parked);
                *self = Self::Many(Box::new(many));
            }
            _ => *self = Self::one(Arc::clone(client), sub, is_parked),
        }
    }

    pub(crate) fn remove(&mut self, client: &str) {
        match self {
            Self::One(only, _) if **only == *client => *self = Self::None,
            Self::Many(many) => {
                if let Some((_, sub)) = many.subs.remove(client).or_else(|| many.parked.remove(client)) {
                    many.durable -= usize::from(sub.is_durable());
                }
                let first = many.subs.0.items().chain(many.parked.0.items()).next();
                if let Some((only, sub)) = first.filter(|_| many.subs.len() + many.parked.len() == 1).cloned()
                {
                    *self = Self::one(only, sub, many.parked.len() == 1);
                }
            }
            _ => {}
        }
    }

    /// Whether any of them gets `publisher`'s messages at QoS 1 or 2.
    pub(crate) fn is_durable_for(&self, publisher: &str) -> bool {
        match self {
            Self::None => false,
            Self::One(client, sub) => sub.is_durable() && !sub.excludes(client, publisher),
            Self::Many(many) => {
                let excluded = self.get(publisher).is_some_and(|s| s.is_durable() && s.options.no_local);
                many.durable > usize::from(excluded)
            }
        }
    }
}

/// One copy of a message for a session; see [`Overlap`](crate::Overlap).
#[derive(Debug)]
pub(crate) struct Hit<'a> {
    pub client: &'a Arc<str>,
    key: u32,
    /// The highest granted; the QoS of the message may be lower.
    pub qos: QoS,
    pub retain_as_published: bool,
    pub ids: SmallVec<u32, 4>,
}

impl Hit<'_> {
    fn absorb(&mut self, other: &mut Self) {
        self.qos = self.qos.max(other.qos);
        self.retain_as_published |= other.retain_as_published;
        if self.key == 0 {
            self.ids.append(&mut other.ids);
        }
    }
}

impl From<&Hit<'_>> for AtQos0 {
    fn from(hit: &Hit<'_>) -> Self {
        Self {
            client: Arc::clone(hit.client),
            subscription_ids: hit.ids.clone(),
            retain_as_published: hit.retain_as_published,
        }
    }
}

/// The copies of `publisher`'s message, by client id. `matching`: the subscribers of each filter that matches.
pub(crate) fn hits<'a>(
    matching: impl Iterator<Item = impl Iterator<Item = (&'a Arc<str>, &'a Sub)>>,
    publisher: &str,
) -> Vec<Hit<'a>> {
    let mut hits: Vec<Hit<'_>> = Vec::new();
    let mut filters = 0;
    for subscribers in matching {
        filters += 1;
        hits.extend(subscribers.filter(|(client, sub)| !sub.excludes(client, publisher)).map(
            |(client, sub)| Hit {
                client,
                key: sub.copy_key(),
                qos: sub.options.qos,
                retain_as_published: sub.options.retain_as_published,
                ids: std::iter::once(sub.id).filter(|id| *id != 0).collect(),
            },
        ));
    }
    if filters > 1 {
        hits.sort_by_key(|hit| (hit.client, hit.key));
        hits.dedup_by(|next, kept| {
            let same = (next.client, next.key) == (kept.client, kept.key);
            if same {
                kept.absorb(next);
            }
            same
        });
        for hit in &mut hits {
            hit.ids.sort_unstable();
        }
    }
    hits
}

/// One hit per session, at the highest QoS of its copies.
pub(crate) fn per_session(mut hits: Vec<Hit<'_>>) -> Vec<Hit<'_>> {
    hits.dedup_by(|next, kept| {
        let same = next.client == kept.client;
        if same {
            kept.absorb(next);
        }
        same
    });
    hits
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::StoredOptions;

    proptest! {
        #[test]
        fn exactly_the_unparked_are_visited_however_many_subscribe(
            steps in prop::collection::vec((0..3u8, 0..3u8, any::<bool>()), 0..30),
        ) {
            let (mut subscribers, mut model) = (Subscribers::None, BTreeMap::new());
            for (kind, client, is_parked) in steps {
                let client: Arc<str> = client.to_string().into();
                if kind == 0 {
                    subscribers.insert(&client, Sub { options: StoredOptions::default(), id: 0 }, is_parked);
                    model.insert(client, is_parked);
                } else if kind == 1 {
                    subscribers.set_parked(&client, is_parked);
                    model.entry(client).and_modify(|old| *old = is_parked);
                } else {
                    subscribers.remove(&client);
                    model.remove(&client);
                }
                let active = || model.keys().filter(|client| !model[*client]);
                prop_assert!(subscribers.iter().map(|(client, _)| client).eq(model.keys()));
                prop_assert!(subscribers.active().map(|(client, _)| client).eq(active()));
                prop_assert!(subscribers.after("").map(|(client, _)| client).eq(active()));
                prop_assert_eq!((subscribers.len(), subscribers.active_len()), (model.len(), active().count()));
            }
        }
    }
}
