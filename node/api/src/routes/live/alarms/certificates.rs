//! The alarms about certificates, revocation lists and API keys that expire, and about failed TLS handshakes.

use net::HandshakeFailure;
use server::client_certificates::{NOTICE_MAX_S, Summary};
use server::{Member, Node};

use super::{critical, lasting, warning};
use crate::expiries::Expiry;
use crate::live::Alarm;
use crate::routes::expiries::clients::recent_failures;
use crate::routes::expiries::{self, API_KEY, CLIENT_CA, CRL};

/// API keys that are reported by name.
const KEYS_MAX: usize = 20;
/// Anybody can make a handshake fail, so it takes this many recent failures with one cause to raise an alarm.
const FAILURES_MIN: u64 = 30;

pub(super) fn of_node(node: &Node) -> Vec<Alarm> {
    let name = &node.info().name;
    let mut alarms = of_files(expiries::of_files(node), expiries::now_s());
    let failures: Vec<_> = node.acceptors().iter().filter_map(|acceptor| acceptor.failure()).collect();
    for (index, failure) in failures.iter().enumerate() {
        // Listeners that share a file fail in the same way.
        if failures[..index].iter().any(|earlier| earlier.key == failure.key && earlier.what == failure.what)
        {
            continue;
        }
        let text = format!("{name} cannot load its changed TLS files: {failure}");
        let help = "the previous files stay in use only until the node restarts: fix the new ones";
        alarms.push(warning("certificate_refused", text, help).about(failure.section));
    }
    for cause in HandshakeFailure::ALL {
        alarms.extend(handshakes(name, cause, recent_failures(node, cause)));
    }
    alarms
}

/// API keys and client certificates belong to the whole cluster, so their alarms name no node.
pub fn of_credentials(node: &Node, member: &Member) -> Vec<Alarm> {
    let now_s = expiries::now_s();
    let keys = expiries::of_keys(member).into_iter().filter_map(|key| expiry(&key, &[], now_s));
    keys.take(KEYS_MAX).chain(of_clients(&node.client_certificates().summary(), now_s)).collect()
}

/// One alarm per certificate or revocation list, however many listeners have loaded it.
fn of_files(mut files: Vec<Expiry>, now_s: i64) -> Vec<Alarm> {
    fn identity(file: &Expiry) -> (i64, &str, &str) {
        (file.expires_at_s, &file.kind, &file.name)
    }
    // The first section becomes the subject, and a listener makes a better one than the API.
    files.sort_by(|a, b| (identity(a), section(a) == "api").cmp(&(identity(b), section(b) == "api")));
    let alarms = files.chunk_by(|a, b| identity(a) == identity(b)).filter_map(|copies| {
        let mut sections: Vec<_> = copies.iter().map(section).collect();
        sections.dedup();
        expiry(&copies[0], &sections, now_s)
    });
    alarms.collect()
}

fn section(file: &Expiry) -> &str {
    file.source.rsplit_once('.').map_or(&file.source, |(section, _)| section)
}

fn ends(left_s: i64) -> String {
    if left_s > 0 {
        format!("expires in {}", lasting(left_s.unsigned_abs()))
    } else {
        "has expired".to_owned()
    }
}

/// `sections` are those of the configuration that have loaded the item. An API key has none.
fn expiry(item: &Expiry, sections: &[&str], now_s: i64) -> Option<Alarm> {
    let Expiry { expires_at_s, alarm_at_s, kind, name, nodes, .. } = item;
    if now_s < *alarm_at_s {
        return None;
    }
    let left_s = expires_at_s - now_s;
    let ends = ends(left_s);
    let nodes = nodes.join(", ");
    let text = |noun: &str| match sections {
        [only] => format!("the {only} {noun} on {nodes} {ends}: {name}"),
        _ => format!("the {noun} of {} on {nodes} {ends}: {name}", sections.join(", ")),
    };
    let help = "replace the file: the node reloads it automatically, without dropping connections";
    let alarm = match (kind.as_str(), left_s > 0) {
        (API_KEY, _) => warning(
            "api_key_expires",
            format!("API key {name} {ends}"),
            "create a new key for its users, then remove this one",
        ),
        (CLIENT_CA, _) => warning(
            "ca_expires",
            text("client CA"),
            "add a new CA to the file, reissue the client certificates, then remove the old CA",
        ),
        (CRL, true) => warning("crl_expires", text("revocation list"), help),
        (CRL, false) => critical(
            "crl_expired",
            text("revocation list"),
            "all clients of this CA are refused until you replace the file",
        ),
        (_, true) => warning("certificate_expires", text("certificate"), help),
        (_, false) => critical("certificate_expired", text("certificate"), help),
    };
    Some(alarm.about(sections.first().copied().unwrap_or(name)).at(left_s as f64))
}

/// One alarm covers the fleet, whose certificates tend to expire in batches.
fn of_clients(summary: &Summary, now_s: i64) -> Option<Alarm> {
    let first = summary.most_urgent.as_ref()?;
    let count = summary.due + summary.expired;
    let ends = ends(first.expires_at_s - now_s);
    let is_lower_bound = summary.truncated_from_s.is_some_and(|from_s| from_s <= now_s + NOTICE_MAX_S);
    let at_least = if is_lower_bound { "at least " } else { "" };
    let text = match (count, summary.expired) {
        (1, _) => format!("the client certificate of {} {ends}", first.name),
        (_, 0) => {
            format!(
                "{at_least}{count} client certificates are due for renewal; the first {ends}: {}",
                first.name
            )
        }
        (_, expired) => format!(
            "{at_least}{count} client certificates are due for renewal, including {expired} expired; the first is {}",
            first.name
        ),
    };
    let help = "list them with `rookery tls status`; renew each and reconnect its device, or revoke it if the device \
                is retired";
    Some(warning("client_certificates_expire", text, help).at(count as f64))
}

fn handshakes(node: &str, cause: HandshakeFailure, count: u64) -> Option<Alarm> {
    // An expired certificate counts only if a trusted CA has issued it, so a single one is a device that is locked out.
    let threshold = if cause == HandshakeFailure::Expired { 1 } else { FAILURES_MIN };
    if count < threshold {
        return None;
    }
    let (why, remedy) = match cause {
        HandshakeFailure::Expired => ("expired client certificate", "renew their certificates"),
        HandshakeFailure::NotYetValid => {
            ("client certificate not valid yet", "check the clocks of the node and the CA")
        }
        HandshakeFailure::Revoked => {
            ("revoked client certificate", "switch them off, or issue new certificates")
        }
        HandshakeFailure::Untrusted => {
            ("untrusted or invalid client certificate", "check that ca_file contains their CA")
        }
        HandshakeFailure::NoCertificate => ("no client certificate", "configure their certificates"),
        HandshakeFailure::Crl => {
            ("missing, expired or invalid revocation list", "add a current list of their CA to crl_file")
        }
        HandshakeFailure::ClientAlert => {
            ("aborted by the client", "check that they trust the listener's certificate and host name")
        }
        HandshakeFailure::Protocol => {
            ("TLS protocol error", "check that they use TLS 1.2 or 1.3 on this port")
        }
    };
    let plural = if count == 1 { "" } else { "s" };
    let text = format!("{count} TLS handshake{plural} failed on {node} in the last 5 minutes: {why}");
    let source = match cause {
        HandshakeFailure::ClientAlert | HandshakeFailure::Protocol => "in the node's log",
        _ => "with `rookery events --kind refusal`",
    };
    let help = format!("find the clients {source}, and {remedy}");
    Some(warning("handshakes_failing", text, help).about(cause.name()).at(count as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_listeners_share_raises_one_alarm() {
        let file = |section: &str, name: &str| Expiry {
            expires_at_s: 60,
            kind: "certificate".to_owned(),
            source: format!("{section}.cert_file"),
            name: name.to_owned(),
            nodes: vec!["n1".to_owned()],
            ..Expiry::default()
        };
        let files = vec![
            file("api", "CN=a"),
            file("listeners.tls", "CN=a"),
            file("listeners.tls.devices", "CN=b"),
            file("listeners.wss", "CN=a"),
        ];
        let alarms = of_files(files, 0);
        let texts: Vec<_> = alarms.iter().map(|alarm| alarm.text.as_str()).collect();
        assert_eq!(
            texts,
            [
                "the certificate of listeners.tls, listeners.wss, api on n1 expires in 60 seconds: CN=a",
                "the listeners.tls.devices certificate on n1 expires in 60 seconds: CN=b",
            ]
        );
        assert_eq!(alarms[0].subject.as_deref(), Some("listeners.tls"));
    }

    #[test]
    fn only_an_expired_certificate_raises_an_alarm_with_one_handshake() {
        for cause in HandshakeFailure::ALL {
            let raised = [0, 1, FAILURES_MIN].map(|count| handshakes("n1", cause, count).is_some());
            assert_eq!(raised, [false, cause == HandshakeFailure::Expired, true]);
        }
    }
}
