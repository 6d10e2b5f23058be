//! Counts what a snapshot holds, without building the state.

use std::io::{self, Read};
use std::sync::Arc;

use auth::{Banned, Rules, User};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::read::{check_head, record, take, unknown};
use super::{ClaimItem, DelayedItem, RetainedItem, kind};
use crate::queues::{MessageItem, OverflowItem, TimedMessageItem};
use crate::{Ban, Body, Flow};

/// Numbers of what a new cluster gets from a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Contents {
    /// Persistent ones, connected or not.
    pub sessions: u64,
    /// Messages in the queues of sessions and of shared subscriptions, each counted once.
    pub queued_messages: u64,
    /// Their topics, payloads and properties.
    pub queued_bytes: u64,
    pub retained_messages: u64,
    pub retained_bytes: u64,
    pub users: u64,
    pub rules: u64,
    pub bans: u64,
    #[serde(default)]
    pub flows: u64,
    /// Messages that wait for their time.
    #[serde(default)]
    pub delayed_messages: u64,
    #[serde(default)]
    pub delayed_bytes: u64,
}

impl Contents {
    /// Reads what [`Frozen::write`](crate::Frozen::write) wrote, a record at a time.
    ///
    /// # Errors
    /// As [`State::read`](crate::State::read).
    pub fn read(from: &mut dyn Read) -> io::Result<Self> {
        check_head(from)?;
        let mut contents = Self::default();
        loop {
            let (kind, body) = record(from)?;
            let mut rest = body.as_slice();
            match kind {
                kind::END => return Ok(contents),
                kind::MESSAGE
                | kind::TIMED_MESSAGE
                | kind::CLAIM_WITH_OVERFLOW
                | kind::RETAINED
                | kind::CLAIM
                | kind::USER
                | kind::RULES
                | kind::BAN
                | kind::FLOW
                | kind::DELAYED => {
                    while !rest.is_empty() {
                        contents.count(kind, &mut rest)?;
                    }
                }
                kind::META..=kind::BEHIND_GROUPS | kind::OUTAGE..=kind::WORK_QUEUE => {}
                other => return Err(unknown(other)),
            }
        }
    }

    fn count(&mut self, kind: u8, bytes: &mut &[u8]) -> io::Result<()> {
        match kind {
            kind::MESSAGE => {
                let item: MessageItem = take(bytes)?;
                self.queued_messages += 1;
                self.queued_bytes += item.message.size_bytes() as u64;
            }
            kind::TIMED_MESSAGE => {
                // Stored messages follow the state in a backup, and are counted there.
                if let Body::Inline(message) = take::<TimedMessageItem>(bytes)?.body {
                    self.queued_messages += 1;
                    self.queued_bytes += message.size_bytes() as u64;
                }
            }
            kind::CLAIM_WITH_OVERFLOW => {
                let (item, _): (ClaimItem, Option<OverflowItem>) = take(bytes)?;
                self.sessions += u64::from(item.session.is_some());
            }
            kind::RETAINED => {
                let item: RetainedItem = take(bytes)?;
                self.retained_messages += 1;
                self.retained_bytes += item.message.size_bytes() as u64;
            }
            kind::DELAYED => {
                let item: DelayedItem = take(bytes)?;
                self.delayed_messages += 1;
                self.delayed_bytes += item.delayed.size_bytes() as u64;
            }
            kind::CLAIM => {
                let item: ClaimItem = take(bytes)?;
                self.sessions += u64::from(item.session.is_some());
            }
            kind::USER => {
                take::<(Arc<str>, User)>(bytes)?;
                self.users += 1;
            }
            kind::RULES => {
                let (rules, _): (Rules, u64) = take(bytes)?;
                self.rules += rules.0.len() as u64;
            }
            kind::FLOW => {
                take::<(Arc<str>, Flow)>(bytes)?;
                self.flows += 1;
            }
            _ => {
                take::<(Banned, Ban)>(bytes)?;
                self.bans += 1;
            }
        }
        Ok(())
    }
}
