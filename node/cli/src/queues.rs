//! `rookery queue …`

use std::time::Duration;

use api::messages::{MessageProperties, Purged};
use api::queues::{
    AttemptFailure, DeadLetter, DeadLetterInfo, Job, JobInfo, QueueInfo, QueueList, QueueRequest, Redriven,
    WorkerList,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{DeadCommand, DeadSelection, Format, JobsCommand, QueueCommand, QueueOptions};
use super::backup::shown_time;
use super::client::{Api, escape};
use super::exit::Failure;
use super::listing::{PAGE, ensure_complete, list};
use super::sinks::describe_duplicates;
use super::{out, retained, units};

const QUEUES: &str = "/api/v1/queues";

/// A work queue with its workers.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct QueueDetails {
    queue: QueueInfo,
    #[serde(flatten)]
    workers: WorkerList,
}

pub async fn run(command: QueueCommand, format: Format) -> Result<(), Failure> {
    match command {
        QueueCommand::Add { api, name, options, replace } => {
            let (api, path, request) = (Api::new(api.api), path(&name), request(name, options));
            let queue: QueueInfo =
                if replace { api.put(&path, &request).await? } else { api.post(QUEUES, &request).await? };
            let (name, filters) = (&queue.name, out::printable(&queue.filters.join(", ")));
            out::say(&format!(
                "the work queue {name} enqueues {filters}; workers subscribe to $worker/{name}/# and complete a \
                 job by publishing to its topic followed by /done"
            ));
            out::done(format, &queue)
        }
        QueueCommand::Ls(api) => {
            let QueueList { queues } = Api::new(api.api).get(QUEUES).await?;
            out::show(format, &queues, |queues| table(queues))
        }
        QueueCommand::Show { api, name } => {
            let (api, path) = (Api::new(api.api), path(&name));
            let queue = api.get(&path).await?;
            let workers = api.get(&format!("{path}/workers?limit={PAGE}")).await?;
            let details = QueueDetails { queue, workers };
            out::show(format, &details, describe)?;
            ensure_complete(&details.workers.unanswered)
        }
        QueueCommand::Purge { api, name, yes } => {
            let (api, path) = (Api::new(api.api), path(&name));
            let QueueInfo { jobs, .. } = api.get(&path).await?;
            out::confirm(&format!("Discard all jobs ({jobs}) of the work queue {name}?"), yes)?;
            let purged: Purged = api.delete(&format!("{path}/jobs")).await?;
            out::say(&format!("jobs discarded: {}", purged.purged));
            out::done(format, &purged)
        }
        QueueCommand::Rm { api, name, force, yes } => {
            let (api, path) = (Api::new(api.api), path(&name));
            if force {
                let QueueInfo { jobs, dead_letters, .. } = api.get(&path).await?;
                let question = format!(
                    "Remove the work queue {name}, discarding its jobs ({jobs}) and dead letters ({dead_letters})?"
                );
                out::confirm(&question, yes)?;
            }
            let Purged { purged } = api.delete(&format!("{path}?force={force}")).await?;
            out::say(&format!("removed the work queue {name}; jobs and dead letters discarded: {purged}"));
            out::done(format, &out::Removed { removed: name })
        }
        QueueCommand::Jobs(command) => run_jobs(command, format).await,
        QueueCommand::Dead(command) => run_dead(command, format).await,
    }
}

async fn run_jobs(command: JobsCommand, format: Format) -> Result<(), Failure> {
    match command {
        JobsCommand::Ls { api, name, limit } => {
            let listing =
                list::<JobInfo>(&Api::new(api.api), &format!("{}/jobs?", path(&name)), limit).await?;
            out::show(format, &listing.items, |jobs| job_table(jobs))
        }
        JobsCommand::Show { api, name, id, raw } => {
            let job: Job = Api::new(api.api).get(&format!("{}/jobs/{id}", path(&name))).await?;
            let payload = retained::decode(&job.payload_base64)?;
            if raw {
                return out::write(&payload).map(drop);
            }
            out::show(format, &job, |job| describe_job(job, &payload))
        }
    }
}

async fn run_dead(command: DeadCommand, format: Format) -> Result<(), Failure> {
    match command {
        DeadCommand::Ls { api, name, limit } => {
            let path = format!("{}?", dead_path(&name, None));
            let listing = list::<DeadLetterInfo>(&Api::new(api.api), &path, limit).await?;
            out::show(format, &listing.items, |letters| dead_table(letters))
        }
        DeadCommand::Show { api, name, id, raw } => {
            let letter: DeadLetter = Api::new(api.api).get(&dead_path(&name, Some(id))).await?;
            let payload = retained::decode(&letter.payload_base64)?;
            if raw {
                return out::write(&payload).map(drop);
            }
            out::show(format, &letter, |letter| describe_dead(letter, &payload))
        }
        DeadCommand::Redrive(DeadSelection { api, name, id, .. }) => {
            let path = format!("{}/redrive", dead_path(&name, id));
            let redriven: Redriven = Api::new(api.api).post(&path, &()).await?;
            out::say(&format!("dead letters redriven: {}", redriven.redriven));
            out::done(format, &redriven)
        }
        DeadCommand::Purge { selection: DeadSelection { api, name, id, .. }, yes } => {
            let api = Api::new(api.api);
            if let Some(id) = id {
                out::confirm(&format!("Discard dead letter {id} of the work queue {name}?"), yes)?;
            } else {
                let QueueInfo { dead_letters, .. } = api.get(&path(&name)).await?;
                out::confirm(
                    &format!("Discard all dead letters ({dead_letters}) of the work queue {name}?"),
                    yes,
                )?;
            }
            let purged: Purged = api.delete(&dead_path(&name, id)).await?;
            out::say(&format!("dead letters discarded: {}", purged.purged));
            out::done(format, &purged)
        }
    }
}

pub(crate) fn path(name: &str) -> String {
    format!("{QUEUES}/{}", escape(name))
}

fn dead_path(name: &str, id: Option<u64>) -> String {
    format!("{}/dead-letters{}", path(name), id.map(|id| format!("/{id}")).unwrap_or_default())
}

fn request(name: String, options: QueueOptions) -> QueueRequest {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    QueueRequest {
        name: Some(name),
        filters: options.filters,
        max_attempts: options.max_attempts,
        ack_timeout_ms: ms(options.ack_timeout),
        backoff_ms: ms(options.backoff),
        prefetch: options.prefetch,
        max_messages: options.max_messages.0,
        max_bytes: options.max_bytes.0,
        order_by: Some(options.order_by).filter(|key| key != "none"),
        explicit_ack: options.explicit_ack,
        dedup_window_ms: options.dedup_window.0,
    }
}

fn table(queues: &[QueueInfo]) -> String {
    let rows = queues.iter().map(|queue| {
        [
            queue.name.clone(),
            queue.waiting.to_string(),
            queue.in_flight.to_string(),
            queue.retrying.to_string(),
            queue.dead_letters.to_string(),
            units::age(queue.oldest_age_ms),
            queue.bytes.to_string(),
            queue.filters.join(", "),
        ]
    });
    out::listing(["QUEUE", "WAITING", "IN-FLIGHT", "RETRYING", "DEAD", "OLDEST", "BYTES", "FILTERS"], rows)
}

fn describe(QueueDetails { queue, workers }: &QueueDetails) -> String {
    let QueueInfo { jobs, waiting, in_flight, retrying, .. } = queue;
    let QueueInfo { enqueued, acknowledged, failed_attempts, dead_lettered, .. } = queue;
    let totals = format!(
        "{enqueued} enqueued, {acknowledged} acknowledged, {failed_attempts} failed attempts, {dead_lettered} \
         dead-lettered"
    );
    let fields = out::fields([
        ("queue", queue.name.clone()),
        ("filters", queue.filters.join(", ")),
        ("max attempts", queue.max_attempts.to_string()),
        ("ack timeout", units::duration(queue.ack_timeout_ms)),
        ("backoff", units::duration(queue.backoff_ms)),
        ("prefetch", queue.prefetch.to_string()),
        ("max messages", units::limit(queue.max_messages, |count| count.to_string())),
        ("max bytes", units::limit(queue.max_bytes, units::size)),
        ("order by", queue.order_by.clone().unwrap_or_else(|| "none".to_owned())),
        ("explicit ack", if queue.explicit_ack { "yes" } else { "no" }.to_owned()),
        ("dedup window", units::limit(queue.dedup_window_ms, units::duration)),
        ("jobs", format!("{jobs}: {waiting} waiting, {in_flight} in flight, {retrying} retrying")),
        ("oldest", units::age(queue.oldest_age_ms)),
        ("dead letters", queue.dead_letters.to_string()),
        ("bytes", queue.bytes.to_string()),
        ("totals", totals),
        ("duplicates", describe_duplicates(queue.duplicates, queue.dedup_evictions)),
        ("workers", workers.total.to_string()),
    ]);
    if workers.workers.is_empty() {
        return fields;
    }
    let rows = workers.workers.iter().map(|worker| {
        [
            worker.client_id.clone(),
            worker.node.clone(),
            worker.in_flight.to_string(),
            worker.overdue.to_string(),
            if worker.suspect { "suspect" } else { "ok" }.to_owned(),
        ]
    });
    format!("{fields}\n{}", out::table(["CLIENT", "NODE", "IN-FLIGHT", "OVERDUE", "HEALTH"], rows))
}

fn reason(AttemptFailure { reason, reason_code, detail }: &AttemptFailure) -> String {
    match (detail, reason_code) {
        (Some(detail), _) if reason == "flow_failed" => detail.clone(),
        (Some(detail), _) => format!("{reason}: {detail}"),
        (None, Some(code)) => format!("{reason}:{code:#04x}"),
        (None, None) => reason.clone(),
    }
}

fn job_table(jobs: &[JobInfo]) -> String {
    let rows = jobs.iter().map(|job| {
        [
            job.job_id.to_string(),
            job.state.clone(),
            job.attempts.to_string(),
            units::age(Some(job.age_ms)),
            job.bytes.to_string(),
            job.key.clone().unwrap_or_default(),
            job.topic.clone(),
            job.last_failure.as_ref().map(reason).unwrap_or_default(),
        ]
    });
    out::table(["JOB-ID", "STATE", "ATTEMPTS", "AGE", "BYTES", "KEY", "TOPIC", "LAST-FAILURE"], rows)
}

fn describe_job(Job { info, publisher, properties, .. }: &Job, payload: &[u8]) -> String {
    let worker = info.worker.as_ref();
    let expires = match info.expires_in_ms {
        None => "never".to_owned(),
        Some(0) => "expired".to_owned(),
        in_ms => format!("in {}", units::age(in_ms)),
    };
    let rows = vec![
        ("job id", info.job_id.to_string()),
        ("state", info.state.clone()),
        (
            "worker",
            worker.map(|worker| format!("{} on {}", worker.client_id, worker.node)).unwrap_or_default(),
        ),
        ("deadline in", units::age(worker.map(|worker| worker.deadline_in_ms))),
        ("topic", info.topic.clone()),
        ("key", info.key.clone().unwrap_or_default()),
        ("publisher", publisher.clone()),
        ("enqueued", shown_time(info.enqueued_ms)),
        ("age", units::age(Some(info.age_ms))),
        ("expires", expires),
        ("attempts", info.attempts.to_string()),
        ("last failure", info.last_failure.as_ref().map(reason).unwrap_or_default()),
        ("bytes", info.bytes.to_string()),
    ];
    describe_message(rows, properties, payload)
}

fn dead_table(letters: &[DeadLetterInfo]) -> String {
    let rows = letters.iter().map(|letter| {
        [
            letter.id.to_string(),
            shown_time(letter.failed_ms),
            reason(&letter.failure),
            letter.attempts.to_string(),
            letter.bytes.to_string(),
            letter.topic.clone(),
        ]
    });
    out::table(["ID", "FAILED", "REASON", "ATTEMPTS", "BYTES", "TOPIC"], rows)
}

fn describe_dead(letter: &DeadLetter, payload: &[u8]) -> String {
    let DeadLetter { info, properties, .. } = letter;
    let rows = vec![
        ("id", info.id.to_string()),
        ("job id", info.job_id.to_string()),
        ("topic", info.topic.clone()),
        ("publisher", letter.publisher.clone()),
        ("enqueued", shown_time(info.enqueued_ms)),
        ("failed", shown_time(info.failed_ms)),
        ("attempts", info.attempts.to_string()),
        ("reason", reason(&info.failure)),
        ("bytes", info.bytes.to_string()),
    ];
    describe_message(rows, properties, payload)
}

/// `rows`, followed by the properties and the payload.
fn describe_message(mut rows: Vec<(&str, String)>, properties: &MessageProperties, payload: &[u8]) -> String {
    rows.extend(properties.content_type.clone().map(|kind| ("content type", kind)));
    rows.extend(properties.response_topic.clone().map(|topic| ("response topic", topic)));
    rows.extend(
        properties.user_properties.iter().map(|(name, value)| ("property", format!("{name}: {value}"))),
    );
    rows.push((
        "payload",
        std::str::from_utf8(payload).unwrap_or("binary; use --raw to print it").to_owned(),
    ));
    out::fields(rows)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn the_defaults_are_the_servers() {
        let cli = Cli::parse_from(["rookery", "queue", "add", "q", "a"]);
        let Command::Queue(QueueCommand::Add { name, options, .. }) = cli.command else { panic!() };
        let minimal = serde_json::from_str(r#"{"name": "q", "filters": ["a"]}"#).expect("valid");
        let request = request(name, options);
        assert_eq!(request, minimal);
        let sent = serde_json::to_string(&request).expect("valid");
        assert!(sent.ends_with(r#""max_bytes":1073741824}"#), "{sent}");
    }

    #[test]
    fn text_from_clients_cannot_end_a_line() {
        let mut letter = DeadLetter { publisher: "p\n".to_owned(), ..DeadLetter::default() };
        (letter.info.topic, letter.info.failure.reason) = ("a\nb".to_owned(), "rejected".to_owned());
        letter.info.failure.reason_code = Some(0x80);
        letter.properties.user_properties = vec![("k\n".to_owned(), "v\n".to_owned())];
        assert_eq!(describe_dead(&letter, b"x\ny").lines().count(), 11);
        assert!(dead_table(&[letter.info]).ends_with("rejected:0x80  0         0      a\\nb\n"));

        let (mut job, detail) = (Job::default(), Some("\u{1b}[2J\n".to_owned()));
        job.info.last_failure =
            Some(AttemptFailure { reason: "failed".to_owned(), reason_code: None, detail });
        job.info.key = Some("k\n".to_owned());
        assert_eq!(describe_job(&job, b"x\ny").lines().count(), 14);
        assert!(job_table(&[job.info]).ends_with("k\\n  -      failed: \\u{1b}[2J\\n\n"));
    }
}
