//! Opens TCP connections to the addresses that the node allows.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::Reach;

/// How long connecting to one address may take.
const CONNECT: Duration = Duration::from_secs(5);

/// Resolves a name to addresses that may be reached.
///
/// # Errors
/// The name is unknown, or none of its addresses is allowed.
pub async fn resolve(reach: &Reach, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let mut refused = None;
    let mut allowed = Vec::new();
    for address in lookup_host((host, port)).await? {
        match reach.check(address.ip()) {
            Ok(()) => allowed.push(address),
            Err(why) => refused = Some(why),
        }
    }
    if allowed.is_empty() {
        let why = refused.unwrap_or_else(|| format!("{host} has no address"));
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(allowed)
}

/// Connects to the first address of `host` that answers.
///
/// # Errors
/// None answers in time, or none may be reached.
pub async fn dial(reach: &Reach, host: &str, port: u16) -> io::Result<TcpStream> {
    let mut failed = None;
    for address in resolve(reach, host, port).await? {
        match timeout(CONNECT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Ok(Err(error)) => failed = Some(io::Error::new(error.kind(), format!("{address}: {error}"))),
            Err(_) => {
                failed =
                    Some(io::Error::new(io::ErrorKind::TimedOut, format!("{address}: connection timed out")));
            }
        }
    }
    Err(failed.unwrap_or_else(|| io::Error::other("no address")))
}
