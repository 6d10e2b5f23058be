//! Rows to a file of this node, a line for each. The file is opened for each batch, so that tools may rename it at any
//! time.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use rustix::fs::{Access, AtFlags, Mode, OFlags, StatVfs, accessat, fstatvfs, mkdirat, open, openat};
use rustix::io::Errno;
use util::env;

use super::keys::Keys;
use super::pattern::{self, EXPANSION_MAX_BYTES, Encoding, Pattern, RenderError};
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, Report};

const BATCHING: Batching = Batching::new(1_000, 1);
/// What is written at a time, bytes. A longer line is written whole.
const WRITE_MAX_BYTES: usize = 1 << 20;
/// What flows leave free on a disk, bytes, but at most a twentieth of it: the cluster's log may be there.
const FREE_MIN_BYTES: u64 = 256 << 20;

const FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);
/// Non-blocking, since opening a pipe without a reader would hang.
const FILE: OFlags =
    OFlags::RDWR.union(OFlags::APPEND).union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);

#[cfg(test)]
mod tests;

#[derive(Clone)]
struct Lines {
    file: Arc<Name>,
    /// `None`: the row as JSON.
    line: Option<Arc<Pattern>>,
    /// Whether each batch waits for the disk.
    sync: bool,
    batching: Batching,
}

/// A file below the folder of flows.
struct Name {
    folders: Vec<String>,
    name: String,
}

struct Lane {
    lines: Lines,
    context: Arc<Context>,
}

pub fn connector(mut options: Options, columns: Option<&[&str]>) -> Result<Box<dyn Connector>, BadTarget> {
    let path = options.url.split_once(':').map_or("", |(_, path)| path);
    let file = Name::parse(path).ok_or_else(|| {
        BadTarget::url(
            "expected a path relative to flows.files_dir, such as file:alerts.jsonl or \
             file:plant-1/alerts.jsonl",
        )
    })?;
    let line = options.text("line").map(|text| {
        let encoding =
            if text.trim_start().starts_with(['{', '[']) { Encoding::Json } else { Encoding::Line };
        let one_line =
            Some(text).filter(|text| !text.contains(['\n', '\r'])).ok_or("must be a single line")?;
        let line = Pattern::parse(&one_line, encoding, columns)?;
        if line.secrets().next().is_some() {
            Err("cannot contain secrets".to_owned())
        } else {
            Ok(Arc::new(line))
        }
    });
    let line = line.transpose().map_err(|error| BadTarget::option("line", error))?;
    let sync = options.parsed("sync")?.unwrap_or(false);
    let batching = BATCHING.take_linger(&mut options)?;
    options.finish(&["line", "sync", "linger_ms"])?;
    Ok(Box::new(Lines { file: Arc::new(file), line, sync, batching }))
}

impl Name {
    fn parse(path: &str) -> Option<Self> {
        let good = |name: &str| {
            !matches!(name, "" | "." | "..")
                && name.len() <= 255
                && !name.contains("${")
                && !name.contains(char::is_control)
        };
        let mut folders: Vec<String> = path.split('/').map(str::to_owned).collect();
        let name = folders.pop()?;
        (folders.len() < 16 && folders.iter().chain([&name]).all(|name| good(name)))
            .then_some(Self { folders, name })
    }
}

impl Connector for Lines {
    fn batching(&self) -> Batching {
        self.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        Box::new(Lane { lines: self.clone(), context: context.clone() })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        pattern::preview(items.iter().map(|item| self.line(item)))
    }
}

impl Lines {
    fn line(&self, item: &Item) -> Result<String, RenderError> {
        match &self.line {
            None => Ok(item.row.to_json()),
            Some(line) => line.try_render(&item.row, &Keys::default(), EXPANSION_MAX_BYTES),
        }
    }
}

impl Lane {
    fn folder(&self) -> Result<PathBuf, &'static str> {
        self.context.files.clone().ok_or("file targets are disabled: set flows.files_dir on this node")
    }

    /// An I/O error is never about a row, so it makes the target unavailable.
    async fn send_all(&self, items: &[Item]) -> Report {
        let mut report = Report::new(items.len());
        let folder = match self.folder() {
            Ok(folder) => folder,
            Err(why) => return report.unavailable(why, None),
        };
        let mut items = items.iter().enumerate();
        loop {
            let (mut text, mut rows) = (String::new(), Vec::new());
            while text.len() < WRITE_MAX_BYTES
                && let Some((row, item)) = items.next()
            {
                match self.lines.line(item) {
                    Ok(line) => {
                        text.extend([&*line, "\n"]);
                        rows.push(row);
                    }
                    Err(error) => report.reject(row, error.to_string()),
                }
            }
            if rows.is_empty() {
                return report;
            }
            let (file, sync, folder) = (self.lines.file.clone(), self.lines.sync, folder.clone());
            let stopped = env::blocking(move || file.append(&folder, text.as_bytes(), sync)).await.err();
            let written = stopped.as_ref().map_or(rows.len(), |stopped| stopped.lines);
            rows[..written].iter().for_each(|row| report.deliver(*row..row + 1));
            if let Some(stopped) = stopped {
                return report.unavailable(stopped.why, None);
            }
        }
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.send_all(items))
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (file, folder) = (self.lines.file.clone(), self.folder()?);
            env::blocking(move || file.check(&folder).map_err(|why| file.about(&folder, &why))).await
        })
    }
}

/// Why not everything was written.
#[derive(Debug)]
struct Stopped {
    /// Whole lines that are in the file.
    lines: usize,
    why: String,
}

impl Name {
    /// Prefixes an error with the path of the file.
    fn about(&self, folder: &Path, why: &str) -> String {
        let path =
            self.folders.iter().chain([&self.name]).fold(folder.to_owned(), |path, name| path.join(name));
        format!("{}: {why}", path.display())
    }

    /// Appends lines. Blocks.
    fn append(&self, folder: &Path, lines: &[u8], sync: bool) -> Result<(), Stopped> {
        let stopped = |lines, why: String| Stopped { lines, why: self.about(folder, &why) };
        let mut file = self.open(folder).map_err(|why| stopped(0, why))?;
        // A crash or a full disk left half a line. It may be somebody else's, and tools may have read it: it stays.
        let length = file.metadata().map_err(|error| stopped(0, error.to_string()))?.len();
        let mut last = *b"\n";
        if length > 0 {
            file.read_exact_at(&mut last, length - 1).map_err(|error| stopped(0, error.to_string()))?;
        }
        if last != *b"\n" {
            file.write_all(b"\n").map_err(|error| stopped(0, error.to_string()))?;
        }
        let written = write_lines(&mut file, lines);
        // The lines before a write error count as delivered, so they have to be durable too.
        if sync {
            file.sync_data().map_err(|error| stopped(0, error.to_string()))?;
        }
        written.map_err(|(whole, error)| stopped(whole, error.to_string()))
    }

    /// Opens the file and makes its folders. Follows no links below `folder`.
    fn open(&self, folder: &Path) -> Result<File, String> {
        let mut inside = open_root(folder)?;
        for name in &self.folders {
            match mkdirat(&inside, name, Mode::from_raw_mode(0o750)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.to_string()),
            }
            inside = open_below(&inside, name, FOLDER).map_err(|error| describe(name, error))?;
        }
        let file = open_below(&inside, &self.name, FILE | OFlags::CREATE);
        regular(file.map_err(|error| describe(&self.name, error))?)
    }

    /// Checks that [`Self::open`] would succeed, without creating anything. Blocks.
    fn check(&self, folder: &Path) -> Result<(), String> {
        let mut opened = open_root(folder)?;
        let folders = self.folders.iter().map(|name| (name, FOLDER));
        for (name, flags) in folders.chain([(&self.name, FILE)]) {
            opened = match open_below(&opened, name, flags) {
                Ok(next) => next,
                Err(Errno::NOENT) => {
                    let access = accessat(&opened, ".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty());
                    return access.map_err(|error| format!("cannot create {name}: {error}"));
                }
                Err(error) => return Err(describe(name, error)),
            };
        }
        regular(opened).map(drop)
    }
}

/// Opens `flows.files_dir`, if its disk has room.
fn open_root(folder: &Path) -> Result<OwnedFd, String> {
    let root = open(folder, FOLDER, Mode::empty()).map_err(|error| format!("flows.files_dir: {error}"))?;
    if is_full(&fstatvfs(&root).map_err(|error| error.to_string())?) {
        return Err("the disk is full; the remaining space is reserved for the Raft log".to_owned());
    }
    Ok(root)
}

fn regular(file: OwnedFd) -> Result<File, String> {
    let file = File::from(file);
    match file.metadata() {
        Ok(about) if about.is_file() => Ok(file),
        Ok(_) => Err("is not a regular file".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Writes lines. An error comes with the number of those that were written whole.
fn write_lines(file: &mut impl Write, lines: &[u8]) -> Result<(), (usize, io::Error)> {
    let mut written = 0;
    while written < lines.len() {
        match file.write(&lines[written..]) {
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => {
                return Err((lines[..written].iter().filter(|byte| **byte == b'\n').count(), error));
            }
        }
    }
    Ok(())
}

fn open_below(folder: &OwnedFd, name: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
    openat(folder, name, flags | OFlags::NOFOLLOW, Mode::from_raw_mode(0o640))
}

fn describe(name: &str, error: Errno) -> String {
    match error {
        Errno::LOOP | Errno::NOTDIR => {
            format!("{name} is a symlink or not a directory: flows do not follow symlinks")
        }
        error => error.to_string(),
    }
}

fn is_full(disk: &StatVfs) -> bool {
    let (free, all) = (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize);
    free < FREE_MIN_BYTES.min(all / 20)
}
