//! The files of traces: `NAME.json` describes a trace, and `NAME.log` has what this node wrote for it, one
//! JSON object a line.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::store::{create_private_dir, remove_if_present, replace_private};
use tracing::warn;
use util::env;

use super::active::Active;
use super::{FILE_MAX_BYTES, KNOWN_MAX, Phase, Trace, Tracer, is_name};

/// All known traces. Nothing else changes their files. Every method blocks.
pub(super) struct Writer {
    dir: PathBuf,
    tracer: Arc<Tracer>,
    traces: BTreeMap<String, Trace>,
    /// Whether the disk is so full that only necessary writes should happen.
    disk_is_short: Box<dyn Fn() -> bool + Send>,
}

pub(super) fn log_of(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.log"))
}

fn known(dir: &Path) -> io::Result<BTreeMap<String, Trace>> {
    let mut traces = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        match serde_json::from_slice::<Trace>(&fs::read(&path)?) {
            Ok(trace) if is_name(&trace.name) => drop(traces.insert(trace.name.clone(), trace)),
            _ => warn!("ignoring invalid trace file {}", path.display()),
        }
    }
    Ok(traces)
}

impl Writer {
    /// Continues the traces that ran when the node stopped.
    pub fn open(dir: PathBuf, tracer: Arc<Tracer>, disk_is_short: Box<dyn Fn() -> bool + Send>) -> Self {
        let traces = match known(&dir) {
            Ok(traces) => traces,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => {
                warn!(%error, "cannot load existing traces");
                BTreeMap::new()
            }
        };
        let mut writer = Self { dir, tracer, traces, disk_is_short };
        writer.tick();
        writer.follow();
        writer
    }

    pub fn traces(&self) -> Vec<Trace> {
        self.traces.values().cloned().collect()
    }

    pub fn is_running(&self) -> bool {
        self.traces.values().any(|trace| trace.phase == Phase::Running)
    }

    /// Takes over what is newer in the traces of an operator or another node.
    pub fn learn(&mut self, told: Vec<Trace>) {
        let mut has_news = false;
        for trace in told {
            let known = self.traces.get(&trace.name);
            let is_news = match known {
                Some(known) => trace.is_news(known),
                None => self.traces.len() < KNOWN_MAX,
            };
            if !is_news || !is_name(&trace.name) {
                continue;
            }
            let is_another = known.is_some_and(|known| known.began_ms != trace.began_ms);
            if is_another || trace.phase == Phase::Removed {
                self.forget(&trace.name);
            }
            self.save(&trace);
            self.traces.insert(trace.name.clone(), trace);
            has_news = true;
        }
        if has_news {
            self.follow();
        }
    }

    /// Writes what was recorded, and ends or removes traces whose time is over.
    pub fn tick(&mut self) {
        for active in &*self.tracer.active() {
            self.write(active);
        }
        let now_ms = env::wall_ms();
        let mut has_news = false;
        for (name, trace) in std::mem::take(&mut self.traces) {
            let phase = trace.phase;
            match trace.at(now_ms) {
                Some(trace) => {
                    if trace.phase != phase {
                        has_news = true;
                        self.save(&trace);
                    }
                    self.traces.insert(name, trace);
                }
                None => {
                    self.forget(&name);
                    self.ignoring(remove_if_present(&self.dir.join(format!("{name}.json"))));
                }
            }
        }
        if has_news {
            self.follow();
        }
    }

    /// Makes the node trace what is running.
    fn follow(&self) {
        let running = self.traces.values().filter(|trace| trace.phase == Phase::Running);
        for over in self.tracer.trace(running.cloned()) {
            let is_kept = self
                .traces
                .get(&over.trace.name)
                .is_some_and(|trace| trace.began_ms == over.trace.began_ms && trace.phase != Phase::Removed);
            if is_kept {
                self.write(&over);
            }
        }
    }

    fn write(&self, active: &Active) {
        let mut pending = active.take_pending();
        if active.is_full() || (pending.lines.is_empty() && pending.lost == 0) {
            return;
        }
        if (self.disk_is_short)() {
            pending.lost += pending.lines.lines().count() as u64;
            pending.lines.clear();
        }
        let mut remark = |what, detail| {
            let line = serde_json::to_string(&self.tracer.remark(what, detail)).unwrap_or_default();
            pending.lines.push_str(&line);
            pending.lines.push('\n');
        };
        if pending.lost > 0 {
            remark("lost", format!("{} lines: the trace buffer was full", pending.lost));
        }
        let path = log_of(&self.dir, &active.trace.name);
        let size = fs::metadata(&path).map_or(0, |file| file.len());
        if size + pending.lines.len() as u64 > FILE_MAX_BYTES {
            active.set_full();
            pending.lines.clear();
            let mib = FILE_MAX_BYTES >> 20;
            let line = self.tracer.remark("full", format!("trace stopped at the size limit of {mib} MiB"));
            pending.lines = serde_json::to_string(&line).unwrap_or_default() + "\n";
        }
        let append = || {
            create_private_dir(&self.dir)?;
            let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path)?;
            file.write_all(pending.lines.as_bytes())
        };
        if let Err(error) = append() {
            // Otherwise there would be a warning for every attempt.
            active.set_full();
            warn!(%error, "cannot write to {}: the trace has ended on this node", path.display());
        }
    }

    fn save(&self, trace: &Trace) {
        let text = serde_json::to_vec(trace).unwrap_or_default();
        let path = self.dir.join(format!("{}.json", trace.name));
        self.ignoring(create_private_dir(&self.dir).and_then(|()| replace_private(&path, &text)));
    }

    /// Removes the log of a trace.
    fn forget(&self, name: &str) {
        self.ignoring(remove_if_present(&log_of(&self.dir, name)));
    }

    /// A node does not stop because of a trace that it cannot write.
    fn ignoring(&self, result: io::Result<()>) {
        if let Err(error) = result {
            warn!(%error, "cannot write to {}", self.dir.display());
        }
    }
}

/// Reads complete lines from a position on, at most `max` bytes. Also returns how many bytes follow.
pub(super) fn read(path: &Path, from: u64, max: usize) -> io::Result<(Vec<u8>, u64)> {
    let mut file = match fs::File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Vec::new(), 0)),
        file => file?,
    };
    let size = file.metadata()?.len();
    file.seek(SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    file.take(max as u64).read_to_end(&mut bytes)?;
    bytes.truncate(bytes.iter().rposition(|b| *b == b'\n').map_or(0, |end| end + 1));
    Ok((bytes.clone(), size.saturating_sub(from + bytes.len() as u64)))
}
