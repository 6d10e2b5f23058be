//! The certificates of `rookery tls`, as OpenSSL and a node see them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use cluster_tests::cluster::{Cluster, binary};

/// Runs `rookery` or `openssl`, and returns all that it prints.
#[track_caller]
pub fn run(dir: &Path, line: &str, code: i32) -> String {
    let (program, args) = line.split_once(' ').expect("arguments");
    let program = if program == "rookery" { binary() } else { program.into() };
    let output = Command::new(program).args(args.split(' ')).current_dir(dir).output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

#[test]
fn issued_and_renewed_certificates_pass_strict_verification() {
    let folder = tempfile::tempdir().expect("a directory");
    let dir = folder.path();
    run(dir, "rookery tls init mqtt.example.org *.example.net 10.0.0.4", 0);
    run(dir, "rookery tls device pump-7 --organization acme", 0);
    let read = |file| fs::read(dir.join(file)).expect("it exists");
    let (ca, key) = (read("ca.key"), read("server.key"));
    let mut serials = Vec::new();
    for command in ["ls", "renew server pump-7 --for 9999d"] {
        run(dir, &format!("rookery tls {command}"), 0);
        for check in [
            "sslserver -verify_hostname a.example.net -verify_ip 10.0.0.4 server.pem",
            "sslclient pump-7.pem",
        ] {
            run(dir, &format!("openssl verify -x509_strict -CAfile ca.pem -purpose {check}"), 0);
        }
        run(dir, "openssl verify -crl_check -CAfile ca.pem -CRLfile crl.pem pump-7.pem", 0);
        run(dir, "openssl verify -CAfile ca.pem -purpose sslserver pump-7.pem", 2);
        assert!(run(dir, "rookery tls ls", 0).contains("O=acme, CN=pump-7"));
        serials.push(run(dir, "openssl x509 -noout -serial -in server.pem", 0));
    }
    assert_ne!(serials[0], serials[1]);
    let end = |file| run(dir, &format!("openssl x509 -noout -enddate -in {file}"), 0);
    assert_eq!(end("server.pem"), end("ca.pem"));
    assert!(run(dir, "rookery tls renew", 0).contains("renewed: 0"));

    for wrong in [
        "init localhost",
        "node localhost",
        "node --name x n1:8883",
        "device x ca",
        "device x x",
        "device ../x",
        "renew ca",
        "renew x",
        "device x --for 0s",
        "device x --for 365",
    ] {
        run(dir, &format!("rookery tls {wrong}"), 2);
    }
    assert!(ca == read("ca.key") && key == read("server.key") && !dir.join("x.key").exists());
    assert_eq!(fs::metadata(dir.join("ca.key")).expect("it exists").permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_listener_offers_rsa_only_to_clients_without_ecdsa() {
    let mut cluster = Cluster::start(1);
    let dir = cluster.path().join("pki");
    run(cluster.path(), "rookery tls init --rsa 127.0.0.1 --dir pki", 0);
    run(&dir, "rookery tls device old --rsa", 0);
    run(&dir, "rookery tls renew server server-rsa old", 0);
    cluster.node(1).stop();
    for file in ["server.pem", "server.key"] {
        fs::copy(dir.join(file), cluster.path().join(file)).expect("copied");
    }
    let files =
        [("rsa_cert_file", "server-rsa.pem"), ("rsa_key_file", "server-rsa.key"), ("ca_file", "ca.pem")];
    let keys = files.map(|(key, file)| format!("{key} = {:?}\n", dir.join(file))).concat();
    cluster.node(1).configure_tls(&format!("{keys}require_client_cert = true"));
    cluster.restart(1);
    let connect = format!(
        "openssl s_client -connect {} -CAfile ca.pem -x509_strict -verify_return_error -cert old.pem -key old.key",
        cluster.tls(1)
    );
    for (options, bits) in [
        ("-tls1_3", 256),
        ("-tls1_2", 256),
        ("-tls1_2 -cipher aRSA", 2048),
        ("-tls1_3 -sigalgs rsa_pss_rsae_sha256", 2048),
    ] {
        let printed = run(&dir, &format!("{connect} {options}"), 0);
        assert!(printed.contains(&format!("Server public key is {bits} bit")), "{options}: {printed}");
    }
}

#[test]
fn a_revoked_certificate_is_not_renewed_and_an_unsupported_ca_issues_nothing() {
    let folder = tempfile::tempdir().expect("a directory");
    let dir = folder.path();
    run(dir, "rookery tls init localhost", 0);
    run(dir, "rookery tls device lost", 0);
    fs::write(dir.join("ca.cnf"), "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ndefault_md = sha256\n")
        .expect("written");
    fs::write(dir.join("index"), "").expect("written");
    for action in ["-revoke lost.pem", "-gencrl -crldays 1 -out crl.pem"] {
        run(dir, &format!("openssl ca -config ca.cnf -cert ca.pem -keyfile ca.key {action}"), 0);
    }
    let printed = run(dir, "rookery tls renew lost server", 2);
    assert!(printed.contains("it is revoked") && printed.contains("renewed: 1"), "{printed}");

    run(dir, "openssl req -x509 -key ca.key -out ca.pem -subj /DC=com/DC=acme", 0);
    assert!(run(dir, "rookery tls device d", 2).contains("repeats an attribute"));
}
