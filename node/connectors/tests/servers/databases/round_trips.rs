//! What a batch costs over a slow network, counted in round trips.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rookery_connectors::{Action, Item};
use sql::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{Attempt as _, Flow, Product, Server, item, per};

/// A lane behind a proxy that counts how often the client sends after the server has.
struct Counted {
    action: Box<dyn Action>,
    round_trips: Arc<AtomicUsize>,
}

impl Counted {
    async fn open(flow: Flow<'_>) -> Self {
        Self::open_with(flow, |_| {}).await
    }

    /// `rewrite` may change the first packet that the client sends on each connection.
    async fn open_with(mut flow: Flow<'_>, rewrite: fn(&mut [u8])) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        flow.hosts = listener.local_addr().expect("an address").to_string();
        let (port, round_trips) = (flow.server.port, Arc::new(AtomicUsize::new(0)));
        let counter = round_trips.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(("127.0.0.1", port)).await.expect("the server");
                tokio::spawn(relay(client, server, counter.clone(), rewrite));
            }
        });
        Self { action: flow.open(), round_trips }
    }

    /// Delivers the rows, and returns the round trips that it took.
    async fn send(&mut self, items: &[Item]) -> usize {
        assert_eq!(self.action.attempt(items).await, Ok(vec![]));
        self.round_trips.swap(0, Ordering::Relaxed)
    }
}

async fn relay(
    mut client: TcpStream,
    mut server: TcpStream,
    counter: Arc<AtomicUsize>,
    rewrite: fn(&mut [u8]),
) -> Option<()> {
    let mut rewrite = Some(rewrite);
    client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
    let (mut request, mut response, mut is_answered) = (vec![0; 1 << 20], vec![0; 1 << 20], true);
    loop {
        // The client shares this thread, so it has written a whole pipeline before the first response is relayed.
        tokio::select! {
            biased;
            read = client.read(&mut request) => {
                counter.fetch_add(usize::from(std::mem::take(&mut is_answered)), Ordering::Relaxed);
                let request = &mut request[..read.ok().filter(|count| *count > 0)?];
                if let Some(rewrite) = rewrite.take() {
                    rewrite(request);
                }
                server.write_all(request).await.ok()?;
            }
            read = server.read(&mut response) => {
                is_answered = true;
                client.write_all(&response[..read.ok().filter(|count| *count > 0)?]).await.ok()?;
            }
        }
    }
}

fn numbers(count: i128) -> Vec<Item> {
    (0..count).map(|n| item(n, &[("n", Value::Int(n))])).collect()
}

pub async fn do_not_grow_with_the_batch(server: &Server) {
    server.query("CREATE TABLE far (k int PRIMARY KEY, n int)").await;
    server
        .query(per(
            server,
            "CREATE PROCEDURE bump(x int) LANGUAGE sql AS 'UPDATE far SET n = n + 1 WHERE k = x'",
            "CREATE PROCEDURE bump(x int) BEGIN UPDATE far SET n = n + 1 WHERE k = x; SELECT x; END; \
             CREATE PROCEDURE commits(x int) BEGIN START TRANSACTION; CALL bump(x); COMMIT; END",
        ))
        .await;
    let rows = numbers(200);
    let upsert = per(server, "ON CONFLICT (k) DO UPDATE SET", "ON DUPLICATE KEY UPDATE");
    let statements = [
        "INSERT INTO far SELECT max(k) + 1, ${n} FROM (SELECT k FROM far UNION SELECT -1) AS known",
        &format!("INSERT INTO far VALUES (${{n}}, 0) {upsert} n = far.n + 1"),
        "UPDATE far SET n = n + 1 WHERE k = ${n}",
        "CALL bump(${n})",
        per(server, "CALL bump(${n})", "CALL commits(${n})"),
    ];
    for sql in statements {
        let mut lane = Counted::open(Flow::new(server, "far", &["n"]).with("sql", sql)).await;
        lane.send(&rows).await;
        // At most three for the batch, and as many if the layout has expired.
        let round_trips = lane.send(&rows).await;
        assert!(round_trips <= 6, "{sql}: {round_trips}");
    }
    assert_eq!(server.query("SELECT count(*) FROM far WHERE n = k + 8").await, ["200"]);
    if server.product == Product::PostgreSql {
        a_busy_lane_renews_its_layout_along_the_way(server).await;
        wide_batches_are_split_only_for_defaults(server).await;
    } else {
        without_multi_statements_each_row_takes_a_round_trip(server).await;
    }
}

async fn without_multi_statements_each_row_takes_a_round_trip(server: &Server) {
    server
        .query(
            "CREATE TABLE single (n int CHECK (n <> 2)); \
             CREATE PROCEDURE own(n int) BEGIN START TRANSACTION; INSERT INTO single VALUES (n + 10); COMMIT; END; \
             CREATE PROCEDURE aborts(n int) BEGIN INSERT INTO single VALUES (n + 20); \
             IF n = 2 THEN ROLLBACK; END IF; END",
        )
        .await;
    let open = |sql: &str| {
        let flow = Flow::new(server, "single", &["n"]).with("sql", sql).ending("?sslmode=disable");
        // Clears CLIENT_MULTI_STATEMENTS, bit 16 of the capabilities that follow the packet header.
        Counted::open_with(flow, |handshake| handshake[6] &= !1)
    };
    let mut lane = open("UPDATE single SET n = ${n}").await;
    assert!(lane.send(&numbers(100)).await > 100, "the server accepted a script");

    // Rows ahead of a rejected one are rolled back, and so stored only once.
    let mut lane = open("INSERT INTO single VALUES (${n})").await;
    let rejected = lane.action.attempt(&numbers(4)).await.expect("the other rows are delivered");
    assert_eq!(rejected.iter().map(|row| row.index).collect::<Vec<_>>(), [2]);
    open("CALL own(${n})").await.send(&numbers(3)).await;
    open("CALL aborts(${n})").await.send(&numbers(4)).await;
    let stored = server.query("SELECT n FROM single ORDER BY n").await;
    assert_eq!(stored, ["0", "1", "3", "10", "11", "12", "20", "21", "23"]);
}

async fn a_busy_lane_renews_its_layout_along_the_way(server: &Server) {
    server.query("CREATE TABLE busy (n int)").await;
    let mut flow = Flow::new(server, "busy", &[]);
    flow.columns = None;
    let mut lane = Counted::open(flow).await;
    let rows = vec![item(0, &[("n", Value::Int(1)), ("late", Value::Int(2))]); 2];
    let (start, mut previous) = (Instant::now(), Instant::now());
    lane.send(&rows).await;
    // Longer than the layout is cached.
    while start.elapsed() < Duration::from_millis(1300) {
        let before = Instant::now();
        let round_trips = lane.send(&rows).await;
        // A stalled machine lets the layout expire.
        let allowed = if previous.elapsed() < Duration::from_millis(500) { 1 } else { 2 };
        assert!(round_trips <= allowed, "{round_trips} after {:?}", start.elapsed());
        previous = before;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // No statement fails, so only the renewal can reveal this column.
    server.query("ALTER TABLE busy ADD late int").await;
    while server.query("SELECT 1 FROM busy WHERE late = 2").await.is_empty() {
        assert!(start.elapsed() < Duration::from_secs(60), "the column stays empty");
        lane.send(&rows).await;
    }
}

/// More values than a statement can have parameters.
async fn wide_batches_are_split_only_for_defaults(server: &Server) {
    let names: Vec<String> = (0..100).map(|n| format!("c{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let columns: Vec<_> = names.iter().map(|name| (*name, Value::Int(1))).collect();
    let mut rows: Vec<_> = (0..800).map(|id| item(id, &columns)).collect();
    rows[400] = item(400, &[]);
    let mut action = Flow::new(server, "wide", &names).open();
    for batch in rows.chunks(400) {
        assert_eq!(action.attempt(batch).await, Ok(vec![]));
    }
    // The rows of a statement share their transaction ID.
    let statements = "SELECT count(*) FROM wide GROUP BY xmin::text ORDER BY min(id::int)";
    assert_eq!(server.query(statements).await, ["400", "322", "78"]);
}
