//! CONNECT, from its checks to the broker.

use std::sync::Arc;

use accounting::Class;
use mqtt::{Connect, DecodeError, ReasonCode, Version, topic};

use super::{Inbound, Phase};
use crate::overload::Level;
use crate::{AuthenticationWait, Conn, ConnectRequest, Event, LogIn, Metric, Reason, WillRequest};

const OVERLOADED: &str = "this node is overloaded";

impl Inbound {
    pub(super) fn connect(
        &mut self,
        conn: &Arc<Conn>,
        connect: &Connect<'_>,
        bytes: &[u8],
        now_ms: u64,
    ) -> Result<(), DecodeError> {
        conn.trace(|| traced(conn, connect));
        let limits = conn.limits();
        let refusal =
            |reason, what| DecodeError { connack: Some(connect.version), ..DecodeError::new(reason, what) };
        let may_be_empty = match connect.version {
            Version::V5 => true,
            // [MQTT-3.1.3-8] of 3.1.1
            Version::V311 => connect.clean_start,
            Version::V31 => false,
        };
        if connect.client_id.is_empty() && !may_be_empty {
            return Err(refusal(ReasonCode::ClientIdentifierNotValid, "empty client ID"));
        }
        if connect.will.is_some_and(|will| topic::is_delayed(will.topic)) {
            // The publisher's rights at that time would be unknown.
            return Err(refusal(
                ReasonCode::TopicNameInvalid,
                "a will cannot use $delayed: set its Will Delay Interval instead",
            ));
        }
        let is_v5 = connect.version == Version::V5;
        let keep_alive_max_s = limits.keep_alive_max_s;
        let capped = is_v5
            && keep_alive_max_s != u16::MAX
            && (connect.keep_alive_s == 0 || connect.keep_alive_s > keep_alive_max_s);
        self.keep_alive_s = if capped { keep_alive_max_s } else { connect.keep_alive_s };
        self.expires_at_once = connect.session_expiry_s == 0;
        conn.handshake().record_connect(connect, capped.then_some(keep_alive_max_s));
        if let Some(text) = refusal_text(conn, connect) {
            self.refuse_or_redirect(conn, connect, text, now_ms);
            return Ok(());
        }
        match connect.auth_method {
            None => match conn.context().service.log_in(conn, connect) {
                LogIn::Anonymous => self.claim(conn, connect, None, now_ms),
                LogIn::Refused(failure) => self.turn_away(conn, failure),
                LogIn::Later => self.await_log_in(conn, bytes, now_ms),
            },
            Some(method) => {
                let data = connect.auth_data.unwrap_or_default();
                self.begin_authentication(conn, method, data, bytes, now_ms);
            }
        }
        Ok(())
    }

    fn refuse_or_redirect(&mut self, conn: &Arc<Conn>, connect: &Connect<'_>, text: &str, now_ms: u64) {
        let elsewhere = conn.context().pressure.elsewhere().filter(|_| connect.version == Version::V5);
        let code = match elsewhere {
            Some(_) => ReasonCode::UseAnotherServer,
            None => ReasonCode::QuotaExceeded,
        };
        conn.handshake().refuse(Reason { code, text: Some(text), server_reference: elsewhere.as_deref() });
        self.sync_phase(conn, now_ms);
    }

    /// Passes CONNECT on to the broker.
    pub(super) fn claim(
        &mut self,
        conn: &Arc<Conn>,
        connect: &Connect<'_>,
        waited: Option<AuthenticationWait>,
        now_ms: u64,
    ) {
        let tenant = conn.principal().and_then(|principal| principal.tenant.as_ref());
        if let Some(tenant) = tenant.or(conn.listener_tenant()) {
            let _ = conn.tenant.set(Box::new(tenant.clone()));
        }
        let names = conn.namespace();
        // The broker assigns an ID in place of an empty one.
        let client_id =
            if connect.client_id.is_empty() { "".into() } else { names.global_name(connect.client_id) };
        if client_id.len() > usize::from(u16::MAX) {
            return self
                .close(conn, Reason::new(ReasonCode::ClientIdentifierNotValid, "client ID is too long"));
        }
        let service = &conn.context().service;
        if !has_memory_for(conn, connect, || service.has_session(&client_id)) && service.has_tenants() {
            return self.refuse_or_redirect(conn, connect, OVERLOADED, now_ms);
        }
        let limits = conn.limits();
        let expiry_s = match (connect.version == Version::V5, connect.clean_start) {
            (true, _) => connect.session_expiry_s.min(limits.session_expiry_max_s),
            (false, true) => 0,
            (false, false) => limits.session_expiry_max_s,
        };
        // Clients must not publish on server topics, but the connection is accepted: every mosquitto bridge
        // has such a will.
        let will = connect.will.filter(|will| !topic::is_reserved(will.topic));
        let will_properties = will.map(|will| will.forward_properties());
        let will_topic = match will.map(|will| names.mount_topic(will.topic)).transpose() {
            Ok(topic) => topic,
            Err(fault) => return self.close(conn, Reason::new(fault.reason, fault.what)),
        };
        let request = ConnectRequest {
            version: connect.version,
            client_id: &client_id,
            clean_start: connect.clean_start,
            expiry_s,
            keep_alive_s: self.keep_alive_s,
            receive_maximum: connect.receive_maximum.min(limits.inflight_max).max(1),
            will: will.zip(will_topic.as_deref()).map(|(will, topic)| WillRequest {
                topic,
                payload: will.payload,
                properties: will_properties.as_deref().unwrap_or_default(),
                qos: will.qos,
                retain: will.retain,
                expiry_s: will.expiry_s,
                delay_s: will.delay_s,
            }),
            user_properties: connect.user_properties,
            waited,
        };
        self.phase = Phase::Waiting;
        self.since_ms = now_ms;
        self.known = true;
        service.connect(conn, &request);
        self.sync_phase(conn, now_ms);
    }
}

/// Why no more clients are accepted, if so. Checked before authentication, which costs more than the refusal.
fn refusal_text(conn: &Conn, connect: &Connect<'_>) -> Option<&'static str> {
    let context = conn.context();
    // With tenants, the session is known only after authentication.
    let may_have_session = || context.service.has_session(connect.client_id) || context.service.has_tenants();
    if context.service.is_draining() {
        Some("this node is draining")
    } else if context.pressure.level() >= Level::Refuse || !has_memory_for(conn, connect, may_have_session) {
        Some(OVERLOADED)
    } else if context.counters.get(Metric::Connections) < u64::from(context.limits().connections_max)
        && !conn.transport.is_full()
    {
        None
    } else {
        Some("this node has reached its connection limit")
    }
}

/// A client that resumes a persistent session may have a backlog to drain, so it is admitted beyond the limit.
fn has_memory_for(conn: &Conn, connect: &Connect<'_>, has_session: impl FnOnce() -> bool) -> bool {
    let usage = conn.context().memory.usage();
    usage.free(Class::Connection) > 0
        || (usage.free_with_overdraft() > 0 && !connect.clean_start && has_session())
}

/// The trace event of a CONNECT, without its password and authentication data.
fn traced<'a>(conn: &Conn, connect: &Connect<'a>) -> Event<'a> {
    let version = match connect.version {
        Version::V31 => "3.1",
        Version::V311 => "3.1.1",
        Version::V5 => "5.0",
    };
    let mut detail = format!(
        "from {}, MQTT {version}, clean start {}, session expiry {} s, keep alive {} s",
        conn.peer(),
        connect.clean_start,
        connect.session_expiry_s,
        connect.keep_alive_s,
    );
    let mut add = |name: &str, value: Option<&str>| {
        if let Some(value) = value {
            detail.push_str(&format!(", {name} {value:?}"));
        }
    };
    add("user", connect.username);
    add("authentication", connect.auth_method);
    add("will topic", connect.will.map(|will| will.topic));
    Event { client: Some(connect.client_id), ..Event::received("CONNECT").saying(detail) }
}
