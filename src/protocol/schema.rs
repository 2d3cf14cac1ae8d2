//! JSON Schemas of what is on the wire. Types that are written as they are have theirs derived; where the
//! text differs from the type, a module `schema` beside the type says how. This file gathers them and puts
//! the parts of an object together, so that each describes one closed set of members.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

const PLACE: &str = "#/components/schemas/";

/// A schema by its name.
pub fn reference(name: &str) -> Value {
    json!({ "$ref": format!("{PLACE}{name}") })
}

/// The same, or `null`.
pub fn or_null(schema: Value) -> Value {
    match schema.get("type") {
        Some(Value::String(kind)) if schema.get("enum").is_none() => {
            let mut schema = schema.clone();
            schema["type"] = json!([kind, "null"]);
            schema
        }
        _ => {
            let mut whole = json!({ "anyOf": [schema, { "type": "null" }] });
            if let Some(description) = schema.get("description") {
                whole["description"] = description.clone();
            }
            whole
        }
    }
}

/// A hand-written schema, for a type whose text differs from it.
pub fn written(schema: Value) -> RefOr<Schema> {
    serde_json::from_value(schema).expect("what is written by hand is a schema")
}

/// One of these words.
pub fn words(words: impl IntoIterator<Item = &'static str>) -> Value {
    json!({ "type": "string", "enum": words.into_iter().collect::<Vec<_>>() })
}

/// An object that always has these members and no others.
pub fn object(description: &str, properties: Value) -> Value {
    let required: Vec<&String> = properties.as_object().into_iter().flat_map(Map::keys).collect();
    json!({
        "type": "object",
        "description": description,
        "required": required,
        "properties": properties,
        "additionalProperties": false,
    })
}

/// A schema with what it means here.
pub fn said(schema: &Value, description: &str) -> Value {
    let mut schema = schema.clone();
    schema["description"] = description.into();
    schema
}

/// Schemas by name.
#[derive(Debug, Default)]
pub struct Components(BTreeMap<String, Value>);

impl Components {
    /// Adds the schema of a type that is sent, and of all that it refers to. Its objects are closed: they have
    /// no other members.
    pub fn add<T: ToSchema>(&mut self) -> Value {
        let name = T::name();
        let mut found = vec![(name.to_string(), T::schema())];
        T::schemas(&mut found);
        for (name, schema) in found {
            self.0.entry(name).or_insert_with(|| {
                let mut schema =
                    serde_json::to_value(schema).expect("schemas are plain values with names");
                tidy(&mut schema);
                schema
            });
        }
        reference(&name)
    }

    /// Adds a schema as it stands.
    pub fn insert(&mut self, name: &str, schema: Value) -> Value {
        self.0.insert(name.to_owned(), schema);
        reference(name)
    }

    /// The object of this name.
    ///
    /// # Panics
    /// When there is none.
    fn object(&mut self, name: &str) -> &mut Map<String, Value> {
        let schema = self.0.get_mut(name).and_then(Value::as_object_mut);
        schema.unwrap_or_else(|| panic!("there is a schema `{name}`"))
    }

    /// Moves members of an object into one of their own, as which they are written.
    pub fn gather(&mut self, name: &str, inner: &str, members: &[&str]) {
        let object = self.object(name);
        let mut gathered = json!({ "type": "object", "properties": {}, "required": [] });
        for &member in members {
            let schema = object["properties"].as_object_mut().and_then(|all| all.remove(member));
            gathered["properties"][member] =
                schema.unwrap_or_else(|| panic!("`{name}` has a member `{member}`"));
            if let Some(required) = object["required"].as_array_mut()
                && let Some(place) = required.iter().position(|found| found == member)
            {
                let found = required.remove(place);
                gathered["required"].as_array_mut().expect("made above").push(found);
            }
        }
        close(&mut gathered);
        self.add_member(name, inner, gathered);
    }

    /// Adds a member that is always there.
    pub fn add_member(&mut self, name: &str, member: &str, schema: Value) {
        let object = self.object(name);
        if let Some(parts) = object.get_mut("allOf").and_then(Value::as_array_mut) {
            let properties = json!({ member: schema });
            parts.push(json!({ "type": "object", "properties": properties, "required": [member] }));
            return;
        }
        object["properties"][member] = schema;
        object["required"].as_array_mut().expect("objects name what they need").push(member.into());
    }

    /// Gives each form of a tagged object a name of its own, made of its tag and `suffix`, and leaves the
    /// choice between them under `name`. Answers with the tags.
    pub fn split(&mut self, name: &str, tag: &str, suffix: &str) -> Vec<String> {
        let description = self.object(name).remove("description");
        let (mut tags, mut forms, mut mapping) = (vec![], vec![], Map::new());
        for form in self.forms(&reference(name)) {
            let value = form["properties"][tag]["enum"][0].as_str();
            let value = value.unwrap_or_else(|| panic!("`{name}` is tagged by `{tag}`")).to_owned();
            let form_name = format!("{}{suffix}", in_camel_case(&value));
            let place = self.insert(&form_name, Value::Object(form));
            mapping.insert(value.clone(), place["$ref"].clone());
            forms.push(place);
            tags.push(value);
        }
        let discriminator = json!({ "propertyName": tag, "mapping": mapping });
        let mut choice = json!({ "oneOf": forms, "discriminator": discriminator });
        choice["description"] = description.unwrap_or_else(|| "One of these.".into());
        self.insert(name, choice);
        tags
    }

    /// All that `document` refers to, directly or not, each as one object or a choice between some.
    pub fn used_by(&self, document: &Value) -> Map<String, Value> {
        let (mut used, mut open) = (Map::new(), BTreeSet::new());
        collect_references(document, &mut open);
        while let Some(name) = open.pop_first() {
            if used.contains_key(&name) {
                continue;
            }
            let schema = self.0.get(&name).unwrap_or_else(|| panic!("there is a schema `{name}`"));
            let mut whole = match schema.get("allOf") {
                None => schema.clone(),
                Some(_) => match self.forms(schema).as_slice() {
                    [only] => Value::Object(only.clone()),
                    forms => json!({ "oneOf": forms }),
                },
            };
            if let Some(description) = schema.get("description") {
                whole["description"] = description.clone();
            }
            collect_references(&whole, &mut open);
            used.insert(name, whole);
        }
        used
    }

    /// Each object that a schema allows, with the members of all its parts.
    fn forms(&self, schema: &Value) -> Vec<Map<String, Value>> {
        if let Some(name) = schema["$ref"].as_str().and_then(|place| place.strip_prefix(PLACE)) {
            let referred = self.0.get(name);
            return self.forms(referred.unwrap_or_else(|| panic!("there is a schema `{name}`")));
        }
        if let Some(parts) = schema["allOf"].as_array() {
            let said =
                schema.get("description").map(|said| ("description".to_owned(), said.clone()));
            return parts.iter().fold(vec![said.into_iter().collect()], |forms, part| {
                let more = self.forms(part);
                let joined = |form: &Map<String, Value>| {
                    let form = form.clone();
                    more.iter().map(move |part| join(form.clone(), part)).collect::<Vec<_>>()
                };
                forms.iter().flat_map(joined).collect()
            });
        }
        if let Some(choices) = schema["oneOf"].as_array() {
            let null = json!({ "type": "null" });
            let mut forms: Vec<_> =
                choices.iter().filter(|it| **it != null).flat_map(|it| self.forms(it)).collect();
            // A part that may be missing: its members are there together, or none is.
            if choices.contains(&null) {
                forms.iter_mut().for_each(|form| drop(form.remove("required")));
            }
            return forms;
        }
        vec![schema.as_object().cloned().unwrap_or_default()]
    }
}

/// The members of both; what is said of the whole comes from the first that says it.
fn join(mut form: Map<String, Value>, part: &Map<String, Value>) -> Map<String, Value> {
    for (key, value) in part {
        match (form.get_mut(key), value) {
            (Some(Value::Object(all)), Value::Object(more)) => all.extend(more.clone()),
            (Some(Value::Array(all)), Value::Array(more)) => {
                all.retain(|item| !more.contains(item));
                all.extend(more.iter().cloned());
            }
            (Some(_), _) => {}
            (None, _) => drop(form.insert(key.clone(), value.clone())),
        }
    }
    form
}

/// Closes all objects of a derived schema and writes its texts for those who read no source code.
fn tidy(schema: &mut Value) {
    close(schema);
    match schema {
        Value::Object(members) => {
            if let Some(Value::String(text)) = members.get_mut("description") {
                *text = readable(text);
            }
            // The 32-bit numbers on the wire have no sign, so a signed one of 32 bits cannot hold them.
            if members.get("format").is_some_and(|format| format == "int32") {
                members.insert("format".into(), "int64".into());
            }
            members.values_mut().for_each(tidy);
        }
        Value::Array(items) => items.iter_mut().for_each(tidy),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn close(schema: &mut Value) {
    if schema.get("properties").is_some() && schema["type"] == "object" {
        schema["additionalProperties"] = false.into();
    }
}

/// A doc comment as a text: paragraphs in one line each, names without links.
fn readable(comment: &str) -> String {
    let paragraphs = comment.split("\n\n").map(|lines| lines.replace('\n', " "));
    let text = paragraphs.collect::<Vec<_>>().join("\n\n");
    text.replace("[`", "`").replace("`]", "`")
}

fn collect_references(document: &Value, names: &mut BTreeSet<String>) {
    match document {
        Value::Object(members) => {
            let place = members.get("$ref").and_then(Value::as_str);
            names.extend(place.and_then(|place| place.strip_prefix(PLACE)).map(str::to_owned));
            members.values().for_each(|value| collect_references(value, names));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_references(item, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn in_camel_case(name: &str) -> String {
    let capital = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
    name.split('_').map(capital).collect()
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::EngineName;
    use weir_solver::{MethodName, PreconditionerName, Sweep};

    use super::*;

    #[derive(ToSchema)]
    #[allow(dead_code, reason = "only its schema is looked at")]
    struct Whole {
        always: u32,
        #[serde(flatten)]
        sometimes: Option<Part>,
    }

    #[derive(ToSchema)]
    #[allow(dead_code, reason = "only its schema is looked at")]
    struct Part {
        /// See [`Whole`],
        /// the other one.
        member: bool,
    }

    #[test]
    fn parts_of_an_object_become_one_closed_object() {
        let mut components = Components::default();
        let whole = components.add::<Whole>();
        let used = components.used_by(&whole);
        let expected = json!({
            "type": "object",
            "properties": {
                "always": { "type": "integer", "format": "int64", "minimum": 0 },
                "member": { "type": "boolean", "description": "See `Whole`, the other one." },
            },
            "required": ["always"],
            "additionalProperties": false,
        });
        assert_eq!(Value::Object(used), json!({ "Whole": expected }));
    }

    /// Derived names are those that are written.
    #[test]
    fn names_are_spelt_as_on_the_wire() {
        fn check<T: ToSchema>(written: impl IntoIterator<Item = &'static str>) {
            let derived = serde_json::to_value(T::schema()).unwrap();
            assert_eq!(derived["enum"], words(written)["enum"]);
        }
        check::<MethodName>(MethodName::ALL.map(MethodName::as_str));
        check::<PreconditionerName>(PreconditionerName::ALL.map(PreconditionerName::as_str));
        check::<Sweep>(Sweep::ALL.map(Sweep::as_str));
        check::<EngineName>(EngineName::ALL.map(EngineName::as_str));
    }
}
