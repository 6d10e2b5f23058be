//! The schemas that flows decode payloads with: opaque bytes under a name.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Settings;
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMAS_BYTES_MAX, SCHEMAS_MAX};
use crate::outcome::Unchanged;

/// Serialized descriptor sets, by name.
pub type Schemas = BTreeMap<Arc<str>, Arc<[u8]>>;

impl Settings {
    /// A change of a schema also advances [`Self::flows_revision`].
    pub fn schemas(&self) -> &Arc<Schemas> {
        &self.schemas
    }

    pub(super) fn schema_bytes(&self) -> usize {
        self.schemas.iter().map(|(name, descriptor_set)| name.len() + descriptor_set.len()).sum()
    }

    /// Returns whether anything changed.
    pub(super) fn set_schema(
        &mut self,
        name: &Arc<str>,
        descriptor_set: &Arc<[u8]>,
        replace: bool,
    ) -> Result<bool, Unchanged> {
        let replaced_bytes = match self.schemas.get(name) {
            Some(old) if old == descriptor_set => return Ok(false),
            Some(_) if !replace => return Err(Unchanged::Exists),
            Some(old) => name.len() + old.len(),
            None if self.schemas.len() >= SCHEMAS_MAX => return Err(Unchanged::Full),
            None => 0,
        };
        let total_bytes = self.schema_bytes() - replaced_bytes + name.len() + descriptor_set.len();
        if descriptor_set.len() > SCHEMA_BYTES_MAX || total_bytes > SCHEMAS_BYTES_MAX {
            return Err(Unchanged::Full);
        }
        self.put_schema(Arc::clone(name), Arc::clone(descriptor_set));
        self.flows.advance_revision();
        Ok(true)
    }

    pub(super) fn remove_schema(&mut self, name: &str) -> Result<(), Unchanged> {
        Arc::make_mut(&mut self.schemas).remove(name).ok_or(Unchanged::NotFound)?;
        self.flows.advance_revision();
        Ok(())
    }

    pub(crate) fn put_schema(&mut self, name: Arc<str>, descriptor_set: Arc<[u8]>) {
        Arc::make_mut(&mut self.schemas).insert(name, descriptor_set);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(settings: &mut Settings, name: &str, bytes: usize, replace: bool) -> Result<bool, Unchanged> {
        settings.set_schema(&name.into(), &vec![0; bytes].into(), replace)
    }

    #[test]
    fn only_a_real_change_advances_the_revision_of_flows() {
        let mut settings = Settings::default();
        assert_eq!(set(&mut settings, "a", 1, false), Ok(true));
        assert_eq!(set(&mut settings, "a", 1, false), Ok(false));
        assert_eq!(set(&mut settings, "a", 2, false), Err(Unchanged::Exists));
        assert_eq!(set(&mut settings, "a", 2, true), Ok(true));
        assert_eq!(settings.remove_schema("a"), Ok(()));
        assert_eq!(settings.remove_schema("a"), Err(Unchanged::NotFound));
        assert_eq!(settings.flows_revision(), 3);
    }

    #[test]
    fn schemas_are_bounded_in_size_and_number() {
        let mut settings = Settings::default();
        assert_eq!(set(&mut settings, "a", SCHEMA_BYTES_MAX + 1, true), Err(Unchanged::Full));
        for number in 1..SCHEMAS_BYTES_MAX / SCHEMA_BYTES_MAX {
            assert_eq!(set(&mut settings, &number.to_string(), SCHEMA_BYTES_MAX, true), Ok(true));
        }
        assert_eq!(set(&mut settings, "a", SCHEMA_BYTES_MAX, true), Err(Unchanged::Full));
        assert_eq!(set(&mut settings, "1", SCHEMA_BYTES_MAX - 1, true), Ok(true));
        for number in settings.schemas().len()..SCHEMAS_MAX {
            assert_eq!(set(&mut settings, &format!("small{number}"), 1, true), Ok(true));
        }
        assert_eq!(set(&mut settings, "a", 1, true), Err(Unchanged::Full));
        assert_eq!(set(&mut settings, "1", 1, true), Ok(true));
    }
}
