//! Applies changed schemas to the flows that use them.

use std::sync::Arc;

use super::{Flows, Wanted};

impl Flows {
    /// Sets all schemas. They take effect together with the flows of the next [`Self::set`].
    pub fn set_schemas(&self, schemas: Arc<state::Schemas>) {
        self.wanted.lock().schemas = Some(schemas);
    }

    /// Installs pending schemas, and marks the flows that use a changed one as changed.
    pub(super) fn update_schemas(&self, wanted: &mut Wanted) {
        let Some(schemas) = wanted.schemas.take() else { return };
        let old = self.around.schemas.load_full();
        let new = Arc::new(old.updated(&schemas));
        self.around.schemas.store(new.clone());
        for (name, running) in self.running.read().iter() {
            if running.plan.borrow().statement().is_some_and(|statement| new.has_changed(&old, statement))
                && let Some((stored, _)) = wanted.definitions.get(name)
            {
                wanted.changes.insert(name.clone(), Some(stored.clone()));
            }
        }
    }
}
