//! Rows are committed and stored unchanged whatever the server's session defaults are.

use rookery_connectors::Item;
use sql::Value;
use test_servers::{PgBouncer, Postgres};

use super::{Attempt as _, Flow, Product, Server, item, text};

fn numbers(numbers: &[i128]) -> Vec<Item> {
    numbers.iter().map(|n| item(n, &[("n", Value::Int(*n))])).collect()
}

/// Changes the server's global settings, so it must be the last case on its server.
pub async fn mysql_defaults_are_overridden(server: &Server) {
    procedures_cannot_lose_rows(server).await;
    // `init_connect` does not run for administrators, which includes the test's own queries.
    server.query("REVOKE ALL ON *.* FROM rookery; GRANT ALL ON iot.* TO rookery").await;
    let mode = if server.product == Product::MariaDb { "EMPTY_STRING_IS_NULL" } else { "ANSI" };
    let cases = [
        "SET autocommit = 0",
        "START TRANSACTION",
        "SET completion_type = 1; START TRANSACTION",
        "SET completion_type = 2",
        "SET NAMES latin1",
        "SET sql_select_limit = 1",
        "SET default_storage_engine = MEMORY",
        &format!("SET sql_mode = '{mode}'"),
        "SET sql_mode = ''",
    ];
    for (number, init) in cases.into_iter().enumerate() {
        server.query(&format!("SET GLOBAL init_connect = \"{init}\"")).await;
        let table = format!("session{number}");
        let row = |id| item(id, &[("a", text("ü😀")), ("b", text(""))]);
        let flow = || Flow::new(server, &table, &["a", "b"]);
        let sql = format!("INSERT INTO {table} (id, a, b) VALUES (uuid(), ${{a}}, ${{b}})");
        let stored = format!("SELECT count(*) FROM {table} WHERE hex(a) = 'C3BCF09F9880' AND length(b) = 0");
        let mut count = 0;
        // The second round finds the table, so no DDL commits implicitly.
        for flow in [flow(), flow(), flow().with("sql", &sql)] {
            let mut action = flow.open();
            for size in [2, 1] {
                let rows: Vec<_> = (count..count + size).map(row).collect();
                assert_eq!(action.attempt(&rows).await, Ok(vec![]), "{init}");
                count += size;
                assert_eq!(server.query(&stored).await, [count.to_string()], "{init}");
            }
        }
    }
}

async fn procedures_cannot_lose_rows(server: &Server) {
    server.query("CREATE TABLE called (n int)").await;
    server
        .query("CREATE PROCEDURE opens(n int) BEGIN START TRANSACTION; INSERT INTO called VALUES (n); END")
        .await;
    server
        .query("CREATE PROCEDURE undoes(n int) IF n = 0 THEN ROLLBACK; ELSE INSERT INTO called VALUES (n); END IF")
        .await;
    let open = |sql| Flow::new(server, "called", &["n"]).with("sql", sql).open();
    let mut opens = open("CALL opens(${n})");
    assert_eq!(opens.attempt(&numbers(&[1])).await, Ok(vec![]));
    assert_eq!(server.query("SELECT n FROM called").await, ["1"]);

    let mut undoes = open("CALL undoes(${n})");
    assert_eq!(undoes.attempt(&numbers(&[2, 0])).await, Ok(vec![]));
    assert_eq!(undoes.attempt(&numbers(&[0, 3])).await, Ok(vec![]));
    assert_eq!(server.query("SELECT n FROM called ORDER BY n").await, ["1", "2", "3"]);

    server.query("CREATE PROCEDURE isolates(n int) SET TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
    assert_eq!(open("CALL isolates(${n})").attempt(&numbers(&[3, 4])).await, Ok(vec![]));
}

#[tokio::test]
async fn asynchronous_commits_are_overridden_behind_a_pooler() {
    // The WAL writer would otherwise hide the loss.
    let arguments = ["-c", "wal_writer_delay=10s", "-c", "synchronous_commit=off", "-c", "array_nulls=off"];
    let Some(mut postgres) = Postgres::start_with(&arguments) else { return };
    let Some(pooler) = PgBouncer::start(&postgres) else { return };
    postgres.query("CREATE DATABASE iot");
    let server = Server::of(Product::PostgreSql, pooler.server);
    server
        .query(
            "CREATE TABLE t (n int, list text[], level text DEFAULT current_setting('synchronous_commit')); \
             CREATE PROCEDURE commits(n int) LANGUAGE plpgsql AS 'BEGIN INSERT INTO t (n) VALUES (n); COMMIT; END'",
        )
        .await;
    let flow = || Flow::new(&server, "t", &["n", "list"]);
    let row = item(0, &[("n", Value::Int(0)), ("list", Value::List(vec![Value::Null]))]);
    for flow in [flow(), flow().with("sql", "INSERT INTO t VALUES (${n}, ${list})")] {
        for count in [1, 2] {
            assert_eq!(flow.open().attempt(&vec![row.clone(); count]).await, Ok(vec![]));
        }
    }
    assert_eq!(server.query("SELECT level, list[1] IS NULL FROM t").await, ["on|t"; 6]);
    assert_eq!(server.query("SHOW synchronous_commit").await, ["off"], "nothing leaks to other clients");

    assert_eq!(flow().with("sql", "CALL commits(${n})").open().attempt(&numbers(&[1])).await, Ok(vec![]));
    postgres.server.kill();
    postgres.server.restart();
    let direct = Server::of(Product::PostgreSql, postgres.server);
    assert_eq!(direct.query("SELECT count(*) FROM t").await, ["7"]);

    let stronger = Flow::new(&direct, "t", &["n"]).ending("?options=-c%20synchronous_commit%3Dremote_apply");
    assert_eq!(stronger.open().attempt(&numbers(&[2])).await, Ok(vec![]));
    assert_eq!(direct.query("SELECT level FROM t WHERE n = 2").await, ["remote_apply"]);
}

#[tokio::test]
async fn a_pooler_in_statement_mode_gets_each_row_once_and_durably() {
    let arguments = ["-c", "wal_writer_delay=10s", "-c", "synchronous_commit=off"];
    let Some(mut postgres) = Postgres::start_with(&arguments) else { return };
    let Some(pooler) = PgBouncer::start_in(&postgres, "statement") else { return };
    postgres.query("CREATE DATABASE iot");
    let server = Server::of(Product::PostgreSql, pooler.server);
    server.query("CREATE TABLE t (n int)").await;
    let flow = || Flow::new(&server, "t", &["n"]);
    flow()
        .with("sql", "INSERT INTO t VALUES (${n})")
        .open()
        .attempt(&numbers(&[8, 9]))
        .await
        .expect_err("no transactions");
    let mut action = flow().open();
    for batch in [numbers(&[1]), numbers(&[2, 3])] {
        assert_eq!(action.attempt(&batch).await, Ok(vec![]));
    }
    postgres.server.kill();
    postgres.server.restart();
    let direct = Server::of(Product::PostgreSql, postgres.server);
    assert_eq!(direct.query("SELECT n FROM t ORDER BY n").await, ["1", "2", "3"]);
}

#[tokio::test]
async fn a_retry_waits_for_the_synchronous_standby_too() {
    // The test's own statements do not wait for the standby, which never connects.
    let arguments = ["-c", "synchronous_standby_names=absent", "-c", "synchronous_commit=local"];
    let Some(postgres) = Postgres::start_with(&arguments) else { return };
    postgres.query("CREATE DATABASE iot");
    let server = Server::of(Product::PostgreSql, postgres.server);
    server.query("CREATE TABLE t (id text PRIMARY KEY, n int)").await;
    let flow = || Flow::new(&server, "t", &["n"]);
    let mut action = flow().with("timeout_ms", "700").ending("?options=-c%20synchronous_commit%3Don").open();
    // The cancellation after a timeout leaves the row committed locally.
    for _ in 0..20 {
        let is_committed = server.query("SELECT n FROM t").await == ["1"];
        action.attempt(&numbers(&[1])).await.expect_err("no standby has the row");
        if is_committed {
            return assert_eq!(flow().open().attempt(&numbers(&[1])).await, Ok(vec![]));
        }
    }
    panic!("the row was never committed");
}
