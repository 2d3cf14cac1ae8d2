//! Collects the derived JSON Schemas of wire types as OpenAPI components, in a form that client
//! generators and the API page handle well.
//!
//! A union whose variants differ by their field `type` can have the attribute
//! `#[schemars(extend("x-variant-suffix" = "Frame"))]`. Each variant then becomes one flat object
//! with its own name, such as `HeartbeatFrame`.

use std::collections::BTreeSet;

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::client_generators::{
    describe_default, name_enum_constants, rewrite_required_alternatives, set_number_format,
    union_as_text,
};

const PATH: &str = "#/components/schemas/";

/// A JSON object that holds either JSON schemas by name, or the keywords of one schema.
type Object = Map<String, Value>;

/// Returns a JSON `$ref` to the schema `name` in the OpenAPI document's components.
pub fn reference(name: &str) -> Value {
    json!({ "$ref": format!("{PATH}{name}") })
}

/// The schemas that an OpenAPI document refers to.
pub struct Components {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Default for Components {
    fn default() -> Self {
        let settings =
            SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = PATH.into());
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }
}

impl Components {
    /// Adds the JSON schema of a type that clients send to the OpenAPI components, and returns a
    /// `$ref` to it.
    pub fn request<T: JsonSchema>(&mut self) -> Value {
        self.requests.subschema_for::<T>().to_value()
    }

    /// Adds the JSON schema of a type that clients receive to the OpenAPI components, and returns a
    /// `$ref` to it.
    pub fn response<T: JsonSchema>(&mut self) -> Value {
        self.responses.subschema_for::<T>().to_value()
    }

    /// Returns the schema of each field of a struct, for use as query parameters.
    pub fn parameters<T: JsonSchema>(&self) -> Object {
        let mut settings = self.requests.settings().clone();
        settings.inline_subschemas = true;
        let mut schema = T::json_schema(&mut settings.into_generator());
        RecursiveTransform(normalize_request).transform(&mut schema);
        for field in optional_fields(&mut schema) {
            non_null(field);
            union_as_text(field);
        }
        schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
    }

    /// Returns the schemas that `document` refers to, directly or indirectly.
    ///
    /// # Panics
    /// If a name has one schema in requests and another in responses.
    pub fn used_by(self, document: &Value) -> Object {
        let mut all = definitions(self.requests, normalize_request);
        for (name, schema) in definitions(self.responses, normalize_response) {
            let is_consistent = all.get(&name).is_none_or(|request| *request == schema);
            assert!(is_consistent, "`{name}` differs between requests and responses");
            all.insert(name, schema);
        }
        let mut used = BTreeSet::new();
        collect_references(document, &all, &mut used);
        all.retain(|name, _| used.contains(name));
        for (name, schema) in &mut all {
            name_enum_constants(name, schema);
        }
        all
    }
}

/// Removes `null` from the values that a schema allows.
pub fn non_null(schema: &mut Schema) {
    if let Some(Value::Array(types)) = schema.get_mut("type") {
        types.retain(|name| name.as_str() != Some("null"));
        if let [only] = types.as_slice() {
            let only = only.clone();
            schema.insert("type".into(), only);
        }
    }

    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }

    if let Some(Value::Array(choices)) = schema.get_mut("anyOf") {
        let null = json!({ "type": "null" });
        choices.retain(|choice| *choice != null);
        if let [Value::Object(only)] = choices.as_slice() {
            let only = only.clone();
            schema.remove("anyOf");
            merge(schema.ensure_object(), &only);
        }
    }
}

/// Returns the schemas that `generator` has collected, with their unions split and normalized.
fn definitions(mut generator: SchemaGenerator, normalize: fn(&mut Schema)) -> Object {
    let derived = generator.take_definitions(false);
    let mut all = derived.clone();
    for (name, schema) in &derived {
        if let Some(suffix) = schema["x-variant-suffix"].as_str() {
            let union = split_union(schema, suffix, &derived, &mut all);
            all.insert(name.clone(), union);
        }
    }
    for schema in schemas(all.values_mut()) {
        RecursiveTransform(normalize).transform(schema);
    }
    all
}

/// Adds each variant of a union to `all`, and returns a `oneOf` schema that refers to them.
fn split_union(union: &Value, suffix: &str, derived: &Object, all: &mut Object) -> Value {
    let mut choices = vec![];
    let mut mapping = Map::new();
    for mut variant in variants(union, derived) {
        let tag = variant["properties"]["type"]["const"].as_str();
        let tag = tag.expect("every variant has a `type` tag").to_owned();
        // A variant that has its own field `type` requires it a second time.
        if let Some(required) = variant.get_mut("required").and_then(Value::as_array_mut) {
            required.dedup();
        }
        let examples = variant.get_mut("examples").and_then(Value::as_array_mut);
        for example in examples.into_iter().flatten() {
            example["type"] = tag.as_str().into();
        }

        let capitalized = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
        let name = tag.split('_').map(capitalized).collect::<String>() + suffix;
        mapping.insert(tag, format!("{PATH}{name}").into());
        choices.push(reference(&name));
        all.insert(name, variant.into());
    }
    let discriminator = json!({ "propertyName": "type", "mapping": mapping });
    json!({ "description": union["description"], "oneOf": choices, "discriminator": discriminator })
}

/// Expands references and unions into flat objects, each with the fields of all its parts.
fn variants(schema: &Value, derived: &Object) -> Vec<Object> {
    let mut shared = schema.as_object().cloned().unwrap_or_default();
    shared.retain(|keyword, _| !["$ref", "x-variant-suffix"].contains(&&**keyword));
    // An `anyOf` may also just list alternatives of required fields.
    let is_union = |keyword: &&str| {
        ["$ref", "properties"].iter().any(|field| schema[keyword][0].get(field).is_some())
    };
    let parts = if let Some(name) = referenced_name(schema) {
        std::slice::from_ref(&derived[name])
    } else if let Some(keyword) = ["oneOf", "anyOf"].into_iter().find(is_union) {
        shared.remove(keyword);
        shared.remove("description");
        schema[keyword].as_array().expect("`is_union` found an array")
    } else {
        return vec![shared];
    };

    let with_shared = |part: Object| {
        let mut variant = shared.clone();
        merge(&mut variant, &part);
        variant
    };
    parts.iter().flat_map(|part| variants(part, derived)).map(with_shared).collect()
}

/// Copies into `schema` the properties, array items and keywords of `other` that it lacks.
fn merge(schema: &mut Object, other: &Object) {
    for (keyword, value) in other {
        match (schema.entry(keyword).or_insert_with(|| value.clone()), value) {
            (Value::Object(fields), Value::Object(more)) => {
                for (name, field) in more {
                    fields.entry(name).or_insert_with(|| field.clone());
                }
            }
            (Value::Array(items), Value::Array(more)) => {
                items.retain(|item| !more.contains(item));
                items.extend(more.iter().cloned());
            }
            _ => {}
        }
    }
}

/// Normalizes a request schema. Objects forbid additional properties. Integer ranges become explicit
/// limits, because schema validators ignore formats.
fn normalize_request(schema: &mut Schema) {
    normalize(schema);
    if schema.get("properties").is_some() {
        schema.insert("additionalProperties".into(), false.into());
    }
    let maximum = match schema.get("format").and_then(Value::as_str) {
        Some("uint32") => Some(u64::from(u32::MAX)),
        Some("uint64" | "uint") => Some(u64::MAX),
        _ => None,
    };
    if let Some(maximum) = maximum {
        schema.ensure_object().entry("maximum").or_insert(maximum.into());
    }
    set_number_format(schema);
    rewrite_required_alternatives(schema);
    describe_default(schema);
}

/// Normalizes a response schema. Objects forbid additional properties, and optional fields are not
/// nullable, because the server omits them instead of sending `null`.
fn normalize_response(schema: &mut Schema) {
    normalize(schema);
    for field in optional_fields(schema) {
        non_null(field);
    }
    if schema.get("properties").is_some() {
        schema.insert("additionalProperties".into(), false.into());
    }
    set_number_format(schema);
}

/// Rewrites each choice of strings as an `enum`, and removes line breaks and links from
/// descriptions.
pub fn normalize(schema: &mut Schema) {
    if let Some(names) = schema.get("oneOf").and_then(unit_variants) {
        schema.remove("oneOf");
        schema.insert("type".into(), "string".into());
        schema.insert("enum".into(), names.into());
    }
    if let Some(name) = schema.remove("const") {
        schema.insert("enum".into(), json!([name]));
    }
    if let Some(Value::String(text)) = schema.get_mut("description") {
        let paragraphs: Vec<_> =
            text.split("\n\n").map(|paragraph| paragraph.replace('\n', " ")).collect();
        *text = paragraphs.join("\n\n").replace("[`", "`").replace("`]", "`");
    }
}

/// Returns the names of an enum's variants if none of them has fields.
fn unit_variants(choices: &Value) -> Option<Vec<Value>> {
    let names = |choice: &Value| match choice.get("const") {
        Some(name) => Some(vec![name.clone()]),
        None => choice["enum"].as_array().cloned(),
    };
    Some(choices.as_array()?.iter().map(names).collect::<Option<Vec<_>>>()?.concat())
}

pub fn optional_fields(schema: &mut Schema) -> impl Iterator<Item = &mut Schema> {
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten();
    let optional = fields.filter(move |(name, _)| required.iter().all(|listed| listed != *name));
    schemas(optional.map(|(_, field)| field))
}

fn schemas<'a>(
    values: impl Iterator<Item = &'a mut Value>,
) -> impl Iterator<Item = &'a mut Schema> {
    values.map(|value| value.try_into().expect("schemars generates only valid schemas"))
}

fn referenced_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix(PATH)
}

/// Adds to `used` the names in `all` that `value` refers to, directly or indirectly.
fn collect_references(value: &Value, all: &Object, used: &mut BTreeSet<String>) {
    if let Some(name) = referenced_name(value)
        && used.insert(name.to_owned())
    {
        collect_references(&all[name], all, used);
    }
    let fields = value.as_object().into_iter().flat_map(Map::values);
    let children = fields.chain(value.as_array().into_iter().flatten());
    for child in children {
        collect_references(child, all, used);
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::Strategy;
    use weir_solver::{MethodName, PreconditionerName, Sweep};

    use super::*;

    #[test]
    fn derived_variant_names_match_as_str() {
        fn check<T: JsonSchema>(names: &[&str]) {
            let mut components = Components::default();
            let reference = components.response::<T>();
            let schema = &components.used_by(&reference)[&*T::schema_name()];
            let derived =
                schema["enum"].as_array().unwrap().iter().map(|name| name.as_str().unwrap());
            assert_eq!(BTreeSet::from_iter(derived), BTreeSet::from_iter(names.iter().copied()));
        }
        check::<MethodName>(&MethodName::ALL.map(MethodName::as_str));
        check::<PreconditionerName>(&PreconditionerName::ALL.map(PreconditionerName::as_str));
        check::<Sweep>(&Sweep::ALL.map(Sweep::as_str));
        check::<Strategy>(&Strategy::ALL.map(Strategy::as_str));
    }
}
