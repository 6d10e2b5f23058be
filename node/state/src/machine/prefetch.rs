//! Overlaps the cache misses of consecutive commands. In a large state, each lookup is a chain of them.

use super::State;
use crate::Command;

/// A state with fewer subscriptions stays in the cache.
const SUBSCRIPTIONS_MIN: usize = 4_096;
const COMMANDS_MIN: usize = 3;

impl State {
    /// Loads the table entries that these commands will look up. Best for a few dozen.
    pub fn prefetch(&self, commands: &[Command]) {
        if commands.len() < COMMANDS_MIN || self.sessions.subscriptions() < SUBSCRIPTIONS_MIN {
            return;
        }
        let (mut clients, mut filters) = (Vec::<&str>::new(), Vec::<&str>::with_capacity(commands.len()));
        let mut moving = Vec::<&str>::new();
        for command in commands {
            match command {
                // In a fleet, the filter that matches a device's topic is usually that topic.
                Command::Publish(publish) => filters.push(publish.message.topic()),
                Command::Claim(claim) => moving.push(&claim.client),
                Command::Release(release) => moving.push(&release.client),
                Command::Progress { client, .. } => clients.push(client),
                Command::Subscribe { client, subscriptions, .. } => {
                    clients.push(client);
                    filters.extend(subscriptions.iter().map(|subscription| &*subscription.filter));
                }
                _ => {}
            }
        }
        self.sessions.prefetch(&clients);
        self.prefetch_filters(&filters);
        self.prefetch_ownership(&moving);
    }

    /// Loads what it takes to connect or disconnect these clients: their cursors open or close, and their filters park them.
    pub(super) fn prefetch_ownership(&self, clients: &[&str]) {
        if clients.len() >= COMMANDS_MIN && self.sessions.subscriptions() >= SUBSCRIPTIONS_MIN {
            self.prefetch_filters(&self.sessions.prefetch_ownership(clients));
        }
    }

    fn prefetch_filters(&self, filters: &[&str]) {
        self.routing.index.prefetch(filters.iter().copied());
        self.queues.feeds.all().prefetch(filters.iter().copied());
    }
}
