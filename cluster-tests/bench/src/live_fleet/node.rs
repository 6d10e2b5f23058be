//! A node process with the in-process transport, and the gateway thread through which the fleet reaches it.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster_tests::load::mux::{self, Frame, Mux};
use config::Sources;
use net::in_memory::{self, Clients, Connection};
use rustix::process::{Signal, set_parent_process_death_signal};
use server::{Allocator, Configuration};
use tokio::signal::unix::{SignalKind, signal};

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
    Allocator::configure();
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
    Allocator::runtime_builder().build()?.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let shutdown = async move {
            terminate.recv().await;
        };
        api::run(Configuration::new(sources, read), api::Mode::Production, shutdown)
            .await
            .map_err(io::Error::other)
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
    let mut clients = Mux::accept(listener)?;
    let mut gateway = Gateway { listener, outbox: Arc::default(), connections: HashMap::new() };
    loop {
        mux::pause();
        let received = clients.receive()?;
        let mut rest = &received[..];
        in_memory::batch(|| {
            while let Some(frame) = Frame::take(&mut rest) {
                gateway.handle(frame);
            }
        });
        clients.output.append(&mut gateway.outbox.lock());
        clients.flush()?;
    }
}

struct Gateway {
    listener: SocketAddr,
    outbox: Arc<Outbox>,
    connections: HashMap<u32, Connection>,
}

impl Gateway {
    fn handle(&mut self, frame: Frame) {
        match frame {
            Frame::Open(id) => {
                let connection = Connection::new(id, self.outbox.clone());
                match connection.connect(self.listener) {
                    Ok(()) => drop(self.connections.insert(id, connection)),
                    Err(_) => self.outbox.ended(id),
                }
            }
            Frame::Data(id, packets) => {
                if let Some(connection) = self.connections.get(&id) {
                    connection.send(packets);
                }
            }
            Frame::Close(id) => {
                if let Some(connection) = self.connections.remove(&id) {
                    connection.close();
                }
            }
        }
    }
}
