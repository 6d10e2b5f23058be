//! The feature level is one that every member understands, and nodes below it are kept out.

use super::*;

const OLD: u32 = release::V0_2;
const NEW: u32 = release::V0_3;

/// Starts a node whose build understands this level.
fn up(rig: &mut Rig, node: NodeId, feature_level: u32) {
    let info = NodeInfo { feature_level, ..NodeInfo::default() };
    rig.start(node, info);
}

fn raise(rig: &mut Rig, level: u32) -> u32 {
    rig.run(1, Command::Raise { level });
    rig.state.cluster().feature_level()
}

#[test]
fn the_level_is_raised_once_every_member_understands_it() {
    let mut rig = Rig::default();
    up(&mut rig, 1, NEW);
    up(&mut rig, 2, OLD);
    let members = [1, 2];
    assert_eq!(rig.state.cluster().feature_level_to_raise(&members), Some(OLD));
    assert_eq!(
        rig.state.cluster().feature_level_to_raise(&[1, 2, 3]),
        None,
        "the third may not understand it"
    );
    assert_eq!(raise(&mut rig, OLD), OLD);
    assert_eq!(rig.state.cluster().feature_level_to_raise(&members), None);
    // The older node stops; it may come back with the same build.
    rig.down(1, 2);
    assert_eq!(rig.state.cluster().feature_level_to_raise(&members), None);
    up(&mut rig, 2, NEW);
    assert_eq!(rig.state.cluster().feature_level_to_raise(&members), Some(NEW));
    assert_eq!(raise(&mut rig, NEW), NEW);
    assert_eq!(raise(&mut rig, OLD), NEW, "it never decreases");
    let restored = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(restored.cluster().feature_level(), NEW);
}

#[test]
fn a_raise_is_void_if_a_live_node_does_not_understand_the_level() {
    let mut rig = Rig::default();
    up(&mut rig, 1, NEW);
    up(&mut rig, 2, OLD);
    assert_eq!(raise(&mut rig, NEW), 0);
}

#[test]
fn a_node_that_does_not_understand_the_level_is_kept_out_and_changes_nothing() {
    let mut rig = Rig::default();
    up(&mut rig, 1, NEW);
    up(&mut rig, 2, NEW);
    raise(&mut rig, NEW);
    let before = bytes(&rig.state);
    let info = NodeInfo { feature_level: OLD, ..NodeInfo::default() };
    let pack = Pack { origin: 2, epoch: 9, seq: 0, commands: vec![Command::NodeUp { info }] };
    assert_eq!(rig.apply(&pack), None);
    assert_eq!(rig.effects, [Effect::Outdated { node: 2, understood: OLD, used: NEW }]);
    assert!(bytes(&rig.state) == before, "its earlier epoch continues until its lease expires");
}

#[test]
fn a_log_or_snapshot_at_a_level_between_releases_is_refused() {
    for level in (5..=9).chain(11..=14) {
        let mut rig = Rig::default();
        up(&mut rig, 1, NEW);
        let pack = rig.pack(1, vec![Command::Raise { level }]);
        let error = release::UnreleasedLevel(level);
        assert_eq!(rig.state.apply(100, TERM, &pack, &mut Vec::new()), Err(error.into()));
        let loaded = State::read(&mut bytes(&rig.state).as_slice(), Arc::default());
        assert_eq!(loaded.expect_err("refused").to_string(), error.to_string());
    }
}
