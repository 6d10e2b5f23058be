//! The first state of a new cluster: empty, or from a backup.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Seek as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use backlog::MessageStore;
use bytes::Bytes;
use cluster::peer::{ClusterId, Member};
use cluster::raft::Snapshots;
use cluster::store::{DataDir, SnapshotFolder};
use futures::stream::{BoxStream, StreamExt as _};
use serde_json::{Map, Value};
use state::{State, Succession};
use tokio::io::AsyncWriteExt as _;
use util::env;

use crate::archive::{Error, Restore};
use crate::backup::Backup;
use crate::disk::is_well_above;

/// How long to wait for more of an upload.
const STALL: Duration = Duration::from_secs(30);
const BUFFER_BYTES: usize = 256 << 10;

/// The content of a backup file. If it ends with an error, the backup is incomplete.
pub type BackupStream = BoxStream<'static, io::Result<Bytes>>;

/// What a new cluster starts with.
pub enum RestoreSource {
    Backup { upload: BackupStream, is_drill: bool },
    Archive(Restore),
}

/// Writes the first state of the cluster that `founder` forms to `dir`: that of the `backup`, or none. Removes the
/// remains of an earlier attempt. Returns the cluster that made the backup.
///
/// # Errors
/// An error of the disk or the upload; the backup's messages exceed `budget_bytes`, unless that is 0. See also
/// [`Backup::open`].
pub async fn begin_with(
    dir: &DataDir,
    founder: Member,
    backup: Option<RestoreSource>,
    budget_bytes: u64,
) -> io::Result<Option<ClusterId>> {
    let (cleared, messages, snapshots) = (dir.clone(), dir.messages(), dir.snapshots());
    env::blocking(move || clear(&cleared)).await?;
    let (state, ancestor) = match backup {
        None => return Ok(None),
        Some(RestoreSource::Archive(restore)) => {
            restore.run(messages, budget_bytes).await.map_err(|error| match error {
                Error::Local(error) => error,
                error => io::Error::new(io::ErrorKind::InvalidData, error),
            })?
        }
        Some(RestoreSource::Backup { upload, is_drill }) => {
            let file = receive(dir, upload).await?;
            env::blocking(move || {
                let messages = MessageStore::open(&messages)?;
                let backup = Backup::open(BufReader::with_capacity(BUFFER_BYTES, file))?;
                let ancestor: Option<ClusterId> = backup.header().cluster.parse().ok();
                let mut state = backup.restore(&messages)?;
                let id = ancestor.map(|id| id.to_string());
                succeed(&mut state, Succession { ancestor: id, is_drill, is_complete: false });
                check_budget(&messages, budget_bytes).map(|()| (state, ancestor))
            })
            .await?
        }
    };
    env::blocking(move || {
        Snapshots::in_folder(&snapshots)
            .map_err(io::Error::other)?
            .write_founding(&founder, &state.freeze())?;
        Ok(ancestor)
    })
    .await
}

/// As [`State::succeed`], and pauses the flows of a drill.
pub(crate) fn succeed(state: &mut State, succession: Succession) {
    if succession.is_drill {
        state.rewrite_flows(paused);
    }
    state.succeed(succession);
}

/// A definition that is not JSON does not run either.
fn paused(definition: &str) -> String {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(definition) else {
        return definition.to_owned();
    };
    fields.insert("paused".to_owned(), true.into());
    Value::Object(fields).to_string()
}

fn clear(dir: &DataDir) -> io::Result<()> {
    SnapshotFolder::open(&dir.snapshots()).map_err(io::Error::other)?.clear()?;
    if dir.messages().exists() {
        std::fs::remove_dir_all(dir.messages())?;
    }
    // The budget of the old store must not cut the restored one.
    if dir.messages_budget().exists() {
        std::fs::remove_file(dir.messages_budget())?;
    }
    Ok(())
}

pub(crate) fn check_budget(messages: &MessageStore, budget_bytes: u64) -> io::Result<()> {
    if budget_bytes > 0 && is_well_above(messages.disk_bytes(), budget_bytes) {
        let what = format!(
            "it has {} MiB of stored messages, and limits.max_backlog_bytes would drop all but {} MiB: raise that \
             limit, and restart this node",
            messages.disk_bytes().div_ceil(1 << 20),
            budget_bytes >> 20
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    Ok(())
}

/// An unlinked file, which disappears when it is closed.
fn nameless(dir: &DataDir) -> io::Result<File> {
    let path = dir.restore();
    let file =
        OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

async fn receive(dir: &DataDir, mut upload: BackupStream) -> io::Result<File> {
    let dir = dir.clone();
    let mut file = tokio::fs::File::from_std(env::blocking(move || nameless(&dir)).await?);
    let mut written = Ok(());
    // Read the upload to its end even if the disk is full: most clients read the response only then.
    while let Some(bytes) = tokio::time::timeout(STALL, upload.next()).await? {
        let bytes = bytes?;
        if written.is_ok() {
            written = file.write_all(&bytes).await;
        }
    }
    written?;
    file.flush().await?;
    let mut file = file.into_std().await;
    file.rewind()?;
    Ok(file)
}
