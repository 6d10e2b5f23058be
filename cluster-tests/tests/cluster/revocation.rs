//! A credential that is unreadable or withdrawn admits nobody, and its connections end.

use std::fs;
use std::sync::Arc;

use cluster_tests::cluster::Cluster;
use cluster_tests::fresh;
use cluster_tests::login::{BAD_PASSWORD, NOT_AUTHORIZED, assert_refused, connect, connect_as};
use cluster_tests::mqtt::{Options, Transport, Version};
use cluster_tests::tls::{CRL_FILE, authority};

const AUTH: &str = "[auth]\nno_match = \"allow\"\nfailed_login_delay_ms = 0\n";
const SECRET: &str = "a secret of more than thirty-two bytes, for tests";

fn options() -> Options {
    Options::v5(&fresh("c"))
}

/// A node that asks for client certificates, trusts `cas` and has the revocation `lists`.
fn start_mutual(toml: &str, cas: &str, lists: &str) -> Cluster {
    let mut cluster = Cluster::start_with(1, toml);
    let (ca, crl) = (cluster.path().join("clients.pem"), cluster.path().join(CRL_FILE));
    fs::write(&ca, cas).expect("written");
    fs::write(&crl, lists).expect("written");
    cluster.node(1).stop();
    cluster.node(1).configure_tls(&format!("ca_file = {ca:?}\ncrl_file = {crl:?}\nmtls_resumption = true"));
    cluster.restart(1);
    cluster
}

#[test]
fn an_unreadable_identity_is_not_anonymous() {
    let toml = format!("{AUTH}chain = [\"certificate\", \"jwt\"]\n[auth.jwt]\nsecret = {SECRET:?}\n");
    let cluster = start_mutual(&toml, &authority().pem(), &authority().revoke(&[]));
    let to = Transport::Tls(cluster.tls(1));
    connect(to, &options()).expect("anonymous clients are admitted");

    let nameless = Arc::new(authority().client(Some(&authority().issue("a\nb")), rustls::ALL_VERSIONS));
    assert_refused(connect_as(to, &options(), &nameless), Version::V5, NOT_AUTHORIZED);
    let mut truncated_token = options();
    truncated_token.password = Some("eyJhbGciOiJIUzI1NiJ9".into());
    assert_refused(connect(to, &truncated_token), Version::V5, BAD_PASSWORD);
}
