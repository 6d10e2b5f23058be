//! Takes definitions and messages from `rookery backup copy`.
//!
//! The ordinary routes would not do. A publish reaches subscribers and other streams again, and loses the publisher, by which
//! a work queue may order its jobs. And only a tenant's own key could set its rules.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{SinkError, audit};
use futures::future::try_join_all;
use mqtt::{Message, topic};
use serde_json::json;
use server::{Member, Node};
use state::{Change, Command, StreamCommand, Unchanged, WorkCommand, check_name};

use super::messages::levels_max;
use super::settings::change;
use super::sinks::Sink;
use crate::ErrorKind;
use crate::archive::CopyRequest;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Body, Reply, check_bounds, run_to_completion};

/// Of items in a request, and of messages or users in an item.
const BATCH_MAX: usize = 1_000;

/// The items of one request are independent of each other.
pub async fn copy(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(CopyRequest { items_base64 }): Body<CopyRequest>,
) -> Reply<()> {
    let member = member_of(&node)?;
    check_bounds("items_base64", &items_base64.len(), &(0..=BATCH_MAX))?;
    let decode = |item: &String| Command::decode(&STANDARD.decode(item).ok()?).ok();
    let items: Vec<Command> =
        items_base64.iter().map(decode).collect::<Option<_>>().ok_or_else(unsupported)?;
    run_to_completion(async move {
        let shown = json!({ "items": items.len() });
        let copied = try_join_all(items.into_iter().map(|item| take(&node, &member, &caller, item))).await;
        audit::noted(&caller.name, "backup_copy", &shown, copied.map(drop))
    })
    .await
}

fn unsupported() -> ApiError {
    ApiError::invalid("items_base64: unsupported item; use `rookery backup copy` of this node's version")
}

fn overtaken(stream: &str) -> ApiError {
    ApiError::new(
        ErrorKind::Unsafe,
        format!("the stream {stream:?} has newer messages than the copy expects"),
    )
}

async fn take(node: &Node, member: &Member, caller: &Caller, item: Command) -> Result<(), ApiError> {
    let broker = &member.broker;
    let refused = |what: String| ApiError::new(ErrorKind::Conflict, what);
    // The two clusters have different clocks, so a message arrives with the rest of its lifetime.
    let adopt = |mut message: Arc<Message>| {
        topic::valid_name(message.topic(), levels_max(node).saturating_add(2)).map_err(ApiError::invalid)?;
        if message.expires_at_ms > 0 {
            Arc::make_mut(&mut message).expires_at_ms =
                message.expires_at_ms.saturating_add(broker.clock().now_ms());
        }
        Ok::<_, ApiError>(message)
    };
    match item {
        Command::Settings(Change::SetUsers { users, replace }) if users.len() <= BATCH_MAX => {
            let _reserved = broker
                .admission
                .users(&users, false)
                .map_err(|_| refused("no memory for more users".into()))?;
            change(node, caller, "backup_copy", Change::SetUsers { users, replace }).await
        }
        Command::Settings(Change::RotateUsers { users, grace_ms }) if users.len() <= BATCH_MAX => {
            let _reserved = broker
                .admission
                .users(&users, true)
                .map_err(|_| refused("no memory for the users' previous credentials".into()))?;
            change(node, caller, "backup_copy", Change::RotateUsers { users, grace_ms }).await
        }
        // Until then, a declaration cuts off no certificate.
        Command::Settings(Change::RestoreTenant { .. })
            if !broker.state().cluster().has_credential_cutoffs() =>
        {
            Ok(())
        }
        Command::Settings(
            setting @ (Change::SetTenant { .. }
            | Change::RestoreTenant { .. }
            | Change::SetRules { .. }
            | Change::SetTenantRules { .. }
            | Change::SetUserQuotas { .. }
            | Change::SetGroup { .. }
            | Change::SetMembers { .. }
            | Change::Ban { .. }),
        ) => change(node, caller, "backup_copy", setting).await,
        Command::Stream(StreamCommand::Declare { name, config, options, .. }) => {
            Sink::Stream(&name)
                .commit(broker.streams.declare_with(&name, (*config).clone(), options, false))
                .await
        }
        Command::WorkQueue(WorkCommand::Declare { name, config, options, .. }) => {
            Sink::Queue(&name)
                .commit(broker.work_queues.declare_with(&name, (*config).clone(), options, false))
                .await
        }
        Command::Publish(publish) if publish.message.retain => {
            // A message that was retained meanwhile is newer, and would have replaced this one.
            if broker.state().retained().get(publish.message.topic()).is_some() {
                return Ok(());
            }
            let published = broker.publisher.publish_restored(adopt(publish.message)?);
            let reason =
                wait_committed(async { published.await.map_err(broker::ChangeFailed::from) }).await?.reason;
            if reason.is_error() {
                Err(refused(format!("a retained message was refused: {reason:?}")))
            } else {
                Ok(())
            }
        }
        Command::Append { sink, messages, expected_offset } if messages.len() <= BATCH_MAX => {
            let (name, shown) = match &sink {
                state::Sink::Stream(name) => (name, Sink::Stream(name)),
                state::Sink::Queue(name) => (name, Sink::Queue(name)),
            };
            check_name(name).map_err(ApiError::invalid)?;
            let count = messages.len() as u64;
            let messages = messages.into_iter().map(adopt).collect::<Result<_, _>>()?;
            let appended = async {
                let appended = broker.node.append_to_sink(sink.clone(), messages, expected_offset).await;
                appended.map_err(|error| match error {
                    SinkError::Unchanged(Unchanged::Conflict) => overtaken(name),
                    error => shown.error(error),
                })
            };
            match wait_committed(appended).await? {
                taken if taken == count => Ok(()),
                _ => Err(refused(format!(
                    "{name:?} is full: raise its limits, its tenant's quota or the disk budget"
                ))),
            }
        }
        _ => Err(unsupported()),
    }
}
