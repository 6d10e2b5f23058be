//! A Kafka topic. Offsets are committed for a group that has no members: the cluster ensures that there is one reader,
//! and its successor need not wait for a session timeout.
//!
//! A background task does all I/O, so `next` and `done` only wait for shared state and are cancel-safe.

mod positions;
mod reader;
mod state;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::{Done, Group, Loss, NAMES, Next, Source, SourceError};
use crate::kafka::client::Task;
use crate::kafka::endpoint::Endpoint;
use crate::kafka::{check_topic, topics};
use crate::{BadTarget, Context, Options};
use positions::Positions;
use reader::Reader;
use state::State;

/// How long `next` waits for records.
const IDLE: Duration = Duration::from_millis(500);

struct Topic {
    reader: Arc<Reader>,
    /// Started by the first `next`.
    task: Option<Task>,
}

pub fn source(
    mut options: Options,
    topic: &str,
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let endpoint = Endpoint::take(&mut options)?;
    if !options.shape.path().trim_matches('/').is_empty() {
        return Err(BadTarget::url("cannot have a path: specify the topic in FROM"));
    }
    check_topic(topic).map_err(|error| BadTarget::option(NAMES, error))?;
    let Group { name: group, from_start } = Group::take(&mut options, flow)?;
    options.finish(&[&Group::KNOWN[..], &endpoint.known()].concat())?;
    let state = watch::Sender::new(State::new(Positions::new(topic, &group, from_start)));
    let reader = Reader { endpoint, context: Arc::clone(context), topic: topic.to_owned(), group, state };
    Ok(Box::new(Topic { reader: Arc::new(reader), task: None }))
}

impl Source for Topic {
    fn next(&mut self, max: usize) -> Next<'_> {
        let reader = &self.reader;
        self.task.get_or_insert_with(|| Task::spawn(Arc::clone(reader).run()));
        Box::pin(async move {
            let _ = timeout(IDLE, reader.wait_until(|state| state.has_records() || state.error().is_some()))
                .await;
            let records = reader.update(|state| state.take_records(max));
            match reader.state.borrow().error() {
                Some(why) if records.is_empty() => Err(SourceError::Read(reader.endpoint.locate(why))),
                _ => Ok(records),
            }
        })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        let reader = &self.reader;
        Box::pin(async move {
            let version = reader.update(|state| {
                state.positions.done(upto);
                state.positions.version()
            });
            let _ = timeout(reader.endpoint.timeout, reader.wait_for_commit(version)).await;
            let state = reader.state.borrow();
            if state.committed >= version {
                return Ok(());
            }
            let why = state.commit_obstacle().map_or_else(|| reader.endpoint.timed_out(), str::to_owned);
            Err(SourceError::Acknowledge(reader.endpoint.locate(&why)))
        })
    }

    fn check(&mut self) -> Done<'_> {
        let Reader { endpoint, context, topic, .. } = &*self.reader;
        Box::pin(async move {
            topics::check(endpoint, context, Some(topic.clone()), true).await.map_err(SourceError::Read)
        })
    }

    fn checkpoint(&self) -> Option<String> {
        self.reader.state.borrow().positions.checkpoint()
    }

    fn resume(&mut self, checkpoint: &str) {
        self.reader.update(|state| state.positions.resume(checkpoint));
    }

    fn take_loss(&mut self) -> Option<Loss> {
        self.reader.update(|state| state.positions.take_loss())
    }
}
