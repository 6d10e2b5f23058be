use std::process::Command;

use rookery_connectors::{Item, Reach, Rejected};
use serde_json::{Value as Json, json};
use sql::Value;
use test_servers::{Redis, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{Flow, NASTY, item, items};

pub fn start(more: &[&str]) -> Option<Server> {
    Some(Redis::start_with(more)?.server)
}

/// What another client says.
pub fn ask(server: &Server, arguments: &[&str]) -> Json {
    let port = server.address.port().to_string();
    let answer =
        Command::new("redis-cli").args(["-p", &port, "--json"]).args(arguments).output().expect("redis-cli");
    serde_json::from_slice(&answer.stdout).unwrap_or_else(|_| panic!("{answer:?}"))
}

pub fn url(server: &Server) -> String {
    format!("redis://127.0.0.1:{}", server.address.port())
}

#[tokio::test]
async fn a_thousand_rows_are_in_order() {
    let Some(server) = start(&[]) else { return };
    let mut flow = Flow::new(&url(&server), &[], &[]);
    assert_eq!(flow.lane.send(&items(0..1000)).await, Ok(vec![]));
    let entries = ask(&server, &["XRANGE", "hot", "-", "+"]);
    let entries: Vec<_> = entries.as_array().expect("a list").iter().map(|entry| entry[1].clone()).collect();
    let expected = |n: usize| json!(["id", format!("n1-{n}"), "t", n.to_string(), "who", NASTY]);
    assert_eq!(entries, (0..1000).map(expected).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_bad_row_is_rejected_alone() {
    let Some(server) = start(&[]) else { return };
    let mut flow = Flow::new(&url(&server), &[("command", "HINCRBY 'sum of ${who}' t ${t}")], &[]);
    let texts = ["1", "x", "3"];
    let items: Vec<Item> = texts.iter().map(|t| item(0, Value::Text((*t).into()), NASTY)).collect();
    let rejected = flow.lane.send(&items).await.expect("taken");
    let [Rejected { index: 1, why }] = &rejected[..] else { panic!("{rejected:?}") };
    assert!(why.contains("not an integer"), "{why}");
    assert_eq!(ask(&server, &["HGET", &format!("sum of {NASTY}"), "t"]), "4");
}

#[tokio::test]
async fn a_server_that_dies_is_sent_the_rest_later() {
    let Some(mut server) = start(&[]) else { return };
    let mut flow = Flow::new(&url(&server), &[], &[]);
    assert_eq!(flow.lane.send(&items(0..10)).await, Ok(vec![]));
    server.kill();
    let unavailable = flow.lane.send(&items(10..20)).await.expect_err("it is dead");
    assert_eq!(unavailable.taken, 0);
    assert!(
        unavailable.why.contains("refused") && unavailable.why.contains("redis 127.0.0.1:"),
        "{unavailable:?}"
    );
    server.restart();
    assert_eq!(flow.lane.send(&items(10..20)).await, Ok(vec![]));
    assert_eq!(ask(&server, &["XLEN", "hot"]), 20);
}

#[tokio::test]
async fn a_server_that_hangs_is_given_up() {
    let Some(server) = start(&[]) else { return };
    let mut flow = Flow::new(&url(&server), &[("timeout_ms", "300")], &[]);
    assert_eq!(flow.lane.send(&items(0..1)).await, Ok(vec![]));
    server.hang();
    for _ in 0..2 {
        let unavailable = flow.lane.send(&items(1..2)).await.expect_err("it hangs");
        assert!(unavailable.why.ends_with("no answer in 300 ms"), "{unavailable:?}");
    }
    server.resume();
    assert_eq!(flow.lane.send(&items(1..2)).await, Ok(vec![]));
}

#[tokio::test]
async fn what_an_operator_can_repair_rejects_nothing() {
    let Some(server) = start(&["--requirepass", "good"]) else { return };
    let place = format!("127.0.0.1:{}", server.address.port());
    for (url, password, named) in [
        (format!("redis://{place}"), "", "NOAUTH"),
        (format!("redis://:${{secret.r}}@{place}"), "bad", "WRONGPASS"),
        (format!("redis://:${{secret.x}}@{place}"), "good", "ROOKERY_SECRET_X"),
        (format!("redis://:${{secret.r}}@{place}/99"), "good", "DB index"),
    ] {
        let mut flow = Flow::new(&url, &[], &[("r", password)]);
        let unavailable = flow.lane.send(&items(0..3)).await.expect_err(&url);
        assert!(unavailable.why.contains(named) && !unavailable.why.contains("bad"), "{unavailable:?}");
        assert_eq!((unavailable.taken, unavailable.rejected), (0, vec![]));
    }
    let url = format!("redis://default:${{secret.r}}@{place}/2");
    let mut flow = Flow::new(&url, &[("command", "CONFIG SET maxmemory ${t}")], &[("r", "good")]);
    assert_eq!(flow.lane.send(&items(1..2)).await, Ok(vec![]));
    let mut flow = Flow::new(&url, &[], &[("r", "good")]);
    let unavailable = flow.lane.send(&items(0..3)).await.expect_err("it is full");
    assert!(unavailable.why.contains("OOM"), "{unavailable:?}");
}

#[tokio::test]
async fn this_machine_is_refused() {
    let mut flow = Flow::within(Reach::default(), "redis://127.0.0.1:1", &[], &[]);
    let unavailable = flow.lane.send(&items(0..1)).await.expect_err("refused");
    assert!(unavailable.why.contains("flows.allowed_networks"), "{unavailable:?}");
}

/// A server that greets its first client, gives these answers to whatever it is asked then, and ends.
async fn scripted(answers: String) -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a client");
        for answer in ["+PONG\r\n", &answers] {
            let read = stream.read(&mut [0; 1 << 16]).await.expect("a command");
            assert!(read > 0);
            stream.write_all(answer.as_bytes()).await.expect("written");
        }
    });
    port
}

#[tokio::test]
async fn a_lost_connection_leaves_what_was_answered() {
    let port = scripted("+1-0\r\n-WRONGTYPE no\r\n+1-1\r\n$5\r\n1-".to_owned()).await;
    let mut flow = Flow::new(&format!("redis://127.0.0.1:{port}"), &[], &[]);
    let unavailable = flow.lane.send(&items(0..5)).await.expect_err("it ends");
    assert_eq!(unavailable.taken, 3);
    assert_eq!(unavailable.rejected, [Rejected { index: 1, why: "WRONGTYPE no".to_owned() }]);
    assert!(unavailable.why.ends_with("closed the connection"), "{unavailable:?}");
}

#[tokio::test]
async fn a_cluster_passes_rows_on() {
    let Some(server) = start(&[]) else { return };
    let moved = format!("-MOVED 7 127.0.0.1:{}\r\n", server.address.port());
    let port = scripted(format!("+1-0\r\n{moved}+1-1\r\n{moved}")).await;
    let mut flow = Flow::new(&format!("redis://127.0.0.1:{port}"), &[], &[]);
    assert_eq!(flow.lane.send(&items(0..4)).await, Ok(vec![]));
    let entries = ask(&server, &["XRANGE", "hot", "-", "+"]);
    let ids: Vec<_> = entries.as_array().expect("a list").iter().map(|entry| entry[1][1].clone()).collect();
    assert_eq!(ids, ["n1-1", "n1-3"]);
}

#[tokio::test]
async fn encrypted_connections_check_the_server() {
    let certified = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("a certificate");
    let (cert, key) = (certified.cert.pem(), certified.signing_key.serialize_pem());
    let files = tempfile::tempdir().expect("a folder");
    let file = |name: &str| files.path().join(name).display().to_string();
    std::fs::write(file("cert"), &cert).expect("written");
    std::fs::write(file("key"), &key).expect("written");
    let (cert_file, key_file) = (file("cert"), file("key"));
    let tls = [
        "--port",
        "0",
        "--tls-port",
        "PORT",
        "--tls-cert-file",
        &cert_file,
        "--tls-key-file",
        &key_file,
        "--tls-auth-clients",
        "no",
        "--tls-ca-cert-file",
        &cert_file,
    ];
    let Some(server) = start(&tls) else { return };
    let url = format!("rediss://127.0.0.1:{}", server.address.port());
    assert_eq!(Flow::new(&url, &[("ca", "ca")], &[("ca", &cert)]).lane.send(&items(0..3)).await, Ok(vec![]));
    let other = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("a certificate");
    let mut flow = Flow::new(&url, &[("ca", "ca")], &[("ca", &other.cert.pem())]);
    let unavailable = flow.lane.send(&items(0..3)).await.expect_err("another authority");
    assert!(unavailable.why.contains("TLS"), "{unavailable:?}");
}
