//! Access to the HTTP API of real nodes: through the socket, over TCP, with and without a key.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, binary};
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
    assert_eq!(code(&nodes[0], "", &["clients", "ls"]), Some(0), "without keys, the API is open again");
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
        cluster_tests::cluster::cli::run_json(api, &args, "").code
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
