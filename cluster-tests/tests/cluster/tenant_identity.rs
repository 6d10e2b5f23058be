//! How clients get their tenant, and how ACL rules and bans tell tenants apart.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use cluster_tests::cluster::{Cluster, PortBlock, rookery};
use cluster_tests::login::{
    BAD_PASSWORD, BANNED, NOT_AUTHORIZED, assert_refused, connect, connect_as, leased, token,
};
use cluster_tests::mqtt::{self, Client, Options, Transport, VERSIONS, Version};
use cluster_tests::{fresh, http, proxy, tls};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(20);
const AUTH: &str = "[auth]\nfailed_login_delay_ms = 0\nscram_iterations = 4096\n";
const SECRET: &str = "a secret of more than thirty-two bytes, for tests";

/// A global name as a path segment.
fn global(tenant: &str, name: &str) -> String {
    format!("%24tenant%2F{tenant}%2F{name}")
}

#[track_caller]
fn put(cluster: &Cluster, path: &str, body: &Value) {
    http::json(http::put(cluster.api(1), &format!("/api/v1/{path}"), &body.to_string()));
}

fn start(toml: &str) -> Cluster {
    let cluster = Cluster::start_with(1, toml);
    put(&cluster, "tenants/a", &json!({}));
    put(&cluster, "tenants/b", &json!({}));
    cluster
}

#[track_caller]
fn assert_in(cluster: &Cluster, tenant: &str, options: &Options) {
    http::document(cluster.api(1), &format!("/api/v1/clients/{}", global(tenant, &options.client_id)));
}

#[test]
fn users_rules_and_bans_with_the_same_names_stay_apart() {
    let mut ports = PortBlock::reserve();
    let own = ports.address();
    let cluster = start(&format!("{AUTH}[listeners.tcp.own]\nbind = \"{own}\"\ntenant = \"a\"\n"));
    let shared = cluster.mqtt(1);
    for (name, password) in
        [(global("b", "ann"), "of b"), (global("a", "ann"), "of a"), ("ann".into(), "outside")]
    {
        put(&cluster, &format!("users/{name}"), &json!({ "password": password }));
    }
    let unknown = format!("/api/v1/users/{}", global("c", "ann"));
    assert_eq!(http::put(cluster.api(1), &unknown, r#"{"password":"x"}"#).expect("a response").0, 400);
    let rules = ["allow user ann any outside", "allow tenant a user ann any a", "allow user * any all/%u"];
    put(&cluster, "rules", &json!({ "rules": rules }));

    let ann = |version, password| Options::new(version, "device").user("ann", password);
    for (to, tenant, password) in [(shared, "a", "of a"), (shared, "b", "of b"), (own, "a", "of a")] {
        for version in VERSIONS {
            let _client = connect(to, &ann(version, password)).expect("connects");
            assert_in(&cluster, tenant, &ann(version, password));
        }
        let options = Options::v5(&fresh("scram"));
        let scram = || Client::connect_user(to, &options, "ann", password);
        let mut client = leased(Version::V5, scram).expect("connects");
        assert_in(&cluster, tenant, &options);
        client.authenticate_again("ann", password).expect("the same user");
        for (topic, is_allowed) in [("outside", false), ("a", tenant == "a"), ("all/ann", true)] {
            let code = client.publish(topic, "x", 1).expect("a PUBACK");
            assert_eq!(code != NOT_AUTHORIZED, is_allowed, "{topic} in {tenant}");
            let check = json!({ "tenant": tenant, "user": "ann", "action": "publish", "topic": topic });
            let checked = http::json(http::post(cluster.api(1), "/api/v1/acl/check", &check.to_string()));
            assert_eq!(checked["allowed"], is_allowed, "{check}");
        }
    }
    for password in ["of b", "outside"] {
        assert_refused(connect(own, &ann(Version::V5, password)), Version::V5, BAD_PASSWORD);
        let scram = Client::connect_user(own, &Options::v5("scram"), "ann", password);
        assert_refused(scram, Version::V5, NOT_AUTHORIZED);
    }
    for (id, is_listed) in [(global("a", "device"), true), ("device".into(), false)] {
        let events = http::document(cluster.api(1), &format!("/api/v1/clients/{id}/events")).to_string();
        assert_eq!(events.contains("invalid username or password"), is_listed, "{id}: {events}");
    }

    // The bare names are those of a client outside tenants.
    for ban in ["user/ann", "client/device", &format!("user/{}", global("a", "ann"))] {
        put(&cluster, &format!("bans/{ban}"), &json!({}));
    }
    for (to, password) in [(shared, "outside"), (shared, "of a"), (own, "of a")] {
        assert_refused(connect(to, &ann(Version::V5, password)), Version::V5, BANNED);
    }
    let mut client = connect(shared, &ann(Version::V5, "of b")).expect("not banned");
    put(&cluster, &format!("users/{}", global("a", "ann")), &json!({ "password": "of b" }));
    client.ping().expect("another user has changed");
    assert_refused(connect(shared, &ann(Version::V5, "of b")), Version::V5, NOT_AUTHORIZED);
    let scram = Client::connect_user(shared, &Options::v5("scram"), "ann", "of b");
    assert_refused(scram, Version::V5, NOT_AUTHORIZED);
    put(&cluster, &format!("users/{}", global("b", "ann")), &json!({ "password": "new" }));
    client.ending(TIMEOUT).expect("its password has changed");
}

#[test]
fn a_shared_login_stays_ambiguous_when_one_of_its_users_loses_it() {
    let cluster = start(AUTH);
    let set = |tenant, name, password| {
        put(&cluster, &format!("users/{}", global(tenant, name)), &json!({ "password": password }));
    };
    let assert_login = |name: &str, password: &str, tenant: Option<&str>| {
        let (to, options) = (cluster.mqtt(1), Options::v5(&fresh("device")));
        let by_password = || connect(to, &options.clone().user(name, password));
        let by_scram = || leased(Version::V5, || Client::connect_user(to, &options, name, password));
        for log_in in [&by_password as &dyn Fn() -> Result<Client, mqtt::Error>, &by_scram] {
            let result = log_in();
            match tenant {
                Some(tenant) => assert_in(&cluster, tenant, &options),
                None => assert_refused(result, Version::V5, NOT_AUTHORIZED),
            }
        }
    };
    for (name, of_a) in [("changed", "factory"), ("removed", "factory"), ("distinct", "its own")] {
        set("a", name, of_a);
        set("b", name, "factory");
    }
    set("a", "changed", "new");
    assert_login("changed", "factory", None);

    http::json(http::delete(cluster.api(1), "/api/v1/tenants/a?force=true"));
    assert_login("removed", "factory", None);
    assert_login("$tenant/b/removed", "factory", Some("b"));
    assert_login("distinct", "factory", Some("b"));
    set("b", "removed", "unique");
    assert_login("removed", "unique", Some("b"));
}

#[test]
fn listeners_certificates_and_tokens_name_the_tenant() {
    let (mut ports, dir) = (PortBlock::reserve(), tempfile::tempdir().expect("a directory"));
    let [wss, proxied, mutual] = [(); 3].map(|()| ports.address());
    tls::install(dir.path());
    let [cert, key, ca] = [tls::CERT_FILE, tls::KEY_FILE, tls::CA_FILE].map(|name| dir.path().join(name));
    let files = format!("cert_file = {cert:?}\nkey_file = {key:?}");
    let cluster = start(&format!(
        "{AUTH}allow_anonymous = true\nchain = [\"certificate\", \"jwt\"]\ncertificate_tenant = \"organizational_unit\"\n\
         [auth.jwt]\nsecret = {SECRET:?}\nrequire_exp = false\ntenant_claim = \"org\"\n\
         [listeners.wss.own]\nbind = \"{wss}\"\ntenant = \"a\"\n{files}\n\
         [listeners.tcp.own]\nbind = \"{proxied}\"\ntenant = \"b\"\nproxy_protocol = true\n\
         proxy_trusted = [\"127.0.0.1\"]\n\
         [listeners.tls.mutual]\nbind = \"{mutual}\"\nca_file = {ca:?}\n{files}\n"
    ));
    let (shared, wss) = (Transport::Tcp(cluster.mqtt(1)), Transport::Wss(wss));
    for (to, org, tenant) in [
        (shared, Some("b"), Some("b")),
        (shared, None, None),
        (shared, Some("undeclared"), None),
        (wss, None, Some("a")),
        (wss, Some("b"), None),
    ] {
        let token = token(SECRET.as_bytes(), &json!({ "sub": "ann", "org": org }));
        let options = Options::v5(&fresh("token")).user("ann", &token);
        match (connect(to, &options), tenant) {
            (Ok(_client), Some(tenant)) => assert_in(&cluster, tenant, &options),
            (result, _) => {
                assert_eq!(tenant, None, "{org:?} is refused");
                assert_refused(result, Version::V5, NOT_AUTHORIZED);
            }
        }
    }

    let options = Options::v5("device");
    let with_unit = |unit| {
        let issued = tls::authority().issue_in_unit("device", unit);
        let config = Arc::new(tls::authority().client(Some(&issued), rustls::ALL_VERSIONS));
        connect_as(Transport::Tls(mutual), &options, &config)
    };
    let _device = with_unit(Some("b")).expect("connects");
    assert_in(&cluster, "b", &options);
    assert_refused(with_unit(None), Version::V5, NOT_AUTHORIZED);

    let anonymous = Options::v5("anonymous");
    let mut socket = proxy::dial(Ipv4Addr::LOCALHOST, proxied);
    socket.write_all(&[proxy::text(proxied), mqtt::connect(&anonymous)].concat()).expect("sent");
    socket.read_exact(&mut [0]).expect("a CONNACK");
    assert_in(&cluster, "b", &anonymous);
}

#[test]
fn the_server_name_selects_the_tenant_and_the_credentials_must_confirm_it() {
    let (mut ports, dir) = (PortBlock::reserve(), tempfile::tempdir().expect("a directory"));
    let address = ports.address();
    tls::write(dir.path(), &tls::authority().issue("devices"));
    let [cert, key] = [tls::CERT_FILE, tls::KEY_FILE].map(|name| dir.path().join(name));
    let cluster = start(&format!(
        "{AUTH}allow_anonymous = true\nchain = [\"users\", \"jwt\"]\n\
         [auth.jwt]\nsecret = {SECRET:?}\nrequire_exp = false\ntenant_claim = \"org\"\ntenant_required = false\n\
         [listeners.tls.devices]\nbind = \"{address}\"\ntenant_domain = \"mqtt.localhost\"\n\
         cert_file = {cert:?}\nkey_file = {key:?}\n"
    ));
    let password_file = dir.path().join("password");
    std::fs::write(&password_file, "factory").expect("written");
    for (tenant, warns) in [("a", false), ("b", true)] {
        let line = format!(
            "users add mqtt --tenant {tenant} --password-file {} --api {}",
            password_file.display(),
            cluster.api(1)
        );
        let said = rookery(&line.split(' ').collect::<Vec<_>>());
        assert_eq!((said.code, said.stderr.contains("is not unique")), (Some(0), warns), "{said:?}");
    }
    let jwt =
        |org: Option<&str>| Some(("ann", token(SECRET.as_bytes(), &json!({ "sub": "ann", "org": org }))));
    let factory = |user| Some((user, "factory".to_owned()));
    for request in ["add twin", "add Twin", "add B", "rm B --force"] {
        let line = format!("tenants {request} --api {}", cluster.api(1));
        let said = rookery(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(said.code, Some(0), "{said:?}");
    }
    for (host, login, tenant) in [
        ("a.mqtt.localhost", factory("mqtt"), Some("a")),
        ("b.mqtt.localhost", factory("mqtt"), Some("b")),
        // Resumes its TLS session.
        ("a.mqtt.localhost", factory("mqtt"), Some("a")),
        ("localhost", factory("mqtt"), None),
        ("localhost", factory("$tenant/b/mqtt"), Some("b")),
        ("a.mqtt.localhost", factory("$tenant/b/mqtt"), None),
        ("c.mqtt.localhost", factory("mqtt"), None),
        ("a.mqtt.localhost", jwt(Some("a")), Some("a")),
        ("a.mqtt.localhost", jwt(Some("b")), None),
        ("a.mqtt.localhost", jwt(None), None),
        ("a.mqtt.localhost", None, None),
        ("Twin.mqtt.localhost", jwt(Some("twin")), None),
        ("localhost", jwt(Some("twin")), Some("twin")),
    ] {
        let options = login
            .iter()
            .fold(Options::v5(&fresh("device")), |options, (user, password)| options.user(user, password));
        let result = leased(Version::V5, || {
            let session = rustls::ClientConnection::new(tls::trusting(), host.try_into().expect("a name"));
            let tcp = TcpStream::connect(address).expect("listening");
            let (mut stream, mut connack) = (rustls::StreamOwned::new(session.expect("TLS"), tcp), [0; 4]);
            stream.write_all(&mqtt::connect(&options)).expect("sent");
            stream.read_exact(&mut connack).expect("a CONNACK");
            if connack[3] == 0 { Ok(stream) } else { Err(mqtt::Error::Refused(connack[3])) }
        });
        assert_eq!(result.is_ok(), tenant.is_some(), "{host}, {login:?}");
        if let Some(tenant) = tenant {
            assert_in(&cluster, tenant, &options);
        }
    }
}
