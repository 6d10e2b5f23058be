//! A tenant cannot fill a shared store for the others, through however many publishers.

use super::dedup::{publish, with_id};
use super::store::restored;
use super::*;
use crate::limits::{DEDUP_BUDGET_DIVISOR, DEDUP_ID_BYTES, DelayedLimits, DelayedQuota};
use crate::release::V0_2;

const LIMIT: u32 = 400;

#[derive(Clone, Copy, Debug)]
enum Via {
    Users,
    Anonymous,
    Api,
}

impl Via {
    const ALL: [Self; 3] = [Self::Users, Self::Anonymous, Self::Api];

    /// The user, or an empty string, and the message. Publishers take turns.
    fn message(self, prefix: &str, number: u32, publishers: u32) -> (String, Message) {
        let name = format!("{prefix}{}", number % publishers);
        let (user, publisher) = match self {
            Self::Users => (&*name, &*name),
            Self::Anonymous => ("", &*name),
            Self::Api => ("", ""),
        };
        let message = with_id(&format!("{prefix}t/{number}"), number);
        (user.to_owned(), message.with_publisher(publisher))
    }
}

/// Two tenants, and a stream that deduplicates the messages of both.
fn rig(level: u32) -> Rig {
    let mut rig = Rig::at(level);
    rig.up_with(1, NodeLimits { retained_messages: LIMIT, ..NodeLimits::default() });
    rig.set_tenant("greedy", TenantConfig::default());
    rig.set_tenant("calm", TenantConfig::default());
    let config = Arc::new(StreamConfig::new(vec!["$tenant/+/t/#".into()]));
    let options = StreamOptions { dedup_window_ms: Some(60_000), ..StreamOptions::default() };
    rig.run(
        1,
        Command::Stream(StreamCommand::Declare { name: "all".into(), config, options, replace: true }),
    );
    rig
}

fn recorded(rig: &Rig) -> u64 {
    rig.state.streams().get("all").expect("the stream").size().messages
}

fn retain((user, message): (String, Message)) -> Command {
    publish(&user, Message { retain: true, ..message })
}

fn delay((user, message): (String, Message)) -> Command {
    let user = (!user.is_empty()).then(|| user.into());
    let sender = (!message.publisher().is_empty()).then(|| Sender { user, ..Sender::default() });
    let delayed = Arc::new(Delayed { message: Arc::new(message), due_ms: u64::MAX, sender });
    let limits = DelayedLimits { messages: LIMIT, ..DelayedLimits::default() };
    let half = DelayedLimits { messages: LIMIT / 2, ..limits };
    let quota = Some(DelayedQuota { per_user: half, anonymous: half });
    Command::Delayed(DelayedChange::Add { delayed, exactly_once: None, or_refuse: true, limits, quota })
}

#[test]
fn others_can_retain_and_delay_when_a_tenant_is_refused() {
    for level in [V0_2, FEATURE_LEVEL] {
        for (via, store) in Via::ALL.into_iter().flat_map(|via| [retain, delay].map(|store| (via, store))) {
            let mut rig = rig(level);
            let flood = (0..2 * LIMIT).map(|n| rig.run(1, store(via.message("$tenant/greedy/", n, 500))));
            assert!(flood.filter(Outcome::is_refused).count() > 0);
            rig.twin = Some(restored(&rig.state));
            for prefix in ["$tenant/calm/", ""] {
                let outcome = rig.run(1, store(via.message(prefix, 0, 1)));
                assert_eq!(outcome.is_refused(), level == V0_2, "{via:?} in {prefix:?} at level {level}");
            }
        }
    }
}

#[test]
fn a_tenant_evicts_only_its_own_message_ids() {
    for via in Via::ALL {
        let mut rig = rig(FEATURE_LEVEL);
        let max = u64::from(LIMIT) * DEDUP_BUDGET_DIVISOR * DEDUP_ID_BYTES;
        rig.run(1, Command::StateBudget(StateBudget { max, current: max }));
        for (prefix, count, publishers) in
            [("$tenant/calm/", 100, 1), ("$tenant/greedy/", 1_000, 50), ("$tenant/calm/", 100, 1)]
        {
            rig.tick(100);
            rig.state = restored(&rig.state);
            for (user, message) in (0..count).map(|n| via.message(prefix, n, publishers)) {
                rig.run(1, publish(&user, message));
            }
        }
        assert_eq!(recorded(&rig), 1_100, "{via:?}");
    }
}

#[test]
fn a_new_tenant_does_not_inherit_message_ids() {
    let mut rig = rig(FEATURE_LEVEL);
    for generation in 1..=3 {
        for (user, message) in Via::ALL.repeat(2).into_iter().map(|via| via.message("$tenant/calm/", 0, 1)) {
            rig.run(1, publish(&user, message));
        }
        assert_eq!(recorded(&rig), 3 * generation);
        let tenant = "calm".parse().expect("a name");
        rig.run(1, Command::Settings(Change::RemoveTenant { tenant, at_ms: 1 }));
        rig.state = restored(&rig.state);
        rig.set_tenant("calm", TenantConfig::default());
    }
}
