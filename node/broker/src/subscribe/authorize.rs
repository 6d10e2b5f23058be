//! Checks the filters of a SUBSCRIBE against the client's ACL and limits.

use std::collections::BTreeSet;

use auth::Ask;
use mqtt::{QoS, ReasonCode, topic};
use session::{Conn, Event, SubscribeItem};
use state::{READER_PREFIX, is_source};

use super::Subscriptions;
use super::quota::QUOTA_EXCEEDED;
use super::sources::{Refusal, is_of_queue};
use crate::access::trace_event;
use crate::admission::Reserved;
use crate::index::filters::Filters;
use crate::index::is_shared;

impl Subscriptions {
    /// The reason code of each subscription, and why the first one was refused if its code does not tell.
    pub(crate) fn authorize(
        &self,
        conn: &Conn,
        items: &[SubscribeItem<'_>],
    ) -> (Vec<ReasonCode>, Option<String>) {
        let mut reason = None;
        let code = |item| {
            self.authorize_one(conn, item).unwrap_or_else(|Refusal { code, text }| {
                conn.trace(|| Event {
                    topic: Some(item.filter),
                    ..Event::here("refused").saying(text.clone())
                });
                self.observers.audit_refusal(conn, "subscribe", item.filter, &text);
                reason.get_or_insert(text);
                code
            })
        };
        let mut codes: Vec<ReasonCode> = items.iter().map(code).collect();
        self.enforce_limits(conn, items, &mut codes);
        (codes, reason)
    }

    /// Reserves memory for the subscriptions that `codes` grant, and refuses those for which there is none.
    pub(super) fn reserve(
        &self,
        conn: &Conn,
        items: &[SubscribeItem<'_>],
        codes: &mut [ReasonCode],
        reason: &mut Option<String>,
    ) -> Reserved {
        let granted = items.iter().zip(&*codes).filter(|(_, code)| !code.is_error());
        let filters: Vec<&str> = granted.map(|(item, _)| item.filter).collect();
        let (reserved, admitted) = self.admission.subscriptions(conn, &filters);
        let granted = codes.iter_mut().filter(|code| !code.is_error());
        for (code, _) in granted.zip(admitted).filter(|(_, is_admitted)| !is_admitted) {
            *code = ReasonCode::QuotaExceeded;
            reason.get_or_insert_with(|| self.admission.refusal_reason(conn, conn.client()));
        }
        reserved
    }

    /// Refuses the subscriptions of a clean session that exceed its owner's quota, and charges the other granted ones.
    pub(super) fn charge_quota(
        &self,
        conn: &Conn,
        items: &[SubscribeItem<'_>],
        codes: &mut [ReasonCode],
        reason: &mut Option<String>,
    ) {
        for (item, code) in items.iter().zip(codes) {
            if !code.is_error() && !self.quota.try_charge(conn, item.filter) {
                *code = ReasonCode::QuotaExceeded;
                reason.get_or_insert_with(|| QUOTA_EXCEEDED.to_owned());
            }
        }
    }

    fn authorize_one(&self, conn: &Conn, item: &SubscribeItem<'_>) -> Result<ReasonCode, Refusal> {
        let limits = conn.limits();
        let local = conn.namespace().unmount(item.filter).unwrap_or_default();
        if topic::valid_filter(&local, limits.topic_levels_max.into()).is_err()
            || local.len() > usize::from(limits.topic_max_bytes)
            || item.filter.len() > topic::MAX_TOPIC_BYTES
        {
            conn.report_rejection("subscribe", Some(item.filter), &"the filter is invalid or too long");
            return Ok(ReasonCode::TopicFilterInvalid);
        }
        if conn.is_watch() && (is_shared(item.filter) || is_of_queue(item.filter)) {
            let text = "a watch cannot join a shared subscription or a work queue: use a plain topic filter";
            return Err(Refusal { code: ReasonCode::SharedSubscriptionsNotSupported, text: text.to_owned() });
        }
        // The reasons for refusing a reader or worker describe its stream or queue, so they need permission.
        let is_of_source = is_source(item.filter);
        if !is_of_source {
            self.sources.check(item)?;
        }
        let (access, ask) =
            (self.acl.read_access(conn), Ask::Subscribe { filter: item.filter, qos: item.options.qos });
        conn.trace(|| {
            let (allowed, rule) = access.request(item.filter, item.options);
            trace_event(ask, allowed, rule.as_ref())
        });
        if !access.permits_request(item.filter, item.options) {
            self.acl.note_denied(conn, ask);
            return Ok(ReasonCode::NotAuthorized);
        }
        if is_of_source {
            self.sources.check(item)?;
        }
        Ok(granted(item.options.qos))
    }

    /// Refuses subscriptions beyond the client's limits. The count of a clean session is exact, because
    /// nothing else of the connection changes it before these are made: small requests are processed at once,
    /// and a large one is alone under way. The subscriptions of a persistent session are counted where they
    /// are stored, except shared ones. Of these a client may get a few more than allowed, by several
    /// SUBSCRIBEs that are under way together.
    fn enforce_limits(&self, conn: &Conn, items: &[SubscribeItem<'_>], codes: &mut [ReasonCode]) {
        let (all, shared) = (conn.limits().subscriptions_max, conn.limits().shared_subscriptions_max);
        let (all, shared) = (all as usize, shared as usize);
        if !conn.is_persistent() {
            let index = self.index.read();
            let have = index.filters(conn.id());
            let is_there = |filter: &str| {
                have.is_some_and(|have| have.contains(filter)) || self.occupant(conn, filter).is_some()
            };
            let has_readers = items.iter().any(|item| item.filter.starts_with(READER_PREFIX));
            let reads = if has_readers { self.sources.streams.bounded_reads(conn) } else { 0 };
            refuse_more(shared, index.shared(conn.id()), is_shared, is_there, items, codes);
            refuse_more(all, have.map_or(0, Filters::len) + reads, |_| true, is_there, items, codes);
        } else if items.iter().any(|item| is_shared(item.filter)) {
            let (state, client) = (self.node.state(), conn.client());
            let is_there = |filter: &str| state.sessions().is_subscribed(client, filter);
            refuse_more(
                shared,
                state.sessions().shared_subscriptions(client, shared),
                is_shared,
                is_there,
                items,
                codes,
            );
        }
    }
}

fn granted(qos: QoS) -> ReasonCode {
    match qos {
        QoS::AtMostOnce => ReasonCode::Success,
        QoS::AtLeastOnce => ReasonCode::GrantedQoS1,
        QoS::ExactlyOnce => ReasonCode::GrantedQoS2,
    }
}

/// Refuses new filters beyond `most`. Only those that `counts` selects are counted, and `have` of them exist
/// already. A filter that `is_there` may be replaced.
fn refuse_more(
    most: usize,
    have: usize,
    counts: impl Fn(&str) -> bool,
    is_there: impl Fn(&str) -> bool,
    items: &[SubscribeItem<'_>],
    codes: &mut [ReasonCode],
) {
    if have + items.len() <= most {
        return;
    }
    let mut new: BTreeSet<&str> = BTreeSet::new();
    for (item, code) in items.iter().zip(codes).filter(|(item, code)| !code.is_error() && counts(item.filter))
    {
        if is_there(item.filter) || new.contains(item.filter) {
            continue;
        }
        if have + new.len() < most {
            new.insert(item.filter);
        } else {
            *code = ReasonCode::QuotaExceeded;
        }
    }
}

#[cfg(test)]
mod tests {
    use state::StoredOptions;

    use super::*;

    #[test]
    fn new_filters_beyond_the_limit_are_refused() {
        let filters = ["a", "$share/g/a", "$share/h/a", "$share/g/a", "$share/i/a", "$share/h/a", "b"];
        let items = filters.map(|filter| SubscribeItem {
            filter,
            options: StoredOptions::default(),
            stream_offset: None,
        });
        let refused = |most, have| {
            let mut codes = items.map(|_| ReasonCode::Success);
            refuse_more(most, have, is_shared, |filter| filter == "$share/g/a", &items, &mut codes);
            let refused = items.iter().zip(codes).filter(|(_, code)| *code == ReasonCode::QuotaExceeded);
            refused.map(|(item, _)| item.filter).collect::<Vec<_>>()
        };
        assert_eq!(refused(3, 1), [""; 0]);
        assert_eq!(refused(2, 1), ["$share/i/a"]);
        assert_eq!(refused(2, 2), ["$share/h/a", "$share/i/a", "$share/h/a"]);
    }
}
