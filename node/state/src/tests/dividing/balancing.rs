//! A member is assigned only what its window and the node's memory allow. The rest waits for the group.

use super::*;

#[test]
fn a_burst_does_not_wait_behind_a_slow_member() {
    for strategy in Strategy::ALL {
        let mut rig = with(2, by(strategy));
        member(&mut rig, 1, "slow", 1);
        let fast = member(&mut rig, 2, "fast", 1);
        publish(&mut rig, 0..20, 1);
        if strategy.is_affine() {
            let shares = [held(&rig, "slow").len(), held(&rig, "fast").len()];
            assert!(shares == [20, 0] || shares == [0, 20], "{strategy}: {shares:?}");
            continue;
        }
        for seq in 0..19 {
            assert_eq!(rig.state.sessions().full_shared_window("fast"), Some(1), "{strategy}");
            rig.progress(2, "fast", fast, &[(seq, Done)]);
        }
        assert_eq!((held(&rig, "slow").len(), held(&rig, "fast"), waiting(&rig)), (1, vec![], vec![]));
        assert_eq!(rig.state.sessions().full_shared_window("fast"), None);
    }
}

#[test]
fn a_returned_message_goes_to_clean_members_if_the_last_persistent_one_has_left() {
    for (level, expected) in [(FEATURE_LEVEL, vec![(2, "x".to_owned(), 0)]), (V0_1_SECOND, vec![])] {
        let mut rig = with_at(level, 2, Sharing::default());
        announce(&mut rig, 2, 1);
        rig.run(
            2,
            Command::Redeliver { filter: GROUP.into(), message: Arc::new(message("a", "x", 1)), moves: 0 },
        );
        assert_eq!(handed(&rig), expected);
    }
}

#[test]
fn a_backlog_stays_in_the_store_while_memory_is_short() {
    for strategy in [Strategy::RoundRobin, Strategy::Sticky] {
        let mut rig = with(1, by(strategy));
        rig.run(1, Command::Pressure(Pressure { disk: false, memory: true, missing: false }));
        let members = ["a", "b"];
        for client in members {
            member(&mut rig, 1, client, 1_000);
        }
        let payloads: Vec<String> = (0..100).map(|n| format!("{n:05}").repeat(2_000)).collect();
        for payload in &payloads {
            rig.publish(1, message("a", payload, 1));
        }
        let (group, mut got) = (ConsumerId::Group(GROUP.into()), [Vec::new(), Vec::new()]);
        for _ in 0..100 {
            while rig.fill(&group) {}
            assert!(members.iter().all(|client| rig.deliveries(client).len() <= 2), "{strategy:?}");
            for (client, got) in members.iter().zip(&mut got) {
                got.extend(rig.consume(client, usize::MAX).items.iter().map(|item| text(&item.message)));
            }
        }
        assert_eq!(got.iter().any(Vec::is_empty), strategy.is_affine());
        let mut all = got.concat();
        all.sort();
        assert!(all == payloads, "{strategy:?}");
    }
}
