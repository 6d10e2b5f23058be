//! The subscriptions of one persistent session.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use arcstr::ArcStr;
use serde::{Serialize, Serializer};
use util::heap;

use super::footprint::FilterSizes;
use crate::compact::{exact, insert_at, remove_at};
use crate::subscription::Sub;

/// Up to this many subscriptions are an array, whose totals are computed when needed.
const FEW_MAX: usize = 8;
/// A longer filter would make that slow.
const FEW_FILTER_BYTES_MAX: usize = 256;

/// Ordered by filter. The representation depends only on the contents, so that equal states count equal memory.
#[derive(Clone, Debug)]
pub(crate) struct Subs(Repr);

#[derive(Clone, Debug)]
enum Repr {
    Few(Box<[(ArcStr, Sub)]>),
    /// Shared with the versions of the session that snapshots hold, so that a reconnect does not copy it.
    Many(Arc<Many>),
}

#[derive(Clone, Debug)]
struct Many {
    subs: BTreeMap<ArcStr, Sub>,
    sizes: FilterSizes,
}

fn are_few<'a>(mut filters: impl ExactSizeIterator<Item = &'a ArcStr>) -> bool {
    filters.len() <= FEW_MAX && filters.all(|filter| filter.len() <= FEW_FILTER_BYTES_MAX)
}

fn position(few: &[(ArcStr, Sub)], filter: &str) -> Result<usize, usize> {
    few.binary_search_by(|(other, _)| other.as_str().cmp(filter))
}

impl Default for Subs {
    fn default() -> Self {
        Self(Repr::Few(Box::default()))
    }
}

impl Subs {
    /// `subs` are ordered by filter, without duplicates.
    pub(super) fn from_sorted(subs: Vec<(ArcStr, Sub)>) -> Self {
        if are_few(subs.iter().map(|(filter, _)| filter)) {
            return Self(Repr::Few(subs.into_boxed_slice()));
        }
        let sizes = FilterSizes::of(subs.iter().map(|(filter, _)| filter.as_str()));
        Self(Repr::Many(Arc::new(Many { subs: subs.into_iter().collect(), sizes })))
    }

    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Repr::Few(few) => few.len(),
            Repr::Many(many) => many.subs.len(),
        }
    }

    pub(crate) fn get(&self, filter: &str) -> Option<&Sub> {
        self.get_key_value(filter).map(|(_, sub)| sub)
    }

    pub(crate) fn get_key_value(&self, filter: &str) -> Option<(&ArcStr, &Sub)> {
        match &self.0 {
            Repr::Few(few) => position(few, filter).ok().map(|at| (&few[at].0, &few[at].1)),
            Repr::Many(many) => many.subs.get_key_value(filter),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ArcStr, &Sub)> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    pub(crate) fn range<'a>(
        &'a self,
        bounds: (Bound<&str>, Bound<&str>),
    ) -> impl Iterator<Item = (&'a ArcStr, &'a Sub)> + use<'a> {
        let (few, many) = match &self.0 {
            Repr::Few(few) => {
                let is_within =
                    |(filter, _): &(ArcStr, Sub)| RangeBounds::<str>::contains(&bounds, filter.as_str());
                let from = &few[few.iter().position(is_within).unwrap_or(few.len())..];
                (&from[..from.partition_point(is_within)], None)
            }
            Repr::Many(many) => (&[][..], Some(many.subs.range::<str, _>(bounds))),
        };
        few.iter().map(|(filter, sub)| (filter, sub)).chain(many.into_iter().flatten())
    }

    /// Adds or replaces a subscription.
    pub(crate) fn insert(&mut self, filter: ArcStr, sub: Sub) {
        match &mut self.0 {
            Repr::Few(few) => match position(few, &filter) {
                Ok(at) => few[at].1 = sub,
                Err(at) => {
                    insert_at(few, at, (filter, sub));
                    *self = Self::from_sorted(std::mem::take(few).into_vec());
                }
            },
            // Most clients repeat their subscriptions after every reconnect.
            Repr::Many(many) if many.subs.get(&filter) == Some(&sub) => {}
            Repr::Many(many) => {
                let many = Arc::make_mut(many);
                if many.subs.insert(filter.clone(), sub).is_none() {
                    many.sizes.add(&filter);
                }
            }
        }
    }

    /// Returns the filter if there was such a subscription.
    pub(crate) fn remove(&mut self, filter: &str) -> Option<ArcStr> {
        match &mut self.0 {
            Repr::Few(few) => position(few, filter).ok().map(|at| remove_at(few, at).0),
            Repr::Many(many) => {
                let many = Arc::make_mut(many);
                let (filter, _) = many.subs.remove_entry(filter)?;
                many.sizes.remove(&filter);
                if are_few(many.subs.keys()) {
                    self.0 = Repr::Few(exact(std::mem::take(&mut many.subs).into_iter()));
                }
                Some(filter)
            }
        }
    }

    pub(super) fn sizes(&self) -> FilterSizes {
        match &self.0 {
            Repr::Few(few) => FilterSizes::of(few.iter().map(|(filter, _)| filter.as_str())),
            Repr::Many(many) => many.sizes,
        }
    }

    /// Without the text of the filters.
    pub(super) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Few(few) => heap::block(size_of_val(&**few)),
            Repr::Many(many) => heap::arc(size_of::<Many>()) + heap::btree::<(ArcStr, Sub)>(many.subs.len()),
        }
    }
}

/// As a `Vec` of filters and subscriptions.
impl Serialize for Subs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Repr::Few(few) => serializer.collect_seq(few),
            Repr::Many(many) => serializer.collect_seq(&many.subs),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::StoredOptions;

    proptest! {
        #[test]
        fn it_is_an_ordered_map_in_either_representation(
            steps in prop::collection::vec((any::<bool>(), 0..2 * FEW_MAX, 0..9u32), 0..80),
        ) {
            let name = |n: usize| if n == 3 { "3".repeat(FEW_FILTER_BYTES_MAX + 1) } else { format!("{n}/#") };
            let (mut subs, mut model) = (Subs::default(), BTreeMap::new());
            for (is_insert, n, id) in steps {
                let (filter, sub) = (ArcStr::from(name(n)), Sub { options: StoredOptions::default(), id });
                if is_insert {
                    subs.insert(filter.clone(), sub);
                    model.insert(filter.clone(), sub);
                } else {
                    prop_assert_eq!(subs.remove(&filter), model.remove_entry(&filter).map(|(filter, _)| filter));
                }
                prop_assert_eq!((subs.len(), subs.get(&filter)), (model.len(), model.get(&filter)));
                prop_assert!(subs.iter().eq(&model));
                let bounds = (Bound::Excluded("10/#"), Bound::Excluded("5/#"));
                prop_assert!(subs.range(bounds).eq(model.range::<str, _>(bounds)));
                let loaded = Subs::from_sorted(model.clone().into_iter().collect());
                prop_assert_eq!((subs.heap_bytes(), subs.sizes()), (loaded.heap_bytes(), loaded.sizes()));
                prop_assert_eq!(postcard::to_vec(&subs), postcard::to_vec(&model));
            }
        }
    }
}
