//! A bucket in memory, for simulations.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::{Listing, Result, Store};

/// Clones share the objects.
#[derive(Clone, Default)]
pub struct MemoryStore(pub(crate) Arc<Mutex<BTreeMap<String, Bytes>>>);

#[async_trait]
impl Store for MemoryStore {
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let mut objects = self.0.lock();
        Ok(!objects.contains_key(name) && objects.insert(name.to_owned(), bytes).is_none())
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        Ok(self.0.lock().get(name).cloned())
    }

    async fn list(&self, folder: &str) -> Result<Listing> {
        let mut listing = Listing::default();
        for path in self.0.lock().keys().filter_map(|name| name.strip_prefix(folder)?.strip_prefix('/')) {
            match path.split_once('/') {
                Some((child, _)) => listing.folders.push(child.to_owned()),
                None => listing.objects.push((path.to_owned(), 0)),
            }
        }
        listing.folders.dedup();
        Ok(listing)
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        self.0.lock().retain(|name, _| !names.contains(name));
        Ok(())
    }
}
