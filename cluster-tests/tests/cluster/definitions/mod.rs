//! `rookery export` and `rookery apply`.

mod pipeline;
mod proxy;
mod revert;

use std::fs;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, PATIENT, binary};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use cluster_tests::{http, tls};
use serde_json::json;

const FILE: &str = include_str!("cluster.toml");
const TOKEN: &str = "the-token-of-the-production-cluster-0123";
const FILE_PASSWORD: &str = "secret-from-a-file";
const ENV_PASSWORD: &str = "secret-from-a-variable";

const USAGE: i32 = 2;
const UNREACHABLE: i32 = 4;
const REFUSED: i32 = 5;
const UNAUTHORIZED: i32 = 7;
const DIFFERS: i32 = 10;

/// The CLI, run in a directory that has the files to which [`FILE`] refers.
struct Shell {
    dir: PathBuf,
    api_options: String,
}

impl Shell {
    fn new(cluster: &Cluster, api: SocketAddr) -> Self {
        let shell = Self { dir: cluster.path().to_owned(), api_options: format!("--api {api}") };
        shell.write("plant.proto", "message Reading { optional double temp = 1; }");
        shell.write("password", FILE_PASSWORD);
        shell
    }

    fn with(&self, api_options: &str) -> Self {
        Self { dir: self.dir.clone(), api_options: api_options.to_owned() }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.join(name), text).expect("written");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).args(self.api_options.split_whitespace());
        command.current_dir(&self.dir).env("PASSWORD", ENV_PASSWORD).env("EMPTY", "").stdin(Stdio::null());
        command
    }

    fn try_run(&self, line: &str) -> CommandOutput {
        self.command(line).output().expect("starts").into()
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> CommandOutput {
        let output = self.try_run(line);
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        assert!(!format!("{output:?}").contains("secret-from"), "{line} prints a password: {output:?}");
        output
    }

    #[track_caller]
    fn apply(&self, text: &str, options: &str, code: i32) -> CommandOutput {
        self.write("file.toml", text);
        self.run(&format!("apply file.toml {options}"), code)
    }

    #[track_caller]
    fn export(&self) -> String {
        self.run("export", 0).stdout
    }
}

fn start(nodes: usize) -> (Cluster, Shell) {
    let cluster = Cluster::start_with(nodes, PATIENT);
    let shell = Shell::new(&cluster, cluster.api(1));
    (cluster, shell)
}

/// A node that requires authentication from clients, and TLS and a key on its API. The shell has no key.
fn start_production() -> (Cluster, Shell) {
    let (mut cluster, shell) = start(1);
    shell.write("token", TOKEN);
    cluster.node(1).stop();
    for (key, file) in [("TOKEN", "token"), ("CERT", tls::CERT_FILE), ("KEY", tls::KEY_FILE)] {
        cluster
            .node(1)
            .set_variable(&format!("ROOKERY__API__{key}_FILE"), &shell.dir.join(file).to_string_lossy());
    }
    cluster.node(1).set_variable("ROOKERY__AUTH__REQUIRED", "true");
    cluster.node(1).spawn();
    let shell = shell.with(&format!("--api https://{} --api-ca-file {}", cluster.api(1), tls::CA_FILE));
    eventually("the node to be ready", AGREE_TIMEOUT, || {
        (shell.try_run("node ready").code == Some(0)).then_some(())
    });
    (cluster, shell)
}

fn can_log_in(cluster: &Cluster, user: &str, password: &str) -> bool {
    Client::connect(cluster.mqtt(1), &Options::v5(user).user(user, password)).is_ok()
}

/// Returns once the message is committed.
fn publish(api: SocketAddr, topic: &str) {
    let message = json!({ "topic": topic, "payload": "x", "qos": 1 });
    http::json(http::post(api, "/api/v1/publish", &message.to_string()));
}

#[test]
fn an_export_reproduces_a_cluster_in_production_with_its_users_locked() {
    let (_origin, shell) = start(1);
    shell.apply(FILE, "", 0);
    shell.run("users quotas bob --tenant acme --max-connections 2", 0);
    let exported = shell.export();

    let (cluster, anonymous) = start_production();
    let with_key = |key: &str| anonymous.with(&format!("{} --api-token-file {key}", anonymous.api_options));
    let admin = with_key("token");
    anonymous.run("export", UNAUTHORIZED);
    anonymous.apply(&exported, "", UNAUTHORIZED);
    admin.apply(&exported, "", 0);
    assert_eq!(admin.export(), exported);
    for guess in ["", FILE_PASSWORD] {
        assert!(!can_log_in(&cluster, "ann", guess), "{guess:?}");
    }
    // The password is all that the export has lost.
    let plan = admin.apply(FILE, "", 0).stdout;
    assert!(plan.ends_with("0 to create, 1 to update, 0 to remove\n"), "{plan}");
    assert!(can_log_in(&cluster, "ann", FILE_PASSWORD));

    admin.write("acme", &admin.run("apikey add acme --role admin --tenant acme", 0).stdout);
    let tenant = with_key("acme");
    let own = tenant.export();
    assert_eq!(own, admin.run("export --tenant acme", 0).stdout);
    assert!(
        own.contains("[user_quotas.bob]") && !own.contains("external") && !own.contains("$tenant"),
        "{own}"
    );
    tenant.apply(&exported, "", USAGE);
    admin.apply(&own, "--prune", USAGE);
    tenant.apply("[streams]\n[acl]\nrules = []", "--prune", 0);
    assert!(!tenant.export().contains("chat"));
    admin.apply(&own, "--tenant acme --prune", 0);
    assert_eq!(admin.export(), exported);
}

#[test]
fn entries_that_cannot_work_get_one_warning_each() {
    let (_cluster, shell) = start(1);
    let file = r#"
        acl.rules = ["allow user '*' publish a", "allow tenant acne any a", "deny tenant acme any a"]
        tenants.acme = {}
        streams.s.filters = ["plant/*"]
        groups.g = { subscriptions = [], members = ["zoë,bob"] }
        "#;
    for (options, code) in [("--dry-run", DIFFERS), ("", 0), ("--dry-run", 0)] {
        let output = shell.apply(file, options, code);
        for expected in ["its quotes", "does not exist", "MQTT's wildcards", "not a list"] {
            assert_eq!(output.stderr.matches(expected).count(), 1, "{options}: {expected}: {output:?}");
        }
    }
    assert!(shell.run("rules ls", 0).stderr.contains("its quotes"));
}

#[test]
fn a_literal_key_must_be_allowed_and_is_never_shown() {
    const KEY: &str = "q7Zk2mXw9RtB4vLc8NpY3sHd";
    let (_cluster, shell) = start(1);
    let file = format!("[flows.hook]\nsql = 'SELECT topic FROM \"a\"'\nto = 'http://127.0.0.1:1/{KEY}'\n");
    assert!(shell.apply(&file, "--dry-run", 2).stderr.contains("${secret.NAME}"));
    let allowed = format!("{file}allow_literal_secrets = true\n");
    let mut outputs = vec![shell.apply(&allowed, "-o json", 0)];
    for command in ["flow set hook --with lanes=2", "flow show hook -o json", "export", "flow export"] {
        outputs.push(shell.run(command, 0));
    }
    outputs.push(shell.run("flow set hook --allow-literal-secrets=false", 2));
    assert!(!format!("{outputs:?}").contains(KEY), "{outputs:?}");

    shell.apply(&shell.export(), "--dry-run", 0);
    shell.apply(&shell.export().replace("flows.hook", "flows.copy"), "--dry-run", 2);
    let current = format!("{allowed}with.lanes = 2");
    shell.apply(&current, "--dry-run", 0);
    shell.apply(&current.replace("q7Zk", "x8Yj"), "--dry-run", DIFFERS);
}

#[test]
fn applying_again_changes_nothing_on_any_node() {
    let (cluster, shell) = start(3);
    let empty = shell.export();
    let plan = shell.apply(FILE, "--dry-run", DIFFERS).stdout;
    assert_eq!(shell.export(), empty);
    assert_eq!(shell.apply(FILE, "", 0).stdout, plan);

    let decomposed = FILE.replace('ë', "e\u{308}");
    for (node, text) in [(1, FILE), (2, &shell.export()), (3, &decomposed)] {
        let read_only = Shell::new(&cluster, proxy::start(cluster.api(node), || ControlFlow::Break(())));
        assert_eq!(read_only.apply(text, "--prune", 0).stdout, "no changes\n");
    }
    shell.apply(FILE, "--prune --dry-run", 0);
}

#[test]
fn an_apply_that_is_interrupted_after_every_write_converges() {
    let (_reference, uninterrupted) = start(1);
    let (cluster, shell) = start(1);
    let interrupted = Shell::new(&cluster, proxy::start(cluster.api(1), || ControlFlow::Break(())));
    let changed = "[user_quotas]\n[schemas]\n[flows]\n[queues]\n[streams.readings]\nfilters = ['a']\n[users.ann]\n\
                   [groups.crew]\nsubscriptions = ['b']\nmembers = ['eve']";
    for (text, writes) in [(FILE, 15), (changed, 9)] {
        uninterrupted.apply(text, "--prune", 0);
        for _ in 0..writes {
            interrupted.apply(text, "--prune", UNREACHABLE);
        }
        interrupted.apply(text, "--prune", 0);
        assert_eq!(shell.export(), uninterrupted.export());
    }
    assert!(can_log_in(&cluster, "ann", FILE_PASSWORD));
}

#[test]
fn discarding_messages_requires_consent() {
    const FLOW: &str =
        "[flows.f]\nto = 'topic:out'\nguarantee = 'cluster'\npaused = true\nsql = 'SELECT * FROM \"t\"'";
    const STREAM: &str = "[streams.s]\nfilters = ['t']";
    const GROUP: &str = "[groups.g]\nsubscriptions = ['$share/g/t']\nmembers = ['ann']";
    let (cluster, shell) = start(1);
    let empty = shell.export();
    shell.apply(&[FLOW, STREAM, GROUP, "[queues.q]\nfilters = ['t']"].join("\n"), "", 0);
    (0..3).for_each(|_| publish(cluster.api(1), "t"));
    let before = shell.export();
    for (text, loss) in [
        (&*format!("{STREAM}\nmax_per_topic = 1"), "messages (3)"),
        (&format!("{STREAM}\nmax_bytes = 1"), "messages (3)"),
        (&format!("{FLOW}\nexpiry = true"), "waiting messages (3)"),
        (&FLOW.replace("\"t\"", "\"t\" WHERE false"), "waiting messages (3)"),
        (&GROUP.replace("'ann'", ""), "queued for $share/g/t"),
        (&GROUP.replace("$share/g/", ""), "queued for $share/g/t"),
        ("[streams]", "messages (3)"),
        ("[queues]", "jobs (3)"),
        ("[flows]", "dead letters (3)"),
        ("[groups]", "queued for $share/g/t"),
    ] {
        let plan = shell.apply(&format!("[tenants.harmless]\n{text}"), "--prune", REFUSED).stdout;
        assert!(plan.contains(loss), "{text}: {plan}");
    }
    shell.apply(&empty, "--discard-messages", 0);
    shell.apply(&empty, "--prune --discard-messages --dry-run", DIFFERS);
    assert_eq!(shell.export(), before);

    shell.apply(&format!("{STREAM}\nmax_per_topic = 3"), "", 0);
    assert_eq!(http::document(cluster.api(1), "/api/v1/streams/s")["messages"], 3);
    shell.apply(&empty, "--prune --discard-messages", 0);
    assert_eq!(shell.export(), empty);
}

#[test]
fn messages_users_and_rules_that_appear_after_planning_are_kept() {
    let (cluster, shell) = start(1);
    let api = cluster.api(1);
    shell.run("stream add s t", 0);
    type Race = fn(SocketAddr);
    let races: [(&str, i32, Race); 3] = [
        ("[streams]", REFUSED, |api| publish(api, "t")),
        ("[acl]\nrules = ['deny any #']", 1, |api| {
            http::json(http::put(api, "/api/v1/rules", r#"{"rules": ["allow any #"]}"#));
        }),
        ("[users.ann]\npassword_env = 'PASSWORD'", 1, |api| {
            http::json(http::put(api, "/api/v1/users/ann", r#"{"password": "her own"}"#));
        }),
    ];
    for (index, (text, code, race)) in races.into_iter().enumerate() {
        let proxy = proxy::start(api, move || {
            race(api);
            ControlFlow::Continue(())
        });
        Shell::new(&cluster, proxy).apply(&format!("[tenants.t{index}]\n{text}"), "--prune", code);
    }
    assert_eq!(http::document(api, "/api/v1/streams/s")["messages"], 1);
    assert_eq!(http::document(api, "/api/v1/rules")["rules"], json!(["allow any #"]));
    assert!(can_log_in(&cluster, "ann", "her own"));
}

#[test]
fn an_existing_password_changes_only_on_request() {
    const USER: &str = "[users.ann]\npassword_env = 'PASSWORD'";
    let (cluster, shell) = start(1);
    shell.run("users add ann --password-file password", 0);
    shell.apply(USER, "", 0);
    shell.apply("[users.ann]", "--update-passwords", 0);
    shell.apply(&USER.replace("PASSWORD", "EMPTY"), "--update-passwords", USAGE);
    shell.apply("[users]", "--prune", USAGE);
    assert!(can_log_in(&cluster, "ann", FILE_PASSWORD));
    shell.apply(USER, "--update-passwords", 0);
    assert!(can_log_in(&cluster, "ann", ENV_PASSWORD));
}

#[test]
fn pruning_spares_generated_users_and_tenants_and_an_invalid_plan_changes_nothing() {
    let (_cluster, shell) = start(1);
    shell.apply(FILE, "", 0);
    let before = shell.export();
    for (text, expected) in [
        ("[tenants]", "tenants.acme: cannot be pruned"),
        ("[schemas]", "flows.decode: "),
        ("[users.'$tenant/typo/a']", "add [tenants.typo]"),
        ("[users.new]\npassword_file = 'missing'", "file.toml:3: users.new: "),
    ] {
        let output = shell.apply(&format!("[queues.new]\nfilters = ['a']\n{text}"), "--prune", USAGE);
        assert!(output.stderr.contains(expected), "{output:?}");
    }
    shell.run("users generate device", 0);
    shell.run("tenants add unused", 0);
    shell.run("rules add allow any # --tenant unused", 0);
    let plan = shell.apply(&FILE.replace("[users.\"$tenant/acme/bob\"]", ""), "--prune", 0).stdout;
    assert!(plan.ends_with("remove tenants.unused\nplan: 0 to create, 1 to update, 1 to remove\n"), "{plan}");
    assert_eq!(shell.export(), before);
}

#[test]
fn a_deny_rule_that_cannot_match_is_refused_before_anything_changes() {
    let (_cluster, shell) = start(1);
    let file = "streams.s.filters = ['a']\nacl.rules = ['allow any #', 'deny any secret']";
    for options in ["--dry-run", ""] {
        let output = shell.apply(file, options, 2);
        assert!(output.stderr.contains("rule 2: `deny any secret`: the earlier rule"), "{output:?}");
    }
    assert!(!shell.export().contains("streams.s"));
}
