//! Multiplexes the connections of many clients to one node over a Unix socket, so that they need no descriptors.
//!
//! The other end is a gateway: a thread of a node with the in-process transport, or a [`relay`](super::relay).

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self as unix, UnixListener, UnixStream};
use std::time::Duration;

use mio::{Interest, Registry, Token};

/// The time between two turns of a thread that uses [`pause`].
const TICK: Duration = Duration::from_millis(5);
/// A frame begins with the connection ID and a tag, which is one of these or the length of the data.
const HEADER_BYTES: usize = 8;
const OPEN: u32 = u32::MAX;
const CLOSE: u32 = u32::MAX - 1;
/// Bounds the work of one turn.
const READ_MAX_BYTES: u64 = 1 << 20;

/// Waits for the next turn. At a million clients, a thread that woke for each event would spend most of its time on that.
#[expect(clippy::disallowed_methods, reason = "a fixed tick batches the frames")]
pub fn pause() {
    std::thread::sleep(TICK);
}

/// An event of the connection with this ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    Open(u32),
    /// Whole MQTT packets.
    Data(u32, &'a [u8]),
    /// From a gateway, also the refusal of [`Frame::Open`]. A client sends it for every connection, even one that the
    /// gateway has closed.
    Close(u32),
}

impl<'a> Frame<'a> {
    pub fn encode(self, out: &mut VecDeque<u8>) {
        let (id, tag, data) = match self {
            Frame::Open(id) => (id, OPEN, &[][..]),
            Frame::Data(id, data) => (id, data.len() as u32, data),
            Frame::Close(id) => (id, CLOSE, &[][..]),
        };
        out.extend(&id.to_le_bytes());
        out.extend(&tag.to_le_bytes());
        out.extend(data);
    }

    /// Removes the first frame from `bytes`, if it is complete.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk()?;
        let (tag, rest) = rest.split_first_chunk()?;
        let id = u32::from_le_bytes(*id);
        let (frame, length) = match u32::from_le_bytes(*tag) {
            OPEN => (Frame::Open(id), 0),
            CLOSE => (Frame::Close(id), 0),
            length => (Frame::Data(id, rest.get(..length as usize)?), length as usize),
        };
        *bytes = &bytes[HEADER_BYTES + length..];
        Some(frame)
    }
}

/// One end of the socket. It never blocks, and buffers without bound.
pub struct Mux {
    socket: mio::net::UnixStream,
    input: Vec<u8>,
    pub output: VecDeque<u8>,
}

/// The abstract socket address of the gateway to an MQTT listener.
fn gateway(listener: SocketAddr) -> io::Result<unix::SocketAddr> {
    unix::SocketAddr::from_abstract_name(format!("rookery-gateway-{listener}"))
}

impl Mux {
    /// Connects to the gateway of an MQTT listener.
    pub fn connect(listener: SocketAddr) -> io::Result<Self> {
        Mux::new(UnixStream::connect_addr(&gateway(listener)?)?)
    }

    /// Waits as the gateway of an MQTT listener until the clients connect.
    pub fn accept(listener: SocketAddr) -> io::Result<Self> {
        Mux::new(UnixListener::bind_addr(&gateway(listener)?)?.accept()?.0)
    }

    fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let socket = mio::net::UnixStream::from_std(socket);
        Ok(Mux { socket, input: Vec::new(), output: VecDeque::new() })
    }

    pub(super) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.socket, token, Interest::READABLE | Interest::WRITABLE)
    }

    pub fn send(&mut self, frame: Frame) {
        frame.encode(&mut self.output);
    }

    /// Writes as much as the socket accepts.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.socket.write(self.output.as_slices().0) {
                Ok(written) => drop(self.output.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.output.shrink_to(READ_MAX_BYTES as usize);
        Ok(())
    }

    /// Returns the complete frames that have arrived, for [`Frame::take`]. It may leave some in the socket, so callers
    /// poll with a timeout.
    pub fn receive(&mut self) -> io::Result<Vec<u8>> {
        match (&self.socket).take(READ_MAX_BYTES).read_to_end(&mut self.input) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        let mut rest = &self.input[..];
        while Frame::take(&mut rest).is_some() {}
        let complete = self.input.len() - rest.len();
        Ok(self.input.drain(..complete).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_arrive_whole_and_in_order_before_the_end_of_the_stream() {
        let (mut near, far) = UnixStream::pair().expect("a socket pair");
        let mut mux = Mux::new(far).expect("non-blocking");
        let frames = [Frame::Open(7), Frame::Data(7, b"packet"), Frame::Close(7)];
        let mut sent = VecDeque::new();
        frames.iter().for_each(|frame| frame.encode(&mut sent));
        let sent = Vec::from(sent);
        let (head, tail) = sent.split_at(2 * HEADER_BYTES + 3);

        near.write_all(head).expect("written");
        assert_eq!(mux.receive().expect("open"), sent[..HEADER_BYTES]);
        near.write_all(tail).expect("written");
        drop(near);
        let received = mux.receive().expect("the remaining frames");
        let mut rest = &received[..];
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| Frame::take(&mut rest))), frames[1..]);
        assert!(mux.receive().is_err());
    }
}
