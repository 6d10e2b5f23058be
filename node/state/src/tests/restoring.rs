//! The state of a backup in a new cluster.

use auth::{Role, SecretHash};

use super::fixtures::everything;
use super::*;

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
    let own = || Arc::new(message("x", "own", 2).with_publisher("c"));
    let publish = |incarnation| {
        Command::Publish(Publish { exactly_once: Some((incarnation, 9)), ..Publish::new(own()) })
    };
    rig.run(1, publish(incarnation));
    for (away_ms, duplicate) in [(SECOND_MS, true), (DAY_MS, false)] {
        let mut rig = restored(&rig.state, away_ms);
        let (incarnation, _) = rig.claim(1, persistent("c"));
        rig.publish(1, message("a", "after", 2));
        let seqs: Vec<_> = rig.deliveries("c").iter().map(|s| (s.seq, s.dup)).collect();
        assert_eq!(seqs, [(0, true), (1 + limits::PACKET_IDS / 2, false)]);
        assert_eq!(rig.run(1, publish(incarnation)), Outcome::Published { matched: 0, duplicate });
    }
}
