//! A node process with the in-process transport, and the gateway thread through which the fleet reaches it.

use std::collections::{HashMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_tests::load::mux::{Frame, Mux};
use config::Sources;
use mio::{Events, Poll};
use net::in_memory::{Clients, Connection};
use rustix::process::{Signal, set_parent_process_death_signal};
use server::{Allocator, Configuration};
use tokio::signal::unix::{SignalKind, signal};

/// How long the node's output may wait for the gateway. Waking it for each packet would cost more than the packet.
const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// The options of `rookery serve` that the harness uses.
#[derive(clap::Args)]
pub struct Args {
    #[arg(long)]
    config: PathBuf,
    #[arg(long)]
    set: Vec<String>,
}

/// Runs a node as `rookery serve` does, until SIGTERM.
pub fn serve(args: Args) -> io::Result<()> {
    // A release build of the driver aborts on a panic, without stopping its nodes.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    Allocator::disable_huge_pages();
    Allocator::limit_page_reclaim();
    server::logging::abort_on_panic();
    let sources = Sources { file: Some(args.config), assignments: args.set };
    let read = sources.read().map_err(|error| io::Error::other(format!("{error:?}")))?;
    server::logging::init(&read.config().log);
    let listener = read.config().listeners.tcp.bind.ok_or_else(|| io::Error::other("no TCP listener"))?;
    std::thread::Builder::new().name("gateway".into()).spawn(move || {
        if let Err(error) = gateway(listener) {
            eprintln!("the gateway has stopped: {error}");
        }
    })?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let shutdown = async move {
            terminate.recv().await;
        };
        api::run(Configuration::new(sources, read), shutdown).await.map_err(io::Error::other)
    })
}

/// The frames that the node's threads have written since the gateway's last turn.
#[derive(Default)]
struct Outbox(Mutex<VecDeque<u8>>);

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, VecDeque<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clients for Outbox {
    fn receive(&self, id: u32, bytes: &[u8]) {
        Frame::Data(id, bytes).encode(&mut self.lock());
    }

    fn ended(&self, id: u32) {
        Frame::Close(id).encode(&mut self.lock());
    }
}

fn gateway(listener: SocketAddr) -> io::Result<()> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(1);
    let mut mux = Mux::accept(listener, poll.registry())?;
    let outbox = Arc::new(Outbox::default());
    let mut connections = HashMap::new();
    loop {
        match poll.poll(&mut events, Some(FLUSH_INTERVAL)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            result => result?,
        }
        let received = mux.receive()?;
        let mut rest = &received[..];
        while let Some(frame) = Frame::take(&mut rest) {
            match frame {
                Frame::Open(id) => {
                    let connection = Connection::new(id, outbox.clone());
                    match connection.connect(listener) {
                        Ok(()) => drop(connections.insert(id, connection)),
                        Err(_) => outbox.ended(id),
                    }
                }
                Frame::Data(id, packets) => {
                    if let Some(connection) = connections.get(&id) {
                        connection.send(packets);
                    }
                }
                Frame::Close(id) => {
                    if let Some(connection) = connections.remove(&id) {
                        connection.close();
                    }
                }
            }
        }
        mux.output.append(&mut outbox.lock());
        mux.flush()?;
    }
}
