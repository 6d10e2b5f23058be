//! Builds the OpenAPI document.

use auth::Role;
use serde_json::{Map, Value, json};

use super::about::ABOUT;
use super::operation::{Operation, Schemas, parameter};
use super::portable;
use crate::route::Route;
use crate::routes::ROUTES;
use crate::tenancy::{self, Tenancy};
use crate::{ErrorBody, ErrorKind};

/// The OpenAPI 3.1 document of all routes.
pub(super) fn document() -> Map<String, Value> {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for (tag, routes) in ROUTES.iter() {
        for route in routes {
            let (path, operation) = describe(route, tag, &mut schemas);
            let method = route.method.as_str().to_lowercase();
            paths.entry(path).or_insert_with(|| json!({}))[method] = operation;
        }
    }
    let tags: Vec<Value> = ROUTES.iter().map(|(tag, _)| json!({ "name": tag })).collect();
    let responses = failures(&mut schemas);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Rookery", "version": "1", "description": ABOUT },
        "servers": [{ "url": "/" }],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas.named(),
            "responses": responses,
            "securitySchemes": {
                "bearer": { "type": "http", "scheme": "bearer", "description": "An API key" },
                "basic": { "type": "http", "scheme": "basic", "description": "The API key's name as the username, and the key as the password" },
            },
        },
    });
    portable::rewrite(&mut document);
    let Value::Object(document) = document else { unreachable!("the literal is an object") };
    document
}

/// The path in the syntax of OpenAPI, and the description of the route.
fn describe(route: &Route, tag: &str, schemas: &mut Schemas) -> (String, Value) {
    let mut described = Operation::new(schemas);
    (route.describe)(&mut described);
    let mut parameters = Vec::new();
    let mut parts = described.parts.into_iter();
    let segments = route.path.split('/').map(|segment| {
        let Some(name) = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else {
            return segment.to_owned();
        };
        let name = name.trim_start_matches('*');
        let schema = parts.next().unwrap_or_else(|| json!({ "type": "string" }));
        // A parameter with only one value is a fixed part of the path.
        if let Some([Value::String(only)]) = schema["enum"].as_array().map(Vec::as_slice) {
            return only.clone();
        }
        parameters.push(parameter("path", name, true, schema));
        format!("{{{name}}}")
    });
    let path = segments.collect::<Vec<_>>().join("/");

    let mut errors = described.errors;
    errors.extend(route.fails);
    if route.response_bytes > 0 && !errors.contains(&ErrorKind::Unavailable) {
        errors.push(ErrorKind::Unavailable);
    }
    if route.role.is_some() {
        errors.extend([ErrorKind::Unauthenticated, ErrorKind::Unauthorized]);
    }
    // PUT creates what does not exist.
    if !parameters.is_empty() && route.method != axum::http::Method::PUT {
        errors.push(ErrorKind::NotFound);
    }
    let mut responses = described.answers;
    for kind in errors {
        responses.entry(kind.http_status().to_string()).or_insert_with(|| failure(&json!(kind)));
    }
    responses.insert("default".to_owned(), failure(&json!("error")));

    parameters.extend(described.query);
    debug_assert_eq!(
        described.has_view,
        route.tenancy != Tenancy::Cluster,
        "{} must take a `View`",
        route.id
    );
    if described.has_view {
        parameters.push(parameter("query", tenancy::PARAMETER, false, json!({ "type": "string" })));
    }
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.summary,
        "tags": [tag],
        "parameters": parameters,
        "responses": responses,
        "security": security(route.role),
        "x-role": route.role.map_or("anybody", Role::name),
    });
    if route.tenancy == Tenancy::Keys {
        operation["x-tenant-keys"] = json!(true);
    }
    if !crate::fence::needs_lease(route) {
        operation["x-without-lease"] = json!(true);
    }
    if let Some(body) = described.body {
        operation["requestBody"] = body;
    }
    (path, operation)
}

/// Either kind of credentials is accepted.
fn security(role: Option<Role>) -> Value {
    role.map_or_else(|| json!([]), |role| json!([{ "bearer": [role.name()] }, { "basic": [role.name()] }]))
}

/// A reference to a shared error response.
fn failure(code: &Value) -> Value {
    json!({ "$ref": format!("#/components/responses/{}", code.as_str().unwrap_or("error")) })
}

/// The shared error responses, by code.
fn failures(schemas: &mut Schemas) -> Map<String, Value> {
    let body = schemas.answers.subschema_for::<ErrorBody>();
    let answer = |description: &Value| {
        let content = json!({ "application/json": { "schema": body } });
        json!({ "description": description, "content": content })
    };
    let kinds = schemas.answers.definitions()["ErrorKind"]["oneOf"].as_array();
    let named = kinds.into_iter().flatten().filter_map(|kind| {
        let code = kind["const"].as_str()?;
        Some((code.to_owned(), answer(&kind["description"])))
    });
    named.chain([("error".to_owned(), answer(&json!("Any other error")))]).collect()
}
