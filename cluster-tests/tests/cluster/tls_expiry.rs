//! Nothing expires unannounced, and a file that would lock clients out replaces no working one.

use std::fs;
use std::sync::Arc;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, cli};
use cluster_tests::http;
use cluster_tests::login::connect_as;
use cluster_tests::mqtt::{Options, Transport};
use cluster_tests::tls::{self, Authority, CRL_FILE, Issued, authority};
use cluster_tests::wait::eventually;
use serde_json::Value;

/// A node with a revocation list that is valid in these hours from now.
fn start(hours: std::ops::Range<i64>) -> Cluster {
    let mut cluster = Cluster::start(1);
    let (ca, crl) = (cluster.ca_file(), cluster.path().join(CRL_FILE));
    fs::write(&crl, authority().revoke_valid(&[], hours)).expect("written");
    cluster.node(1).stop();
    cluster.node(1).configure_tls(&format!("ca_file = {ca:?}\ncrl_file = {crl:?}"));
    cluster.restart(1);
    cluster
}

fn reload(cluster: &Cluster) -> (u16, String) {
    http::post(cluster.api(1), "/api/v1/config/reload", "").expect("a response")
}

fn await_alarm(cluster: &Cluster, code: &str, is_raised: bool) {
    eventually(code, 2 * AGREE_TIMEOUT, || {
        let (_, live) = http::get(cluster.api(1), "/api/v1/live?events=2").expect("a response");
        (live.contains(&format!("\"{code}\"")) == is_raised).then_some(())
    });
}

#[test]
fn a_file_that_would_lock_out_clients_is_refused_with_an_alarm() {
    let cluster = start(-1..1_000);
    let (ca, valid) = (authority(), || authority().issue("node"));
    let mut with_expired_issuer = valid();
    with_expired_issuer.cert += &ca.issue_valid("intermediate", None, -9..-1).cert;
    for (certificate, list, defect) in [
        (ca.issue_valid("node", None, -9..-1), ca.revoke(&[]), "CN=node has expired"),
        (ca.issue_valid("node", None, 1..9), ca.revoke(&[]), "not valid yet"),
        (with_expired_issuer, ca.revoke(&[]), "CN=intermediate has expired"),
        (valid(), ca.revoke_valid(&[], -9..-1), "list of CN=test authority has expired"),
        (valid(), Authority::new("another").revoke(&[]), "none of its lists"),
        (valid(), Authority::new("test authority").revoke(&[]), "not signed by that CA"),
    ] {
        // In this order, the files are never all valid in between.
        fs::write(cluster.path().join(CRL_FILE), list).expect("written");
        tls::write(cluster.path(), &certificate);
        let (status, error) = reload(&cluster);
        assert!(status >= 400 && error.contains(defect), "{defect}: {status} {error}");
        let device = Arc::new(ca.client(Some(&ca.issue("device")), rustls::ALL_VERSIONS));
        connect_as(Transport::Tls(cluster.tls(1)), &Options::v5("device"), &device).expect(defect);
    }
    await_alarm(&cluster, "certificate_refused", true);
    fs::write(cluster.path().join(CRL_FILE), ca.revoke(&[])).expect("written");
    assert_eq!(reload(&cluster).0, 200);
    await_alarm(&cluster, "certificate_refused", false);

    let second = Authority::new("second");
    let both = ca.revoke(&[]) + &second.revoke(&[]);
    for (cas, lists, is_accepted) in [
        (ca.pem() + &second.pem(), both.clone(), true),
        (ca.pem() + &second.pem(), second.revoke(&[]), false),
        (valid().cert, both, false),
    ] {
        fs::write(cluster.ca_file(), cas).expect("written");
        fs::write(cluster.path().join(CRL_FILE), lists).expect("written");
        assert_eq!(reload(&cluster).0 == 200, is_accepted);
    }
}

#[test]
fn chains_revocation_lists_and_api_keys_are_in_one_inventory() {
    let cluster = start(-9..-1);
    await_alarm(&cluster, "crl_expired", true);
    let mut chain = authority().issue("node");
    chain.cert += &authority().issue_valid("intermediate", None, -9..48).cert;
    tls::write(cluster.path(), &chain);
    assert_eq!(reload(&cluster).0, 200, "a list that has expired in use blocks no reload");
    await_alarm(&cluster, "certificate_expires", true);
    for (hours, is_due) in [(-1..23, false), (-20..4, true)] {
        fs::write(cluster.path().join(CRL_FILE), authority().revoke_valid(&[], hours)).expect("written");
        assert_eq!(reload(&cluster).0, 200);
        assert_eq!(cluster.metric(1, "rookery_expiring{kind=\"crl\"}") > 0.0, is_due);
    }
    await_alarm(&cluster, "crl_expires", true);

    let key = http::json(http::post(
        cluster.api(1),
        "/api/v1/apikeys",
        r#"{"name": "ci", "role": "viewer", "for_s": 3600}"#,
    ));
    let get = |path| {
        http::request_with_key(key["secret"].as_str().expect("a secret"), "GET", cluster.api(1), path, "")
    };
    let list = http::json(get("/api/v1/expiries"));
    let mut kinds: Vec<_> =
        list["expiries"].as_array().expect("a list").iter().map(|item| &item["kind"]).collect();
    kinds.dedup();
    assert_eq!(kinds, ["api_key", "crl", "intermediate", "certificate", "client_ca"]);
    eventually("the key's alarm", AGREE_TIMEOUT, || {
        get("/api/v1/live?events=2").ok()?.1.contains("API key ci expires in").then_some(())
    });
}

fn accepts(to: Transport, certificate: &Issued) -> bool {
    let config = Arc::new(authority().client(Some(certificate), rustls::ALL_VERSIONS));
    connect_as(to, &Options::v5("device"), &config).is_ok()
}

fn known_clients(cluster: &Cluster, node: usize) -> Value {
    http::json(http::get(cluster.api(node), "/api/v1/expiries"))["client_certificates"].clone()
}

fn await_counts(cluster: &Cluster, node: usize, total: u64, due: u64) {
    eventually("the counts of client certificates", 2 * AGREE_TIMEOUT, || {
        let known = known_clients(cluster, node);
        (known["total"] == total && known["due"] == due).then_some(())
    });
}

#[test]
fn client_certificates_count_until_they_are_renewed_on_any_node_or_revoked() {
    let mut cluster = Cluster::start(2);
    let successor = Authority::new("successor");
    let ca = cluster.path().join("client-cas.pem");
    let crl = cluster.path().join(CRL_FILE);
    fs::write(&ca, authority().pem() + &successor.pem()).expect("written");
    fs::write(&crl, authority().revoke(&[]) + &successor.revoke(&[])).expect("written");
    cluster.stop_all();
    for node in [1, 2] {
        cluster.node(node).configure_tls(&format!("ca_file = {ca:?}\ncrl_file = {crl:?}"));
    }
    cluster.start_all();

    let retired = authority().issue_valid("retired", None, -8_000..48);
    assert!(accepts(Transport::Tls(cluster.tls(1)), &authority().issue_valid("meter", None, -8_000..12)));
    assert!(accepts(Transport::Wss(cluster.wss(2)), &retired));
    await_counts(&cluster, 2, 2, 2);
    await_counts(&cluster, 1, 2, 2);
    await_alarm(&cluster, "client_certificates_expire", true);
    assert_eq!(cluster.metric(1, "rookery_tls_client_certificates_expiring{within_days=\"1\"}"), 1.0);
    let status = cli::run_json(cluster.api(2), &["tls", "status", "--search", "CN=meter"], "");
    assert!(status.stdout.contains("CN=meter") && !status.stdout.contains("CN=retired"), "{}", status.stdout);

    // Node 1 may stop before it has heard of the renewal, and must not bring the old certificate back.
    assert!(accepts(Transport::Tls(cluster.tls(2)), &successor.issue_valid("meter", None, -1..8_000)));
    cluster.stop_all();
    cluster.start_all();
    await_counts(&cluster, 1, 2, 1);
    await_counts(&cluster, 2, 2, 1);

    fs::write(&crl, authority().revoke(&[&retired]) + &successor.revoke(&[])).expect("written");
    assert_eq!(reload(&cluster).0, 200);
    await_counts(&cluster, 1, 1, 0);
    // Retiring the old CA also removes its revocation list.
    fs::write(&ca, successor.pem()).expect("written");
    fs::write(&crl, successor.revoke(&[])).expect("written");
    assert_eq!(reload(&cluster).0, 200);
    assert_eq!(known_clients(&cluster, 1)["total"], 1);
    await_alarm(&cluster, "client_certificates_expire", false);
}

#[test]
fn refused_client_certificates_raise_an_alarm_and_are_never_listed() {
    let cluster = start(-1..1_000);
    let failures = |cause: &str| {
        cluster.metric(1, &format!("rookery_tls_handshake_failures_total{{cause=\"{cause}\"}}"))
    };
    // The impostor's name is that of the trusted CA.
    let impostor = Authority::new("test authority");
    for forged in [impostor.issue_valid("forged", None, -9..-1), impostor.issue_valid("forged", None, -9..1)]
    {
        assert!(!accepts(Transport::Tls(cluster.tls(1)), &forged));
    }
    assert_eq!([failures("untrusted"), failures("expired")], [2.0, 0.0]);
    await_alarm(&cluster, "handshakes_failing", false);

    assert!(!accepts(Transport::Wss(cluster.wss(1)), &authority().issue_valid("late", None, -9_000..-1)));
    assert_eq!(failures("expired"), 1.0);
    await_alarm(&cluster, "handshakes_failing", true);
    assert_eq!(known_clients(&cluster, 1)["total"], 0);
}
