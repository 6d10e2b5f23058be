//! The node's Unix socket. Anyone who can open it is an administrator.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::UnixListener;

/// Only the user that the node runs as, and root.
const MODE: u32 = 0o600;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 128;

/// Why the socket cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    #[error("another process is listening on {}; stop it, or set api.socket to another path", .0.display())]
    InUse(PathBuf),
    #[error("{} exists and is not a socket; remove it, or set api.socket to another path", .0.display())]
    NoSocket(PathBuf),
    #[error("cannot listen on {}: {source}; set api.socket to a writable path", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// A listening socket. Its file is removed when this is dropped.
pub struct AdminSocket {
    pub(super) listener: UnixListener,
    path: PathBuf,
}

impl AdminSocket {
    /// Listens at this path. Replaces the socket of a dead process, and nothing else.
    ///
    /// # Errors
    /// [`SocketError`].
    pub fn bind(path: &Path) -> Result<Self, SocketError> {
        let error = |source| SocketError::Io { path: path.to_owned(), source };
        // Without the lock, two processes that start at once would both find the same dead socket.
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let folder = File::open(folder.unwrap_or(Path::new("."))).map_err(error)?;
        flock(&folder, FlockOperation::LockExclusive).map_err(|e| error(e.into()))?;
        remove_dead(path)?;
        let listener = listen(path).map_err(error)?;
        Ok(Self { listener, path: path.to_owned() })
    }
}

impl Drop for AdminSocket {
    fn drop(&mut self) {
        // If this fails, the next start replaces the file.
        let _ = fs::remove_file(&self.path);
    }
}

fn remove_dead(path: &Path) -> Result<(), SocketError> {
    let error = |source| SocketError::Io { path: path.to_owned(), source };
    match fs::symlink_metadata(path) {
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(other) => return Err(error(other)),
        Ok(found) if !found.file_type().is_socket() => return Err(SocketError::NoSocket(path.to_owned())),
        Ok(_) => {}
    }
    match UnixStream::connect(path) {
        Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(error)
        }
        Ok(_) => Err(SocketError::InUse(path.to_owned())),
        Err(other) => Err(error(other)),
    }
}

/// Sets the mode before `listen`, so that nobody can connect earlier.
fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    fs::set_permissions(path, Permissions::from_mode(MODE))?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    UnixListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("there").permissions().mode() & 0o777
    }

    #[tokio::test]
    async fn only_a_dead_socket_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("api.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("bound"));
        assert!(path.exists(), "a dead process leaves its socket");
        let socket = AdminSocket::bind(&path).expect("replaced");
        assert_eq!(mode(&path), 0o600);
        let error = AdminSocket::bind(&path).map(drop).expect_err("in use");
        assert!(matches!(error, SocketError::InUse(_)), "{error}");
        UnixStream::connect(&path).expect("still there");
        drop(socket);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn other_files_are_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("api.sock");
        fs::write(&path, "dear").expect("written");
        let error = AdminSocket::bind(&path).map(drop).expect_err("not a socket");
        assert!(matches!(error, SocketError::NoSocket(_)), "{error}");
        assert_eq!(fs::read(&path).expect("there"), b"dear");
        let long = dir.path().join("x".repeat(200));
        let error = AdminSocket::bind(&long).map(drop).expect_err("too long").to_string();
        assert!(error.contains("shorter") && error.contains("set api.socket"), "{error}");
    }
}
