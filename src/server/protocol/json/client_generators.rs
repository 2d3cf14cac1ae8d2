//! Rewrites the constructs of JSON Schema that are valid, but break generated clients.
//! `.ci/run generated-clients` generates such clients and runs them.

use schemars::Schema;
use serde_json::{Value, json};

/// Gives a number the widest format of OpenAPI, which has no unsigned ones. Without a format, a
/// generated client may round it to a 32-bit float or integer.
pub(super) fn set_number_format(schema: &mut Schema) {
    let has_type = |name: &str| match schema.get("type") {
        Some(Value::Array(types)) => types.iter().any(|listed| listed == name),
        only => only.is_some_and(|only| only == name),
    };
    if has_type("number") {
        schema.insert("format".into(), "double".into());
    } else if has_type("integer") {
        schema.insert("format".into(), "int64".into());
    }
}

/// Rewrites "one of these fields is required" from `anyOf` to the equivalent `if` and `then`. Client
/// generators take any `anyOf` for a union of types, and would drop the properties beside it.
pub(super) fn rewrite_required_alternatives(schema: &mut Schema) {
    let is_requirement = |choice: &Value| {
        choice.as_object().is_some_and(|keywords| keywords.keys().eq(["required"]))
    };
    let Some(Value::Array(choices)) = schema.get("anyOf") else { return };
    let Some((first, others)) = choices.split_first() else { return };
    if schema.get("properties").is_none() || !choices.iter().all(is_requirement) {
        return;
    }

    let condition = json!({ "not": { "anyOf": others } });
    let first = first.clone();
    schema.remove("anyOf");
    schema.insert("if".into(), condition);
    schema.insert("then".into(), first);
}
