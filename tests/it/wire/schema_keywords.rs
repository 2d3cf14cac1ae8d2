//! Checks that every JSON Schema keyword of a request is enforced. The parser ignores a keyword that
//! it does not know, so a new constraint could otherwise be documented but never checked.

use std::collections::BTreeSet;

use serde_json::Value;
use weir_http::router::ALL_ROUTES_DOCUMENT;

use super::openapi::fields;

/// Keywords that `protocol/parse/rules.rs` reads.
const HANDLED: &[&str] = &[
    "additionalProperties",
    "anyOf",
    "const",
    "enum",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "format",
    // With `not` and `then`, the document's form of an `anyOf` of required fields.
    "if",
    "items",
    "maxItems",
    "maxLength",
    "maximum",
    "minItems",
    "minLength",
    "minimum",
    "not",
    "oneOf",
    "properties",
    "required",
    "then",
    "type",
    "x-bytes-per-value",
];

/// Keywords that the code for the field's type enforces.
const CHECKED_ELSEWHERE: &[&str] = &[
    // The accuracy of entries, and the report of a what-if request.
    "maxProperties",
    "minProperties",
    // Names of sessions and feeds, list positions, public keys and signatures.
    "pattern",
];

/// Keywords that do not constrain a value.
const ANNOTATIONS: &[&str] = &[
    "contentMediaType",
    "contentSchema",
    "description",
    "discriminator",
    "examples",
    "x-enum-varnames",
];

#[test]
fn request_schemas_use_only_enforced_keywords() {
    let mut keywords = request_keywords();
    for keyword in CHECKED_ELSEWHERE {
        assert!(keywords.contains(keyword), "no request uses `{keyword}`; remove it from the list");
    }

    let known = [HANDLED, CHECKED_ELSEWHERE, ANNOTATIONS].concat();
    keywords.retain(|keyword| !known.contains(keyword));
    assert!(keywords.is_empty(), "the parser ignores {keywords:?}");
}

/// Returns the keywords of all request schemas, including the schemas that they refer to.
fn request_keywords() -> BTreeSet<&'static str> {
    let mut pending = request_schemas();
    let mut references = BTreeSet::new();
    let mut keywords = BTreeSet::new();
    while let Some(schema) = pending.pop() {
        for (keyword, value) in fields(schema) {
            match keyword.as_str() {
                "$ref" => {
                    let pointer = value.as_str().unwrap().trim_start_matches('#');
                    if references.insert(pointer) {
                        pending.push(ALL_ROUTES_DOCUMENT.pointer(pointer).unwrap());
                    }
                    continue;
                }
                "properties" => pending.extend(fields(value).map(|(_, property)| property)),
                "anyOf" | "oneOf" => pending.extend(value.as_array().unwrap()),
                "additionalProperties" | "contentSchema" | "if" | "items" | "not" | "then" => {
                    pending.push(value)
                }
                _ => {}
            }
            keywords.insert(keyword.as_str());
        }
    }
    keywords
}

/// Returns the schema of every parameter and request body.
fn request_schemas() -> Vec<&'static Value> {
    let mut schemas = Vec::new();
    for (_, methods) in fields(&ALL_ROUTES_DOCUMENT["paths"]) {
        for (_, operation) in fields(methods) {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let bodies = fields(&operation["requestBody"]["content"]).map(|(_, body)| body);
            schemas.extend(parameters.chain(bodies).map(|input| &input["schema"]));
        }
    }
    schemas
}
