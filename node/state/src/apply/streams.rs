//! Applies the commands of streams.

use std::sync::Arc;

use super::subscribe::SubscriptionHandler;
use crate::backlog::tag::ReaderTag;
use crate::context::Context;
use crate::limits::STREAMS_MAX;
use crate::queues::{QueueContext, Queues};
use crate::record::BY_TOPIC;
use crate::routing::Routing;
use crate::routing::sinks::Sink;
use crate::sessions::Sessions;
use crate::streams::erasure::{Erasures, address_of};
use crate::streams::places::StreamPage;
use crate::streams::{Stream, StreamCommand, StreamConfig, StreamOptions};
use crate::syntax::StreamFilter;
use crate::{Cluster, Effect, Holes, Outcome, Size, Unchanged};

pub(crate) struct StreamHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl StreamHandler<'_> {
    pub(crate) fn apply(&mut self, command: &StreamCommand) -> Outcome {
        match command {
            StreamCommand::Declare { name, config, options, replace } => {
                self.declare(name, config, *options, *replace)
            }
            StreamCommand::Remove { name } => self.remove(name),
            StreamCommand::Trim { name, feed, to } => {
                // Only a purge trims beyond the tail.
                if *to == Size::MAX {
                    self.queues.feeds.note_erasure(self.cluster);
                }
                Outcome::Counted(self.routing.streams.trim(name, *feed, *to, &mut self.queues.feeds))
            }
            StreamCommand::Read(page) => self.read(page),
            StreamCommand::Finish(page) => self.finish(page),
            StreamCommand::Erase(erase) => self.erase(erase),
            StreamCommand::Purge { name, feed } => self.purge(name, *feed),
            StreamCommand::Revoke { clients } => self.revoke(clients),
            StreamCommand::Swept(swept) => self.swept(swept),
        }
    }

    fn declare(
        &mut self,
        name: &Arc<str>,
        config: &Arc<StreamConfig>,
        options: StreamOptions,
        replace: bool,
    ) -> Outcome {
        if self.cluster.lacks_tenant_of(name) {
            return Outcome::Unchanged(Unchanged::NotFound);
        }
        let Routing { streams, index, .. } = self.routing;
        let (sink, config) = (Sink::Stream(Arc::clone(name)), Arc::clone(config));
        let stream = match streams.get(name) {
            Some(_) if !replace => return Outcome::Unchanged(Unchanged::Exists),
            Some(old) => {
                index.remove_sink(&old.config.filters, &sink);
                Stream { config, options, ..old.clone() }
            }
            None if streams.len() >= STREAMS_MAX => return Outcome::Unchanged(Unchanged::Full),
            None => {
                let feed = self.queues.feeds.next_id() | BY_TOPIC;
                Stream {
                    config,
                    feed,
                    head: Size::default(),
                    tail: Size::default(),
                    holes: Holes::default(),
                    options,
                    erasures: Erasures::default(),
                }
            }
        };
        index.add_sink(&stream.config.filters, &sink);
        streams.all_mut().insert(Arc::clone(name), stream);
        self.cx.effects.push(Effect::Declared);
        Outcome::Ok
    }

    fn remove(&mut self, name: &Arc<str>) -> Outcome {
        let Some(stream) = self.routing.streams.remove(name) else {
            return Outcome::Unchanged(Unchanged::NotFound);
        };
        self.routing.index.remove_sink(&stream.config.filters, &Sink::Stream(Arc::clone(name)));
        self.queues.feeds.note_release();
        self.queues.feeds.note_erasure(self.cluster);
        self.cx.effects.push(Effect::Undeclared { feed: stream.feed });
        Outcome::Counted(stream.size().messages)
    }

    fn finish(&mut self, page: &StreamPage) -> Outcome {
        let outcome = self.read(page);
        if outcome == Outcome::Ok {
            let Self { cluster, routing, sessions, queues, cx } = self;
            SubscriptionHandler { cluster, routing, sessions, queues, cx }
                .forget_subscriptions(&page.client, std::slice::from_ref(&page.filter));
        }
        outcome
    }

    fn read(&mut self, page: &StreamPage) -> Outcome {
        let StreamPage { client, incarnation, filter, from, to, entries } = page;
        let Some(Ok(StreamFilter { name, prefix, .. })) = StreamFilter::parse(filter) else {
            return Outcome::Stale;
        };
        let stream = self.routing.streams.get(name).filter(|s| s.feed == to.feed);
        let Some(stream) = stream else { return Outcome::Stale };
        // A record that was removed since it was read may be deleted already.
        let stored = entries.iter().filter_map(|filled| Some(address_of(&filled.body)?.position));
        let retained = match self.cluster.erases_from_streams() {
            true => stream.count_retained(stored.clone()),
            // Older nodes ignore holes here.
            false => stored.clone().filter(|offset| stream.offsets().contains(offset)).count(),
        };
        // Only a `$reader` has notices.
        let required = if prefix.is_some() { stored.count() } else { entries.len() };
        if self.sessions.places.get(client, filter) != *from || retained < required {
            return Outcome::Stale;
        }
        let qcx = QueueContext::new(self.cluster, self.queues, self.cx);
        let session = self.sessions.current_mut(client, *incarnation);
        let Some(session) = session.filter(|session| session.subs().get(filter).is_some()) else {
            return Outcome::Stale;
        };
        let tag = prefix.map(|prefix| Arc::new(ReaderTag::new(prefix, filter)));
        for filled in entries {
            session.queue.append(self.queues.tagged_entry_of(filled, tag.clone()), &qcx);
        }
        self.sessions.places.set(client, filter, *to);
        self.sessions.wake(client, self.cluster, self.queues, self.cx);
        Outcome::Ok
    }
}
