//! Compares answers with the OpenAPI document.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::http::header;
use axum::http::response::Parts;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use serde_json::{Value, json};

use crate::{openapi, routes};

/// The document, but with schemas that allow no other fields than they name.
static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let mut document = json!(*openapi::DOCUMENT);
    close(&mut document["components"]["schemas"]);
    document
});

fn close(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            fields.values_mut().for_each(close);
            if fields.get("properties").is_some_and(Value::is_object) {
                fields.entry("additionalProperties").or_insert(Value::Bool(false));
            }
        }
        Value::Array(items) => items.iter_mut().for_each(close),
        _ => {}
    }
}

/// The `operationId` of the route that answered.
#[derive(Clone)]
struct Answered(&'static str);

/// Marks each answer with its route.
pub fn remember(router: Router) -> Router {
    router.layer(from_fn(async |request: Request, next: Next| -> Response {
        let path = request.extensions().get::<MatchedPath>().cloned();
        let route = path.and_then(|path| routes::find(request.method(), path.as_str()));
        let mut response = next.run(request).await;
        if let Some(route) = route {
            response.extensions_mut().insert(Answered(route.id));
        }
        response
    }))
}

/// Panics unless the document allows this answer of the route.
pub fn check(answer: &Parts, body: &str) {
    // The request matched no route.
    let Some(Answered(id)) = answer.extensions.get() else { return };
    let paths = DOCUMENT["paths"].as_object().expect("paths").values();
    let mut operations = paths.flat_map(|methods| methods.as_object().expect("methods").values());
    let answers = &operations.find(|it| it["operationId"] == *id).expect("described")["responses"];
    let mut described = answers.get(answer.status.as_str()).unwrap_or(&answers["default"]);
    if let Some(Value::String(shared)) = described.get("$ref") {
        described = DOCUMENT.pointer(&shared[1..]).expect("it is there");
    }
    if described.get("content").is_none() {
        assert!(body.is_empty(), "{id} answers {} with a body: {body}", answer.status);
        return;
    }
    let kind = answer.headers[header::CONTENT_TYPE].to_str().expect("a type");
    let kind = kind.split(';').next().expect("a type");
    let content = described["content"].get(kind);
    let content = content.unwrap_or_else(|| panic!("{id}: {} has no {kind}: {described}", answer.status));
    if kind == "application/json" {
        let body = serde_json::from_str(body).expect("JSON");
        let wrong = wrong(&content["schema"], &body);
        assert!(wrong.is_empty(), "{id} answers {} {body}: {wrong:#?}", answer.status);
    }
}

/// The differences between a body and a schema of the document.
fn wrong(schema: &Value, body: &Value) -> Vec<String> {
    let mut schema = schema.clone();
    schema["components"] = DOCUMENT["components"].clone();
    let validator = jsonschema::draft202012::new(&schema).expect("a schema");
    validator.iter_errors(body).map(|e| format!("{}: {e}", e.instance_path())).collect()
}

#[test]
fn missing_unknown_and_mistyped_fields_are_found() {
    let schema = json!({ "$ref": "#/components/schemas/Readiness" });
    for (body, count) in [
        (json!({ "ready": true, "reasons": [] }), 0),
        (json!({ "ready": true }), 1),
        (json!({ "ready": true, "reasons": [], "since": 1 }), 1),
        (json!({ "ready": "yes", "reasons": [] }), 1),
    ] {
        assert_eq!(wrong(&schema, &body).len(), count, "{body}");
    }
}
