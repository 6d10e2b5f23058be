//! Counts the subscriptions of clean sessions against the quotas of their tenants and users.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqtt::ReasonCode;
use session::{Conn, SubscribeItem};
use state::{QuotaExceeded, StreamFilter};

use super::Subscriptions;
use crate::index::filters::Filters;

impl Subscriptions {
    /// Refuses the filters of a clean session's SUBSCRIBE that exceed a quota, and counts the other granted ones.
    pub(super) fn enforce_quotas(
        &self,
        conn: &Arc<Conn>,
        items: &[SubscribeItem<'_>],
        codes: &mut [ReasonCode],
        reason: &mut Option<String>,
    ) {
        let granted = items.iter().zip(&*codes).filter(|(_, code)| !code.is_error());
        let Some((refused, quota)) = self.count_new(conn, granted.map(|(item, _)| item.filter)) else {
            return;
        };
        for (_, code) in items.iter().zip(codes).filter(|(item, _)| refused.contains(item.filter)) {
            *code = ReasonCode::QuotaExceeded;
        }
        reason.get_or_insert_with(|| quota.to_string());
    }

    /// Counts the new ones among `filters`, which have passed every other check and are about to be subscribed. Returns
    /// those that a quota refuses.
    pub(super) fn count_new<'a>(
        &self,
        conn: &Arc<Conn>,
        filters: impl Iterator<Item = &'a str>,
    ) -> Option<(BTreeSet<&'a str>, QuotaExceeded)> {
        if !self.quotas.subscriptions.applies_to(conn) {
            return None;
        }
        let (have, new) = {
            let (index, mut seen) = (self.index.read(), BTreeSet::new());
            let known = index.filters(conn.id());
            // A bounded read ends by itself, and a reader that moves replaces its subscription.
            let is_new = |filter: &&'a str| {
                !known.is_some_and(|known| known.contains(filter))
                    && !StreamFilter::is_bounded(filter)
                    && self.occupant(conn, filter).is_none()
                    && seen.insert(*filter)
            };
            (known.map_or(0, Filters::len), filters.filter(is_new).collect::<Vec<_>>())
        };
        let (admitted, refusal) = self.quotas.subscriptions.admit(conn, have, new.len())?;
        let refused = &new[admitted..];
        refused.iter().for_each(|filter| self.quota.release(conn.id(), filter));
        self.quotas.note_refused(&refusal, refused.len() as u64);
        Some((refused.iter().copied().collect(), refusal.exceeded))
    }

    /// Reports the current count. Neither the state nor the index may be locked.
    pub(super) fn recount(&self, conn: &Arc<Conn>) {
        self.count_new(conn, std::iter::empty());
    }

    /// Reports the counts of a user's connections, which are not reported while the user has no quotas.
    pub(crate) fn recount_user(self: &Arc<Self>, user: Arc<str>) {
        let this = self.clone();
        // `apply` must not wait for it.
        self.node.spawn(move || this.node.clients.named(&user).iter().for_each(|conn| this.recount(conn)));
    }
}
