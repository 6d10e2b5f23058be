//! What only PostgreSQL has: poolers, several hosts, libpq's parameters and its rules for TLS.

use std::process::Command;

use futures::future::join_all;
use rookery_connectors::{Item, Outcome};
use sql::Value;
use test_servers::{PgBouncer, Postgres, program};

use super::{Attempt as _, Flow, Product, Server, item, shared_cases, text};

fn one() -> [Item; 1] {
    [item(1, &[("n", Value::Int(1))])]
}

#[tokio::test]
async fn a_transaction_pooler_changes_nothing() {
    let Some(postgres) = Postgres::start() else { return };
    let Some(pooler) = PgBouncer::start(&postgres) else { return };
    postgres.query("CREATE DATABASE iot");
    let server = Server::of(Product::PostgreSql, pooler.server);
    // Each of these waits for the others, so the pool opens as many server connections.
    let on_each_connection = async |then: &str| {
        server.query("DROP SEQUENCE IF EXISTS arrived; CREATE SEQUENCE arrived").await;
        let sql = format!(
            "DO 'BEGIN PERFORM nextval(''arrived''); WHILE (SELECT last_value FROM arrived) < 3 LOOP \
             PERFORM pg_sleep(0.01); END LOOP; END'; {then}"
        );
        join_all((0..3).map(|_| server.query(&sql))).await.concat()
    };
    on_each_connection("").await;
    shared_cases(&server).await;
    arrays_hold_every_kind(&server).await;

    server.query("CREATE TYPE mood AS ENUM ('up'); CREATE TABLE moods (m mood)").await;
    server.query("CREATE PROCEDURE feel(m mood) LANGUAGE sql AS 'INSERT INTO moods VALUES (m)'").await;
    let flow = || Flow::new(&server, "moods", &["m"]);
    for flow in [flow(), flow().with("sql", "CALL feel(${m})")] {
        let mut action = flow.open();
        for count in 1..=4 {
            assert_eq!(action.attempt(&vec![item(0, &[("m", text("up"))]); count]).await, Ok(vec![]));
        }
    }
    assert_eq!(server.query("SELECT count(*) FROM moods").await, ["20"]);
    assert_eq!(on_each_connection("SELECT count(*) FROM pg_prepared_statements").await, ["0"; 3]);
}

/// Batches without missing values go out as arrays.
async fn arrays_hold_every_kind(server: &Server) {
    // `line` is also the name of a built-in type.
    server
        .query("CREATE DOMAIN needed AS int NOT NULL; CREATE TABLE line (n needed, c char(3), b bytea)")
        .await;
    let rows = ["a\"", "\\,}", "long"]
        .map(|word| item(0, &[("n", Value::Int(1)), ("c", text(word)), ("b", text(word))]));
    let mut action = Flow::new(server, "line", &["n", "c", "b"]).open();
    assert_eq!(action.attempt(&rows[..2]).await, Ok(vec![]));
    assert_eq!(action.attempt(&rows[1..]).await.map(|rejected| rejected.len()), Ok(1));
    assert_eq!(
        server.query("SELECT * FROM line").await,
        [r#"1|a" |\x6122"#, r"1|\,}|\x5c2c7d", r"1|\,}|\x5c2c7d"]
    );
}

#[tokio::test]
async fn rows_follow_the_primary() {
    let Some(mut first) = Server::start(Product::PostgreSql).await else { return };
    let Some(second) = Server::start(Product::PostgreSql).await else { return };
    for server in [&first, &second] {
        server.query("CREATE TABLE seen (name text, memory text)").await;
    }
    let sql = "INSERT INTO seen VALUES (current_setting('application_name'), current_setting('work_mem'))";
    let mut flow = Flow::new(&second, "seen", &["n"]).with("sql", sql).ending(
        "?application_name=plant%201&options=-c%20work_mem%3D7MB&connect_timeout=60&keepalives_idle=30\
         &keepalives_interval=5&keepalives_count=3&tcp_user_timeout=60000&gssencmode=disable",
    );
    flow.hosts = format!("localhost:{},127.0.0.1:{}", first.port, second.port);
    let mut action = flow.open();
    assert_eq!(action.attempt(&one()).await, Ok(vec![]));
    assert_eq!(first.query("SELECT * FROM seen").await, ["plant 1|7MB"]);

    first.process.kill();
    assert_eq!(flow.open().attempt(&one()).await, Ok(vec![]));
    first.process.sandbox.write("data/standby.signal", "");
    first.process.restart();
    // The first attempt may still find the old connection.
    if action.attempt(&one()).await.is_err() {
        assert_eq!(action.attempt(&one()).await, Ok(vec![]));
    }
    assert_eq!(second.query("SELECT count(*) FROM seen").await, ["2"]);

    let report = flow.ending("?target_session_attrs=any").open().deliver(&one()).await;
    assert_eq!(report.outcomes, [Outcome::Pending]);
    assert!(report.error().is_some_and(|why| why.contains("read-only")), "{report:?}");
}

#[tokio::test]
async fn tls_is_never_given_up() {
    let Some(openssl) = program("openssl") else { return };
    let Some(mut server) = Server::start(Product::PostgreSql).await else { return };
    server.query("CREATE TABLE seen (version text)").await;
    let attempt = async |server: &Server, url_end: &str| {
        let sql = "INSERT INTO seen SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        Flow::new(server, "seen", &["n"]).with("sql", sql).ending(url_end).open().attempt(&one()).await
    };
    attempt(&server, "?channel_binding=require").await.expect_err("there is no TLS to bind to");

    // As in PostgreSQL's manual. OpenSSL 3.2 and later need the option to create a v1 certificate.
    let run = |arguments: &str| {
        let mut command = Command::new(&openssl);
        let output = command.args(arguments.split(' ')).current_dir(server.secrets.path()).output();
        let output = output.expect("openssl runs");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    run("req -x509 -nodes -newkey rsa:2048 -keyout root.key -out root.crt -subj /CN=root").expect("a CA");
    run("req -new -nodes -newkey rsa:2048 -keyout key -out request -subj /CN=localhost").expect("a request");
    run("req -x509v1 -in request -CA root.crt -CAkey root.key -out crt")
        .or_else(|| run("x509 -req -in request -CA root.crt -CAkey root.key -CAcreateserial -out crt"))
        .expect("a certificate");
    assert!(run("x509 -in crt -noout -text").is_some_and(|text| text.contains("Version: 1")));
    let [certificate, key] =
        ["crt", "key"].map(|name| std::fs::read_to_string(server.secrets.path().join(name)).expect(name));
    server.certify(&certificate, &key);
    for url_end in ["", "?sslmode=require&channel_binding=require"] {
        assert_eq!(attempt(&server, url_end).await, Ok(vec![]), "{url_end}");
    }
    server.restart_with(&["--ssl_max_protocol_version=TLSv1.2"]);
    assert_eq!(attempt(&server, "").await, Ok(vec![]));

    // The client has no CBC cipher suites.
    server.restart_with(&["--ssl_ciphers=ECDHE-RSA-AES256-SHA384"]);
    let why = attempt(&server, "").await.expect_err("the handshake fails");
    assert!(why.contains("TLS handshake") && why.contains("sslmode=disable"), "{why}");
    assert_eq!(server.query("SELECT * FROM seen").await, ["TLSv1.3", "TLSv1.3", "TLSv1.2"]);
}

#[tokio::test]
async fn policies_and_sequences_are_not_the_fault_of_rows() {
    let Some(server) = Server::start(Product::PostgreSql).await else { return };
    server.query("CREATE ROLE writer; CREATE TABLE t (k serial PRIMARY KEY, n int); GRANT ALL ON t, t_k_seq TO writer").await;
    let mut action = Flow::new(&server, "t", &["n"]).ending("?options=-c%20role%3Dwriter").open();
    for (damage, repair) in [
        ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", "ALTER TABLE t DISABLE ROW LEVEL SECURITY"),
        ("SELECT setval('t_k_seq', max(k), false) FROM t", "SELECT setval('t_k_seq', 10)"),
        ("SELECT setval('t_k_seq', 2147483647)", "SELECT setval('t_k_seq', 20)"),
        ("ALTER SEQUENCE t_k_seq AS bigint RESTART 2147483648", "ALTER TABLE t ALTER k TYPE bigint"),
    ] {
        server.query(damage).await;
        let report = action.deliver(&one()).await;
        assert!(matches!(report.outcomes[..], [Outcome::Failed(_)]), "{damage}: {report:?}");
        server.query(repair).await;
        assert_eq!(action.attempt(&one()).await, Ok(vec![]), "{repair}");
    }
}
