//! The background task of a Kafka source: fetches records, commits offsets, and watches the topic and its brokers.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::QoS;
use futures::future::BoxFuture;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::positions::{Bounds, Offsets};
use super::state::{Errors, State};
use crate::kafka::client::Client;
use crate::kafka::endpoint::Endpoint;
use crate::kafka::monitor::{Monitor, code_of, is_connection_error};
use crate::kafka::{ffi, topics};
use crate::sources::user_properties;
use crate::{Context, Record};

/// How often the topic and the leaders of its partitions are checked.
const REFRESH: Duration = Duration::from_secs(5);
/// Brokers expire the offsets of a group without members some time after their last commit, so they are renewed.
const RECOMMIT: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_secs(1);
/// Fetches are sized so that a link of this many bytes per second delivers one within the timeout.
const SLOWEST_LINK: u128 = 8 << 10;
/// Bounds librdkafka's queue, which one fetch may overshoot.
const QUEUE_BYTES: usize = 4 << 20;
/// Events that are polled before other tasks get a turn.
const POLL_BUDGET: usize = 512;

type Consumer = BaseConsumer<Monitor>;
/// Selects the error that an operation sets.
type Slot = fn(&mut Errors) -> &mut Option<String>;

pub struct Reader {
    pub endpoint: Endpoint,
    pub context: Arc<Context>,
    pub topic: String,
    pub group: String,
    pub state: watch::Sender<State>,
}

/// The consumer has to be replaced. If that is for an error, the state has it.
struct Restart;

impl Reader {
    pub fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.state.send_modify(|state| result = Some(change(state)));
        result.expect("the closure has run")
    }

    pub async fn wait_until(&self, condition: impl FnMut(&State) -> bool) {
        // The sender outlives this borrow.
        let _ = self.state.subscribe().wait_for(condition).await;
    }

    /// Waits until this version of the offsets is committed, or cannot be.
    pub async fn wait_for_commit(&self, version: u64) {
        self.wait_until(|state| state.committed >= version || state.commit_obstacle().is_some()).await;
    }

    /// Reads until it is dropped. Each new consumer reads the secrets again and goes on behind the last fetched record.
    pub async fn run(self: Arc<Self>) {
        loop {
            let monitor = Monitor::new(self.context.reach.clone());
            match Client::create(&self.endpoint, &self.context, self.config(), monitor).await {
                Ok(client) => {
                    let session = Session { reader: &self, client };
                    let Err(Restart) = tokio::select! {
                        end = session.fetch() => end,
                        end = session.supervise() => end,
                    };
                }
                Err(why) => self.update(|state| state.errors.connection = Some(why)),
            }
            sleep(BACKOFF).await;
        }
    }

    fn config(&self) -> ClientConfig {
        let fetch_bytes = (self.endpoint.timeout.as_millis() * SLOWEST_LINK / 1000).clamp(16 << 10, 1 << 20);
        let mut config = self.endpoint.config(&self.context.flow);
        config
            .set("group.id", &self.group)
            .set("isolation.level", "read_committed")
            .set("enable.auto.commit", "false")
            .set("enable.auto.offset.store", "false")
            // librdkafka must never skip by itself.
            .set("auto.offset.reset", "error")
            .set("enable.partition.eof", "true")
            .set("check.crcs", "true")
            // How long a commit waits for the group's coordinator.
            .set("session.timeout.ms", self.endpoint.request_timeout_ms())
            // Brokers still send a larger record batch, alone. librdkafka requires the first of these to be no larger.
            .set("message.max.bytes", fetch_bytes.to_string())
            .set("fetch.max.bytes", fetch_bytes.to_string())
            .set("max.partition.fetch.bytes", fetch_bytes.to_string())
            .set("queued.max.messages.kbytes", (QUEUE_BYTES >> 10).to_string())
            .set("queued.min.messages", "10000")
            .set("fetch.queue.backoff.ms", "50");
        config
    }
}

/// The lifetime of one consumer.
struct Session<'a> {
    reader: &'a Reader,
    client: Client<Consumer>,
}

impl Session<'_> {
    /// Moves records from librdkafka's queue to the buffer.
    async fn fetch(&self) -> Result<Infallible, Restart> {
        let consumer: &Consumer = &self.client.handle;
        loop {
            self.reader.wait_until(State::has_room).await;
            if ffi::has_events(consumer.client()) {
                self.reader.update(|state| self.poll(state))?;
                yield_now().await;
            } else {
                self.client.monitor().events.notified().await;
            }
        }
    }

    fn poll(&self, state: &mut State) -> Result<(), Restart> {
        for _ in 0..POLL_BUDGET {
            let Some(event) = state.has_room().then(|| self.client.handle.poll(Duration::ZERO)).flatten()
            else {
                break;
            };
            match event {
                Ok(message) => {
                    state.errors.fetch = None;
                    state.push(
                        message.partition(),
                        message.offset(),
                        to_record(&self.reader.topic, &message),
                    );
                }
                Err(KafkaError::PartitionEOF(_)) => state.errors.fetch = None,
                Err(error) => match code_of(&error) {
                    code if is_connection_error(code) => {}
                    Code::AutoOffsetReset => {
                        state.positions.out_of_range();
                        return Err(Restart);
                    }
                    // The next consumer finds out from the metadata.
                    code if topics::is_missing(code) || code == Code::UnknownPartition => {
                        return Err(Restart);
                    }
                    // librdkafka would skip a batch that it cannot decode, and reports a missing permission only once.
                    code => {
                        state.errors.fetch = Some(topics::explain(&self.reader.topic, code));
                        return Err(Restart);
                    }
                },
            }
        }
        Ok(())
    }

    async fn supervise(&self) -> Result<Infallible, Restart> {
        // Nothing is committed before it is known that the offsets still belong to this topic.
        let topic = self.describe(false).await?;
        tokio::select! {
            end = self.watch_topic(topic) => end,
            never = self.commit() => match never {},
        }
    }

    /// Assigns partitions as they appear, and checks that their leaders answer: librdkafka retries fetches silently.
    async fn watch_topic(&self, mut topic: topics::Topic) -> Result<Infallible, Restart> {
        let mut assigned = BTreeSet::new();
        loop {
            let mut new: Vec<i32> =
                topic.online.iter().filter(|id| !assigned.contains(*id)).copied().collect();
            // A partition that was left out now would later count as added, and be read from its start.
            if self.reader.state.borrow().positions.starts_at_end() {
                new.extend(&topic.offline);
            }
            if !new.is_empty() {
                self.assign(new.clone()).await?;
                assigned.extend(new);
            }
            self.reader.update(|state| state.errors.connection = None);
            self.probe(&topic).await;
            sleep(BACKOFF).await;
            let _ = timeout(REFRESH - BACKOFF, self.client.monitor().failed()).await;
            topic = self.describe(true).await?;
        }
    }

    async fn describe(&self, is_reading: bool) -> Result<topics::Topic, Restart> {
        let Reader { endpoint, topic: name, .. } = self.reader;
        let (owned, timeout) = (name.clone(), endpoint.timeout);
        let described =
            self.client.call(move |consumer| match topics::describe(consumer.client(), &owned, timeout)? {
                Ok(topic) => {
                    Ok(Ok((ffi::topic_id(consumer.client(), &owned, topic.broker, timeout)?, topic)))
                }
                Err(code) => Ok(Err(code)),
            });
        let described = self.finish(described, |errors| &mut errors.connection).await.ok_or(Restart)?;
        self.reader.update(|state| match described {
            Ok((id, _)) if state.positions.identify(id) && is_reading => Err(Restart),
            Ok((_, topic)) => Ok(topic),
            Err(code) => {
                let is_being_created =
                    topics::is_missing(code) && state.positions.topic_is_missing() && endpoint.create;
                state.errors.connection = (!is_being_created).then(|| topics::explain(name, code));
                Err(Restart)
            }
        })
    }

    async fn assign(&self, partitions: Vec<i32>) -> Result<(), Restart> {
        let (topic, timeout) = (self.reader.topic.clone(), self.reader.endpoint.timeout);
        let bounds = self.client.call(move |consumer| {
            let at = |offset| list(&topic, partitions.iter().map(|id| (*id, offset)));
            // The end comes first: a new flow must not miss what is written while the group's coordinator starts.
            let latest = offsets(consumer.offsets_for_times(at(Offset::End)?, timeout))?;
            let committed = offsets(consumer.committed_offsets(at(Offset::Invalid)?, timeout))?;
            let earliest = offsets(consumer.offsets_for_times(at(Offset::Beginning)?, timeout))?;
            let is_complete = earliest.len() == partitions.len() && latest.len() == partitions.len();
            is_complete.then_some(Bounds { committed, earliest, latest }).ok_or(Code::OffsetNotAvailable)
        });
        let bounds = self.finish(bounds, |errors| &mut errors.connection).await.ok_or(Restart)?;
        let (starts, version) = self.reader.update(|state| {
            state.errors.connection = None;
            (state.positions.start(&bounds), state.positions.version())
        });
        // A successor has to start here too, even if no record is done until then.
        self.reader.wait_for_commit(version).await;
        let topic = self.reader.topic.clone();
        let assigned = self.client.call(move |consumer| {
            consumer.incremental_assign(&absolute(&topic, &starts)?).map_err(|error| code_of(&error))
        });
        self.finish(assigned, |errors| &mut errors.connection).await.ok_or(Restart)
    }

    /// Sends a request to every leader, and notes how far the consumer has come.
    async fn probe(&self, topic: &topics::Topic) {
        let (name, timeout) = (self.reader.topic.clone(), self.reader.endpoint.timeout);
        let online = topic.online.clone();
        let consumed = self.client.call(move |consumer| {
            if !online.is_empty() {
                offsets(
                    consumer
                        .offsets_for_times(list(&name, online.iter().map(|id| (*id, Offset::End)))?, timeout),
                )?;
            }
            offsets(consumer.position())
        });
        let Some(consumed) = self.finish(consumed, |errors| &mut errors.leaders).await else { return };
        self.client.monitor().recovered();
        self.reader.update(|state| {
            state.positions.advance(&consumed);
            let offline = topic.offline.first();
            state.errors.leaders =
                offline.map(|id| format!("topic {}, partition {id} has no leader", self.reader.topic));
        });
    }

    async fn commit(&self) -> Infallible {
        let reader = self.reader;
        loop {
            let is_due =
                |state: &State| state.positions.version() > state.committed || state.errors.commit.is_some();
            let _ = timeout(RECOMMIT, reader.wait_until(is_due)).await;
            let (offsets, version) = {
                let positions = &reader.state.borrow().positions;
                (positions.offsets(), positions.version())
            };
            let topic = reader.topic.clone();
            let committed = self.client.call(move |consumer| {
                if offsets.is_empty() {
                    return Ok(());
                }
                consumer
                    .commit(&absolute(&topic, &offsets)?, CommitMode::Sync)
                    .map_err(|error| code_of(&error))
            });
            match self.finish(committed, |errors| &mut errors.commit).await {
                Some(()) => reader.update(|state| (state.committed, state.errors.commit) = (version, None)),
                None => sleep(BACKOFF).await,
            }
        }
    }

    /// Waits for a call to end, and stores its error in `slot`. An outage is stored at once, but the call is still
    /// awaited: abandoned calls would pile up, each with a thread and a client.
    async fn finish<T>(&self, mut call: BoxFuture<'static, Result<T, Code>>, slot: Slot) -> Option<T> {
        let fail = |why: String| self.reader.update(|state| *slot(&mut state.errors) = Some(why));
        let result = loop {
            tokio::select! {
                result = &mut call => break result,
                why = self.client.monitor().outage() => fail(why),
            }
        };
        result.map_err(|code| fail(self.explain(code))).ok()
    }

    fn explain(&self, code: Code) -> String {
        let Reader { endpoint, topic, group, .. } = self.reader;
        match code {
            Code::GroupAuthorizationFailed => {
                format!("not authorized for group {group}: check the ACLs of this user")
            }
            Code::UnknownMemberId => {
                format!("group {group} has other consumers: give this flow a group of its own")
            }
            Code::TopicAuthorizationFailed | Code::UnknownTopicOrPartition => topics::explain(topic, code),
            code => self.client.monitor().explain(&endpoint.unanswered(code)),
        }
    }
}

fn list(topic: &str, offsets: impl Iterator<Item = (i32, Offset)>) -> Result<TopicPartitionList, Code> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in offsets {
        list.add_partition(topic, partition).set_offset(offset).map_err(|error| code_of(&error))?;
    }
    Ok(list)
}

fn absolute(topic: &str, offsets: &Offsets) -> Result<TopicPartitionList, Code> {
    list(topic, offsets.iter().map(|(partition, offset)| (*partition, Offset::Offset(*offset))))
}

/// The offsets in a response. An error for any partition fails it all, so that it is not taken for a missing offset.
fn offsets(response: KafkaResult<TopicPartitionList>) -> Result<Offsets, Code> {
    let mut offsets = Offsets::new();
    for element in response.map_err(|error| code_of(&error))?.elements() {
        element.error().map_err(|error| code_of(&error))?;
        if let Offset::Offset(offset) = element.offset() {
            offsets.insert(element.partition(), offset);
        }
    }
    Ok(offsets)
}

fn to_record(topic: &str, message: &BorrowedMessage<'_>) -> Record {
    Record {
        id: format!("{topic}-{}-{}", message.partition(), message.offset()),
        topic: topic.to_owned(),
        key: String::from_utf8_lossy(message.key().unwrap_or_default()).into_owned(),
        payload: message.payload().unwrap_or_default().to_vec(),
        qos: QoS::AtLeastOnce,
        properties: user_properties(ffi::headers(message)),
        at_ms: message.timestamp().to_millis().and_then(|ms| u64::try_from(ms).ok()).unwrap_or(0),
        ..Record::default()
    }
}
