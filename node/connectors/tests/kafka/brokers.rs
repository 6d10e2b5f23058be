//! Against the fake brokers that come with the Kafka client. They refuse, lose and move what they are told to.

use krafka::error::ErrorCode;
use krafka::testing::{ApiKey, Control, FakeBroker};
use rookery_connectors::Rejected;

use super::{Flow, items};

/// Brokers that have the topic `hot` with one partition.
async fn brokers(count: usize) -> (FakeBroker, String) {
    let brokers = FakeBroker::start_cluster(count).await.expect("brokers");
    brokers.create_topic("hot", 1);
    let url = format!("kafka://{}/hot", brokers.bootstrap_servers());
    (brokers, url)
}

fn ids(brokers: &FakeBroker) -> Vec<String> {
    let records = brokers.all_records("hot").expect("records");
    records.iter().map(|record| record.header_str("rookery-id").expect("an id").to_owned()).collect()
}

fn expected(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    numbers.into_iter().map(|number| format!("n1-{number}")).collect()
}

#[tokio::test]
async fn a_refused_request_costs_only_the_bad_row() {
    let (brokers, url) = brokers(1).await;
    // The first request has all rows. Then each goes alone, and the third is the bad one.
    brokers.on(ApiKey::Produce, |request| match request.api_call_index {
        0 | 3 => Control::Error(ErrorCode::InvalidRecord),
        _ => Control::Pass,
    });
    let rejected = Flow::new(&url, &[], &[]).lane.send(&items(0..6)).await.expect("taken");
    let [Rejected { index: 2, why }] = &rejected[..] else { panic!("{rejected:?}") };
    assert!(why.contains("InvalidRecord"), "{why}");
    assert_eq!(ids(&brokers), expected([0, 1, 3, 4, 5]));
}

#[tokio::test]
async fn a_lost_answer_makes_no_second_record() {
    let (brokers, url) = brokers(1).await;
    brokers.on_times(ApiKey::Produce, 2, |_| Control::ApplyThen(Box::new(Control::Disconnect)));
    assert_eq!(Flow::new(&url, &[], &[]).lane.send(&items(0..100)).await, Ok(vec![]));
    assert_eq!(ids(&brokers), expected(0..100));
}

#[tokio::test]
async fn rows_follow_the_leader() {
    let (brokers, url) = brokers(3).await;
    let mut flow = Flow::new(&url, &[], &[]);
    for leader in
        brokers.with_state(|state| state.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>())
    {
        assert!(brokers.set_leader("hot", 0, leader));
        let from = ids(&brokers).len();
        assert_eq!(flow.lane.send(&items(from..from + 50)).await, Ok(vec![]));
    }
    assert_eq!(ids(&brokers), expected(0..150));
}

#[tokio::test]
async fn a_wrong_password_rejects_nothing() {
    let (brokers, url) = brokers(1).await;
    brokers.require_sasl_plain("rookery", "good");
    let url = url.replace("kafka://", "kafka://rookery:${secret.k}@");
    let unavailable =
        Flow::new(&url, &[], &[("k", "bad one")]).lane.send(&items(0..3)).await.expect_err("refused");
    assert!(
        unavailable.why.contains("authentication") && !unavailable.why.contains("bad one"),
        "{unavailable:?}"
    );
    assert_eq!((unavailable.taken, unavailable.rejected), (0, vec![]));
    assert_eq!(Flow::new(&url, &[], &[("k", "good")]).lane.send(&items(0..3)).await, Ok(vec![]));
}
