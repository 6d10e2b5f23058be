//! What a pipeline relies on: a reviewer's plan, notes on what is kept, protected users, and serialized runs.

use std::io::{BufRead as _, BufReader};
use std::ops::ControlFlow;
use std::process::Stdio;
use std::sync::mpsc;

use serde_json::{Value, json};

use super::{DIFFERS, FILE, FILE_PASSWORD, REFUSED, Shell, UNAUTHORIZED, can_log_in, proxy, start};
use crate::cli::at_a_terminal;

/// [`Shell::run`] fails if a command prints its secrets.
const WEBHOOK: &str = r#"
[flows.hook]
sql = 'SELECT payload FROM "orders/#"'
to = "http://127.0.0.1:1/collect/secret-from-9f86d081884c7d65"
with = { "header.X-Team" = "secret-from-a-header-9f86d081884c7d65" }
allow_literal_secrets = true
"#;

#[test]
fn a_reviewer_gets_the_same_plan_as_an_admin_but_cannot_apply_it() {
    let (_cluster, shell) = start(1);
    shell.apply(FILE, "", 0);
    let add_key = |caller: &Shell, role: &str| {
        shell.write(role, &caller.run(&format!("apikey add {role} --role {role}"), 0).stdout);
        shell.with(&format!("{} --api-token-file {role}", shell.api_options))
    };
    let admin = add_key(&shell, "admin");
    let reviewer = add_key(&admin, "reviewer");
    let file = format!("{FILE}{WEBHOOK}");
    let plan = reviewer.apply(&file, "--prune --dry-run", DIFFERS).stdout;
    assert!(plan.contains("reads orders/#\n    sends to http://127.0.0.1:1/collect"), "{plan}");
    reviewer.apply(&file, "", UNAUTHORIZED);
    reviewer.run("export", UNAUTHORIZED);
    assert_eq!(admin.apply(&file, "--prune", 0).stdout, plan);

    let unchanged = reviewer.apply(&file, "--prune --dry-run", 0);
    assert!(!unchanged.stderr.contains("cannot check"), "{unchanged:?}");
    for edited in [
        file.replace("from-a-header", "from-elsewhere"),
        file.replace("[users.\"Zoë\"]", "[users.\"Zoë\"]\npassword_file = 'password'"),
        "[user_quotas]\n[streams]\n[queues]\n[groups]\n[users.new]".to_owned(),
    ] {
        let plan = |shell: &Shell| shell.apply(&edited, "--prune --dry-run -o json", DIFFERS).stdout;
        assert_eq!(plan(&reviewer), plan(&admin));
    }
}

#[test]
fn what_is_deleted_from_the_file_but_stays_is_named() {
    let (_cluster, shell) = start(1);
    let guards =
        "[groups.'$tenant/acme/guards']\nsubscriptions = ['$tenant/acme/a']\nmembers = ['$tenant/acme/bob']";
    let file = format!("{FILE}{guards}");
    shell.apply(&file, "", 0);
    let kept = |text: &str, options: &str| {
        let output = shell.apply(text, &format!("--dry-run -o json {options}"), 0);
        (serde_json::from_str::<Value>(&output.stdout).expect("JSON")["kept"].take(), output.stderr)
    };
    assert_eq!(kept(&file, "--prune").0, json!([]));
    let without = |table: &str| {
        file.split("\n\n").filter(|block| !block.starts_with(table)).collect::<Vec<_>>().join("\n\n")
    };
    for (text, options, section, entry) in [
        (without("[acl]"), "", "acl", "allow tenant acme any #"),
        (without("[tenant_acls"), "--prune", "tenant_acls", "allow any #"),
        (without("[flows"), "", "flows", "decode"),
        (without("[queues"), "--prune", "queues", "jobs"),
        (without("[user_quotas"), "--prune", "user_quotas", "external"),
        (without("[users.ann]"), "", "users", "ann"),
        (without("[groups.crew]").replace(guards, ""), "--prune", "groups", "crew"),
        (file.replace(guards, ""), "--prune", "groups", "$tenant/acme/guards"),
        (file.replace("'$tenant/acme/bob'", ""), "--prune", "groups", "$tenant/acme/bob"),
        (file.replace(", \"ann\"]", "]"), "", "groups", "ann"),
        (file.replace("members = [\"Zoë\", \"ann\"]", ""), "--prune", "groups", "ann"),
    ] {
        let (kept, notes) = kept(&text, options);
        let entries = kept[0]["entries"].as_array().expect(entry);
        assert!(kept[0]["section"] == section && entries.contains(&json!(entry)), "{entry}: {kept}");
        assert!(notes.lines().any(|note| note.contains("but kept in") && note.contains(entry)), "{notes}");
    }
}

#[test]
fn pruning_a_password_is_announced_asks_at_a_terminal_and_spares_protected_users() {
    const BACKEND: &str = "[users.backend]\n[prune]\nkeep_users = ['pump-*', 'ann']";
    let (cluster, shell) = start(1);
    let all = ["pump-1", "ann", "anna"].map(|user| format!("[users.{user}]\npassword_file = 'password'\n"));
    shell.apply(&format!("{}[users.locked]", all.concat()), "", 0);
    let plan = shell.apply(BACKEND, "--prune --dry-run", DIFFERS).stdout;
    assert!(
        plan.contains("remove users.locked\nremove users.anna\n    IRREVERSIBLE: destroys its password"),
        "{plan}"
    );

    let typo = shell.apply(&BACKEND.replace("pump-*", "pump-?"), "--prune --dry-run", DIFFERS).stderr;
    assert!(typo.contains("\"pump-?\" matches no user") && !typo.contains("\"ann\" matches"), "{typo}");

    shell.write("file.toml", BACKEND);
    let file = shell.dir.join("file.toml").display().to_string();
    let api = cluster.api(1).to_string();
    for (options, answer, asks, removes) in
        [(&[][..], "n\n", true, false), (&[][..], "y\n", true, true), (&["--yes"][..], "n\n", false, true)]
    {
        shell.run("users add anna --password-file password", 0);
        let line = [&["apply", file.as_str(), "--prune", "--api", api.as_str()][..], options].concat();
        let (code, shown) = at_a_terminal(&line, answer);
        assert_eq!((code == Some(0), shown.contains("Remove anna? [y/N]")), (removes, asks), "{shown}");
        assert_eq!(shell.export().contains("anna"), !removes);
    }
    shell.run("users add anna --password-file password", 0);
    shell.apply(BACKEND, "--prune", 0);
    let logins = ["pump-1", "ann", "anna"].map(|user| can_log_in(&cluster, user, FILE_PASSWORD));
    assert_eq!(logins, [true, true, false]);
}

fn streams(prefix: &str) -> String {
    ["a", "b", "c"].map(|name| format!("[streams.{prefix}-{name}]\nfilters = ['t']\n")).concat()
}

/// A shell whose run stops after its first write, with a channel that reports the stop and one that ends it.
fn stalling(shell: &Shell, api: std::net::SocketAddr) -> (Shell, mpsc::Receiver<()>, mpsc::Sender<()>) {
    let (report, stalled) = mpsc::channel();
    let (resume, resumed) = mpsc::channel();
    let mut is_first = true;
    let proxy = proxy::start(api, move || {
        if std::mem::take(&mut is_first) {
            report.send(()).expect("the test waits");
            resumed.recv().expect("the test resumes the run");
        }
        ControlFlow::Continue(())
    });
    (shell.with(&format!("--api {proxy}")), stalled, resume)
}

#[test]
fn a_concurrent_apply_waits_and_plans_from_the_result_of_the_first() {
    let (cluster, shell) = start(1);
    shell.write("first.toml", &streams("first"));
    shell.write("second.toml", &streams("second"));
    let (slow, stalled, resume) = stalling(&shell, cluster.api(1));
    let mut first = slow.command("apply first.toml --prune").spawn().expect("starts");
    stalled.recv().expect("the first write");
    let mut second =
        shell.command("apply second.toml --prune").stderr(Stdio::piped()).spawn().expect("starts");
    let mut said = BufReader::new(second.stderr.take().expect("a pipe")).lines();
    let line = said.next().expect("a line").expect("text");
    assert!(line.starts_with("waiting for another"), "{line}");
    resume.send(()).expect("the proxy waits");
    assert!(first.wait().expect("exits").success());
    assert!(second.wait().expect("exits").success());
    shell.run("apply second.toml --prune --dry-run", 0);

    // A run that fails releases the lock too.
    super::publish(cluster.api(1), "t");
    shell.run("apply first.toml --prune", REFUSED);
    assert!(!shell.run("apply second.toml", 0).stderr.contains("waiting"));
}

#[test]
#[ignore = "release: waits 10 s for the lock to expire"]
fn a_stalled_apply_loses_the_lock_and_writes_nothing_more() {
    let (cluster, shell) = start(1);
    shell.write("first.toml", &streams("first"));
    let (slow, stalled, resume) = stalling(&shell, cluster.api(1));
    let mut first = slow.command("apply first.toml").spawn().expect("starts");
    stalled.recv().expect("the first write");
    shell.apply(&streams("second"), "--prune", 0);
    resume.send(()).expect("the proxy waits");
    assert_eq!(first.wait().expect("exits").code(), Some(1));
    shell.apply(&streams("second"), "--prune --dry-run", 0);
}
