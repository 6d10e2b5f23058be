//! `rookery backup copy`: one tenant, stream or work queue from a backup into a running cluster.

mod guard;
mod stream;

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;

use api::archive::CopyRequest;
use api::messages::RetainedItem;
use api::queues::QueueList;
use api::settings::RuleList;
use api::streams::StreamList;
use api::tenants::TenantPage;
use auth::{Banned, Rule, Rules, User};
use backlog::MessageStore;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mqtt::bridge::ORIGIN_TIME;
use mqtt::{Message, Properties, Property, Tenant, encode, tenant};
use schemars::JsonSchema;
use serde::Serialize;
use state::{
    Change, Command, FeedId, Publish, Record, Sink, State, StreamCommand, WorkCommand, flow_of_queue,
};
use util::env::{self, Instant};

use super::{folder_of, open, usage_error, with_path};
use crate::args::{CopyArgs, Format};
use crate::client::{Api, escape};
use crate::exit::{Exit, Failure};
use crate::listing::{list, query};
use crate::out;

/// Bounds of a request, which keep its log entry short.
const BATCH_ITEMS: usize = 500;
const BATCH_BYTES: usize = 256 << 10;

/// What was copied.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Copied {
    stream_messages: u64,
    jobs: u64,
    retained_messages: u64,
    users: u64,
    /// Dead letters stay in the backup.
    skipped_dead_letters: u64,
    /// Stream messages and retained messages that would have replaced a newer one on their topic.
    skipped_superseded: u64,
}

struct Copy {
    api: Api,
    state: State,
    messages: MessageStore,
    /// What the clock of the backup would have shown when the copy began.
    began_ms: u64,
    began: Instant,
    may_append: bool,
    may_discard: bool,
    copied: Copied,
}

pub(super) async fn run(args: CopyArgs, format: Format) -> Result<(), Failure> {
    let CopyArgs { file, api, stream, queue, append, discard_messages } = args;
    let api = Api::new(api.api);
    let tenant = api.tenant();
    if tenant.is_none() && stream.is_none() && queue.is_none() {
        return Err(Failure::new(Exit::Usage, "specify what to copy: --tenant, --stream or --queue"));
    }
    let backup = open(&file).map_err(usage_error(&file))?;
    let began = env::now();
    let age_ms = env::wall_ms().saturating_sub(backup.header().made_at_ms);
    let scratch = tempfile::tempdir_in(folder_of(&file)).map_err(with_path(folder_of(&file)))?;
    let messages = MessageStore::open(&scratch.path().join("messages"))?;
    let state = backup.load(&messages).map_err(usage_error(&file))?;
    let mut copy = Copy {
        api: api.cluster_wide().await,
        began_ms: state.cluster().clock_ms() + age_ms,
        began,
        state,
        messages,
        may_append: append,
        may_discard: discard_messages,
        copied: Copied::default(),
    };
    let global =
        |name: String| Arc::from(tenant.map_or_else(|| name.clone(), |tenant| tenant.qualify(&name)));
    match (stream, queue, tenant) {
        (Some(name), ..) => copy.stream(global(name)).await?,
        (_, Some(name), _) => copy.queue(global(name)).await?,
        (.., Some(tenant)) => copy.tenant(tenant).await?,
        (None, None, None) => {}
    }
    if copy.copied.skipped_dead_letters > 0 {
        out::say(&format!("not copied: dead letters ({})", copy.copied.skipped_dead_letters));
    }
    if copy.copied.skipped_superseded > 0 {
        out::say(&format!(
            "not copied: messages whose topic has newer ones ({})",
            copy.copied.skipped_superseded
        ));
    }
    out::show(format, &copy.copied, |Copied { stream_messages, jobs, retained_messages, users, .. }| {
        format!(
            "copied stream messages ({stream_messages}), jobs ({jobs}), retained messages ({retained_messages}), users ({users})\n"
        )
    })
}

fn absent(kind: &str, name: &str) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!("the backup has no {kind} {name:?}; use one from before its removal"),
    )
}

fn incomplete(Failure { exit, message, .. }: Failure) -> Failure {
    Failure::new(
        exit,
        format!("{message}\nthe copy is incomplete: remove what it has added before repeating it"),
    )
}

impl Copy {
    /// What the clock of the backup would show now.
    fn clock_ms(&self) -> u64 {
        self.began_ms + (env::now() - self.began).as_millis() as u64
    }

    /// The items must not depend on each other.
    async fn post(&self, items: impl IntoIterator<Item = Command>) -> Result<(), Failure> {
        let mut items = items.into_iter().map(|item| STANDARD.encode(item.encode())).peekable();
        while items.peek().is_some() {
            let (mut items_base64, mut bytes) = (Vec::new(), 0);
            while let Some(item) = items.next_if(|_| items_base64.len() < BATCH_ITEMS && bytes < BATCH_BYTES)
            {
                bytes += item.len();
                items_base64.push(item);
            }
            self.api.post::<()>("/api/v1/backup/copy", &CopyRequest { items_base64 }).await?;
        }
        Ok(())
    }

    /// As [`Self::post`], for a step whose failure ends the copy.
    async fn send(&self, items: impl IntoIterator<Item = Command>) -> Result<(), Failure> {
        self.post(items).await.map_err(incomplete)
    }

    async fn change(&self, changes: impl IntoIterator<Item = Change>) -> Result<(), Failure> {
        self.send(changes.into_iter().map(Command::Settings)).await
    }

    /// With the rest of its lifetime in place of its expiry time. If that is over, the cluster expires it as usual.
    fn rebased(&self, message: Message) -> Arc<Message> {
        let left_ms = message.expires_at_ms.saturating_sub(self.clock_ms()).max(message.expires_at_ms.min(1));
        Arc::new(Message { expires_at_ms: left_ms, ..message })
    }

    /// The cluster gives it a new timestamp, so the old one goes into a property, as over a bridge.
    fn dated(&self, record: &Record) -> Arc<Message> {
        let mut properties = record.message.properties().to_vec();
        if !Properties::new(&properties).any(|it| matches!(it, Property::UserProperty(ORIGIN_TIME, _))) {
            // Only a string of 64 KiB is too long.
            let _ = encode::user_property(&mut properties, ORIGIN_TIME, &record.date_ms().to_string());
        }
        self.rebased(record.message.with_properties(&properties))
    }

    /// `live`: the messages of the destination, if it exists.
    async fn prepare(&self, name: &str, live: Option<u64>, declare: Command) -> Result<(), Failure> {
        match live {
            None => self.send([declare]).await,
            Some(count) if count > 0 && !self.may_append => Err(Failure::new(
                Exit::Unsafe,
                format!(
                    "{name:?} has messages ({count}), which the backup may have too; --append adds the copies after them, so \
                     they are read last and retained longest"
                ),
            )),
            Some(_) => Ok(()),
        }
    }

    /// Reads these positions of a feed, a request's worth at a time.
    fn batches(
        &self,
        feed: FeedId,
        mut positions: impl Iterator<Item = u64>,
    ) -> impl Iterator<Item = io::Result<Vec<Arc<Message>>>> {
        let mut wanted = Vec::new();
        std::iter::from_fn(move || {
            let missing = BATCH_ITEMS - wanted.len();
            wanted.extend(positions.by_ref().take(missing));
            if wanted.is_empty() {
                return None;
            }
            let records = self.messages.try_read_each(feed, &wanted, BATCH_BYTES as u64);
            Some(records.map(|records| {
                wanted.drain(..records.len());
                records.iter().map(|record| self.dated(record)).collect()
            }))
        })
    }

    async fn append(
        &self,
        sink: Sink,
        feed: FeedId,
        positions: impl Iterator<Item = u64>,
    ) -> Result<u64, Failure> {
        let mut count = 0;
        for batch in self.batches(feed, positions) {
            let messages = batch?;
            count += messages.len() as u64;
            self.send([Command::Append { sink: sink.clone(), messages, expected_offset: None }]).await?;
        }
        Ok(count)
    }

    async fn stream(&mut self, name: Arc<str>) -> Result<(), Failure> {
        let stream = self.state.streams().get(&name).ok_or_else(|| absent("stream", &name))?;
        let StreamList { streams } = self.api.get("/api/v1/streams").await?;
        let live = streams.iter().find(|it| it.name == *name).map(|it| it.messages);
        let (config, options) = (stream.config.clone(), stream.options);
        let declare = StreamCommand::Declare { name: name.clone(), config, options, replace: false };
        self.prepare(&name, live, Command::Stream(declare)).await?;
        let counts = stream::append(self, &name, stream).await?;
        self.copied.stream_messages += counts.copied;
        self.copied.skipped_superseded += counts.superseded;
        Ok(())
    }

    async fn queue(&mut self, name: Arc<str>) -> Result<(), Failure> {
        let queue = self.state.work_queues().get(&name).ok_or_else(|| absent("work queue", &name))?;
        let QueueList { queues } = self.api.get("/api/v1/queues").await?;
        let live = queues.iter().find(|it| it.name == *name).map(|it| it.jobs);
        let (config, options) = (queue.config.clone(), queue.options);
        let declare = WorkCommand::Declare { name: name.clone(), config, options, replace: false };
        self.prepare(&name, live, Command::WorkQueue(declare)).await?;
        self.copied.jobs += self.append(Sink::Queue(name), queue.feed, queue.unfinished(0)).await?;
        self.copied.skipped_dead_letters += queue.dead.size().messages;
        Ok(())
    }

    async fn tenant(&mut self, tenant: &Tenant) -> Result<(), Failure> {
        let config =
            *self.state.settings().tenant(tenant.name()).ok_or_else(|| absent("tenant", tenant.name()))?;
        self.ensure_removed(tenant).await?;
        let cutoff = self.state.settings().credential_cutoff(tenant.name());
        self.change([Change::RestoreTenant { tenant: tenant.clone(), cutoff }]).await?;
        // No client may see it half copied, least of all without its ACL.
        let mut closed = config;
        (closed.quotas.connections, closed.quotas.publish_rate) = (Some(0), None);
        self.change([Change::SetTenant { tenant: tenant.clone(), config: closed }]).await?;

        // Before its streams and queues exist, which would record them again during an upgrade.
        self.retained(tenant).await?;

        let is_own = |name: &Arc<str>| tenant.local_name(name).is_some() && flow_of_queue(name).is_none();
        for name in self.state.streams().iter().map(|it| it.0.clone()).filter(is_own).collect::<Vec<_>>() {
            self.stream(name).await?;
        }
        for name in self.state.work_queues().iter().map(|it| it.0.clone()).filter(is_own).collect::<Vec<_>>()
        {
            self.queue(name).await?;
        }
        self.accounts(tenant).await?;
        self.rules(tenant).await?;
        self.change([Change::SetTenant { tenant: tenant.clone(), config }]).await?;
        out::say("not copied: sessions with their backlogs, delayed messages, flows and API keys");
        Ok(())
    }

    async fn retained(&mut self, tenant: &Tenant) -> Result<(), Failure> {
        // Services outside the tenant can have published to its topics since it was removed.
        let filter = tenant.qualify("#");
        let path = query("/api/v1/retained", &[("filter", Some(filter.as_str()))]);
        let live = list::<RetainedItem>(&self.api, &path, 0).await.map_err(incomplete)?;
        let live: HashSet<String> = live.items.into_iter().map(|item| item.info.topic).collect();

        let retained = self.state.retained();
        let topics = retained.topics_from("").filter(|topic| tenant::of_topic(topic) == Some(tenant.name()));
        let saved = topics.filter_map(|topic| retained.get(topic));
        let (superseded, missing): (Vec<_>, Vec<_>) =
            saved.partition(|message| live.contains(message.topic()));
        self.send(missing.iter().map(|it| Command::Publish(Publish::new(self.rebased(Message::clone(it))))))
            .await?;
        self.copied.retained_messages = missing.len() as u64;
        self.copied.skipped_superseded += superseded.len() as u64;
        Ok(())
    }

    async fn ensure_removed(&self, tenant: &Tenant) -> Result<(), Failure> {
        let mut parameters = Some(String::new());
        while let Some(page) = parameters {
            let TenantPage { tenants, next } = self.api.get(&format!("/api/v1/tenants{page}")).await?;
            if tenants.iter().any(|it| it.name == tenant.name()) {
                let what = format!("the tenant {tenant} exists; add --stream or --queue to copy into it");
                return Err(Failure::new(Exit::Unsafe, what));
            }
            parameters = next.map(|cursor| format!("?cursor={}", escape(&cursor)));
        }
        Ok(())
    }

    /// A user in a grace period is added with the previous credentials, and rotated again for the rest of the period.
    async fn users(&self, mut users: Vec<(Arc<str>, User)>) -> Result<(), Failure> {
        let clock_ms = self.clock_ms();
        let mut by_grace_end = BTreeMap::<u64, Vec<(Arc<str>, User)>>::new();
        for (name, user) in &mut users {
            if let Some((previous, until_ms)) = self.state.settings().previous_credentials(name)
                && *until_ms > clock_ms
            {
                let current = std::mem::replace(user, previous.clone());
                by_grace_end.entry(*until_ms).or_default().push((name.clone(), current));
            }
        }
        self.change(
            users.chunks(BATCH_ITEMS).map(|users| Change::SetUsers { users: users.into(), replace: false }),
        )
        .await?;
        let mut rotations = Vec::new();
        for (until_ms, users) in &by_grace_end {
            let grace_ms = until_ms.saturating_sub(self.clock_ms());
            rotations.extend(
                users.chunks(BATCH_ITEMS).map(|users| Change::RotateUsers { users: users.into(), grace_ms }),
            );
        }
        self.change(rotations).await
    }

    /// Users, their quotas, groups and bans.
    async fn accounts(&mut self, tenant: &Tenant) -> Result<(), Failure> {
        let (settings, is_own) = (self.state.settings(), |name: &str| tenant.local_name(name).is_some());
        let mut users = settings.users(None, usize::MAX);
        users.retain(|(name, _)| is_own(name));
        self.copied.users = users.len() as u64;
        self.users(users).await?;
        let quotas = settings.all_user_quotas().filter(|(user, _)| is_own(user));
        self.change(
            quotas.map(|(user, quotas)| Change::SetUserQuotas { user: user.clone(), quotas: *quotas }),
        )
        .await?;
        for (name, group) in
            settings.user_groups(None, usize::MAX).into_iter().filter(|(name, _)| is_own(name))
        {
            self.change([Change::SetGroup { name: name.clone(), subscriptions: group.subscriptions }])
                .await?;
            let add = group.members.iter().cloned().collect();
            self.change([Change::SetMembers { group: name, add, remove: Vec::new() }]).await?;
        }
        let clock_ms = self.clock_ms();
        let mut bans = settings.bans(None, usize::MAX);
        bans.retain(|(banned, ban)| {
            matches!(banned, Banned::Client(name) | Banned::User(name) if is_own(name))
                && ban.until_ms.is_none_or(|ms| ms > clock_ms)
        });
        self.change(bans.into_iter().map(|(banned, ban)| Change::Ban {
            banned,
            reason: ban.reason,
            for_ms: ban.until_ms.map(|ms| ms - clock_ms),
        }))
        .await
    }

    async fn rules(&self, tenant: &Tenant) -> Result<(), Failure> {
        let RuleList { revision, rules, .. } = self.api.get("/api/v1/rules").await?;
        let live: Result<Vec<Rule>, _> = rules.iter().map(|rule| Rule::read(rule)).collect();
        let live = live.map_err(|error| {
            Failure::new(Exit::Error, format!("cannot read the cluster's rules: {error}"))
        })?;
        let settings = self.state.settings();
        let rules = merged(&settings.rules().0.0, live, tenant);
        self.change([Change::SetRules { rules, expected: Some(revision) }]).await?;
        let own = settings.tenant_rules().get(tenant.name()).cloned();
        let was_allowlist = settings.default_policy().allowlists.contains(tenant.name());
        self.change(own.map(|(rules, _)| Change::SetTenantRules {
            tenant: tenant.clone(),
            rules: if was_allowlist { rules.closed_for(tenant) } else { rules },
            expected: None,
        }))
        .await
    }
}

/// The first match wins, so each of the tenant's rules goes before all the rules that used to follow it.
fn merged(saved: &[Rule], mut live: Vec<Rule>, tenant: &Tenant) -> Rules {
    let mut at = live.len();
    for rule in saved.iter().rev() {
        match live[..at].iter().rposition(|other| other == rule) {
            Some(found) => at = found,
            None if rule.tenant() == Some(tenant.name()) => live.insert(at, rule.clone()),
            None => {}
        }
    }
    Rules(live.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenants_rules_keep_their_precedence_and_no_others_return() {
        let [deny, removed, allow, last, added] = [
            "deny tenant acme any a",
            "allow tenant other any #",
            "allow user * any #",
            "allow tenant acme any b",
            "deny user x any #",
        ]
        .map(|rule| Rule::read(rule).unwrap());
        let saved = [deny.clone(), removed, allow.clone(), last.clone()];
        let rules = merged(&saved, vec![added.clone(), allow.clone()], &"acme".parse().unwrap());
        assert_eq!(*rules.0, [added, deny, allow, last]);
    }
}
