//! Collects the description of one route.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::about::parameter_description;
use crate::ErrorKind;

const JSON: &str = "application/json";

/// Schemas of requests and responses. They differ: a field with a default is optional in requests and always present in
/// responses.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    pub answers: SchemaGenerator,
}

impl Schemas {
    pub fn new() -> Self {
        // An absent field means null anyway: omit such defaults.
        let brief = RecursiveTransform(|schema: &mut Schema| {
            if schema.get("default") == Some(&Value::Null) {
                schema.remove("default");
            }
        });
        let settings = SchemaSettings::draft2020_12()
            .with(|s| s.definitions_path = "/components/schemas".into())
            .with_transform(brief);
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            answers: settings.for_serialize().into_generator(),
        }
    }

    /// All named schemas.
    pub fn named(mut self) -> Map<String, Value> {
        let mut named = self.requests.take_definitions(true);
        for (name, schema) in self.answers.take_definitions(true) {
            let other = named.insert(name.clone(), schema);
            debug_assert!(
                other.is_none_or(|other| other == named[&name]),
                "{name} differs between requests and responses: make two types of it"
            );
        }
        named
    }
}

/// The description of a route, from the signature of its handler.
pub(crate) struct Operation<'a> {
    schemas: &'a mut Schemas,
    /// Schemas of the path parameters, in their order.
    pub(super) parts: Vec<Value>,
    pub(super) query: Vec<Value>,
    pub(super) body: Option<Value>,
    /// Responses by status.
    pub(super) answers: Map<String, Value>,
    pub(super) errors: Vec<ErrorKind>,
    /// The handler takes the request's namespace.
    pub(super) has_view: bool,
}

impl<'a> Operation<'a> {
    pub(super) fn new(schemas: &'a mut Schemas) -> Self {
        Self {
            schemas,
            parts: vec![],
            query: vec![],
            body: None,
            answers: Map::new(),
            errors: vec![],
            has_view: false,
        }
    }

    /// `T`: the type of the only path parameter, or a tuple of all.
    pub(super) fn takes_path<T: JsonSchema>(&mut self) {
        let schema = T::json_schema(&mut self.schemas.requests).to_value();
        self.parts = match schema.get("prefixItems") {
            Some(Value::Array(parts)) => parts.clone(),
            _ => vec![schema],
        };
    }

    pub(super) fn takes_query<T: JsonSchema>(&mut self) {
        let schema = T::json_schema(&mut self.schemas.requests).to_value();
        let is_required =
            |name: &str| schema["required"].as_array().is_some_and(|all| all.contains(&name.into()));
        for (name, of_it) in schema["properties"].as_object().into_iter().flatten() {
            self.query.push(parameter("query", name, is_required(name), of_it.clone()));
        }
        self.errors.push(ErrorKind::Invalid);
    }

    pub(super) fn takes_json<T: JsonSchema>(&mut self, is_required: bool) {
        let schema = self.schemas.requests.subschema_for::<T>();
        self.takes_body(JSON, json!({ "schema": schema }), is_required);
    }

    pub(super) fn takes_body(&mut self, kind: &str, content: Value, is_required: bool) {
        self.body = Some(json!({ "required": is_required, "content": { kind: content } }));
        self.errors.push(ErrorKind::Invalid);
    }

    pub(super) fn answers_json<T: JsonSchema>(&mut self, status: u16, description: &str) {
        let schema = self.schemas.answers.subschema_for::<T>();
        self.answers(status, description, JSON, json!({ "schema": schema }));
    }

    /// A stream of events, each with a document of this type.
    pub(super) fn answers_events<T: JsonSchema>(&mut self) {
        let event = self.schemas.answers.subschema_for::<T>();
        let schema = json!({
            "type": "string",
            "description": "Server-sent events; the `data` of each event follows this schema",
            "contentMediaType": JSON,
            "contentSchema": event,
        });
        self.answers(200, "Success", "text/event-stream", json!({ "schema": schema }));
    }

    pub(super) fn answers(&mut self, status: u16, description: &str, kind: &str, content: Value) {
        let answer = json!({ "description": description, "content": { kind: content } });
        self.answers.insert(status.to_string(), answer);
    }
}

/// A path or query parameter.
pub(super) fn parameter(place: &str, name: &str, is_required: bool, mut schema: Value) -> Value {
    let description = schema.as_object_mut().and_then(|schema| schema.remove("description"));
    // Parameters are never null: optional ones are left out.
    if let Some(Value::Array(types)) = schema.get("type")
        && let [kind, Value::String(null)] = &types[..]
        && null == "null"
    {
        schema["type"] = kind.clone();
    }
    if let Some(Value::Array(variants)) = schema.get("anyOf")
        && let [variant, null] = &variants[..]
        && null["type"] == "null"
    {
        schema = variant.clone();
    }
    let mut parameter = json!({ "in": place, "name": name, "required": is_required, "schema": schema });
    if let Some(description) = description.or_else(|| parameter_description(name).map(Value::from)) {
        parameter["description"] = description;
    }
    parameter
}
