//! What the routes of streams and work queues have in common.

use std::cmp::Ordering;
use std::sync::Arc;

use broker::SinkError;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::{Member, Node};
use state::limits::{STREAMS_MAX, WORK_QUEUES_MAX};
use state::{Unchanged, check_name};

use crate::ErrorKind;
use crate::error::ApiError;
use crate::inquiry::{PageBudget, Question, ask};
use crate::members::{Names, wait_committed};
use crate::tenancy::View;

/// The stream or work queue that a request is about.
#[derive(Clone, Copy)]
pub enum Sink<'a> {
    Stream(&'a str),
    Queue(&'a str),
}

impl<'a> Sink<'a> {
    fn parts(self) -> (&'static str, &'a str) {
        match self {
            Self::Stream(name) => ("stream", name),
            Self::Queue(name) => ("work queue", name),
        }
    }

    pub fn not_found(self) -> ApiError {
        let (kind, name) = self.parts();
        ApiError::new(ErrorKind::NotFound, format!("{kind} {name:?} not found"))
    }

    pub fn error(self, error: SinkError) -> ApiError {
        let (kind, name) = self.parts();
        let conflict = |message| ApiError::new(ErrorKind::Conflict, message);
        match error {
            SinkError::Unchanged(Unchanged::NotFound) => self.not_found(),
            SinkError::Unchanged(
                why @ (Unchanged::NoMemory | Unchanged::OverQuota(_) | Unchanged::Revoked),
            ) => broker::ChangeFailed::from(why).into(),
            SinkError::Unchanged(Unchanged::Exists) => {
                conflict(format!("the {kind} {name:?} already exists; --replace (PUT) reconfigures it"))
            }
            SinkError::Unchanged(Unchanged::Conflict) => conflict(format!(
                "the {kind} {name:?} has jobs or dead letters; --force (force=true) discards them"
            )),
            SinkError::Unchanged(Unchanged::Full) => {
                let max = if matches!(self, Self::Stream(_)) { STREAMS_MAX } else { WORK_QUEUES_MAX };
                conflict(format!("the cluster has reached the maximum of {max} {kind}s"))
            }
            SinkError::Invalid(_) | SinkError::BeyondEnd { .. } | SinkError::Disjoint(..) => {
                ApiError::invalid(error)
            }
            SinkError::Unreadable(_) => {
                ApiError::new(ErrorKind::Unavailable, format!("{error}; retry, or use another node"))
            }
            SinkError::EmptySelector => ApiError::invalid(error),
            SinkError::UnknownTenant(_) => ApiError::new(ErrorKind::NotFound, error.to_string()),
            SinkError::TooFragmented | SinkError::UpgradeInProgress(_) => conflict(error.to_string()),
            SinkError::Abandoned(_) | SinkError::Incomplete { .. } => {
                ApiError::new(ErrorKind::Unavailable, error.to_string())
            }
        }
    }

    /// Waits until a change is committed, up to a timeout.
    pub async fn commit<T>(self, change: impl Future<Output = Result<T, SinkError>>) -> Result<T, ApiError> {
        wait_committed(async { change.await.map_err(|error| self.error(error)) }).await
    }
}

/// The name of a declaration: that in the path of a PUT, or that in the body of a POST.
pub fn given_name(in_path: Option<String>, in_body: Option<String>) -> Result<String, ApiError> {
    match (in_path, in_body) {
        (Some(in_path), Some(in_body)) if in_path != in_body => {
            Err(ApiError::invalid("the name in the body differs from the name in the path"))
        }
        (Some(name), _) | (None, Some(name)) => Ok(name),
        (None, None) => Err(ApiError::invalid("missing field `name`")),
    }
}

/// The validated, global name of a stream or work queue to declare.
pub fn declared_name(
    view: &View,
    in_path: Option<String>,
    in_body: Option<String>,
) -> Result<String, ApiError> {
    let name = view.name(given_name(in_path, in_body)?);
    check_name(&name).map_err(ApiError::invalid)?;
    Ok(name)
}

/// The query of a listing that has only one page.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Limit {
    pub limit: Option<usize>,
}

/// A reader or a worker in a listing.
pub trait Ranked {
    /// The one that needs attention most comes first.
    fn order(&self, other: &Self) -> Ordering;
    fn name_bytes(&self) -> usize;
}

/// The first items of a listing, and its full length.
#[derive(Debug, Serialize, Deserialize)]
pub struct Top<T> {
    pub items: Vec<T>,
    pub total: u64,
}

impl<T: Ranked> Top<T> {
    /// Keeps no more than twice `limit` items in memory.
    pub fn of(all: impl IntoIterator<Item = T>, limit: usize) -> Self {
        let mut top = Self { items: Vec::new(), total: 0 };
        for item in all {
            top.items.push(item);
            top.total += 1;
            if top.items.len() > limit.saturating_mul(2) {
                top.cut(limit);
            }
        }
        top.cut(limit);
        top
    }

    pub fn merge(&mut self, other: Self, limit: usize) {
        self.items.extend(other.items);
        self.total += other.total;
        self.cut(limit);
    }

    fn cut(&mut self, limit: usize) {
        self.items.sort_by(T::order);
        let mut room = PageBudget::new(limit);
        self.items.retain(|item| room.take(item.name_bytes()));
    }
}

impl<T: Ranked + DeserializeOwned> Top<T> {
    /// Merges the answers of all live nodes. Also returns the names of the nodes that gave none.
    pub async fn of_cluster(
        node: &Arc<Node>,
        member: &Member,
        question: &Question,
        limit: usize,
    ) -> (Self, Vec<String>) {
        let names = Names::new(member);
        let (parts, unanswered) = ask::<Self>(node, member, names.0.keys().copied(), question).await;
        let mut top = Self::of([], limit);
        parts.into_iter().for_each(|(_, part)| top.merge(part, limit));
        (top, names.of_all(unanswered))
    }
}

#[cfg(test)]
mod tests;
