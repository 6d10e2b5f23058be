//! The traces that a node knows, and what it has written for them.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use util::env;

use super::writer::{self, Writer};
use super::{CHUNK_BYTES, Trace, Tracer};

/// Time between two writes while a trace runs.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Time between two checks whether traces are over.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// Callers that may queue. Further ones wait for a place in the queue.
const ASKS: usize = 16;

/// Used by the API, and by the calls of other nodes.
pub struct Traces {
    dir: PathBuf,
    asks: mpsc::Sender<Ask>,
}

struct Ask {
    told: Vec<Trace>,
    answer: oneshot::Sender<Vec<Trace>>,
}

/// Lines of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    pub lines: Vec<u8>,
    /// How many bytes follow.
    pub left: u64,
}

impl Traces {
    /// Continues earlier traces. `dir` need not exist. While `disk_is_short`, lines are counted instead of
    /// written.
    pub fn start(
        dir: PathBuf,
        tracer: Arc<Tracer>,
        disk_is_short: impl Fn() -> bool + Send + 'static,
        runtime: &Handle,
    ) -> Arc<Self> {
        let (asks, asked) = mpsc::channel(ASKS);
        let open = {
            let dir = dir.clone();
            move || Writer::open(dir, tracer, Box::new(disk_is_short))
        };
        env::spawn_on(runtime, async move { keep(env::blocking(open).await, asked).await });
        Arc::new(Self { dir, asks })
    }

    /// Takes over what is newer in `told`. Returns all traces known then, also removed ones. Everything
    /// recorded before is written by then.
    pub async fn exchange(&self, told: Vec<Trace>) -> Vec<Trace> {
        let (answer, known) = oneshot::channel();
        // The task ends only with the process.
        let _ = self.asks.send(Ask { told, answer }).await;
        known.await.unwrap_or_default()
    }

    /// Reads what this node wrote, from a position on.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn read(&self, name: &str, from: u64) -> io::Result<Chunk> {
        let path = writer::log_of(&self.dir, name);
        let (lines, left) = env::blocking(move || writer::read(&path, from, CHUNK_BYTES)).await?;
        Ok(Chunk { lines, left })
    }
}

async fn keep(mut writer: Writer, mut asked: mpsc::Receiver<Ask>) {
    loop {
        let pause = if writer.is_running() { WRITE_INTERVAL } else { IDLE_INTERVAL };
        let ask = match tokio::time::timeout(pause, asked.recv()).await {
            Ok(None) => return,
            Ok(ask) => ask,
            Err(_) => None,
        };
        writer = env::blocking(move || {
            writer.tick();
            if let Some(Ask { told, answer }) = ask {
                writer.learn(told);
                // The caller may have stopped waiting.
                let _ = answer.send(writer.traces());
            }
            writer
        })
        .await;
    }
}
