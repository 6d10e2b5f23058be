//! The operations that run beside the crowds: a backup, an archive, a group change, a stream export or heavy flows.

use std::io::{self, Read as _};
use std::thread;
use std::time::{Duration, Instant};

use cluster_tests::load::{low_priority, own_thread};
use cluster_tests::mqtt::{self, Client, Publish};
use cluster_tests::{http, wait};
use serde_json::json;

use super::fleet::Fleet;
use super::greedy::{self, Keys};
use super::site::{Site, login};
use super::tally::Tally;

/// Bounds the operations that walk the whole fleet, and so outlast the crowds.
const FLEET_TIMEOUT: Duration = Duration::from_secs(30);
/// A group change has ended once the sessions have not grown for this long.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
/// A download reads 1 MB/s.
const READ_BYTES: u64 = 100_000;
const READ_INTERVAL: Duration = Duration::from_millis(100);
const EXPORT_READERS: usize = 90;
const HEAVY_FLOWS: usize = 40;
const BATCH_INTERVAL: Duration = Duration::from_millis(200);

/// A JSON document of about 20 bytes per row.
pub fn document(rows: usize) -> Vec<u8> {
    let rows = vec![r#"{"a":12345,"b":"x"}"#; rows].join(",");
    format!(r#"{{"id":1,"rows":[{rows}]}}"#).into()
}

/// Creates what the operation needs. `site` is the greedy user's.
pub fn prepare(site: Site<'_>, operation: &str) -> io::Result<()> {
    match operation {
        "export" => {
            site.command(&["stream", "add", "pictures", "pictures"])?;
            store_pictures(site).map_err(|error| io::Error::other(format!("cannot store pictures: {error}")))
        }
        "flows" => (0..site.scaled(HEAVY_FLOWS)).try_for_each(|n| {
            let statement = format!(
                "SELECT r.a AS a FROM \"batches\" CROSS JOIN UNNEST(payload.rows) AS r WHERE r.b = 'fault-{n}'"
            );
            site.command(&["flow", "add", &format!("pick{n}"), &statement, "--to", "topic:rows"])
        }),
        _ => Ok(()),
    }
}

fn store_pictures(site: Site<'_>) -> mqtt::Result<()> {
    let mut camera = Client::connect(site.mqtt, &login(greedy::USER, "camera"))?;
    (0..site.scaled(200)).try_for_each(|_| camera.publish("pictures", vec![0xff; 50_000], 1).map(drop))
}

pub struct Operation<'a> {
    pub site: Site<'a>,
    pub keys: &'a Keys,
    pub fleet: Fleet,
    /// When the crowds stop.
    pub end: Instant,
}

impl Operation<'_> {
    pub fn run(&self, operation: &str) -> io::Result<Tally> {
        // Threads inherit the priority.
        low_priority(own_thread());
        let deadline = Instant::now() + FLEET_TIMEOUT;
        match operation {
            "backup" => self.back_up(deadline),
            // The nodes write to the archive by themselves.
            "archive" => Ok(self.fleet.reconnect(self.site, deadline)),
            "groups" => self.change_groups(deadline),
            "export" => self.export(),
            "flows" => Ok(self.feed_flows()),
            _ => unreachable!("{operation} does not run beside the crowds"),
        }
    }

    /// Reads a response slowly, until it ends or `is_over` returns true.
    fn download(
        &self,
        key: Option<&str>,
        path: &str,
        tally: &mut Tally,
        is_over: impl Fn() -> bool,
    ) -> io::Result<()> {
        let read = || {
            let mut response: Box<dyn io::Read + Send> = match key {
                Some(key) => {
                    let headers = format!("Authorization: Bearer {key}\r\n");
                    Box::new(http::send_with_headers(&headers, "GET", self.site.api, path, "")?)
                }
                None => http::open(self.site.api, path, http::TIMEOUT)?,
            };
            let mut head = *b"HTTP/1.0 200";
            response.read_exact(&mut head)?;
            while !is_over() && io::copy(&mut response.by_ref().take(READ_BYTES), &mut io::sink())? > 0 {
                wait::pass(READ_INTERVAL);
            }
            String::from_utf8_lossy(&head[9..]).parse().map_err(io::Error::other)
        };
        count(tally, path, read())
    }

    /// The fleet reconnects meanwhile, so the backup retains the old version of each session.
    fn back_up(&self, deadline: Instant) -> io::Result<Tally> {
        thread::scope(|scope| {
            let storm = scope.spawn(|| self.fleet.reconnect(self.site, deadline));
            let mut tally = Tally::default();
            let is_over = || storm.is_finished() && Instant::now() >= self.end;
            self.download(self.keys.root.as_deref(), "/api/v1/backup", &mut tally, is_over)?;
            Ok([tally, storm.join().expect("the fleet does not panic")].into_iter().sum())
        })
    }

    /// Adds 48 subscriptions to each device, and waits until the nodes have stopped applying them.
    fn change_groups(&self, deadline: Instant) -> io::Result<Tally> {
        let mut tally = Tally::default();
        for group in ["firmware", "config", "jobs", "shadow"] {
            let filters: Vec<_> = (0..12).map(|n| format!("things/%c/{group}/topic{n}/accepted")).collect();
            for (method, suffix, body) in [
                ("PUT", "", json!({ "subscriptions": filters })),
                ("POST", "/members", json!({ "add": self.fleet.users() })),
            ] {
                let path = format!("/api/v1/groups/{group}{suffix}");
                let response = self.site.request(self.keys.root.as_deref(), method, &path, &body.to_string());
                count(&mut tally, &path, response)?;
                // The members of a refused group would get 404.
                if tally.refused() > 0 {
                    break;
                }
            }
        }
        let session_bytes = || {
            let (_, metrics) = http::get(self.site.api, "/metrics").ok()?;
            http::metric(&metrics, "rookery_memory_accounted_bytes{category=\"sessions\"}")
        };
        wait::pass(self.end.saturating_duration_since(Instant::now()));
        wait::within(deadline.saturating_duration_since(Instant::now()), || {
            let before = session_bytes();
            wait::pass(SETTLE_INTERVAL);
            (session_bytes() <= before).then_some(())
        });
        Ok(tally)
    }

    /// Many workers page through a stream at once.
    fn export(&self) -> io::Result<Tally> {
        let is_over = || Instant::now() >= self.end;
        let read_pages = |offset: usize| -> io::Result<Tally> {
            let path = format!("/api/v1/streams/pictures/messages?start=offset:{offset}");
            let mut tally = Tally::default();
            while !is_over() {
                self.download(self.keys.greedy[0].as_deref(), &path, &mut tally, is_over)?;
                wait::pass(READ_INTERVAL);
            }
            Ok(tally)
        };
        thread::scope(|scope| {
            let offsets = 0..self.site.scaled(EXPORT_READERS);
            let readers: Vec<_> = offsets.map(|offset| scope.spawn(move || read_pages(offset))).collect();
            readers.into_iter().map(|reader| reader.join().expect("a reader does not panic")).sum()
        })
    }

    /// Publishes batches of 600 kB, which every heavy flow scans.
    fn feed_flows(&self) -> Tally {
        let batch = Publish { topic: "batches".into(), payload: document(30_000), ..Publish::default() };
        let mut tally = Tally::default();
        let result =
            Client::connect(self.site.mqtt, &login(greedy::USER, "batches")).and_then(|mut client| {
                while Instant::now() < self.end {
                    client.send_publish(&batch)?;
                    tally.accepted += 1;
                    wait::pass(BATCH_INTERVAL);
                }
                Ok(())
            });
        if let Err(error) = result {
            tally.refuse(error);
        }
        tally
    }
}

/// A loaded node may refuse a request. An invalid request is an error, or the operation would silently test nothing.
fn count(tally: &mut Tally, path: &str, status: io::Result<u16>) -> io::Result<()> {
    if let Ok(status @ 400..=405) = status {
        return Err(io::Error::other(format!("{path}: HTTP {status}")));
    }
    tally.count_response(status);
    Ok(())
}
