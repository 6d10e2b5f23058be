//! Both passwords work during a grace period, and only the new one afterwards.

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, cli};
use cluster_tests::login::{BAD_PASSWORD, NOT_AUTHORIZED, assert_refused, connect, leased};
use cluster_tests::mqtt::{Client, Error, Options, Version};
use cluster_tests::{fresh, http};

#[test]
fn the_old_password_and_its_connections_last_until_the_grace_period_ends() {
    let cluster = Cluster::start_with(
        3,
        "[auth]\nrequired = true\nfailed_login_delay_ms = 0\nscram_iterations = 4096\n",
    );
    let set = |password, grace| {
        let output = cli::run_json(cluster.api(1), &["users", "add", "ann", "--grace", grace], password);
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let log_in = |password| {
        let scram = || Client::connect_user(cluster.mqtt(3), &Options::v5(&fresh("scram")), "ann", password);
        [
            connect(cluster.mqtt(2), &Options::v5(&fresh("plain")).user("ann", password)),
            leased(Version::V5, scram),
        ]
    };
    set("old", "1h");
    let before = log_in("old");
    set("new", "1h");
    let mut old: Vec<_> =
        before.into_iter().chain(log_in("old")).map(|client| client.expect("connects")).collect();
    let new = log_in("new").map(|client| client.expect("connects"));
    for client in &mut old {
        client.ping().expect("still connected");
    }
    assert!(http::document(cluster.api(2), "/api/v1/users")["users"][0]["grace_s"].as_u64() > Some(3_000));

    set("new", "1s");
    for mut client in old {
        let ending = client.ending(AGREE_TIMEOUT);
        assert!(matches!(ending, Ok(Error::Disconnected(NOT_AUTHORIZED))), "{ending:?}");
    }
    for mut client in new {
        client.ping().expect("still connected");
    }
    for (result, code) in log_in("old").into_iter().zip([BAD_PASSWORD, NOT_AUTHORIZED]) {
        assert_refused(result, Version::V5, code);
    }
}

#[test]
fn a_second_rotation_is_refused_and_setting_the_password_ends_the_first() {
    let cluster = Cluster::start_with(1, "[auth]\nfailed_login_delay_ms = 0\nscram_iterations = 0\n");
    let set = |body: &str| http::put(cluster.api(1), "/api/v1/users/ann", body).expect("a response").0;
    let logs_in =
        |password| connect(cluster.mqtt(1), &Options::v5(&fresh("c")).user("ann", password)).is_ok();
    let rotate = |password| set(&format!(r#"{{"password": "{password}", "grace_s": 3600}}"#));
    assert_eq!(["a", "b", "b", "c"].map(rotate), [200, 200, 200, 409]);
    assert_eq!(["a", "b", "c"].map(logs_in), [true, true, false]);
    assert_eq!(set(r#"{"password": "b"}"#), 200);
    assert_eq!(["a", "b"].map(logs_in), [false, true]);
}
