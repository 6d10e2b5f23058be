//! Which topics and names belong to a declared tenant. Older releases allow any that merely look like a tenant's.

use std::borrow::Cow;

use mqtt::tenant::{self, Tenant};

use crate::{Cluster, Settings};

impl Settings {
    /// The declared tenant of a global name.
    pub fn owning_tenant(&self, global: &str) -> Option<Tenant> {
        self.tenant_of(global)?.0.parse().ok()
    }

    /// The declared tenant of a global topic, and the local topic.
    pub fn tenant_of_topic<'a>(&self, global: &'a str) -> Option<(&'a str, Cow<'a, str>)> {
        tenant::split_topic(global).filter(|(name, _)| self.tenant(name).is_some())
    }

    /// Whether a topic name matches filters of a tenant's clients, but has no local form in which to deliver it.
    pub fn is_undeliverable(&self, topic: &str) -> bool {
        tenant::of_topic(topic).is_some_and(|name| self.tenant(name).is_some())
            && !topic.starts_with("$share/")
            && tenant::split_topic(topic).is_none()
    }
}

impl Cluster {
    /// Whether `apply` has any memory quota to check.
    #[inline]
    pub(crate) fn enforces_memory_quotas(&self) -> bool {
        self.settings.has_quotas() && self.checks_state_growth()
    }

    /// Whether a stream, work queue or flow with this name would belong to a tenant that is not declared.
    pub(crate) fn lacks_tenant_of(&self, sink: &str) -> bool {
        self.has_tenants()
            && tenant::split_name(sink).is_some_and(|(name, _)| self.settings.tenant(name).is_none())
    }
}
