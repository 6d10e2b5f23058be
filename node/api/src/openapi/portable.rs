//! Rewrites the schemas that schemars derives into the subset of JSON Schema that client generators support.

use serde_json::{Map, Value, json};

/// Enums whose generated constants are prefixed with the enum's name. OpenAPI Generator declares the constants of all
/// enums in one Go package, so a value that two enums share would not compile. The list is explicit because adding an
/// enum must not rename the constants of an existing one.
const PREFIXED_ENUMS: [(&str, &str); 1] = [("EventKind", "EVENT_KIND")];

/// Rewrites every schema of an OpenAPI document.
pub(super) fn rewrite(document: &mut Value) {
    each_root(document, &mut simplify);
    for (name, prefix) in PREFIXED_ENUMS {
        let schema = &mut document["components"]["schemas"][name];
        let names: Value =
            enum_values(schema).map(|value| format!("{prefix}_{}", value.to_uppercase())).collect();
        schema["x-enum-varnames"] = names;
    }
}

/// Visits the named schemas, and those of parameters and bodies.
fn each_root(document: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
    fn each_inline(value: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
        if let Some(schema) = value.get_mut("schema") {
            return visit(schema);
        }
        for child in children(value) {
            each_inline(child, visit);
        }
    }
    each_inline(&mut document["paths"], visit);
    children(&mut document["components"]["schemas"]).into_iter().for_each(visit);
}

fn children(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Object(fields) => fields.values_mut().collect(),
        Value::Array(items) => items.iter_mut().collect(),
        _ => Vec::new(),
    }
}

/// The schemas directly below a schema. A boolean `additionalProperties` is a flag to generators, so it is not one.
fn subschemas(schema: &mut Map<String, Value>) -> Vec<&mut Value> {
    let mut found = Vec::new();
    for (keyword, value) in schema {
        match keyword.as_str() {
            "properties" | "oneOf" | "anyOf" | "allOf" => found.extend(children(value)),
            "items" => found.push(value),
            "additionalProperties" if value.is_object() => found.push(value),
            _ => {}
        }
    }
    found
}

fn simplify(schema: &mut Value) {
    if *schema == true {
        *schema = json!({});
    } else if *schema == json!({ "type": "null" }) {
        // The response of a handler that returns `()`. Go has no type for it.
        *schema = json!({ "description": "Always `null`." });
    }
    let Value::Object(keywords) = schema else { return };
    merge_unit_variants(keywords);
    if let Some(value) = keywords.remove("const") {
        keywords.insert("enum".to_owned(), json!([value]));
    }
    // A tuple becomes an array; `minItems` and `maxItems` still give its length.
    if let Some(Value::Array(items)) = keywords.remove("prefixItems") {
        let common = items.first().filter(|first| items.iter().all(|item| item == *first));
        keywords.insert("items".to_owned(), common.cloned().unwrap_or_else(|| json!({})));
    }
    // openapi-python-client omits a model if a field defaults to an object.
    if keywords.get("default").is_some_and(Value::is_object) {
        keywords.remove("default");
    }
    // OpenAPI defines only these two integer formats. Generators take any other for `int32`, which a timestamp overflows.
    let format = match keywords.get("format").and_then(Value::as_str) {
        Some("int8" | "uint8" | "int16" | "uint16") => Some("int32"),
        Some("int" | "uint" | "uint32" | "uint64") => Some("int64"),
        _ => None,
    };
    if let Some(format) = format {
        keywords.insert("format".to_owned(), format.into());
    }
    for subschema in subschemas(keywords) {
        // `null` is supported as one alternative of a union.
        if subschema["type"] != "null" {
            simplify(subschema);
        }
    }
}

/// Turns a `oneOf` of string constants, which is how schemars documents each variant, into one `enum`. The variants'
/// descriptions become a list in the enum's.
fn merge_unit_variants(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else { return };
    if variants.iter().any(|variant| enum_values(variant).next().is_none()) {
        return;
    }
    let values: Value = variants.iter().flat_map(enum_values).collect();
    let mut lines = Vec::new();
    if let Some(Value::String(description)) = schema.get("description") {
        lines.push(format!("{description}\n"));
    }
    for variant in variants {
        if let (Some(value), Some(description)) = (variant["const"].as_str(), variant["description"].as_str())
        {
            lines.push(format!("- `{value}`: {}", description.replace('\n', " ")));
        }
    }
    schema.remove("oneOf");
    schema.insert("type".to_owned(), "string".into());
    schema.insert("enum".to_owned(), values);
    schema.insert("description".to_owned(), lines.join("\n").into());
}

/// The strings in a schema's `enum` or `const`.
fn enum_values(schema: &Value) -> impl Iterator<Item = &str> {
    schema["enum"].as_array().into_iter().flatten().chain(schema.get("const")).filter_map(Value::as_str)
}

/// `scripts/test openapi` runs the generators themselves; these tests check for what is known to break them.
#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::openapi::DOCUMENT;

    const SUPPORTED_KEYWORDS: &str = "$ref additionalProperties anyOf contentMediaType contentSchema default description \
        enum format items maxItems maxLength maximum minItems minLength minimum oneOf pattern properties required type \
        uniqueItems x-enum-varnames";
    const SUPPORTED_FORMATS: [&str; 5] = ["binary", "double", "float", "int32", "int64"];

    fn is_supported(keyword: &str, value: &Value) -> bool {
        match (keyword, value) {
            ("format", Value::String(format)) => SUPPORTED_FORMATS.contains(&format.as_str()),
            ("default", _) => !value.is_object(),
            ("oneOf" | "anyOf", Value::Array(variants)) => variants.iter().all(|it| it.get("enum").is_none()),
            _ => SUPPORTED_KEYWORDS.split(' ').any(|supported| supported == keyword),
        }
    }

    fn find_unsupported(schema: &mut Value, found: &mut Vec<String>) {
        let Value::Object(keywords) = schema else { return found.push(schema.to_string()) };
        for (keyword, value) in keywords.iter() {
            if !is_supported(keyword, value) {
                found.push(format!("{keyword}: {value}"));
            }
        }
        for subschema in subschemas(keywords) {
            find_unsupported(subschema, found);
        }
    }

    #[test]
    fn schemas_use_only_what_generators_support() {
        let mut found = Vec::new();
        each_root(&mut json!(*DOCUMENT), &mut |schema| find_unsupported(schema, &mut found));
        assert!(
            found.is_empty(),
            "rewrite these in `simplify`, or check them with scripts/test openapi: {found:#?}"
        );
    }

    /// A generator names an inline union after its operation, which can overwrite a schema such as `PublishRequest`.
    #[test]
    fn parameters_and_bodies_have_no_inline_unions_or_null_type() {
        let mut document = json!({ "paths": DOCUMENT["paths"] });
        each_root(&mut document, &mut |schema| {
            let is_union = schema.get("oneOf").is_some() || schema.get("anyOf").is_some();
            assert!(!is_union && schema["type"] != "null", "{schema} needs a named type");
        });
    }

    #[test]
    fn no_two_enums_generate_the_same_constant() {
        let mut owners = BTreeMap::new();
        for (name, schema) in DOCUMENT["components"]["schemas"].as_object().expect("schemas") {
            let constants = schema.get("x-enum-varnames").unwrap_or(&schema["enum"]);
            for constant in constants.as_array().into_iter().flatten().filter_map(Value::as_str) {
                let other = owners.insert(constant.to_uppercase(), name);
                assert_eq!(other, None, "{name} also has `{constant}`: add the newer enum to PREFIXED_ENUMS");
            }
        }
    }

    #[test]
    fn merged_enum_keeps_every_value_and_description() {
        let mut schema = json!({
            "description": "A state.",
            "oneOf": [
                { "type": "string", "enum": ["running", "stopped"] },
                { "type": "string", "const": "idle", "description": "Never\nstarted." },
            ],
        });
        simplify(&mut schema);
        let expected = json!({
            "description": "A state.\n\n- `idle`: Never started.",
            "type": "string",
            "enum": ["running", "stopped", "idle"],
        });
        assert_eq!(schema, expected);
    }
}
