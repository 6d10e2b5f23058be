//! Flows that drain a backlog, so that publishers do not compete with them for the CPU.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::Cluster;
use cluster_tests::faults::DelayProxy;
use cluster_tests::http;
use cluster_tests::load::frames::{Stamp, Template};
use cluster_tests::load::{CpuTimer, Publisher};
use cluster_tests::servers::{MySql, Postgres, Redis};

use super::{
    Args, MAX_BACKLOG, PAYLOAD, Report, Throughput, await_counters, counter, installed, set_flows,
    start_postgres, verify_output,
};

const SQL: &str = r#"SELECT topic, payload.n AS n, payload.temp AS temp FROM "load/pair/+""#;
/// Topics, and so ordering keys.
const DEVICES: usize = 1_000;
/// Enough for the flow to create its table.
const WARM_UP_ROWS: usize = 10;

const LOCAL_ROWS: usize = 300_000;
const LOCAL_MIN_PER_SECOND: f64 = 50_000.0;

const REMOTE_RTT: Duration = Duration::from_millis(50);
const REMOTE_ROWS: usize = 150_000;
const REMOTE_MIN_PER_SECOND: f64 = 20_000.0;

const MYSQL_RTT: Duration = Duration::from_millis(70);
const MYSQL_ROWS: usize = 40_000;
const MYSQL_MIN_RATIO: f64 = 1.0 / 3.0;

/// Returns the number of entries in a stream, and of distinct values in their field `n`.
const COUNT_STREAM: &str = "
local entries, seen, distinct = redis.call('XRANGE', KEYS[1], '-', '+'), {}, 0
for _, entry in ipairs(entries) do
    local fields = entry[2]
    for i = 1, #fields, 2 do
        if fields[i] == 'n' and not seen[fields[i + 1]] then
            seen[fields[i + 1]], distinct = true, distinct + 1
        end
    end
end
return {#entries, distinct}";

/// The only flow of a cluster. Its rows are numbered in the column `n`.
pub(super) struct NumberedFlow<'a> {
    cluster: &'a Cluster,
    publisher: Publisher,
    published: usize,
}

impl<'a> NumberedFlow<'a> {
    pub(super) fn create(
        cluster: &'a Cluster,
        args: &Args,
        url: &str,
        guarantee: &str,
        options: &[(&str, &str)],
    ) -> io::Result<Self> {
        // One client publishes for all devices, so the default key would put every row in the same lane.
        set_flows(cluster, &[args.flow(SQL, url, guarantee, options) + "order_by = '${topic}'"])?;
        Ok(NumberedFlow { cluster, publisher: Publisher::new(&[cluster.mqtt(1)]), published: 0 })
    }

    /// Pauses the flow, publishes `rows` messages, and measures from resuming it until it has sent them.
    pub(super) fn drain(&mut self, rows: usize) -> io::Result<Throughput> {
        let (cluster, first) = (self.cluster, self.published);
        let total = counter(cluster, "sent").unwrap_or(0) + rows;
        self.command("pause")?;
        while self.published < first + rows {
            let end = (first + rows).min(self.published + MAX_BACKLOG);
            self.publisher.publish(self.published..end, encode)?;
            self.published = end;
            // The worker may send a few rows before it learns of the pause.
            await_counters(cluster, &["sent", "waiting"], total - (first + rows - end))?;
        }
        let backlog = total - counter(cluster, "sent").unwrap_or(0);
        let (cpu, began) = (CpuTimer::start(&cluster.pids()), Instant::now());
        self.command("resume")?;
        await_counters(cluster, &["sent"], total)?;
        Ok(Throughput::new(backlog, began, &cpu))
    }

    /// Like [`drain`](Self::drain), after a warm-up. `count` returns the target's rows, and their distinct numbers.
    fn measure(mut self, rows: usize, count: impl Fn() -> Vec<String>) -> io::Result<Throughput> {
        self.drain(WARM_UP_ROWS)?;
        let measured = self.drain(rows)?;
        verify_output(self.published, &count())?;
        Ok(measured)
    }

    fn command(&self, verb: &str) -> io::Result<()> {
        match http::post(self.cluster.api(1), &format!("/api/v1/flows/flow0/{verb}"), "")? {
            (200, _) => Ok(()),
            (status, body) => Err(io::Error::other(format!("cannot {verb} the flow: {status} {body}"))),
        }
    }
}

fn encode(out: &mut Vec<u8>, number: usize, packet_id: u16) {
    let (topic, payload) =
        (format!("load/pair/{}", number % DEVICES), format!("{{\"n\":{number},{}", &PAYLOAD[1..]));
    Template::verbatim(&topic, 1, payload.as_bytes()).write(out, packet_id, Stamp::default());
}

/// Puts a proxy in front of `server`, and returns it with a URL that leads through it.
fn remote(url: &str, server: SocketAddr, round_trip: Duration) -> io::Result<(DelayProxy, String)> {
    let proxy = DelayProxy::start(server, round_trip)?;
    let url = url.replace(&server.to_string(), &proxy.address().to_string());
    Ok((proxy, url))
}

fn count_rows(table: &str) -> String {
    format!("SELECT count(*), count(DISTINCT n) FROM {table}")
}

fn count_postgres(database: &Postgres) -> Vec<String> {
    database.query(&count_rows("flow0"))
}

pub(super) fn local_postgres(
    cluster: &Cluster,
    args: &Args,
    guarantee: &str,
    report: &mut Report,
) -> io::Result<()> {
    let database = start_postgres()?;
    let flow = NumberedFlow::create(cluster, args, &database.url(), guarantee, &[])?;
    let measured = flow.measure(args.scaled(LOCAL_ROWS), || count_postgres(&database))?;
    let title = format!("backlog: PostgreSQL, guarantee `{guarantee}`");
    report.throughput(&title, measured, Some(LOCAL_MIN_PER_SECOND));
    Ok(())
}

pub(super) fn remote_postgres(cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    let database = start_postgres()?;
    let (_proxy, url) = remote(&database.url(), database.server.address, REMOTE_RTT)?;
    let flow = NumberedFlow::create(cluster, args, &url, "node", &[])?;
    let measured = flow.measure(args.scaled(REMOTE_ROWS), || count_postgres(&database))?;
    let title = format!("backlog: PostgreSQL, {} ms RTT", REMOTE_RTT.as_millis());
    report.throughput(&title, measured, Some(REMOTE_MIN_PER_SECOND));
    Ok(())
}

pub(super) fn remote_redis(cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    let redis = installed("Redis", Redis::start())?;
    let (_proxy, url) = remote(&redis.url(), redis.server.address, REMOTE_RTT)?;
    let flow = NumberedFlow::create(cluster, args, &url, "node", &[])?;
    let measured =
        flow.measure(args.scaled(REMOTE_ROWS), || redis.run(&["EVAL", COUNT_STREAM, "1", "flow0"]))?;
    let title = format!("backlog: Redis, {} ms RTT", REMOTE_RTT.as_millis());
    report.throughput(&title, measured, Some(REMOTE_MIN_PER_SECOND));
    Ok(())
}

pub(super) fn remote_mysql(cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    let database = installed("MySQL", MySql::start())?;
    database.query("CREATE TABLE custom (topic longtext, n double, temp double)");
    let (_proxy, url) = remote(&database.url(), database.server.address, MYSQL_RTT)?;
    let mut measure = |statement: &str, table: &str, option: (&str, &str)| {
        let flow = NumberedFlow::create(cluster, args, &url, "node", &[option])?;
        let measured = flow.measure(args.scaled(MYSQL_ROWS), || database.query(&count_rows(table)))?;
        let title = format!("backlog: MySQL, {} ms RTT, {statement}", MYSQL_RTT.as_millis());
        report.throughput(&title, measured, None);
        io::Result::Ok(measured.per_second)
    };
    let generated = measure("generated INSERT", "readings", ("table", "readings"))?;
    let custom = measure("`sql`", "custom", ("sql", "INSERT INTO custom VALUES (${topic}, ${n}, ${temp})"))?;
    report.ratio("`sql` ÷ generated INSERT", custom / generated, MYSQL_MIN_RATIO);
    Ok(())
}
