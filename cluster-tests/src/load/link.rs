//! The way from the load to a broker: TCP, and on it TLS, WebSocket or both. Their cost is kept low, so that a
//! measurement shows the broker's: all that is sent at a time is one write, and without layers nothing is copied.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::{Arc, LazyLock};

use mio::net::TcpStream;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ClientConfig, ClientConnection, HandshakeKind};
use socket2::SockRef;

use super::frames::packet_length;
use crate::mqtt::Transport;
use crate::websocket::RawSocket;

const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
/// FIN and the opcode of binary frames.
const BINARY: u8 = 0x82;

/// Trusts the tests' authority. Each connection stands for a client of its own, so none resumes a session.
static TLS: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
    let mut config = crate::tls::authority().client(None, rustls::ALL_VERSIONS);
    config.resumption = Resumption::disabled();
    Arc::new(config)
});

/// Offers only X25519, as embedded TLS stacks do. A post-quantum key share would also be slow in a debug build.
static DEVICE_TLS: LazyLock<ClientConfig> = LazyLock::new(|| {
    let kx_groups = vec![aws_lc_rs::kx_group::X25519];
    let provider = CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() };
    crate::tls::authority().client_with(provider, None, rustls::ALL_VERSIONS)
});

/// The TLS configuration of one device, with its own session tickets.
pub(super) fn device_tls() -> Arc<ClientConfig> {
    let mut config = DEVICE_TLS.clone();
    config.resumption = Resumption::in_memory_sessions(16);
    Arc::new(config)
}

/// A connection that carries MQTT.
pub struct Link {
    socket: Socket,
    tls: Option<Box<ClientConnection>>,
    frames: Option<Frames>,
    /// WebSocket frames that wait for the socket or for TLS.
    framed: Vec<u8>,
    /// The last read has emptied the socket. The next bytes cause a new event.
    pub(super) is_drained: bool,
}

struct Socket {
    tcp: TcpStream,
    was_short: bool,
}

impl Read for Socket {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.tcp.read(buf);
        self.was_short = !matches!(read, Ok(length) if length == buf.len());
        read
    }
}

impl Link {
    /// Opens the layers on a connected socket that blocks.
    pub fn open(target: Transport, mut tcp: std::net::TcpStream) -> io::Result<Self> {
        let mut tls = None;
        if let Transport::Tls(address) | Transport::Wss(address) = target {
            let mut client =
                ClientConnection::new(TLS.clone(), address.ip().into()).map_err(io::Error::other)?;
            client.set_buffer_limit(None);
            while client.is_handshaking() {
                client.complete_io(&mut tcp)?;
            }
            tls = Some(Box::new(client));
        }
        let socket = Socket { tcp: TcpStream::from_std(tcp), was_short: false };
        let mut link = Link { socket, tls, frames: None, framed: Vec::new(), is_drained: false };
        if let Transport::Ws(_) | Transport::Wss(_) = target {
            link.send(&mut RawSocket::request("Sec-WebSocket-Protocol: mqtt\r\n").into_bytes())?;
            let mut answer = Vec::new();
            while !answer.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                link.read_exact(&mut byte)?;
                answer.extend(byte);
            }
            if !answer.starts_with(b"HTTP/1.1 101 ") {
                return Err(io::Error::other(format!("the broker answered {}", answer.escape_ascii())));
            }
            link.frames = Some(Frames::default());
        }
        Ok(link)
    }

    /// Wraps a non-blocking socket that may still be connecting. The TLS handshake advances with sends and reads.
    pub(super) fn dialing(tcp: TcpStream, tls: Option<ClientConnection>) -> Self {
        let (socket, tls) = (Socket { tcp, was_short: false }, tls.map(Box::new));
        Link { socket, tls, frames: None, framed: Vec::new(), is_drained: false }
    }

    pub fn tcp(&self) -> &TcpStream {
        &self.socket.tcp
    }

    /// Whether the TLS handshake resumed an earlier session.
    pub(super) fn is_resumed(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.handshake_kind() == Some(HandshakeKind::Resumed))
    }

    /// The socket, for an event queue. It does not block any more.
    pub fn polled(&mut self) -> io::Result<&mut TcpStream> {
        SockRef::from(&self.socket.tcp).set_nonblocking(true)?;
        Ok(&mut self.socket.tcp)
    }

    /// Whether something waits until the socket is writable.
    pub fn waits(&self) -> bool {
        !self.framed.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Writes as many of the packets in `out` as the socket accepts. The rest stays there or here.
    pub fn send(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        let out = if self.frames.is_some() {
            frame(out, &mut self.framed);
            out.clear();
            &mut self.framed
        } else {
            out
        };
        let Some(tls) = &mut self.tls else { return super::flush(&mut self.socket.tcp, out) };
        tls.writer().write_all(out)?;
        out.clear();
        while tls.wants_write() {
            match tls.write_tls(&mut self.socket.tcp) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                done => done?,
            };
        }
        Ok(())
    }

    /// Reads below WebSocket.
    fn receive(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = match &mut self.tls {
            None => self.socket.read(buf)?,
            Some(tls) => loop {
                match tls.reader().read(buf) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    done => break done?,
                }
                if tls.read_tls(&mut self.socket)? == 0 {
                    return Ok(0);
                }
                tls.process_new_packets().map_err(io::Error::other)?;
            },
        };
        self.is_drained = self.socket.was_short && read < buf.len();
        Ok(read)
    }
}

/// Reads MQTT.
impl Read for Link {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.receive(buf)?;
            let Some(frames) = &mut self.frames else { return Ok(read) };
            let payload = frames.unwrap(&mut buf[..read])?;
            if read == 0 || payload > 0 {
                return Ok(payload);
            }
        }
    }
}

/// Puts each packet into a frame of its own, as clients do.
fn frame(mut packets: &[u8], framed: &mut Vec<u8>) {
    while let Some(length) = packet_length(packets) {
        let (packet, rest) = packets.split_at(length.min(packets.len()));
        framed.push(BINARY);
        match length {
            0..=125 => framed.push(0x80 | length as u8),
            126..=0xFFFF => {
                framed.push(0x80 | 126);
                framed.extend((length as u16).to_be_bytes());
            }
            _ => {
                framed.push(0x80 | 127);
                framed.extend((length as u64).to_be_bytes());
            }
        }
        framed.extend(MASK);
        let start = framed.len();
        framed.extend_from_slice(packet);
        let (words, tail) = framed[start..].as_chunks_mut::<4>();
        for word in words {
            *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(MASK)).to_ne_bytes();
        }
        tail.iter_mut().zip(MASK).for_each(|(byte, mask)| *byte ^= mask);
        packets = rest;
    }
}

/// Reads the frames of a broker.
#[derive(Default)]
struct Frames {
    /// The beginning of a header.
    header: Vec<u8>,
    /// Bytes of the payload that are still to come.
    rest: usize,
}

impl Frames {
    /// Removes the headers from `bytes`, and returns how many bytes of payload are left at the front.
    fn unwrap(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (mut at, mut payload) = (0, 0);
        while at < bytes.len() {
            if self.rest > 0 {
                let length = self.rest.min(bytes.len() - at);
                bytes.copy_within(at..at + length, payload);
                (at, payload, self.rest) = (at + length, payload + length, self.rest - length);
                continue;
            }
            self.header.push(bytes[at]);
            at += 1;
            self.rest = match *self.header {
                [BINARY] | [BINARY, 126] | [BINARY, 126, _] => continue,
                [BINARY, length @ ..=125] => length.into(),
                [BINARY, 126, high, low] => u16::from_be_bytes([high, low]).into(),
                [BINARY, 127, ref length @ ..] => match length.try_into() {
                    Ok(length) => u64::from_be_bytes(length) as usize,
                    Err(_) => continue,
                },
                _ => return Err(io::Error::other(format!("the broker sent a frame {:x?}", self.header))),
            };
            self.header.clear();
        }
        Ok(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_travel_in_frames_of_their_own() {
        let long = [&[0x30, 200, 1][..], &[7; 200]].concat();
        let mut framed = Vec::new();
        frame(&[&[0xC0, 0][..], &long].concat(), &mut framed);
        let masked = |bytes: &[u8]| -> Vec<u8> {
            bytes.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect()
        };
        let first = [&[BINARY, 0x82][..], &MASK, &masked(&[0xC0, 0])].concat();
        let second = [&[BINARY, 0xFE, 0, 203][..], &MASK, &masked(&long)].concat();
        assert_eq!(framed, [first, second].concat());
    }

    #[test]
    fn frames_of_the_broker_may_arrive_in_pieces() {
        let long = [BINARY, 127, 0, 0, 0, 0, 0, 0, 0, 2, 9, 9];
        let sent = [&[BINARY, 3, 1, 2, 3, BINARY, 126, 0, 198][..], &[9; 198], &long].concat();
        for size in 1..sent.len() {
            let (mut frames, mut received) = (Frames::default(), Vec::new());
            for piece in sent.chunks(size) {
                let mut piece = piece.to_vec();
                let payload = frames.unwrap(&mut piece).expect("valid frames");
                received.extend_from_slice(&piece[..payload]);
            }
            assert_eq!(received, [&[1, 2, 3][..], &[9; 200]].concat(), "pieces of {size}");
        }
        assert!(Frames::default().unwrap(&mut [0x88, 0]).is_err());
    }
}
