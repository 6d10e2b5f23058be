//! Rows to a file of this node, a line for each. The file is opened for each batch, so that tools may rename it at any
//! time.

use std::fs::File;
use std::future::Future;
use std::io::{self, ErrorKind, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use rustix::fs::{Mode, OFlags, StatVfs, fstatvfs, mkdirat, open, openat};
use rustix::io::Errno;
use util::env;

use super::keys::Keys;
use super::pattern::{Encoding, Pattern};
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, Sent, Unavailable};

const BATCHING: Batching = Batching { rows: 1_000, lanes: 1 };
/// What is written at a time, bytes. A longer line is written whole.
const WRITE_MAX_BYTES: usize = 1 << 20;
/// What flows leave free on a disk, bytes, but at most a twentieth of it: the cluster's log may be there.
const FREE_MIN_BYTES: u64 = 256 << 20;

#[cfg(test)]
mod tests;

#[derive(Clone)]
struct Lines {
    file: Arc<Name>,
    /// `None`: the row as JSON.
    line: Option<Arc<Pattern>>,
    /// Whether each batch waits for the disk.
    sync: bool,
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
            "expected the name of a file below the folder flows.files_dir of each node, such as file:alerts.jsonl \
             or file:plant-1/alerts.jsonl",
        )
    })?;
    let line = options.text("line").map(|text| {
        let encoding =
            if text.trim_start().starts_with(['{', '[']) { Encoding::Json } else { Encoding::Line };
        let one_line = Some(text).filter(|text| !text.contains(['\n', '\r'])).ok_or("has to be one line")?;
        let line = Pattern::parse(&one_line, encoding, columns)?;
        if line.secrets().next().is_some() {
            Err("cannot have secrets".to_owned())
        } else {
            Ok(Arc::new(line))
        }
    });
    let line = line.transpose().map_err(|error| BadTarget::option("line", error))?;
    let sync = options.parsed("sync")?.unwrap_or(false);
    options.finish(&["line", "sync"])?;
    Ok(Box::new(Lines { file: Arc::new(file), line, sync }))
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
        BATCHING
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        Box::new(Lane { lines: self.clone(), context: context.clone() })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        items.iter().map(|item| self.line(item)).collect()
    }
}

impl Lines {
    fn line(&self, item: &Item) -> String {
        self.line.as_ref().map_or_else(|| item.row.to_json(), |line| line.render(&item.row, &Keys::default()))
    }
}

impl Lane {
    async fn send_all(&self, items: &[Item]) -> Sent {
        let Some(folder) = self.context.files.clone() else {
            return Err(Unavailable::new("flows may not write files here: set flows.files_dir of this node"));
        };
        let mut taken = 0;
        while taken < items.len() {
            let (mut text, mut count) = (String::new(), 0);
            for item in &items[taken..] {
                text.push_str(&self.lines.line(item));
                text.push('\n');
                count += 1;
                if text.len() >= WRITE_MAX_BYTES {
                    break;
                }
            }
            let (file, sync, folder) = (self.lines.file.clone(), self.lines.sync, folder.clone());
            let written = env::blocking(move || file.append(&folder, text.as_bytes(), sync)).await;
            match written {
                Ok(()) => taken += count,
                Err(stopped) => {
                    return Err(Unavailable {
                        taken: taken + stopped.lines,
                        ..Unavailable::new(stopped.why)
                    });
                }
            }
        }
        Ok(Vec::new())
    }
}

impl Action for Lane {
    fn send<'a>(&'a mut self, items: &'a [Item]) -> Pin<Box<dyn Future<Output = Sent> + Send + 'a>> {
        Box::pin(self.send_all(items))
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
    /// Appends lines. Blocks.
    fn append(&self, folder: &Path, lines: &[u8], sync: bool) -> Result<(), Stopped> {
        let shown =
            self.folders.iter().chain([&self.name]).fold(folder.to_owned(), |path, name| path.join(name));
        let stopped = |lines, why: String| Stopped { lines, why: format!("{}: {why}", shown.display()) };
        let mut file = self.open(folder).map_err(|why| stopped(0, why))?;
        // A crash or a full disk left half a line. It may be somebody else's, and tools may have read it: it stays.
        let length = file.metadata().map_err(|error| stopped(0, error.to_string()))?.len();
        let mut last = [b'\n'];
        if length > 0 {
            file.read_exact_at(&mut last, length - 1).map_err(|error| stopped(0, error.to_string()))?;
        }
        if last != [b'\n'] {
            file.write_all(b"\n").map_err(|error| stopped(0, error.to_string()))?;
        }
        write_lines(&mut file, lines).map_err(|(whole, error)| stopped(whole, error.to_string()))?;
        if sync { file.sync_data().map_err(|error| stopped(0, error.to_string())) } else { Ok(()) }
    }

    /// Opens the file and makes its folders. Follows no links below `folder`.
    fn open(&self, folder: &Path) -> Result<File, String> {
        let is_folder = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut inside = open(folder, is_folder, Mode::empty()).map_err(|error| error.to_string())?;
        if is_full(&fstatvfs(&inside).map_err(|error| error.to_string())?) {
            return Err("the disk is full; flows leave the rest to the cluster's log".to_owned());
        }
        for name in &self.folders {
            match mkdirat(&inside, name, Mode::from_raw_mode(0o750)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.to_string()),
            }
            inside = open_below(&inside, name, is_folder)?;
        }
        let flags = OFlags::RDWR | OFlags::APPEND | OFlags::CREATE | OFlags::CLOEXEC;
        // A pipe without a reader would hold everybody up.
        let file = File::from(open_below(&inside, &self.name, flags | OFlags::NONBLOCK | OFlags::NOCTTY)?);
        match file.metadata() {
            Ok(about) if about.is_file() => Ok(file),
            Ok(_) => Err("is no regular file".to_owned()),
            Err(error) => Err(error.to_string()),
        }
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

fn open_below(folder: &OwnedFd, name: &str, flags: OFlags) -> Result<OwnedFd, String> {
    openat(folder, name, flags | OFlags::NOFOLLOW, Mode::from_raw_mode(0o640)).map_err(|error| match error {
        Errno::LOOP | Errno::NOTDIR => format!("{name} is a link, or no folder: flows follow no links"),
        error => error.to_string(),
    })
}

fn is_full(disk: &StatVfs) -> bool {
    let (free, all) = (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize);
    free < FREE_MIN_BYTES.min(all / 20)
}
