//! Work queues.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::WorkQueueConfig;

use super::messages::MessageProperties;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueList {
    /// Sorted by name.
    pub queues: Vec<QueueInfo>,
}

/// A work queue: its configuration, its jobs, and its totals since it was created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueInfo {
    pub name: String,
    /// The topic filters whose messages become jobs.
    pub filters: Vec<String>,
    /// Deliveries of a job before it becomes a dead letter.
    pub max_attempts: u32,
    /// How long a worker has to acknowledge a job.
    pub ack_timeout_ms: u64,
    /// The delay before the first retry. It doubles with each retry.
    pub backoff_ms: u64,
    /// Unacknowledged jobs per worker.
    pub prefetch: u32,
    /// Maximum for `jobs`; `null`: unlimited.
    pub max_messages: Option<u64>,
    /// Maximum for `bytes`; `null`: unlimited.
    pub max_bytes: Option<u64>,
    /// The ordering key: `topic`, `publisher` or `level:N`; `null`: unordered.
    #[serde(default)]
    pub order_by: Option<String>,
    /// Whether `$queue/NAME` workers, whose PUBACK completes a job, are refused.
    #[serde(default)]
    pub explicit_ack: bool,
    /// How long the `msg-id` of a message is remembered; `null`: no deduplication.
    #[serde(default)]
    pub dedup_window_ms: Option<u64>,
    /// Unfinished jobs: the sum of `waiting`, `in_flight` and `retrying`.
    pub jobs: u64,
    /// Size of the unfinished jobs and the dead letters.
    pub bytes: u64,
    /// Jobs awaiting their first delivery.
    pub waiting: u64,
    /// Jobs awaiting a worker's acknowledgement.
    pub in_flight: u64,
    /// Jobs awaiting a retry.
    pub retrying: u64,
    pub dead_letters: u64,
    /// Age of the oldest unfinished job; `null`: there is none, or the node has not looked it up yet.
    pub oldest_age_ms: Option<u64>,
    /// Jobs ever enqueued, including redriven dead letters.
    pub enqueued: u64,
    pub acknowledged: u64,
    pub failed_attempts: u64,
    pub dead_lettered: u64,
    /// Messages ignored because of their `msg-id`.
    #[serde(default)]
    pub duplicates: u64,
    /// `msg-id`s evicted before the end of their window, for lack of memory. Their duplicates are not detected.
    #[serde(default)]
    pub dedup_evictions: u64,
}

/// The full configuration of a work queue. An omitted field gets its default, also when a queue is replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueRequest {
    /// Required by POST. With PUT, it must be the name in the path if it is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The topic filters whose messages become jobs.
    pub filters: Vec<String>,
    /// Deliveries of a job before it becomes a dead letter.
    #[serde(default = "default_max_attempts")]
    pub max_attempts: u32,
    /// How long a worker has to acknowledge a job.
    #[serde(default = "default_ack_timeout_ms")]
    pub ack_timeout_ms: u64,
    /// The delay before the first retry. It doubles with each retry.
    #[serde(default = "default_backoff_ms")]
    pub backoff_ms: u64,
    /// Unacknowledged jobs per worker.
    #[serde(default = "default_prefetch")]
    pub prefetch: u32,
    /// Maximum number of unfinished jobs; `null` (default): unlimited. A full queue refuses publishes.
    #[serde(default)]
    pub max_messages: Option<u64>,
    /// Maximum total size of unfinished jobs and dead letters; `null`: unlimited.
    #[serde(default = "default_max_bytes")]
    pub max_bytes: Option<u64>,
    /// Jobs with the same key run one at a time, in order. The key is `topic`, `publisher`, or `level:N` for the Nth
    /// topic level, counted from 1; `null` (default): unordered. It cannot change while the queue has jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_by: Option<String>,
    /// Refuses `$queue/NAME` workers, so that only an explicit `done` completes a job. Off by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub explicit_ack: bool,
    /// Ignores a message whose `msg-id` user property was seen within this window; `null` (default): no deduplication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_window_ms: Option<u64>,
}

fn defaults() -> WorkQueueConfig {
    WorkQueueConfig::new(Vec::new())
}

fn default_max_attempts() -> u32 {
    defaults().max_attempts
}

fn default_ack_timeout_ms() -> u64 {
    defaults().ack_timeout_ms
}

fn default_backoff_ms() -> u64 {
    defaults().backoff_ms
}

fn default_prefetch() -> u32 {
    defaults().prefetch
}

fn default_max_bytes() -> Option<u64> {
    defaults().max_bytes
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerList {
    /// Suspect workers first, then by overdue jobs and by jobs in flight, both descending.
    pub workers: Vec<WorkerInfo>,
    /// The number of workers, including any beyond the limit.
    pub total: u64,
    /// Nodes that did not respond: their workers are missing.
    pub unanswered: Vec<String>,
}

/// A connected client that takes jobs from a work queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerInfo {
    pub client_id: String,
    pub node: String,
    /// Jobs that it has not acknowledged yet.
    pub in_flight: u64,
    /// Jobs in flight that have exceeded the ack timeout.
    pub overdue: u64,
    /// Whether it is stuck or keeps failing, and so gets only an occasional job as a probe.
    #[serde(default)]
    pub suspect: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobPage {
    /// Oldest first.
    pub jobs: Vec<JobInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// An unfinished job without its payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobInfo {
    /// The `job-id` that workers see.
    pub job_id: u64,
    /// `waiting`, `blocked` (behind an older job with the same key), `in_flight`, `retrying`, or `exhausted` (about to
    /// become a dead letter).
    pub state: String,
    /// Attempts used, including one in flight.
    pub attempts: u32,
    /// `null`: no attempt has failed.
    pub last_failure: Option<AttemptFailure>,
    pub topic: String,
    /// Its ordering key; `null`: the queue is unordered.
    pub key: Option<String>,
    /// Size of the payload.
    pub bytes: u64,
    /// When it was enqueued, as Unix time in milliseconds.
    pub enqueued_ms: u64,
    pub age_ms: u64,
    /// The rest of its Message Expiry Interval: 0 if it has expired; `null`: it has none.
    pub expires_in_ms: Option<u64>,
    /// Present while a worker has the job, if its node responds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<JobWorker>,
}

/// The worker that has a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobWorker {
    pub client_id: String,
    pub node: String,
    /// Time until the attempt exceeds its ack timeout.
    pub deadline_in_ms: u64,
}

/// Why an attempt at a job failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AttemptFailure {
    /// `failed`, `rejected`, `ack_timeout`, `disconnected`, `too_large` or `expired`; for a flow, `flow_failed`.
    pub reason: String,
    /// With `rejected`, the reason code of the worker's PUBACK.
    pub reason_code: Option<u8>,
    /// With `failed`, the reason that the worker gave. With `flow_failed`, the error of the target or the statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// An unfinished job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    #[serde(flatten)]
    pub info: JobInfo,
    /// QoS of the original publish.
    pub qos: u8,
    /// Client ID of the publisher; empty: the API or a flow.
    pub publisher: String,
    #[serde(flatten)]
    pub properties: MessageProperties,
    pub payload_base64: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterPage {
    /// Oldest first.
    pub dead_letters: Vec<DeadLetterInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A dead letter without its payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterInfo {
    pub id: u64,
    /// The `job-id` that workers saw.
    pub job_id: u64,
    pub topic: String,
    /// Size of the payload.
    pub bytes: u64,
    pub attempts: u32,
    #[serde(flatten)]
    pub failure: AttemptFailure,
    /// When the job was enqueued, as Unix time in milliseconds.
    pub enqueued_ms: u64,
    /// When it became a dead letter, as Unix time in milliseconds.
    pub failed_ms: u64,
}

/// A dead letter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetter {
    #[serde(flatten)]
    pub info: DeadLetterInfo,
    /// QoS of the original publish.
    pub qos: u8,
    /// Client ID of the publisher; empty: the API or a flow.
    pub publisher: String,
    #[serde(flatten)]
    pub properties: MessageProperties,
    pub payload_base64: String,
}

/// The number of dead letters redriven.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Redriven {
    pub redriven: u64,
}
