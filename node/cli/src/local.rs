//! Finds the nodes on this machine, for commands that are not told which node to ask.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use config::Sources;
use rustix::process::geteuid;
use tokio::net::UnixStream;

use super::args::API_PORT;
use super::dev;

/// The configuration of the service that the packages install.
pub const SERVICE: &str = "/etc/rookery/rookery.toml";

/// A socket on which a node may listen.
#[derive(Debug, PartialEq, Eq)]
pub struct Candidate {
    path: PathBuf,
    /// A configuration names it, so its listener is trusted. Elsewhere, such as below the current directory, root or
    /// this user must listen: anyone else could have put the socket there to collect passwords.
    is_named: bool,
    stands_in: bool,
}

/// A node's socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Socket {
    pub path: PathBuf,
    /// The user id of the node.
    pub owner: u32,
    /// It belongs to another node of the cluster than the one with the default port.
    pub stands_in: bool,
}

/// The result of [`find`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The first on which a node listens.
    pub socket: Option<Socket>,
    /// One that this user has no permission to open.
    pub denied: Option<PathBuf>,
}

/// Sockets of nodes that may run on this machine: the one set in the environment, or else that of the default data
/// directory; the one of the service's configuration; and those of the development cluster with the default port.
pub fn candidates() -> Vec<Candidate> {
    let configured = [None, Some(SERVICE)].into_iter().filter_map(|file| configured(file.map(Path::new)));
    let dev = dev::sockets(API_PORT).into_iter();
    let dev = dev.map(|(port, path)| Candidate { path, is_named: false, stands_in: port != API_PORT });
    configured.chain(dev).collect()
}

/// `None`: the file is missing or cannot be read as a configuration.
fn configured(file: Option<&Path>) -> Option<Candidate> {
    let sources = Sources { file: file.map(Path::to_owned), assignments: Vec::new() };
    let effective = sources.read().ok()?;
    let path = effective.config().api_socket();
    let says_where = |path: &str| matches!(path, "node.data_dir" | "api.socket");
    let is_set = effective.keys().iter().any(|key| key.origin.is_some() && says_where(&key.path()));
    Some(Candidate { is_named: is_set && path.is_absolute(), path, stands_in: false })
}

pub async fn find(candidates: Vec<Candidate>) -> Found {
    let mut found = Found::default();
    for Candidate { path, is_named, stands_in } in candidates {
        match UnixStream::connect(&path).await {
            Ok(stream) => {
                let Ok(owner) = stream.peer_cred().map(|peer| peer.uid()) else { continue };
                if is_named || owner == 0 || owner == geteuid().as_raw() {
                    found.socket = Some(Socket { path, owner, stands_in });
                    return found;
                }
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied && is_named => {
                found.denied.get_or_insert(path);
            }
            // No node listens there.
            Err(_) => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn the_first_socket_on_which_somebody_listens_is_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name);
        drop(UnixListener::bind(path("dead")).expect("bound"));
        fs::write(path("file"), "").expect("written");
        let _living = UnixListener::bind(path("living")).expect("bound");
        let _other = UnixListener::bind(path("other")).expect("bound");
        let look = async |names: &[&str]| {
            find(
                names
                    .iter()
                    .map(|name| Candidate { path: path(name), is_named: false, stands_in: false })
                    .collect(),
            )
            .await
        };
        let socket = Socket { path: path("living"), owner: geteuid().as_raw(), stands_in: false };
        let found = look(&["none", "dead", "file", "living", "other"]).await;
        assert_eq!(found, Found { socket: Some(socket), denied: None });
        assert_eq!(look(&["none", "dead", "file"]).await, Found::default());
    }

    #[test]
    fn a_configuration_says_where_the_socket_is() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("rookery.toml");
        fs::write(&file, "[node]\ndata_dir = \"/srv/mqtt\"\n").expect("written");
        let expected = Candidate { path: "/srv/mqtt/api.sock".into(), is_named: true, stands_in: false };
        assert_eq!(configured(Some(&file)), Some(expected));
        // Relative to the working directory of the node, which is unknown.
        fs::write(&file, "[node]\ndata_dir = \"data\"\n").expect("written");
        assert!(!configured(Some(&file)).expect("good").is_named);
        assert_eq!(configured(Some(&dir.path().join("missing"))), None);
    }
}
