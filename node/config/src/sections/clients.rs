//! What the cluster does for clients that connect.

use auth::{DeviceRule, SUBSCRIPTIONS_MAX, SubscriptionTemplate};
use session::NoticeTemplate;
use session::stamps::StampFilter;
use util::settings::{SettingError, at_most, rule, section};

use crate::value::{DevicesPerUser, OnConflict};

/// Device rules are bounded, like subscriptions, because every CONNECT evaluates all of them.
const DEVICE_RULES_MAX: usize = 256;
/// Every publish is matched against all of them.
const STAMP_FILTERS_MAX: usize = 64;

section! {
    /// `clients.*`
    ClientsConfig {
        /// Auto-subscribe: subscriptions created for each client on connect, as "FILTER [OPTION]…" with the
        /// options qos=0|1|2, no_local, retain_as_published and retain_handling=0|1|2. Default: QoS 1, and
        /// retained messages only when the subscription is new. Placeholders: %c or ${clientid}, %u or
        /// ${username}, ${device}, ${cert.cn}, ${claim.NAME} (from a JWT or the auth.http response). The
        /// subscription is skipped if a placeholder has no value. Use the same list on all nodes.
        #[applies(NewConnections)]
        subscriptions: Vec<SubscriptionTemplate> = Vec::new(), at_most(SUBSCRIPTIONS_MAX, "subscriptions");
        /// Maps client IDs to device kinds, as "KIND=PATTERN"; '*' matches any text, and the first match
        /// wins: ["web=web-*", "phone=ios-*", "phone=android-*"]. A kind supplied by authentication takes
        /// precedence. Use the same list on all nodes.
        #[applies(NewConnections)]
        device_kinds: Vec<DeviceRule> = Vec::new(), at_most(DEVICE_RULES_MAX, "rules");
        /// How to handle a connection whose client ID is already in use. replace: close the existing
        /// connection (standard MQTT session takeover). refuse: reject the new connection, even if the
        /// existing one is dead but its keep-alive has not expired.
        #[applies(NewConnections)]
        same_client_id: OnConflict = OnConflict::Replace;
        /// any: no restriction. one_per_kind: one connection per user and device kind; a second one is
        /// handled according to same_client_id.
        #[applies(NewConnections)]
        devices_per_user: DevicesPerUser = DevicesPerUser::Any;
        /// Topic of a notification sent to a client just before another connection replaces it. No
        /// subscription is required. Placeholders: ${username}, ${clientid}, ${device}, ${claim.NAME} (from a
        /// JWT or the auth.http response). Empty: disabled.
        #[applies(Reload)]
        replaced_topic: Option<NoticeTemplate> = None, rule(topic_name);
        /// Payload of the replaced_topic notification. Additional placeholders: ${time_ms} (as text) and
        /// ${time_u32} (seconds, 32-bit big-endian). \xNN inserts a raw byte.
        #[applies(Reload)]
        replaced_payload: NoticeTemplate = NoticeTemplate::default();
        /// Topic filters whose messages get the user properties rookery-username and rookery-clientid, which
        /// identify the authenticated publisher and cannot be forged. Use the same list on all nodes.
        #[applies(Reload)]
        sender_stamps: Vec<StampFilter> = Vec::new(), at_most(STAMP_FILTERS_MAX, "filters");
    }
}

fn topic_name(topic: &Option<NoticeTemplate>) -> Result<(), SettingError> {
    topic.as_ref().map_or(Ok(()), NoticeTemplate::is_topic).map_err(SettingError::invalid)
}
