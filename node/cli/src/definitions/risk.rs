//! The changes that can discard stored messages.

use api::flows::FlowDetails;
use api::queues::QueueInfo;
use api::streams::{StreamInfo, StreamRequest};
use flows::{Definition, FullQueuePolicy};

use super::model::Section;
use super::request::path;
use crate::client::Api;
use crate::exit::Failure;
use crate::streams::retention_loss;
use crate::users::removal_loss;

pub enum Risk {
    StreamRemoval,
    StreamUpdate(StreamRequest),
    QueueRemoval,
    FlowRemoval,
    UserRemoval,
    /// With the condition under which a waiting message is dropped.
    FlowUpdate(String),
    /// Members of a group lose these shared subscriptions.
    Unsubscribe(Vec<String>),
}

impl Risk {
    pub fn of_flow_update(old: &Definition, new: &Definition) -> Option<Self> {
        let mut conditions = Vec::new();
        if new.sql != old.sql {
            conditions.push("that the new statement does not select");
        }
        if new.expiry && !old.expiry {
            conditions.push("that have expired");
        }
        if new.when_full == Some(FullQueuePolicy::DropOldest) && new.when_full != old.when_full {
            conditions.push("that exceed the limit of drop-oldest");
        }
        (!conditions.is_empty()).then(|| Self::FlowUpdate(conditions.join(" or ")))
    }

    /// Describes the messages that the change to `name` would discard right now, if any.
    pub async fn assess(&self, api: &Api, name: &str) -> Result<Option<String>, Failure> {
        Ok(match self {
            Self::StreamRemoval => {
                let StreamInfo { messages, .. } = api.get(&path(Section::Streams, name)).await?;
                (messages > 0).then(|| format!("its messages ({messages})"))
            }
            Self::StreamUpdate(new) => retention_loss(&api.get(&path(Section::Streams, name)).await?, new),
            Self::QueueRemoval => {
                let QueueInfo { jobs, dead_letters, .. } = api.get(&path(Section::Queues, name)).await?;
                (jobs + dead_letters > 0)
                    .then(|| format!("its jobs ({jobs}) and dead letters ({dead_letters})"))
            }
            Self::FlowRemoval => flow_backlog(api, name, |status| status.waiting + status.dead_letters)
                .await?
                .map(|count| format!("its waiting messages and dead letters ({count})")),
            Self::FlowUpdate(condition) => flow_backlog(api, name, |status| status.waiting)
                .await?
                .map(|count| format!("those of its waiting messages ({count}) {condition}")),
            Self::UserRemoval => removal_loss(api, name).await?,
            Self::Unsubscribe(filters) => Some(format!(
                "the messages queued for {}, if no other subscriber remains",
                filters.join(", ")
            )),
        })
    }
}

/// The size of a flow's backlog, unless it is known to be empty. A node that is down may still have messages on disk.
async fn flow_backlog(
    api: &Api,
    name: &str,
    count: fn(flows::FlowStatus) -> u64,
) -> Result<Option<String>, Failure> {
    let FlowDetails { status, unanswered, .. } = api.get(&path(Section::Flows, name)).await?;
    Ok(match status.map(count) {
        _ if !unanswered.is_empty() => Some(format!("unknown: no response from {}", unanswered.join(", "))),
        None => Some("unknown: the flow is not running".to_owned()),
        Some(0) => None,
        Some(count) => Some(count.to_string()),
    })
}
