//! Topic metadata, and the errors that concern one topic.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;

use super::client::Role as _;
use super::endpoint::Endpoint;
use super::ffi::Native;
use super::monitor::{Monitor, code_of};
use super::producer::Producer;
use crate::Context;

/// The longest that a request of [`check`] may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// What a broker knows of a topic.
pub struct Topic {
    /// The broker that has answered.
    pub broker: i32,
    /// The partitions that have a leader.
    pub online: Vec<i32>,
    pub offline: Vec<i32>,
}

/// Requests the metadata of a topic, which creates it if the client and the brokers allow that. The inner error is the
/// broker's answer. Blocks.
///
/// # Errors
/// No broker has answered.
pub fn describe(client: &Native, name: &str, timeout: Duration) -> Result<Result<Topic, Code>, Code> {
    let metadata = client.fetch_metadata(Some(name), timeout).map_err(|error| code_of(&error))?;
    let Some(topic) = metadata.topics().first() else { return Ok(Err(Code::UnknownTopicOrPartition)) };
    if let Some(error) = topic.error() {
        return Ok(Err(error.into()));
    }
    let ids = |has_leader: bool| {
        let partitions =
            topic.partitions().iter().filter(|partition| (partition.leader() >= 0) == has_leader);
        partitions.map(|partition| partition.id()).collect()
    };
    Ok(Ok(Topic { broker: metadata.orig_broker_id(), online: ids(true), offline: ids(false) }))
}

/// Whether the topic does not exist, or is still being created.
pub fn is_missing(code: Code) -> bool {
    matches!(code, Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::LeaderNotAvailable)
}

pub fn explain(topic: &str, code: Code) -> String {
    match code {
        code if is_missing(code) => format!("topic {topic} does not exist: create it"),
        Code::TopicAuthorizationFailed => {
            format!("not authorized for topic {topic}: check the ACLs of this user")
        }
        code => format!("topic {topic}: {code}"),
    }
}

/// Connects, logs in, and reaches the leader of one partition of `topic`. Creates nothing.
///
/// # Errors
/// One of these has failed. A missing topic is an error only if it `must_exist`.
pub async fn check(
    endpoint: &Endpoint,
    context: &Arc<Context>,
    topic: Option<String>,
    must_exist: bool,
) -> Result<(), String> {
    let timeout = endpoint.timeout.min(CHECK_TIMEOUT);
    let endpoint = Endpoint { create: false, timeout, ..endpoint.clone() };
    let (config, monitor) = (endpoint.config(&context.flow), Monitor::new(context.reach.clone()));
    let producer = Producer::create(&endpoint, context, config, monitor).await;
    let producer = producer.map_err(|why| endpoint.locate(&why))?;
    let checked = producer.client.call(move |producer| {
        let client = producer.native();
        let Some(name) = topic else {
            return client.fetch_metadata(None, timeout).map(|_| Ok(())).map_err(|error| code_of(&error));
        };
        match describe(client, &name, timeout)? {
            Ok(topic) => {
                let offsets =
                    topic.online.first().map(|partition| client.fetch_watermarks(&name, *partition, timeout));
                offsets.transpose().map(|_| Ok(())).map_err(|error| code_of(&error))
            }
            Err(code) if is_missing(code) && !must_exist => Ok(Ok(())),
            Err(code) => Ok(Err(explain(&name, code))),
        }
    });
    let monitor = producer.client.monitor();
    let checked = tokio::select! {
        checked = checked => checked.unwrap_or_else(|code| Err(monitor.explain(&endpoint.unanswered(code)))),
        why = monitor.outage() => Err(why),
    };
    checked.map_err(|why| endpoint.locate(&why))
}
