//! Repeats one kind of request on one node, and records each success.

use std::io;
use std::time::Duration;

use axum::http::Method;
use futures_util::future::{FutureExt, LocalBoxFuture};
use serde_json::json;

use super::{Phase, Stage};
use crate::client::{ANSWER_TIMEOUT, Client, Parting};
use crate::history::{Event, Probe};
use crate::http::Call;
use crate::node::FOUNDERS;
use cluster_tests::mqtt::{self, Options, Packet, Props, Publish, Version};

/// The time between two probes of a kind, milliseconds.
pub const PACE_MS: (u64, u64) = (300, 500);
pub const DELAY_S: u64 = 1;
/// Longer than the deadline: giving up early would only add to the measured wait.
const PATIENCE: Duration = ANSWER_TIMEOUT.saturating_mul(2);

pub fn clients(mut stage: impl FnMut() -> Stage) -> Vec<LocalBoxFuture<'static, turmoil::Result>> {
    let pairs = (1..=FOUNDERS).flat_map(|node| Probe::ALL.map(|probe| (node, probe)));
    let probers = pairs.map(|(node, probe)| Prober {
        name: format!("probe-{node}-{probe:?}").leak(),
        node,
        probe,
        count: 0,
        client: None,
        stage: stage(),
    });
    probers.map(|prober| prober.run().boxed_local()).collect()
}

struct Prober {
    name: &'static str,
    node: usize,
    probe: Probe,
    count: u64,
    client: Option<Client>,
    stage: Stage,
}

impl Prober {
    async fn run(mut self) -> turmoil::Result {
        self.stage.begin().await;
        while self.stage.phases.now() == Phase::Faults {
            self.count += 1;
            if self.try_once().await {
                self.stage.history.world(Event::Served { node: self.node, probe: self.probe });
                self.stage.pause(PACE_MS.0, PACE_MS.1).await;
            } else {
                self.stage.pause(20, 100).await;
            }
        }
        if let Some(client) = self.client {
            client.end(Ok(Parting::Polite)).await;
        }
        Ok(())
    }

    async fn try_once(&mut self) -> bool {
        let call = match self.probe {
            Probe::ApiRead => Call::new(Method::GET, "streams"),
            Probe::ApiWrite => Call::new(Method::PUT, &format!("bans/client/{}", self.name))
                .json(json!({ "reason": self.count.to_string() })),
            _ => return self.try_mqtt().await,
        };
        let Some(reply) = self.stage.world.machine(self.node).request(call) else { return false };
        reply.await.is_ok_and(|reply| reply.is_success() && !reply.is_stale)
    }

    async fn try_mqtt(&mut self) -> bool {
        let is_new = self.client.is_none();
        if is_new {
            self.client =
                Client::connect(self.name, self.node, &Options::v5(self.name), None, &self.stage).await;
        }
        let Some(mut client) = self.client.take() else { return false };
        if self.probe == Probe::Connect {
            client.end(Ok(Parting::Abrupt)).await;
            return true;
        }
        match self.exchange(&mut client, is_new).await {
            Ok(()) => self.client = Some(client),
            Err(error) => client.end(Err(error)).await,
        }
        self.client.is_some()
    }

    async fn exchange(&self, client: &mut Client, is_new: bool) -> io::Result<()> {
        let topic = format!("probe/{}", self.name);
        let message = |topic| Publish { topic, payload: b"probe".to_vec(), ..Publish::default() };
        match self.probe {
            Probe::Subscribe => subscribe(client, &format!("{topic}/{}", self.count)).await,
            Probe::Publish => client.publish(message(topic)).await,
            Probe::Retain => client.publish(Publish { retain: true, ..message(topic) }).await,
            Probe::Delay => {
                if is_new {
                    subscribe(client, &topic).await?;
                }
                let delayed = message(format!("$delayed/{DELAY_S}/{topic}"));
                client.send(&mqtt::publish(Version::V5, &Publish { qos: 1, id: 1, ..delayed })).await?;
                while !matches!(next(client).await?, Packet::Publish(_)) {}
                Ok(())
            }
            Probe::Connect | Probe::ApiRead | Probe::ApiWrite => unreachable!("needs no open connection"),
        }
    }
}

/// Fails on a negative PUBACK too.
async fn next(client: &mut Client) -> io::Result<Packet> {
    match client.packet(PATIENCE).await? {
        Some(Packet::Ack(ack)) if ack.code >= 0x80 => Err(io::Error::other(format!("{ack:?}"))),
        packet => packet.ok_or_else(|| io::ErrorKind::TimedOut.into()),
    }
}

async fn subscribe(client: &mut Client, filter: &str) -> io::Result<()> {
    client.send(&mqtt::subscribe(Version::V5, 2, &[(filter, 0)], &Props::default())).await?;
    loop {
        match next(client).await? {
            Packet::SubAck { codes, .. } if codes == [0] => return Ok(()),
            // Delayed on an earlier connection.
            Packet::Publish(_) => {}
            other => return Err(io::Error::other(format!("{other:?} instead of a SUBACK"))),
        }
    }
}
