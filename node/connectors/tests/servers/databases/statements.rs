//! The option `sql` with several rows: each gets the values that it would get alone, and the batch is one transaction.

use rookery_connectors::Item;
use sql::Value;

use super::{Attempt as _, Flow, Product, Server, item, per, text};

pub async fn run_in_batches(server: &Server) {
    tokio::join!(the_timeout_applies_to_each_row(server), async {
        if server.product != Product::PostgreSql {
            an_abandoned_batch_is_not_committed(server).await;
            values_are_the_same_alone_and_together(server).await;
            a_procedure_runs_once_whatever_it_does_with_its_transaction(server).await;
            the_largest_batch_fits(server).await;
        }
    });
}

fn rows(values: impl IntoIterator<Item = Value>) -> Vec<Item> {
    values.into_iter().map(|value| item(0, &[("v", value)])).collect()
}

async fn the_timeout_applies_to_each_row(server: &Server) {
    server.query("CREATE TABLE slow (n int)").await;
    let sleep = per(server, "FROM pg_sleep(0.05)", "+ sleep(0.05)");
    let sql = format!("INSERT INTO slow SELECT ${{v}} {sleep}");
    let mut action = Flow::new(server, "slow", &["v"]).with("sql", &sql).with("timeout_ms", "1500").open();
    assert_eq!(action.attempt(&rows((0..32).map(Value::Int))).await, Ok(vec![]));
    assert_eq!(server.query("SELECT count(*) FROM slow").await, ["32"]);
}

async fn an_abandoned_batch_is_not_committed(server: &Server) {
    server.query("CREATE TABLE abandoned (n int)").await;
    let flow = Flow::new(server, "abandoned", &["v"]).with("sql", "INSERT INTO abandoned SELECT sleep(${v})");
    let sent = flow.with("timeout_ms", "500").open().attempt(&rows([0, 1].map(Value::Int))).await;
    // The lock waits for the batch's transaction.
    let stored = server.query("SELECT count(*) FROM abandoned FOR UPDATE").await;
    assert_eq!(stored, [if sent.is_ok() { "2" } else { "0" }], "{sent:?}");
}

async fn values_are_the_same_alone_and_together(server: &Server) {
    server.query("CREATE TABLE same (n serial, b longblob, k varchar(9) COLLATE utf8mb4_unicode_ci)").await;
    server.query("CREATE PROCEDURE keep(v longblob, OUT unused int) INSERT INTO same (b) VALUES (v)").await;
    let texts =
        ["'); DROP TABLE same; --", "\\'\"`? @_r0 \0 ü😀", "", "007", &"long".repeat(50_000)].map(text);
    let numbers = [i64::MIN.into(), i64::MAX.into(), u64::MAX.into(), 7].map(Value::Int);
    let floats = [0.1, -1e-300, f64::MAX, 30.0].map(Value::Float);
    let others = [Value::Null, Value::Bool(true), Value::Bytes([0, 0xff, b'\''].into())];
    let cases = [
        ("INSERT INTO same (b) VALUES (${v})", [&texts[..], &numbers, &floats, &others].concat()),
        ("CALL keep(${v}, ${v})", [&texts[..], &others].concat()),
        // JSON shows the parameter's type.
        ("INSERT INTO same (b) VALUES (json_array(${v}))", vec![Value::Int(7), Value::Int(i64::MIN.into())]),
        ("INSERT INTO same (b) VALUES (json_array(${v}))", vec![Value::Float(0.1), Value::Float(1e300)]),
        ("INSERT INTO same (b) VALUES (json_array(${v}))", vec![text("7"), text("ü")]),
        // A user variable would have a collation of its own, which conflicts with the column's.
        ("INSERT INTO same (b) SELECT count(*) FROM same WHERE k = ${v}", vec![text("a"), text("b")]),
        ("INSERT INTO same (b) VALUES ('no parameter')", vec![Value::Null; 2]),
    ];
    for (sql, values) in cases {
        let (rows, mut stored) = (rows(values), Vec::new());
        for size in [1, rows.len()] {
            let mut action = Flow::new(server, "same", &["v"]).with("sql", sql).open();
            for batch in rows.chunks(size) {
                assert_eq!(action.attempt(batch).await, Ok(vec![]), "{sql}");
            }
            stored.push(server.query("SELECT left(b, 40), md5(b) FROM same ORDER BY n").await);
            server.query("DELETE FROM same").await;
        }
        assert_eq!(stored[0].len(), rows.len(), "{sql}");
        assert_eq!(stored[0], stored[1], "{sql}");
    }
    // Results with rows.
    let mut action = Flow::new(server, "same", &["v"]).with("sql", "SELECT ${v}").open();
    assert_eq!(action.attempt(&rows(texts)).await, Ok(vec![]));
}

async fn a_procedure_runs_once_whatever_it_does_with_its_transaction(server: &Server) {
    let engine = if server.product == Product::MariaDb { "Aria" } else { "MyISAM" };
    server
        .query(&format!(
            "CREATE TABLE kept (n int CHECK (n <> 4)); CREATE TABLE tried (n int) ENGINE = {engine}"
        ))
        .await;
    server
        .query(
            "CREATE PROCEDURE tries(n int) BEGIN INSERT INTO tried VALUES (n); \
             INSERT INTO kept VALUES (n); IF n = 0 THEN ROLLBACK; ELSEIF n = 2 THEN COMMIT; END IF; END",
        )
        .await;
    let mut action = Flow::new(server, "kept", &["v"]).with("sql", "CALL tries(${v})").open();
    let rejected = action.attempt(&rows([1, 0, 2, 3, 4, 5, 6].map(Value::Int))).await.expect("no outage");
    assert_eq!(rejected.iter().map(|row| row.index).collect::<Vec<_>>(), [4]);
    assert_eq!(server.query("SELECT n FROM kept ORDER BY n").await, ["1", "2", "3", "5", "6"]);
    assert_eq!(server.query("SELECT count(*) FROM tried").await, ["7"]);
}

/// More values than a statement can have parameters; then values and a script that exceed `max_allowed_packet`.
async fn the_largest_batch_fits(server: &Server) {
    server.query("CREATE TABLE large (n int)").await;
    let sql = format!("INSERT INTO large VALUES (greatest({}))", ["${v}"; 100].join(", "));
    let flow = Flow::new(server, "large", &["v"]).with("sql", &sql);
    assert_eq!(flow.open().attempt(&rows((0..700).map(Value::Int))).await, Ok(vec![]));
    server.query("SET GLOBAL max_allowed_packet = 1048576").await;
    // As text, these are more than twice as large as in binary.
    let floats = (0..700).map(|n| Value::Float(f64::from(n) + 1.0 / 3.0));
    assert_eq!(flow.open().attempt(&rows(floats)).await, Ok(vec![]));
    assert_eq!(server.query("SELECT count(*), sum(n) FROM large").await, ["1400|489300"]);
    server.query("SET GLOBAL max_allowed_packet = DEFAULT").await;
}
