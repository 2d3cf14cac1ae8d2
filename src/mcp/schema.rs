//! The JSON Schemas of tools. They have no `$ref`, no schema `true` and no `format`, because widely
//! used clients reject each of these.

use std::borrow::Cow;
use std::marker::PhantomData;

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value};
use weir_protocol::json::schema::{non_null, normalize, optional_fields};
use weir_protocol::solve::options::Options;

// An object whose fields the argument's description lists, which is shorter than a schema.
#[derive(JsonSchema)]
pub(crate) struct AnyObject {}

/// The schema of a string, or of an object whose fields the argument's description lists.
pub(crate) struct NameOrObject;

impl JsonSchema for NameOrObject {
    fn schema_name() -> Cow<'static, str> {
        "NameOrObject".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [{ "type": "string" }, { "type": "object" }] })
    }
}

/// The schema of an argument that is either a list of `Item`s or an `Object`.
pub(crate) struct ListOr<Item, Object = AnyObject>(PhantomData<(Item, Object)>);

impl<Item: JsonSchema, Object: JsonSchema> JsonSchema for ListOr<Item, Object> {
    fn schema_name() -> Cow<'static, str> {
        format!("ListOf{}Or{}", Item::schema_name(), Object::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let choices = [generator.subschema_for::<Vec<Item>>(), generator.subschema_for::<Object>()];
        json_schema!({ "anyOf": choices })
    }
}

pub(crate) fn input<T: JsonSchema>() -> Map<String, Value> {
    generate::<T>(SchemaSettings::draft2020_12().for_deserialize(), &[])
}

/// Gives only the names and types of the top-level fields. The rest would double the size of the
/// list of tools, which an agent reads in every conversation.
pub(crate) fn output<T: JsonSchema>() -> Map<String, Value> {
    const OMITTED: [&str; 7] =
        ["description", "required", "minimum", "maximum", "maxLength", "pattern", "enum"];
    let mut schema = generate::<T>(SchemaSettings::draft2020_12().for_serialize(), &OMITTED);
    for field in fields(&mut schema) {
        hide_fields(field);
    }
    schema
}

/// Describes a struct or a tagged enum as just an object, also in an array.
fn hide_fields(schema: &mut Map<String, Value>) {
    if schema.remove("oneOf").is_some() {
        schema.insert("type".to_owned(), "object".into());
    }
    schema.retain(|keyword, _| !["properties", "additionalProperties"].contains(&&**keyword));
    if let Some(Value::Object(items)) = schema.get_mut("items") {
        hide_fields(items);
    }
}

fn fields(schema: &mut Map<String, Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    fields.into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut)
}

/// Leaves the description of an array to the array. Those of its items and their fields repeat what a
/// label or an index is.
fn hide_item_descriptions(schema: &mut Schema) {
    let Some(Value::Object(items)) = schema.get_mut("items") else { return };
    items.remove("description");
    for field in fields(items) {
        field.remove("description");
    }
}

/// Leaves the description of alternatives to their field, unless they are objects.
fn hide_choice_descriptions(schema: &mut Schema) {
    let choices = schema.get_mut("anyOf").and_then(Value::as_array_mut);
    for choice in choices.into_iter().flatten().filter_map(Value::as_object_mut) {
        if !choice.contains_key("properties") {
            choice.remove("description");
        }
    }
}

fn generate<T: JsonSchema>(mut settings: SchemaSettings, omitted: &[&str]) -> Map<String, Value> {
    (settings.inline_subschemas, settings.meta_schema) = (true, None);
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    let simplify = |schema: &mut Schema| {
        normalize(schema);
        optional_fields(schema).for_each(non_null);
        hide_item_descriptions(schema);
        hide_choice_descriptions(schema);
        for keyword in omitted.iter().chain(&["title", "format", "examples", "minLength"]) {
            schema.remove(*keyword);
        }
    };
    RecursiveTransform(simplify).transform(&mut schema);
    schema.remove("description");
    std::mem::take(schema.ensure_object())
}

/// The options of the HTTP API that matter without a stream.
pub(crate) fn solver_options(generator: &mut SchemaGenerator) -> Schema {
    const LISTED: [&str; 4] = ["tolerance", "max_iterations", "preconditioner", "persistent"];
    let mut schema = Options::json_schema(generator);
    let options = schema.get_mut("properties").and_then(Value::as_object_mut);
    options.expect("`Options` is a struct").retain(|name, _| LISTED.contains(&name.as_str()));
    schema.remove("description");
    schema
}
