//! Generates hostile JSON values from a schema of the OpenAPI document.
//!
//! Each array, object and string that the schema allows is made large in turn, with each kind of
//! item that it accepts, in an otherwise minimal value.

use serde_json::{Map, Value, json};
use weir_http::router::ALL_ROUTES_DOCUMENT;

use crate::LENGTH;

/// Returns the values of `schema` in which one part is large.
pub(crate) fn large_values(schema: &Value) -> Vec<Value> {
    let of_choice = |(kind, schema)| match kind {
        "array" => large_arrays(schema),
        "object" => large_objects(schema),
        "string" => large_strings(schema),
        _ => vec![],
    };
    choices(schema).into_iter().flat_map(of_choice).collect()
}

fn large_arrays(schema: &Value) -> Vec<Value> {
    let mut arrays = long_arrays(schema);
    arrays.extend(large_values(&schema["items"]).into_iter().map(|item| json!([item])));
    arrays
}

/// Returns a long array for each kind of item.
fn long_arrays(schema: &Value) -> Vec<Value> {
    let length = LENGTH.min(limit(schema, "maxItems"));
    let kinds = small_values(&schema["items"]);
    let repeat = |item: &Value| (0..length).map(|position| instantiate(item, position)).collect();
    kinds.iter().map(repeat).collect()
}

fn large_objects(schema: &Value) -> Vec<Value> {
    if is_map(schema) {
        return large_maps(&schema["additionalProperties"]);
    }
    let minimal = minimal_object(schema);

    let mut with_unknown_fields = minimal.clone();
    with_unknown_fields.extend((0..LENGTH).map(|position| (position.to_string(), json!(0))));
    let mut objects = vec![with_unknown_fields];

    for (name, field) in properties(schema) {
        for value in large_values(field) {
            let mut object = minimal.clone();
            object.insert(name.clone(), value);
            objects.extend(with_parallel_arrays(&object, name));
            objects.push(object);
        }
    }
    objects.into_iter().map(Value::Object).collect()
}

fn is_map(schema: &Value) -> bool {
    schema["additionalProperties"].is_object()
}

/// Returns a map with short names, and one with the longest.
fn large_maps(values: &Value) -> Vec<Value> {
    assert_eq!(values["type"], "number", "generate and estimate maps of other values");
    let map = |width| (0..LENGTH).map(|position| (format!("{position:0>width$}"), 1)).collect();
    vec![map(1), map(256)]
}

/// Returns `object` with all its arrays as long as the field `name`, if that changes anything.
fn with_parallel_arrays(object: &Map<String, Value>, name: &str) -> Option<Map<String, Value>> {
    let length = object[name].as_array()?.len();
    let mut parallel = object.clone();
    for array in parallel.values_mut().filter_map(Value::as_array_mut) {
        if let [item] = &array[..] {
            *array = vec![item.clone(); length];
        }
    }
    (parallel != *object).then_some(parallel)
}

fn large_strings(schema: &Value) -> Vec<Value> {
    if limit(schema, "maxLength") < LENGTH || schema.get("enum").is_some() {
        return vec![];
    }
    let names = Vec::from_iter((0..LENGTH).map(|position| format!("n{position}")));
    vec![json!(names.join(",")), json!("n".repeat(64 * LENGTH))]
}

/// Stands for a number or a name that differs between the items of an array.
const DISTINCT_NUMBER: &str = "#";
const DISTINCT_NAME: &str = "n#";

/// Returns a small value of each kind that `schema` allows. The first is the simplest.
fn small_values(schema: &Value) -> Vec<Value> {
    let of_choice = |(kind, schema): (&str, &Value)| match kind {
        _ if schema.get("enum").is_some() => vec![schema["enum"][0].clone()],
        "integer" => vec![json!(1), json!(DISTINCT_NUMBER)],
        "number" => vec![json!(1)],
        "boolean" => vec![json!(true)],
        "string" => {
            let longest = "n".repeat(limit(schema, "maxLength").min(256) - 5) + DISTINCT_NAME;
            vec![json!("n"), json!(DISTINCT_NAME), json!(longest)]
        }
        "array" => {
            let length = schema["minItems"].as_u64().unwrap_or(1) as usize;
            let items = small_values(&schema["items"]).into_iter().take(2);
            items.map(|item| json!(vec![item; length])).collect()
        }
        "object" if is_map(schema) => vec![json!({ "0": 1 })],
        "object" => small_objects(schema),
        _ => vec![Value::Null],
    };
    choices(schema).into_iter().flat_map(of_choice).collect()
}

/// Returns the minimal object, the empty one, and one for each field that holds an array or object.
fn small_objects(schema: &Value) -> Vec<Value> {
    let minimal = Value::Object(minimal_object(schema));
    let mut objects = vec![minimal.clone(), json!({})];
    for (name, field) in properties(schema) {
        let mut values = small_values(field).into_iter();
        if let Some(value) = values.find(|value| value.is_array() || value.is_object()) {
            let mut object = minimal.clone();
            object[name] = value;
            objects.push(object);
        }
    }
    objects
}

/// Returns an object with the required fields, and the first of any alternative ones.
fn minimal_object(schema: &Value) -> Map<String, Value> {
    let lists = [&schema["required"], &schema["then"]["required"]];
    let names = lists.into_iter().filter_map(Value::as_array).flatten().filter_map(Value::as_str);
    let field = |name: &str| (name.to_owned(), small_values(&schema["properties"][name]).remove(0));
    names.map(field).collect()
}

/// Replaces the placeholders in a small value for the item at `position`.
fn instantiate(value: &Value, position: usize) -> Value {
    match value {
        Value::String(text) if text == DISTINCT_NUMBER => json!(position),
        Value::String(text) => json!(text.replace('#', &position.to_string())),
        Value::Array(items) => items.iter().map(|item| instantiate(item, position)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| (name, instantiate(field, position))).collect()
        }
        _ => value.clone(),
    }
}

/// Resolves references and unions, and returns each JSON type that `schema` allows with its schema.
fn choices(schema: &Value) -> Vec<(&str, &Value)> {
    if let Some(reference) = schema["$ref"].as_str() {
        return choices(ALL_ROUTES_DOCUMENT.pointer(&reference[1..]).unwrap());
    }
    match &schema["type"] {
        Value::String(kind) => vec![(kind, schema)],
        Value::Array(kinds) => kinds.iter().map(|kind| (kind.as_str().unwrap(), schema)).collect(),
        _ => {
            let union = schema["anyOf"].as_array().or(schema["oneOf"].as_array());
            let union = union.unwrap_or_else(|| panic!("the schema has no type: {schema}"));
            union.iter().flat_map(choices).collect()
        }
    }
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn limit(schema: &Value, keyword: &str) -> usize {
    schema[keyword].as_u64().map_or(usize::MAX, |limit| limit as usize)
}

/// Returns the text of `value`, with only the start of each array, object and string.
pub(crate) fn outline(value: &Value) -> String {
    match value {
        Value::Array(items) if items.len() > 1 => format!("[{}, …]", outline(&items[1])),
        Value::Array(items) => format!("[{}]", String::from_iter(items.iter().map(outline))),
        Value::Object(fields) => {
            let field = |(name, field)| format!("{name}: {}", outline(field));
            format!("{{{}}}", Vec::from_iter(fields.iter().take(6).map(field)).join(", "))
        }
        _ => format!("{:.12}", value.to_string()),
    }
}
