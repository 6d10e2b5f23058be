//! What the cluster does for clients that connect.

use auth::{DeviceRule, SUBSCRIPTIONS_MAX, SubscriptionTemplate};
use broker::{DevicesPerUser, LogInRules, NoticeTemplate, OnConflict, ReplacedNotice, StampFilter};
use state::ConflictPolicy;
use util::settings::{SettingError, at_most, rule, section};

/// Device rules are bounded, like subscriptions, because every CONNECT evaluates all of them.
const DEVICE_RULES_MAX: usize = 256;
/// Every publish is matched against all of them.
const STAMP_FILTERS_MAX: usize = 64;

section! {
    /// `clients.*`
    ClientsConfig {
        /// Subscriptions that the server makes for each client when it connects, as "FILTER [OPTION]…" with
        /// the options qos=0|1|2, no_local, retain_as_published and retain_handling=0|1|2. Without them: QoS 1,
        /// and retained messages only when the subscription is new. Placeholders: %c or ${clientid}, %u or
        /// ${username}, ${device}, ${cert.cn}, ${claim.NAME} (of a JSON Web Token or the answer of auth.http).
        /// A client for which one of them has no value does not get the subscription. Use the same list on all nodes.
        #[applies(NewConnections)]
        subscriptions: Vec<SubscriptionTemplate> = Vec::new(), at_most(SUBSCRIPTIONS_MAX, "subscriptions");
        /// Kinds of devices by client id, as "KIND=PATTERN"; '*' stands for any text, and the first match
        /// decides: ["web=web-*", "phone=ios-*", "phone=android-*"]. What the client's authentication says
        /// comes first. Use the same list on all nodes.
        #[applies(NewConnections)]
        device_kinds: Vec<DeviceRule> = Vec::new(), at_most(DEVICE_RULES_MAX, "rules");
        /// What happens if a client connects while another one with its client id is connected. replace: the
        /// older connection is closed, as MQTT wants it. refuse: the new connection is refused, also while the
        /// older one is broken and its keep-alive has not run out.
        #[applies(NewConnections)]
        same_client_id: OnConflict = OnConflict::Replace;
        /// any, or one_per_kind: a user has one connection from each kind of device. What happens to the
        /// second one is as for same_client_id.
        #[applies(NewConnections)]
        devices_per_user: DevicesPerUser = DevicesPerUser::Any;
        /// The topic of a message that a client gets just before its connection is closed because another one
        /// has replaced it; no subscription is needed. Placeholders: ${username}, ${clientid}, ${device},
        /// ${claim.NAME} (of a JSON Web Token or the answer of auth.http). Empty: there is no such message.
        #[applies(Reload)]
        replaced_topic: Option<NoticeTemplate> = None, rule(topic_name);
        /// The payload of that message. More placeholders: ${time_ms} (as text) and ${time_u32} (seconds in
        /// four bytes, the highest first); \xNN is any byte.
        #[applies(Reload)]
        replaced_payload: NoticeTemplate = NoticeTemplate::default();
        /// Topic filters whose messages get the user properties rookery-username and rookery-clientid, which
        /// name the authenticated publisher and cannot be forged. Use the same list on all nodes.
        #[applies(Reload)]
        sender_stamps: Vec<StampFilter> = Vec::new(), at_most(STAMP_FILTERS_MAX, "filters");
    }
}

fn topic_name(topic: &Option<NoticeTemplate>) -> Result<(), SettingError> {
    topic.as_ref().map_or(Ok(()), NoticeTemplate::is_topic).map_err(SettingError::invalid)
}

impl From<&ClientsConfig> for LogInRules {
    fn from(config: &ClientsConfig) -> Self {
        let payload = config.replaced_payload.clone();
        Self {
            devices: config.device_kinds.clone(),
            conflict_policy: ConflictPolicy {
                refuse: config.same_client_id == OnConflict::Refuse,
                one_per_device: config.devices_per_user == DevicesPerUser::OnePerKind,
            },
            notice: config.replaced_topic.clone().map(|topic| ReplacedNotice { topic, payload }),
        }
    }
}
