//! A value is stored as it was meant, or its row is rejected with the cause: by column name and with the user's `sql`.

use sql::Value;

use super::{Attempt as _, Flow, Server, item, per, text};

/// The column's type, an expression that reads it, and values with what is read or a word of the error.
type Cases<'a> = (&'a str, &'a str, Vec<(Value, Result<&'a str, &'a str>)>);

pub async fn arrive_as_meant(server: &Server) {
    for (number, (kind, read, cases)) in cases(server).into_iter().enumerate() {
        let table = format!("v{number}");
        server.query(&format!("CREATE TABLE {table} (n int, v {kind})")).await;
        let rows =
            (0..).zip(&cases).map(|(n, (value, _))| item(n, &[("n", Value::Int(n)), ("v", value.clone())]));
        let rows: Vec<_> = rows.collect();
        let by_name = || Flow::new(server, &table, &["n", "v"]);
        let cast = format!("INSERT INTO {table} VALUES (${{n}}, ${{v}}::{kind})");
        let listed = format!("INSERT INTO {table} (v, n) VALUES (${{v}}, ${{n}})");
        let assigned = format!("INSERT INTO {table} SET v = ${{v}}, n = ${{n}}");
        let positional = format!("INSERT INTO {table} VALUES (${{n}}, ${{v}})");
        for flow in [
            by_name(),
            by_name().with("sql", &listed),
            by_name().with("sql", per(server, &positional, &assigned)),
            by_name().with("sql", per(server, &cast, &positional)),
        ] {
            let context = format!("{kind} {:?}", flow.options);
            let rejected = flow.open().attempt(&rows).await.expect(&context);
            let stored = server.query(&format!("SELECT {read} FROM {table} ORDER BY n")).await;
            let expected: Vec<_> = cases.iter().filter_map(|(_, expected)| expected.ok()).collect();
            assert_eq!(stored, expected, "{context}: {rejected:?}");
            for row in rejected {
                assert!(cases[row.index].1.is_err_and(|word| row.why.contains(word)), "{context}: {row:?}");
            }
            server.query(&format!("DELETE FROM {table}")).await;
        }
    }
    generated_tables_do_not_round(server).await;
}

fn cases(server: &Server) -> Vec<Cases<'static>> {
    let document = |text: &str| Value::Document(text.into());
    let (ten, large) = (Ok("2026-03-04 10:00:00"), Value::Int(1_234_567_890_123_456_789));
    vec![
        (
            per(server, "jsonb", "json"),
            per(server, "jsonb_typeof(v), v->>'t'", "lower(json_type(v)), json_extract(v, '$.t')"),
            vec![
                (document(r#"{"t": 21.5}"#), Ok("object|21.5")),
                (document("on"), Ok("string|NULL")),
                (text(r#"{"t": 21.5}"#), Ok("string|NULL")),
            ],
        ),
        ("text", "v", vec![(document(r#"{"t":  1}"#), Ok(r#"{"t":  1}"#))]),
        (
            per(server, "timestamp", "datetime"),
            "v",
            vec![
                (Value::Int(1_772_618_400), ten),
                (text("1772618400"), ten),
                (Value::Int(1_772_618_400_000), ten),
                (Value::Int(1_772_618_400_000_000_000), ten),
                (text("2026-03-04 11:00+0100"), ten),
                (text("2026-03-04T10:00:00"), ten),
                (Value::Int(86_400), Err("since 1970")),
                (text("04.03.2026 10:00"), Err("ambiguous")),
            ],
        ),
        (
            "date",
            "v",
            vec![(Value::Int(1_772_618_400), Ok("2026-03-04")), (text("04/03/26"), Err("ambiguous"))],
        ),
        (
            "time",
            "v",
            vec![(Value::Int(1_772_618_400), Ok("10:00:00")), (Value::Int(3600), Err("since 1970"))],
        ),
        (
            "bigint",
            "v",
            vec![(large.clone(), Ok("1234567890123456789")), (Value::Float(1.5), Err("rounding"))],
        ),
        (
            "double precision",
            "v",
            vec![
                (Value::Int(7), Ok("7")),
                (large, Err("rounding")),
                (text("9007199254740993"), Err("rounding")),
            ],
        ),
        (
            per(server, "real", "float"),
            "v",
            vec![(Value::Float(0.5), Ok("0.5")), (Value::Int(16_777_217), Err("rounding"))],
        ),
    ]
}

async fn generated_tables_do_not_round(server: &Server) {
    let row = |number| item(number, &[("serial", Value::Int(number))]);
    let rows = [row(7), row(1_234_567_890_123_456_789)];
    assert_eq!(Flow::new(server, "together", &["serial"]).open().attempt(&rows).await, Ok(vec![]));
    assert_eq!(server.query("SELECT max(serial) FROM together").await, ["1234567890123456789"]);

    let mut action = Flow::new(server, "apart", &["serial"]).open();
    assert_eq!(action.attempt(&rows[..1]).await, Ok(vec![]));
    action.attempt(&rows[1..]).await.expect("answered");
    assert_eq!(
        server.query("SELECT max(serial) FROM apart").await,
        [per(server, "1234567890123456789", "7")]
    );

    server.query("CREATE TABLE unscaled (v decimal(10))").await;
    let half = [item(0, &[("v", Value::Float(1.5))])];
    let rejected = Flow::new(server, "unscaled", &["v"]).open().attempt(&half).await.expect("answered");
    assert!(rejected[0].why.contains("rounding"), "{rejected:?}");
}
