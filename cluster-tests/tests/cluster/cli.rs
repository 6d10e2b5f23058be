//! Runs every command of `rookery` against a real cluster and checks its output, as a table and as JSON, and its exit
//! code. A command that is missing here fails the test.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, PATIENT, binary, rookery, signal};
use cluster_tests::expected::{Prints, VERBS};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::tools::repository;
use cluster_tests::wait::eventually;
use rustix::fs::OFlags;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::{Value, json};

use crate::site_list::REPORT;
use crate::streams_admin::reject;

const SOON: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Table,
    Json,
}

/// Runs commands and checks the promises that hold for all of them.
struct Operator {
    form: Form,
    api: SocketAddr,
    key: String,
    /// The last arguments and input of each command.
    tried: BTreeMap<&'static str, (Vec<String>, String)>,
}

impl Operator {
    fn new(form: Form, api: SocketAddr) -> Self {
        Self { form, api, key: String::new(), tried: BTreeMap::new() }
    }

    /// Runs a command that must succeed. Returns its output: a text, a document, or an array of documents if it prints
    /// one per line.
    #[track_caller]
    fn run(&mut self, verb: &str, more: &str, input: &str) -> Value {
        let words = format!("{verb} {more}");
        let mut args: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
        if self.form == Form::Json {
            args.extend(["-o", "json"].map(str::to_owned));
        }
        let said = self.type_in(&args, input);
        let prints = self.note(verb, args, input);
        if let (Form::Json, Prints::File(kind)) = (self.form, prints) {
            assert_eq!(said.code, Some(2), "{words}: {said:?}");
            assert!(said.stderr.contains(kind) && said.stdout.is_empty(), "{words}: {said:?}");
            return Value::Null;
        }
        assert_eq!(said.code, Some(0), "{words}: {said:?}");
        self.read(verb, &said.stdout)
    }

    /// Records that a command was tried and returns its kind of output.
    #[track_caller]
    fn note(&mut self, verb: &str, args: Vec<String>, input: &str) -> &'static Prints {
        let found = VERBS.get_key_value(verb);
        let (name, prints) = found.unwrap_or_else(|| panic!("there is no rookery {verb}"));
        self.tried.insert(name, (args, input.to_owned()));
        prints
    }

    fn type_in(&self, args: &[String], input: &str) -> CommandOutput {
        let mut command = Command::new(binary());
        command.args(args).env("ROOKERY_API", self.api.to_string()).env("ROOKERY_API_TOKEN", &self.key);
        let mut child = piped(&mut command);
        // A command that reads no input may have exited already.
        let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
        child.wait_with_output().expect("the process exits").into()
    }

    /// Parses the output, which must have the promised form.
    #[track_caller]
    fn read(&self, verb: &str, stdout: &str) -> Value {
        if self.form == Form::Table {
            // A schema is always JSON.
            assert!(
                verb == "config schema" || serde_json::from_str::<Value>(stdout).is_err(),
                "{verb} prints no table: {stdout}"
            );
            assert!(!verb.ends_with(" ls") || stdout.lines().count() > 1, "{verb} lists nothing: {stdout}");
            return stdout.into();
        }
        let lines = stdout.lines().map(serde_json::from_str);
        let documents: Vec<Value> =
            lines.collect::<Result<_, _>>().unwrap_or_else(|error| panic!("{verb}: {error}: {stdout}"));
        let schema = Schema::of(verb);
        documents.iter().for_each(|document| schema.expect(document));
        if VERBS.get(verb) == Some(&Prints::Lines) {
            return documents.into();
        }
        let [document] = &documents[..] else { panic!("{verb} prints more than a document: {stdout}") };
        assert!(!verb.ends_with(" ls") || *document != json!([]), "{verb} lists nothing");
        document.clone()
    }

    /// A single value from the output: the whole text, or a field of the document.
    fn word(&self, printed: &Value, field: &str) -> String {
        let word = if self.form == Form::Table { printed } else { &printed[field] };
        word.as_str().unwrap_or_else(|| panic!("no {field} in {printed}")).trim().to_owned()
    }

    /// Runs all tried commands that need a node again. They must print nothing and fail with this code and reason.
    #[track_caller]
    fn expect_all(&self, code: i32, why: &str) {
        let asking = self.tried.iter().filter(|(verb, _)| asks_a_node(verb));
        for (verb, (args, input)) in asking {
            let said = self.type_in(args, input);
            assert_eq!((said.code, &*said.stdout), (Some(code), ""), "{verb}: {said:?}");
            assert!(said.stderr.contains(why), "{verb}: {said:?}");
        }
    }

    /// Runs commands that must fail with this code and an explanation.
    #[track_caller]
    fn expect(&self, code: i32, lines: &[&str]) {
        for line in lines {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let said = self.type_in(&args, "");
            assert_eq!(said.code, Some(code), "{line}: {said:?}");
            assert!(!said.stderr.is_empty(), "{line}: {said:?}");
        }
    }
}

fn piped(command: &mut Command) -> Child {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts")
}

fn asks_a_node(verb: &str) -> bool {
    let said = rookery(&[&verb.split(' ').collect::<Vec<_>>()[..], &["--help"]].concat());
    assert_eq!(said.code, Some(0), "{said:?}");
    said.stdout.contains("--api <ADDRESS>")
}

/// The JSON schema of a command's output in the reference.
struct Schema {
    verb: String,
    validator: jsonschema::Validator,
}

impl Schema {
    fn of(verb: &str) -> Self {
        let file = format!("docs/reference/cli-output/{}.json", verb.replace(' ', "-"));
        let text = fs::read_to_string(repository().join(&file)).unwrap_or_else(|e| panic!("{file}: {e}"));
        let schema = serde_json::from_str(&text).expect("JSON");
        let validator = jsonschema::validator_for(&schema).expect("a schema");
        let fits = [json!({}), json!([{}])].iter().filter(|nothing| validator.is_valid(nothing)).count();
        assert_eq!(fits, 0, "{file} accepts an empty object");
        Self { verb: verb.to_owned(), validator }
    }

    #[track_caller]
    fn expect(&self, document: &Value) {
        let wrong: Vec<String> =
            self.validator.iter_errors(document).map(|error| error.to_string()).collect();
        assert!(wrong.is_empty(), "{}: {wrong:?} in {document}", self.verb);
    }
}

/// Forms a cluster of three nodes, and a fourth one joins.
fn form(cluster: &mut Cluster, operator: &mut Operator) {
    operator.run("cluster init", "", "");
    cluster.node(1).wait_ready();
    for i in 2..=4 {
        let printed = operator.run("cluster token", "--ttl 5m", "");
        let token = operator.word(&printed, "token");
        let seed = cluster.node(1).peer();
        operator.api = cluster.api(i);
        // The token contains the address of its node, so the seed may be omitted.
        let seed = if i == 2 { format!("{seed} ") } else { String::new() };
        operator.run("cluster join", &format!("{seed}--token-file -"), &token);
        cluster.node(i).wait_ready();
        operator.api = cluster.api(1);
    }
    operator.run("cluster status", "--wait --nodes 4", "");
    // Later runs must not wait.
    operator.note("cluster status", vec!["cluster".to_owned(), "status".to_owned()], "");
    operator.run("cluster members", "", "");
    eventually("three voters", AGREE_TIMEOUT, || cluster.status().filter(|status| status.voters() == 3));
    let to = cluster.follower(&[4]);
    let printed = operator.run("cluster transfer-leader", &format!("--to n{to}"), "");
    assert_eq!(operator.word(&printed, "leader"), format!("n{to}"));
    operator.run("cluster rebalance", "--dry-run", "");
    operator.run("cluster rotate-ca", "", "");
    operator.run("cluster discard-unreadable", "", "");
}

/// Tries the commands for users, rules, bans and backups.
fn settings(folder: &Path, operator: &mut Operator) {
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    operator.run("users add", "ann", "correct horse\n");
    operator.run("users ls", "", "");
    operator.run("users generate", "ann --replace", "");
    operator.run("users presence", "ann", "");
    operator.run("tenants add", "acme --max-connections 10", "");
    operator.run("tenants set", "acme --per-user --max-backlog-bytes 1MiB", "");
    operator.run("tenants ls", "", "");
    operator.run("tenants show", "acme", "");
    operator.run("users quotas", "ann --max-sessions 2 --tenant acme", "");
    operator.run("tenants rm", "acme --force", "");
    operator.run("users rm", "ann", "");
    let users = file("users", &format!("ben:$7$101$c2FsdHNhbHRzYWx0${}==\n", "A".repeat(86)));
    operator.run("users import", &users, "");
    operator.run("users scram", "ann", "correct horse\n");

    operator.run("rules set", "-", "deny client thief publish #\nallow any #\n");
    operator.run("rules add", "--at 1 deny any publish secret/#", "");
    operator.run("rules rm", "1", "");
    operator.run("rules ls", "", "");
    let acl = file("acl", "user ann\ntopic write home/ann/#\n");
    operator.run("rules import", &format!("{acl} --dry-run"), "");
    operator.run("rules import", &acl, "");
    operator.run("acl check", "--user ann publish home/ann/lamp", "");
    operator.run("import", &format!("{users} {acl}"), "");
    operator.run("import", &format!("{users} --apply"), "");

    operator.run("ban add", "client mallory --reason greedy --for 1h", "");
    operator.run("ban ls", "", "");
    operator.run("ban rm", "client mallory", "");

    let backup = folder.join("backup").display().to_string();
    operator.run("backup", &format!("{backup} --overwrite"), "");
    operator.run("backup check", &backup, "");
    operator.run("backup ls", &folder.display().to_string(), "");
}

/// Tries the commands for archives, on nodes of their own: a handover ends a cluster.
fn archives(folder: &Path, operator: &mut Operator) {
    let config = format!("{PATIENT}[archive]\nurl = 'file://{}/archive'\n", folder.display());
    let (old, standbys) =
        (Cluster::start_with(1, &config), Cluster::spawned(2, &format!("{config}standby = true")));
    let (api, backup) =
        (std::mem::replace(&mut operator.api, old.api(1)), folder.join("copied").display().to_string());
    crate::archive::run(old.api(1), "stream add s t");
    crate::archive::run(old.api(1), &format!("backup {backup}"));
    operator.run("backup copy", &format!("{backup} --stream s"), "");
    operator.run("archive status", "--wait", "");
    operator.run("archive status", "", "");
    operator.run("archive readiness", "--wait", "");
    operator.run("archive readiness", "", "");
    operator.run("archive claim", "--yes", "");
    operator.run("archive reset", "--yes", "");
    operator.run("archive handover", "--yes", "");
    for (i, verb) in [(1, "archive restore"), (2, "archive promote")] {
        operator.api = standbys.api(i);
        operator.run(verb, "", "");
    }
    operator.api = standbys.api(1);
    operator.run("archive end-drill", "--yes", "");
    operator.api = api;
}

/// Tries the commands for flows.
fn flows(folder: &Path, operator: &mut Operator) {
    operator.run("flow add", r#"hot SELECT*FROM"hall/+" --to topic:copy"#, "");
    operator.run("flow set", "hot --with qos=0", "");
    operator.run("flow ls", "", "");
    operator.run("flow show", "hot", "");
    operator.run("flow pause", "hot", "");
    operator.run("flow resume", "hot", "");
    operator.run("flow test", "hot --topic hall/door --payload open", "");
    operator.run("bridge add", "site mqtt://127.0.0.1:1 --up site/# --when-full refuse", "");
    operator.run("flow export", "", "");
    let file = folder.join("flows.toml");
    fs::write(&file, "[cold]\nsql = 'SELECT * FROM \"hall/+\"'\nto = 'topic:other'\n").expect("written");
    operator.run("flow import", &format!("{} --prune", file.display()), "");
    operator.run("flow rm", "cold", "");
    operator.run("export", "", "");
    operator.run("apply", "-", "[flows.applied]\nsql = 'SELECT * FROM \"hall/+\"'\nto = 'topic:other'\n");
    operator.run("apply", "- --prune --discard-messages", "[flows]\n");
    let file = folder.join("plant.proto");
    fs::write(&file, "message Reading { optional double temp = 1; }").expect("written");
    operator.run("schema add", &format!("plant {}", file.display()), "");
    operator.run("schema ls", "", "");
    operator.run("schema show", "plant", "");
    operator.run("schema rm", "plant", "");
}

/// Tries the commands for streams and work queues.
fn streams_and_queues(cluster: &Cluster, operator: &mut Operator) {
    operator.run("stream add", "orders orders/# --max-age 1d --max-bytes 1GiB", "");
    operator.run("queue add", "packing orders/# --max-attempts 1", "");
    let mut shop = Client::connect(cluster.mqtt(1), &Options::v5("shop")).expect("connects");
    shop.subscribe(&[("$stream/orders", 0)]).expect("SUBACK");
    for order in ["tea", "milk"] {
        shop.publish("orders/new", order, 1).expect("acknowledged");
    }
    operator.run("stream ls", "", "");
    operator.run("stream show", "orders", "");
    let read = operator.run("stream read", "orders --from last:1", "");
    assert!(read.to_string().contains("orders/new"), "{read}");
    operator.run("stream purge", "orders", "");
    operator.run("stream rm", "orders", "");

    operator.run("queue jobs ls", "packing", "");
    operator.run("queue jobs show", "packing 0", "");
    reject(cluster, "packing", 2);
    operator.run("queue ls", "", "");
    operator.run("queue show", "packing", "");
    operator.run("queue dead ls", "packing", "");
    operator.run("queue dead show", "packing 0", "");
    operator.run("queue dead redrive", "packing 0", "");
    operator.run("queue dead purge", "packing --all", "");
    operator.run("queue purge", "packing", "");
    operator.run("queue rm", "packing --force", "");
}

/// Tries the commands for clients and messages.
fn clients(cluster: &Cluster, operator: &mut Operator) {
    operator.run("trace start", "client guest --payload 16", "");
    operator.run("trace ls", "", "");
    let options = Options::v5("guest").persistent();
    let mut guest = Client::connect(cluster.mqtt(2), &options).expect("connects");
    guest.subscribe(&[("hall/#", 1)]).expect("SUBACK");
    guest.disconnect().expect("disconnects");
    let url = format!("--url mqtt://{}", cluster.mqtt(3));
    operator.run("mqtt pub", &format!("{url} --qos 1 --retain bridges/oslo {REPORT}"), "");
    operator.run("bridge ls", "", "");
    operator.run("bridge forget", "oslo --force", "");
    operator.run("mqtt pub", &format!("{url} --qos 1 --retain --user-property by=ann hall/door open"), "");
    let got = operator.run("mqtt sub", &format!("{url} --count 1 --within 20s hall/+"), "");
    assert!(operator.form == Form::Table || got[0]["user_properties"] == json!([["by", "ann"]]), "{got}");
    eventually("a trace of the publish", SOON, || {
        let printed = operator.run("trace show", "client-guest", "");
        (printed != json!("") && printed != json!([])).then_some(())
    });
    operator.run("trace stop", "client-guest", "");
    operator.run("trace rm", "client-guest", "");

    operator.run("retained ls", "--filter hall/#", "");
    operator.run("retained show", "hall/door", "");
    operator.run("retained rm", "hall/door", "");
    operator.run("retained clear", "--filter cellar/#", "");
    let here = format!("--url mqtt://{}", cluster.mqtt(1));
    operator.run("mqtt pub", &format!("{here} --qos 1 --delay 1h hall/lamp off"), "");
    let waiting = operator.run("delayed ls", "", "");
    let id = match operator.form {
        Form::Json => waiting[0]["id"].as_str(),
        Form::Table => waiting.as_str().and_then(|table| table.lines().nth(1)?.split(' ').next()),
    };
    operator.run("delayed cancel", id.expect("an id"), "");
    operator.run("delayed clear", "--user ann --filter hall/#", "");
    operator.run("clients ls", "--session persistent", "");
    operator.run("clients show", "guest", "");
    let queue = operator.run("clients queue", "guest", "");
    assert!(queue.to_string().contains("hall/door"), "{queue}");
    operator.run("clients purge", "guest", "");
    operator.run("subs ls", "--client guest", "");
    operator.run("topics ls", "--matches hall/door", "");
    operator.run("listeners ls", "", "");
    operator.run("clients subscribe", "later news --session-expiry 1m", "");
    operator.run("clients transfer", "later heir", "");
    operator.run("clients unsubscribe", "later news", "");
    operator.run("groups set", "crew crew/${group}", "");
    operator.run("groups join", "crew ann ben", "");
    operator.run("groups leave", "crew ben", "");
    operator.run("groups show", "crew", "");
    operator.run("groups ls", "", "");
    operator.run("groups rm", "crew", "");
    operator.run("clients kick", "--like guest --yes", "");
    operator.run("events", "--since 1h", "");
    operator.run("alarms", "", "");
    operator.run("log level", "info --for 10m", "");
    operator.run("mqtt bench", "pairs --clients 2 --rate 20 --qos 1 --duration 1s --warm-up 100ms", "");
    operator.run("failover test", "--duration 1s --rate 50", "");
}

/// Tries the commands that need no cluster.
fn alone(folder: &Path, operator: &mut Operator) {
    for (verb, more) in [
        ("init", "localhost"),
        ("node", "n4 --name n4"),
        ("device", "d"),
        ("renew", "d"),
        ("confirm", "d"),
        ("revoke", "d"),
        ("crl", ""),
        ("rotate-ca", ""),
        ("ls", ""),
    ] {
        operator.run(&format!("tls {verb}"), &format!("{more} --dir {}/pki", folder.display()), "");
    }
    operator.run("tls status", "", "");
    operator.run("config check", "--set log.level=info", "");
    operator.run("config show", "--origin", "");
    operator.run("config example", "", "");
    operator.run("config schema", "", "");
    operator.run("config running", "", "");
    operator.run("config reload", "", "");
    operator.run("completions", "bash", "");
    operator.run("man", &format!("--dir {}", folder.join("man").display()), "");

    let mut args = "dev --nodes 1 --mqtt-port 0 --ws-port 0 --api-port 0 --peer-port 0".to_owned();
    if operator.form == Form::Json {
        args += " -o json";
    }
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    let mut dev = piped(Command::new(binary()).args(&args));
    let mut lines = BufReader::new(dev.stdout.take().expect("a pipe")).lines();
    let Some(Ok(first)) = lines.next() else { panic!("dev failed: {:?}", dev.wait_with_output()) };
    operator.read("dev", &first);
    signal(dev.id(), "TERM");
    assert!(dev.wait().expect("the process exits").success());
    operator.note("dev", args, "");
}

/// Removes nodes until one is left.
fn leave(cluster: &mut Cluster, operator: &mut Operator) {
    operator.run("node ls", "", "");
    operator.run("node ready", "", "");
    operator.run("node drain", "n2 --timeout 20s", "");
    operator.run("node undrain", "n2", "");
    operator.api = cluster.api(4);
    operator.run("cluster leave", "--yes", "");
    operator.api = cluster.api(1);
    cluster.kill9(3);
    cluster.wait_up(3, false);
    let config = cluster.node(3).write_config();
    operator.run("cluster recover", &format!("--dry-run --config {}", config.display()), "");
    operator.run("cluster forget", "n3 --yes", "");
    operator.run("node decommission", "n2 --yes --timeout 20s", "");
    assert!(cluster.node(2).wait_exit().success());
}

fn every_command(form_: Form) {
    let mut cluster = Cluster::spawned(4, PATIENT);
    let folder = cluster.path().to_owned();
    let mut operator = Operator::new(form_, cluster.api(1));
    form(&mut cluster, &mut operator);
    settings(&folder, &mut operator);
    operator.run("rules set", "-", "allow any # $#\n");
    flows(&folder, &mut operator);
    streams_and_queues(&cluster, &mut operator);
    clients(&cluster, &mut operator);
    alone(&folder, &mut operator);
    archives(&folder, &mut operator);
    leave(&mut cluster, &mut operator);

    let printed = operator.run("apikey add", "root --role admin", "");
    operator.key = operator.word(&printed, "secret");
    operator.run("apikey ls", "", "");
    operator.run("apikey add", "brief --role publisher --topic chat/# --for 1h", "");
    operator.run("apikey rm", "brief", "");
    let key = std::mem::take(&mut operator.key);
    // `node ready` needs no key.
    let probe = operator.tried.remove("node ready").expect("the test tries it");
    operator.expect_all(7, "key");
    operator.tried.insert("node ready", probe);
    operator.key = key;
    cluster.node(1).signal("TERM");
    assert!(cluster.node(1).wait_exit().success());
    operator.note("serve", Vec::new(), "");
    operator.expect_all(4, "cannot reach the node at 127.0.0.1:");

    let missing: Vec<_> = VERBS.keys().filter(|verb| !operator.tried.contains_key(verb.as_str())).collect();
    assert!(missing.is_empty(), "never tried: {missing:?}");
}

#[test]
fn every_command_prints_a_table() {
    every_command(Form::Table);
}

#[test]
fn every_command_prints_json_that_matches_its_schema() {
    every_command(Form::Json);
}

#[test]
fn failures_have_their_exit_codes() {
    let mut cluster = Cluster::start_with(3, PATIENT);
    let mut operator = Operator::new(Form::Table, cluster.api(1));
    let url = format!("--url mqtt://{}", cluster.mqtt(1));
    operator.run("rules set", "-", "deny any publish secret/#\nallow any #\n");
    operator.expect(
        2,
        &[
            "cluster status --nodes many",
            "rules add allow everybody publish",
            "ban add address nowhere",
            "acl check publish a/#",
            "config check --set log.level=loud",
            "users rm",
            r#"flow add a/b SELECT*FROM"a" --to topic:b"#,
            r#"flow add ab SELECT*FROM"a" --to postgres://app:secret@db/plant"#,
            &format!("mqtt pub {url} a/# x"),
            &format!("mqtt pub {url} --protocol 3.1.1 --user-property a=b a x"),
            "mqtt sub --url http://x a",
        ],
    );
    operator.expect(
        3,
        &[
            "node drain n9",
            "node undrain n9",
            "node decommission n9 --yes",
            "cluster forget n9 --yes",
            "cluster transfer-leader --to n9",
            "clients show nobody",
            "clients queue nobody",
            "clients kick nobody",
            "clients ls --node n9",
            "retained show nothing",
            "retained rm nothing",
            "delayed cancel 7",
            "bridge forget nowhere",
            "stream read nothing",
            "stream rm nothing",
            "queue purge nothing",
            "queue dead ls nothing",
            "users rm nobody",
            "users ls --tenant nobody",
            "tenants rm nobody",
            "clients subscribe nobody a",
            "clients unsubscribe nobody a",
            "groups show nobody",
            "groups join nobody ann",
            "groups rm nobody",
            "rules rm 9",
            "ban rm client nobody",
            "flow show nothing",
            "flow set nothing --to topic:a",
            "flow pause nothing",
            "flow rm nothing",
            "apikey rm nothing",
            "trace show nothing",
            "trace stop nothing",
            "trace rm nothing",
        ],
    );
    operator.expect(
        6,
        &["cluster status --wait --nodes 4 --timeout 1s", &format!("mqtt sub {url} --within 1s a")],
    );
    operator.expect(7, &["acl check publish secret/1", &format!("mqtt pub {url} --qos 1 secret/1 x")]);

    cluster.kill9(3);
    cluster.wait_up(3, false);
    operator.expect(4, &["cluster status", "mqtt pub --url mqtt://127.0.0.1:1 a x"]);
    operator.expect(5, &["cluster leave --yes", "cluster forget n2 --yes", "node decommission n2 --yes"]);
}

/// Runs a command in a terminal and types `answer`. Returns its exit code and what the terminal showed.
pub fn at_a_terminal(args: &[&str], answer: &str) -> (Option<i32>, String) {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&terminal).and_then(|()| unlockpt(&terminal)).expect("it can be used");
    let path = ptsname(&terminal, Vec::new()).expect("its name").into_string().expect("text");
    let not_ours = OFlags::NOCTTY.bits() as i32;
    let keyboard = File::options().read(true).write(true).custom_flags(not_ours).open(path).expect("opened");
    let mut terminal = File::from(terminal);
    terminal.write_all(answer.as_bytes()).expect("written");
    let mut child = Command::new(binary())
        .args(args)
        .stdin(keyboard)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("starts");
    let mut shown = String::new();
    child.stderr.take().expect("a pipe").read_to_string(&mut shown).expect("text");
    (child.wait().expect("the process exits").code(), shown)
}

#[test]
fn prompts_can_be_declined_and_readers_can_close_the_pipe() {
    let cluster = Cluster::start(1);
    let api = cluster.api(1).to_string();
    let leave = ["clients", "kick", "--like", "guest", "--api", &api];
    let mut guest = Client::connect(cluster.mqtt(1), &Options::v5("guest")).expect("connects");
    let (code, shown) = at_a_terminal(&leave, "n\n");
    assert!(code == Some(1) && shown.contains("[y/N]") && shown.contains("nothing was changed"), "{shown}");
    guest.ping().expect("still served");
    let (code, shown) = at_a_terminal(&leave, "y\n");
    assert_eq!(code, Some(0), "{shown}");
    guest.ending(SOON).expect("the connection ends");

    // There is no prompt for something that does not exist.
    let (code, shown) = at_a_terminal(&["cluster", "forget", "n9", "--api", &api], "n\n");
    assert!(code == Some(3) && shown.contains("n9") && !shown.contains("[y/N]"), "{shown}");

    let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5("publisher")).expect("connects");
    let url = format!("mqtt://{}", cluster.mqtt(1));
    let mut subscriber = piped(Command::new(binary()).args(["mqtt", "sub", "--url", &url, "news"]));
    let mut said = BufReader::new(subscriber.stderr.take().expect("a pipe")).lines();
    assert_eq!(said.next().expect("a line").expect("text"), "subscribed");
    let mut lines = BufReader::new(subscriber.stdout.take().expect("a pipe")).lines();
    publisher.publish("news", "first", 1).expect("acknowledged");
    assert_eq!(lines.next().expect("a message").expect("text"), "news first");
    drop(lines);
    publisher.publish("news", "second", 1).expect("acknowledged");
    let ended = eventually("mqtt sub to exit", SOON, || subscriber.try_wait().expect("a process status"));
    assert!(ended.success(), "{ended}");
}
