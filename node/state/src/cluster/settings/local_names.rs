//! Finds the users of tenants by their local names, for logins on a listener that tenants share.

use std::borrow::Borrow;
use std::sync::Arc;

use mqtt::tenant;
use util::heap;

use crate::cow::CowMap;

/// The memory of a user whose local name an older user has, with the spare capacity of its list.
const YOUNGER_BYTES: usize = 2 * size_of::<Arc<str>>();

/// `None`: the user is outside tenants, or its local name could pass for another user's global one.
fn local_name(global: &str) -> Option<&str> {
    Some(tenant::split_name(global)?.1).filter(|local| !local.starts_with(tenant::PREFIX))
}

/// A global name that is looked up by its local part, so that the index stores no names of its own.
#[derive(Clone, Debug)]
struct Oldest(Arc<str>);

impl Borrow<str> for Oldest {
    fn borrow(&self) -> &str {
        local_name(&self.0).unwrap_or_default()
    }
}

/// The users with each local name, in the order of their creation. The oldest are checked first, so a new user cannot
/// displace an existing one.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalNames {
    users: CowMap<Vec<Arc<str>>, Oldest>,
    younger: usize,
}

impl LocalNames {
    /// Adds a new user.
    pub(super) fn insert(&mut self, global: &Arc<str>) {
        let Some(local) = local_name(global) else { return };
        if let Some(younger) = self.users.get_mut(local) {
            younger.push(Arc::clone(global));
            self.younger += 1;
        } else {
            self.users.insert(Oldest(Arc::clone(global)), Vec::new());
        }
    }

    /// Removes an existing user.
    pub(super) fn remove(&mut self, global: &str) {
        let Some(local) = local_name(global) else { return };
        if self.is_younger(global) {
            self.users
                .get_mut(local)
                .into_iter()
                .for_each(|younger| younger.retain(|name| **name != *global));
            self.younger -= 1;
        } else if let Some(mut younger) = self.users.remove(local).filter(|younger| !younger.is_empty()) {
            self.users.insert(Oldest(younger.remove(0)), younger);
            self.younger -= 1;
        }
    }

    /// The global names of the users with this local name, oldest first.
    pub(super) fn get<'a>(&'a self, local: &str) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        let entry = self.users.get_key_value(local).into_iter();
        entry.flat_map(|(oldest, younger)| [&oldest.0].into_iter().chain(younger))
    }

    /// Whether an older user has the same local name as this one.
    pub(super) fn is_younger(&self, global: &str) -> bool {
        local_name(global).and_then(|local| self.get(local).next()).is_some_and(|oldest| **oldest != *global)
    }

    /// All users for which [`Self::is_younger`] holds. Those with the same local name come oldest first.
    pub(super) fn all_younger(&self) -> impl Iterator<Item = &Arc<str>> {
        self.users.sorted().flat_map(|(_, younger)| younger)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.users.table_bytes() + self.younger * YOUNGER_BYTES
    }

    /// The most memory that adding this user takes.
    pub(super) fn cost(global: &str) -> usize {
        local_name(global).map_or(0, |_| heap::table::<(Oldest, Vec<Arc<str>>)>(1) + 1)
    }
}
