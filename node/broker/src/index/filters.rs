//! The filters of one connection.

use std::collections::HashSet;
use std::sync::Arc;

use state::clean_subscription_cost;

use super::is_shared;

/// The filters of a connection that has any.
#[derive(Debug)]
pub enum Filters {
    /// Most clients have one, which then needs no set of its own.
    One(Arc<str>),
    More(Box<More>),
}

/// At least two filters.
#[derive(Debug, Default)]
pub struct More {
    all: HashSet<Arc<str>>,
    /// The number of shared subscriptions among them.
    shared: usize,
    cost: usize,
}

impl More {
    fn insert(&mut self, filter: Arc<str>) {
        self.shared += usize::from(is_shared(&filter));
        self.cost += clean_subscription_cost(&filter);
        self.all.insert(filter);
    }
}

impl Filters {
    /// Adds a filter that is not there.
    pub fn push(&mut self, filter: Arc<str>) {
        match self {
            Self::One(only) => {
                let mut more = Box::<More>::default();
                more.insert(only.clone());
                more.insert(filter);
                *self = Self::More(more);
            }
            Self::More(more) => more.insert(filter),
        }
    }

    /// Removes a filter that is there, and is not the only one.
    pub fn remove(&mut self, filter: &str) {
        let Self::More(more) = self else { return };
        more.all.remove(filter);
        more.cost -= clean_subscription_cost(filter);
        more.shared -= usize::from(is_shared(filter));
        if more.all.len() > 1 {
            return more.all.shrink_to(2 * more.all.len());
        }
        let last = more.all.drain().next();
        if let Some(last) = last {
            *self = Self::One(last);
        }
    }

    /// Replaces a filter with an equal one, so that both share their memory.
    pub fn share(&mut self, filter: &Arc<str>) {
        match self {
            Self::One(only) if *only == *filter => *only = filter.clone(),
            Self::More(more) if more.all.contains(filter) => drop(more.all.replace(filter.clone())),
            _ => {}
        }
    }

    pub fn contains(&self, filter: &str) -> bool {
        match self {
            Self::One(only) => **only == *filter,
            Self::More(more) => more.all.contains(filter),
        }
    }

    /// In no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let (one, more) = match self {
            Self::One(only) => (Some(only), None),
            Self::More(more) => (None, Some(more.all.iter())),
        };
        one.into_iter().chain(more.into_iter().flatten()).map(|filter| &**filter)
    }

    pub fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::More(more) => more.all.len(),
        }
    }

    /// The number of shared subscriptions.
    pub fn shared(&self) -> usize {
        match self {
            Self::One(only) => usize::from(is_shared(only)),
            Self::More(more) => more.shared,
        }
    }

    /// What the connection's owner is charged for them, in bytes.
    pub fn cost(&self) -> usize {
        match self {
            Self::One(only) => clean_subscription_cost(only),
            Self::More(more) => more.cost,
        }
    }

    pub fn into_vec(self) -> Vec<Arc<str>> {
        match self {
            Self::One(only) => vec![only],
            Self::More(more) => more.all.into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_and_more_are_the_same_set() {
        let name = |n: usize| if n.is_multiple_of(3) { format!("$share/g/{n}") } else { n.to_string() };
        let mut filters = Filters::One(name(0).into());
        for n in 1..100 {
            filters.push(name(n).into());
            assert!(filters.contains(&name(n)) && filters.contains(&name(0)) && !filters.contains("100"));
            assert_eq!((filters.len(), filters.shared()), (n + 1, n / 3 + 1));
        }
        for n in 0..99 {
            filters.remove(&name(n));
            assert!(!filters.contains(&name(n)), "{n}");
            assert_eq!((filters.len(), filters.iter().count()), (99 - n, 99 - n));
        }
        assert!(matches!(filters, Filters::One(_)));
        assert_eq!((filters.shared(), filters.into_vec()), (1, vec![name(99).into()]));
    }
}
