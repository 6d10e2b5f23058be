//! Derives the description of a route from the signature of its handler.

use std::future::Future;

use axum::body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::NoContent;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde_json::{Value, json};

use super::operation::Operation;
use crate::ErrorKind;
use crate::error::ApiError;
use crate::live::Live;
use crate::reply::{Events, Octets, Text};
use crate::request::{Body, Optional, Path, Query, TextBody};
use crate::tenancy::{Name, View};

/// A handler with the arguments `I`.
pub(crate) trait Signature<I> {
    fn describe(operation: &mut Operation<'_>);
}

/// An argument of a handler. By default, callers send nothing for it.
#[diagnostic::on_unimplemented(
    note = "openapi/signature.rs describes what each argument takes from a request"
)]
pub(crate) trait Input {
    fn describe(_: &mut Operation<'_>) {}
}

/// The response type of a handler.
#[diagnostic::on_unimplemented(note = "openapi/signature.rs describes the response types")]
pub(crate) trait Output {
    fn describe(operation: &mut Operation<'_>);
}

macro_rules! signatures {
    ($(($($input:ident)*))*) => {$(
        impl<F, A, $($input),*> Signature<($($input,)*)> for F
        where
            F: Fn($($input),*) -> A,
            A: Future,
            A::Output: Output,
            $($input: Input,)*
        {
            fn describe(operation: &mut Operation<'_>) {
                $($input::describe(operation);)*
                <A::Output as Output>::describe(operation);
            }
        }
    )*};
}
signatures!(() (I1) (I1 I2) (I1 I2 I3) (I1 I2 I3 I4) (I1 I2 I3 I4 I5) (I1 I2 I3 I4 I5 I6));

impl<T> Input for State<T> {}
impl<T> Input for Extension<T> {}

impl<T: JsonSchema> Input for Path<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_path::<T>();
    }
}

impl Input for View {
    fn describe(operation: &mut Operation<'_>) {
        operation.has_view = true;
    }
}

impl Input for Name {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_path::<String>();
        operation.has_view = true;
    }
}

impl<T: JsonSchema> Input for Query<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_query::<T>();
    }
}

impl<T: JsonSchema> Input for Body<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_json::<T>(true);
    }
}

impl<T: JsonSchema> Input for Optional<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_json::<T>(false);
    }
}

/// An argument whose rejection the handler deals with.
impl<T: Input> Input for Result<T, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        T::describe(operation);
    }
}

/// The content of a file.
fn binary() -> Value {
    json!({ "schema": { "type": "string", "format": "binary" } })
}

impl Input for TextBody {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_body("text/plain", json!({ "schema": { "type": "string" } }), true);
    }
}

impl Input for body::Body {
    fn describe(operation: &mut Operation<'_>) {
        operation.takes_body("application/octet-stream", binary(), true);
    }
}

impl<T: JsonSchema> Output for Json<T> {
    fn describe(operation: &mut Operation<'_>) {
        operation.answers_json::<T>(200, "Success");
    }
}

/// The response of a probe.
impl<T: JsonSchema> Output for (StatusCode, Json<T>) {
    fn describe(operation: &mut Operation<'_>) {
        operation.answers_json::<T>(200, "The probe passes");
        operation.answers_json::<T>(503, "The probe fails");
    }
}

impl Output for NoContent {
    fn describe(operation: &mut Operation<'_>) {
        operation.answers.insert("204".to_owned(), json!({ "description": "Success" }));
    }
}

impl Output for Text {
    fn describe(operation: &mut Operation<'_>) {
        operation.answers(200, "Success", "text/plain", json!({ "schema": { "type": "string" } }));
    }
}

impl Output for Events {
    fn describe(operation: &mut Operation<'_>) {
        operation.answers_events::<Live>();
    }
}

impl Output for Octets {
    fn describe(operation: &mut Operation<'_>) {
        operation.answers(200, "Success", "application/octet-stream", binary());
    }
}

/// Such a handler can find the node outside a cluster, or the cluster without a quorum.
impl<T: Output> Output for Result<T, ApiError> {
    fn describe(operation: &mut Operation<'_>) {
        T::describe(operation);
        operation.errors.push(ErrorKind::Unavailable);
    }
}
