//! The program as users and scripts see it: what it prints to stdout and stderr, and its exit code.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use cluster_tests::cluster::signal;

fn rookery(args: &[&str]) -> Output {
    command(args).output().expect("it runs")
}

fn command(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
    command.args(args).env_clear().env("PATH", "/usr/bin:/bin");
    command
}

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

fn stdout(output: &Output) -> &str {
    std::str::from_utf8(&output.stdout).expect("UTF-8")
}

fn stderr(output: &Output) -> &str {
    std::str::from_utf8(&output.stderr).expect("UTF-8")
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    file
}

/// An address on which nobody listens: the listener was just closed.
fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.local_addr().expect("bound").to_string()
}

/// A running single-node `rookery dev`.
pub struct Dev {
    process: Child,
    /// The dashboard's URL, as printed.
    url: String,
    /// What it printed to stderr until it was ready.
    banner: Vec<String>,
}

impl Dev {
    pub fn start(settings: &[String]) -> Self {
        let process = command(&["dev", "--nodes", "1"])
            .args(["mqtt", "ws", "api", "peer"].map(|kind| format!("--{kind}-port=0")))
            .args(settings.iter().map(|setting| format!("--set={setting}")))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it runs");
        let mut dev = Self { process, url: String::new(), banner: Vec::new() };
        let lines = BufReader::new(dev.process.stderr.as_mut().expect("piped")).lines().map_while(Result::ok);
        let banner: Vec<_> = lines.take_while(|line| !line.contains("Ctrl-C")).collect();
        let url = banner.iter().find_map(|line| line.strip_prefix("Dashboard: "));
        dev.url.push_str(url.unwrap_or_else(|| panic!("no dashboard in {banner:#?}")));
        dev.banner = banner;
        dev
    }

    /// `HOST:PORT` of the HTTP API.
    pub fn address(&self) -> &str {
        self.url.strip_prefix("http://").expect("a URL").trim_end_matches('/')
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        signal(self.process.id(), "TERM");
        self.process.wait().expect("it exits");
    }
}

#[test]
fn dev_prints_the_url_of_the_dashboard() {
    let dev = Dev::start(&[]);
    let address = dev.address();
    let mut stream = std::net::TcpStream::connect(address).expect("connected");
    write!(stream, "GET / HTTP/1.0\r\nHost: {address}\r\nAccept: text/html\r\n\r\n").expect("sent");
    let response = std::io::read_to_string(stream).expect("a response");
    assert!(response.contains("<html"), "{response}");
}

#[test]
fn dev_and_bench_warn_only_in_an_unoptimized_build() {
    const WARNING: &str = "this build is not optimized";
    let dev = Dev::start(&[]).banner.join("\n");
    assert_eq!(dev.contains(WARNING), cfg!(debug_assertions), "{dev}");
    let bench = rookery(&["mqtt", "bench", "pub", "--api", &free_address()]);
    assert_eq!(stderr(&bench).contains(WARNING), cfg!(debug_assertions), "{}", stderr(&bench));
}

#[test]
fn flow_test_reads_samples_in_common_encodings() {
    let dev = Dev::start(&[]);
    let samples = file("");
    let path = samples.path().to_str().expect("a path");
    let test = |bytes: &[u8]| {
        std::fs::write(path, bytes).expect("written");
        rookery(&["flow", "test", "SELECT topic FROM \"#\"", path, "--api", &dev.url])
    };
    // In UTF-16, the first topic contains the bytes of a line feed at an odd offset.
    let rows = "{\"topic\":\"一ਅ一\"}\n{\"topic\":\"b\"}\n";
    for newline in ["\n", "\r\n", "\r", "\n\n"] {
        let text = format!("\u{feff}{}", rows.trim_end().replace('\n', newline));
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let output = test(&bytes);
            assert_eq!((code(&output), stdout(&output)), (Some(0), rows), "{}", stderr(&output));
        }
    }
    assert!(stderr(&test(b"\n\n{\"topic\":\"\xe4\"}")).contains("line 3 is not UTF-8"));
    assert!(stderr(&test(&vec![b' '; 9 << 20])).contains("line 1 exceeds"));
}

#[test]
fn a_configuration_file_that_is_not_read_is_pointed_out() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("rookery.toml"), "not [ toml").expect("written");
    let run = |args: &[&str]| command(args).current_dir(&dir).output().expect("it runs");
    assert!(stdout(&run(&["config", "check"])).starts_with("no configuration file was read"));
    for args in [&["config", "check"][..], &["config", "show"], &["cluster", "recover", "--dry-run"]] {
        assert!(stderr(&run(args)).contains("pass --config rookery.toml"), "{args:?}");
        let named = run(&[args, &["--config", "rookery.toml"]].concat());
        assert_eq!(code(&named), Some(2));
        assert!(!stderr(&named).contains("not read"), "{}", stderr(&named));
    }
}

#[test]
fn the_example_is_a_valid_configuration() {
    let example = rookery(&["config", "example"]);
    assert_eq!((code(&example), stderr(&example)), (Some(0), ""));
    assert!(stdout(&example).contains("[listeners.tcp]"), "{}", stdout(&example));
    let file = file(stdout(&example));
    let path = file.path().to_str().expect("a path");
    let check = rookery(&["config", "check", "--config", path]);
    assert_eq!(
        (code(&check), stdout(&check)),
        (Some(0), format!("{path}: configuration is valid\n").as_str())
    );
    let json = rookery(&["config", "check", "--config", path, "--set", "node.name=n7", "-o", "json"]);
    assert_eq!(stdout(&json), format!("{{\"ok\":true,\"node\":\"n7\",\"file\":\"{path}\"}}\n"));
}

#[test]
fn errors_in_a_configuration_name_the_line_and_exit_with_2() {
    let file = file("[node]\nname = \"a\"\n\n[listeners.tcp]\nbnd = \"127.0.0.1:1\"\n");
    let path = file.path().to_str().expect("a path");
    for args in [&["config", "check", "--config", path][..], &["serve", "--config", path]] {
        let output = rookery(args);
        assert_eq!((code(&output), stdout(&output)), (Some(2), ""));
        let expected =
            format!("rookery: {path}:5: unknown key listeners.tcp.bnd, did you mean listeners.tcp.bind?\n");
        assert_eq!(stderr(&output), expected);
    }
}

#[test]
fn a_public_node_without_authentication_does_not_start() {
    let output =
        command(&["serve"]).env("ROOKERY__LISTENERS__TCP__BIND", "0.0.0.0:0").output().expect("it runs");
    assert_eq!(code(&output), Some(2));
    assert!(stderr(&output).contains("auth.allow_anonymous = true"), "{}", stderr(&output));
}

#[test]
fn wrong_usage_exits_with_2_and_prints_nothing_on_stdout() {
    for args in [
        &["cluster"][..],
        &["nothing"],
        &["cluster", "join"],
        &["cluster", "join", "127.0.0.1:1"],
        &["cluster", "status", "--api", "not an address"],
        &["clients", "ls", "-o", "xml"],
        &["mqtt", "pub", "a/#", "b"],
        &["mqtt", "sub", "--url", "http://a", "b"],
        &["config", "check", "--set", "nonsense"],
    ] {
        let output = rookery(args);
        assert_eq!((code(&output), stdout(&output)), (Some(2), ""), "{args:?}: {}", stderr(&output));
        assert!(!stderr(&output).is_empty());
    }
}

#[test]
fn an_unreachable_node_exits_with_4() {
    let address = free_address();
    for args in [
        &["cluster", "status", "--api", &address][..],
        &["clients", "ls", "--api", &address],
        &["mqtt", "pub", "--url", &address, "a", "b"],
    ] {
        let output = rookery(args);
        assert_eq!((code(&output), stdout(&output)), (Some(4), ""), "{args:?}: {}", stderr(&output));
    }
    let output = command(&["cluster", "members"]).env("ROOKERY_API", &address).output().expect("it runs");
    assert!(stderr(&output).contains(&address), "{}", stderr(&output));
    let waited = rookery(&["cluster", "status", "--wait", "--timeout", "1ms", "--api", &address]);
    assert_eq!(code(&waited), Some(6));
}

#[test]
fn a_scram_user_is_made_from_a_password_in_a_file_or_on_stdin() {
    let password = file("pencil\n");
    let args = ["users", "scram", "ann", "--password-file", password.path().to_str().expect("a path")];
    let output = rookery(&args);
    assert_eq!((code(&output), stderr(&output)), (Some(0), ""));
    let line = stdout(&output);
    assert!(line.starts_with("ann:SCRAM-SHA-256$600000:") && line.lines().count() == 1, "{line}");
    assert!(!line.contains("pencil"));
    assert_ne!(line, stdout(&rookery(&args)), "the salt differs");
    let users = file(line);
    let set = format!("auth.scram_users_file={}", users.path().display());
    assert_eq!(code(&rookery(&["config", "check", "--set", &set])), Some(0));

    let mut child = command(&["users", "scram", "b:c", "--iterations", "5000", "-o", "json"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    child.stdin.take().expect("piped").write_all("p\u{e4}ss".as_bytes()).expect("reads");
    let output = child.wait_with_output().expect("it ends");
    let start = "{\"user\":\"b:c\",\"line\":\"b:c:SCRAM-SHA-256$5000:";
    assert!(stdout(&output).starts_with(start), "{}", stdout(&output));

    for (name, password, said) in [
        ("", "x", "the username is empty"),
        ("#a", "x", "cannot begin with '#'"),
        ("a", "\n", "the password is empty"),
        ("a", "a\tb", "the password has characters"),
    ] {
        let password = file(password);
        let path = password.path().to_str().expect("a path");
        let output = rookery(&["users", "scram", name, "--password-file", path]);
        assert_eq!((code(&output), stdout(&output)), (Some(2), ""), "{name} {said}");
        assert!(stderr(&output).contains(said), "{}", stderr(&output));
    }
}

#[test]
fn the_long_help_documents_the_exit_codes() {
    let output = rookery(&["--help"]);
    assert_eq!(code(&output), Some(0));
    assert!(stdout(&output).contains("5  refused: would lose quorum"), "{}", stdout(&output));
}

#[test]
fn a_reader_that_closes_the_pipe_is_not_an_error() {
    let mut child =
        command(&["config", "example"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("ended");
    assert_eq!((code(&output), stderr(&output)), (Some(0), ""));
}

#[test]
fn dev_names_the_ports_that_are_in_use_before_it_starts_anything() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("bound").port().to_string();
    let home = tempfile::tempdir().expect("a directory");
    let output = command(&["dev", "--nodes", "1", "--mqtt-port", &port, "--ws-port", "0", "--api-port", "0"])
        .args(["--peer-port", "0", "-o", "json"])
        .env("TMPDIR", home.path())
        .output()
        .expect("it runs");
    assert_eq!((code(&output), stdout(&output)), (Some(1), ""));
    assert!(stderr(&output).contains(&format!("{port} (n1 mqtt")), "{}", stderr(&output));
    assert_eq!(stderr(&output).lines().count(), 1, "{}", stderr(&output));
    assert_eq!(home.path().read_dir().expect("there").count(), 0, "nothing is left behind");
}

#[test]
fn dev_says_what_it_ignores() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("bound").port().to_string();
    let home = tempfile::tempdir().expect("a directory");
    // The last setting is invalid, so nothing starts.
    let output =
        command(&["dev", "--mqtt-port", "0", "--ws-port", "0", "--api-port", "0", "--peer-port", "0"])
            .args(["--set", "node.data_dir=/nowhere", "--set", "auth.chain=jwt"])
            .env("TMPDIR", home.path())
            .env("ROOKERY_LISTENERS_TCP_BIND", format!("127.0.0.1:{port}"))
            .env("ROOKERY__API__BIND", format!("127.0.0.1:{port}"))
            .output()
            .expect("it runs");
    assert_eq!((code(&output), stdout(&output)), (Some(2), ""), "{}", stderr(&output));
    for said in [
        "warning: the environment variable ROOKERY_LISTENERS_TCP_BIND has no effect",
        "warning: the environment variable ROOKERY__API__BIND is ignored: use --api-port",
        "warning: --set node.data_dir is ignored: use --data-dir",
        "auth.chain: includes jwt",
    ] {
        assert!(stderr(&output).contains(said), "{said}: {}", stderr(&output));
    }
}

#[test]
fn config_show_prints_values_and_their_origins() {
    let file = file("[node]\nname = \"a\"\n\n[limits]\ntopic_levels = 9\nmax_inflight = 8\n");
    let path = file.path().to_str().expect("a path");
    let secret = "hunter2hunter2hunter2hunter2hunter2";
    let show = |args: &[&str]| {
        let output = command(&[&["config", "show", "--config", path], args].concat())
            .env("ROOKERY__NODE__NAME", "b")
            .env("ROOKERY__LIMITS__MAX_INFLIGHT", "7")
            .env("ROOKERY__CLUSTER__SEEDS", "x:1,y:2")
            .env("ROOKERY__AUTH__CHAIN", "users,jwt")
            .env("ROOKERY__AUTH__JWT__SECRET", secret)
            .output()
            .expect("it runs");
        assert!(!stdout(&output).contains("hunter2") && !stderr(&output).contains("hunter2"));
        output
    };
    let output = show(&["--origin", "--set", "node.name=c"]);
    assert_eq!((code(&output), stderr(&output)), (Some(0), ""));
    let lines: Vec<_> =
        stdout(&output).lines().map(|l| l.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for expected in [
        "name = \"c\" # --set node.name".to_owned(),
        "data_dir = \"rookery-data\" # default".to_owned(),
        format!("topic_levels = 9 # {path}:5"),
        "max_inflight = 7 # environment variable ROOKERY__LIMITS__MAX_INFLIGHT".to_owned(),
        "seeds = [\"x:1\", \"y:2\"] # environment variable ROOKERY__CLUSTER__SEEDS".to_owned(),
        "#secret is set, and not shown # environment variable ROOKERY__AUTH__JWT__SECRET".to_owned(),
        "header = \"\" # default".to_owned(),
    ] {
        assert!(lines.contains(&expected), "{expected} is not in {lines:#?}");
    }

    // The output is a configuration with the same values.
    let shown = show(&[]);
    assert!(!stdout(&shown).contains("default"), "{}", stdout(&shown));
    let without_token = stdout(&shown).replace(", \"jwt\"", "");
    let copy = self::file(&without_token);
    let again = rookery(&["config", "show", "--config", copy.path().to_str().expect("a path")]);
    assert_eq!(stdout(&again), without_token.replace("#secret is set, and not shown", "secret = \"\""));

    let json = show(&["-o", "json"]);
    let keys: Vec<serde_json::Value> = serde_json::from_str(stdout(&json)).expect("JSON");
    let is_there = |expected: serde_json::Value| assert!(keys.contains(&expected), "{expected} of {keys:#?}");
    is_there(serde_json::json!({
        "key": "limits.topic_levels", "value": 9, "secret": false, "origin": format!("{path}:5"),
        "applies": "new_connections"
    }));
    is_there(serde_json::json!({
        "key": "auth.jwt.secret", "value": null, "secret": true,
        "origin": "environment variable ROOKERY__AUTH__JWT__SECRET", "applies": "reload"
    }));
    is_there(serde_json::json!({
        "key": "auth.allow_anonymous", "value": false, "secret": false, "origin": "default", "applies": "reload"
    }));
}

#[test]
fn config_show_prints_an_invalid_configuration_too() {
    let args = ["config", "show", "--origin", "--set", "listeners.tcp.bind=0.0.0.0:1883"];
    let output = rookery(&args);
    assert_eq!(code(&output), Some(2));
    assert!(stdout(&output).contains("\nbind = \"0.0.0.0:1883\""), "{}", stdout(&output));
    assert!(
        stderr(&output).contains("listeners.tcp.bind: 0.0.0.0:1883 can be reached"),
        "{}",
        stderr(&output)
    );
    let output = rookery(&["config", "show", "--set", "node.nam=a"]);
    assert_eq!((code(&output), stdout(&output)), (Some(2), ""));
}

#[test]
fn a_shell_completes_commands_and_options() {
    let script = rookery(&["completions", "bash"]);
    assert_eq!((code(&script), stderr(&script)), (Some(0), ""));
    let script = file(stdout(&script));
    let complete = |words: &str| {
        let ask = format!(
            "source {}; COMP_WORDS=({words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); \
             _rookery rookery \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD-1]}}\"; \
             echo \"${{COMPREPLY[*]}}\"",
            script.path().display()
        );
        let output = Command::new("bash").args(["--norc", "-c", &ask]).output().expect("bash runs");
        assert_eq!((code(&output), stderr(&output)), (Some(0), ""), "{words}");
        stdout(&output).trim().to_owned()
    };
    assert_eq!(complete("rookery clus"), "cluster");
    assert_eq!(complete("rookery cluster tr"), "transfer-leader");
    assert_eq!(complete("rookery config show --or"), "--origin");
    assert_eq!(complete("rookery -o js"), "json");
    for (shell, start) in [("zsh", "#compdef rookery"), ("fish", "#"), ("elvish", "\n"), ("powershell", "\n")]
    {
        let output = rookery(&["completions", shell]);
        assert_eq!((code(&output), stderr(&output)), (Some(0), ""), "{shell}");
        assert!(stdout(&output).starts_with(start) && stdout(&output).contains("transfer-leader"), "{shell}");
    }
}

#[test]
fn every_command_has_a_manual_page() {
    fn names(command: &clap::Command, prefix: &str, all: &mut Vec<String>) {
        let name = format!("{prefix}{}", command.get_name());
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            names(below, &format!("{name}-"), all);
        }
        all.push(format!("{name}.1"));
    }
    let mut expected = Vec::new();
    names(&<cli::Cli as clap::CommandFactory>::command(), "", &mut expected);
    expected.sort();
    let home = tempfile::tempdir().expect("a directory");
    let dir = home.path().join("man1");
    let output = rookery(&["man", "--dir", dir.to_str().expect("a path")]);
    assert_eq!((code(&output), stderr(&output)), (Some(0), ""));
    assert_eq!(stdout(&output).lines().collect::<Vec<_>>(), expected);
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect(name);
    let main = rookery(&["man"]);
    assert_eq!(stdout(&main), read("rookery.1"));
    assert!(stdout(&main).contains("5  refused: would lose quorum"), "{}", stdout(&main));
    assert!(stdout(&main).contains("rookery\\-cluster(1)"), "{}", stdout(&main));
    assert!(read("rookery-cluster-token.1").contains("[default: 1h]"));
    assert!(read("rookery-cluster-status.1").contains("ROOKERY_API"));
    assert!(!read("rookery-serve.1").contains("stdin"), "hidden options stay hidden");
    let again = rookery(&["man", "--dir", dir.to_str().expect("a path"), "-o", "json"]);
    let json = serde_json::from_str::<Vec<String>>(stdout(&again)).expect("JSON");
    assert_eq!(json, expected);

    let file = file("");
    let output = rookery(&["man", "--dir", file.path().to_str().expect("a path")]);
    assert_eq!((code(&output), stdout(&output)), (Some(1), ""));
    assert!(stderr(&output).contains(file.path().to_str().expect("a path")), "{}", stderr(&output));
}

#[test]
fn the_service_manager_is_notified_and_a_reload_stops_nothing() {
    let home = tempfile::tempdir().expect("a directory");
    let socket = home.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("bound");
    manager.set_read_timeout(Some(Duration::from_secs(60))).expect("set");
    let told = || {
        let mut text = [0; 64];
        let length = manager.recv(&mut text).expect("told in time");
        String::from_utf8_lossy(&text[..length]).trim().to_owned()
    };
    let mut serve =
        command(&["serve", "--set", &format!("node.data_dir={}", home.path().join("data").display())]);
    for key in ["listeners.tcp.bind", "listeners.ws.bind", "api.bind", "cluster.bind"] {
        serve.args(["--set", &format!("{key}={}", free_address())]);
    }
    let child = serve
        .env("NOTIFY_SOCKET", &socket)
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    assert_eq!(told(), "READY=1");
    signal(child.id(), "HUP");
    signal(child.id(), "TERM");
    assert_eq!(told(), "STOPPING=1");
    let output = child.wait_with_output().expect("ended");
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}
