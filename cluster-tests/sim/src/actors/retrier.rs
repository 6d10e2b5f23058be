//! Publishes orders with a `msg-id` to a stream with a short deduplication window, and repeats them within and after it.

use std::io;

use super::cast::{self, ORDERS_MAX, RETRIER};
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId};
use cluster_tests::mqtt::{Options, Prop, Props, Publish, prop};

/// How many of the latest orders it repeats on a new connection, and from how many it picks later.
const REPEATED_AT_ONCE: u64 = 3;
const REPEATED_LATER: u64 = 30;

struct Retrier {
    orders: u64,
    publishes: u64,
    stage: Stage,
}

pub async fn run(stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut retrier = Retrier { orders: 0, publishes: 0, stage };
    while retrier.stage.phases.now() == Phase::Faults {
        let node = retrier.stage.any_node();
        let client = Client::connect(RETRIER, node, &Options::v5(RETRIER), None, &retrier.stage).await;
        if let Some(mut client) = client {
            let how = retrier.attend(&mut client).await;
            client.end(how).await;
        }
        retrier.stage.pause(20, 200).await;
    }
    Ok(())
}

impl Retrier {
    async fn attend(&mut self, client: &mut Client) -> io::Result<Parting> {
        for order in self.orders.saturating_sub(REPEATED_AT_ONCE)..self.orders {
            self.publish(client, order).await?;
        }
        while self.stage.phases.now() == Phase::Faults && self.orders < ORDERS_MAX {
            let order = if self.orders > 0 && self.stage.rng.chance(50) {
                self.stage.rng.between(self.orders.saturating_sub(REPEATED_LATER), self.orders)
            } else {
                self.orders += 1;
                self.orders - 1
            };
            self.publish(client, order).await?;
            self.stage.pause(100, 400).await;
        }
        Ok(Parting::Polite)
    }

    async fn publish(&mut self, client: &mut Client, order: u64) -> io::Result<()> {
        self.publishes += 1;
        let message = MessageId { publisher: RETRIER, number: self.publishes * ORDERS_MAX + order };
        let props =
            Props::default().with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), order.to_string()));
        client.note(Event::Ordering { message });
        let topic = cast::topic(message);
        client.publish(Publish { topic, payload: message.payload(), props, ..Publish::default() }).await
    }
}
