//! Where a development cluster keeps its data and logs.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use config::ApiConfig;
use rustix::process::geteuid;
use util::env;

use super::super::exit::{Exit, Failure};
use super::super::out;
use super::ports::Ports;

/// Prefix of the names of temporary directories, and of links to directories that are not temporary.
const PREFIX: &str = "rookery-dev-";
/// The folder with the secrets of flows.
const SECRETS: &str = "secrets";
/// How much of the end of a log is shown when a node fails, bytes.
const TAIL_BYTES: u64 = 2_000;

/// The cluster's directory; a temporary one is removed with it.
pub struct Folder {
    path: PathBuf,
    temporary: bool,
    /// A link through which commands find a directory that is not temporary.
    link: Option<PathBuf>,
    /// Keeps a second `rookery dev` out of a directory that is not temporary: on other ports it would overwrite the
    /// remembered ones, and take the running nodes' sockets for its own.
    _lock: Option<File>,
}

/// The API ports and sockets of the nodes in this user's development cluster that has a node on `api_port`.
pub fn sockets(api_port: u16) -> Vec<(u16, PathBuf)> {
    let mut sockets = Vec::new();
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        let is_ours = entry.metadata().is_ok_and(|found| found.uid() == geteuid().as_raw());
        if !is_ours || !entry.file_name().to_string_lossy().starts_with(PREFIX) {
            continue;
        }
        let nodes = ports_in(&entry.path());
        if nodes.iter().any(|node| node.api == api_port) {
            let socket = |node: &Ports| ApiConfig::default_socket(&entry.path().join(&node.name));
            sockets.extend(nodes.iter().map(|node| (node.api, socket(node))));
        }
    }
    sockets
}

fn ports_in(folder: &Path) -> Vec<Ports> {
    fs::read(folder.join("ports.json"))
        .ok()
        .and_then(|text| serde_json::from_slice(&text).ok())
        .unwrap_or_default()
}

impl Folder {
    /// # Errors
    /// The directory cannot be used or created.
    pub fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let fail =
            |path: &Path, error: io::Error| Failure::new(Exit::Error, format!("{}: {error}", path.display()));
        let Some(path) = path else { return Self::temporary().map_err(|e| fail(&std::env::temp_dir(), e)) };
        private_dir(path).or_else(already_there).map_err(|e| fail(path, e))?;
        let path = fs::canonicalize(path).map_err(|e| fail(path, e))?;
        let lock = lock(&path).map_err(|e| fail(&path, e))?;
        let secrets = path.join(SECRETS);
        private_dir(&secrets).or_else(already_there).map_err(|e| fail(&secrets, e))?;
        let link = std::env::temp_dir().join(format!("{PREFIX}{:016x}", env::random_u64()));
        // Without the link, commands need --api.
        let link = symlink(&path, &link).is_ok().then_some(link);
        Ok(Self { path, temporary: false, link, _lock: Some(lock) })
    }

    fn temporary() -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("{PREFIX}{:016x}", env::random_u64()));
        // Fails if it exists, since someone else then created it.
        private_dir(&path)?;
        private_dir(&path.join(SECRETS))?;
        Ok(Self { path, temporary: true, link: None, _lock: None })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A node's data directory.
    pub fn data_dir(&self, node: &str) -> PathBuf {
        self.path.join(node)
    }

    /// Where all nodes find the secrets of flows.
    pub fn secrets_dir(&self) -> PathBuf {
        self.path.join(SECRETS)
    }

    /// Opens a node's log for appending.
    pub fn log(&self, node: &str) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).open(self.log_path(node))
    }

    fn log_path(&self, node: &str) -> PathBuf {
        self.path.join(format!("{node}.log"))
    }

    /// The last lines of a node's log.
    pub fn log_tail(&self, node: &str) -> String {
        let read = || -> io::Result<Vec<u8>> {
            let mut file = File::open(self.log_path(node))?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
            let mut tail = Vec::new();
            file.take(TAIL_BYTES).read_to_end(&mut tail)?;
            Ok(tail)
        };
        String::from_utf8_lossy(&read().unwrap_or_default()).trim_end().to_owned()
    }

    /// The ports of the last run on this directory. A later run that may use any free ports prefers them, so that
    /// clients find the nodes again.
    pub fn remembered_ports(&self) -> Vec<Ports> {
        ports_in(&self.path)
    }

    pub fn remember_ports(&self, ports: &[Ports]) -> Result<(), Failure> {
        let text = serde_json::to_vec(ports).map_err(io::Error::from)?;
        fs::write(self.path.join("ports.json"), text)?;
        Ok(())
    }
}

fn private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

fn lock(folder: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).append(true).open(folder.join("dev.lock"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("in use by another `rookery dev`; stop it, or choose another --data-dir"))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn already_there(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            // A link that stays behind leads to sockets on which nobody listens.
            let _ = fs::remove_file(link);
        }
        if self.temporary
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            out::say(&format!("{} could not be removed: {error}", self.path.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_temporary_directory_is_removed_and_a_named_one_stays() {
        let folder = Folder::open(None).expect("made");
        let path = folder.path().to_owned();
        folder.log("n1").expect("opened").write_all(b"line\n").expect("written");
        assert_eq!(folder.log_tail("n1"), "line");
        assert!(folder.secrets_dir().is_dir());
        drop(folder);
        assert!(!path.exists());

        let home = tempfile::tempdir().expect("made");
        let path = home.path().join("cluster");
        let ports = vec![Ports { name: "n1".to_owned(), mqtt: 1, ws: 2, api: 3, peer: 4 }];
        Folder::open(Some(&path)).expect("made").remember_ports(&ports).expect("written");
        assert_eq!(Folder::open(Some(&path)).expect("there").remembered_ports(), ports);
    }

    #[test]
    fn the_sockets_of_a_cluster_are_found_by_the_port_of_one_of_its_nodes() {
        let home = tempfile::tempdir().expect("made");
        // Ports that no other cluster or test uses.
        for (path, api) in [(None, 11), (Some(home.path()), 21)] {
            let folder = Folder::open(path).expect("made");
            let node = |name: &str, api| Ports { name: name.to_owned(), mqtt: 1, ws: 2, api, peer: 4 };
            folder.remember_ports(&[node("n1", api), node("n2", api + 1)]).expect("written");
            let found = sockets(api);
            assert_eq!(found.len(), 2, "{found:?}");
            assert!(found[1].0 == api + 1 && found[1].1.ends_with("n2/api.sock"), "{found:?}");
            drop(folder);
            assert_eq!(sockets(api), []);
        }
    }
}
