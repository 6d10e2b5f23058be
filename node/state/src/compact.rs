//! Fields without spare capacity. Every node holds every session, so a word here is megabytes per million devices.

use std::ops::Deref;

/// A value with an empty state.
pub(crate) trait Vacant: Clone + 'static {
    fn empty() -> &'static Self;
    /// Whether it equals [`Self::empty`].
    fn is_empty(&self) -> bool;
}

/// A value that takes one word while it is empty.
#[derive(Clone, Debug)]
pub(crate) struct Sparse<T>(Option<Box<T>>);

impl<T> Default for Sparse<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Vacant> Sparse<T> {
    pub(crate) const EMPTY: Self = Self(None);

    /// Frees the value if the change leaves it empty.
    #[inline]
    pub(crate) fn edit<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        let value = self.0.get_or_insert_with(|| Box::new(T::empty().clone()));
        let result = change(value);
        if value.is_empty() {
            self.0 = None;
        }
        result
    }

    /// As [`Self::edit`], for a change that does nothing to an empty value.
    #[inline]
    pub(crate) fn edit_if_any<R: Default>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        if self.0.is_some() { self.edit(change) } else { R::default() }
    }

    pub(crate) fn into_inner(self) -> T {
        self.0.map_or_else(|| T::empty().clone(), |value| *value)
    }
}

impl<T: Vacant> From<T> for Sparse<T> {
    fn from(value: T) -> Self {
        Self((!value.is_empty()).then(|| Box::new(value)))
    }
}

impl<T: Vacant> Deref for Sparse<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::empty())
    }
}

/// Collects into an allocation of the exact size. Shrinking a `Vec` would leave it in its larger block.
pub(crate) fn exact<T>(items: impl ExactSizeIterator<Item = T>) -> Box<[T]> {
    let mut all = Vec::with_capacity(items.len());
    all.extend(items);
    all.into_boxed_slice()
}

pub(crate) fn insert_at<T>(items: &mut Box<[T]>, at: usize, item: T) {
    let mut all = std::mem::take(items).into_vec();
    all.reserve_exact(1);
    all.insert(at, item);
    *items = all.into_boxed_slice();
}

pub(crate) fn remove_at<T>(items: &mut Box<[T]>, at: usize) -> T {
    let mut all = std::mem::take(items).into_vec();
    let item = all.remove(at);
    *items = all.into_boxed_slice();
    item
}
