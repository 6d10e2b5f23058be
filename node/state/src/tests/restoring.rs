//! The state of a backup in a new cluster.

use auth::{Role, SecretHash};

use super::fixtures::everything;
use super::*;
use crate::{ArchivePosition, ClusterIdentity, ClusterRole, IdentityCommand, Succession};

const SECOND_MS: u64 = 1_000;
const DAY_MS: u64 = 86_400 * SECOND_MS;

/// A new cluster with this state as a backup that is `away_ms` old; its first node is up.
fn restored(state: &State, away_ms: u64) -> Rig {
    let mut state = State::read(&mut bytes(state).as_slice(), Arc::default()).expect("a snapshot");
    let wills = state.prepare_for_new_cluster(away_ms);
    assert_eq!(state.cluster().nodes().len(), 0, "no node is left");
    let state = State::read(&mut bytes(&state).as_slice(), Arc::default()).expect("a snapshot");
    let mut rig = Rig { state, ..Rig::default() };
    for record in &wills {
        rig.records.insert(record);
    }
    rig.up(1);
    rig
}

fn contents(state: &State) -> Contents {
    Contents::read(&mut bytes(state).as_slice()).expect("a snapshot")
}

#[test]
fn sessions_and_messages_are_restored_and_the_old_nodes_are_gone() {
    let old = everything();
    let mut rig = restored(&old, 0);
    assert_eq!(contents(&rig.state), contents(&old));
    for client in ["d", "e"] {
        assert!(rig.state.sessions().client(client).is_none(), "the clean session of {client}");
    }
    assert!(matched(&rig.state, "x/y", 1).nodes.is_empty(), "a route");
    let queued = |state: &State| {
        let incarnation = state.sessions().client("c").expect("the session").incarnation;
        state.sessions().deliveries("c", incarnation, 0, usize::MAX).items
    };
    assert_eq!(queued(&rig.state), queued(&old));
    let banned = auth::Banned::Client("c".into());
    assert_eq!(rig.run(1, Command::Settings(Change::LiftBan { banned })), Outcome::Ok);
    let (incarnation, present) = rig.claim(1, persistent("c"));
    assert!(present && incarnation > old.sessions().client("c").expect("the session").incarnation);
    // Its own QoS 2 publish was not released yet.
    let own = Arc::new(message("x", "own", 2).with_publisher("c"));
    let again = Command::Publish(Publish { exactly_once: Some((incarnation, 9)), ..Publish::new(own) });
    assert_eq!(rig.run(1, again), Outcome::Published { matched: 0, duplicate: true });
}

#[test]
fn a_backup_keeps_tenants_their_quotas_and_the_limits_of_their_keys() {
    let mut rig = Rig::new(1);
    let tenant: mqtt::Tenant = "acme".parse().expect("a name");
    let quotas = crate::Quotas { connections: Some(7), ..Default::default() };
    let config = crate::TenantConfig { quotas, ..Default::default() };
    let (hash, scope) = (SecretHash::of(b"s"), "a/#".parse().ok());
    let key = Change::AddApiKey {
        name: "ci".into(),
        role: Role::Publisher,
        hash: hash.clone(),
        for_ms: None,
        scope: scope.clone(),
        tenant: Some(tenant.clone()),
    };
    for (change, outcome) in [
        (key.clone(), Outcome::Unchanged(crate::Unchanged::NotFound)),
        (Change::SetTenant { tenant: tenant.clone(), config }, Outcome::Ok),
        (Change::SetUserQuotas { user: "$tenant/acme/ann".into(), quotas }, Outcome::Ok),
        (key, Outcome::Ok),
        (
            Change::RemoveTenant { tenant: tenant.clone(), at_ms: 0 },
            Outcome::Unchanged(crate::Unchanged::Conflict),
        ),
    ] {
        assert_eq!(rig.run(1, Command::Settings(change)), outcome);
    }
    assert_eq!(contents(&rig.state), Contents { tenants: 1, ..Contents::default() });
    let restored = restored(&rig.state, 0);
    let settings = restored.state.settings();
    assert_eq!(settings.tenant("acme"), Some(&config));
    assert_eq!(settings.user_quotas("$tenant/acme/ann"), Some(&quotas));
    let (_, key) = settings.find_api_key(&hash).expect("the key");
    assert_eq!((&key.tenant, &key.scope), (&Some(tenant), &scope));
}

#[test]
fn a_backup_has_the_schemas() {
    let mut rig = Rig::new(1);
    let set = Change::SetSchema { name: "plant".into(), descriptor_set: vec![0, 255].into(), replace: false };
    assert_eq!(rig.run(1, Command::Settings(set)), Outcome::Ok);
    assert_eq!(contents(&rig.state), Contents { schemas: 1, ..Contents::default() });
    assert_eq!(*restored(&rig.state, 0).state.settings().schemas()["plant"], [0, 255]);
}

#[test]
fn everything_in_a_backup_can_be_counted() {
    let mut rig = Rig::new(1);
    let key = Change::AddApiKey {
        name: "ci".into(),
        role: Role::Admin,
        hash: SecretHash::of(b"s"),
        for_ms: None,
        scope: None,
        tenant: None,
    };
    for change in [key, Change::SetFlow { name: "hot".into(), text: "{}".into(), expected: None }] {
        assert_eq!(rig.run(1, Command::Settings(change)), Outcome::Ok);
    }
    assert_eq!(contents(&rig.state), Contents { flows: 1, ..Contents::default() });
    assert_eq!(restored(&rig.state, 0).state.settings().flow_count(), 1);
}

#[test]
fn messages_expire_while_there_is_no_cluster_and_sessions_do_not() {
    let mut rig = Rig::new(1);
    for client in ["away", "back", "connected"] {
        let (incarnation, _) = rig.claim(1, persistent(client));
        rig.subscribe(1, client, incarnation, &[sub("a", 1)]);
        if client != "connected" {
            rig.release(1, client, incarnation, WillFate::Fire);
        }
    }
    rig.tick(60 * SECOND_MS);
    rig.publish(1, message("a", "for ever", 1));
    rig.publish(1, Message { expires_at_ms: 61 * SECOND_MS, ..message("a", "for a second", 1) });

    let mut rig = Rig { records: rig.records, ..restored(&rig.state, 10 * DAY_MS) };
    assert_eq!(rig.state.cluster().clock_ms(), 10 * DAY_MS + 60 * SECOND_MS);
    let has = |rig: &mut Rig, client: &str| {
        rig.sweep(client);
        rig.state.sessions().client(client).is_some()
    };
    rig.tick(39 * SECOND_MS);
    assert!(rig.resume(1, "back"));
    assert_eq!(rig.payloads("back"), ["for ever"]);
    assert!(has(&mut rig, "away"), "it has a second left");
    rig.tick(SECOND_MS);
    assert!(!has(&mut rig, "away"));
    rig.tick(59 * SECOND_MS);
    assert!(has(&mut rig, "connected"), "as if it had been connected until now");
    rig.tick(SECOND_MS);
    assert!(!has(&mut rig, "connected"));
}

#[test]
fn wills_of_clients_that_were_connected_are_due() {
    let mut rig = Rig::new(2);
    let (watcher, _) = rig.claim(1, persistent("watcher"));
    rig.subscribe(1, "watcher", watcher, &[sub("will/#", 1)]);
    rig.release(1, "watcher", watcher, WillFate::Fire);
    rig.claim(1, Claim { will: will("will/clean", 0), ..clean("clean") });
    rig.claim(2, Claim { will: will("will/now", 0), ..persistent("now") });
    rig.claim(2, Claim { will: will("will/later", 10), ..persistent("later") });
    rig.claim(2, Claim { will: will("will/never", 10), ..persistent("never") });

    let mut rig = restored(&rig.state, DAY_MS);
    rig.claim(1, persistent("never"));
    let topics = |rig: &mut Rig| {
        rig.resume(1, "watcher");
        let mut topics: Vec<_> =
            rig.deliveries("watcher").iter().map(|s| s.message.topic().to_string()).collect();
        topics.sort();
        topics
    };
    assert_eq!(topics(&mut rig), ["will/clean", "will/now"]);
    rig.tick(10 * SECOND_MS);
    rig.sweep("later");
    rig.sweep("never");
    assert_eq!(topics(&mut rig), ["will/clean", "will/later", "will/now"]);
}

#[test]
fn packet_ids_that_the_client_may_have_seen_since_are_skipped() {
    let mut rig = Rig::new(1);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub("a", 2)]);
    rig.publish(1, message("a", "before", 2));
    let mut next_ids = vec![1];
    for _ in 0..5 {
        let mut probe = restored(&rig.state, SECOND_MS);
        probe.claim(1, persistent("c"));
        probe.publish(1, message("a", "after", 2));
        let deliveries = probe.deliveries("c");
        assert_eq!(deliveries.iter().map(|it| it.dup).collect::<Vec<_>>(), [true, false]);
        let id = deliveries[1].seq % limits::PACKET_IDS;
        assert!(next_ids.iter().all(|earlier| id.abs_diff(*earlier) > 5_000), "{id} after {next_ids:?}");
        next_ids.push(id);
        rig = restored(&rig.state, SECOND_MS);
    }
}

fn succession(ancestor: &str) -> Succession {
    Succession { ancestor: Some(ancestor.to_owned()), is_drill: false, is_complete: false }
}

fn successor(state: &State, succession: Succession) -> Rig {
    let mut state = State::read(&mut bytes(state).as_slice(), Arc::default()).expect("a snapshot");
    state.prepare_for_new_cluster(SECOND_MS);
    state.succeed(succession);
    let state = State::read(&mut bytes(&state).as_slice(), Arc::default()).expect("a snapshot");
    let mut rig = Rig { state, ..Rig::default() };
    rig.up(1);
    rig
}

/// Returns whether the publish was taken for a duplicate.
fn publish_exactly_once(rig: &mut Rig, packet_id: u16, payload: &str) -> bool {
    let (incarnation, _) = rig.claim(1, persistent("c"));
    let message = Arc::new(message("x", payload, 2).with_publisher("c"));
    let publish = Publish { exactly_once: Some((incarnation, packet_id)), ..Publish::new(message) };
    rig.run(1, Command::Publish(publish)) == Outcome::Published { matched: 0, duplicate: true }
}

#[test]
fn a_stale_packet_id_discards_no_new_message() {
    for release in [crate::release::V0_3, crate::FEATURE_LEVEL] {
        let mut old = Rig::at(release).with_nodes(1);
        publish_exactly_once(&mut old, 9, "old");
        let mut new = successor(&old.state, succession("a"));
        assert!(!new.state.sessions().had_received("c", 9, "x", b"new"));
        assert!(!publish_exactly_once(&mut new, 9, "new"));
        assert!(publish_exactly_once(&mut new, 9, "new"));

        let mut handed_over = successor(&old.state, Succession { is_complete: true, ..succession("a") });
        assert!(publish_exactly_once(&mut handed_over, 9, "old"));
    }
}

#[test]
fn a_retransmission_is_recognized_after_restores_until_the_client_moves_on() {
    let mut old = Rig::new(1);
    publish_exactly_once(&mut old, 9, "old");
    let first = successor(&old.state, succession("a"));
    let mut second = successor(&first.state, succession("b"));
    assert!(second.state.sessions().had_received("c", 9, "x", b"old"));
    publish_exactly_once(&mut second, 10, "new");
    assert!(!second.state.sessions().had_received("c", 9, "x", b"old"));
}

#[test]
fn successors_keep_the_first_id_and_a_drill_does_not() {
    let id = |rig: &Rig| rig.state.cluster().identity().inherited_id.clone();
    let old = Rig::at(crate::release::V0_3).with_nodes(1);
    let first = successor(&old.state, succession("a"));
    let second = successor(&first.state, succession("b"));
    assert_eq!(id(&second), Some("a".into()));
    assert_eq!(second.state.cluster().role(), ClusterRole::Primary);

    let drill = successor(&second.state, Succession { is_drill: true, ..succession("c") });
    assert_eq!(id(&drill), None);
    let mut recovered = successor(&drill.state, succession("d"));
    assert_eq!(id(&recovered), Some("d".into()));
    assert_eq!(recovered.state.cluster().role(), ClusterRole::Drill);
    recovered.run(1, Command::Identity(IdentityCommand::EndDrill));
    assert_eq!(recovered.state.cluster().role(), ClusterRole::Primary);
}

#[test]
fn the_archive_position_only_advances_and_is_not_inherited() {
    let mut rig = Rig::new(2);
    let position = |segment| ArchivePosition { location: 7, segment, writer: segment };
    for command in [
        IdentityCommand::Locate(7),
        IdentityCommand::Advance(position(5)),
        IdentityCommand::Claim,
        IdentityCommand::Advance(position(4)),
    ] {
        rig.run(1, Command::Identity(command));
    }
    for writer in 100..200 {
        rig.run(1, Command::Identity(IdentityCommand::RegisterWriter(writer)));
    }
    let identity = rig.state.cluster().identity();
    assert_eq!(identity.position, Some(position(5)));
    assert!(identity.is_claim_pending);
    assert_eq!([4, 5, 100, 199].map(|writer| identity.knows_writer(writer)), [false, true, false, true]);
    assert!(!rig.state.cluster().agrees_on_archive(7));
    rig.run(2, Command::Identity(IdentityCommand::Locate(7)));
    assert!(rig.state.cluster().agrees_on_archive(7));

    assert_eq!(restored(&rig.state, 0).state.cluster().identity(), &ClusterIdentity::default());
}

#[test]
fn stream_offsets_skip_ahead_even_if_the_date_has_gone_back() {
    let mut rig = Rig::new(1);
    rig.run(1, super::streams::declare("s", &["t"], false));
    let mut before = 0;
    for date_ms in [2 * DAY_MS, DAY_MS, DAY_MS, 3 * DAY_MS] {
        rig.state.skip_stream_offsets(date_ms);
        let end = rig.state.streams().get("s").expect("the stream").offsets().end;
        assert!(end >= before + 1_000_000, "{end} after {before}");
        before = end;
    }
}
