//! What happens while a database takes nothing. Nothing is lost, and nothing is there twice.

use std::time::{Duration, Instant};

use rookery_connectors::{Action, Item, Reach};
use sql::Value;
use test_servers::PASSWORD;

use super::{Attempt as _, Flow, PRODUCTS, Rejected, Server, item, per};

const PATIENCE: Duration = Duration::from_secs(60);

fn rows(from: i128, count: i128) -> Vec<Item> {
    (from..from + count).map(|at| item(at, &[("t", Value::Int(at))])).collect()
}

/// Sends again until the database has taken everything, as a flow does.
async fn deliver(action: &mut (dyn Action + 'static), items: &[Item]) {
    let deadline = Instant::now() + PATIENCE;
    while let Err(why) = action.attempt(items).await {
        assert!(Instant::now() < deadline, "{why}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[track_caller]
fn refused(sent: Result<Vec<Rejected>, String>, words: &[&str]) {
    let why = sent.expect_err("nothing can be taken");
    assert!(words.iter().all(|word| why.contains(word)), "{why}");
    assert!(!why.contains(PASSWORD), "{why}");
}

async fn refused_by_check(flow: &Flow<'_>, words: &str) {
    refused(flow.open().check().await.map(|()| Vec::new()), &[words]);
}

#[tokio::test]
async fn a_database_that_dies_or_hangs_gets_all_later() {
    for product in PRODUCTS {
        let Some(mut server) = Server::start(product).await else { continue };
        outages_lose_nothing(&mut server).await;
    }
}

pub async fn outages_lose_nothing(server: &mut Server) {
    let mut action = Flow::new(server, "survivor", &["t"]).with("timeout_ms", "1000").open();
    deliver(&mut *action, &rows(0, 10)).await;

    server.process.kill();
    let place = format!("localhost:{}", server.port);
    refused(action.attempt(&rows(10, 10)).await, &[&place]);
    refused(action.attempt(&rows(10, 10)).await, &[&place]);
    server.process.restart();
    deliver(&mut *action, &rows(10, 10)).await;

    server.process.hang();
    // First on the open connection, then on a new one.
    refused(action.attempt(&rows(20, 10)).await, &[&place, "no response in 1000 ms"]);
    refused(action.attempt(&rows(20, 10)).await, &[&place, "no response"]);
    server.process.resume();
    deliver(&mut *action, &rows(20, 10)).await;
    assert_eq!(server.query("SELECT count(*), sum(t) FROM survivor").await, ["30|435"]);
}

/// A server goes on with a statement that waits for a lock, also when nobody waits for the statement any more.
#[tokio::test]
async fn a_locked_table_does_not_collect_connections() {
    for product in PRODUCTS {
        let Some(server) = Server::start(product).await else { continue };
        server.query("CREATE TABLE locked (id varchar(20) PRIMARY KEY, t int)").await;
        let mut action = Flow::new(&server, "locked", &["t"]).with("timeout_ms", "300").open();
        deliver(&mut *action, &rows(0, 1)).await;
        let lock = per(
            &server,
            "BEGIN; LOCK TABLE locked; SELECT pg_sleep(600)",
            "LOCK TABLES locked WRITE; SELECT sleep(600)",
        );
        let holder = per(
            &server,
            "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
            "SELECT id FROM information_schema.processlist WHERE info LIKE 'SELECT sleep%'",
        );
        let waiting = per(
            &server,
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'rookery flow locked'",
            "SELECT count(*) FROM information_schema.processlist WHERE user = 'rookery'",
        );
        let send = async {
            let holder = loop {
                if let Some(holder) = server.query(holder).await.pop() {
                    break holder;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            };
            let (mut failed, mut most) = (0, 0);
            while action.attempt(&rows(1, 1)).await.is_err() {
                failed += 1;
                most = most.max(server.query(waiting).await[0].parse::<u32>().expect("a number"));
                if failed == 10 {
                    let release = per(&server, "SELECT pg_terminate_backend(PID)", "KILL PID");
                    server.query(&release.replace("PID", &holder)).await;
                }
            }
            assert!(failed >= 10, "{product:?}: the table was not locked");
            assert!(most <= 6, "{product:?}: {most} connections of one lane");
        };
        // It ends with an error when its connection is ended.
        let (_, ()) = tokio::join!(server.try_query(lock), send);
        assert_eq!(server.query("SELECT count(*) FROM locked").await, ["2"], "{product:?}");
    }
}

#[tokio::test]
async fn operators_are_told_what_to_do() {
    for product in PRODUCTS {
        let Some(server) = Server::start(product).await else { continue };
        errors_have_remedies(&server).await;
    }
}

pub async fn errors_have_remedies(server: &Server) {
    let flow = Flow::new(server, "told", &["t"]);
    refused(flow.open_with(Reach::default()).attempt(&rows(0, 1)).await, &["flows.allowed_networks"]);

    std::fs::write(server.secrets.path().join("db"), "wrong").expect("written");
    let mut action = flow.open();
    refused(action.attempt(&rows(0, 1)).await, &["rookery", "correct the user in the URL, or the secret"]);
    refused_by_check(&flow, "correct the user in the URL, or the secret").await;
    std::fs::remove_file(server.secrets.path().join("db")).expect("removed");
    refused(action.attempt(&rows(0, 1)).await, &["ROOKERY_SECRET_DB"]);
    std::fs::write(server.secrets.path().join("db"), PASSWORD).expect("written");

    assert_eq!(action.check().await, Ok(()));
    assert!(server.try_query("SELECT * FROM told").await.is_err(), "the check created the table");
    refused_by_check(&Flow::new(server, "told", &["t"]).ending("_not"), "create the database").await;
    let careful = Flow::new(server, "told", &["t"]).with("create", "false");
    refused_by_check(&careful, "does not exist").await;
    let mut careful = careful.open();
    refused(careful.attempt(&rows(0, 1)).await, &["does not exist", "CREATE TABLE", "create=true"]);
    // A table that people made is not changed.
    server.query("CREATE TABLE told (id varchar(20) PRIMARY KEY, site int NOT NULL)").await;
    refused(action.attempt(&rows(0, 1)).await, &["no column t", "ALTER TABLE"]);
    refused_by_check(&flow, "no column t").await;
    server.query(per(server, "ALTER TABLE told ADD t float8", "ALTER TABLE told ADD t double")).await;
    refused(action.attempt(&rows(0, 1)).await, &["site", "default"]);
    server.query("ALTER TABLE told ALTER site SET DEFAULT 7").await;
    assert_eq!(action.attempt(&rows(0, 1)).await, Ok(vec![]));
    assert_eq!(careful.attempt(&rows(1, 1)).await, Ok(vec![]));
    assert_eq!(server.query("SELECT id, site, t FROM told ORDER BY id").await, ["0|7|0", "1|7|1"]);

    let mut own = Flow::new(server, "x", &["t"]).with("sql", "INSERT INTO nowhere VALUES (${t})").open();
    refused(own.attempt(&rows(0, 1)).await, &["nowhere"]);
    assert!(own.check().await.is_err_and(|why| why.contains("nowhere")));
    // A column that goes away while the flow runs.
    server.query("ALTER TABLE told DROP t").await;
    refused(action.attempt(&rows(2, 1)).await, &["no column t"]);
    server.query("DROP TABLE told").await;
    deliver(&mut *action, &rows(2, 1)).await;
    assert_eq!(server.query("SELECT id, t FROM told").await, ["2|2"]);
}
