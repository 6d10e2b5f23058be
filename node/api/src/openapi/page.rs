//! `docs/reference/openapi.json`, and `docs/reference/api.md` for people.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::Value;

use super::document::document;

const HEAD: &str = "# HTTP API reference

<!-- Generated. To update: WRITE_PAGE=1 cargo test -p rookery-api openapi::page -->

[openapi.json](openapi.json) describes every parameter and field; each node also serves it at `GET /api/v1/openapi.json`.
For API keys and TLS, see [API access](../how-to/api-access.md).
";

const CLIENTS: &str = "
## Generating a client

Save a node's `/api/v1/openapi.json`, and pass it to a generator. These commands are tested with
[openapi-python-client](https://github.com/openapi-generators/openapi-python-client) 0.29 and
[OpenAPI Generator](https://openapi-generator.tech) 7.27:

```
openapi-python-client generate --path openapi.json
openapi-generator-cli generate -i openapi.json -o client -g python
openapi-generator-cli generate -i openapi.json -o client -g go -p disallowAdditionalPropertiesIfNotPresent=false
openapi-generator-cli generate -i openapi.json -o client -g typescript-fetch -p prefixParameterInterfaces=true
```

Without its option, the Go client rejects fields that a later release adds, and the TypeScript client exports two types
named `PublishRequest`. openapi-python-client omits `importFlows`, with a warning, unless its `content_type_overrides` maps
`text/plain` to `application/octet-stream`. Enums are closed, so regenerate the client when you upgrade. Set the client's base URL to a node's
API address, and its bearer token to an API key. Generated clients buffer the whole response, so call `GET /api/v1/live`
with `events`, or use a library for server-sent events.
";

/// In the order of the page.
const METHODS: [&str; 4] = ["get", "post", "put", "delete"];

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// The expected content of `api.md`.
fn page(document: &Value) -> String {
    let mut page = format!("{HEAD}{}", text(&document["info"]["description"]));
    errors(&mut page, document);
    page.push_str(CLIENTS);
    for tag in document["tags"].as_array().expect("tags") {
        let _ =
            write!(page, "\n## {}\n\n| Endpoint | Role | Description |\n|---|---|---|\n", text(&tag["name"]));
        for (path, operations) in document["paths"].as_object().expect("paths") {
            let named = METHODS.map(|method| (method, &operations[method]));
            for (method, operation) in named.into_iter().filter(|(_, it)| it["tags"][0] == tag["name"]) {
                let (role, summary) = (text(&operation["x-role"]), text(&operation["summary"]));
                let method = method.to_uppercase();
                let mark = if operation["x-tenant-keys"] == true { " †" } else { "" };
                let stale = if operation["x-without-lease"] == true { " ‡" } else { "" };
                let _ = writeln!(
                    page,
                    "| `{method} {path}` | {role}{mark}{stale} | {summary}{} |",
                    query(operation)
                );
            }
        }
    }
    page
}

/// The filters of a listing.
fn query(operation: &Value) -> String {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let names = parameters.filter(|it| it["in"] == "query").map(|it| text(&it["name"]));
    let names: Vec<_> =
        names.filter(|name| !["cursor", "limit"].contains(name)).map(|name| format!("`{name}`")).collect();
    if names.is_empty() { String::new() } else { format!(". Query: {}", names.join(", ")) }
}

fn errors(page: &mut String, document: &Value) {
    page.push_str("\n| Status | Code | Description |\n|---|---|---|\n");
    let mut rows = BTreeSet::new();
    for (code, answer) in document["components"]["responses"].as_object().expect("answers") {
        if let Ok(kind) = serde_json::from_value::<crate::ErrorKind>(code.as_str().into()) {
            rows.insert((kind.http_status(), code, text(&answer["description"])));
        }
    }
    for (status, code, description) in rows {
        let _ = writeln!(page, "| {status} | `{code}` | {description} |");
    }
}

#[test]
fn the_pages_are_up_to_date() {
    let document = Value::Object(document());
    let pretty = format!("{document:#}\n");
    for (name, wanted) in [("openapi.json", pretty), ("api.md", page(&document))] {
        let path = format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(&path, &wanted).expect("the page can be written");
        }
        let found = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            found == wanted,
            "docs/reference/{name} is out of date: WRITE_PAGE=1 cargo test -p rookery-api openapi::page"
        );
    }
}

/// Checks against the official schema, <https://spec.openapis.org/oas/3.1/schema/2022-10-07>.
#[test]
fn the_document_is_valid() {
    let document = Value::Object(document());
    let schema = include_str!("../../fixtures/openapi-3.1.json");
    let schema = serde_json::from_str(schema).expect("JSON");
    let validator = jsonschema::draft202012::new(&schema).expect("a schema");
    let wrong: Vec<_> =
        validator.iter_errors(&document).map(|e| format!("{}: {e}", e.instance_path())).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    for (name, schema) in document["components"]["schemas"].as_object().expect("schemas") {
        assert!(jsonschema::meta::is_valid(schema), "{name} is not a valid schema");
    }
    // The official schema does not check references.
    each_reference(&document, &mut |to| {
        let pointer = to.strip_prefix('#').expect("a place in the document");
        assert!(document.pointer(pointer).is_some(), "there is no {to}");
    });
}

fn each_reference(value: &Value, seen: &mut dyn FnMut(&str)) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(to)) = fields.get("$ref") {
                seen(to);
            }
            fields.values().for_each(|value| each_reference(value, seen));
        }
        Value::Array(items) => items.iter().for_each(|item| each_reference(item, seen)),
        _ => {}
    }
}
