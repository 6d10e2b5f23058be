//! Sends each batch as a pipeline, and reports an outcome for each row.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::redis::{Value, cmd};
use futures::future::BoxFuture;

use super::{Cause, Client, Error, Limits, Redis, Scope};
use crate::{Action, Context, Item, Report};

pub struct Lane {
    redis: Arc<Redis>,
    client: Client,
}

impl Lane {
    pub fn new(redis: Arc<Redis>, context: &Arc<Context>) -> Self {
        Self { client: Client::new(&redis.endpoint, context).with_replication(redis.replication), redis }
    }

    async fn verify(&mut self) -> Result<(), Error> {
        let server = self.client.connect().await?;
        self.client.check_replicas(&server).await?;
        if let Some(stream) = self.redis.command.fixed_stream() {
            return match self.client.query(cmd("XLEN").arg(stream), Limits::default()).await {
                Err(error) if !error.cause.is_forbidden_command() => Err(error),
                _ => Ok(()),
            };
        }
        // Not every user or proxy allows COMMAND, so only a definite answer counts.
        let name = self.redis.command.name();
        match self.client.query(cmd("COMMAND").arg("INFO").arg(&name), Limits::default()).await {
            Ok(Value::Array(found)) if found == [Value::Nil] => {
                Err(Cause::Reply(format!("has no command {name:?}: check the option command")).at(&server))
            }
            _ => Ok(()),
        }
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let commands: Vec<_> = items.iter().map(|item| self.redis.command.build(item)).collect();
            let report = report(self.client.pipeline(&commands, Limits::default()).await);
            if report.outage.is_some() {
                // The repair may be a new secret.
                self.client.reset();
            }
            report
        })
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.verify().await.map_err(|error| error.to_string()) })
    }
}

fn report(results: Vec<Result<Value, Error>>) -> Report {
    let mut report = Report::new(results.len());
    // The rows that each broken connection has left without a reply.
    let mut unanswered: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (row, result) in results.into_iter().enumerate() {
        let Err(error) = result else {
            report.deliver(row..row + 1);
            continue;
        };
        match error.cause.scope() {
            Scope::Row => report.reject(row, error.cause.to_string()),
            Scope::Target if report.outage.is_some() => {}
            Scope::Target => report = report.unavailable(error.to_string(), None),
            Scope::Unknown if error.cause.code().is_some() => report.fail([row], &error.to_string()),
            Scope::Unknown => unanswered.entry(error.to_string()).or_default().push(row),
        }
    }
    for (why, rows) in unanswered {
        report.fail(rows, &why);
    }
    report
}
