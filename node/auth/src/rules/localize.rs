//! Rules judge a tenant's client by the names and topics that the client itself uses.

use super::{Ask, Membership, Subject};

impl Subject<'_> {
    /// Calls `judge` with the subject's local names. Its groups are then asked for by their local names too.
    #[inline]
    pub(super) fn localized<T>(&self, judge: impl FnOnce(&Subject<'_>) -> T) -> T {
        let Some(tenant) = self.tenant else { return judge(self) };
        let is_member = self.groups.0.map(|is_member| move |group: &str| is_member(&tenant.qualify(group)));
        judge(&Subject {
            client_id: tenant.local_name(self.client_id).unwrap_or(self.client_id),
            user: self.user.map(|user| tenant.local_name(user).unwrap_or(user)),
            groups: Membership(is_member.as_ref().map(|is_member| is_member as &dyn Fn(&str) -> bool)),
            ..*self
        })
    }

    /// As [`Self::localized`], and with the local topic or filter of `ask`.
    #[inline]
    pub(super) fn localized_with<T>(
        &self,
        ask: Ask<'_>,
        judge: impl FnOnce(&Subject<'_>, Ask<'_>) -> T,
    ) -> T {
        let Some(tenant) = self.tenant else { return judge(self, ask) };
        let (Ask::Publish { topic: global, .. }
        | Ask::Delay { topic: global, .. }
        | Ask::Subscribe { filter: global, .. }
        | Ask::SubscribePart { filter: global, .. }
        | Ask::Consume { filter: global, .. }) = ask;
        let local = tenant.unmount(global);
        let local = local.as_deref().unwrap_or(global);
        let ask = match ask {
            Ask::Publish { qos, retain, .. } => Ask::Publish { topic: local, qos, retain },
            Ask::Delay { qos, retain, .. } => Ask::Delay { topic: local, qos, retain },
            Ask::Subscribe { qos, .. } => Ask::Subscribe { filter: local, qos },
            Ask::SubscribePart { qos, .. } => Ask::SubscribePart { filter: local, qos },
            Ask::Consume { queue, qos, is_named, .. } => Ask::Consume {
                queue: tenant.local_name(queue).unwrap_or(queue),
                filter: local,
                qos,
                is_named,
            },
        };
        self.localized(|subject| judge(subject, ask))
    }
}
