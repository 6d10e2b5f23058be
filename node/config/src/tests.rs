use std::io::Write as _;
use std::path::PathBuf;

use super::*;

fn from_file(text: &str) -> Result<Config, ConfigError> {
    load(text, &[], &[])
}

fn load(text: &str, environment: &[(&str, &str)], set: &[&str]) -> Result<Config, ConfigError> {
    let mut file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("written");
    let variables = environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
    Config::load(Some(file.path()), variables, &set)
}

/// The only problem, as (line, text).
fn problem(text: &str) -> (usize, String) {
    let error = from_file(text).expect_err("refused");
    assert_eq!(error.problems.len(), 1, "{error}");
    match &error.problems[0] {
        Problem { place: Location::File { line, .. }, what } => (*line, what.clone()),
        Problem { what, .. } => (0, what.clone()),
    }
}

#[test]
fn without_sources_the_defaults_listen_on_loopback() {
    let config = Config::load(None, std::iter::empty(), &[]).expect("good");
    assert_eq!(config, Config::default());
    assert_eq!(config.listeners.tcp.bind, Some("127.0.0.1:1883".parse().expect("address")));
    assert!(!config.node_name().is_empty());
}

#[test]
fn an_unknown_key_is_named_with_its_line_and_the_nearest_one() {
    let cases = [
        ("[node]\nnam = \"a\"\n", 2, "node.name"),
        ("\n[cluster]\nbind = \"127.0.0.1:1\"\nsedes = []\n", 4, "cluster.seeds"),
        ("[limits]\nmax_packet_size = 1\n", 2, "limits.max_packet_size_bytes"),
        ("[listener.tcp]\nbind = \"127.0.0.1:1\"\n", 1, ""),
        ("listeners.tcp.bnd = \"127.0.0.1:1\"\n", 1, "listeners.tcp.bind"),
    ];
    for (text, line, suggestion) in cases {
        let (at, what) = problem(text);
        assert_eq!(at, line, "{text}: {what}");
        assert!(what.contains("unknown key"), "{what}");
        assert!(what.contains(suggestion), "{what} should suggest {suggestion}");
    }
}

#[test]
fn bad_values_are_named_with_their_line() {
    let cases = [
        ("[listeners.tcp]\nbind = 1883\n", 2, "expected an IP address and port"),
        ("[listeners.tcp]\nbind = \"localhost\"\n", 2, "expected an IP address and port"),
        ("[auth]\nallow_anonymous = \"yes\"\n", 2, "expected true or false"),
        ("[limits]\n\nreceive_maximum = 0\n", 3, "must be from 1 to 65535, not 0"),
        ("[auth]\nscram_iterations = 1000\n", 2, "must be 0 or from 4096 to 10000000, not 1000"),
        ("[limits]\nreceive_maximum = -1\n", 2, "expected an integer"),
        ("[limits]\nmax_packet_size_bytes = 1.5\n", 2, "expected an integer"),
        ("[cluster]\nvoters = 4\n", 2, "must be 3 or 5, not 4"),
        ("[cluster]\nseeds = [\"a:1\", \"b\"]\n", 2, "expected HOST:PORT"),
        ("[cluster]\nseeds = \"a:1\"\n", 2, "expected an array"),
        ("[log]\nformat = \"xml\"\n", 2, "expected one of: text, json"),
        ("[log]\nlevel = \"loud\"\n", 2, "expected a level"),
        ("[node]\nname = \"a b\"\n", 2, "must be at most 63"),
        ("node = 5\n", 1, "node is a section"),
        ("[node]\nname = \"unclosed\n", 2, ""),
        ("[node]\nname = \"a\"\nname = \"b\"\n", 3, "duplicate key"),
    ];
    for (text, line, expected) in cases {
        let (at, what) = problem(text);
        assert_eq!(at, line, "{text}: {what}");
        assert!(what.contains(expected), "{what} should contain {expected}");
    }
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

fn read(text: &str) -> Effective {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), text).expect("written");
    Config::read(Some(file.path()), std::iter::empty(), &[]).expect("valid")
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
fn a_reload_neither_opens_nor_weakens_a_named_listener() {
    let kept = "[listeners.tcp.kept]\nbind = '127.0.0.1:1'\n";
    let old =
        read(&format!("{kept}[listeners.tls.removed]\nbind = '127.0.0.1:2'\nrequire_client_cert = true"));
    let new = read(&format!("{kept}max_connections = 9\n[listeners.ws.added]\nbind = '127.0.0.1:3'"));
    let next = old.reloaded(&new);
    assert_eq!(old.config().changed(next.config()), ["listeners.tcp.kept.max_connections"]);
    assert_eq!(
        next.config().changed(new.config()),
        [
            "listeners.tls.removed.bind",
            "listeners.tls.removed.require_client_cert",
            "listeners.ws.added.bind"
        ]
    );
    let paths = |effective: Effective| effective.keys().iter().map(EffectiveKey::path).collect::<Vec<_>>();
    assert_eq!(paths(old.padded(&new)), paths(new.padded(&old)));
}

#[test]
fn the_schema_gives_named_listeners_every_key_of_their_kind() {
    let schema = Config::schema();
    for kind in ["tcp", "ws", "tls", "wss"] {
        let default = &schema["properties"]["listeners"]["properties"][kind];
        for (name, key) in default["properties"].as_object().expect("keys") {
            let named = &default["additionalProperties"]["properties"][name];
            let target = named["$ref"].as_str().and_then(|target| schema.pointer(&target[1..]));
            assert_eq!(target.unwrap_or(named)["description"], key["description"], "{kind}.{name}");
        }
    }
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
fn all_problems_are_reported_at_once() {
    let error =
        load("[node]\nnam = 1\n[log]\nformat = 3\n", &[("ROOKERY__X", "1")], &["y"]).expect_err("bad");
    assert_eq!(error.problems.len(), 4, "{error}");
    assert_eq!(error.to_string().lines().count(), 4);
}

#[test]
fn later_sources_win() {
    let file = "[node]\nname = \"file\"\n[limits]\nreceive_maximum = 10\nmax_inflight = 10\n[cluster]\nseeds = [\"a:1\"]\n";
    let environment = [
        ("ROOKERY__LIMITS__RECEIVE_MAXIMUM", "20"),
        ("ROOKERY__LIMITS__MAX_INFLIGHT", "20"),
        ("ROOKERY__CLUSTER__SEEDS", "b:1, [::1]:2"),
        ("ROOKERY_API", "not a key"),
        ("HOME", "/"),
    ];
    let config = load(file, &environment, &["limits.max_inflight=30", "log.format=json"]).expect("good");
    assert_eq!(config.node.name, "file");
    assert_eq!(config.limits.receive_maximum, 20);
    assert_eq!(config.limits.max_inflight, 30);
    assert_eq!(config.log.format, LogFormat::Json);
    let seeds: Vec<String> = config.cluster.seeds.iter().map(ToString::to_string).collect();
    assert_eq!(seeds, ["b:1", "[::1]:2"]);
}

#[test]
fn an_empty_value_resets_an_optional_one() {
    let config =
        load("[listeners.ws]\nbind = \"\"\n", &[("ROOKERY__LISTENERS__TCP__BIND", "")], &[]).expect("good");
    assert_eq!((config.listeners.tcp.bind, config.listeners.ws.bind), (None, None));
}

#[test]
fn unknown_names_in_the_environment_and_set_are_errors() {
    let error = load("", &[("ROOKERY__LISTENERS__TPC__BIND", "127.0.0.1:1")], &[]).expect_err("refused");
    let text = error.to_string();
    assert!(text.contains("environment variable ROOKERY__LISTENERS__TPC__BIND"), "{text}");
    assert!(text.contains("did you mean ROOKERY__LISTENERS__TCP__BIND?"), "{text}");
    let text = load("", &[], &["node.data-dir=/x"]).expect_err("refused").to_string();
    assert!(text.contains("--set node.data-dir") && text.contains("did you mean node.data_dir?"), "{text}");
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
    load("", &[], &["api.bind=0.0.0.0:1"]).expect("the API takes a key");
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
    let loaded = load("", &[], &["listeners.tcp.bind=0.0.0.0:1883", "auth.required=true", &users]);
    loaded.expect("all clients authenticate");
    let open = load("", &[], &["listeners.ws.bind=0.0.0.0:8083", &users]).expect_err("refused").to_string();
    assert!(open.contains("auth.required = true"), "{open}");
    load("", &[], &["listeners.tcp.bind=0.0.0.0:1883", "auth.required=true"]).expect("users can be added");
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
fn the_example_has_the_defaults() {
    let example = Config::example();
    assert_eq!(from_file(&example).expect("good"), Config::default());
    // The same with every key uncommented.
    let spelled: String = example
        .lines()
        .map(|line| {
            line.strip_prefix('#').filter(|l| l.starts_with(|c: char| c.is_ascii_lowercase())).unwrap_or(line)
        })
        .flat_map(|line| [line, "\n"])
        .collect();
    assert_eq!(from_file(&spelled).expect("good"), Config::default());
    for path in Config::default().key_paths() {
        let key = path.rsplit('.').next().expect("a name");
        assert!(spelled.contains(&format!("\n{key} = ")), "{path} is missing");
    }
}

/// Key, default, lowest and highest value of each key of a section in a page of the documentation.
fn documented(page: &str, section: &str) -> Vec<[String; 4]> {
    let begin = format!("| `{section}.");
    let rows = page.lines().filter_map(|line| line.strip_prefix(&begin));
    rows.map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let plain = |cell: &str| cell.replace(',', "");
        let (low, high) = cells[2].split_once(" to ").expect("LOW to HIGH");
        [cells[0].trim_end_matches('`').to_owned(), plain(cells[1]), plain(low), plain(high)]
    })
    .collect()
}

#[test]
fn pages_about_limits_match_the_code() {
    for (section, page) in [
        ("limits", include_str!("../../../docs/reference/limits.md")),
        ("drain", include_str!("../../../docs/how-to/operations.md")),
    ] {
        let config = Config::default();
        let keys = config.section(section).expect("a section").keys();
        let documented = documented(page, section);
        let names: Vec<_> = documented.iter().map(|[name, ..]| name.as_str()).collect();
        assert_eq!(names, keys.iter().map(|key| key.name).collect::<Vec<_>>());
        for (key, [name, default, low, high]) in keys.iter().zip(&documented) {
            assert_eq!(&key.value, default, "{name}");
            let set = |value: i128| load("", &[], &[&format!("{section}.{name}={value}")]);
            let [low, high]: [i128; 2] = [low, high].map(|n| n.parse().expect("a number"));
            for good in [low, high] {
                set(good).unwrap_or_else(|e| panic!("{name} = {good}: {e}"));
            }
            for bad in [low - 1, high + 1] {
                assert!(set(bad).is_err(), "{name} = {bad} is out of bounds");
            }
        }
    }
}

#[test]
fn a_missing_file_is_an_error() {
    let path = PathBuf::from("/nonexistent/rookery.toml");
    let text = Config::load(Some(&path), std::iter::empty(), &[]).expect_err("refused").to_string();
    assert!(text.starts_with("/nonexistent/rookery.toml: "), "{text}");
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
    for (lines, what) in [
        ("[auth.jwt]\nalgorithms = [\"none\"]", "expected an algorithm such as RS256, not \"none\""),
        ("[auth.jwt]\nverify = [\"sub\"]", "expected FIELD=CLAIM"),
        ("[auth.jwt]\nfrom = \"header\"", "expected one of: password, username"),
        ("[auth.jwt]\nusername_claim = \"\"", "must not be empty"),
        ("[auth.jwt]\njwks_url = \"ftp://a/\"", "expected a URL"),
        ("[auth.http]\nurl = \"https://u:p@a/\"", "must not contain a username or password"),
        ("[auth.database]\nurl = \"postgres://u:hunter2/?@a/d\"", "must not contain a password"),
        ("[auth.database]\nurl = \"postgres://u@a/d?password=hunter2\"", "must not contain a password"),
        ("[auth.database]\nurl = \"mongodb://u:hunter2@a/d\"", "begins with postgres://"),
        ("[auth.database]\nhash = \"sha256\"", "expected sha256:prefix"),
    ] {
        let (line, text) = problem(lines);
        assert!(line == 2 && text.contains(what) && !text.contains("hunter2"), "{line} {text}");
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
fn secrets_are_not_shown_and_not_taken_from_arguments() {
    let secret = "hunter2hunter2hunter2hunter2hunter2";
    let variables = [("ROOKERY__AUTH__JWT__SECRET", secret), ("ROOKERY__AUTH__HTTP__HEADER", secret)];
    let config = load("", &variables, &["auth.chain=jwt"]).expect("good");
    assert!(config.auth_jwt.is_set());
    assert!(!format!("{config:?}").contains("hunter2"));
    for section in [config.section("auth.jwt"), config.section("auth.http")] {
        let values: Vec<_> = section.expect("there").keys().into_iter().map(|key| key.value).collect();
        assert!(!values.concat().contains("hunter2"), "{values:?}");
    }
    for key in ["auth.jwt.secret", "auth.http.header", "api.token"] {
        let error = load("", &[], &[&format!("{key}={secret}")]).expect_err("refused").to_string();
        assert!(error.starts_with(&format!("--set {key}: is a secret")), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    let short = load("", &[("ROOKERY__AUTH__JWT__SECRET", "hunter2")], &[]).expect_err("refused").to_string();
    assert!(short.starts_with("auth.jwt.secret: contains 7 bytes") && !short.contains("hunter2"), "{short}");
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
fn a_reload_changes_what_it_can_and_keeps_the_origins_of_the_rest() {
    let read = |text: &str| {
        let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
        file.write_all(text.as_bytes()).expect("written");
        Config::read(Some(file.path()), std::iter::empty(), &[]).expect("good")
    };
    let running = read("[limits]\nmax_connections = 5\n[cluster]\nvoters = 5\n");
    let new = read("[limits]\n\nmax_connections = 6\n[node]\nname = \"b\"\n");
    assert_eq!(
        running.config().changed(new.config()),
        ["node.name", "cluster.voters", "limits.max_connections"]
    );
    let next = running.reloaded(&new);
    assert_eq!(next.config().changed(new.config()), ["node.name", "cluster.voters"]);
    let origin = |path: &str| match next.origins.get(path) {
        Some(Location::File { line, .. }) => Some(*line),
        _ => None,
    };
    let origins = ["limits.max_connections", "cluster.voters", "node.name"].map(origin);
    assert_eq!(origins, [Some(3), Some(4), None]);
}

#[test]
fn a_file_may_have_any_line_ends_and_unicode_encoding() {
    let text = "[node]\n# für alle\nname = \"n7\"\n";
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1: Vec<u8> = text.chars().map(|c| c as u8).collect();
    let file = tempfile::NamedTempFile::new().expect("a file");
    let load = |saved: &[u8]| {
        std::fs::write(file.path(), saved).expect("written");
        Config::load(Some(file.path()), std::iter::empty(), &[])
    };
    for saved in
        [format!("\u{feff}{text}").replace('\n', "\r\n").into_bytes(), text.replace('\n', "\r").into(), utf16]
    {
        assert_eq!(load(&saved).expect("good").node.name, "n7");
    }
    let error = load(&latin1).expect_err("Latin-1").to_string();
    assert!(error.contains("line 2 is not UTF-8"), "{error}");
}

/// Values from a shell, a template or `docker --env-file` may have quotes and blanks around them.
#[test]
fn quotes_and_blanks_around_values_are_ignored() {
    let audience = |text: &str| {
        let variables = [("ROOKERY__AUTH__JWT__AUDIENCE", text)];
        let set = format!("auth.jwt.audience={text}");
        let (variable, set) = (load("", &variables, &[]).expect(text), load("", &[], &[&set]).expect(text));
        assert_eq!(variable, set);
        set.auth_jwt.audience
    };
    for text in
        ["a b,c", "[\"a b\", \"c\"]", "'[\"a b\", \"c\"]'", "[a b, c]", "\"a b,c\"", " \"a b\" , 'c'\n"]
    {
        assert_eq!(audience(text), ["a b", "c"], "{text}");
    }
    let variables = [
        ("ROOKERY__NODE__NAME", "\"n7\""),
        ("ROOKERY__LIMITS__MAX_INFLIGHT", "'7'\n"),
        ("ROOKERY__AUTH__REQUIRED", " true "),
        ("ROOKERY__LISTENERS__WS__BIND", "\"\""),
    ];
    let config = load("", &variables, &[]).expect("good");
    let read =
        (&*config.node.name, config.limits.max_inflight, config.auth.required, config.listeners.ws.bind);
    assert_eq!(read, ("n7", 7, true, None));
    let error = load("", &[("ROOKERY__NODE__NAME", "n\u{fffd}")], &[]).expect_err("lossy").to_string();
    assert_eq!(error, "environment variable ROOKERY__NODE__NAME: is not UTF-8");
}

/// The path is not corrected, since there may be data at the wrong place already.
#[test]
fn a_path_that_must_be_a_mistake_is_refused() {
    for (path, what) in [
        ("~", "only a shell expands"),
        ("~/rookery", "only a shell expands"),
        ("~ann/rookery", "only a shell expands"),
        ("\"/var/lib/rookery\"", "begins or ends with whitespace or a quote"),
        ("/var/lib/rookery ", "begins or ends with whitespace or a quote"),
    ] {
        let file = format!("[node]\ndata_dir = {}\n", toml::Value::from(path));
        let (line, said) = problem(&file);
        assert!(line == 2 && said.contains(what), "{said}");
        let error = load("", &[("ROOKERY__NODE__DATA_DIR", path)], &[]).expect_err(path).to_string();
        assert!(error.contains(what), "{error}");
    }
    for path in ["./~/rookery", "/var/lib/~", "a b", "~backup"] {
        load("", &[("ROOKERY__NODE__DATA_DIR", path)], &[]).expect(path);
    }
}

#[test]
fn any_key_about_a_cluster_counts_even_with_its_default() {
    let read = |variables: &[(&str, &str)], set: &[&str]| {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let set: Vec<String> = set.iter().map(|text| (*text).to_owned()).collect();
        Config::read(None, variables, &set).expect("good").configures_cluster()
    };
    assert!(!read(&[], &[]));
    assert!(!read(&[], &["cluster.voters=5", "listeners.tcp.bind=127.0.0.1:1"]));
    for said in ["bind=127.0.0.1:17883", "advertise=n1:17883", "seeds=n2:17883", "expect=0", "token_file=t"] {
        assert!(read(&[], &[&format!("cluster.{said}")]), "{said}");
    }
    let secret = "z".repeat(32);
    assert!(read(&[("ROOKERY__CLUSTER__JOIN_SECRET", &secret)], &[]));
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
    let error = effective.check_except_files_in(&["/absent".into()]).expect_err("problems remain");
    let places: Vec<String> = error.problems.iter().map(|problem| problem.place.to_string()).collect();
    assert_eq!(places, ["auth.scram_users_file", "cluster.election_max_ms", "listeners.tls.ca_file"]);
}
