//! A flow up and a flow down on the same topics.

use super::proxy::Proxy;
use super::{Mosquitto, context, deliver, items, large_items, numbers, open_lane, open_source, read, target};

#[tokio::test]
async fn messages_do_not_echo() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let (here, mut remote) = (context("here"), open_lane(&mosquitto.target(&[]), &context("remote")));
    for (at, version) in ["5", "3.1.1"].into_iter().enumerate() {
        let (version, id) = (("version", version), format!("site-{at}"));
        let (default, fixed) = (&[version][..], &[version, ("client_id", &id)][..]);
        for (case, (up, down)) in
            [(default, default), (fixed, default), (fixed, fixed)].into_iter().enumerate()
        {
            let mut source = open_source(&mosquitto.target(down), &format!("in-{at}-{case}"), &here);
            assert_eq!(source.next(1).await, Ok(Vec::new()));
            let mut lane = open_lane(&mosquitto.target(up), &here);
            for _ in 0..30 {
                deliver(&mut *lane, &items(1..2)).await;
            }
            // An identical message of another client is no echo.
            deliver(&mut *remote, &items(1..3)).await;
            assert_eq!(read(&mut *source, 2).await, [1, 2], "{up:?} {down:?}");
        }
    }
}

#[tokio::test]
async fn both_directions_share_one_connection_that_a_check_does_not_disturb() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let (here, mut remote) = (context("here"), open_lane(&mosquitto.target(&[]), &context("remote")));
    for version in ["5", "3.1.1"] {
        let proxy = Proxy::start(mosquitto.0.address, None).await;
        let options = [("version", version), ("client_id", version)];
        let site = target(proxy.address, &options);
        let (mut lane, mut source) = (open_lane(&site, &here), open_source(&site, "down", &here));
        let up = rookery_connectors::connector(&site, "up", None).expect("a target");
        assert!(up.sole_connection().is_some() && up.sole_connection() == source.sole_connection());
        deliver(&mut *lane, &items(0..1)).await;
        assert_eq!(source.next(1).await, Ok(Vec::new()));
        deliver(&mut *remote, &items(1..2)).await;
        assert_eq!(mosquitto.lane(&options).check().await, Ok(()));
        assert_eq!(mosquitto.source("down", &options).check().await, Ok(()));
        deliver(&mut *lane, &items(2..3)).await;
        deliver(&mut *remote, &items(3..4)).await;
        assert_eq!(read(&mut *source, 2).await, [1, 3]);
        assert_eq!((proxy.connections(), source.take_loss()), (1, None));
        let error = open_source(&site, "second", &here).next(1).await.expect_err("the session has a reader");
        assert!(error.to_string().contains("another flow already reads"), "{error}");
    }
}

#[tokio::test]
async fn the_action_neither_waits_for_the_source_nor_takes_its_messages() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let (here, mut remote) = (context("here"), open_lane(&mosquitto.target(&[]), &context("remote")));
    for version in ["5", "3.1.1"] {
        let site = mosquitto.target(&[("version", version), ("client_id", version)]);
        let mut source = open_source(&site, "down", &here);
        assert_eq!(source.next(1).await, Ok(Vec::new()));
        drop(source);
        deliver(&mut *remote, &items(0..5)).await;
        // The action connects alone, twice.
        deliver(&mut *open_lane(&site, &here), &items(900..901)).await;
        let mut lane = open_lane(&site, &here);
        deliver(&mut *lane, &items(901..902)).await;
        // A source leaves without acknowledging, while the action keeps the connection.
        let mut source = open_source(&site, "down", &here);
        while source.next(2).await.expect("records").is_empty() {}
        drop(source);
        let mut source = open_source(&site, "down", &here);
        assert_eq!(read(&mut *source, 5).await, [0, 1, 2, 3, 4], "{version}");

        // More arrives than the source buffers, and its flow takes nothing.
        deliver(&mut *remote, &large_items(5..25, 1 << 20)).await;
        let mut subscriber = mosquitto.subscriber().await;
        deliver(&mut *lane, &items(100..200)).await;
        assert_eq!(numbers(&mut subscriber, 199).await, (100..200).collect::<Vec<_>>());
        deliver(&mut *remote, &items(25..26)).await;
        assert_eq!(read(&mut *source, 21).await, (5..26).collect::<Vec<_>>(), "{version}");
        assert_eq!(source.take_loss(), None);
    }
}
