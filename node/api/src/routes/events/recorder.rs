//! Samples this node's alarms and waits into its event log, and keeps alarms and administrative actions across restarts.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker::events::EventLog;
use cluster::store::DataDir;
use server::Node;
use util::env;

use crate::events::{Event, EventKind};
use crate::live::Alarm;
use crate::routes::live::LocalAlarms;
use crate::routes::sites::SiteMonitor;

const INTERVAL: Duration = Duration::from_secs(5);
/// Limits the rewrites of the file while settings change in bulk.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// How often an active alarm is rewritten, which bounds the error of its end after a crash.
const REFRESH_MS: u64 = 60_000;

/// Runs until the node stops.
pub async fn run(node: Arc<Node>, sites: Arc<SiteMonitor>) {
    let (log, mut stopping) = (node.events().clone(), node.lifecycle().stopping());
    let path: Arc<Path> = DataDir::new(&node.config().node.data_dir).events().into();
    let weak = Arc::downgrade(&node);
    drop(node);
    let (file, loading) = (path.clone(), log.clone());
    if let Err(error) = env::blocking(move || load(&file, &loading)).await
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "cannot read the event log; starting a new one");
    }
    let (mut alarms, mut active) = (LocalAlarms::default(), BTreeMap::new());
    let (mut saved, mut is_failing, mut is_running) = (0, false, true);
    let mut changes = None;
    while is_running {
        changes = changes.or_else(|| Some(weak.upgrade()?.member()?.broker.node.changes()));
        is_running = tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => false,
            () = tokio::time::sleep(INTERVAL) => true,
            // A node may be down for less than the interval.
            Some(()) = async {
                changes.as_mut()?.changed().await.ok()?;
                tokio::time::sleep(DEBOUNCE).await;
                Some(())
            } => true,
        };
        let raised = match weak.upgrade().filter(|_| is_running) {
            Some(node) => alarms.sample(&node, &sites).await,
            None => Vec::new(),
        };
        track(&log, &mut active, raised);
        let (version, file, saving) = (log.operations_version(), path.clone(), log.clone());
        if version == saved {
            continue;
        }
        match env::blocking(move || save(&file, &saving)).await {
            Ok(()) => (saved, is_failing) = (version, false),
            Err(_) if std::mem::replace(&mut is_failing, true) => {}
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "cannot write the event log; check the disk")
            }
        }
    }
}

/// Records who is throttled, once a second, for as long as the node exists.
pub async fn sample_waits(node: Weak<Node>) {
    let mut ticks = env::ticks(Duration::from_secs(1));
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        if let Some(member) = node.member() {
            node.events().sample_waits(&member.broker.node.waits);
        }
    }
}

/// `active` has the recorded state of each open period, by code and subject.
fn track(log: &EventLog, active: &mut BTreeMap<(String, String), Event>, raised: Vec<Alarm>) {
    let mut cleared = std::mem::take(active);
    for Alarm { code, subject, text, .. } in raised {
        let key = (code, subject.unwrap_or_default());
        let now = Event { active: true, ..Event::new(EventKind::Alarm, &key.0, &key.1, text) };
        let event = match cleared.remove(&key) {
            Some(known) if now.last_ms.abs_diff(known.last_ms) < REFRESH_MS => known,
            known => {
                let event = Event { first_ms: known.map_or(now.first_ms, |known| known.first_ms), ..now };
                log.record(event.clone());
                event
            }
        };
        active.insert(key, event);
    }
    for event in cleared.into_values() {
        log.record(Event { active: false, last_ms: env::wall_ms(), ..event });
    }
}

fn load(path: &Path, log: &EventLog) -> io::Result<()> {
    let mut events: Vec<Event> = serde_json::from_slice(&fs::read(path)?)?;
    events.sort_by_key(|event| event.last_ms);
    events.into_iter().for_each(|event| log.record(Event { active: false, ..event }));
    Ok(())
}

/// Without fsync, which would compete with the Raft log. The audit log's lines are the durable record.
fn save(path: &Path, log: &EventLog) -> io::Result<()> {
    let staged = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&staged)?;
    file.write_all(&serde_json::to_vec(&log.operations())?)?;
    fs::rename(staged, path)
}
