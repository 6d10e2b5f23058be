//! Chooses the sessions whose messages are moved from memory to the store.

use std::collections::HashSet;
use std::sync::Arc;

use super::FrozenBacklogs;
use crate::limits::SPILL_PAGE;
use crate::{Body, Size};

#[derive(Clone, Copy, Debug)]
pub struct SpillRules {
    /// A session is stalled if a message has been waiting since this time of the replicated clock.
    pub stalled_since_ms: u64,
    /// Sessions that are spilled by different commands get a copy each of what they share. So a session is left alone if
    /// spilling it would write more than this many times the memory that it frees.
    pub copies_max: u64,
    /// The disk budget cannot evict what a queue refers to. So nothing is spilled beyond this total.
    pub referenced_bytes_max: u64,
    /// The room in the store.
    pub written_bytes_max: u64,
}

impl FrozenBacklogs {
    /// The clients of each `Command::Spill` that is worth proposing.
    pub fn to_spill(&self, rules: SpillRules) -> Vec<Vec<Arc<str>>> {
        let (mut chosen, mut referenced, mut referenced_bytes) = (Vec::new(), HashSet::new(), 0);
        for (client, _, queue) in
            self.queues().filter(|(_, is_group, queue)| !is_group && queue.entries().next().is_some())
        {
            let stored = queue
                .bodies()
                .filter(|body| matches!(body, Body::Stored { address, .. } if referenced.insert(*address)));
            referenced_bytes += stored.map(|body| body.size_bytes() as u64).sum::<u64>();
            let found = queue.spillable();
            if found.oldest_ms <= rules.stalled_since_ms && found.bytes <= found.own_bytes * rules.copies_max
            {
                chosen.push((
                    client,
                    Size { messages: queue.len() as u64 + queue.withheld().messages, bytes: found.bytes },
                ));
            }
        }
        let (mut commands, mut page) = (Vec::<Vec<Arc<str>>>::new(), Size::MAX);
        let mut room =
            rules.referenced_bytes_max.saturating_sub(referenced_bytes).min(rules.written_bytes_max);
        for (client, size) in chosen {
            let Some(left) = room.checked_sub(size.on_disk()) else { break };
            room = left;
            page += size;
            match commands.last_mut() {
                Some(clients) if !page.exceeds(SPILL_PAGE) => clients.push(Arc::clone(client)),
                _ => {
                    page = size;
                    commands.push(vec![Arc::clone(client)]);
                }
            }
        }
        commands
    }
}
