//! What a statement costs. Not a test: it prints figures.
//!
//!     cargo test --release -p rookery-sql -- --ignored --nocapture speed

use std::hint::black_box;
use std::time::Instant;

use super::sample;
use crate::Statement;

const PAYLOAD: &str = r#"{"device":"press-07","seq":184467,"temp":31.25,"hum":40.5,"unit":"C","ok":true,"at":1893456000500,"gps":{"lat":59.91,"lon":10.75},"fw":"2.14.3","note":"the third one from the left, next to the door of hall 2"}"#;

#[test]
#[ignore = "microbenchmarks: prints measurements"]
#[allow(clippy::disallowed_methods, reason = "measures real time")]
fn nanoseconds_per_message() {
    for sql in [
        "SELECT payload.temp AS t FROM \"plant/+/data\" WHERE payload.temp > 30",
        "SELECT payload.temp AS t FROM \"plant/+/data\" WHERE t > 30",
        "SELECT payload.temp AS t FROM \"plant/+/data\" WHERE payload.temp > 30 AND payload.gps.lat > 50 AND payload.unit = 'C'",
        "SELECT topic FROM \"plant/+/data\" WHERE clientid = 'x'",
    ] {
        let statement = Statement::parse(sql).expect(sql);
        let input = sample(PAYLOAD.as_bytes());
        let best = |of: &dyn Fn()| {
            let times = (0..600).map(|_| {
                let start = Instant::now();
                (0..200).for_each(|_| of());
                start.elapsed().as_nanos() / 200
            });
            times.min().unwrap_or_default()
        };
        let matches = best(&|| drop(black_box(statement.matches(black_box(&input)))));
        let rows = best(&|| drop(black_box(statement.rows(black_box(&input)))));
        println!("matches {matches} ns, rows {rows} ns, {} bytes: {sql}", PAYLOAD.len());
    }
}
