//! What `apply` does for names in a declared tenant, and for names that only look like a tenant's.

use super::dedup::{publish, with_id};
use super::presence::{told, value};
use super::*;

/// Declares the tenants `a` and `b`, but not `x`.
fn rig() -> Rig {
    let mut rig = super::presence::rig();
    for name in ["a", "b"] {
        let (tenant, config) = (name.parse().expect("a tenant"), TenantConfig::default());
        assert_eq!(rig.run(1, Command::Settings(Change::SetTenant { tenant, config })), Outcome::Ok);
    }
    rig
}

fn declare_stream(name: &str, filter: &str) -> Command {
    let config = Arc::new(StreamConfig::new(vec![filter.into()]));
    let options = StreamOptions { dedup_window_ms: Some(10_000), ..StreamOptions::default() };
    Command::Stream(StreamCommand::Declare { name: name.into(), config, options, replace: false })
}

fn connect(rig: &mut Rig, tenant: &str) {
    let (client, user) = (format!("$tenant/{tenant}/c"), format!("$tenant/{tenant}/u"));
    rig.log_in(1, persistent(&client), login(&user, "web"), ConflictPolicy::default());
}

#[test]
fn a_sink_needs_its_tenant() {
    let (mut rig, not_found) = (rig(), Outcome::Unchanged(Unchanged::NotFound));
    assert_eq!(rig.run(1, declare_stream("$tenant/a/s", "$tenant/a/#")), Outcome::Ok);
    assert_eq!(rig.run(1, declare_stream("$tenant/x/s", "$tenant/x/#")), not_found);
    let (name, config) = ("$tenant/x/q".into(), Arc::new(WorkQueueConfig::new(vec!["$tenant/x/#".into()])));
    assert_eq!(
        rig.run(
            1,
            Command::WorkQueue(WorkCommand::Declare {
                name,
                config,
                replace: false,
                options: Default::default()
            })
        ),
        not_found
    );
}

#[test]
fn a_tenants_queue_counts_the_levels_of_the_local_topic() {
    for (queue, topic, key) in [
        ("$tenant/a/q", "$tenant/a/jobs/7/x", "7"),
        ("$tenant/a/q", "$aws/$tenant/a/7/x", "7"),
        ("q", "$tenant/a/jobs/7/x", "a"),
    ] {
        assert_eq!(OrderKey::Level(2).of(queue, &message(topic, "", 1)), key, "{topic} in {queue}");
    }
}

#[test]
fn anonymous_clients_share_message_ids_only_within_a_tenant() {
    let mut rig = rig();
    rig.run(1, declare_stream("all", "$tenant/#"));
    for (publisher, total) in
        [("$tenant/a/c", 1), ("$tenant/b/c", 2), ("$tenant/a/d", 2), ("c", 3), ("$tenant/x/c", 3)]
    {
        rig.run(1, publish("", with_id("$tenant/a/t", 7).with_publisher(publisher)));
        assert_eq!(rig.state.streams().get("all").expect("declared").tail.messages, total, "{publisher}");
    }
}

#[test]
fn presence_is_local_only_in_a_declared_tenant() {
    let mut rig = rig();
    rig.run(3, Command::RouteAdd { filter: "$presence/#".into() });
    let mut events = |tenant| {
        connect(&mut rig, tenant);
        let brief = |told: String| {
            let (topic, json) = told.split_once(' ').expect("a payload");
            format!("{topic} {}", value(json, "username").expect("a user"))
        };
        told(&rig).into_iter().map(brief).collect::<Vec<_>>()
    };
    assert_eq!(events("a"), ["$presence/$tenant/a/clients/c u", "$presence/$tenant/a/users/u u"]);
    assert_eq!(
        events("x"),
        ["$presence/clients/$tenant%2Fx%2Fc $tenant/x/u", "$presence/users/$tenant%2Fx%2Fu $tenant/x/u"]
    );
}

#[test]
fn a_group_subscribes_only_the_users_of_its_own_tenant() {
    let mut rig = rig();
    for (group, template) in [("g", "outside"), ("$tenant/a/g", "${group}/%u/%c")] {
        let subscriptions = [template.parse().expect("a template")].into();
        rig.run(1, Command::Settings(Change::SetGroup { name: group.into(), subscriptions }));
        let add = ["a", "b", "x"].map(|tenant| format!("$tenant/{tenant}/u").into()).into();
        rig.run(1, Command::Settings(Change::SetMembers { group: group.into(), add, remove: Vec::new() }));
    }
    for (tenant, expected) in [("a", &["$tenant/a/g/u/c"][..]), ("b", &[]), ("x", &["outside"])] {
        let (client, user) = (format!("$tenant/{tenant}/c"), format!("$tenant/{tenant}/u"));
        let found = rig.state.cluster().group_subscriptions(&user, &client, "", |_, _| {});
        assert_eq!(found.iter().map(|found| &*found.filter).collect::<Vec<_>>(), expected, "{tenant}");
    }
}
