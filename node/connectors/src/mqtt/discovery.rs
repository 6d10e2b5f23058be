//! Asks a remote broker for its cluster id and key, so that messages that have been there are not sent back.

use std::time::Duration;

use ::mqtt::{Publish, SubAck, SubOptions, SubscribeFilter, Version, encode};
use client::Error;
use util::env::{self, Instant};

use super::form::RemoteCluster;
use crate::seal::PublicKey;

/// Where a Rookery cluster publishes its id.
const TOPIC: &str = "$SYS/broker/cluster";
/// Outside the range of the outbox.
const PACKET_ID: u16 = u16::MAX;
/// How long to wait for the id after the SUBACK. Other brokers have nothing there.
const GRACE: Duration = Duration::from_secs(2);
/// Some brokers close the connection at this subscription.
const ATTEMPTS_MAX: u32 = 2;

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    /// With the time that the broker has for the SUBACK.
    Requested(Duration),
    /// With the deadline.
    Sent(Instant),
    Unreachable(String),
}

#[derive(Default)]
pub struct Discovery {
    pub cluster: Option<RemoteCluster>,
    /// `cluster` was announced on this connection. After a reconnect, it may have been upgraded or restored.
    is_current: bool,
    stage: Stage,
    attempts: u32,
}

impl Discovery {
    /// Starts an attempt, unless the id is known or the attempts are used up.
    pub fn request(&mut self, patience: Duration) {
        if !self.is_pending() {
            let is_needed = !self.is_current && self.attempts < ATTEMPTS_MAX;
            self.stage = if is_needed { Stage::Requested(patience) } else { Stage::Idle };
        }
    }

    pub fn is_pending(&self) -> bool {
        matches!(self.stage, Stage::Requested(_) | Stage::Sent(_))
    }

    /// `None`: the attempt is pending.
    pub fn result(&self) -> Option<Result<(), String>> {
        match &self.stage {
            Stage::Idle => Some(Ok(())),
            Stage::Unreachable(why) => Some(Err(why.clone())),
            Stage::Requested(_) | Stage::Sent(_) => None,
        }
    }

    pub fn write(&mut self, version: Version, now: Instant, out: &mut Vec<u8>) -> Result<(), Error> {
        match self.stage {
            Stage::Requested(patience) => {
                let filter = SubscribeFilter { filter: TOPIC, options: SubOptions::default() };
                encode::subscribe(out, version, PACKET_ID, 0, &[filter])?;
                self.attempts += 1;
                self.stage = Stage::Sent(now + patience);
            }
            Stage::Sent(deadline) if now > deadline => self.stage = Stage::Idle,
            _ => {}
        }
        Ok(())
    }

    pub fn subscribed(&mut self, ack: &SubAck<'_>) {
        if ack.packet_id == PACKET_ID && matches!(self.stage, Stage::Sent(_)) {
            let is_refused = ack.codes.iter().any(|code| code.is_error());
            self.stage = if is_refused { Stage::Idle } else { Stage::Sent(env::now() + GRACE) };
        }
    }

    pub fn message(&mut self, publish: &Publish<'_>) {
        if publish.topic == TOPIC {
            let key = PublicKey::announced(&publish.forward_properties());
            self.cluster =
                String::from_utf8(publish.payload.to_vec()).ok().map(|id| RemoteCluster { id, key });
            (self.is_current, self.attempts) = (true, 0);
            self.stage = Stage::Idle;
        }
    }

    pub fn lost(&mut self) {
        self.is_current = false;
        self.stage = Stage::Idle;
    }

    pub fn unreachable(&mut self, why: &str) {
        self.stage = Stage::Unreachable(why.to_owned());
    }
}
