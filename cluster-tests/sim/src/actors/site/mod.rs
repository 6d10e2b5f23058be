//! A linked site, for which the simulated cluster is the center. The downlink subscribes to the uplink's messages: each is
//! published once, so a second delivery is always a redelivery.

mod downlink;
mod uplink;

use std::io;

use futures_util::future::{FutureExt, LocalBoxFuture};
use site_link::{CONTROL_TOPIC, Frame as _, Notice, Offer, Progress, Release, Request, Role};

use super::Stage;
use crate::client::Client;
use cluster_tests::mqtt::{Options, Packet, Prop, prop};

/// The number of clients that finish.
pub const MORTAL: usize = 2;

pub fn clients(mut stage: impl FnMut() -> Stage) -> [LocalBoxFuture<'static, turmoil::Result>; 3] {
    [
        uplink::run(stage()).boxed_local(),
        downlink::run(stage()).boxed_local(),
        downlink::change_retained(stage()).boxed_local(),
    ]
}

/// Offers a link to random nodes until one accepts the connection.
async fn connect(name: &'static str, role: Role, stage: &mut Stage) -> Client {
    let offer = Offer {
        site: "oslo".into(),
        role,
        cluster: "oslo-cluster".into(),
        instance: 1,
        filters: Vec::new(),
        may_adopt: false,
        yields: false,
        is_diverted: false,
        // This site is never rolled back, so it is never behind.
        progress: Progress { history: 0, accepted_ms: u64::MAX, messages: u64::MAX },
    };
    let mut handshake = Vec::new();
    offer.write_handshake(&mut handshake);
    let options = Options::v5(name).prop(prop::USER_PROPERTY, user_property(&handshake));
    let options = if role == Role::Down { options.persistent() } else { options };
    loop {
        stage.pause(10, 400).await;
        let node = stage.any_node();
        if let Some(client) = Client::connect(name, node, &options, None, stage).await {
            return client;
        }
    }
}

async fn request_sync(client: &mut Client, release: Release) -> io::Result<()> {
    let mut packet = Vec::new();
    Request::Sync(release).write_packet(&mut packet);
    client.send(&packet).await
}

fn notice(packet: &Packet) -> Option<Notice> {
    match packet {
        Packet::Publish(frame) if frame.topic == CONTROL_TOPIC => Notice::from_bytes(&frame.payload).ok(),
        _ => None,
    }
}

/// Converts one encoded user property for the test client.
fn user_property(encoded: &[u8]) -> Prop {
    let name_len = u16::from_be_bytes([encoded[1], encoded[2]]);
    let (name, rest) = encoded[3..].split_at(name_len.into());
    Prop::Pair(String::from_utf8_lossy(name).into_owned(), String::from_utf8_lossy(&rest[2..]).into_owned())
}
