//! A minimal HTTP client for the tests. Like the CLI, it falls back to a node's Unix socket if the API requires a key and
//! none exists.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde_json::Value;

/// Above the 5 s for which a node without a lease waits before it refuses a request.
pub const TIMEOUT: Duration = Duration::from_secs(7);
/// Nodes hash passwords at a low priority, so the nodes of other tests can starve them for seconds.
const HASHING_TIMEOUT: Duration = Duration::from_secs(30);
/// How the metrics for a caller without a key begin.
const NAMES_OMITTED: &str = "# Series with names are omitted";

/// Status and body of a GET.
pub fn get(address: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    request("GET", address, path, "")
}

/// Status and body of a DELETE.
pub fn delete(address: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    request("DELETE", address, path, "")
}

/// Status and body of a PUT of JSON.
pub fn put(address: SocketAddr, path: &str, body: &str) -> io::Result<(u16, String)> {
    request("PUT", address, path, body)
}

/// Status and body of a POST of JSON.
pub fn post(address: SocketAddr, path: &str, body: &str) -> io::Result<(u16, String)> {
    request("POST", address, path, body)
}

/// The JSON body of a GET that must succeed.
#[track_caller]
pub fn document(address: SocketAddr, path: &str) -> Value {
    json(get(address, path))
}

/// The JSON body of a response.
///
/// # Panics
/// When the request failed, the status is not 200, or the body is not JSON.
#[track_caller]
pub fn json(response: io::Result<(u16, String)>) -> Value {
    let (status, body) = response.expect("a response");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}"))
}

/// Status and body of a request. `body` is JSON or empty.
pub fn request(method: &str, address: SocketAddr, path: &str, body: &str) -> io::Result<(u16, String)> {
    let (status, text) = request_without_key(method, address, path, body)?;
    let needs_key = status == 401 || text.starts_with(NAMES_OMITTED);
    if needs_key && let Some(socket) = send_to_socket(method, address, path, body, timeout(body))? {
        return read_response(socket);
    }
    Ok((status, text))
}

/// Like [`request`], as any other program on the node's machine: without the socket.
pub fn request_without_key(
    method: &str,
    address: SocketAddr,
    path: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    read_response(send(method, address, path, body)?)
}

/// Like [`get`], but returns the connection, on which each read times out after `timeout`.
pub fn open(address: SocketAddr, path: &str, timeout: Duration) -> io::Result<Box<dyn Read + Send>> {
    if let Some(socket) = send_to_socket("GET", address, path, "", timeout)? {
        return Ok(Box::new(socket));
    }
    let tcp = send("GET", address, path, "")?;
    tcp.set_read_timeout(Some(timeout))?;
    Ok(Box::new(tcp))
}

/// `None`: the node names no socket.
fn send_to_socket(
    method: &str,
    address: SocketAddr,
    path: &str,
    body: &str,
    timeout: Duration,
) -> io::Result<Option<UnixStream>> {
    let (_, me) = request_without_key("GET", address, "/api/v1/me", "")?;
    let me: Value = serde_json::from_str(&me).unwrap_or_default();
    let Some(socket) = me["socket"]["path"].as_str() else { return Ok(None) };
    let mut socket = UnixStream::connect(socket)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    socket.write_all(encode("", method, address, path, body).as_bytes())?;
    Ok(Some(socket))
}

/// Like [`request`], with an API key.
pub fn request_with_key(
    key: &str,
    method: &str,
    address: SocketAddr,
    path: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    read_response(send_with_headers(
        &format!("Authorization: Bearer {key}\r\n"),
        method,
        address,
        path,
        body,
    )?)
}

fn read_response(connection: impl Read) -> io::Result<(u16, String)> {
    let response = io::read_to_string(connection)?;
    let status = response.split(' ').nth(1).and_then(|code| code.parse().ok());
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    status.zip(body).ok_or_else(|| io::Error::other(format!("not HTTP: {response:?}")))
}

/// Sends a request and returns the connection, so that the caller can read a streamed response.
pub fn send(method: &str, address: SocketAddr, path: &str, body: &str) -> io::Result<TcpStream> {
    send_with_headers("", method, address, path, body)
}

/// Like [`send`], with more header lines, each ending in CRLF.
pub fn send_with_headers(
    headers: &str,
    method: &str,
    address: SocketAddr,
    path: &str,
    body: &str,
) -> io::Result<TcpStream> {
    let mut tcp = TcpStream::connect_timeout(&address, TIMEOUT)?;
    tcp.set_read_timeout(Some(timeout(body)))?;
    tcp.set_write_timeout(Some(TIMEOUT))?;
    tcp.write_all(encode(headers, method, address, path, body).as_bytes())?;
    Ok(tcp)
}

fn timeout(body: &str) -> Duration {
    if body.contains(r#""password""#) { HASHING_TIMEOUT } else { TIMEOUT }
}

fn encode(headers: &str, method: &str, address: SocketAddr, path: &str, body: &str) -> String {
    // HTTP/1.0: no chunks, the body ends with the connection.
    let content = if body.is_empty() {
        String::new()
    } else {
        format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len())
    };
    format!("{method} {path} HTTP/1.0\r\nHost: {address}\r\n{headers}{content}\r\n{body}")
}

/// The sum of all samples of a metric in a Prometheus exposition; `None` without samples. `wanted` is its name,
/// optionally with one label: `name{label="value"}`.
pub fn metric(exposition: &str, wanted: &str) -> Option<f64> {
    let (name, label) = wanted.split_once('{').unwrap_or((wanted, ""));
    let label = label.trim_end_matches('}');
    let samples = exposition.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let (base, labels) = series.split_once('{').unwrap_or((series, ""));
        (base == name && labels.contains(label)).then(|| value.parse::<f64>().ok())?
    });
    samples.reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::metric;

    #[test]
    fn metric_sums_over_labels() {
        let text = "# TYPE a counter\na_total{why=\"x y\"} 2\na_total{why=\"z\"} 3\nab_total 9\n";
        assert_eq!(metric(text, "a_total"), Some(5.0));
        assert_eq!(metric(text, "a_total{why=\"z\"}"), Some(3.0));
        assert_eq!(metric(text, "b_total"), None);
    }
}
