//! Freezes a state and writes it.

use std::io::{self, Write};

use crate::format::snapshot::Parts;
use crate::routing::Routing;
use crate::{FrozenBacklogs, Needed, State};

/// The state as of one moment, unaffected by what is applied afterwards.
#[derive(Clone, Debug)]
pub struct Frozen(Parts);

impl State {
    /// Clones some thousand `Arc`s, however large the state is.
    pub fn freeze(&self) -> Frozen {
        let Routing {
            routes,
            retained,
            shared,
            streams,
            work_queues,
            dedup,
            sites,
            usage,
            index: _,
            quota: _,
            group_bytes: _,
        } = &self.routing;
        Frozen(Parts {
            cluster: self.cluster.clone(),
            routes: routes.table().clone(),
            retained: retained.messages().clone(),
            retained_revision: retained.revision(),
            turns: shared.turns().clone(),
            shared_members: shared.counts().clone(),
            backlogs: shared.backlogs().clone(),
            feeds: self.queues.feeds.clone(),
            claims: self.sessions.claims().clone(),
            logins: self.sessions.logins().all().clone(),
            last_incarnation: self.sessions.last_incarnation,
            delayed: self.delayed.all().clone(),
            streams: streams.clone(),
            places: self.sessions.places.clone(),
            work_queues: work_queues.clone(),
            dedup: dedup.freeze(),
            sites: sites.clone(),
            clean_subscriptions: self.sessions.clean_subscriptions().clone(),
            queued_bytes: usage.queued.clone(),
        })
    }
}

impl Frozen {
    /// The feature level that a node needs to read it.
    pub fn feature_level(&self) -> u32 {
        self.0.cluster.feature_level
    }

    /// The records of the message store that it refers to. They are not part of what [`Self::write`] writes.
    pub fn needed(&self) -> Needed {
        self.backlogs().survey().needed
    }

    pub fn backlogs(&self) -> FrozenBacklogs {
        let Parts { claims, logins, backlogs, feeds, streams, work_queues, .. } = &self.0;
        FrozenBacklogs {
            claims: claims.clone(),
            logins: logins.clone(),
            groups: backlogs.clone(),
            feeds: feeds.clone(),
            streams: streams.clone(),
            work_queues: work_queues.clone(),
        }
    }

    /// Writes a snapshot.
    ///
    /// # Errors
    /// Those of `to`, or the state has data that its feature level cannot store.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.encode(to)
    }
}
