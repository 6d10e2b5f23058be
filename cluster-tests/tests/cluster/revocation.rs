//! A credential that is unreadable or withdrawn admits nobody, and its connections end.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, cli, rookery};
use cluster_tests::fresh;
use cluster_tests::login::{
    BAD_PASSWORD, NOT_AUTHORIZED, assert_refused, connect, connect_as, leased, token,
};
use cluster_tests::mqtt::{Client, Error, Options, Transport, Version};
use cluster_tests::tls::{Authority, CRL_FILE, Issued, authority};
use cluster_tests::wait::eventually;
use rustls::HandshakeKind;
use serde_json::{Value, json};

use crate::identities::service_with;

const SOON: Duration = Duration::from_secs(20);
const AUTH: &str = "[auth]\nfailed_login_delay_ms = 0\n";
const SECRET: &str = "a secret of more than thirty-two bytes, for tests";

fn options() -> Options {
    Options::v5(&fresh("c"))
}

#[track_caller]
fn reload(cluster: &Cluster) {
    let said = cli::run_json(cluster.api(1), &["config", "reload"], "");
    assert_eq!(said.code, Some(0), "{said:?}");
}

#[track_caller]
fn assert_closed(client: &mut Client) {
    let ended = client.ending(SOON).expect("the connection ends");
    assert!(matches!(ended, Error::Disconnected(NOT_AUTHORIZED)), "{ended}");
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

#[test]
fn a_new_crl_or_ca_file_closes_the_connections_that_it_excludes() {
    let (ours, partner) = (authority(), Authority::new("partner"));
    let cluster =
        start_mutual(AUTH, &(ours.pem() + &partner.pem()), &(ours.revoke(&[]) + &partner.revoke(&[])));
    // A full and a resumed handshake on each listener.
    let connections = |issued: &Issued| {
        let mut clients = Vec::new();
        for to in [Transport::Tls(cluster.tls(1)), Transport::Wss(cluster.wss(1))] {
            let config = Arc::new(ours.client(Some(issued), rustls::ALL_VERSIONS));
            for is_resumed in [false, true] {
                let client = connect_as(to, &options(), &config).expect("connects");
                let kind = client.tls().and_then(|tls| tls.handshake_kind());
                assert_eq!(kind == Some(HandshakeKind::Resumed), is_resumed);
                clients.push(client);
            }
        }
        clients
    };
    let lost = ours.issue("lost");
    let [mut stolen, mut foreign, mut honest] =
        [&lost, &partner.issue("guest"), &ours.issue("good")].map(connections);

    // Without a reload: the node notices the file.
    let (crl, next) = (cluster.path().join(CRL_FILE), cluster.path().join("next"));
    fs::write(&next, ours.revoke(&[&lost]) + &partner.revoke(&[])).expect("written");
    fs::rename(&next, &crl).expect("renamed");
    stolen.iter_mut().for_each(assert_closed);
    for client in &mut foreign {
        client.ping().expect("its CA is still trusted");
    }

    fs::write(cluster.path().join("clients.pem"), ours.pem()).expect("written");
    reload(&cluster);
    for client in &mut foreign {
        client.ping().expect_err("it is closed when the reload returns");
    }
    for client in &mut honest {
        client.ping().expect("its certificate is valid");
    }
}

#[test]
fn a_reload_closes_the_connections_of_a_removed_key_user_or_method() {
    let dir = tempfile::tempdir().expect("a directory");
    let [secret, users] = ["secret", "users"].map(|name| dir.path().join(name));
    let password = dir.path().join("password");
    fs::write(&password, "pencil").expect("written");
    let line = |name| {
        let file = password.to_str().expect("UTF-8");
        rookery(&["users", "scram", name, "--iterations", "4096", "--password-file", file]).stdout
    };
    let (ann, bob) = (line("ann"), line("bob"));
    fs::write(&secret, SECRET).expect("written");
    fs::write(&users, format!("{ann}{bob}")).expect("written");
    let toml = format!(
        "{AUTH}chain = [\"certificate\", \"jwt\"]\nscram_users_file = {users:?}\n\
         [auth.jwt]\nsecret_file = {secret:?}\nrequire_exp = false\n"
    );
    let mut cluster = start_mutual(&toml, &authority().pem(), &authority().revoke(&[]));
    let to = cluster.mqtt(1);
    let [mut ann, mut bob_client] = ["ann", "bob"].map(|name| {
        leased(Version::V5, || Client::connect_user(to, &options(), name, "pencil")).expect("connects")
    });
    let jwt = token(SECRET.as_bytes(), &json!({ "sub": "eve" }));
    let mut eve = connect(to, &options().user("eve", &jwt)).expect("connects");
    let certified = Arc::new(authority().client(Some(&authority().issue("device")), rustls::ALL_VERSIONS));
    let mut device = connect_as(Transport::Tls(cluster.tls(1)), &options(), &certified).expect("connects");

    fs::write(&users, bob).expect("written");
    reload(&cluster);
    assert_closed(&mut ann);
    eve.ping().expect("its key is unchanged");

    fs::write(&secret, SECRET.repeat(2)).expect("written");
    reload(&cluster);
    assert_closed(&mut eve);
    device.ping().expect("its method is still configured");

    let file = cluster.node(1).data_dir().with_file_name("rookery.toml");
    let text = fs::read_to_string(&file).expect("the configuration");
    fs::write(&file, text.replace("\"certificate\", ", "")).expect("written");
    reload(&cluster);
    assert_closed(&mut device);
    bob_client.ping().expect("its line is unchanged");
}

#[test]
fn a_login_ends_when_its_backend_denies_it_but_not_in_an_outage() {
    const UP: usize = 0;
    const DOWN: usize = 1;
    const WITHOUT_ANN: usize = 2;
    let (phase, asked) = (Arc::new(AtomicUsize::new(UP)), Arc::new(AtomicUsize::new(0)));
    let current = phase.clone();
    let address = service_with(asked.clone(), move |question| match current.load(Ordering::SeqCst) {
        DOWN => Value::Null,
        WITHOUT_ANN if question["username"] == "ann" => json!({ "result": "deny" }),
        _ => json!({ "result": if question["password"] == "right" { "allow" } else { "deny" } }),
    });
    let toml = format!(
        "{AUTH}chain = [\"http\"]\nrevalidate_interval_s = 1\n[auth.http]\nurl = \"http://{address}/\"\ncache_ttl_s = 0\n"
    );
    let cluster = Cluster::start_with(1, &toml);
    let [mut ann, mut bob] = ["ann", "bob"]
        .map(|name| connect(cluster.mqtt(1), &options().user(name, "right")).expect("connects"));
    let two_rounds = || {
        let before = asked.load(Ordering::Relaxed);
        eventually("revalidations", AGREE_TIMEOUT, || {
            (asked.load(Ordering::Relaxed) > before + 4).then_some(())
        });
    };

    phase.store(DOWN, Ordering::SeqCst);
    two_rounds();
    ann.ping().expect("an outage disconnects nobody");
    phase.store(WITHOUT_ANN, Ordering::SeqCst);
    assert_closed(&mut ann);
    two_rounds();
    bob.ping().expect("the backend still accepts it");
}
