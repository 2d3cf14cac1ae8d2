//! Snapshots of the OpenAPI document as outlines, with one line per parameter, response and field.

use serde_json::Value;
use weir_http::router::ALL_ROUTES_DOCUMENT;

#[test]
fn operations() {
    let mut lines = vec![];
    for (path, methods) in fields(&ALL_ROUTES_DOCUMENT["paths"]) {
        for (method, operation) in fields(methods) {
            let head = without(operation, &["parameters", "requestBody", "responses"]);
            lines.push(format!("\n{} {path} {}", method.to_uppercase(), compact(&head)));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let location = compact(&parameter["in"]);
                let name = compact(&parameter["name"]);
                let rest = compact(&without(parameter, &["in", "name"]));
                lines.push(format!("  {location} {name}: {rest}"));
            }
            for (media_type, body) in fields(&operation["requestBody"]["content"]) {
                lines.push(format!("  body {media_type}: {}", compact(body)));
            }
            for (status, response) in fields(&operation["responses"]) {
                lines.push(format!("  {status}: {}", response_outline(response)));
            }
        }
    }
    insta::assert_snapshot!(lines.join("\n"));
}

#[test]
fn schemas() {
    let mut lines = vec![];
    for (name, schema) in fields(&ALL_ROUTES_DOCUMENT["components"]["schemas"]) {
        let head = without(schema, &["properties", "required", "discriminator"]);
        lines.push(format!("\n{name} {}", compact(&head)));
        for (field, property) in fields(&schema["properties"]) {
            let is_required =
                schema["required"].as_array().into_iter().flatten().any(|name| name == field);
            let mark = if is_required { "" } else { "?" };
            lines.push(format!("  {field}{mark}: {}", compact(property)));
        }
    }
    insta::assert_snapshot!(lines.join("\n"));
}

/// Summarizes a response: the problem codes of an error response, or the full description of any
/// other response.
fn response_outline(response: &Value) -> String {
    let problems = fields(&response["content"]["application/problem+json"]["examples"]);
    let mut parts: Vec<String> = problems.map(|(code, _)| code.clone()).collect();
    let others = without(&response["content"], &["application/problem+json"]);
    if parts.is_empty() || fields(&others).next().is_some() {
        parts.push(compact(&without(response, &["content"])));
    }
    parts.extend(
        fields(&others).map(|(media_type, body)| format!("{media_type} {}", compact(body))),
    );
    parts.join(" ")
}

/// Formats JSON without quotes, replacing each `$ref` with the name of its target.
fn compact(value: &Value) -> String {
    let field = |(name, value): (&String, &Value)| match name.as_str() {
        "$ref" => compact(value).replace("#/components/schemas/", ""),
        "description" => value.to_string(),
        _ => format!("{name}: {}", compact(value)),
    };
    match value {
        Value::Object(object) => {
            format!("{{{}}}", Vec::from_iter(object.iter().map(field)).join(", "))
        }
        Value::Array(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(compact)).join(", "))
        }
        Value::String(text) => text.replace('\n', "\\n"),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

pub(super) fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn without(object: &Value, names: &[&str]) -> Value {
    let others = fields(object).filter(|(name, _)| !names.contains(&name.as_str()));
    others.map(|(name, value)| (name.clone(), value.clone())).collect()
}
