//! Checks the OpenAPI document for constructs that are valid, but break generated clients.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_http::router::ALL_ROUTES_DOCUMENT;

/// Returns the JSON pointers of the objects in the document that have a fault.
fn find(has_fault: impl Fn(&Value) -> bool) -> Vec<String> {
    let mut found = vec![];
    let mut pending = vec![(String::new(), &*ALL_ROUTES_DOCUMENT)];
    while let Some((pointer, value)) = pending.pop() {
        let fields = value.as_object().into_iter().flatten();
        pending.extend(fields.map(|(name, field)| (format!("{pointer}/{name}"), field)));
        let items = value.as_array().into_iter().flatten().enumerate();
        pending.extend(items.map(|(index, item)| (format!("{pointer}/{index}"), item)));
        if value.is_object() && has_fault(value) {
            found.push(pointer);
        }
    }
    found
}

#[track_caller]
fn assert_nowhere(has_fault: impl Fn(&Value) -> bool) {
    assert_eq!(find(has_fault), Vec::<String>::new());
}

fn has_type(schema: &Value, name: &str) -> bool {
    let mut listed = schema["type"].as_array().into_iter().flatten();
    schema["type"] == name || listed.any(|listed| listed == name)
}

/// Go's generators otherwise choose `float32` and `int32`.
#[test]
fn every_number_has_64_bits() {
    assert!(find(|schema| has_type(schema, "number")).len() > 100);
    assert_nowhere(|schema| has_type(schema, "number") && schema["format"] != "double");
    assert_nowhere(|schema| has_type(schema, "integer") && schema["format"] != "int64");
}

/// Python's generator makes a union of such an object, and drops its properties.
#[test]
fn no_object_has_both_properties_and_alternatives() {
    assert_nowhere(|schema| {
        let has = |keyword| schema.get(keyword).is_some();
        has("properties") && (has("anyOf") || has("oneOf"))
    });
}

#[test]
fn one_of_the_alternative_fields_is_still_required() {
    let components = &ALL_ROUTES_DOCUMENT["components"];
    let schema = json!({ "$ref": "#/components/schemas/EdgeUpdate", "components": components });
    let validator = jsonschema::validator_for(&schema).unwrap();
    assert!(!validator.is_valid(&json!({ "edge": 0 })));
    for field in ["weight", "shift", "offset"] {
        assert!(validator.is_valid(&json!({ "edge": 0, field: 1 })), "{field}");
    }
}

/// Some generators support only the first media type.
#[test]
fn json_is_the_first_media_type() {
    assert_nowhere(|request_or_response| {
        let content = request_or_response["content"].as_object().into_iter().flatten();
        content.skip(1).any(|(media_type, _)| media_type == "application/json")
    });
}

/// A Go client would send the name of the union's struct.
#[test]
fn no_query_parameter_is_a_union() {
    assert_nowhere(|parameter| {
        let schemas = [&parameter["schema"], &parameter["schema"]["items"]];
        let is_union = |schema: &&Value| schema.get("anyOf").or(schema.get("oneOf")).is_some();
        parameter["in"] == "query" && schemas.iter().any(is_union)
    });
}

/// Generated clients would send each `default`, and so override the caller's other settings.
#[test]
fn defaults_of_requests_are_only_described() {
    assert_nowhere(|parameter| {
        parameter["in"] == "query" && parameter["schema"].get("default").is_some()
    });
    let live = &ALL_ROUTES_DOCUMENT["components"]["schemas"]["Options"]["properties"]["live"];
    assert_eq!(live.get("default"), None);
    assert!(live["description"].as_str().unwrap().ends_with(" Default: `false`."));
}

/// In Go, the constants of all enums share one namespace.
#[test]
fn enum_constants_have_distinct_names() {
    let mut names = BTreeSet::new();
    for schema in ALL_ROUTES_DOCUMENT["components"]["schemas"].as_object().unwrap().values() {
        for index in 0..schema["enum"].as_array().map_or(0, Vec::len) {
            let name = schema["x-enum-varnames"][index].as_str().unwrap();
            assert!(names.insert(name), "{name}");
        }
    }
    assert!(names.contains("BOUND_KIND_NONE"));
}
