//! What arrives in tables.

use std::time::Instant;

use sql::Value;

use super::{Attempt as _, Flow, PRODUCTS, Server, item, per, text};

pub async fn arrive(server: &Server) {
    a_batch_is_there_once(server).await;
    text_stays_text(server).await;
    columns_come_with_their_values(server).await;
    bad_rows_are_alone(server).await;
    columns_decide_about_types(server).await;
    a_table_without_our_ids_is_filled(server).await;
    a_longer_key_is_found(server).await;
    ids_of_users_are_kept(server).await;
    another_key_is_not_ours(server).await;
    everything_selected_finds_its_columns(server).await;
    statements_of_users_run(server).await;
}

/// `cargo test --release -p rookery-connectors --test servers databases -- --ignored --nocapture`
#[tokio::test]
#[ignore = "microbenchmarks: prints measurements"]
async fn rows_per_second() {
    const BATCHES: i128 = 200;
    for product in PRODUCTS {
        let Some(server) = Server::start(product).await else { continue };
        let mut action = Flow::new(&server, "hot", &["t", "topic", "at"]).open();
        let row =
            |at| item(at, &[("t", Value::Float(30.5)), ("topic", text("s/1/data")), ("at", Value::Int(at))]);
        let batches: Vec<Vec<_>> =
            (0..BATCHES).map(|batch| (batch * 500..(batch + 1) * 500).map(row).collect()).collect();
        let start = Instant::now();
        for batch in &batches {
            assert_eq!(action.attempt(batch).await, Ok(vec![]));
        }
        let rows = BATCHES as f64 * 500.0;
        println!("{product:?}: {:.0} rows a second", rows / start.elapsed().as_secs_f64());
    }
}

async fn a_batch_is_there_once(server: &Server) {
    let flow = Flow::new(server, "Hot", &["t", "deviceId"]);
    let mut action = flow.open();
    let number = |at: i128| if at % 2 == 0 { Value::Int(at) } else { Value::Float(at as f64 + 0.5) };
    let rows: Vec<_> = (0..1000).map(|at| item(at, &[("t", number(at)), ("deviceId", text("d"))])).collect();
    assert_eq!(action.attempt(&rows).await, Ok(vec![]));
    assert_eq!(action.attempt(&rows).await, Ok(vec![]));
    // Another lane has a connection of its own.
    assert_eq!(flow.open().attempt(&rows[..10]).await, Ok(vec![]));
    let hot = per(server, "hot", "Hot");
    let sql = format!("SELECT count(*), sum(t) FROM {hot} WHERE deviceId = 'd'");
    assert_eq!(server.query(&sql).await, [per(server, "1000|499750.0", "1000|499750")]);
}

async fn text_stays_text(server: &Server) {
    let mut action = Flow::new(server, "words", &["word", "where"]).open();
    let words = [
        "'); DROP TABLE words; --",
        r#"\'"`$1 ? ${word} %s \\ \x41 \u0041"#,
        "{a,b}",
        "zwei\nZeilen\t\r\n",
        "ö 🐦 \u{202e}",
        "NULL",
        "",
    ];
    let rows =
        words.iter().enumerate().map(|(at, word)| item(at, &[("word", text(word)), ("where", text("x"))]));
    let rows: Vec<_> = rows.collect();
    assert_eq!(action.attempt(&rows).await, Ok(vec![]));
    assert_eq!(server.query("SELECT word FROM words ORDER BY id").await, words);

    let nul = [item("nul", &[("word", text("a\0b")), ("where", text("x"))])];
    let rejected = action.attempt(&nul).await.expect("answered");
    assert_eq!(rejected.len(), per(server, "1", "").len(), "only PostgreSQL has no NUL");
    assert!(rejected.iter().all(|row| row.why.contains("NUL")), "{rejected:?}");
    assert_eq!(action.attempt(&[item("c", &[("word", text("terminated\0"))])]).await, Ok(vec![]));
}

async fn columns_come_with_their_values(server: &Server) {
    let columns = ["n", "yes", "doc", "raw", "at", "big"];
    let flow = Flow::new(server, "late", &columns).with("type.at", per(server, "timestamptz", "datetime(3)"));
    let mut action = flow.open();
    assert_eq!(action.attempt(&[item(0, &[("n", Value::Null)])]).await, Ok(vec![]));
    let row = item(
        1,
        &[
            ("n", Value::Int(30)),
            ("yes", Value::Bool(true)),
            ("doc", Value::Map(vec![("a".into(), text("b\"'\\"))])),
            ("raw", Value::Bytes([0, 255, b'\\'].into())),
            ("at", Value::Int(1_700_000_000_123)),
            ("big", Value::Int(i128::from(u64::MAX))),
        ],
    );
    assert_eq!(action.attempt(&[row]).await, Ok(vec![]));
    assert_eq!(action.attempt(&[item(2, &[("n", Value::Float(30.5))])]).await, Ok(vec![]));
    // A flow that is changed finds its table.
    let mut changed = Flow::new(server, "late", &["n", "more"]).open();
    assert_eq!(changed.attempt(&[item(3, &[("n", Value::Int(1)), ("more", text("x"))])]).await, Ok(vec![]));
    let sql = per(
        server,
        "SELECT id, n, yes, doc->>'a', raw, at AT TIME ZONE 'UTC', big, more FROM late ORDER BY id",
        "SELECT id, n, yes, json_value(doc, '$.a'), hex(raw), at, big, more FROM late ORDER BY id",
    );
    let full = per(
        server,
        r#"1|30|t|b"'\|\x00ff5c|2023-11-14 22:13:20.123|18446744073709551615|NULL"#,
        r#"1|30|1|b"'\|00FF5C|2023-11-14 22:13:20.123|18446744073709551615|NULL"#,
    );
    let nothing = "NULL|NULL|NULL|NULL|NULL|NULL";
    assert_eq!(
        server.query(sql).await,
        [
            format!("0|NULL|{nothing}"),
            full.to_owned(),
            format!("2|30.5|{nothing}"),
            "3|1|NULL|NULL|NULL|NULL|NULL|x".to_owned(),
        ]
    );
}

async fn bad_rows_are_alone(server: &Server) {
    server.query("CREATE TABLE strict (id varchar(20) PRIMARY KEY, t int NOT NULL, word varchar(5))").await;
    let mut action = Flow::new(server, "strict", &["t", "word"]).open();
    let mut rows: Vec<_> =
        (0..500).map(|at| item(at, &[("t", Value::Int(at)), ("word", text("short"))])).collect();
    rows[7] = item(7, &[("t", text("hot")), ("word", text("x"))]);
    rows[123] = item(123, &[("t", Value::Int(1)), ("word", text("too long"))]);
    rows[499] = item(499, &[("t", Value::Null), ("word", text("x"))]);
    let rejected = action.attempt(&rows).await.expect("taken");
    let places: Vec<_> = rejected.iter().map(|row| row.index).collect();
    assert_eq!(places, [7, 123, 499], "{rejected:?}");
    assert!(
        rejected[0].why.contains("column t is int") && rejected[0].why.contains("\"hot\""),
        "{rejected:?}"
    );
    assert_eq!(server.query("SELECT count(*), max(length(word)) FROM strict").await, ["497|5"]);
}

async fn columns_decide_about_types(server: &Server) {
    server.query(per(server, "CREATE DOMAIN percent AS int CHECK (VALUE <= 100)", "SELECT 1")).await;
    let types = per(
        server,
        "f float8, t text, ts timestamptz, d date, j jsonb, b boolean, n numeric(6,1), l int[], \
         ip inet, c char(3), p percent",
        "f double, t text, ts timestamp(3), d date, j json, b boolean, n decimal(6,1), l bit(1), \
         ip enum('192.0.2.1'), c char(3), p tinyint",
    );
    server.query(&format!("CREATE TABLE types (id varchar(20) PRIMARY KEY, {types})")).await;
    let columns = ["f", "t", "ts", "d", "j", "b", "n", "l", "ip", "c", "p"];
    let mut action = Flow::new(server, "types", &columns).open();
    let list = per(server, "list", "");
    let row = item(
        1,
        &[
            ("f", Value::Int(30)),
            ("t", Value::Int(30)),
            ("ts", text("2023-11-14T23:13:20.5+01:00")),
            ("d", Value::Int(1_700_000_000_000)),
            ("j", text("word")),
            ("b", Value::Int(1)),
            ("n", text("30.5")),
            (
                "l",
                if list.is_empty() {
                    Value::Bool(true)
                } else {
                    Value::List(vec![Value::Int(1), Value::Int(2)])
                },
            ),
            ("ip", text("192.0.2.1")),
            ("c", text("abc")),
            ("p", text("100")),
        ],
    );
    assert_eq!(action.attempt(&[row]).await, Ok(vec![]));
    let sql = per(
        server,
        "SELECT f, t, ts AT TIME ZONE 'UTC', d, j, b, n, l, ip, c, p FROM types",
        "SELECT f, t, convert_tz(ts, @@time_zone, '+00:00'), d, j, b, n, l + 0, ip, c, p FROM types",
    );
    assert_eq!(
        server.query(sql).await,
        [per(
            server,
            r#"30|30|2023-11-14 22:13:20.5|2023-11-14|"word"|t|30.5|{1,2}|192.0.2.1|abc|100"#,
            r#"30|30|2023-11-14 22:13:20.500|2023-11-14|"word"|1|30.5|1|192.0.2.1|abc|100"#,
        )]
    );
    for (column, wrong) in [
        ("f", text("30 C")),
        ("ts", text("now")),
        ("d", text("2023-99-99")),
        ("ip", text("x")),
        ("c", text("abcd")),
        ("p", Value::Int(150)),
    ] {
        let rejected = action.attempt(&[item(2, &[(column, wrong)])]).await.expect("answered");
        assert_eq!(rejected.len(), 1, "{column}");
    }
    assert_eq!(server.query("SELECT count(*) FROM types").await, ["1"]);
}

/// Most tables count their rows in a column `id`.
async fn a_table_without_our_ids_is_filled(server: &Server) {
    let id = per(server, "id serial PRIMARY KEY", "id int AUTO_INCREMENT PRIMARY KEY");
    server.query(&format!("CREATE TABLE counted ({id}, t int, message varchar(20) UNIQUE)")).await;
    let rows = [item("a", &[("t", Value::Int(5))]), item("b", &[("t", Value::Int(6))])];
    assert_eq!(Flow::new(server, "counted", &["t"]).open().attempt(&rows).await, Ok(vec![]));
    assert_eq!(
        server.query("SELECT id, t, message FROM counted ORDER BY id").await,
        ["1|5|NULL", "2|6|NULL"]
    );

    let mut once = Flow::new(server, "x", &["t"]).with("table", "counted").with("id", "message").open();
    assert_eq!(once.attempt(&rows).await, Ok(vec![]));
    assert_eq!(once.attempt(&rows).await, Ok(vec![]));
    assert_eq!(server.query("SELECT count(*), count(message) FROM counted").await, ["4|2"]);
}

/// Keys of partitioned tables have more columns.
async fn a_longer_key_is_found(server: &Server) {
    let types = per(server, "at timestamptz", "at datetime(3)");
    let parts = per(server, " PARTITION BY RANGE (at)", "");
    let sql = format!("CREATE TABLE parts (t int, id varchar(20), {types}, PRIMARY KEY (at, id)){parts}");
    server.query(&sql).await;
    server.query(per(server, "CREATE TABLE rest PARTITION OF parts DEFAULT", "SELECT 1")).await;
    let mut action = Flow::new(server, "parts", &["t", "at"]).open();
    let rows = [1, 2].map(|t| item(t, &[("t", Value::Int(t)), ("at", Value::Int(1_700_000_000_000))]));
    for _ in 0..2 {
        assert_eq!(action.attempt(&rows).await, Ok(vec![]));
    }
    assert_eq!(server.query("SELECT id, t FROM parts ORDER BY id").await, ["1|1", "2|2"]);
}

/// A column `id` of the SELECT is the user's, and tells nothing of repetitions.
async fn ids_of_users_are_kept(server: &Server) {
    let mut action = Flow::new(server, "theirs", &["id", "t"]).open();
    let rows = [1, 2].map(|t| item(t, &[("id", text("device")), ("t", Value::Int(t))]));
    assert_eq!(action.attempt(&rows).await, Ok(vec![]));
    assert_eq!(action.attempt(&rows[..1]).await, Ok(vec![]));
    assert_eq!(
        server.query("SELECT id, t FROM theirs ORDER BY t").await,
        ["device|1", "device|1", "device|2"]
    );
}

async fn another_key_is_not_ours(server: &Server) {
    server.query("CREATE TABLE days (id varchar(20) PRIMARY KEY, day int UNIQUE)").await;
    let mut action = Flow::new(server, "days", &["day"]).open();
    let days = [1, 2, 1, 3].into_iter().enumerate();
    let rows: Vec<_> = days.map(|(at, day)| item(at, &[("day", Value::Int(day))])).collect();
    for _ in 0..2 {
        let rejected = action.attempt(&rows).await.expect("answered");
        assert_eq!(rejected.iter().map(|row| row.index).collect::<Vec<_>>(), [2], "{rejected:?}");
    }
    assert_eq!(server.query("SELECT id, day FROM days ORDER BY id").await, ["0|1", "1|2", "3|3"]);
}

async fn everything_selected_finds_its_columns(server: &Server) {
    let mut flow = Flow::new(server, "all-of.it", &[]);
    flow.columns = None;
    let mut action = flow.open();
    let message = [("id", text("message")), ("topic", text("a/b")), ("qos", Value::Int(1))];
    assert_eq!(action.attempt(&[item("message.1", &message)]).await, Ok(vec![]));
    let quoted = per(server, "\"all-of.it\"", "`all-of.it`");
    assert_eq!(server.query(&format!("SELECT id, topic, qos FROM {quoted}")).await, ["message.1|a/b|1"]);

    server.query("CREATE TABLE some_of_it (Topic varchar(9))").await;
    let mut some = Flow::new(server, "some_of_it", &[]);
    some.columns = None;
    assert_eq!(some.open().attempt(&[item("message.1", &message)]).await, Ok(vec![]));
    assert_eq!(server.query("SELECT * FROM some_of_it").await, ["a/b"]);
}

async fn statements_of_users_run(server: &Server) {
    server
        .query("CREATE TABLE seen (client varchar(20) PRIMARY KEY, n int CHECK (n < 100), last varchar(40))")
        .await;
    let sql = per(
        server,
        "INSERT INTO seen VALUES (${client}, 1, '${at.place}') ON CONFLICT (client) DO UPDATE \
         SET n = seen.n + ${n}, last = excluded.last",
        "INSERT INTO seen VALUES (${client}, 1, '${at.place}') ON DUPLICATE KEY UPDATE \
         n = n + ${n}, last = VALUES(last);",
    );
    let mut action = Flow::new(server, "seen", &["client", "n", "at"]).with("sql", sql).open();
    let row = |client: &str, n, place: &str| {
        let at = Value::Map(vec![("place".into(), text(place))]);
        item(0, &[("client", text(client)), ("n", Value::Int(n)), ("at", at)])
    };
    let mut rows: Vec<_> = (0..50).map(|at| row("a", 1, &format!("'{at}"))).collect();
    rows[20] = row("a", 200, "too much");
    rows[49] = row("b", 1, "far");
    let rejected = action.attempt(&rows).await.expect("answered");
    assert_eq!(rejected.iter().map(|row| row.index).collect::<Vec<_>>(), [20], "{rejected:?}");
    assert_eq!(server.query("SELECT * FROM seen ORDER BY client").await, ["a|48|'48", "b|1|far"]);
}
