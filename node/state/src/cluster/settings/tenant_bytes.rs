//! The memory that each tenant's definitions of one kind take.

use mqtt::tenant;

use crate::cow::CowMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct TenantBytes(CowMap<usize>);

impl TenantBytes {
    /// The definition with this global name now costs `after` instead of `before`.
    pub(super) fn charge(&mut self, name: &str, before: usize, after: usize) {
        let Some((tenant, _)) = tenant::split_name(name) else { return };
        match self.get(tenant) + after - before {
            0 => self.0.remove(tenant),
            bytes => self.0.insert(tenant.into(), bytes),
        };
    }

    pub(crate) fn get(&self, tenant: &str) -> usize {
        self.0.get(tenant).copied().unwrap_or(0)
    }
}
