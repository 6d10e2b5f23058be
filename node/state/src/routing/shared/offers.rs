//! Finds a client's shared subscriptions in which messages wait.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use util::linear::LinearMap;

/// By client id: its shared subscriptions with waiting messages. Without this, every acknowledgement would
/// search all subscriptions of the client.
///
/// A subscription without waiting messages stays until [`Self::next`] meets it: messages may soon wait in it
/// again, and removing it from all members of a large group takes time.
#[derive(Debug, Default)]
pub(super) struct Offers(LinearMap<Arc<str>, BTreeSet<Arc<str>>>);

impl Offers {
    pub(super) fn add(&mut self, client: &Arc<str>, full: &Arc<str>) {
        let offers = self.0.get_or_insert_with(&**client, || (Arc::clone(client), BTreeSet::new()));
        offers.insert(Arc::clone(full));
    }

    pub(super) fn remove(&mut self, client: &str, full: &str) {
        if let Some(offers) = self.0.get_mut(client) {
            offers.remove(full);
            if offers.is_empty() {
                self.0.remove(client);
            }
        }
    }

    /// The client's first subscription after `after` in which something `waits`.
    pub(super) fn next(
        &mut self,
        client: &str,
        after: Option<&str>,
        waits: impl Fn(&str) -> bool,
    ) -> Option<Arc<str>> {
        let behind: (Bound<&str>, Bound<&str>) =
            (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        loop {
            let next = Arc::clone(self.0.get(client)?.range::<str, _>(behind).next()?);
            if waits(&next) {
                return Some(next);
            }
            self.remove(client, &next);
        }
    }
}
