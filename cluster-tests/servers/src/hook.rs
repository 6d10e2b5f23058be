//! A web service that records what is sent to it, and fails when it is told to.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// What the service does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Status(u16),
    /// None, until it is told to do something else.
    Nothing,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub path: String,
    /// Names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: String,
    /// The status that it was answered with.
    pub status: u16,
}

impl Request {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub fn is_taken(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

struct State {
    answer: Answer,
    /// Text in a body, and the status that overrides `answer` for it.
    poison: Option<(String, u16)>,
    requests: Vec<Request>,
}

#[derive(Clone)]
struct Shared(Arc<(Mutex<State>, Condvar)>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a request and returns the status for it.
    fn take(&self, request: Request) -> u16 {
        let mut state = self.lock();
        loop {
            if let Answer::Status(status) = state.answer {
                let poison = state.poison.as_ref().filter(|(text, _)| request.body.contains(text));
                let status = poison.map_or(status, |(_, status)| *status);
                state.requests.push(Request { status, ..request });
                return status;
            }
            state = self.0.1.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Answers the requests of one connection.
    fn serve(&self, mut stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().expect("a socket"));
        while let Some((request, version)) = read(&mut reader) {
            let status = self.take(request);
            let answer = format!("HTTP/1.1 {status} as told\r\nContent-Length: 0\r\n\r\n");
            // With 1.0, the end of the connection ends the answer.
            if stream.write_all(answer.as_bytes()).is_err() || version == "HTTP/1.0" {
                return;
            }
        }
    }
}

/// The next request and its version of HTTP; `None` when the client has left.
fn read(reader: &mut BufReader<TcpStream>) -> Option<(Request, String)> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|length| *length > 0)?;
        match line.trim_end() {
            "" => break,
            line => lines.push(line.to_owned()),
        }
    }
    let (first, headers) = lines.split_first()?;
    let mut first = first.split(' ').map(str::to_owned);
    let headers = headers.iter().filter_map(|line| line.split_once(':'));
    let headers = headers.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()));
    let mut request = Request {
        method: first.next()?,
        path: first.next()?,
        headers: headers.collect(),
        body: String::new(),
        status: 0,
    };
    let length = request.header("content-length").map_or(0, |length| length.parse().expect("a length"));
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    request.body = String::from_utf8(body).expect("text");
    Some((request, first.next()?))
}

/// The service. It runs until the test ends.
pub struct Hook {
    address: SocketAddr,
    shared: Shared,
}

impl Hook {
    /// Starts a service that takes everything.
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("bound");
        let state = State { answer: Answer::Status(204), poison: None, requests: Vec::new() };
        let shared = Shared(Arc::new((Mutex::new(state), Condvar::new())));
        let serving = shared.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.serve(stream));
            }
        });
        Hook { address, shared }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    /// Says what happens to requests from now on, and to those that wait for an answer.
    pub fn answer(&self, answer: Answer) {
        self.shared.lock().answer = answer;
        self.shared.0.1.notify_all();
    }

    /// From now on, requests whose body contains `text` get this status.
    pub fn fail_on(&self, text: &str, status: u16) {
        self.shared.lock().poison = Some((text.to_owned(), status));
    }

    /// All requests that were answered, in order.
    pub fn requests(&self) -> Vec<Request> {
        self.shared.lock().requests.clone()
    }

    /// Like [`requests`](Self::requests), but forgets them.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.shared.lock().requests)
    }
}
