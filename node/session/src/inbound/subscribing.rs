//! Passes SUBSCRIBE and UNSUBSCRIBE on to the broker, with global filters.

use std::borrow::Cow;
use std::sync::Arc;

use mqtt::{DecodeError, ReasonCode, SubOptions, Subscribe, SubscribeFilter, Unsubscribe, Version, topic};
use smallvec::SmallVec;

use super::Batch;
use crate::{Conn, Event, SubscribeItem};

pub(super) fn subscribe_to(conn: &Arc<Conn>, subscribe: &Subscribe<'_>, batch: &mut Batch) {
    let stream_offset =
        subscribe.user_properties.iter().find(|(name, _)| *name == "stream-offset").map(|(_, value)| value);
    let filters = global_filters(conn, subscribe.filters.iter().map(|item| item.filter));
    let items: SmallVec<SubscribeItem<'_>, 4> = (subscribe.filters.iter().zip(&filters))
        .map(|(item, filter)| SubscribeItem {
            filter,
            options: options_of(conn, &item).into(),
            stream_offset,
        })
        .collect();
    if conn.context().is_traced() {
        for item in &items {
            let (topic, qos) = (Some(item.filter), Some(item.options.qos));
            let packet_id = Some(subscribe.packet_id);
            conn.trace(|| Event { topic, qos, packet_id, ..Event::received("SUBSCRIBE") });
        }
    }
    conn.acks().begin_subscription(items.len());
    batch.check_stall = true;
    if items.len() > usize::from(conn.limits().filters_max) {
        conn.report_rejection("subscribe", None, &"too many filters in one SUBSCRIBE");
        return conn.acks().suback(subscribe.packet_id, &vec![ReasonCode::QuotaExceeded; items.len()]);
    }
    conn.context().service.subscribe(conn, subscribe.packet_id, subscribe.subscription_id, &items);
}

fn global_filters<'a>(conn: &Conn, local: impl Iterator<Item = &'a str>) -> SmallVec<Cow<'a, str>, 4> {
    local.map(|filter| conn.namespace().mount_filter(filter, conn.limits())).collect()
}

/// A bridge needs No Local, or its own messages would come back to it in a loop, and Retain As Published.
/// MQTT 3.x cannot ask for either, so a 3.x bridge always gets both.
fn options_of(conn: &Conn, item: &SubscribeFilter<'_>) -> SubOptions {
    if !conn.is_bridge() {
        return item.options;
    }
    // [MQTT-3.8.3-4]
    let no_local = topic::parse_share(item.filter).is_none();
    SubOptions { no_local, retain_as_published: true, ..item.options }
}

pub(super) fn unsubscribe_from(
    conn: &Arc<Conn>,
    unsubscribe: &Unsubscribe<'_>,
    batch: &mut Batch,
) -> Result<(), DecodeError> {
    let filters = global_filters(conn, unsubscribe.filters.iter());
    let filters: SmallVec<&str, 4> = filters.iter().map(|filter| &**filter).collect();
    if conn.context().is_traced() {
        for filter in &filters {
            let (topic, packet_id) = (Some(*filter), Some(unsubscribe.packet_id));
            conn.trace(|| Event { topic, packet_id, ..Event::received("UNSUBSCRIBE") });
        }
    }
    let too_many = filters.len() > usize::from(conn.limits().filters_max);
    if too_many && conn.version() != Version::V5 {
        // UNSUBACK of 3.x has no error code.
        return Err(DecodeError::new(ReasonCode::QuotaExceeded, "too many topic filters"));
    }
    conn.acks().begin_subscription(filters.len());
    batch.check_stall = true;
    if too_many {
        // UNSUBACK has no code for a quota.
        let codes = vec![ReasonCode::ImplementationSpecificError; filters.len()];
        conn.acks().unsuback(unsubscribe.packet_id, &codes);
    } else {
        conn.context().service.unsubscribe(conn, unsubscribe.packet_id, &filters);
    }
    Ok(())
}
