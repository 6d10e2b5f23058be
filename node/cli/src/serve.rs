//! `rookery serve`

use std::future::Future;
use std::io::{self, Read as _};
use std::time::Duration;

use ::config::Sources;
use api::{Mode, RunError};
use server::logging;
use server::{Allocator, Configuration, StartError};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use super::args::ServeArgs;
use super::config;
use super::exit::{Exit, Failure};

/// How long a node may take to stop once its parent is gone.
const ORPHAN_GRACE: Duration = Duration::from_secs(15);

pub fn run(args: ServeArgs) -> Result<(), Failure> {
    let sources = Sources { file: args.config, assignments: args.set };
    let read = config::load(&sources)?;
    logging::init(&read.config().log);
    for warning in read.warnings() {
        tracing::warn!("{warning}");
    }
    let configuration = Configuration::new(sources, read);
    let runtime = Allocator::runtime_builder().build()?;
    runtime.block_on(async {
        let signals = stop_signal()?;
        let parent = if args.stop_on_stdin_close { Some(stdin_closed()?) } else { None };
        let shutdown = async move {
            match parent {
                None => signals.await,
                Some(parent) => tokio::select! {
                    () = signals => {}
                    // The thread drops the sender, so this always ends with an error.
                    _ = parent => tracing::info!("the parent process closed stdin, stopping"),
                },
            }
        };
        let mode = if args.dev { Mode::Development } else { Mode::Production };
        let ended = api::run(configuration, mode, shutdown).await;
        ended.map_err(|error| {
            let exit = if matches!(error, RunError::Node(StartError::Removed(_))) {
                Exit::Removed
            } else {
                Exit::Error
            };
            Failure::new(exit, error.to_string())
        })
    })
}

/// Completes at SIGTERM or SIGINT.
pub fn stop_signal() -> io::Result<impl Future<Output = ()> + Send + 'static> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Completes when stdin is closed. The thread that watches it also exits the process if the node does not stop
/// in time: it must not outlive its parent.
fn stdin_closed() -> io::Result<oneshot::Receiver<()>> {
    let (closed, receiver) = oneshot::channel();
    #[expect(
        clippy::disallowed_methods,
        reason = "a thread of its own that nothing waits for, and a last resort"
    )]
    std::thread::Builder::new().name("parent".to_owned()).spawn(move || {
        let mut buffer = [0; 64];
        let mut stdin = io::stdin().lock();
        loop {
            match stdin.read(&mut buffer) {
                Ok(0) => break,
                Err(error) if error.kind() != io::ErrorKind::Interrupted => break,
                _ => {}
            }
        }
        drop(closed);
        std::thread::sleep(ORPHAN_GRACE);
        std::process::exit(Exit::Timeout as i32);
    })?;
    Ok(receiver)
}
