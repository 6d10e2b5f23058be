//! The log filter of this process.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use broker::audit;
use server::Node;
use server::logging;
use server::logging::{FOR_MAX_S, Filter, FilterError, InForce};
use util::env;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::request::{Body, Reply, check_bounds};
use crate::{ErrorKind, LogRequest};

impl From<FilterError> for ApiError {
    fn from(error: FilterError) -> Self {
        Self::invalid(error.to_string())
    }
}

fn filter() -> Result<&'static Filter, ApiError> {
    logging::filter()
        .ok_or_else(|| ApiError::new(ErrorKind::Unavailable, "logging is not enabled in this process"))
}

fn note(by: &audit::Actor, what: &str, outcome: &Result<(), ApiError>) {
    audit::operator(by, "log.filter", what, outcome.as_ref().copied().map_err(|error| error as _));
}

pub async fn get() -> Reply<InForce> {
    Ok(Json(filter()?.in_force()))
}

pub async fn put(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(request): Body<LogRequest>,
) -> Reply<InForce> {
    let outcome = set(&request, audit::Actor::new(node.events(), "expiry timer", None));
    note(&caller.name, &request.filter, &outcome);
    outcome?;
    get().await
}

fn set(LogRequest { filter: text, for_s }: &LogRequest, timer: audit::Actor) -> Result<(), ApiError> {
    for_s.map_or(Ok(()), |for_s| check_bounds("for_s", &for_s, &(1..=FOR_MAX_S)))?;
    let filter = filter()?;
    let lasting = for_s.map(Duration::from_secs);
    let change = filter.set(text, lasting)?;
    if let Some(lasting) = lasting {
        env::spawn(async move {
            tokio::time::sleep(lasting).await;
            if let Ok(true) = filter.expire(change) {
                note(&timer, "configured", &Ok(()));
            }
        });
    }
    Ok(())
}

pub async fn delete(Extension(caller): Extension<Caller>) -> Reply<InForce> {
    let outcome = filter().and_then(|filter| Ok(filter.reset()?));
    note(&caller.name, "configured", &outcome);
    outcome?;
    get().await
}
