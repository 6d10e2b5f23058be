//! Site links: positions, holds, the choice of a session, and retained messages at QoS 0.

use site_link::{Offer, Position, Progress, Release as HoldRelease};

use super::flow_queues::{route, set_flow};
use super::store::restored;
use super::work_queues::config;
use super::*;

const DUPLICATE: Outcome = Outcome::Published { matched: 0, duplicate: true };

fn key(user: &str) -> SiteKey {
    SiteKey { name: "oslo".into(), user: Some(user.into()) }
}

fn offer(cluster: &str, instance: u64) -> Offer {
    Offer {
        site: "oslo".into(),
        role: SiteRole::Down,
        cluster: cluster.into(),
        instance,
        filters: vec![0],
        is_diverted: false,
        may_adopt: true,
        yields: false,
        progress: Progress { history: instance, ..Progress::default() },
    }
}

/// Connects and attaches, asking for the name of the cluster as the client ID. A cluster with an uppercase name is declared a
/// replacement.
fn link(rig: &mut Rig, user: &str, offer: Offer) -> SiteSync {
    let site = key(user);
    let has_session = |client: &str| rig.state.sessions().has_session(client);
    let replaces = offer.cluster.starts_with(char::is_uppercase);
    let offer = Offer { cluster: offer.cluster.to_lowercase(), ..offer };
    let (client, choice) =
        rig.state.sites().choose_session(&site, &offer, replaces, &offer.cluster, has_session);
    let (incarnation, _) = rig.claim(1, persistent(&client));
    let connection = SiteSync {
        site,
        client,
        incarnation,
        choice,
        offer,
        accepted_ms: incarnation,
        release: HoldRelease::NOTHING,
    };
    sync(rig, connection.clone());
    connection
}

fn sync(rig: &mut Rig, sync: SiteSync) {
    assert_eq!(rig.run(1, Command::Site(SiteCommand::Sync(Box::new(sync)))), Outcome::Ok);
}

fn linked(publisher: &str, topic: &str, link: LinkedPublish) -> Command {
    let message =
        Message { content: mqtt::Content::new(topic, b"x", &[], publisher), ..message(topic, "", 1) };
    Command::Publish(Publish {
        or_refuse: true,
        link: Some(Box::new(link)),
        ..Publish::new(Arc::new(message))
    })
}

fn send(rig: &mut Rig, from: &SiteSync, topic: &str, index: u64, attempt: u32) -> Outcome {
    let position = Position { sequence: 1, index };
    let link = LinkedPublish::Up { incarnation: from.incarnation, position, attempt, is_relayed: false };
    rig.run(1, linked(&from.client, topic, link))
}

fn is_new(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Published { duplicate: false, .. })
}

#[test]
fn a_position_is_published_once_per_user_across_connections_and_snapshots() {
    let mut rig = Rig::new(1);
    let first = link(&mut rig, "ann", offer("a", 1));
    assert!(is_new(&send(&mut rig, &first, "t", 5, 0)));
    rig.run(1, set_flow());
    rig.run(1, route(1));
    let command = linked("$flow/f", "cmd", LinkedPublish::Down { position: Position::solitary("1") });
    assert!(is_new(&rig.run(1, command.clone())));
    rig.state = restored(&rig.state);

    assert_eq!(rig.run(1, command), DUPLICATE);
    let second = link(&mut rig, "ann", offer("a", 2));
    assert_eq!(send(&mut rig, &second, "t", 5, 0), DUPLICATE);
    assert_eq!(send(&mut rig, &first, "t", 4, 0), Outcome::Stale);
    assert!(is_new(&send(&mut rig, &second, "t", 4, 0)));
    let stranger = link(&mut rig, "bob", offer("b", 3));
    assert!(is_new(&send(&mut rig, &stranger, "t", 5, 0)));
}

#[test]
fn a_site_whose_memory_was_rolled_back_can_use_its_positions_again() {
    for (remembered_messages, is_published) in [(1, false), (0, true)] {
        let mut rig = Rig::new(1);
        let first = link(&mut rig, "ann", offer("a", 1));
        send(&mut rig, &first, "t", 0, 0);
        sync(&mut rig, first.clone());
        let progress =
            Progress { messages: remembered_messages, ..first.offer.progress.reconnected(first.accepted_ms) };
        let second = link(&mut rig, "ann", Offer { progress, ..first.offer });
        assert_eq!(is_new(&send(&mut rig, &second, "t", 0, 0)), is_published);
    }
}

#[test]
fn a_refusal_holds_its_key_until_a_later_attempt_or_a_release() {
    let mut rig = Rig::new(1);
    let declare = |max_messages| {
        let config = Arc::new(WorkQueueConfig { max_messages, ..config() });
        let options = QueueOptions { order_by: Some(OrderKey::Level(2)), ..QueueOptions::default() };
        Command::WorkQueue(WorkCommand::Declare { name: "jobs".into(), config, options, replace: true })
    };
    rig.run(1, declare(Some(1)));
    let site = link(&mut rig, "ann", offer("a", 1));
    assert!(is_new(&send(&mut rig, &site, "jobs/k/1", 0, 0)));
    assert_eq!(send(&mut rig, &site, "jobs/k/1", 1, 1).cause(), Some(RefusalCause::SinkFull));
    rig.run(1, declare(None));
    let site = link(&mut rig, "ann", offer("a", 1));
    for (topic, index, attempt, cause) in [
        ("jobs/k/2", 2, 1, Some(RefusalCause::Held)),
        ("jobs/other/1", 3, 0, None),
        ("jobs/k/1", 1, 2, None),
        ("jobs/k/3", 4, 0, Some(RefusalCause::Held)),
    ] {
        assert_eq!(send(&mut rig, &site, topic, index, attempt).cause(), cause, "{topic}");
    }
    sync(&mut rig, SiteSync { release: HoldRelease::All, ..site.clone() });
    assert!(is_new(&send(&mut rig, &site, "jobs/k/3", 4, 0)));
}

#[test]
fn only_a_declared_replacement_adopts_a_session_and_a_conflict_needs_two_live_sites() {
    for (offers, clients, is_conflict) in [
        (vec![offer("a", 2)], "a", false),
        (vec![Offer { is_diverted: true, ..offer("a", 2) }], "a-twin", false),
        (vec![offer("b", 2)], "b", false),
        (vec![offer("b", 2), offer("a", 1)], "b a", true),
        (vec![Offer { filters: vec![1, 0], ..offer("B", 2) }], "a", false),
        (vec![Offer { yields: true, ..offer("a", 1) }], "a", false),
        (vec![Offer { yields: true, ..offer("a", 2) }], "a-twin", true),
        (vec![offer("B", 2), offer("b", 3), offer("C", 4)], "a a a", false),
        (vec![offer("B", 2), offer("c", 3)], "a c", false),
        (vec![offer("B", 2), offer("C", 3), offer("b", 4)], "a a b", false),
        (vec![offer("B", 2), offer("a", 1), offer("b", 3)], "a a-twin a", true),
        (vec![Offer { yields: true, ..offer("B", 2) }, offer("b", 3), offer("C", 4)], "b b c", true),
        (vec![Offer { filters: vec![1], ..offer("B", 2) }, offer("B", 2)], "b b", false),
        (vec![Offer { may_adopt: false, ..offer("B", 2) }, offer("a", 1)], "b a", true),
    ] {
        let mut rig = Rig::new(1);
        link(&mut rig, "ann", offer("a", 1));
        let mut chosen = Vec::new();
        for offer in offers {
            rig.tick(1_000);
            chosen.push(link(&mut rig, "ann", offer).client);
        }
        let conflict_ms = rig.state.sites().get(&key("ann")).expect("the site").conflict_ms;
        assert_eq!((chosen.join(" ").as_str(), conflict_ms.is_some()), (clients, is_conflict));
    }
}

#[test]
fn an_offline_site_is_owed_the_last_retained_change_of_each_topic() {
    let mut rig = Rig::new(1);
    let site = link(&mut rig, "ann", offer("a", 1));
    rig.subscribe(1, "a", site.incarnation, &[sub("cmd/#", 1)]);
    rig.publish(1, retained("cmd/deleted", "live", 0));
    rig.release(1, "a", site.incarnation, WillFate::Discard);
    for (topic, payload) in [("cmd/set", "old"), ("cmd/set", "new"), ("cmd/deleted", ""), ("other", "x")] {
        rig.publish(1, retained(topic, payload, 0));
    }
    rig.state = restored(&rig.state);
    link(&mut rig, "ann", offer("a", 2));
    assert_eq!(rig.payloads("a"), ["live", "", "new"]);
}
