//! One lane of a flow to a remote broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use ::mqtt::Version;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::Bridge;
use super::batch::{Batch, Row};
use super::form::Hops;
use super::link::Link;
use super::outbox::Ticket;
use super::site::{SiteEnd, next_attempt};
use crate::{Action, Context, Item, Release, Report};

/// The numbers of the open lanes. No two have the same one, so they have different client ids.
#[derive(Default)]
pub struct Numbers(Mutex<BTreeSet<usize>>);

struct Number {
    number: usize,
    all: Arc<Numbers>,
}

impl Numbers {
    fn take(self: &Arc<Self>) -> Number {
        let mut taken = self.0.lock();
        let number = (0..).find(|number| !taken.contains(number)).unwrap_or_default();
        taken.insert(number);
        Number { number, all: self.clone() }
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.number);
    }
}

pub struct Lane {
    bridge: Arc<Bridge>,
    context: Arc<Context>,
    /// Taken with the first batch, so that a lane that only checks does not shift the client ids of the others.
    link: Option<(Arc<Link>, Number)>,
}

/// Withdraws a batch when its lane stops waiting for it.
struct Submission<'a> {
    link: &'a Link,
    ticket: Ticket,
}

impl Drop for Submission<'_> {
    fn drop(&mut self) {
        self.link.update(|session| session.outbox.withdraw(self.ticket));
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            self.publish(items).await.unwrap_or_else(|why| Report::new(items.len()).unavailable(why, None))
        })
    }

    fn release(&mut self, release: Release) {
        if let Some((link, _)) = &self.link {
            link.update(|session| session.site.as_mut().map(|site| site.release(release)));
        }
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let Bridge { broker, flow, patience, .. } = &*self.bridge;
            let identity = broker.publisher(flow, &self.context, 0);
            broker.check(&self.context, &identity, &[], *patience).await
        })
    }
}

impl Lane {
    pub fn new(bridge: Arc<Bridge>, context: Arc<Context>) -> Self {
        Self { bridge, context, link: None }
    }

    async fn publish(&mut self, items: &[Item]) -> Result<Report, String> {
        let Bridge { broker, flow, form, numbers, patience, interval, batching } = &*self.bridge;
        let context = &self.context;
        let (link, _) = &*self.link.get_or_insert_with(|| {
            let number = numbers.take();
            (Link::open(broker, context, broker.publisher(flow, context, number.number)), number)
        });
        let mut hops = Hops::new(context, &broker.place);
        // Older versions have no properties to carry a seal.
        hops.sealer.take_if(|_| broker.version != Version::V5);
        let has_travelled = items.iter().any(|item| hops.begin_elsewhere(&item.properties));
        // Holds need one order for all rows, and a hold of one lane would not stop the others.
        let is_site = context.site.is_some() && batching.lanes == 1;
        link.update(|session| {
            if is_site {
                session.serve_site(|| SiteEnd::new(broker, context, &[]));
            }
            session.keeps_handshakes |= form.may_send_once();
            session.take_conflict().map_or(Ok(()), Err)
        })?;
        if has_travelled {
            link.update(|session| {
                session.discovery.request(*patience);
                if session.discovery.is_pending() {
                    session.connect(*patience);
                }
            });
            link.wait(|session| session.discovery.result()).await?;
            hops.there = link.inspect(|session| session.discovery.cluster.clone());
        }
        let row = |item: &Item| Row {
            id: (flow.clone(), item.id.clone()),
            key: item.key.clone(),
            draft: form.draft(item, &hops),
        };
        let mut batch = Batch::new(broker.place.to_string(), items.iter().map(row).collect(), *interval);
        if batch.is_finished() {
            return Ok(batch.report);
        }
        batch.is_site = is_site && form.marks_origin;
        if items.iter().any(|item| item.is_held) {
            batch.attempt = next_attempt();
        }
        let ticket = link.update(|session| {
            session.connect(*patience);
            session.outbox.submit(batch)
        });
        let _submission = Submission { link, ticket };
        Ok(link.wait(|session| session.outbox.report(ticket)).await)
    }
}
