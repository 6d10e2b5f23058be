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
        for command in commands {
            match command {
                // In a fleet, the filter that matches a device's topic is usually that topic.
                Command::Publish(publish) => filters.push(publish.message.topic()),
                Command::Claim(claim) => clients.push(&claim.client),
                Command::Release(release) => clients.push(&release.client),
                Command::Progress { client, .. } => clients.push(client),
                Command::Subscribe { client, subscriptions, .. } => {
                    clients.push(client);
                    filters.extend(subscriptions.iter().map(|subscription| &*subscription.filter));
                }
                _ => {}
            }
        }
        self.sessions.prefetch(&clients);
        self.routing.index.prefetch(filters.iter().copied());
        self.queues.feeds.all().prefetch(filters.into_iter());
    }
}
