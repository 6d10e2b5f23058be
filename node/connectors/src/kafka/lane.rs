//! Sends batches, and remembers what became of each row until the batch is done.
//!
//! A batch that is sent again after a time-out has rows that the sender still holds, or that Kafka has taken after all.
//! These are not sent twice.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use futures::FutureExt;
use krafka::producer::DeliveryHandle;
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::Kafka;
use super::producer::{Sender, Trouble, trouble};
use crate::{Action, Context, Item, Rejected, Sent, Unavailable};

pub struct Lane {
    kafka: Arc<Kafka>,
    context: Arc<Context>,
    sender: Option<Sender>,
    /// The rows of the batch, as far as they were looked at.
    rows: VecDeque<Row>,
}

struct Row {
    id: Arc<str>,
    state: RowState,
}

enum RowState {
    Pending,
    /// Brokers refuse whole requests. This row was in one, and goes again in a request of its own.
    PendingAlone,
    InFlight {
        answer: DeliveryHandle,
        is_alone: bool,
    },
    Acknowledged,
    Rejected(String),
}

impl Row {
    fn is_done(&self) -> bool {
        matches!(self.state, RowState::Acknowledged | RowState::Rejected(_))
    }
}

impl Lane {
    pub fn new(kafka: Arc<Kafka>, context: Arc<Context>) -> Self {
        Self { kafka, context, sender: None, rows: VecDeque::new() }
    }

    async fn deliver(&mut self, items: &[Item]) -> Sent {
        let is_known = self.rows.len() <= items.len()
            && self.rows.iter().zip(items).all(|(row, item)| row.id == item.id);
        if !is_known {
            self.disconnect();
            self.rows.clear();
        }
        for item in items.iter().skip(self.rows.len()) {
            self.rows.push_back(Row { id: Arc::clone(&item.id), state: RowState::Pending });
        }
        let patience = self.kafka.endpoint.patience;
        let end = match timeout(patience, self.deliver_all(items)).await {
            Ok(end) => end,
            Err(_) => self.settle().map_err(|trouble| self.told(&trouble)).and_then(|()| {
                let failure = self.sender.as_ref().and_then(Sender::failure);
                let failure = failure.map(|why| format!("; {why}")).unwrap_or_default();
                Err(format!("no answer in {} ms{failure}", patience.as_millis()))
            }),
        };
        let taken = self.rows.iter().position(|row| !row.is_done()).unwrap_or(self.rows.len());
        let rejected = self.rows.drain(..taken).enumerate().filter_map(|(index, row)| match row.state {
            RowState::Rejected(why) => Some(Rejected { index, why }),
            _ => None,
        });
        let rejected = rejected.collect();
        match end {
            Err(why) if !self.rows.is_empty() => {
                let (host, port) = &self.kafka.endpoint.servers.list[0];
                let why = format!("kafka {host}:{port}: {why}");
                Err(Unavailable { taken, rejected, why, retry_after: None })
            }
            _ => Ok(rejected),
        }
    }

    /// Returns when Kafka has answered for all rows.
    async fn deliver_all(&mut self, items: &[Item]) -> Result<(), String> {
        while !self.rows.iter().all(Row::is_done) {
            let sender = match &self.sender {
                Some(sender) => sender,
                None => self.sender.insert(Sender::connect(&self.kafka, &self.context).await?),
            };
            let handed = hand_over(&self.kafka, sender, &mut self.rows, items).await;
            if handed.is_ok() {
                sender.flush().await;
            }
            let settled = self.settle();
            handed.and(settled).map_err(|trouble| self.told(&trouble))?;
        }
        Ok(())
    }

    /// Notes the answers that have come.
    fn settle(&mut self) -> Result<(), Trouble> {
        let mut end = Ok(());
        for row in &mut self.rows {
            let RowState::InFlight { answer, is_alone } = &mut row.state else { continue };
            // Tokio would show only the first hundred answers to a task that does not pause.
            let Some(answer) = unconstrained(answer).now_or_never() else { continue };
            row.state = match answer.map_err(|error| trouble(&error)) {
                Ok(_) => RowState::Acknowledged,
                Err(Trouble::Refused(why)) if *is_alone => RowState::Rejected(why),
                Err(Trouble::Refused(_)) => RowState::PendingAlone,
                Err(trouble) => {
                    end = end.and(Err(trouble));
                    RowState::Pending
                }
            };
        }
        end
    }

    /// The words of an error that is no row's fault.
    fn told(&mut self, trouble: &Trouble) -> String {
        if matches!(trouble, Trouble::Ended(_)) {
            self.disconnect();
        }
        trouble.to_string()
    }

    /// Ends the sender. What it holds has to be sent again.
    fn disconnect(&mut self) {
        self.sender = None;
        for row in &mut self.rows {
            if matches!(row.state, RowState::InFlight { .. }) {
                row.state = RowState::Pending;
            }
        }
    }
}

/// Gives the sender the rows that it does not have: first all, then one by one those that need a request of their own.
async fn hand_over(
    kafka: &Kafka,
    sender: &Sender,
    rows: &mut VecDeque<Row>,
    items: &[Item],
) -> Result<(), Trouble> {
    let is_alone = !rows.iter().any(|row| matches!(row.state, RowState::Pending));
    for (row, item) in rows.iter_mut().zip(items) {
        let is_next = if is_alone {
            matches!(row.state, RowState::PendingAlone)
        } else {
            matches!(row.state, RowState::Pending)
        };
        if !is_next {
            continue;
        }
        let handed = match kafka.record(item) {
            Ok(record) => sender.enqueue(record).await,
            Err(why) => Err(Trouble::Refused(why)),
        };
        row.state = match handed {
            Ok(answer) => RowState::InFlight { answer, is_alone },
            Err(Trouble::Refused(why)) => RowState::Rejected(why),
            Err(trouble) => return Err(trouble),
        };
        if is_alone {
            break;
        }
    }
    Ok(())
}

impl Action for Lane {
    fn send<'a>(&'a mut self, items: &'a [Item]) -> Pin<Box<dyn Future<Output = Sent> + Send + 'a>> {
        Box::pin(self.deliver(items))
    }
}
