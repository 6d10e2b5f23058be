//! Every node lists all clients, subscriptions and topics of the cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, CommandOutput, PATIENT};
use cluster_tests::fresh;
use cluster_tests::http::{self, document as get};
use cluster_tests::load::Sessions;
use cluster_tests::mqtt::{Client, Error, Options};
use cluster_tests::report::quantile;
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

/// Time for changes by clients to be visible on all nodes.
const SEEN: Duration = Duration::from_secs(20);
/// Sessions in the listing (override with `ROOKERY_LISTED`), and sessions that come and go meanwhile.
const CROWD: usize = 1_000;
const PASSERS: usize = 50;
const AT_WORK: usize = 16;

const OK: Option<i32> = Some(0);
const NOT_FOUND: Option<i32> = Some(3);
/// DISCONNECT: Administrative action.
const ADMINISTRATIVE: u8 = 0x98;

#[track_caller]
fn done(said: &CommandOutput) -> Value {
    assert_eq!(said.code, OK, "{said:?}");
    serde_json::from_str(&said.stdout).unwrap_or_else(|error| panic!("{error}: {said:?}"))
}

/// The output of a `rookery` command that asks this node.
#[track_caller]
fn ask(cluster: &Cluster, node: usize, args: &str) -> Value {
    done(&run_json(cluster.api(node), &args.split(' ').collect::<Vec<_>>(), ""))
}

/// One field of each item, sorted.
fn each(list: &Value, field: &str) -> Vec<String> {
    let list = list.as_array().unwrap_or_else(|| panic!("no list: {list}"));
    let mut all: Vec<String> =
        list.iter().map(|item| item[field].as_str().expect("a text").to_owned()).collect();
    all.sort();
    all
}

/// All items of a listing, page by page.
fn paged(api: SocketAddr, path: &str, items: &str) -> Vec<Value> {
    let (mut all, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = get(api, &format!("{path}{cursor}"));
        assert_eq!(page["unanswered"], json!([]), "{page}");
        all.extend(page[items].as_array().expect("a list").iter().cloned());
        let Some(next) = page["next"].as_str() else { return all };
        let escaped = next.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
        cursor = format!("&cursor={escaped}");
    }
}

struct Guest {
    id: &'static str,
    options: Options,
    node: usize,
    protocol: &'static str,
    persistent: bool,
}

fn guests() -> Vec<Guest> {
    let guest = |id, options, node, protocol, persistent| Guest { id, options, node, protocol, persistent };
    vec![
        guest("old-clean", Options::v311("old-clean"), 1, "3.1.1", false),
        guest("old-kept", Options::v311("old-kept").persistent(), 2, "3.1.1", true),
        guest("new-clean", Options::v5("new-clean").user("ann", "pw").keep_alive_s(33), 3, "5.0", false),
        guest("new-kept", Options::v5("new-kept").persistent(), 1, "5.0", true),
    ]
}

fn expect_clients(cluster: &Cluster, node: usize) {
    for guest in guests() {
        let shown = ask(cluster, node, &format!("clients show {}", guest.id));
        let expected = json!({
            "id": guest.id,
            "node": format!("n{}", guest.node),
            "connected": true,
            "persistent": guest.persistent,
            "subscriptions": 3,
            "queued": 0,
            "username": guest.options.username,
            "protocol": guest.protocol,
            "listener": "tcp",
            "keep_alive_s": guest.options.keep_alive_s,
            "clean_start": guest.options.clean_start,
            "in_flight": 0,
        });
        for (field, value) in expected.as_object().expect("fields") {
            assert_eq!(&shown[field], value, "{field} of {shown}");
        }
        assert!(shown["address"].as_str().is_some_and(|at| at.starts_with("127.0.0.1:")), "{shown}");
        assert!(shown["connected_for_s"].as_u64().is_some_and(|s| s < 600), "{shown}");
        let filters = get(cluster.api(node), &format!("/api/v1/clients/{}/subscriptions", guest.id));
        let own = format!("home/{}", guest.id);
        assert_eq!(each(&filters["subscriptions"], "filter"), ["$share/crew/jobs", "all/#", &*own]);
    }
    let all = ["away", "new-clean", "new-kept", "old-clean", "old-kept"];
    for (filter, found) in [
        ("", &all[..]),
        (" --node n1", &["new-kept", "old-clean"]),
        (" --user ann", &["new-clean"]),
        (" --address 127.0.0.0/8", &all[1..]),
        (" --address 10.0.0.0/8", &[]),
        (" --state offline", &["away"]),
        (" --state away", &["away"]),
        (" --state connected --session persistent", &["new-kept", "old-kept"]),
        (" --session clean --like old", &["old-clean"]),
    ] {
        assert_eq!(each(&ask(cluster, node, &format!("clients ls{filter}")), "id"), found, "{filter}");
    }
    let api = cluster.api(node);
    let by_ones = paged(api, "/api/v1/clients?limit=1", "clients");
    assert_eq!(each(&json!(by_ones), "id"), all);
    assert_eq!(run_json(api, &["clients", "show", "nobody"], "").code, NOT_FOUND);
    assert_eq!(run_json(api, &["clients", "ls", "--node", "n9"], "").code, NOT_FOUND);
}

fn expect_subscriptions(cluster: &Cluster, node: usize) {
    let connected = ["new-clean", "new-kept", "old-clean", "old-kept"];
    for (filter, found) in [
        (" --matches home/new-clean", &["new-clean"][..]),
        (" --matches all", &connected),
        (" --matches jobs", &connected),
        (" --filter all/#", &connected),
        (" --group crew --node n1", &["new-kept", "old-clean"]),
        (" --client away", &["away"]),
        (" --client nobody", &[]),
    ] {
        assert_eq!(each(&ask(cluster, node, &format!("subs ls{filter}")), "client"), found, "{filter}");
    }
    let by_ones = paged(cluster.api(node), "/api/v1/subscriptions?limit=1", "subscriptions");
    let places: BTreeSet<String> =
        by_ones.iter().map(|s| format!("{} {}", s["client"], s["filter"])).collect();
    assert_eq!((by_ones.len(), places.len()), (13, 13));
    let shown = &ask(cluster, node, "subs ls --client old-clean --group crew")[0];
    let expected = json!({
        "client": "old-clean", "filter": "$share/crew/jobs", "group": "crew", "qos": 1, "no_local": false,
        "retain_as_published": false, "retain_handling": 0, "made_by": "client", "id": null, "persistent": false,
        "node": "n1",
    });
    assert_eq!(shown, &expected);

    let topics = paged(cluster.api(node), "/api/v1/topics?limit=2", "topics");
    let mut filters = vec!["$share/crew/jobs", "all/#", "home/away"];
    filters.extend(["home/new-clean", "home/new-kept", "home/old-clean", "home/old-kept"]);
    assert_eq!(each(&json!(topics), "filter"), filters);
    let of = |filter: &str| topics.iter().find(|topic| topic["filter"] == filter).expect("listed").clone();
    let expected = |filter: &str, group: Value| json!({ "filter": filter, "group": group, "nodes": ["n1", "n3"], "clean": 2, "persistent": 2 });
    assert_eq!(of("all/#"), expected("all/#", Value::Null));
    assert_eq!(of("$share/crew/jobs"), expected("$share/crew/jobs", json!("crew")));
    assert_eq!((&of("home/away")["nodes"], &of("home/away")["persistent"]), (&json!([]), &json!(1)));
}

fn expect_queue(cluster: &Cluster, node: usize) {
    let queue = ask(cluster, node, "clients queue away");
    let shown: Vec<_> =
        queue.as_array().expect("a list").iter().map(|m| (&m["topic"], &m["bytes"])).collect();
    assert_eq!(shown, [(&json!("home/away"), &json!(5)), (&json!("home/away"), &json!(6))]);
    assert!(queue[0]["age_s"].is_u64() && queue[0]["sent"] == false, "{queue}");
    assert!(!queue.to_string().contains("first"), "payloads are not shown");
    let second = get(cluster.api(node), "/api/v1/clients/away/queue?limit=1&cursor=1");
    assert_eq!((&second["messages"][0]["position"], &second["next"]), (&json!(1), &Value::Null));
}

#[test]
fn clients_of_all_nodes_are_found_from_each() {
    let mut cluster = Cluster::start_with(3, PATIENT).with_open_topics();
    done(&run_json(cluster.api(1), &["users", "add", "ann"], "pw\n"));
    let mut away = Client::connect(cluster.mqtt(2), &Options::v5("away").persistent()).expect("connects");
    away.subscribe(&[("home/away", 1)]).expect("SUBACK");
    away.disconnect().expect("disconnects");
    let mut clients: Vec<Client> = guests()
        .iter()
        .map(|guest| {
            let mut client = Client::connect(cluster.mqtt(guest.node), &guest.options).expect("connects");
            let own = format!("home/{}", guest.id);
            client.subscribe(&[(&own, 1), ("all/#", 0), ("$share/crew/jobs", 1)]).expect("SUBACK");
            client
        })
        .collect();
    for text in ["first", "second"] {
        assert_eq!(clients[0].publish("home/away", text, 1).expect("acknowledged"), 0);
    }
    // Other nodes may learn of an acknowledged change a moment later.
    for node in 1..=3 {
        eventually("all nodes have the same view", SEEN, || {
            let away = get(cluster.api(node), "/api/v1/clients/away");
            (away["queued"] == 2 && away["connected"] == false).then_some(())
        });
        expect_clients(&cluster, node);
        expect_subscriptions(&cluster, node);
        expect_queue(&cluster, node);
        let listeners = ask(&cluster, node, "listeners ls");
        let tcp: Vec<_> =
            listeners.as_array().expect("a list").iter().filter(|l| l["name"] == "tcp").collect();
        let shown: Vec<_> = tcp.iter().map(|l| (l["node"].clone(), l["connections"].clone())).collect();
        assert_eq!(shown, [(json!("n1"), json!(2)), (json!("n2"), json!(1)), (json!("n3"), json!(1))]);
        assert_eq!(tcp[0]["address"], cluster.mqtt(1).to_string());
    }

    // Disconnects a client of another node, and no others.
    let would = ask(&cluster, 2, "clients kick --user ann --dry-run");
    assert_eq!(would["clients"], json!(["new-clean"]));
    clients[2].ping().expect("still served");
    assert_eq!(
        ask(&cluster, 2, "clients kick --like old --rate 50 --yes")["clients"].as_array().map(Vec::len),
        Some(2)
    );
    assert_eq!(each(&ask(&cluster, 3, "clients ls"), "id"), ["away", "new-clean", "new-kept"]);
    clients[0].ending(SEEN).expect("it is disconnected");
    clients[2].ping().expect("still served");
    assert!(cluster.node(2).log().contains("event=\"clients_kicked\""));

    // A node that does not answer is named, and its clients are still listed. Try again if the node is declared down
    // before it is asked.
    let missed = (0..10).find_map(|_| {
        let back = || Client::connect(cluster.mqtt(3), &guests()[2].options).ok();
        let _client = eventually("n3 serves", SEEN, back);
        cluster.freeze(3);
        let page = get(cluster.api(1), "/api/v1/clients");
        cluster.thaw(3);
        (page["unanswered"] == json!(["n3"])).then_some(page)
    });
    let page = missed.expect("n3 was asked while it was frozen");
    assert_eq!(each(&page["clients"], "id"), ["away", "new-clean", "new-kept"]);
    let lacks = page["clients"].as_array().expect("a list").iter().find(|client| client["id"] == "new-clean");
    assert_eq!(lacks.map(|client| (&client["node"], &client["address"])), Some((&json!("n3"), &Value::Null)));
}

#[test]
fn kicked_clients_can_keep_their_session() {
    let cluster = Cluster::start_with(3, PATIENT);
    let options = Options::v5(&fresh("keeps")).persistent();
    let id = options.client_id.as_str();
    for (n, kick) in [id.to_owned(), format!("--like {id}")].iter().enumerate() {
        let mut client = Client::connect(cluster.mqtt(2), &options).expect("connects");
        assert_eq!(client.subscribe(&[("news", 1)]).expect("SUBACK"), [1]);
        let kicked = ask(&cluster, 1, &format!("clients kick --keep-session {kick}"));
        assert_eq!(kicked["clients"], json!([id]));
        let ended = client.ending(SEEN).expect("it is disconnected");
        assert!(matches!(ended, Error::Disconnected(ADMINISTRATIVE)), "{ended}");
        assert_eq!(ask(&cluster, 1, &format!("clients show {id}"))["connected"], json!(false));
        let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5(&fresh("p"))).expect("connects");
        assert_eq!(publisher.publish("news", n.to_string(), 1).expect("acknowledged"), 0);
        let mut client = Client::connect(cluster.mqtt(3), &options).expect("connects");
        assert!(client.session_present);
        assert_eq!(client.recv(SEEN).expect("the queued message").text(), n.to_string());
        client.disconnect().expect("disconnects");
    }
    // An offline client has no connection to close and keeps its session.
    assert_eq!(ask(&cluster, 1, &format!("clients kick --keep-session --like {id}"))["clients"], json!([]));
    assert_eq!(ask(&cluster, 1, &format!("clients kick {id}"))["clients"], json!([id]));
    assert_eq!(run_json(cluster.api(1), &["clients", "show", id], "").code, NOT_FOUND);
}

fn timed(api: SocketAddr, path: &str, found: &mut BTreeSet<String>) -> Vec<Duration> {
    let (mut times, mut cursor) = (Vec::new(), String::new());
    loop {
        let begun = Instant::now();
        let (status, body) = http::get(api, &format!("{path}{cursor}")).expect("an answer");
        times.push(begun.elapsed());
        assert_eq!(status, 200, "{body}");
        let page: Value = serde_json::from_str(&body).expect("JSON");
        for client in page["clients"].as_array().expect("a list") {
            found.insert(client["id"].as_str().expect("an id").to_owned());
        }
        let Some(next) = page["next"].as_str() else { return times };
        cursor = format!("&cursor={next}");
    }
}

mod heavy {
    use super::*;

    #[test]
    fn listings_are_complete_while_other_sessions_change() {
        let cluster = Cluster::start_with(3, PATIENT);
        let count = std::env::var("ROOKERY_LISTED").map_or(CROWD, |count| count.parse().expect("a number"));
        let sessions = |node: usize, prefix: String, expiry_s| Sessions {
            brokers: vec![cluster.mqtt(node)],
            prefix,
            expiry_s,
            parallel: AT_WORK,
        };
        let crowd = sessions(1, fresh("listed"), 3_600);
        crowd.make(0..count).expect("the sessions are made");
        let passers = sessions(2, fresh("passer"), 1);
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let churn = scope.spawn(|| {
                let mut rounds = 0;
                while !stop.load(Ordering::Relaxed) {
                    passers.make(0..PASSERS).expect("the sessions are made");
                    rounds += 1;
                }
                rounds * PASSERS
            });
            for node in 1..=3 {
                let rare = format!("like={}", crowd.client_id(count - 1));
                for (what, filter, expected) in [("all", "limit=100", count), ("a rare one", &rare, 1)] {
                    let mut found = BTreeSet::new();
                    let times = timed(cluster.api(node), &format!("/api/v1/clients?{filter}"), &mut found);
                    found.retain(|id| id.starts_with(&crowd.prefix));
                    assert_eq!(found.len(), expected, "{what} from n{node}");
                    let [median, p99, longest] = [0.5, 0.99, 1.0].map(|share| quantile(&times, share));
                    println!(
                        "n{node}, {what} of {count}: {} pages, median {median:?}, p99 {p99:?}, longest {longest:?}",
                        times.len()
                    );
                }
            }
            stop.store(true, Ordering::Relaxed);
            println!("{} other clients connected meanwhile", churn.join().expect("no panic"));
        });
    }
}
