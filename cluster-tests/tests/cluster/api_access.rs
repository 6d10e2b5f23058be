//! Access to the HTTP API of real nodes: through the socket, over TCP, with and without a key.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, binary, cli};
use cluster_tests::tls::{self, Authority};
use cluster_tests::{http, wait};
use serde_json::Value;

const TOKEN: &str = "an-orchestrator-made-this-secret-0123456789";

/// Runs the command line against an API, with `key` in the environment or, if it begins with `-`, on stdin.
fn ask(address: &str, key: &str, args: &[&str]) -> CommandOutput {
    let mut command = Command::new(binary());
    command.args(args).args(["--api", address, "-o", "json"]);
    let on_stdin = key.strip_prefix('-');
    match on_stdin {
        Some(_) => command.args(["--api-token-file", "-"]),
        None => command.env("ROOKERY_API_TOKEN", key),
    };
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("starts");
    let _ = child.stdin.take().expect("a pipe").write_all(on_stdin.unwrap_or_default().as_bytes());
    child.wait_with_output().expect("the process exits").into()
}

fn code(address: &str, key: &str, args: &[&str]) -> Option<i32> {
    ask(address, key, args).code
}

/// The node's socket as a value for `--api`.
fn socket(cluster: &mut Cluster, i: usize) -> String {
    format!("unix:{}", cluster.node(i).data_dir().join("api.sock").display())
}

/// The status of a request by a local program without a key.
fn keyless_status(cluster: &Cluster, i: usize, path: &str) -> u16 {
    http::request_without_key("GET", cluster.api(i), path, "").expect("a response").0
}

/// Local programs need a key, and the CLI uses the socket.
#[track_caller]
fn assert_closed(cluster: &Cluster, i: usize) {
    let (status, refusal) =
        http::request_without_key("GET", cluster.api(i), "/api/v1/cluster", "").expect("a response");
    assert!(status == 401 && refusal.contains("rookery apikey add"), "{status} {refusal}");
    assert_eq!(code(&cluster.api(i).to_string(), "", &["users", "ls"]), Some(0));
}

#[test]
fn removing_the_last_user_does_not_reopen_the_api() {
    let mut cluster = Cluster::start(2);
    let api = cluster.api(1);
    assert_eq!(keyless_status(&cluster, 1, "/api/v1/users"), 200);
    for (args, input) in [
        (&["users", "add", "ann", "--password-file", "-"][..], "a-passphrase"),
        (&["users", "rm", "ann"], ""),
    ] {
        let said = cli::run_json(api, args, input);
        assert_eq!(said.code, Some(0), "{said:?}");
        assert_closed(&cluster, 1);
    }
    let backup = cluster.path().join("backup").display().to_string();
    assert_eq!(code(&api.to_string(), "", &["backup", &backup]), Some(0));

    cluster.stop_all();
    cluster.start_all();
    assert_closed(&cluster, 2);

    let restored = cluster.spawn_another();
    assert_eq!(cli::cluster(cluster.api(restored), &["init", "--restore", &backup]).code, Some(0));
    cluster.node(restored).wait_ready();
    assert_closed(&cluster, restored);
}

#[test]
fn a_node_without_a_quorum_does_not_reopen_the_api_after_a_crash() {
    let mut cluster = Cluster::start(3);
    http::json(http::put(cluster.api(1), "/api/v1/tenants/acme", "{}"));
    (1..=3).for_each(|i| cluster.kill9(i));
    cluster.node(1).spawn();
    cluster.node(1).wait_live();
    assert_eq!(keyless_status(&cluster, 1, "/api/v1/events"), 401);
}

#[test]
fn required_logins_on_one_node_close_the_api_of_all_for_good() {
    let mut cluster = Cluster::start(2);
    let restart_with = |cluster: &mut Cluster, required: &str| {
        cluster.stop_all();
        cluster.node(2).set_variable("ROOKERY__AUTH__REQUIRED", required);
        cluster.start_all();
    };
    restart_with(&mut cluster, "true");
    assert_closed(&cluster, 2);
    wait::eventually("the other node to close its API", AGREE_TIMEOUT, || {
        (keyless_status(&cluster, 1, "/api/v1/users") == 401).then_some(())
    });
    restart_with(&mut cluster, "false");
    assert_closed(&cluster, 2);
}

#[test]
fn the_socket_needs_no_key_and_a_token_protects_tcp() {
    let mut cluster = Cluster::start(1);
    let socket = socket(&mut cluster, 1);
    let path = socket.strip_prefix("unix:").expect("a path").to_owned();
    let mode = fs::metadata(&path).expect("the socket").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let tcp = cluster.api(1).to_string();
    for open in [&tcp, &socket] {
        assert_eq!(code(open, "", &["users", "ls"]), Some(0), "{open}");
    }

    // A restarted node replaces the socket that a killed one left.
    cluster.kill9(1);
    assert!(fs::exists(&path).expect("readable"));
    let token = cluster.path().join("token");
    fs::write(&token, format!("{TOKEN}\n")).expect("written");
    cluster.node(1).set_variable("ROOKERY__API__TOKEN_FILE", token.to_str().expect("a path"));
    cluster.restart(1);

    let wrong = TOKEN.replace('o', "0");
    for (address, key, expected) in [
        (&socket, "", 0),
        (&tcp, "", 7),
        (&tcp, &wrong, 7),
        (&tcp, TOKEN, 0),
        (&tcp, &format!("-{TOKEN}\n"), 0),
    ] {
        assert_eq!(code(address, key, &["users", "ls"]), Some(expected), "{address} {key}");
    }
    assert_eq!(http::get(cluster.api(1), "/api/v1/cluster").expect("an answer").0, 401);
    for open in ["/livez", "/startupz", "/readyz", "/cluster/healthz", "/metrics"] {
        assert_eq!(http::get(cluster.api(1), open).expect("an answer").0, 200, "{open}");
    }
    assert_eq!(code(&socket, "", &["log", "level", "info"]), Some(0));
    let log = cluster.node(1).log();
    let line = |parts: &[&str]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(line(&["audit", "log.filter", "socket, user id"]), "{log}");
    assert!(line(&["audit", "refused", "/api/v1/users", "127.0.0.1"]), "{log}");
    assert!(line(&["audit", "cluster_init", "done", "127.0.0.1"]), "{log}");
    assert!(!log.contains(TOKEN) && !log.contains(&wrong));

    cluster.node(1).stop();
    assert!(!fs::exists(&path).expect("readable"), "the socket is removed");
}

/// Creates a key at an address that needs none, and returns its secret.
fn new_key(address: &str, args: &[&str]) -> String {
    let said = ask(address, "", &[&["apikey", "add"], args].concat());
    assert_eq!(said.code, Some(0), "{said:?}");
    let made: Value = serde_json::from_str(&said.stdout).expect("JSON");
    let secret = made["secret"].as_str().expect("a secret").to_owned();
    assert!(secret.starts_with("rookery_") && !said.stderr.contains(&secret), "{said:?}");
    secret
}

#[test]
fn a_key_works_on_all_nodes_until_it_is_revoked_or_expires() {
    let mut cluster = Cluster::start(3);
    let sockets = [1, 2].map(|i| socket(&mut cluster, i));
    let nodes = [1, 2].map(|i| cluster.api(i).to_string());
    assert_eq!(code(&nodes[1], "", &["clients", "ls"]), Some(0), "no key is required yet");

    let operator = new_key(&nodes[0], &["ops", "--role", "operator"]);
    for (key, args, expected) in [
        ("", &["clients", "ls"][..], 7),
        ("rookery_guess", &["clients", "ls"], 7),
        (&operator, &["clients", "ls"], 0),
        (&operator, &["log", "level", "info"], 0),
        (&operator, &["users", "ls"], 7),
    ] {
        assert_eq!(code(&nodes[1], key, args), Some(expected), "{args:?} {key}");
    }
    assert_eq!(
        code(&sockets[1], "", &["apikey", "add", "ops", "--role", "admin"]),
        Some(1),
        "it exists already"
    );
    assert!(
        cluster
            .node(2)
            .log()
            .lines()
            .any(|line| line.contains("log.filter") && line.contains("key ops from"))
    );

    let brief = new_key(&sockets[0], &["brief", "--role", "viewer", "--for", "3s"]);
    assert_eq!(code(&nodes[1], &brief, &["clients", "ls"]), Some(0));
    wait::eventually("the end of a key", AGREE_TIMEOUT, || {
        (code(&nodes[1], &brief, &["clients", "ls"]) == Some(7)).then_some(())
    });

    assert_eq!(code(&sockets[1], "", &["apikey", "rm", "ops"]), Some(0));
    assert_eq!(code(&nodes[0], &operator, &["clients", "ls"]), Some(7), "revoked everywhere at once");
    assert_eq!(code(&nodes[0], "", &["clients", "ls"]), Some(7), "an expired key still protects the API");
    // Keys survive a restart.
    cluster.kill9(1);
    cluster.restart(1);
    assert_eq!(code(&nodes[0], "", &["clients", "ls"]), Some(7));
    assert_eq!(code(&sockets[0], "", &["apikey", "rm", "brief"]), Some(0));
    assert_closed(&cluster, 1);
    for i in [1, 2] {
        assert!(![&operator, &brief].iter().any(|secret| cluster.node(i).log().contains(*secret)));
    }
}

#[test]
fn the_api_is_encrypted_and_its_certificate_is_renewed() {
    let mut cluster = Cluster::start(1);
    let dir = cluster.path().to_owned();
    cluster.kill9(1);
    for (key, file) in [("CERT_FILE", tls::CERT_FILE), ("KEY_FILE", tls::KEY_FILE)] {
        let path = dir.join(file).display().to_string();
        cluster.node(1).set_variable(&format!("ROOKERY__API__{key}"), &path);
    }
    cluster.node(1).spawn();
    let (plain, encrypted) = (cluster.api(1).to_string(), format!("https://{}", cluster.api(1)));
    let ask = |address: &str, ca: &str| {
        let ca = dir.join(ca).display().to_string();
        code(address, "", &["cluster", "status", "--api-ca-file", &ca])
    };
    wait::eventually("the API", AGREE_TIMEOUT, || (ask(&encrypted, tls::CA_FILE) == Some(0)).then_some(()));
    assert_eq!(ask(&plain, tls::CA_FILE), Some(4));
    assert_eq!(ask(&encrypted, "nothing.pem"), Some(2));

    let new = Authority::new("a new authority");
    fs::write(dir.join("new.pem"), new.pem()).expect("written");
    assert_eq!(ask(&encrypted, "new.pem"), Some(4), "the certificate is not trusted");
    tls::write(&dir, &new.issue("a node"));
    cluster.node(1).signal("HUP");
    wait::eventually("the new certificate", AGREE_TIMEOUT, || {
        (ask(&encrypted, "new.pem") == Some(0)).then_some(())
    });
    assert_eq!(ask(&encrypted, tls::CA_FILE), Some(4));
}

#[test]
fn a_rotated_token_replaces_the_old_one_and_an_invalid_one_does_not() {
    let mut cluster = Cluster::start(1);
    let [used, old, new] = ["used", "old", "new"].map(|name| cluster.path().join(name));
    for (file, digit) in [(&used, "1"), (&old, "1"), (&new, "2")] {
        std::fs::write(file, digit.repeat(32)).expect("written");
    }
    cluster.node(1).kill9();
    cluster.node(1).set_variable("ROOKERY__API__TOKEN_FILE", used.to_str().expect("a path"));
    cluster.node(1).spawn();
    cluster.node(1).wait_ready();
    let api = cluster.api(1);
    let exit_code = |token: &std::path::Path| {
        let args = ["users", "ls", "--api-token-file", token.to_str().expect("a path")];
        cli::run_json(api, &args, "").code
    };
    let mut logs = |text: &str| {
        wait::eventually(text, AGREE_TIMEOUT, || cluster.node(1).log().contains(text).then_some(()));
    };

    std::fs::write(&used, "too short").expect("written");
    logs("keeping the previous token");
    assert_eq!((exit_code(&old), exit_code(&new)), (Some(0), Some(7)));
    std::fs::copy(&new, &used).expect("copied");
    logs("api.token_file has changed");
    assert_eq!((exit_code(&old), exit_code(&new)), (Some(7), Some(0)));
}
