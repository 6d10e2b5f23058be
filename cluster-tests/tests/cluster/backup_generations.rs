//! `rookery backup --keep` with clusters that are restored, recovered, or unrelated.

use std::path::Path;

use cluster_tests::cluster::{Cluster, CommandOutput, cli, rookery};
use cluster_tests::http::document;
use serde_json::Value;

fn text(path: &Path) -> &str {
    path.to_str().expect("a path")
}

#[track_caller]
fn exits(said: &CommandOutput, code: i32) {
    assert_eq!(said.code, Some(code), "{said:?}");
}

fn id(cluster: &Cluster) -> Value {
    document(cluster.api(1), "/api/v1/cluster")["cluster_id"].clone()
}

#[test]
fn only_a_related_cluster_takes_over_the_newest_file_and_none_prunes_anothers() {
    let original = Cluster::start(1);
    let folder = original.path().join("backups");
    std::fs::create_dir(&folder).expect("a folder");
    let file = folder.join("hour.backup");
    let back_up_three_times = |cluster: &Cluster, code| {
        for _ in 0..3 {
            exits(&cli::run_json(cluster.api(1), &["backup", text(&file), "--keep=2"], ""), code);
        }
    };
    let listed = || -> Vec<Value> {
        serde_json::from_str(&rookery(&["backup", "ls", text(&folder), "-o", "json"]).stdout).expect("JSON")
    };
    let owner =
        || listed().into_iter().find(|b| b["file"] == "hour.backup").expect("listed")["cluster"].clone();

    back_up_three_times(&original, 0);
    let unrelated = Cluster::start(1);
    back_up_three_times(&unrelated, 5);
    assert_eq!(owner(), id(&original));

    let mut related = Cluster::spawned(1, "");
    exits(&cli::cluster(related.api(1), &["init", "--restore", text(&file)]), 0);
    back_up_three_times(&related, 0);
    let restored = id(&related);
    assert_eq!(owner(), restored);

    related.kill9(1);
    exits(&rookery(&["cluster", "recover", "--yes", "--config", text(&related.node(1).write_config())]), 0);
    related.restart(1);
    back_up_three_times(&related, 0);
    assert_eq!(owner(), id(&related));

    let all = listed();
    for cluster in [id(&original), id(&unrelated), restored, id(&related)] {
        assert_eq!(all.iter().filter(|backup| backup["cluster"] == cluster).count(), 2, "{all:?}");
    }
}
