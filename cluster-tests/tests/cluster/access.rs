//! Users, rules and bans: which clients can log in and what they may do.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, PATIENT};
use cluster_tests::fresh;
use cluster_tests::http;
pub use cluster_tests::login::CHEAP;
use cluster_tests::login::{BAD_PASSWORD, BANNED, NOT_AUTHORIZED, RATE_EXCEEDED, assert_refused, connect};
use cluster_tests::mqtt::{self, Client, Error, Options, VERSIONS, Version, Will};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

/// Time for a message to arrive, and for a connection to be closed.
const COMES: Duration = Duration::from_secs(10);

const ADMINISTRATIVE: u8 = 0x98;

/// The hash of "secret", by libxcrypt.
pub const BCRYPT: &str = "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

#[track_caller]
fn done(said: &CommandOutput) -> Value {
    assert_eq!(said.code, Some(0), "{said:?}");
    serde_json::from_str(&said.stdout).unwrap_or(Value::Null)
}

/// A cluster that requires log-ins and answers wrong passwords at once.
fn closed(nodes: usize, more: &str) -> Cluster {
    Cluster::start_with(
        nodes,
        &format!("{PATIENT}[auth]\nrequired = true\nfailed_login_delay_ms = 0\n{more}"),
    )
}

fn put(api: SocketAddr, path: &str, body: &Value) {
    let (status, answer) = http::put(api, path, &body.to_string()).expect("an answer");
    assert_eq!(status, 200, "{path}: {answer}");
}

fn add_user(api: SocketAddr, name: &str) {
    put(api, &format!("/api/v1/users/{name}"), &json!({ "password_hash": CHEAP }));
}

fn set_rules(api: SocketAddr, rules: &[&str]) {
    put(api, "/api/v1/rules", &json!({ "rules": rules }));
}

fn as_user(version: Version, id: &str, user: &str, password: &str) -> Options {
    Options::new(version, id).user(user, password)
}

/// Asserts that a 5.0 client was refused.
#[track_caller]
fn refused(result: Result<Client, Error>, code: u8) {
    assert_refused(result, Version::V5, code);
}

/// Asserts that a ban closed the connection without a packet.
#[track_caller]
fn assert_banned(result: Result<Client, Error>) {
    match result.map(drop) {
        Err(Error::Closed | Error::Io(_)) => {}
        other => panic!("{other:?} for the end of the stream"),
    }
}

#[test]
fn passwords_over_every_transport_and_version() {
    let mut cluster = closed(1, "failed_logins_burst = 1000\n");
    let api = cluster.api(1);
    done(&run_json(api, &["users", "add", "ann"], "correct horse\n"));
    set_rules(api, &["allow user ann any #"]);
    for to in cluster.transports(1) {
        for version in VERSIONS {
            let options = |user: &str, password: &str| as_user(version, &fresh("c"), user, password);
            let mut client = connect(to, &options("ann", "correct horse")).expect("connects");
            client.ping().expect("served");
            assert_refused(connect(to, &options("ann", "wrong horse")), version, BAD_PASSWORD);
            assert_refused(connect(to, &options("bob", "correct horse")), version, BAD_PASSWORD);
            assert_refused(connect(to, &Options::new(version, &fresh("c"))), version, NOT_AUTHORIZED);
        }
    }
    assert!(cluster.metric(1, "rookery_authentication_failures_total") >= 36.0);
    let log = cluster.node(1).log();
    let line = log.lines().find(|line| line.contains("event=\"login\"") && line.contains("user=\"ann\""));
    let line = line.expect("an audit line");
    for part in ["audit", "outcome=\"refused\"", "address=\"127.0.0.1:", "invalid username or password"] {
        assert!(line.contains(part), "{part} in {line}");
    }
    assert!(!log.contains("horse"), "a password in the log");
    assert!(
        log.contains("event=\"user_set\"") && log.contains("by=\"socket, user id"),
        "no audit line with the caller"
    );
    let listed = done(&run_json(api, &["users", "ls"], ""));
    assert_eq!(
        listed,
        json!([{ "name": "ann", "password": "argon2id", "scram": true, "scram_iterations": 600_000 }])
    );
    // SCRAM works with the same password without sending it.
    let scram = Client::connect_user(cluster.mqtt(1), &Options::v5(&fresh("c")), "ann", "correct horse");
    scram.expect("connects").disconnect().expect("disconnects");
    let wrong = Client::connect_user(cluster.mqtt(1), &Options::v5(&fresh("c")), "ann", "wrong horse");
    refused(wrong, NOT_AUTHORIZED);
}

#[test]
fn users_log_in_with_imported_hashes() {
    let mut cluster = closed(1, "");
    let hashes = [
        BCRYPT,
        "pbkdf2_sha256$1000$pepper$lA3VSxFxZ6ip2/1vc7AjRermsSZvpp1iOlL1BD2eHIU=",
        "$salted-sha256$prefix$cGVwcGVy$dEqRAfcYKmrg2XgSH/dOM8rI0oMlecBjfBw36bu2wGU",
    ];
    for (n, hash) in hashes.iter().enumerate() {
        put(cluster.api(1), &format!("/api/v1/users/u{n}"), &json!({ "password_hash": hash }));
    }
    cluster.kill9(1);
    cluster.restart(1);
    for n in 0..hashes.len() {
        let log_in = |password| {
            connect(cluster.mqtt(1), &as_user(Version::V5, &fresh("c"), &format!("u{n}"), password))
        };
        log_in("secret").expect("connects");
        refused(log_in("Secret"), BAD_PASSWORD);
    }
}

/// Adding the first user takes rights from all clients that no rule allows. The command warns about that and shows how
/// to undo it.
#[test]
fn adding_the_first_user_prints_a_warning() {
    let cluster = Cluster::start(1);
    let api = cluster.api(1);
    let mut guest = connect(cluster.mqtt(1), &Options::v5(&fresh("guest"))).expect("connects");
    assert_eq!(guest.subscribe(&[("t", 1)]).expect("an answer"), [1]);
    let publish = |guest: &mut Client| guest.publish("t", "x", 1).expect("an answer");
    assert_eq!(publish(&mut guest), 0);
    let said = run_json(api, &["users", "add", "ann"], "correct horse\n");
    assert_eq!(publish(&mut guest), NOT_AUTHORIZED);
    let way_back = said.stderr.lines().find_map(|line| line.trim().strip_prefix("rookery "));
    let way_back = way_back.unwrap_or_else(|| panic!("no word of it: {said:?}")).replace('\'', "");
    done(&run_json(api, &way_back.split(' ').collect::<Vec<_>>(), ""));
    assert_eq!(publish(&mut guest), 0);
    // Another user changes nothing for others, so there is no warning.
    let said = run_json(api, &["users", "add", "bob"], "battery staple\n");
    assert_eq!((said.code, &*said.stderr), (Some(0), "bob can log in\n"));
}

#[test]
fn the_topics_stay_closed_without_the_last_user_or_rule() {
    for (add, remove, admits_any_name) in
        [("users add ann", "users rm ann", false), ("rules add allow any other", "rules rm 1", true)]
    {
        let mut cluster = Cluster::start(1);
        for line in [add, remove] {
            done(&run_json(cluster.api(1), &line.split(' ').collect::<Vec<_>>(), "correct horse\n"));
        }
        cluster.node(1).stop();
        cluster.restart(1);
        let mut guest = connect(cluster.mqtt(1), &Options::v5("guest")).expect("connects");
        assert_eq!(guest.publish("t", "x", 1).expect("a PUBACK"), NOT_AUTHORIZED, "{remove}");
        let former = connect(cluster.mqtt(1), &Options::v5("former").user("ann", "correct horse"));
        assert_eq!(former.is_ok(), admits_any_name, "{remove}");
    }
}

/// What a client of user `ann` with the id `c1` may do.
struct Case {
    rules: &'static [&'static str],
    publish: &'static [(&'static str, bool)],
    subscribe: &'static [(&'static str, bool)],
}

const CASES: &[Case] = &[
    // Without rules nothing is allowed.
    Case { rules: &[], publish: &[("a", false)], subscribe: &[("a", false), ("#", false)] },
    Case {
        rules: &["allow publish out/#", "allow subscribe in/+"],
        publish: &[("out", true), ("out/x/y", true), ("in/x", false), ("outer", false)],
        subscribe: &[
            ("in/x", true),
            ("in/+", true),
            ("in/#", false),
            ("+/x", false),
            ("$share/g/in/x", true),
        ],
    },
    Case {
        rules: &["deny any secret/#", "allow any #"],
        publish: &[("secret", false), ("secret/x", false), ("open", true)],
        subscribe: &[("#", false), ("secret/+", false), ("+/x", false), ("open/#", true)],
    },
    Case {
        rules: &["allow any user/%u/%c/#", "allow user bob any bobs/#", "allow client c1 publish ids/%c"],
        publish: &[("user/ann/c1/x", true), ("user/bob/c1/x", false), ("bobs/x", false), ("ids/c1", true)],
        subscribe: &[("user/ann/c1/#", true), ("user/+/c1/#", false), ("user/#", false)],
    },
    Case {
        rules: &[
            "allow address 10.0.0.0/8 any far/#",
            "allow address 127.0.0.0/8 any near/#",
            "allow anonymous any #",
        ],
        publish: &[("far/x", false), ("near/x", true), ("x", false)],
        subscribe: &[("near/#", true), ("far/#", false)],
    },
    Case {
        // The test publishes and subscribes at QoS 1.
        rules: &["allow any qos=0,2 two/#", "allow any qos=1 one/#"],
        publish: &[("two/x", false), ("one/x", true)],
        subscribe: &[("two/x", false), ("one/x", true)],
    },
];

#[test]
fn rules_over_every_transport() {
    let mut cluster = closed(3, "");
    add_user(cluster.api(1), "ann");
    add_user(cluster.api(1), "god");
    let denied = |cluster: &Cluster| {
        let of = |action| {
            cluster.metric(1, &format!("rookery_authorizations_denied_total{{action=\"{action}\"}}"))
        };
        (of("publish"), of("subscribe"))
    };
    for (index, to) in cluster.transports(1).into_iter().enumerate() {
        for case in CASES {
            let rules: Vec<&str> =
                std::iter::once("allow user god any #").chain(case.rules.iter().copied()).collect();
            // Rules that are set on one node apply on the others.
            set_rules(cluster.api(2), &rules);
            let mut god = connect(cluster.mqtt(2), &as_user(Version::V5, &fresh("g"), "god", "password"))
                .expect("connects");
            assert_eq!(god.subscribe(&[("#", 1)]).expect("a SUBACK"), [1]);
            for version in [Version::V5, Version::V311] {
                let mut ann = connect(to, &as_user(version, "c1", "ann", "password")).expect("connects");
                for (topic, allowed) in case.publish {
                    let before = denied(&cluster).0;
                    let code = ann.publish(topic, "x", 1).expect("a PUBACK");
                    match (version, allowed) {
                        (_, true) => {
                            assert_eq!(code, 0, "{topic} {:?}", case.rules);
                            assert_eq!(god.recv(COMES).expect("a message").topic, *topic);
                        }
                        (Version::V5, false) => assert_eq!(code, NOT_AUTHORIZED, "{topic} {:?}", case.rules),
                        // 3.1.1 has no error code: the message is acknowledged and dropped.
                        (_, false) => assert_eq!(code, 0, "{topic}"),
                    }
                    assert_eq!(denied(&cluster).0 > before, !allowed, "{topic} is counted");
                }
                for (filter, allowed) in case.subscribe {
                    let code = ann.subscribe(&[(filter, 1)]).expect("a SUBACK")[0];
                    let expected = match (version, allowed) {
                        (_, true) => 1,
                        (Version::V5, false) => NOT_AUTHORIZED,
                        (_, false) => 0x80,
                    };
                    assert_eq!(code, expected, "{filter} {:?} over transport {index}", case.rules);
                }
                // Denied messages were not delivered.
                god.publish("last", "", 0).expect("sent");
                assert_eq!(god.recv(COMES).expect("a message").topic, "last", "{:?}", case.rules);
                ann.disconnect().expect("disconnects");
            }
        }
    }
    assert!(denied(&cluster).1 > 0.0);
    let log = cluster.node(1).log();
    for (event, topic) in [("publish", "secret/x"), ("subscribe", "in/#")] {
        let line = log.lines().find(|line| {
            line.contains(&format!("event=\"{event}\"")) && line.contains(&format!("topic=\"{topic}\""))
        });
        assert!(
            line.is_some_and(|line| line.contains("user=\"ann\"") && line.contains("client=\"c1\"")),
            "{event}"
        );
    }
}

#[test]
fn retained_messages_wills_and_qos_0() {
    let cluster = closed(1, "");
    let (api, to) = (cluster.api(1), cluster.mqtt(1));
    add_user(api, "ann");
    set_rules(api, &["allow publish,subscribe a/#", "allow retain a/kept"]);
    let options = |version| as_user(version, &fresh("c"), "ann", "password");
    let mut ann = connect(to, &options(Version::V5)).expect("connects");
    assert_eq!(ann.subscribe(&[("a/#", 1)]).expect("a SUBACK"), [1]);
    assert_eq!(ann.retain("a/x", "no", 1).expect("a PUBACK"), NOT_AUTHORIZED);
    assert_eq!(ann.retain("a/kept", "yes", 1).expect("a PUBACK"), 0);
    // At QoS 0 there is no error code, and the connection stays open.
    ann.publish("b", "lost", 0).expect("sent");
    ann.publish("a/x", "last", 0).expect("sent");
    assert_eq!(ann.texts(2, COMES).expect("messages"), ["yes", "last"]);
    for (topic, retain, allowed) in [("a/will", false, true), ("b", false, false), ("a/will", true, false)] {
        let mut will = Will::new(topic, "gone", 1);
        will.retain = retain;
        for version in VERSIONS {
            let result = connect(to, &options(version).will(will.clone()));
            if allowed {
                result.expect("connects").disconnect().expect("disconnects");
            } else {
                assert_refused(result, version, NOT_AUTHORIZED);
            }
        }
    }
}

#[test]
fn a_denied_will_may_be_dropped() {
    let mut cluster = closed(1, "drop_denied_wills = true\n");
    let (api, to) = (cluster.api(1), cluster.mqtt(1));
    add_user(api, "ann");
    set_rules(api, &["allow subscribe #", "allow publish a"]);
    let options = |version, id: &str| as_user(version, id, "ann", "password");
    let mut watcher = connect(to, &options(Version::V5, "watcher")).expect("connects");
    watcher.subscribe(&[("#", 1)]).expect("a SUBACK");
    for version in VERSIONS {
        // Each takeover publishes the previous connection's will, so a denied one would arrive first.
        let id = fresh("c");
        let _connections = [("b", "denied"), ("a", "allowed"), ("b", "denied")].map(|(topic, text)| {
            connect(to, &options(version, &id).will(Will::new(topic, text, 1))).expect("connects")
        });
        assert_eq!(watcher.texts(1, COMES).expect("the will"), ["allowed"]);
    }
    assert_eq!(cluster.metric(1, "rookery_wills_denied_total") as usize, 2 * VERSIONS.len());
    let is_logged = || cluster.node(1).log().contains("event=\"will\"").then_some(());
    eventually("the audit log names the will", COMES, is_logged);
}

#[test]
fn a_denied_publish_may_end_the_connection() {
    let cluster = closed(1, "denied = \"disconnect\"\n");
    add_user(cluster.api(1), "ann");
    for version in VERSIONS {
        for qos in [0, 1, 2] {
            let options = as_user(version, &fresh("c"), "ann", "password");
            let mut client = connect(cluster.mqtt(1), &options).expect("connects");
            if version == Version::V5 && qos > 0 {
                assert_eq!(client.publish("a", "x", qos).expect("an answer"), NOT_AUTHORIZED);
                client.ping().expect("the connection stays open");
                continue;
            }
            // The broker may close before everything is sent.
            let _ = client.publish("a", "x", qos);
            let ended = client.ending(COMES).expect("the connection ends");
            match version {
                Version::V5 => assert!(matches!(ended, Error::Disconnected(NOT_AUTHORIZED)), "{ended}"),
                _ => assert!(matches!(ended, Error::Closed), "{ended}"),
            }
        }
    }
}

#[test]
fn client_ids_belong_to_users() {
    let cluster = closed(1, "client_ids = \"user_prefix\"\n");
    add_user(cluster.api(1), "ann");
    add_user(cluster.api(1), "bob");
    let log_in = |id: &str, user: &str| connect(cluster.mqtt(1), &as_user(Version::V5, id, user, "password"));
    log_in("ann", "ann").expect("connects");
    let mut first = log_in("ann:1", "ann").expect("connects");
    for id in ["ann:1", "ann", "bobby", ""] {
        refused(log_in(id, "bob"), 0x85);
    }
    first.ping().expect("still connected");
}

/// When a change made on one node is answered, it applies on the others.
#[test]
fn answered_changes_apply_on_all_nodes() {
    no_change_is_answered_early(20);
}

#[test]
#[ignore = "release: the same with a thousand changes"]
fn a_thousand_answered_changes_apply_on_all_nodes() {
    no_change_is_answered_early(200);
}

/// Makes five changes per round.
fn no_change_is_answered_early(rounds: usize) {
    let cluster = closed(3, "failed_logins_burst = 1000000\n");
    add_user(cluster.api(1), "god");
    set_rules(cluster.api(1), &["allow user god any #"]);
    let mut publishers: Vec<Client> = (1..=3)
        .map(|node| {
            let options = as_user(Version::V5, &fresh("g"), "god", "password");
            connect(cluster.mqtt(node), &options).expect("connects")
        })
        .collect();
    let mut slowest = Duration::ZERO;
    for round in 0..rounds {
        let (here, there) = (round % 3 + 1, (round + 1 + round / 3 % 2) % 3 + 1);
        assert_ne!(here, there);
        let api = cluster.api(here);
        let mut timed = |change: &dyn Fn()| {
            let began = Instant::now();
            change();
            slowest = slowest.max(began.elapsed());
        };
        let user = format!("u{round}");
        let log_in = || connect(cluster.mqtt(there), &as_user(Version::V5, &fresh("c"), &user, "password"));
        timed(&|| add_user(api, &user));
        drop(log_in().unwrap_or_else(|error| panic!("round {round}: {error} after the user was added")));
        timed(&|| put(api, &format!("/api/v1/bans/user/{user}"), &json!({ "reason": "test" })));
        refused(log_in(), BANNED);
        timed(&|| {
            let (status, answer) =
                http::delete(api, &format!("/api/v1/bans/user/{user}")).expect("an answer");
            assert_eq!(status, 200, "{answer}");
        });
        drop(log_in().unwrap_or_else(|error| panic!("round {round}: {error} after the ban was lifted")));
        timed(&|| {
            let (status, answer) = http::delete(api, &format!("/api/v1/users/{user}")).expect("an answer");
            assert_eq!(status, 200, "{answer}");
        });
        refused(log_in(), BAD_PASSWORD);
        // Change the rule in every round.
        let allowed = round % 2 == 1;
        let rule = if allowed { "allow user god any #" } else { "deny user god any t" };
        timed(&|| set_rules(api, &[rule]));
        let code = publishers[there - 1].publish("t", "x", 1).expect("a PUBACK");
        // 0x10: allowed, but there is no subscriber.
        assert_eq!(code, if allowed { 0x10 } else { NOT_AUTHORIZED }, "round {round}: {rule}");
    }
    eprintln!("{} changes, the slowest answered after {slowest:?}", rounds * 5);
}

#[test]
fn banned_and_removed_clients_are_disconnected() {
    let cluster = closed(3, "");
    let api = cluster.api(1);
    set_rules(api, &["allow any #"]);
    for name in ["ann", "bob", "eve"] {
        add_user(api, name);
    }
    let log_in = |id: &str, user: &str| connect(cluster.mqtt(2), &as_user(Version::V5, id, user, "password"));
    let mut bystander = log_in("bystander", "bob").expect("connects");
    let mut ends = |mut client: Client, code: u8| {
        let ended = client.ending(COMES).expect("the connection ends");
        assert!(matches!(ended, Error::Disconnected(got) if got == code), "{ended}");
        bystander.ping().expect("still connected");
    };

    let client = log_in("c1", "ann").expect("connects");
    done(&run_json(api, &["ban", "add", "client", "c1", "--reason", "noise", "--for", "1h"], ""));
    ends(client, ADMINISTRATIVE);
    refused(log_in("c1", "ann"), BANNED);
    let bans = done(&run_json(api, &["ban", "ls"], ""));
    assert_eq!(
        (&bans[0]["kind"], &bans[0]["value"], &bans[0]["reason"]),
        (&json!("client"), &json!("c1"), &json!("noise"))
    );
    assert!(bans[0]["ends_in_s"].as_u64().is_some_and(|s| (3_500..=3_600).contains(&s)), "{bans}");
    let client = log_in("c2", "ann").expect("another client of the same user");
    done(&run_json(api, &["ban", "add", "user", "ann"], ""));
    ends(client, ADMINISTRATIVE);
    refused(log_in("c3", "ann"), BANNED);
    done(&run_json(api, &["ban", "rm", "user", "ann"], ""));

    let client = log_in("c4", "ann").expect("connects again");
    done(&run_json(api, &["users", "rm", "ann"], ""));
    ends(client, NOT_AUTHORIZED);
    refused(log_in("c5", "ann"), BAD_PASSWORD);

    let client = log_in("c6", "eve").expect("connects");
    done(&run_json(api, &["users", "add", "eve"], "another"));
    ends(client, NOT_AUTHORIZED);
    refused(log_in("c7", "eve"), BAD_PASSWORD);
    drop(connect(cluster.mqtt(2), &as_user(Version::V5, "c8", "eve", "another")).expect("connects"));

    // A ban that expires.
    done(&run_json(api, &["ban", "add", "client", "c9", "--for", "3s"], ""));
    refused(log_in("c9", "eve"), BANNED);
    eventually("the ban is over", AGREE_TIMEOUT, || {
        match connect(cluster.mqtt(2), &as_user(Version::V5, "c9", "eve", "another")) {
            Err(Error::Refused(BANNED)) => None,
            other => Some(other.expect("connects")),
        }
    });

    done(&run_json(api, &["ban", "add", "address", "127.0.0.0/8"], ""));
    let ended = bystander.ending(COMES).expect("the connection ends");
    assert!(matches!(ended, Error::Disconnected(ADMINISTRATIVE)), "{ended}");
    assert_banned(Client::connect(cluster.mqtt(2), &Options::v5("c10")));
    done(&run_json(api, &["ban", "rm", "address", "127.0.0.0/8"], ""));
    drop(log_in("c11", "bob").expect("connects"));
}

/// Password guessing is slowed down and then ignored. Users who logged in before still can.
#[test]
fn failed_log_ins_are_slowed_and_banned() {
    let toml = "[auth]\nrequired = true\nfailed_login_delay_ms = 100\nfailed_logins_burst = 4\n\
                failed_login_forgiven_ms = 3600000\nban_after_failed_logins = 8\nban_s = 3600\n";
    let mut cluster = Cluster::start_with(1, toml);
    let (api, to) = (cluster.api(1), cluster.mqtt(1));
    add_user(api, "ann");
    put(api, "/api/v1/users/bob", &json!({ "password": "password" }));
    let log_in = |user: &str, password: &str| connect(to, &as_user(Version::V5, &fresh("c"), user, password));
    drop(log_in("ann", "password").expect("connects"));
    for failed in 1..=4u32 {
        let began = Instant::now();
        refused(log_in("ann", &format!("guess {failed}")), BAD_PASSWORD);
        assert!(
            began.elapsed() >= Duration::from_millis(100) * failed,
            "the {failed}th was answered too soon"
        );
    }
    drop(log_in("ann", "password").expect("connects"));
    let by_scram = |user| Client::connect_user(to, &Options::v5(&fresh("c")), user, "password");
    refused(log_in("ann", "guess 5"), RATE_EXCEEDED);
    refused(by_scram("ann"), RATE_EXCEEDED);
    drop(log_in("bob", "password").expect("another user of the address"));
    drop(by_scram("bob").expect("logs in with SCRAM"));
    refused(log_in("ann", "guess 6"), RATE_EXCEEDED);
    refused(log_in("ann", "guess 1"), BAD_PASSWORD);
    assert_banned(log_in("ann", "password"));
    let bans = done(&run_json(api, &["ban", "ls"], ""));
    assert_eq!((&bans[0]["kind"], &bans[0]["value"]), (&json!("address"), &json!("127.0.0.1")));
    assert!(cluster.node(1).log().contains("too many failed logins for this user from this address"));
    done(&run_json(api, &["ban", "rm", "address", "127.0.0.1"], ""));
    drop(log_in("ann", "password").expect("connects"));
}

/// Several devices share an address, and some still use an old password.
#[test]
fn old_passwords_do_not_lock_out_others_at_the_same_address() {
    let mut cluster = Cluster::start_with(1, "[auth]\nrequired = true\n");
    let users = ["fleet", "ann", "bob"];
    for user in users {
        add_user(cluster.api(1), user);
    }
    // A restarted node does not remember earlier log-ins.
    for _ in 0..2 {
        let to = cluster.mqtt(1);
        let begin = |user: &str, password: &str| {
            let mut client = Client::open(to, Version::V311).expect("a socket");
            let options = as_user(Version::V311, &fresh("c"), user, password);
            client.send(&mqtt::connect(&options)).expect("sent");
            client
        };
        let old = (0..30).map(|_| begin("fleet", "last year's"));
        let removed = (0..30).map(|n| begin(&format!("user {n}"), "password"));
        // The answers are delayed.
        for mut client in old.chain(removed).collect::<Vec<_>>() {
            let refused = client.await_connack().expect_err("refused");
            // 3: a busy machine could not check the password in time.
            assert!(matches!(refused, Error::Refused(3 | 4)), "{refused}");
        }
        for user in users {
            drop(connect(to, &as_user(Version::V311, &fresh("c"), user, "password")).expect(user));
        }
        cluster.node(1).stop();
        cluster.restart(1);
    }
}

#[test]
fn rules_from_the_command_line() {
    let cluster = closed(1, "");
    let api = cluster.api(1);
    let listed = |said: &CommandOutput| done(said)["rules"].clone();
    let added =
        run_json(api, &["rules", "add", "allow", "user", "bob smith", "publish,subscribe", "a/#"], "");
    assert_eq!(listed(&added), json!(["allow user \"bob smith\" publish,subscribe a/#"]));
    run_json(api, &["rules", "add", "--at", "1", "deny any a/secret"], "");
    run_json(api, &["rules", "add", "allow user \"bob smith\" publish,subscribe a/#"], "");
    assert_eq!(
        listed(&run_json(api, &["rules", "ls"], "")),
        json!(["deny any a/secret", "allow user \"bob smith\" publish,subscribe a/#"])
    );
    let check = |args: &[&str]| {
        let said = run_json(api, &[&["acl", "check", "-u", "bob smith"], args].concat(), "");
        let answer: Value = serde_json::from_str(&said.stdout).expect("JSON");
        assert_eq!(said.code, Some(if answer["allowed"] == true { 0 } else { 7 }), "{said:?}");
        answer
    };
    assert_eq!(check(&["publish", "a/b"])["rule"], "allow user \"bob smith\" publish,subscribe a/#");
    assert_eq!(check(&["subscribe", "a/+"]), json!({ "allowed": false, "rule": "deny any a/secret" }));
    assert_eq!(check(&["publish", "b"]), json!({ "allowed": false, "rule": null }));
    let wrong = run_json(api, &["rules", "set", "-"], "# rules\nallow any a\nallow nothing b\n");
    assert_eq!(wrong.code, Some(2), "{wrong:?}");
    assert!(wrong.stderr.contains("-:3: "), "{wrong:?}");
    assert_eq!(
        listed(&run_json(api, &["rules", "ls"], "")).as_array().map(Vec::len),
        Some(2),
        "nothing was lost"
    );
    assert_eq!(run_json(api, &["rules", "rm", "3"], "").code, Some(3));
    assert_eq!(listed(&run_json(api, &["rules", "rm", "1"], "")).as_array().map(Vec::len), Some(1));
    assert_eq!(run_json(api, &["users", "rm", "nobody"], "").code, Some(3));
    let old = json!({ "rules": [], "revision": 1 }).to_string();
    assert_eq!(http::put(api, "/api/v1/rules", &old).expect("an answer").0, 409);
}

#[test]
#[ignore = "release: needs mosquitto"]
fn importing_files_of_mosquitto() {
    let cluster = closed(1, "");
    let api = cluster.api(1);
    let dir = tempfile::tempdir().expect("a folder");
    let (passwords, acl) = (dir.path().join("passwd"), dir.path().join("acl"));
    for (index, (name, password)) in [("ann", "secret one"), ("bob", "secret two")].into_iter().enumerate() {
        let flags: &[&str] = if index == 0 { &["-c", "-b"] } else { &["-b"] };
        let mut command = std::process::Command::new("mosquitto_passwd");
        let status = command.args(flags).arg(&passwords).args([name, password]).status().expect("starts");
        assert!(status.success());
    }
    std::fs::write(&acl, "user ann\ntopic readwrite home/#\ntopic deny home/safe\npattern write up/%u\n")
        .expect("written");
    done(&run_json(api, &["users", "import", passwords.to_str().expect("a path")], ""));
    let rules = done(&run_json(api, &["rules", "import", acl.to_str().expect("a path")], ""));
    assert_eq!(
        rules["rules"],
        json!(["deny user ann any home/safe", "allow user ann any home/#", "allow publish,retain up/%u"])
    );
    let log_in = |user: &str, password: &str| {
        connect(cluster.mqtt(1), &as_user(Version::V311, &fresh("c"), user, password))
    };
    assert_refused(log_in("ann", "secret two"), Version::V311, BAD_PASSWORD);
    let mut ann = log_in("ann", "secret one").expect("connects");
    let mut bob = log_in("bob", "secret two").expect("connects");
    assert_eq!(ann.subscribe(&[("home/hall", 1), ("home/safe", 1)]).expect("a SUBACK"), [1, 0x80]);
    bob.publish("home/hall", "not allowed", 1).expect("acknowledged");
    ann.publish("home/hall", "hello", 1).expect("a PUBACK");
    assert_eq!(ann.recv(COMES).expect("a message").text(), "hello");
}

/// Names are compared in a normal form: keyboards and copied text use different Unicode forms.
#[test]
fn names_match_in_any_unicode_form() {
    let cluster = closed(1, "");
    let api = cluster.api(1);
    let (composed, apart) = ("Andr\u{e9}", "Andre\u{301}");
    done(&run_json(api, &["users", "add", apart], "password"));
    done(&run_json(api, &["rules", "set", "-"], &format!("deny user {apart} any secret/#\nallow any #\n")));
    let log_in = |name: &str| connect(cluster.mqtt(1), &as_user(Version::V5, &fresh("c"), name, "password"));
    for name in [composed, apart] {
        let mut client = log_in(name).expect("connects");
        assert_eq!(client.subscribe(&[("secret/1", 1), ("open", 1)]).expect("a SUBACK"), [NOT_AUTHORIZED, 1]);
        assert_eq!(run_json(api, &["acl", "check", "-u", name, "publish", "secret/1"], "").code, Some(7));
    }
    let mut client = log_in(composed).expect("connects");
    done(&run_json(api, &["ban", "add", "user", apart], ""));
    let ended = client.ending(COMES).expect("the connection ends");
    assert!(matches!(ended, Error::Disconnected(ADMINISTRATIVE)), "{ended}");
    refused(log_in(composed), BANNED);
    refused(log_in(apart), BANNED);
    done(&run_json(api, &["ban", "rm", "user", apart], ""));
    drop(log_in(composed).expect("connects"));
    done(&run_json(api, &["ban", "add", "client", apart], ""));
    let as_client = |id: &str| connect(cluster.mqtt(1), &as_user(Version::V5, id, composed, "password"));
    refused(as_client(composed), BANNED);
    refused(as_client(apart), BANNED);
    let empty = run_json(api, &["rules", "set", "-"], "# nothing\n");
    assert!(empty.code == Some(2) && empty.stderr.contains("--allow-empty"), "{empty:?}");
    assert_eq!(done(&run_json(api, &["rules", "set", "-", "--allow-empty"], ""))["rules"], json!([]));
}

#[test]
fn a_session_stays_with_its_user_and_follows_the_rules_on_every_node() {
    let cluster = closed(3, "");
    let api = cluster.api(1);
    let rules = ["allow user backend publish #", "allow user * subscribe doors/#"];
    set_rules(api, &rules);
    ["ann", "bob", "backend"].into_iter().for_each(|user| add_user(api, user));
    let door = |node, user| {
        connect(cluster.mqtt(node), &as_user(Version::V5, "door", user, "password").persistent())
    };
    let mut backend =
        connect(cluster.mqtt(1), &as_user(Version::V5, "backend", "backend", "password")).expect("connects");
    let mut first = door(2, "ann").expect("connects");
    assert_eq!(first.subscribe(&[("doors/1", 2)]).expect("a SUBACK"), [2]);

    set_rules(api, &[rules[0], "allow user * subscribe dors/#"]);
    for (command, qos) in [("unlock", 2), ("lock", 1)] {
        assert_eq!(backend.publish("doors/1", command, qos).expect("acknowledged"), 0);
    }
    refused(door(3, "bob"), 0x85);
    eventually("both are withheld", COMES, || {
        (cluster.metric(1, "rookery_withheld_messages") == 2.0).then_some(())
    });
    assert!(first.quiet().expect("still connected"));
    eventually("the alarm", COMES, || crate::dashboard::alarm(api, "messages_withheld"));

    done(&run_json(api, &["clients", "transfer", "door", "bob"], ""));
    refused(door(2, "ann"), 0x85);
    let mut second = door(3, "bob").expect("connects");
    set_rules(api, &rules);
    assert_eq!(second.texts(2, COMES).expect("both commands"), ["unlock", "lock"]);
}

#[test]
fn a_device_can_change_its_login_right_after_a_clean_session() {
    let cluster = closed(3, "");
    ["bootstrap", "device"].into_iter().for_each(|user| add_user(cluster.api(1), user));
    for round in 0..12 {
        let options = as_user(Version::V5, "meter", ["bootstrap", "device"][round % 2], "password");
        connect(cluster.mqtt(1 + round % 3), &options).expect("connects").disconnect().expect("disconnects");
    }
}
