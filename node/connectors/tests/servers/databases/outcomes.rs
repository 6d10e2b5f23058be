//! A row is rejected only for its content. What an operator can repair makes it fail, so that it is retried.

use rookery_connectors::Outcome;
use sql::Value;

use super::{Attempt as _, Flow, Product, Server, item, per, text};

pub async fn tell_rows_from_the_table(server: &Server) {
    repairable_errors_are_retried(server).await;
    committed_rows_stay_delivered(server).await;
    if server.product != Product::PostgreSql {
        an_emoji_costs_one_row(server).await;
        rows_are_not_repeated_without_transactions(server).await;
    }
}

async fn repairable_errors_are_retried(server: &Server) {
    // Each table takes 1, and takes 20 after the repair.
    for (table, create, repair) in [
        (
            "ranged",
            per(
                server,
                "CREATE TABLE ranged (n int) PARTITION BY RANGE (n); \
                 CREATE TABLE low PARTITION OF ranged FOR VALUES FROM (0) TO (10)",
                "CREATE TABLE ranged (n int) PARTITION BY RANGE (n) (PARTITION low VALUES LESS THAN (10))",
            ),
            per(
                server,
                "CREATE TABLE high PARTITION OF ranged DEFAULT",
                "ALTER TABLE ranged ADD PARTITION (PARTITION high VALUES LESS THAN (99))",
            ),
        ),
        (
            "child",
            "CREATE TABLE parent (n int PRIMARY KEY); INSERT INTO parent VALUES (1); \
             CREATE TABLE child (n int, FOREIGN KEY (n) REFERENCES parent (n))",
            "INSERT INTO parent VALUES (20)",
        ),
        (
            "guarded",
            per(
                server,
                "CREATE TABLE guarded (n int); CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS \
                 'BEGIN PERFORM 1 / (20 - NEW.n); RETURN NEW; END'; \
                 CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW EXECUTE FUNCTION guard()",
                "CREATE TABLE guarded (n int); CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW \
                 IF NEW.n = 20 THEN SIGNAL SQLSTATE '22012'; END IF",
            ),
            per(server, "DROP TRIGGER guard ON guarded", "DROP TRIGGER guard"),
        ),
    ] {
        server.query(create).await;
        let rows = [1, 20].map(|n| item(n, &[("n", Value::Int(n))]));
        let flow = || Flow::new(server, table, &["n"]);
        let mut actions =
            [flow().open(), flow().with("sql", &format!("INSERT INTO {table} VALUES (${{n}})")).open()];
        for action in &mut actions {
            let report = action.deliver(&rows).await;
            assert!(
                matches!(report.outcomes[..], [Outcome::FailedWithOthers(_), Outcome::FailedWithOthers(_)]),
                "{report:?}"
            );
            assert_eq!(action.attempt(&rows[..1]).await, Ok(vec![]));
            let report = action.deliver(&rows[1..]).await;
            assert!(
                matches!(report.outcomes[..], [Outcome::Failed(_)]) && report.outage.is_none(),
                "{report:?}"
            );
        }
        server.query(repair).await;
        for action in &mut actions {
            assert_eq!(action.attempt(&rows[1..]).await, Ok(vec![]));
        }
        assert_eq!(server.query(&format!("SELECT count(*), sum(n) FROM {table}")).await, ["4|42"]);
    }
}

/// Bisection commits rows before it meets the one that fails.
async fn committed_rows_stay_delivered(server: &Server) {
    server.query("CREATE TABLE mixed (n int, word varchar(1), FOREIGN KEY (n) REFERENCES parent (n))").await;
    let rows = [(1, "a"), (1, "long"), (99, "b"), (1, "c")];
    let rows = rows.map(|(n, word)| item(word, &[("n", Value::Int(n)), ("word", text(word))]));
    let report = Flow::new(server, "mixed", &["n", "word"]).open().deliver(&rows).await;
    use Outcome::{Delivered, FailedWithOthers, Rejected};
    assert!(
        matches!(report.outcomes[..], [Delivered, Rejected(_), FailedWithOthers(_), FailedWithOthers(_)]),
        "{report:?}"
    );
    assert_eq!(server.query("SELECT word FROM mixed").await, ["a"]);
}

async fn an_emoji_costs_one_row(server: &Server) {
    server.query("CREATE TABLE narrow (note varchar(20)) CHARSET utf8mb3").await;
    let rows = ["first", "hot 🔥", "good"].map(|note| item(note, &[("note", text(note))]));
    let flow = || Flow::new(server, "narrow", &["note"]);
    for flow in [flow(), flow().with("sql", "INSERT INTO narrow VALUES (${note})")] {
        let rejected = flow.open().attempt(&rows).await.expect("answered");
        assert_eq!(rejected.iter().map(|row| row.index).collect::<Vec<_>>(), [1], "{rejected:?}");
    }
    assert_eq!(server.query("SELECT count(*) FROM narrow").await, ["4"]);
}

async fn rows_are_not_repeated_without_transactions(server: &Server) {
    server.query("CREATE TABLE old (word varchar(1)) ENGINE = MyISAM").await;
    let rows = ["a", "b", "long", "c"].map(|word| item(word, &[("word", text(word))]));
    let rejected = Flow::new(server, "old", &["word"]).open().attempt(&rows).await.expect("answered");
    assert_eq!(rejected.len(), 1);
    assert_eq!(server.query("SELECT word FROM old ORDER BY word").await, ["a", "b", "c"]);
}
