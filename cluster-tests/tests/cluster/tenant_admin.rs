//! Operating tenants from the command line, with their clients on another node.

use std::fs;
use std::time::Duration;

use cluster_tests::cluster::{Cluster, rookery};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn a_tenant_is_managed_by_its_local_names_and_removed_with_its_clients() {
    let cluster = Cluster::start(2);
    let (api, key_file) = (cluster.api(1), cluster.path().join("key"));
    let attempt = |line: &str| {
        let line = format!("{line} --api {api} -o json");
        rookery(&line.split(' ').collect::<Vec<_>>())
    };
    let run = |line: &str| -> Value {
        let said = attempt(line);
        assert_eq!(said.code, Some(0), "{line}: {said:?}");
        serde_json::from_str(&said.stdout).expect("JSON")
    };
    let [mut ours, mut theirs] = ["acme", "other"].map(|tenant| {
        run(&format!("tenants add {tenant} --max-connections 1"));
        run(&format!("rules add allow any # --tenant {tenant}"));
        let user = run(&format!("users generate ann --tenant {tenant}"));
        let password = user["password"].as_str().expect("a password");
        let connect = |id| Client::connect(cluster.mqtt(2), &Options::v5(id).user("ann", password));
        let mut client = connect("device").expect("connects");
        assert_eq!(client.subscribe(&[(tenant, 1)]).expect("SUBACK"), [1]);
        assert!(connect("second").is_err(), "over its quota");
        client
    });
    assert_eq!(run("acl check -u ann publish a --tenant acme")["rule"], "allow tenant acme any #");
    let listed = attempt("rules ls --tenant acme");
    assert!(
        listed.stderr.contains("allow tenant acme any #") && !listed.stderr.contains("other"),
        "{listed:?}"
    );
    assert_eq!(attempt("rules rm 1 --tenant acme").code, Some(2));

    let series = ["rookery_tenant_usage", "rookery_tenant_quota", "rookery_quota_refusals_total"];
    eventually("the metrics", SOON, || {
        let (_, text) = http::get(cluster.api(2), "/metrics").ok()?;
        let has =
            |name: &&str| text.contains(&format!("{name}{{tenant=\"acme\",resource=\"connections\"}} 1\n"));
        series.iter().all(has).then_some(())
    });

    // The first key closes the API, so the administrator needs one too.
    let root_file = cluster.path().join("root");
    let root = format!("--api-token-file {}", root_file.display());
    for (file, options) in [(&root_file, "root".to_owned()), (&key_file, format!("ops --tenant acme {root}"))]
    {
        let key = run(&format!("apikey add --role admin {options}"));
        fs::write(file, key["secret"].as_str().expect("a secret")).expect("written");
    }
    let key = format!("--api-token-file {}", key_file.display());
    let only = |line: &str, fields: [&str; 2]| {
        let all = run(&format!("{line} {key}"));
        assert_eq!(all.as_array().map(Vec::len), Some(1), "{line}: {all}");
        json!(fields.map(|field| all[0].pointer(field)))
    };
    assert_eq!(only("clients ls --user ann", ["/id", "/username"]), json!(["device", "ann"]));
    assert_eq!(only("subs ls", ["/client", "/filter"]), json!(["device", "acme"]));
    assert_eq!(only("tenants ls", ["/name", "/usage/connections"]), json!(["acme", 1]));
    for refused in
        ["tenants set acme --max-connections 9", "apikey add wide --role admin", "users ls --tenant other"]
    {
        assert_eq!(attempt(&format!("{refused} {key}")).code, Some(7), "{refused}");
    }

    let refusal = attempt(&format!("tenants rm acme {root}"));
    assert!(refusal.code == Some(1) && refusal.stderr.contains("sessions (1), users (1)"), "{refusal:?}");
    run(&format!("tenants rm acme --force {root}"));
    ours.ending(SOON).expect("it is disconnected");
    theirs.ping().expect("the other tenant is unaffected");
}
