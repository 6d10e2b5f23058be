//! `rookery mqtt` over TLS with a real node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::cluster::cli::{rookery, run_json};
use cluster_tests::cluster::{Cluster, CommandOutput};
use cluster_tests::tls::{Authority, CERT_FILE, Issued, KEY_FILE, authority};

fn urls(cluster: &Cluster) -> [String; 2] {
    [format!("mqtts://{}", cluster.tls(1)), format!("wss://{}/mqtt", cluster.wss(1))]
}

/// Publishes to this URL with additional options.
fn publish(url: &str, more: &[&Path]) -> CommandOutput {
    let words = ["mqtt", "pub", "--qos", "1", "--retain", "--url", url, "hall/door", "open"].map(Path::new);
    rookery(&[&words, more].concat())
}

/// Writes a certificate and its key, and returns the options that name them.
fn identity(folder: &Path, name: &str, Issued { cert, key, .. }: &Issued) -> [PathBuf; 4] {
    let write = |end: &str, text: &str| {
        let path = folder.join(format!("{name}.{end}"));
        fs::write(&path, text).expect("written");
        path
    };
    ["--cert-file".into(), write("pem", cert), "--key-file".into(), write("key", key)]
}

#[test]
fn a_broker_is_trusted_with_ca_file() {
    let cluster = Cluster::start(1);
    let ca_file = cluster.ca_file();
    let trusting = [Path::new("--ca-file"), &ca_file];
    for url in urls(&cluster) {
        let said = publish(&url, &trusting);
        assert_eq!(said.code, Some(0), "{said:?}");
        let words =
            ["mqtt", "sub", "--count", "1", "--within", "20s", "--url", &url, "hall/#"].map(Path::new);
        let said = rookery(&[&words[..], &trusting].concat());
        assert_eq!((said.code, &*said.stdout), (Some(0), "hall/door open\n"), "{said:?}");

        let ca_file = ca_file.display().to_string();
        let words =
            ["mqtt", "bench", "pairs", "-c", "5", "-q", "1", "--warm-up", "100ms", "--duration", "1s"];
        let said =
            run_json(cluster.api(1), &[&words[..], &["--mqtt", &url, "--ca-file", &ca_file]].concat(), "");
        assert_eq!(said.code, Some(0), "{said:?}");

        let other = cluster.path().join("other.pem");
        fs::write(&other, Authority::new("another").pem()).expect("written");
        let said = publish(&url, &[Path::new("--ca-file"), &other]);
        assert_eq!(said.code, Some(4), "{said:?}");
        assert!(said.stderr.contains("not signed by a trusted CA"), "{said:?}");
    }
}

#[test]
fn self_signed_certificates_work_or_are_explained() {
    let mut cluster = Cluster::start(1);
    let name = format!("-addext subjectAltName=IP:{}", cluster.tls(1).ip());
    let end_entity = "-addext basicConstraints=critical,CA:FALSE";
    let certificate = cluster.path().join(CERT_FILE);
    // Following the advice leads to the last case.
    for (extensions, advice) in [
        ("", Some(end_entity)),
        (&name, Some(end_entity)),
        (end_entity, Some("-addext subjectAltName=")),
        (&format!("{name} {end_entity}"), None),
    ] {
        cluster.node(1).stop();
        let arguments = format!(
            "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -out {CERT_FILE} -keyout {KEY_FILE} {extensions}"
        );
        let mut openssl = Command::new("openssl");
        let output = openssl.args(arguments.split_whitespace()).current_dir(cluster.path()).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
        cluster.restart(1);
        for url in urls(&cluster) {
            let output = publish(&url, &[Path::new("--ca-file"), &certificate]);
            assert_eq!(output.code, Some(if advice.is_some() { 4 } else { 0 }), "{extensions}: {output:?}");
            assert!(advice.is_none_or(|advice| output.stderr.contains(advice)), "{extensions}: {output:?}");
        }
    }
}

#[test]
fn a_wrong_scheme_or_missing_ca_is_explained() {
    let cluster = Cluster::start(1);
    let (plain, tls, ca_file) = (cluster.mqtt(1), cluster.tls(1), cluster.ca_file());
    // The API client fails in the handshake, so any TLS port will do.
    let api = |url: String| rookery(&["users", "ls", "--api", &url]);
    for (output, advice) in [
        (publish(&format!("mqtt://{tls}"), &[]), "use mqtts://"),
        (publish(&format!("mqtts://{plain}"), &[Path::new("--ca-file"), &ca_file]), "use mqtt://"),
        (api(tls.to_string()), "--api https://"),
        (api(format!("https://{tls}")), "--api-ca-file"),
    ] {
        assert!(output.code != Some(0) && output.stderr.contains(advice), "{advice}: {output:?}");
    }
}

#[test]
fn a_client_presents_its_certificate() {
    let mut cluster = Cluster::start(1).with_open_topics();
    let ca_file = cluster.ca_file();
    cluster.node(1).stop();
    cluster.node(1).configure_tls(&format!("ca_file = {ca_file:?}\nrequire_client_cert = true"));
    cluster.restart(1);
    let good = identity(cluster.path(), "good", &authority().issue("good"));
    let bad = identity(cluster.path(), "bad", &Authority::new("another").issue("bad"));
    for url in urls(&cluster) {
        let show = |options: &[PathBuf]| {
            let all = [Path::new("--ca-file"), &ca_file].into_iter().chain(options.iter().map(|o| &**o));
            publish(&url, &all.collect::<Vec<_>>())
        };
        let said = show(&good);
        assert_eq!(said.code, Some(0), "{said:?}");
        let said = show(&[]);
        assert_eq!(said.code, Some(4), "{said:?}");
        assert!(said.stderr.contains("requires a client certificate: pass --cert-file"), "{said:?}");
        let said = show(&bad);
        assert_eq!(said.code, Some(4), "{said:?}");
        assert!(said.stderr.contains("rejected the TLS handshake: UnknownCA"), "{said:?}");
    }
}
