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

/// Moves the default of a request's field or parameter into its description.
///
/// Generated clients send every `default`, which is not the same as omitting the field. For example,
/// a default `tolerance` in the options of a body overrides the caller's in the query, and
/// `dead_band=0` without `outputs` is an error.
pub(super) fn describe_default(schema: &mut Schema) {
    let Some(default) = schema.remove("default") else { return };
    let value = default.as_str().map_or_else(|| default.to_string(), str::to_owned);
    let description = match schema.get("description").and_then(Value::as_str) {
        Some(text) => format!("{text} Default: `{value}`."),
        None => format!("Default: `{value}`."),
    };
    schema.insert("description".into(), description.into());
}

/// Makes a string of a query parameter that has several types, such as a number or `auto`. A Go
/// client has a struct for such a union, and would send the name of that struct as the value.
pub(super) fn union_as_text(parameter: &mut Schema) {
    if parameter.remove("anyOf").is_some() {
        parameter.insert("type".into(), "string".into());
    }
}

/// Names the constants of an enum after it, as in `BOUND_KIND_NONE`. In a Go client, all constants
/// share one namespace, so it would not compile if two enums had the value `none`.
pub(super) fn name_enum_constants(name: &str, schema: &mut Value) {
    let Some(values) = schema["enum"].as_array() else { return };
    let mut prefix = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !prefix.is_empty() {
            prefix.push('_');
        }
        prefix.push(letter);
    }

    let constant = |value: &str| format!("{prefix}_{value}").replace('-', "_").to_ascii_uppercase();
    schema["x-enum-varnames"] = values.iter().filter_map(Value::as_str).map(constant).collect();
}
