//! No part of a secret is printed, whatever is wrong with its file or variable.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use config::{Config, ConfigError, Effective};

/// Valid base64, so that it can be part of a PEM file.
const SECRET: &str = "Zm9yZXN0IHJvb2tlcnkgdHJlZXRvcHMgYXQgZGF3bg";

/// Files with a secret as users may save them: correct, truncated, joined, in other encodings, or the wrong file.
fn damaged() -> Vec<Vec<u8>> {
    let pem = |label: &str| format!("-----BEGIN {label}-----\n{SECRET}\n{SECRET}\n-----END {label}-----\n");
    let mut texts = vec![
        String::new(),
        SECRET.to_owned(),
        SECRET[..16].to_owned(),
        format!("\u{feff}{SECRET}\r\n"),
        format!("{SECRET} {SECRET}\n\n{SECRET}"),
        format!("Authorization {SECRET}"),
        format!("Authorization: {SECRET}\u{7}"),
        format!("ann:{SECRET}\n"),
        format!("ann:SCRAM-SHA-256${SECRET}\n"),
        format!("\"{SECRET}\""),
        format!("{{\"keys\": \"{SECRET}\"}}"),
        format!("{{\"keys\": [{SECRET}]}}"),
        format!("rkj2.{SECRET}"),
        format!("secret = {SECRET}\n"),
        format!("-----BEGIN {SECRET}"),
    ];
    texts.extend(["EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY", "PUBLIC KEY", "X509 CRL"].map(pem));
    for label in ["PRIVATE KEY", "CERTIFICATE"] {
        let pem = pem(label);
        texts.extend([
            pem.replace('\n', "\\n"),
            pem.replace('\n', " "),
            pem.replace('\n', ""),
            pem.replace("-----\n", "-----"),
            pem.replace("\n-----END", "*\n-----END"),
            pem.replace("-----END", "----END"),
            pem.replace("-----BEGIN", "----BEGIN"),
            pem[..pem.len() / 2].to_owned(),
            pem,
        ]);
    }
    let utf16 = format!("\u{feff}{SECRET}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1 = [SECRET.as_bytes(), b"\xfc\n"].concat();
    let binary = [SECRET.as_bytes(), &[0; 4]].concat();
    texts.into_iter().map(String::into_bytes).chain([utf16, latin1, binary]).collect()
}

/// Panics if any eight characters of the secret are there, as text or as numbers.
fn assert_hidden(shown: &str, of: &str) {
    for part in SECRET.as_bytes().windows(8) {
        let text = std::str::from_utf8(part).expect("ASCII");
        let decimal = part.iter().map(u8::to_string).collect::<Vec<_>>().join(", ");
        let hexadecimal: String = part.iter().map(|byte| format!("{byte:02x}")).collect();
        for form in [text, &decimal, &hexadecimal] {
            assert!(!shown.contains(form), "{of} shows {form}: {shown}");
        }
    }
}

fn write(dir: &Path, name: &str, bytes: &[u8]) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, bytes).expect("written");
    path
}

/// A certificate and its key in `dir`.
fn certificate(dir: &Path) -> (PathBuf, PathBuf) {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let key = own.signing_key.serialize_pem();
    (write(dir, "cert", own.cert.pem().as_bytes()), write(dir, "key", key.as_bytes()))
}

/// A variable that sets a key.
fn variable(key: &str) -> String {
    format!("ROOKERY__{}", key.to_ascii_uppercase().replace('.', "__"))
}

fn load(environment: &[(String, String)]) -> (Result<Effective, ConfigError>, String) {
    let read = Config::read(None, environment.iter().cloned(), &[]);
    let loaded = read.and_then(|effective| server::check_config(&effective).map(|()| effective));
    let shown = match &loaded {
        Ok(effective) => format!("{effective:?} {:?}", effective.keys()),
        Err(error) => format!("{error} {error:?}"),
    };
    (loaded, shown)
}

#[test]
fn no_url_of_the_configuration_shows_its_query_or_userinfo() {
    for (key, scheme) in [
        ("auth.http.url", "http"),
        ("auth.jwt.jwks_url", "http"),
        ("auth.database.url", "postgres"),
        ("telemetry.otlp_endpoint", "http"),
    ] {
        for rest in [format!("h/d?key={SECRET}"), format!("h/d?{SECRET}"), format!("u:{SECRET}@h/d")] {
            let environment = [(variable(key), format!("{scheme}://{rest}"))];
            assert_hidden(&format!("{:?}", Config::read(None, environment.into_iter(), &[])), key);
        }
    }
}

#[test]
fn no_key_of_the_configuration_shows_a_secret() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cert, key) = certificate(dir.path());
    let (cert, key) = (cert.display().to_string(), key.display().to_string());
    let good = |name: &str, value: &str| (variable(name), value.to_owned());
    // With these settings every file is read.
    let mut base = vec![good("listeners.tls.bind", "127.0.0.1:1"), good("listeners.wss.bind", "127.0.0.1:2")];
    for section in ["listeners.tls", "listeners.wss", "api"] {
        base.extend([
            good(&format!("{section}.cert_file"), &cert),
            good(&format!("{section}.key_file"), &key),
        ]);
    }
    base.extend([good("listeners.tls.ca_file", &cert), good("listeners.wss.ca_file", &cert)]);
    let (loaded, shown) = load(&base);
    let keys: Vec<String> = loaded.expect(&shown).keys().iter().map(|key| key.path()).collect();
    let mut tried = Vec::new();
    for key in keys {
        let mut environment: Vec<_> =
            base.iter().filter(|(name, _)| *name != variable(&key)).cloned().collect();
        // These keys are only read if their section is in use.
        match key.rsplit_once('.') {
            Some((section, "rsa_cert_file")) => {
                environment.push(good(&format!("{section}.rsa_key_file"), &cert))
            }
            Some((section, "rsa_key_file")) => {
                environment.push(good(&format!("{section}.rsa_cert_file"), &cert))
            }
            Some(("auth.http", "ca_file")) => environment.push(good("auth.http.url", "https://127.0.0.1:1/")),
            Some(("auth.http", _)) => environment.push(good("auth.http.url", "http://127.0.0.1:1/")),
            Some(("auth.database", _)) => environment.extend([
                good("auth.database.url", "rediss://127.0.0.1:1"),
                good("auth.database.user_query", "GET ${username}"),
            ]),
            Some(("api.oidc", _)) => environment.extend([
                good("api.oidc.issuer", "https://127.0.0.1:1"),
                good("api.oidc.client_id", "dashboard"),
                good("api.oidc.roles", "ops=admin"),
            ]),
            Some(("alarms.webhook", "header" | "header_file")) => {
                environment.push(good("alarms.webhook.url", "http://127.0.0.1:1/"));
            }
            Some(("alarms.webhook", "ca_file")) => {
                environment.push(good("alarms.webhook.url", "https://127.0.0.1:1/"));
            }
            Some(("archive", name)) => {
                environment.extend([
                    good("archive.url", "s3://bucket"),
                    good("archive.endpoint", "https://127.0.0.1:1"),
                    good("archive.access_key_id", "id"),
                ]);
                if name != "secret_access_key_file" {
                    let path = write(dir.path(), "s3", b"key").display().to_string();
                    environment.push(good("archive.secret_access_key_file", &path));
                }
            }
            Some(("auth.jwt", "ca_file")) => {
                environment.push(good("auth.jwt.jwks_url", "https://127.0.0.1:1/"))
            }
            _ => {}
        }
        if let Some((section, _)) = key.rsplit_once('.')
            && let Some(method) = section.strip_prefix("auth.")
        {
            environment.push(good("auth.chain", method));
        }
        let mut refused = false;
        let mut feed = |value: String| {
            environment.push((variable(&key), value));
            let (loaded, shown) = load(&environment);
            environment.pop();
            assert_hidden(&shown, &key);
            refused |= loaded.is_err_and(|error| error.to_string().starts_with(&key));
        };
        let with = [(variable(&key), SECRET.to_owned())];
        let is_secret = Config::read(None, with.into_iter(), &[])
            .is_ok_and(|read| read.keys().iter().any(|read| read.path() == key && read.value.is_none()));
        if !is_secret && !key.ends_with("_file") {
            continue;
        }
        for content in damaged() {
            if is_secret {
                feed(String::from_utf8_lossy(&content).into_owned());
            } else {
                feed(write(dir.path(), "damaged", &content).display().to_string());
            }
        }
        if !is_secret {
            feed(format!("-----BEGIN PRIVATE KEY-----\\n{SECRET}"));
        }
        // The token of a cluster is read when the node starts.
        assert!(refused || key == "cluster.token_file", "{key} was never refused");
        tried.push(key);
    }
    for key in [
        "listeners.tls.key_file",
        "api.token",
        "api.oidc.client_secret",
        "api.oidc.client_secret_file",
        "auth.jwt.secret",
        "auth.http.header",
        "auth.database.password",
        "cluster.join_secret",
        "alarms.webhook.url",
    ] {
        assert!(tried.iter().any(|tried| tried == key), "{key} is not among {tried:?}");
    }
}

#[test]
fn no_line_of_the_configuration_file_shows_a_secret() {
    for line in [
        format!("secret = {SECRET}"),
        format!("secret = \"{SECRET}"),
        format!("secret = \"{SECRET}\" {SECRET}"),
        format!("secret = [\"{SECRET}\"]"),
        format!("secret = {{ a = \"{SECRET}\" }}"),
        format!("secret = \"\\{SECRET}\""),
        format!("secret \"{SECRET}\""),
        format!("sekret = \"{SECRET}\""),
        format!("secret = \"{SECRET}\"\nsecret = \"{SECRET}\""),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let file = write(dir.path(), "rookery.toml", format!("[auth.jwt]\n{line}\n").as_bytes());
        let error = Config::read(Some(&file), std::iter::empty(), &[]).expect_err(&line);
        assert_hidden(&format!("{error} {error:?}"), &line);
    }
}

fn rookery(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
    command.args(args).env_clear().env("PATH", "/usr/bin:/bin").stdin(Stdio::null());
    command
}

#[test]
fn a_rejected_url_argument_is_quoted_without_its_secrets() {
    let url = format!("http://u:{SECRET}@127.0.0.1:1/?key={SECRET}");
    let output = rookery(&["cluster", "status", "--api", &url]).output().expect("it runs");
    assert!(shown(&output).contains("http://***@127.0.0.1:1/?***"), "{output:?}");
    assert_hidden(&shown(&output), "--api");
}

fn shown(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// An address on which nobody listens: the listener was just closed.
fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.local_addr().expect("bound").to_string()
}

#[test]
fn no_option_shows_a_secret() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cert, key) = certificate(dir.path());
    let (cert, key) = (cert.to_str().expect("a path"), key.to_str().expect("a path"));
    let nobody = free_address();
    let (plain, tls) = (format!("mqtt://{nobody}"), format!("mqtts://{nobody}"));
    let options: &[(&str, &[&str])] = &[
        ("--api-token-file", &["cluster", "status", "--api", &nobody]),
        ("--api-ca-file", &["cluster", "status", "--api", &format!("https://{nobody}")]),
        ("--token-file", &["cluster", "join", &nobody, "--api", &nobody]),
        ("--names-file", &["users", "generate", "--api", &nobody]),
        ("--file", &["users", "generate", "ann", "--api", &nobody]),
        ("--password-file", &["users", "scram", "ann"]),
        ("--password-file", &["mqtt", "pub", "a", "b", "--url", &plain]),
        ("--ca-file", &["mqtt", "pub", "a", "b", "--url", &tls]),
        ("--cert-file", &["mqtt", "pub", "a", "b", "--url", &tls, "--ca-file", cert, "--key-file", key]),
        ("--key-file", &["mqtt", "pub", "a", "b", "--url", &tls, "--ca-file", cert, "--cert-file", cert]),
    ];
    let script = shown(&rookery(&["completions", "bash"]).output().expect("it runs"));
    for word in script.split(|c: char| !c.is_ascii_alphanumeric() && c != '-') {
        let is_file = word.starts_with("--") && word.ends_with("-file");
        assert!(!is_file || options.iter().any(|(option, _)| *option == word), "{word} is not tried");
    }
    let file = dir.path().join("damaged");
    for content in damaged() {
        std::fs::write(&file, &content).expect("written");
        for (option, args) in options {
            let output = rookery(args).arg(option).arg(&file).output().expect("it runs");
            assert_hidden(&shown(&output), option);
        }
    }
}

#[test]
fn a_running_node_shows_no_secret_at_a_reload() {
    let dir = tempfile::tempdir().expect("a directory");
    let (cert, key) = certificate(dir.path());
    let token = write(dir.path(), "token", &[b'x'; 32]);
    let notify = dir.path().join("notify");
    let manager = UnixDatagram::bind(&notify).expect("bound");
    manager.set_read_timeout(Some(Duration::from_secs(60))).expect("set");
    let mut serve = rookery(&["serve", "--stop-on-stdin-close"]);
    for bind in ["listeners.tcp.bind", "listeners.ws.bind", "listeners.tls.bind", "api.bind", "cluster.bind"]
    {
        serve.args(["--set", &format!("{bind}={}", free_address())]);
    }
    for (name, path) in [
        ("node.data_dir", &dir.path().join("data")),
        ("api.socket", &dir.path().join("api")),
        ("listeners.tls.cert_file", &cert),
        ("listeners.tls.key_file", &key),
        ("api.token_file", &token),
    ] {
        serve.args(["--set", &format!("{name}={}", path.display())]);
    }
    let log = std::fs::File::create(dir.path().join("log")).expect("a file");
    let mut node =
        serve.env("NOTIFY_SOCKET", &notify).stdin(Stdio::piped()).stderr(log).spawn().expect("it runs");
    let mut told = [0; 64];
    let length = manager.recv(&mut told).expect("told in time");
    assert_eq!(told[..length].trim_ascii(), b"READY=1");

    let api = format!("unix:{}", dir.path().join("api").display());
    for content in damaged() {
        for (path, good) in [(&key, std::fs::read(&key)), (&token, std::fs::read(&token))] {
            std::fs::write(path, &content).expect("written");
            for command in ["reload", "running"] {
                let output = rookery(&["config", command, "--api", &api]).output().expect("it runs");
                assert_hidden(&shown(&output), &format!("config {command}"));
            }
            std::fs::write(path, good.expect("read")).expect("written");
        }
    }
    drop(node.stdin.take());
    node.wait().expect("ended");
    let log = std::fs::read_to_string(dir.path().join("log")).expect("a log");
    assert!(log.contains("listeners.tls.key_file: ") && log.contains("api.token_file: "), "{log}");
    assert_hidden(&log, "the log");
}
