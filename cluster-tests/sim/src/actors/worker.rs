//! A worker of the work queue, subscribed to `$queue` or to `$worker`. During faults it also fails jobs, releases them,
//! extends their deadlines, answers late or never, and disconnects.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::cast::{self, ACK_TIMEOUT_MS, PERSISTENT_WORKER, QUEUE_FILTER, WORK_QUEUE, WORKER_FILTER};
use super::receiver::{Receiver, number_property};
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Answer, Attempt, Event, MessageId};
use crate::now_ms;
use crate::scenario::Sinks;
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Props, Publish, Version};

const POLL: Duration = Duration::from_millis(50);
/// Upper bounds of the time until an answer, milliseconds.
const PROMPT_MS: u64 = 30;
const LATE_MS: u64 = 4 * ACK_TIMEOUT_MS;
/// A long job is extended at this interval, for longer than a failover takes.
const HEARTBEAT_MS: u64 = 250;
const HEARTBEATS_MAX: u64 = 20;
/// Longer than any run, clock jumps included.
const PARK_MS: u64 = 3_600_000;

/// Where an answer goes.
#[derive(Clone)]
enum Route {
    /// In a PUBACK with this packet id.
    PubAck(u16),
    /// To this topic, followed by the verb.
    Topic(String),
}

struct Worker {
    sinks: Sinks,
    stage: Stage,
    /// Its filter and QoS.
    subscription: (&'static str, u8),
    is_subscribed: bool,
    /// Answers to send, by due time and sequence number.
    planned: BTreeMap<(Instant, u64), (Attempt, Answer, Route)>,
    sequence: u64,
    /// Answers at QoS 1 that await their PUBACK, with the time at which they were sent, by packet id.
    unconfirmed: BTreeMap<u16, (Attempt, Answer, u64)>,
}

/// Runs until the scenario is over.
pub async fn run(name: &'static str, sinks: Sinks, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let is_persistent = name == PERSISTENT_WORKER;
    let options = if is_persistent { Options::v5(name).persistent() } else { Options::v5(name) };
    let mut worker = Worker {
        sinks,
        subscription: draw_subscription(sinks, &mut stage),
        stage,
        is_subscribed: false,
        planned: BTreeMap::new(),
        sequence: 0,
        unconfirmed: BTreeMap::new(),
    };
    loop {
        let node = worker.stage.any_node();
        if let Some(mut client) = Client::connect(name, node, &options, None, &worker.stage).await {
            worker.is_subscribed &= client.session_present;
            let how = worker.work(&mut client).await;
            client.end(how).await;
        }
        // Only `done` is valid on another connection.
        worker.planned.retain(|_, planned| matches!(planned, (_, Answer::Done, Route::Topic(_))));
        worker.unconfirmed.clear();
        if !is_persistent {
            worker.subscription = draw_subscription(sinks, &mut worker.stage);
        }
        worker.stage.pause(20, 1_000).await;
    }
}

fn draw_subscription(sinks: Sinks, Stage { rng, .. }: &mut Stage) -> (&'static str, u8) {
    if sinks.explicit_ack || rng.chance(60) { (WORKER_FILTER, rng.pick(&[0, 1])) } else { (QUEUE_FILTER, 1) }
}

impl Worker {
    async fn work(&mut self, client: &mut Client) -> io::Result<Parting> {
        let (filter, qos) = self.subscription;
        if !self.is_subscribed {
            client.send(&mqtt::subscribe(Version::V5, 1, &[(filter, qos)], &Props::default())).await?;
        }
        let leave_at = Instant::now() + Duration::from_millis(self.stage.rng.between(100, 10_000));
        let parting = if self.stage.rng.chance(40) { Parting::Abrupt } else { Parting::Polite };
        while self.stage.phases.now() != Phase::Faults || Instant::now() < leave_at {
            let next_due =
                self.planned.keys().next().map(|(due, _)| due.saturating_duration_since(Instant::now()));
            match client.packet(next_due.unwrap_or(POLL).min(POLL)).await? {
                None => {}
                Some(Packet::SubAck { codes, .. }) if codes == [qos] => {
                    self.is_subscribed = true;
                    client.note(Event::Subscribed { filter });
                }
                Some(Packet::Publish(publish)) => {
                    let (message, attempt, route) = self.accept(client, publish).await?;
                    if self.stage.phases.now() == Phase::Faults && self.stage.rng.chance(2) {
                        break;
                    }
                    self.plan(message, attempt, &route);
                }
                Some(Packet::Ack(Ack { kind: AckKind::PubAck, id, code, .. }))
                    if self.unconfirmed.contains_key(&id) =>
                {
                    if let Some((attempt, answer, sent_ms)) =
                        self.unconfirmed.remove(&id).filter(|_| code == 0)
                    {
                        client.note(Event::AnswerConfirmed { attempt, answer, sent_ms });
                    }
                }
                Some(other) => return Err(client.unexpected(&other)),
            }
            while let Some(entry) = self.planned.first_entry().filter(|it| it.key().0 <= Instant::now()) {
                let ((_, sequence), (attempt, answer, route)) = entry.remove_entry();
                client.note(Event::Answering { attempt, answer });
                let packet = self.encode(sequence, attempt, answer, route);
                client.send(&packet).await?;
            }
        }
        Ok(parting)
    }

    /// Records a job, and checks its topic.
    async fn accept(
        &mut self,
        client: &mut Client,
        publish: Publish,
    ) -> io::Result<(MessageId, Attempt, Route)> {
        let message = MessageId::parse(&publish.payload).map_err(io::Error::other)?;
        let (job, number) = (number_property(&publish, "job-id")?, number_property(&publish, "attempt")?);
        let attempt = Attempt { job, number };
        let token = number_property(&publish, "fencing-token").ok();
        let buried = self.stage.world.queue_tails().dead;
        client.note(Event::Job { message, attempt, buried, token, written_ms: client.written_ms() });
        let (prefix, original) = (format!("$worker/{WORK_QUEUE}/{job}/{number}"), cast::topic(message));
        let route = match self.subscription.0 {
            QUEUE_FILTER if publish.topic == original => Route::PubAck(publish.id),
            WORKER_FILTER if publish.topic == format!("{prefix}/{original}") => {
                // Libraries acknowledge on their own, which must not complete the job.
                Receiver::acknowledge(client, &publish).await?;
                Route::Topic(if self.stage.rng.chance(50) { prefix } else { publish.topic })
            }
            _ => return Err(client.unexpected(&Packet::Publish(publish))),
        };
        Ok((message, attempt, route))
    }

    /// Draws the answers to a job.
    fn plan(&mut self, message: MessageId, attempt: Attempt, route: &Route) {
        let has_verbs = matches!(route, Route::Topic(_));
        let failure = if has_verbs { Answer::Retry } else { Answer::Reject };
        let Stage { rng, phases, .. } = &mut self.stage;
        let percentile = if phases.now() == Phase::Faults { rng.between(0, 100) } else { 0 };
        let (prompt_ms, late_ms) = (rng.between(0, PROMPT_MS), rng.between(0, LATE_MS));
        let answers = match percentile {
            _ if self.sinks.is_stuck(message) && has_verbs => vec![(prompt_ms, Answer::Park)],
            _ if self.sinks.is_stuck(message) || cast::is_poison(message) => vec![(prompt_ms, failure)],
            70..76 if has_verbs => vec![(prompt_ms, Answer::Release { delay_ms: rng.pick(&[0, 0, 200]) })],
            76..78 if has_verbs => vec![(prompt_ms, Answer::Fail)],
            78..81 if has_verbs => {
                let extend = Answer::Extend { by_ms: LATE_MS + ACK_TIMEOUT_MS };
                vec![(prompt_ms, extend), (prompt_ms + late_ms, Answer::Done)]
            }
            81..84 if has_verbs => {
                let beats = rng.between(2, HEARTBEATS_MAX);
                let extend = Answer::Extend { by_ms: 4 * HEARTBEAT_MS };
                let answer = |beat| if beat < beats { extend } else { Answer::Done };
                (0..=beats).map(|beat| (prompt_ms + beat * HEARTBEAT_MS, answer(beat))).collect()
            }
            0..84 => vec![(prompt_ms, Answer::Done)],
            84..91 => vec![(prompt_ms, failure)],
            91..95 => vec![(late_ms, Answer::Done)],
            95..97 => vec![(late_ms, failure)],
            // It hangs.
            _ => Vec::new(),
        };
        for (after_ms, answer) in answers {
            self.sequence += 1;
            let due = Instant::now() + Duration::from_millis(after_ms);
            self.planned.insert((due, self.sequence), (attempt, answer, route.clone()));
        }
    }

    fn encode(&mut self, sequence: u64, attempt: Attempt, answer: Answer, route: Route) -> Vec<u8> {
        let prefix = match route {
            Route::PubAck(id) if answer == Answer::Done => return mqtt::ack(AckKind::PubAck, id),
            Route::PubAck(id) => {
                return [&[0x40, 3][..], &id.to_be_bytes(), &[cast::REJECTION_CODE]].concat();
            }
            Route::Topic(prefix) => prefix,
        };
        let (verb, payload) = match answer {
            Answer::Done => ("done", String::new()),
            Answer::Extend { by_ms } => ("extend", format!("{by_ms}ms")),
            Answer::Release { delay_ms: 0 } => ("release", String::new()),
            Answer::Release { delay_ms } => ("release", format!("{delay_ms}ms")),
            Answer::Park => ("release", format!("{PARK_MS}ms")),
            Answer::Retry | Answer::Reject => ("retry", cast::failure_text(attempt.job)),
            Answer::Fail => ("fail", cast::failure_text(attempt.job)),
        };
        let mut publish =
            Publish { topic: format!("{prefix}/{verb}"), payload: payload.into(), ..Publish::default() };
        if self.stage.rng.chance(70) {
            // Packet id 1 belongs to the SUBSCRIBE.
            (publish.qos, publish.id) = (1, 2 + (sequence % 60_000) as u16);
            self.unconfirmed.insert(publish.id, (attempt, answer, now_ms()));
        }
        mqtt::publish(Version::V5, &publish)
    }
}
