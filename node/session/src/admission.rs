//! Checks well-formed packets against the limits.

use mqtt::{
    Connect, DecodeError, ForwardProperties, Packet, Publish, ReasonCode, Tenant, UserProperties, tenant,
    topic,
};

use super::Limits;

/// # Errors
/// The packet exceeds a limit. The error has the reason for DISCONNECT, or for CONNACK if the packet is a
/// CONNECT.
pub(super) fn check(packet: &Packet<'_>, limits: &Limits) -> Result<(), DecodeError> {
    let properties = match packet {
        Packet::Connect(connect) => {
            let refused = |fault| DecodeError { connack: Some(connect.version), ..fault };
            return check_connect(connect, limits).map_err(refused);
        }
        Packet::PubAck(p) | Packet::PubRec(p) | Packet::PubRel(p) | Packet::PubComp(p) => p.user_properties,
        Packet::Subscribe(p) => p.user_properties,
        Packet::Unsubscribe(p) => p.user_properties,
        Packet::Auth(p) => p.user_properties,
        // A DISCONNECT is accepted whatever it contains. A PUBLISH goes through `check_publish`.
        _ => return Ok(()),
    };
    check_properties([properties, UserProperties::NONE], limits)
}

/// # Errors
/// As [`check`].
#[inline]
pub(super) fn check_publish(publish: &Publish<'_>, limits: &Limits) -> Result<(), DecodeError> {
    check_properties([publish.properties.user_properties(), UserProperties::NONE], limits)
}

fn check_connect(connect: &Connect<'_>, limits: &Limits) -> Result<(), DecodeError> {
    if connect.client_id.len() > usize::from(limits.client_id_max_bytes) {
        return Err(DecodeError::new(ReasonCode::ClientIdentifierNotValid, "client ID is too long"));
    }
    let mut of_will = UserProperties::NONE;
    if let Some(will) = &connect.will {
        check_topic(will.topic, limits)?;
        if will.payload.len() > usize::from(limits.will_max_bytes) {
            return Err(DecodeError::new(ReasonCode::QuotaExceeded, "will message is too large"));
        }
        check_format(&will.properties, will.payload, limits)?;
        of_will = will.properties.user_properties();
    }
    check_properties([connect.user_properties, of_will], limits)
}

/// # Errors
/// The payload is marked as text and is not UTF-8.
pub(super) fn check_format(
    properties: &ForwardProperties<'_>,
    payload: &[u8],
    limits: &Limits,
) -> Result<(), DecodeError> {
    let checked = limits.check_payload_format && properties.payload_is_text();
    if checked && std::str::from_utf8(payload).is_err() {
        let reason = ReasonCode::PayloadFormatInvalid;
        return Err(DecodeError::new(reason, "payload is marked as text but is not valid UTF-8"));
    }
    Ok(())
}

/// # Errors
/// The topic name (that of the alias, if the packet has none) is too long or has too many levels.
pub(super) fn check_topic(name: &str, limits: &Limits) -> Result<(), DecodeError> {
    // A service outside tenants must be able to publish to every topic that a tenant's clients can use.
    check_local_topic(name, limits).or_else(|fault| {
        let tenant = tenant::of_topic(name).and_then(|name| name.parse::<Tenant>().ok());
        check_local_topic(&tenant.and_then(|tenant| tenant.unmount(name)).ok_or(fault)?, limits)
    })
}

#[inline]
fn check_local_topic(name: &str, limits: &Limits) -> Result<(), DecodeError> {
    // A worker's answer wraps its job's topic. A client would resend a refused one after every reconnect.
    let (extra_levels, extra_bytes) = if name.starts_with(state::WORKER_PREFIX) { (5, 128) } else { (0, 0) };
    let levels_max = usize::from(limits.topic_levels_max) + extra_levels;
    if name.len() > levels_max && topic::level_count(name) > levels_max {
        return Err(DecodeError::new(ReasonCode::TopicNameInvalid, "too many topic levels"));
    }
    if name.len() > usize::from(limits.topic_max_bytes) + extra_bytes {
        return Err(DecodeError::new(ReasonCode::TopicNameInvalid, "topic is too long"));
    }
    Ok(())
}

fn check_properties(all: [UserProperties<'_>; 2], limits: &Limits) -> Result<(), DecodeError> {
    let most_bytes = limits.user_properties_max_bytes as usize;
    let most = usize::from(limits.user_properties_max);
    // An upper bound: the blocks also hold other properties.
    let upper = all.iter().map(UserProperties::block_len).sum::<usize>();
    if upper <= most_bytes && upper / UserProperties::MIN_BYTES <= most {
        return Ok(());
    }
    let (mut count, mut bytes) = (0, 0);
    for (name, value) in all.iter().flat_map(UserProperties::iter) {
        count += 1;
        bytes += UserProperties::MIN_BYTES + name.len() + value.len();
    }
    if count > most || bytes > most_bytes {
        return Err(DecodeError::new(ReasonCode::QuotaExceeded, "too many user properties"));
    }
    Ok(())
}
