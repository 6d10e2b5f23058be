//! An HTTP proxy that lets a test act at an exact point of an apply.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::ControlFlow;
use std::thread;

use cluster_tests::http;

/// Proxies to `api` until the process exits. `after_write` runs once the node has made a change, and before the client
/// learns of it; `Break` drops the response.
pub fn start(
    api: SocketAddr,
    mut after_write: impl FnMut() -> ControlFlow<()> + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    thread::spawn(move || {
        for client in listener.incoming() {
            forward(&client.expect("a connection"), api, &mut after_write).expect("forwarded");
        }
    });
    address
}

fn forward(
    mut client: &TcpStream,
    api: SocketAddr,
    after_write: &mut dyn FnMut() -> ControlFlow<()>,
) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let head: Vec<_> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = head.iter().flat_map(|line| line.split(' '));
    let (Some(method), Some(path)) = (words.next(), words.next()) else { return Ok(()) };
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let body = io::read_to_string(reader.take(length.unwrap_or(0)))?;
    let (status, response) = http::request(method, api, path, &body)?;
    let is_write = method != "GET" && !body.contains(r#""dry_run":true"#);
    if is_write && status == 200 && after_write().is_break() {
        return Ok(());
    }
    let length = response.len();
    client.write_all(
        format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{response}")
            .as_bytes(),
    )
}
