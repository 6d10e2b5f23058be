//! Runs the failover report in a short form: it must work and find no losses. Its figures are not checked, since this
//! is a debug build on a busy machine.

use cluster_tests::cluster::Cluster;
use cluster_tests::failover::{Figure, Role, measure, tables};
use cluster_tests::report::{environment, unpadded};

#[test]
#[ignore = "release: measures"]
fn the_report_measures_everything_and_finds_nothing_lost() {
    let mut cluster = Cluster::start(3);
    let all = Role::ALL.map(|role| measure(&mut cluster, role, 1));
    for figures in &all {
        assert_eq!(figures.wrong(), 0, "{figures:?}");
        assert_eq!(figures.kills, 1);
        for figure in Figure::ALL {
            assert!(figures.count(figure) >= 1, "{figure:?} when the {} dies", figures.role);
        }
        assert!(figures.of_load("delivered") > figures.of_load("acknowledged"), "{figures:?}");
        assert!(figures.quantile(Figure::Will, 0.0) > 0.0);
    }
    assert_eq!((all[0].leaders, all[1].leaders), (1, 0));
    let page = environment().expect("writable") + &unpadded(&tables(&all));
    assert!(page.contains("| **acknowledged and lost** | 0 | 0 | 0 |"), "{page}");
}
