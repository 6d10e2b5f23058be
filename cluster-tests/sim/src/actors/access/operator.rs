//! Operators who withdraw and restore access, through any node. Each has its own rights to change.

use std::rc::Rc;

use broker::ChangeFailed;
use state::{Change, Unchanged};

use super::{Known, draw_denial};
use crate::actors::cast::GUARDED_PUBLISHERS;
use crate::actors::{Phase, Stage, group_operator};
use crate::history::Event;
use crate::rights::{self, Denied, GROUP, GROUP_FILTER, Right, User};

const MISTYPED: [User; 2] = [User::Ruled, User::Staff];

/// Sets up the ACL and the group, then makes typos and reverts each.
pub async fn mistype_rules(known: Rc<Known>, mut stage: Stage) -> turmoil::Result {
    let set_rules = |user, denied| Change::SetRules { rules: rights::rules(user, denied), expected: None };
    for right in MISTYPED.into_iter().flat_map(|user| affected(user, Denied::Everything)) {
        stage.history.world(Event::Allowing(right));
    }
    let subscriptions = [format!("{GROUP_FILTER} qos=2").parse()?].into();
    let group = Change::SetGroup { name: GROUP.into(), subscriptions };
    for change in [set_rules(User::Ruled, Denied::Nothing), group, join(User::Staff)] {
        group_operator::apply(change, &mut stage).await;
    }
    known.has_rules.set(true);

    stage.begin().await;
    while stage.phases.now() == Phase::Faults {
        stage.pause_during_faults(50, 1_500).await;
        let (user, denied) = (stage.rng.pick(&MISTYPED), draw_denial(&mut stage.rng));
        let rights = affected(user, denied);
        withdraw(&rights, set_rules(user, denied), &mut stage).await;
        stage.pause_during_faults(50, 3_000).await;
        grant(&rights, set_rules(user, Denied::Nothing), &mut stage).await;
    }
    stage.finish();
    Ok(())
}

pub async fn change_membership(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let rights = [Right::Membership(User::Visitor)];
    while stage.phases.now() == Phase::Faults {
        grant(&rights, join(User::Visitor), &mut stage).await;
        stage.pause_during_faults(300, 3_000).await;
        let remove = vec![User::Visitor.name().into()];
        let leave = Change::SetMembers { group: GROUP.into(), add: Vec::new(), remove };
        withdraw(&rights, leave, &mut stage).await;
        stage.pause_during_faults(100, 3_000).await;
    }
    stage.finish();
    Ok(())
}

/// Adds a user and removes it, again and again. The last generation stays. Only the removal ends a membership.
pub async fn reuse_name(known: Rc<Known>, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let (name, membership) = (User::Reused.name(), Right::Membership(User::Reused));
    for generation in 1.. {
        let account = Right::Account(generation);
        let user = auth::User { password: Some(rights::password(generation).hash()), scram: None };
        grant(&[account], Change::SetUser { name: name.into(), user }, &mut stage).await;
        known.generation.set(generation);
        if stage.rng.chance(70) {
            grant(&[membership], join(User::Reused), &mut stage).await;
        }
        stage.pause_during_faults(1_000, 4_000).await;
        if stage.phases.now() != Phase::Faults {
            break;
        }
        let remove = Change::RemoveUser { name: name.into(), keeps_sessions: false };
        withdraw(&[account, membership], remove, &mut stage).await;
        stage.pause_during_faults(10, 1_000).await;
    }
    stage.finish();
    Ok(())
}

fn affected(user: User, denied: Denied) -> Vec<Right> {
    let publishers = GUARDED_PUBLISHERS.into_iter().filter(|publisher| denied.covers(publisher));
    publishers.map(|publisher| Right::Rule(user, publisher)).collect()
}

fn join(user: User) -> Change {
    Change::SetMembers { group: GROUP.into(), add: vec![user.name().into()], remove: Vec::new() }
}

async fn grant(rights: &[Right], change: Change, stage: &mut Stage) {
    for right in rights {
        stage.history.world(Event::Allowing(*right));
    }
    settle(change, stage).await;
}

async fn withdraw(rights: &[Right], change: Change, stage: &mut Stage) {
    settle(change, stage).await;
    for right in rights {
        stage.history.world(Event::Withdrawn(*right));
    }
}

/// Repeats a change until it is in force on every live node, and no failed attempt can undo a later change.
async fn settle(change: Change, stage: &mut Stage) {
    loop {
        let (node, change) = (stage.any_node(), change.clone());
        let epoch = stage.world.epoch(node);
        let call = stage.world.machine(node).call(|broker| async move {
            match broker.node.change_settings(change).await {
                // An earlier attempt has removed it, but perhaps not on all nodes yet.
                Err(ChangeFailed::Unchanged(Unchanged::NotFound)) => Ok(broker.node.log.barrier().await),
                result => result.map(|()| true),
            }
        });
        if let Some(call) = call {
            match call.await {
                Ok(Ok(true)) => return,
                Ok(Ok(false) | Err(ChangeFailed::Unchanged(_))) => {}
                // The attempt may be applied for as long as its epoch is up.
                _ => {
                    while !stage.world.has_ended(node, epoch) {
                        stage.pause(20, 50).await;
                    }
                }
            }
        }
        stage.pause(50, 300).await;
    }
}
