//! Records who is throttled. Sampling bounds the cost and the number of events, however much work waits.

use std::hash::BuildHasher as _;
use std::time::Duration;

use accounting::{Owner, Requester, Resource, Throttled, Waits};

use super::{Event, EventKind, EventLog, truncate};

/// The action of a throttled client's event. Other owners have `KIND_throttled`.
pub const THROTTLED: &str = "throttled";
/// Shorter stalls are ordinary queuing, and appear only in the metrics.
const NOTICEABLE_STALL: Duration = Duration::from_millis(500);
/// Per sample and resource.
const OWNERS_MAX: usize = 64;

impl EventLog {
    /// Records the owners that are stalled now. Each has one event per resource, which counts the samples.
    pub fn sample_waits(&self, waits: &Waits) {
        for resource in Resource::ALL {
            for throttled in waits.throttled(resource, NOTICEABLE_STALL, OWNERS_MAX) {
                let event = event_of(resource, &throttled);
                let owner = &throttled.requester.owner;
                let key = self.hasher.hash_one((resource, owner));
                self.throttled.lock().tally(self.hasher.hash_one(owner.outermost()), key, event);
            }
        }
    }
}

/// The kind is `Refusal`, because released nodes and clients fail to parse a kind that they do not know.
fn event_of(resource: Resource, throttled: &Throttled) -> Event {
    let Throttled { requester: Requester { owner, client }, stalled_for, clients } = throttled;
    // The subject is a global name, which decides what a tenant sees.
    let (action, subject) = match (client, owner) {
        (Some(id), _) | (None, Owner::Client(id)) => (THROTTLED, &**id),
        (None, Owner::User(name)) => ("user_throttled", &**name),
        (None, Owner::ApiKey(name)) => ("api_throttled", &**name),
        (None, Owner::Tenant(name)) => ("tenant_throttled", &**name),
        (None, Owner::Stream(name)) => ("stream_throttled", &**name),
        (None, Owner::Queue(name)) => ("queue_throttled", &**name),
        (None, Owner::Flow(name)) => ("flow_throttled", &**name),
        (None, Owner::Joint(_) | Owner::Node) => ("node_throttled", ""),
    };
    let mut text = format!("waiting {} ms for {}", stalled_for.as_millis(), resource.description());
    if *clients > 1 {
        text += &format!(" ({clients} clients of this user are waiting)");
    }
    let user = if let Owner::User(name) = owner { truncate(name) } else { "" };
    Event { user: user.to_owned(), ..Event::new(EventKind::Refusal, action, subject, text) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_throttled_fleet_is_one_event_and_a_short_wait_is_none() {
        let log = EventLog::default();
        let waits = Arc::<Waits>::default();
        let camera =
            |id: usize| Requester::client(Owner::User("fleet".into()), format!("camera-{id}").into());
        let _waiting: Vec<_> = (0..1_000).map(|id| waits.begin(Resource::Log, &camera(id))).collect();
        log.sample_waits(&waits);
        assert!(log.rejections().is_empty());
        for _ in 0..3 {
            tokio::time::advance(NOTICEABLE_STALL).await;
            log.sample_waits(&waits);
        }
        let [event] = &log.rejections()[..] else { panic!("{:?}", log.rejections()) };
        assert_eq!((&*event.action, &*event.user, event.count), (THROTTLED, "fleet", 3));
        assert!(event.subject.starts_with("camera-") && event.text.contains("1000 clients"), "{event:?}");
    }
}
