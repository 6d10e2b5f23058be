//! Overlapping subscriptions that get one copy per identifier. `backlog_model.rs` covers the queued copies.

use super::*;
use crate::limits::ONLINE_MAX;

fn with_id(id: u32, filter: &str, qos: usize) -> Subscription {
    let mut sub = sub(filter, qos);
    sub.options.flags.set_overlap(Overlap::PerIdentifier);
    Subscription { id, ..sub }
}

fn connect(rig: &mut Rig, client: &str, subs: &[Subscription]) {
    let (incarnation, _) = rig.claim(1, persistent(client));
    rig.subscribe(1, client, incarnation, subs);
}

#[test]
fn a_qos_0_subscription_gets_its_own_copy_beside_the_queued_one() {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    connect(&mut rig, "c", &[with_id(1, "a", 0), with_id(2, "+", 2), with_id(2, "#", 0)]);
    assert_eq!(rig.publish(1, message("a", "x", 2)), 1);
    let online = rig.effects.iter().find_map(|effect| match effect {
        Effect::Deliver { online, .. } => {
            Some(online.iter().map(|to| to.subscription_ids.to_vec()).collect())
        }
        _ => None,
    });
    assert_eq!(online, Some(vec![vec![1]]));
    let queued: Vec<_> =
        rig.deliveries("c").into_iter().map(|item| (item.qos, item.subscription_ids)).collect();
    assert_eq!(queued, [(QoS::ExactlyOnce, vec![2])]);
}

#[test]
fn a_page_of_a_broadcast_has_all_copies_of_its_last_session() {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    let subs = [with_id(1, "a", 0), with_id(2, "+", 0), with_id(3, "#", 0)];
    let clients: Vec<_> = (0..ONLINE_MAX / 2).map(|n| format!("{n:05}")).collect();
    clients.iter().for_each(|client| connect(&mut rig, client, &subs));
    let (mut all, mut pages, mut after) = (Vec::new(), 0, Some(Arc::from("")));
    while let Some(last) = after {
        let (page, next) = rig.state.routing().online_page("a", "publisher", QoS::AtMostOnce, 1, &last);
        all.extend(page.iter().map(|to| (to.client.to_string(), to.subscription_ids.to_vec())));
        (pages, after) = (pages + 1, next);
    }
    let expected: Vec<_> = clients.iter().flat_map(|c| (1..=3).map(|id| (c.clone(), vec![id]))).collect();
    assert!(pages > 1);
    assert_eq!(all, expected);
}

#[test]
fn offline_recipients_are_listed_once_and_bounded() {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    connect(&mut rig, "online", &[sub("a", 1)]);
    rig.offline("overlapping", &[with_id(1, "a", 1), with_id(2, "#", 2)]);
    rig.offline("plain", &[sub("a", 1)]);
    rig.offline("qos-0", &[sub("a", 0)]);
    let list = |max| {
        let (recipients, omitted) = rig.state.routing().offline_recipients(&message("a", "x", 2), max);
        (
            recipients.iter().map(|to| format!("{} {}", to.client, to.qos as u8)).collect::<Vec<_>>(),
            omitted > 0,
        )
    };
    assert_eq!(list(2), (vec!["overlapping 2".to_owned(), "plain 1".to_owned()], false));
    assert_eq!(list(1), (vec!["overlapping 2".to_owned()], true));
    assert_eq!(list(0), (vec![], true));
}
