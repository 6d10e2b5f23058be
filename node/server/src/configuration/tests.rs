use std::io::Write as _;

use super::*;

fn from_file(text: &str) -> Result<Config, ConfigError> {
    load(text, &[], &[])
}

/// Reads and checks a configuration, as a node does at startup.
fn load(text: &str, environment: &[(&str, &str)], set: &[&str]) -> Result<Config, ConfigError> {
    let mut file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("written");
    let variables = environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
    let effective = Config::read(Some(file.path()), variables, &set)?;
    check_config(&effective)?;
    Ok(Config::clone(effective.config()))
}

#[test]
fn without_sources_the_defaults_listen_on_loopback() {
    let effective = Config::read(None, std::iter::empty(), &[]).expect("good");
    check_config(&effective).expect("good");
    let config = Config::clone(effective.config());
    assert_eq!(config, Config::default());
    assert_eq!(config.listeners.tcp.bind, Some("127.0.0.1:1883".parse().expect("address")));
    assert!(!config.node_name().is_empty());
}

/// A directory with `cert` and `key`, and the lines that name them.
fn certificate() -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (cert, key) = (dir.path().join("cert"), dir.path().join("key"));
    std::fs::write(&cert, own.cert.pem()).expect("written");
    std::fs::write(&key, own.signing_key.serialize_pem()).expect("written");
    let lines = format!("cert_file = {cert:?}\nkey_file = {key:?}\n");
    (dir, lines)
}

#[test]
fn encrypted_listeners_are_off_until_they_have_an_address() {
    assert_eq!(Config::default().listeners.tls_files().count(), 0);
    // Their files are not read then.
    load("[listeners.tls]\ncert_file = \"/nonexistent\"\n", &[], &[]).expect("not offered");
    let (_dir, lines) = certificate();
    let file = format!("[listeners.tls]\nbind = \"127.0.0.1:8883\"\n{lines}[listeners.wss]\n{lines}");
    let environment = [("ROOKERY__LISTENERS__WSS__BIND", "127.0.0.1:8084")];
    let config = load(&file, &environment, &[]).expect("good");
    let offered: Vec<_> = config
        .listeners
        .enabled()
        .filter_map(|(address, listener)| Some((address.port(), listener.tls_files()?.section)))
        .collect();
    assert_eq!(offered, [(8883, "listeners.tls"), (8084, "listeners.wss")]);
    load(&file, &environment, &["listeners.wss.bind=127.0.0.1:8883"]).expect_err("the same port");
    let config = load(&file, &environment, &["listeners.tls.bind="]).expect("reset");
    assert_eq!(config.listeners.tls_files().count(), 1);
}

#[test]
fn named_listeners_come_from_every_source_and_inherit_nothing() {
    let (_dir, lines) = certificate();
    let file = format!(
        "[listeners.tcp]\nmax_connections = 5\n[listeners.tls.devices]\nbind = \"127.0.0.1:1\"\n{lines}\
         [listeners.wss.off]\nbind = \"\"\n"
    );
    let environment = [
        ("ROOKERY__LISTENERS__TCP__BACK_END__BIND", "127.0.0.1:2"),
        ("ROOKERY__LISTENERS__TLS__DEVICES__MAX_CONNECTIONS", "7"),
    ];
    let config = load(&file, &environment, &["listeners.ws.app-1.bind=127.0.0.1:3"]).expect("valid");
    let enabled = config.listeners.enabled();
    let enabled = enabled.map(|(bind, it)| (it.name(), bind.port(), it.max_connections, it.tls.is_some()));
    assert_eq!(
        enabled.collect::<Vec<_>>(),
        [
            ("tcp", 1883, 5, false),
            ("ws", 8083, 0, false),
            ("tcp.back_end", 2, 0, false),
            ("tls.devices", 1, 7, true),
            ("ws.app-1", 3, 0, false),
        ]
    );
}

#[test]
fn named_listeners_are_validated_like_the_default_ones() {
    let many: String = (0..65).map(|n| format!("[listeners.tcp.n{n}]\nbind = \"\"\n")).collect();
    for (text, expected) in [
        ("[listeners.tcp.a]", "listeners.tcp.a.bind: is not set"),
        ("[listeners.tls.a]\nrequire_client_cert = true", "listeners.tls.a.bind: is not set"),
        ("[listeners.tcp.a]\nbind = 1", ":2: listeners.tcp.a.bind: expected an IP address"),
        ("[listeners.tcp.a]\nbnd = ''", "did you mean listeners.tcp.a.bind?"),
        ("[listeners.tcp.a]\ncert_file = 'x'", "unknown key listeners.tcp.a.cert_file"),
        ("[listeners.tcp.Upper]\nbind = ''", "\"Upper\" is not a valid listener name"),
        ("[listeners.tcp.'a.b']\nbind = ''", "\"a.b\" is not a valid listener name"),
        ("[listeners.tcp.bind]\nbind = ''", "listeners.tcp.bind: expected an IP address"),
        ("[listeners.quic.a]\nbind = ''", "unknown key listeners.quic"),
        (&many, "at most 64 named listeners"),
        (
            "[listeners.ws.a]\nbind = '127.0.0.1:1883'",
            "listeners.ws.a.bind: has the same port as listeners.tcp.bind",
        ),
        (
            "[listeners.tcp.a]\nbind = '0.0.0.0:1'",
            "listeners.tcp.a.bind: 0.0.0.0:1 can be reached from other",
        ),
        ("[listeners.wss.a]\nbind = '127.0.0.1:1'", "listeners.wss.a.cert_file: is required"),
        ("[listeners.tcp.a]\nbind = ''\nproxy_protocol = true", "listeners.tcp.a.proxy_trusted: is required"),
        (
            "[listeners.tls.a]\nbind = ''\nallowed_origins = ['*']",
            "listeners.tls.a.allowed_origins: has no effect",
        ),
    ] {
        let error = from_file(text).expect_err(text);
        assert!(error.problems.len() == 1 && error.to_string().contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_forwarded_header_needs_websocket_trusted_proxies_and_authentication() {
    let (header, trusted) = ("forwarded_header = 'forwarded'\n", "forwarded_trusted = ['10.0.0.1']\n");
    let auth = "[auth]\nrequired = true\n";
    for (text, expected) in [
        (format!("{auth}[listeners.ws]\n{header}"), "listeners.ws.forwarded_trusted: is required"),
        (format!("[listeners.tls]\n{header}{trusted}"), "listeners.tls.forwarded_header: has no effect"),
        (format!("[listeners.ws]\n{header}{trusted}"), "remove listeners.ws.forwarded_header"),
    ] {
        let error = from_file(&text).expect_err(&text);
        assert!(error.problems.len() == 1 && error.to_string().contains(expected), "{text}: {error}");
    }
    from_file(&format!("{auth}[listeners.ws]\n{header}{trusted}")).expect("valid");
}

#[test]
fn certificates_that_cannot_be_used_are_named_with_their_key() {
    let (dir, lines) = certificate();
    let (_other_dir, other) = certificate();
    let other_key = other.lines().last().expect("a key");
    let cert = lines.lines().next().expect("a certificate");
    let absent = dir.path().join("absent").display().to_string();
    for (lines, key, what) in [
        (String::new(), "cert_file", "is required"),
        (cert.to_owned(), "key_file", "is required"),
        (format!("{cert}\nkey_file = {absent:?}"), "key_file", absent.as_str()),
        (format!("{cert}\n{other_key}"), "key_file", "does not match"),
        (format!("{lines}ca_file = {absent:?}"), "ca_file", absent.as_str()),
        (format!("{lines}require_client_cert = true"), "ca_file", "require_client_cert"),
    ] {
        for section in ["listeners.tls", "listeners.wss"] {
            let file = format!("[{section}]\nbind = \"127.0.0.1:1\"\n{lines}");
            let text = from_file(&file).expect_err("refused").to_string();
            assert!(text.starts_with(&format!("{section}.{key}: ")) && text.contains(what), "{file}: {text}");
        }
    }
}

#[test]
fn a_key_with_a_passphrase_is_recognised() {
    let (dir, lines) = certificate();
    let block = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    std::fs::write(dir.path().join("key"), block).expect("written");
    let file = format!("[listeners.tls]\nbind = \"127.0.0.1:1\"\n{lines}");
    let text = from_file(&file).expect_err("refused").to_string();
    assert!(text.contains("is encrypted") && text.contains("openssl pkey"), "{text}");
}

#[test]
fn encryption_is_not_authentication_unless_clients_show_certificates() {
    let (dir, lines) = certificate();
    for section in ["listeners.tls", "listeners.wss"] {
        let file = format!("[{section}]\nbind = \"0.0.0.0:1\"\n{lines}");
        let text = from_file(&file).expect_err("refused").to_string();
        assert!(text.contains(&format!("{section}.bind")) && text.contains("auth.allow_anonymous"), "{text}");
        load(&file, &[], &["auth.allow_anonymous=true"]).expect("set explicitly");
        let asked = format!("{file}ca_file = {:?}\n", dir.path().join("cert"));
        from_file(&asked).expect_err("a certificate may be left out");
        from_file(&format!("{asked}require_client_cert = true\n")).expect("all clients authenticate");
    }
}

#[test]
fn a_bind_beyond_loopback_without_authentication_names_the_fixes() {
    for bind in ["0.0.0.0:1883", "[::]:1883", "192.0.2.1:1883"] {
        let error = load("", &[], &[&format!("listeners.tcp.bind={bind}")]).expect_err("refused");
        let text = error.to_string();
        assert!(
            text.contains("listeners.tcp.bind") && text.contains("auth.allow_anonymous = true"),
            "{text}"
        );
        assert!(text.contains(":1883\""), "{text}");
    }
    load("", &[], &["listeners.tcp.bind=0.0.0.0:1883", "auth.allow_anonymous=true"]).expect("set explicitly");
    load("", &[], &["listeners.tcp.bind=[::1]:1883"]).expect("loopback");
    load("", &[], &["listeners.tcp.bind=[::ffff:127.0.0.1]:1883"]).expect("loopback");
    load("", &[], &["cluster.bind=192.0.2.1:1"]).expect("peers prove that they know the secret");
}

#[test]
fn listening_on_all_addresses_needs_an_advertised_one() {
    let set = ["cluster.bind=0.0.0.0:17883", "auth.allow_anonymous=true"];
    let text = load("", &[], &set).expect_err("refused").to_string();
    assert!(text.contains("cluster.advertise"), "{text}");
    let config = load("", &[], &[set[0], set[1], "cluster.advertise=a.example:17883"]).expect("good");
    assert_eq!(config.advertised_peer().to_string(), "a.example:17883");
    let bound = "0.0.0.0:1883".parse().expect("address");
    assert_eq!(config.advertised(bound).to_string(), "a.example:1883");
}

#[test]
fn timing_must_meet_the_failover_promise() {
    load("", &[], &["cluster.election_max_ms=925"]).expect("just fits");
    let text = load("", &[], &["cluster.election_max_ms=926"]).expect_err("refused").to_string();
    assert!(text.contains("3002 ms"), "{text}");
    let slow = ["cluster.heartbeat_ms=150", "cluster.election_min_ms=600", "cluster.election_max_ms=1200"];
    load("", &[], &slow).expect_err("slower than promised");
    load("", &[], &[slow[0], slow[1], slow[2], "cluster.failover_promise_ms=5000"]).expect("set explicitly");
    load("", &[], &["cluster.election_min_ms=400"]).expect_err("no room for randomness");
}

/// Files with these keys were written when heartbeats came every 50 ms. They still work, and have enough heartbeats.
#[test]
fn short_election_timeouts_have_more_heartbeats() {
    for (least, most, heartbeat) in [(200, 400, 125), (200, 250, 112), (150, 200, 87)] {
        let timeouts =
            [format!("cluster.election_min_ms={least}"), format!("cluster.election_max_ms={most}")];
        let config = load("", &[], &[&timeouts[0], &timeouts[1]]).expect("good");
        assert_eq!(config.heartbeat_ms(), heartbeat, "{timeouts:?}");
    }
}

#[test]
fn with_required_authentication_any_address_is_allowed() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let users = format!("auth.scram_users_file={}", file.path().display());
    let loaded =
        load("", &[], &["listeners.tcp.bind=0.0.0.0:1883", "auth.required=true", "auth.chain=[]", &users]);
    loaded.expect("all clients authenticate");
    let open = load("", &[], &["listeners.ws.bind=0.0.0.0:8083", &users]).expect_err("refused").to_string();
    assert!(open.contains("auth.required = true"), "{open}");
}

#[test]
fn keys_and_passwords_need_tls_beyond_loopback() {
    const REQUIRED: &str = "auth.required = true";
    const CALLBACK: &str =
        "[auth]\nallow_anonymous = true\nchain = ['http']\nhttp.url = 'http://127.0.0.1:1/'";
    let (_dir, certificate) = certificate();
    for (auth, section, encrypted, exception) in [
        ("", "api", "api", "api.allow_plaintext"),
        (REQUIRED, "listeners.tcp", "listeners.tls", "auth.allow_plaintext"),
        (REQUIRED, "listeners.ws.named", "listeners.wss", "auth.allow_plaintext"),
        (CALLBACK, "listeners.tcp", "listeners.tls", "auth.allow_plaintext"),
    ] {
        let file = |section: &str, host: &str| format!("{auth}\n[{section}]\nbind = '{host}:1'\n");
        for host in ["0.0.0.0", "[::]", "192.0.2.1"] {
            let text = from_file(&file(section, host)).expect_err("refused").to_string();
            let parts = [&format!("{section}.bind: "), "unencrypted", encrypted, exception];
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
            load(&file(section, host), &[], &[&format!("{exception}=true")]).expect("set explicitly");
            from_file(&(file(encrypted, host) + &certificate)).expect("encrypted");
        }
        from_file(&file(section, "127.0.0.1")).expect("loopback");
    }
    load("", &[], &["api.bind=0.0.0.0:1", "auth.allow_plaintext=true"]).expect_err("only for MQTT");
}

#[test]
fn an_error_in_the_file_of_users_names_its_line() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "# users\nann:secret\n").expect("written");
    let path = file.path().display();
    let text = load("", &[], &[&format!("auth.scram_users_file={path}")]).expect_err("refused").to_string();
    assert!(text.starts_with(&format!("{path}:2: expected NAME:SCRAM-SHA-256$")), "{text}");
    assert!(!text.contains("secret"), "{text}");
    let text = load("", &[], &["auth.scram_users_file=/nonexistent"]).expect_err("refused").to_string();
    assert!(text.starts_with("auth.scram_users_file: /nonexistent: "), "{text}");
}

#[test]
fn the_folders_of_flows_must_exist() {
    let dir = tempfile::tempdir().expect("a directory");
    for key in ["flows.secrets_dir", "flows.files_dir"] {
        load("", &[], &[&format!("{key}={}", dir.path().display())]).expect("it is there");
        let text = load("", &[], &[&format!("{key}=/nonexistent")]).expect_err("refused").to_string();
        assert!(text.starts_with(&format!("{key}: /nonexistent is not a directory")), "{text}");
    }
}

#[test]
fn listeners_may_not_share_a_port() {
    let text = load("", &[], &["listeners.ws.bind=127.0.0.1:1883"]).expect_err("refused").to_string();
    assert!(text.contains("same port as listeners.tcp.bind"), "{text}");
    load("", &[], &["listeners.ws.bind=127.0.0.1:0", "listeners.tcp.bind=127.0.0.1:0"]).expect("any ports");
}

#[test]
fn authenticators_that_cannot_work_are_named_with_their_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "x".repeat(32)).expect("written");
    let short = dir.path().join("short");
    std::fs::write(&short, "hunter2").expect("written");
    let (secret, short) = (secret.display(), short.display());
    for (lines, place, what) in [
        (format!("[auth.jwt]\nsecret_file = \"{short}\""), "auth.jwt.secret_file: ", "contains 7 bytes"),
        (
            format!("[auth.jwt]\nsecret_file = \"{secret}\"\nalgorithms = [\"ES256\"]"),
            "auth.jwt.algorithms: ",
            "ES256 cannot be used",
        ),
        (
            format!("[auth.jwt]\nsecret_file = \"{secret}\"\njwks_url = \"https://a/\""),
            "auth.jwt.jwks_url: ",
            "both set",
        ),
        (
            "[auth.http]\nurl = \"http://localhost/\"\nheader_file = \"/nonexistent\"".to_owned(),
            "auth.http.header_file: ",
            "/nonexistent: ",
        ),
    ] {
        let text = from_file(&lines).expect_err("refused").to_string();
        assert!(text.starts_with(place) && text.contains(what) && !text.contains("hunter2"), "{text}");
    }
    let config = load(
        "[auth.http]\nurl = \"http://localhost/\"\n",
        &[
            ("ROOKERY__AUTH__JWT__SECRET_FILE", &secret.to_string()),
            ("ROOKERY__AUTH__JWT__ALGORITHMS", "HS256"),
        ],
        &["auth.jwt.verify=client_id=sub,username=name", "auth.chain=jwt,http"],
    )
    .expect("good");
    assert!(config.auth_jwt.is_set() && config.auth_jwt.verify.len() == 2);
    assert!(!Config::default().auth_jwt.is_set());
}

#[test]
fn the_administrators_socket_and_token_are_checked() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let token_file = format!("api.token_file={}", file.path().display());
    let token = "0123456789abcdef0123456789abcdef";
    for (text, good) in [(token, true), ("0123456789abcdef0123456789abcde\n", false), ("", false)] {
        std::fs::write(file.path(), text).expect("written");
        let loaded = load("", &[], &[&token_file]);
        assert_eq!(loaded.is_ok(), good, "{text}");
        let Err(error) = loaded else { continue };
        let error = error.to_string();
        assert!(error.starts_with("api.token_file: must be 32 to 1024 characters"), "{error}");
        assert!(!error.contains("01234"), "{error}");
    }
    std::fs::write(file.path(), token).expect("written");
    load("", &[("ROOKERY__API__TOKEN", token)], &[]).expect("good");
    let both = load("", &[("ROOKERY__API__TOKEN", token)], &[&token_file]).expect_err("refused").to_string();
    assert!(both.contains("set only one"), "{both}");
    let long = format!("node.data_dir=/{}", "x".repeat(100));
    let long = load("", &[], &[&long]).expect_err("refused").to_string();
    assert!(long.starts_with("api.socket: /xxx") && long.contains("set api.socket to a shorter"), "{long}");
    load("", &[], &[&format!("node.data_dir=/{}", "x".repeat(100)), "api.socket=/run/r.sock"]).expect("good");
}

#[test]
fn a_listener_behind_a_proxy_needs_authentication() {
    let behind = ["listeners.tcp.proxy_protocol=true", "listeners.tcp.proxy_trusted=127.0.0.1"];
    let open = load("", &[], &behind).expect_err("refused").to_string();
    assert!(open.contains("through a proxy") && open.contains("auth.required = true"), "{open}");
    load("", &[], &[behind[0], behind[1], "auth.required=true"]).expect("all clients authenticate");
}

#[test]
fn the_chain_must_match_the_configured_methods() {
    let text = load("", &[], &["auth.chain=jwt"]).expect_err("refused").to_string();
    assert!(text.contains("auth.chain") && text.contains("[auth.jwt]"), "{text}");
    let text = load("", &[], &["auth.http.url=http://127.0.0.1:1/x"]).expect_err("refused").to_string();
    assert!(text.contains("does not include http"), "{text}");
    load("", &[], &["auth.http.url=http://127.0.0.1:1/x", "auth.chain=users,http"]).expect("in the chain");
    let database = ["auth.database.url=redis://127.0.0.1:1", "auth.database.user_query=GET ${username}"];
    let text = load("", &[], &database).expect_err("refused").to_string();
    assert!(text.contains("does not include database"), "{text}");
    load("", &[], &[database[0], database[1], "auth.chain=database"]).expect("in the chain");
    let text = load("", &[], &[database[0], "auth.chain=database"]).expect_err("refused").to_string();
    assert!(text.starts_with("auth.database.user_query: is required"), "{text}");
    let text = load("", &[], &["auth.chain=users,users"]).expect_err("refused").to_string();
    assert!(text.contains("twice"), "{text}");
    let text =
        load("", &[], &["auth.required=true", "auth.chain=certificate"]).expect_err("refused").to_string();
    assert!(text.contains("rejects every client"), "{text}");
}

#[test]
fn a_cluster_that_forms_by_itself_needs_its_seeds_and_a_secret() {
    let secret = ("ROOKERY__CLUSTER__JOIN_SECRET", "hunter2hunter2hunter2hunter2hunter2");
    let (seeds, expect) = ("cluster.seeds=n1:1,n2:1,n3:1", "cluster.expect=3");
    let config = load("", &[secret], &[seeds, expect]).expect("good");
    assert!(!format!("{config:?}").contains("hunter2"));
    load("", &[secret], &[]).expect("others may join with it");
    let missing = ("ROOKERY__CLUSTER__JOIN_SECRET_FILE", "/nonexistent");
    let token = ("ROOKERY__CLUSTER__TOKEN_FILE", "token");
    for (variables, set, place, what) in [
        (&[][..], [seeds, expect], "cluster.expect: ", "set cluster.join_secret_file"),
        (&[secret][..], [seeds, "cluster.expect=2"], "cluster.expect: ", "cluster.seeds has 3"),
        (&[secret][..], ["cluster.seeds=", "cluster.expect=1"], "cluster.expect: ", "cluster.seeds has 0"),
        (&[secret][..], ["cluster.seeds=n1:1,n2:1,n1:1", expect], "cluster.seeds: ", "lists n1:1 twice"),
        (&[secret, token][..], [seeds, expect], "cluster.token_file: ", "has no effect"),
        (&[secret, missing][..], [seeds, expect], "cluster.join_secret_file: ", "both set"),
        (&[missing][..], [seeds, expect], "cluster.join_secret_file: ", "/nonexistent: "),
        (&[(secret.0, "hunter2")][..], [seeds, expect], "cluster.join_secret: ", "contains 7 characters"),
    ] {
        let text = load("", variables, &set).expect_err("refused").to_string();
        assert!(text.starts_with(place) && text.contains(what) && !text.contains("hunter2"), "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
    }
}

#[test]
fn only_files_in_absent_directories_are_exempt_from_the_check() {
    let assignments = [
        "api.token_file=/absent/token",
        "api.cert_file=/absent/tls/tls.crt",
        "api.key_file=/absent/tls/tls.key",
        "auth.scram_users_file=/absent-too/users",
        "listeners.tls.bind=127.0.0.1:8883",
        "listeners.tls.cert_file=/absent/tls/tls.crt",
        "listeners.tls.key_file=/absent/tls/tls.key",
        "listeners.tls.ca_file=/nowhere/ca.crt",
        "cluster.election_min_ms=400",
    ];
    let effective =
        Config::read(None, std::iter::empty(), &assignments.map(String::from)).expect("valid keys");
    let error = check_config_except_files_in(&effective, &["/absent".into()]).expect_err("problems remain");
    let places: Vec<String> = error.problems.iter().map(|problem| problem.place.to_string()).collect();
    assert_eq!(places, ["auth.scram_users_file", "cluster.election_max_ms", "listeners.tls.ca_file"]);
}

#[test]
fn a_short_secret_is_refused_without_being_shown() {
    let short = load("", &[("ROOKERY__AUTH__JWT__SECRET", "hunter2")], &[]).expect_err("refused").to_string();
    assert!(short.starts_with("auth.jwt.secret: contains 7 bytes") && !short.contains("hunter2"), "{short}");
}
