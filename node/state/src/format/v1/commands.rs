//! The commands that format 1 added instead of fields. Each is another kind for an operation of the current model.

#![allow(clippy::needless_update, reason = "new fields get their defaults without a change here")]

use std::sync::Arc;

use mqtt::Message;
use serde::Deserialize;
use util::wire::Malformed;

use crate::format::commands::take as take_value;
use crate::{
    Change, Claim, Claimant, Command, ConflictPolicy, DelayedChange, Incarnation, Login, Publish, Release,
    Report, StreamCommand, Will, WorkCommand,
};

const LOG_IN: &[u8] = &[25];
const FENCED_LOG_IN: &[u8] = &[31];
const LOG_OFF: &[u8] = &[26];
const SUBSCRIBE_FROM: &[u8] = &[39];
const RETAIN: &[u8] = &[30];
const FILTERED_PUBLISH: &[u8] = &[42];
const USER_PUBLISH: &[u8] = &[48];
const ADD_SCOPED_API_KEY: &[u8] = &[21, 13];
const ADD_TENANT_API_KEY: &[u8] = &[21, 19];
const DELAY_WITHIN_QUOTA: &[u8] = &[29, 3];
const DECLARE_STREAM_WITH: &[u8] = &[40, 4];
const DECLARE_QUEUE_WITH: &[u8] = &[41, 7];
const REPORT_JOBS: &[u8] = &[41, 8];

type Decoder = fn(&mut &[u8]) -> Result<Command, Malformed>;

pub(in crate::format) const DECODERS: [(&[u8], Decoder); 13] = [
    (LOG_IN, |bytes| Ok(take_value::<LogIn>(bytes)?.into_command(None))),
    (FENCED_LOG_IN, |bytes| {
        let (log_in, seen): (LogIn, _) = take_value(bytes)?;
        Ok(log_in.into_command(Some(seen)))
    }),
    (LOG_OFF, |bytes| {
        let (client, incarnation, will, expiry_s, sent, departure) = take_value(bytes)?;
        let departure = Some(departure);
        Ok(Command::Release(Release { expiry_s, sent, departure, ..Release::new(client, incarnation, will) }))
    }),
    (SUBSCRIBE_FROM, |bytes| {
        let (client, incarnation, subscriptions, start) = take_value(bytes)?;
        Ok(Command::Subscribe { client, incarnation, subscriptions, start })
    }),
    (RETAIN, |bytes| {
        let (message, incarnation, or_refuse) = take_value(bytes)?;
        Ok(Command::Publish(Publish { fence: Some(incarnation), or_refuse, ..Publish::new(message) }))
    }),
    (FILTERED_PUBLISH, |bytes| Ok(take_value::<FilteredPublish>(bytes)?.into_command(None))),
    (USER_PUBLISH, |bytes| {
        let (user, publish): (_, FilteredPublish) = take_value(bytes)?;
        Ok(publish.into_command(Some(user)))
    }),
    (ADD_SCOPED_API_KEY, |bytes| {
        let (name, role, hash, for_ms, scope) = take_value(bytes)?;
        Ok(Command::Settings(Change::AddApiKey {
            name,
            role,
            hash,
            for_ms,
            scope: Some(scope),
            tenant: None,
        }))
    }),
    (ADD_TENANT_API_KEY, |bytes| {
        let (name, role, hash, for_ms, scope, tenant) = take_value(bytes)?;
        Ok(Command::Settings(Change::AddApiKey { name, role, hash, for_ms, scope, tenant: Some(tenant) }))
    }),
    (DELAY_WITHIN_QUOTA, |bytes| {
        let (delayed, exactly_once, limits, quota) = take_value(bytes)?;
        let quota = Some(quota);
        Ok(Command::Delayed(DelayedChange::Add { delayed, exactly_once, or_refuse: true, limits, quota }))
    }),
    (DECLARE_STREAM_WITH, |bytes| {
        let (name, config, options, replace) = take_value(bytes)?;
        Ok(Command::Stream(StreamCommand::Declare { name, config, options, replace }))
    }),
    (DECLARE_QUEUE_WITH, |bytes| {
        let (name, config, options, replace) = take_value(bytes)?;
        Ok(Command::WorkQueue(WorkCommand::Declare { name, config, options, replace }))
    }),
    (REPORT_JOBS, |bytes| {
        let (name, feed, results, credit, healthy_workers) = take_value(bytes)?;
        let report = Report { name, feed, results, credit, healthy_workers: Some(healthy_workers) };
        Ok(Command::WorkQueue(WorkCommand::Report(report)))
    }),
];

/// Decodes the command at the start of `bytes`, and advances past it. `None`: it is none of these kinds.
pub(in crate::format) fn take(bytes: &mut &[u8]) -> Result<Option<Command>, Malformed> {
    for (kind, decode) in DECODERS {
        if let Some(body) = bytes.strip_prefix(kind) {
            *bytes = body;
            return decode(bytes).map(Some);
        }
    }
    Ok(None)
}

#[derive(Deserialize)]
struct LogIn {
    client: Arc<str>,
    clean_start: bool,
    expiry_s: u32,
    will: Option<Will>,
    claimant: Claimant,
    login: Login,
    policy: ConflictPolicy,
}

impl LogIn {
    fn into_command(self, seen: Option<Incarnation>) -> Command {
        let Self { client, clean_start, expiry_s, will, claimant, login, policy } = self;
        let login = Some(login);
        Command::Claim(Claim {
            clean_start,
            expiry_s,
            will,
            login,
            policy,
            seen,
            ..Claim::new(client, claimant)
        })
    }
}

#[derive(Deserialize)]
struct FilteredPublish {
    message: Arc<Message>,
    exactly_once: Option<(Incarnation, u16)>,
    fence: Option<Incarnation>,
    or_refuse: bool,
    skipped: Vec<Arc<str>>,
}

impl FilteredPublish {
    fn into_command(self, user: Option<Arc<str>>) -> Command {
        let Self { message, exactly_once, fence, or_refuse, skipped } = self;
        Command::Publish(Publish { exactly_once, fence, or_refuse, skipped, user, ..Publish::new(message) })
    }
}
