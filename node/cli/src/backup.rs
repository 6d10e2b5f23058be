//! `rookery backup`, and reading the backup for `rookery cluster init --restore`.

pub(super) mod copy;
mod generations;
pub(super) mod listing;

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Serialize;
use server::backup::{Backup, Header};
use state::Contents;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use util::env;

use self::generations::{Generations, Placement};
use super::args::{BackupArgs, BackupCommand, Format};
use super::client::{Api, Download};
use super::exit::{Exit, Failure};
use super::out;
use super::progress::Progress;

const PATH: &str = "/api/v1/backup";
const BUFFER_BYTES: usize = 256 << 10;
/// The extension of a backup that is still being written.
const PARTIAL: &str = "partial";

/// A backup that was written.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Saved {
    file: PathBuf,
    bytes: u64,
}

pub async fn run(args: BackupArgs, format: Format) -> Result<(), Failure> {
    match (args.command, args.file) {
        (Some(BackupCommand::Check { file }), _) => out::show(format, &check(&file)?, describe),
        (Some(BackupCommand::Copy(args)), _) => copy::run(*args, format).await,
        (Some(BackupCommand::Ls { dir }), _) => {
            out::show(format, &listing::list(&dir)?, |all| listing::table(all))
        }
        (None, Some(file)) if file == Path::new("-") => {
            if args.keep.is_some() {
                return Err(Failure::new(Exit::Usage, "--keep needs a file, not stdout"));
            }
            let api = Api::new(args.api.api);
            let mut backup = api.download(PATH).await?;
            copy(&api, &mut backup, &mut io::stdout().lock()).await.map(drop)
        }
        (None, Some(file)) => {
            let api = Api::new(args.api.api);
            let bytes = match args.keep {
                Some(keep) => rotate(&api, &file, keep).await?,
                None => save(&api, &file, args.overwrite).await?,
            };
            out::say(&format!("{}: {bytes} bytes", file.display()));
            out::done(format, &Saved { file, bytes })
        }
        (None, None) => Err(Failure::new(Exit::Usage, "specify an output file, or - for stdout")),
    }
}

async fn copy(api: &Api, backup: &mut Download, to: &mut dyn Write) -> Result<u64, Failure> {
    let mut progress = Progress::start();
    let mut bytes = 0;
    loop {
        let piece = match backup.next().await {
            Ok(Some(piece)) => piece,
            Ok(None) => break,
            // A node that finds a damaged message can only abort its response. It refuses the next one, with the reason.
            Err(aborted) if aborted.exit == Exit::Unhealthy => {
                let refused = api.download(PATH).await.err();
                return Err(refused.filter(|refused| refused.exit == aborted.exit).unwrap_or(aborted));
            }
            Err(failure) => return Err(failure),
        };
        to.write_all(&piece)?;
        bytes += piece.len() as u64;
        progress.update(&format!("received {} MiB", bytes >> 20));
    }
    to.flush()?;
    Ok(bytes)
}

/// Adds the path to an I/O error.
fn with_path(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(Exit::Error, format!("{}: {error}", path.display()))
}

/// A temporary file beside the final one. It is removed unless it was renamed.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        // Fails if it was renamed.
        let _ = fs::remove_file(&self.0);
    }
}

/// Downloads a backup next to `file`, and verifies it. Returns its size too.
async fn download(api: &Api, file: &Path) -> Result<(Partial, Header, u64), Failure> {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{:08x}.{PARTIAL}", env::random_u64() as u32));
    let path = file.with_file_name(name);
    let mut to =
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map_err(with_path(&path))?;
    let partial = Partial(path);
    let mut backup = api.download(PATH).await?;
    let bytes = copy(api, &mut backup, &mut to).await.map_err(|failure| Failure {
        message: format!("backup failed: {}: {}", partial.0.display(), failure.message),
        ..failure
    })?;
    to.sync_all().map_err(with_path(&partial.0))?;
    // Check what is on the disk, as a restore will read it.
    let backup = open(&partial.0).map_err(with_path(&partial.0))?;
    let header = backup.header().clone();
    backup.contents().map_err(with_path(&partial.0))?;
    Ok((partial, header, bytes))
}

/// Writes a backup to `file`, which appears only once it is complete. Returns its size.
async fn save(api: &Api, file: &Path, overwrite: bool) -> Result<u64, Failure> {
    let is_free = || match overwrite || fs::symlink_metadata(file).is_err() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Usage,
            format!("{} exists; use --overwrite to replace it", file.display()),
        )),
    };
    is_free()?;
    let (partial, _, bytes) = download(api, file).await?;
    is_free()?;
    fs::rename(&partial.0, file).map_err(with_path(file))?;
    let folder = folder_of(file);
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(with_path(folder))?;
    Ok(bytes)
}

/// As [`save`], but keeps the previous backups as generations.
async fn rotate(api: &Api, file: &Path, keep: u16) -> Result<u64, Failure> {
    let generations = Generations { newest: file, keep: keep.into() };
    if let Some(id) = super::cluster::fetch(api).await?.cluster_id {
        generations.make_room(&id).map_err(with_path(file))?;
    }
    let (partial, header, bytes) = download(api, file).await?;
    match generations.store(&partial.0, &header).map_err(with_path(file))? {
        Placement::Newest => Ok(bytes),
        Placement::Aside { path, owner } => Err(Failure::new(
            Exit::Unsafe,
            format!(
                "{} was not replaced: it is a backup of cluster {}, and this is the unrelated cluster {}\n\
                 the new backup is {}\n\
                 if this cluster has formed because data was lost, restore the old backup; otherwise back up under \
                 another name",
                file.display(),
                out::printable(&owner),
                out::printable(&header.cluster),
                path.display()
            ),
        )),
    }
}

pub(super) fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

pub(super) fn header_of(file: &Path) -> io::Result<Header> {
    Ok(open(file)?.header().clone())
}

/// Opens a backup, or stdin for `-`, and reads its header.
fn open(file: &Path) -> io::Result<Backup<Box<dyn Read>>> {
    let from: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    Backup::open(Box::new(BufReader::with_capacity(BUFFER_BYTES, from)))
}

/// A usage error about a file that the user named.
fn usage_error(file: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(Exit::Usage, format!("{}: {error}", file.display()))
}

/// A backup that was checked.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Checked {
    #[serde(flatten)]
    header: Header,
    /// RFC 3339.
    made_at: String,
    #[serde(flatten)]
    contents: Contents,
}

fn check(file: &Path) -> Result<Checked, Failure> {
    let backup = open(file).map_err(usage_error(file))?;
    let header = backup.header().clone();
    let contents = backup.contents().map_err(usage_error(file))?;
    Ok(Checked { made_at: made_at(&header), header, contents })
}

fn made_at(header: &Header) -> String {
    shown_time(header.made_at_ms)
}

/// Formats milliseconds since 1970 as RFC 3339.
pub(super) fn shown_time(wall_ms: u64) -> String {
    let seconds = i64::try_from(wall_ms / 1000).unwrap_or(i64::MAX);
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

fn describe(checked: &Checked) -> String {
    let Checked { header, made_at, contents } = checked;
    let Contents { stream_messages, stream_bytes, jobs, dead_letters, .. } = contents;
    let messages = |count, bytes| format!("{count}, {bytes} bytes");
    let rows = [
        ("cluster", out::printable(&header.cluster)),
        ("made", made_at.clone()),
        ("version", format!("{}, level {}", out::printable(&header.version), header.feature_level)),
        ("sessions", contents.sessions.to_string()),
        ("queued", messages(contents.queued_messages, contents.queued_bytes)),
        ("retained", messages(contents.retained_messages, contents.retained_bytes)),
        ("delayed", messages(contents.delayed_messages, contents.delayed_bytes)),
        ("streams", format!("{}, with {stream_messages} messages, {stream_bytes} bytes", contents.streams)),
        ("queues", format!("{}, with {jobs} jobs and {dead_letters} dead letters", contents.work_queues)),
        ("tenants", contents.tenants.to_string()),
        ("users", contents.users.to_string()),
        ("rules", contents.rules.to_string()),
        ("bans", contents.bans.to_string()),
        ("flows", contents.flows.to_string()),
        ("schemas", contents.schemas.to_string()),
    ];
    rows.iter().map(|(name, value)| format!("{name:<9} {value}\n")).collect()
}

/// Prints which backup is restored, and opens it for the upload; stdin for `-`.
pub async fn to_restore(file: &Path) -> Result<tokio::fs::File, Failure> {
    if file == Path::new("-") {
        return Ok(tokio::fs::File::open("/dev/stdin").await?);
    }
    let header = header_of(file).map_err(usage_error(file))?;
    let cluster = out::printable(&header.cluster);
    out::say(&format!("restoring the backup of cluster {cluster} from {}", made_at(&header)));
    tokio::fs::File::open(file).await.map_err(with_path(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_shown_as_rfc_3339() {
        let header = Header {
            cluster: String::new(),
            made_at_ms: 1_800_000_000_999,
            version: String::new(),
            feature_level: 1,
        };
        assert_eq!(made_at(&header), "2027-01-15T08:00:00Z");
        assert_eq!(made_at(&Header { made_at_ms: u64::MAX, ..header }), "");
    }
}
