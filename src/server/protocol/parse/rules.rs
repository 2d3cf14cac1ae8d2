//! What a JSON Schema requires of a value, in a form that is fast to check.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::{PoisonError, RwLock};

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::parse::spelling::closest;

/// Maximum number of names that an error lists, which bounds its size.
const MAX_LISTED_NAMES: usize = 14;

/// Names from textbooks and SciPy, each with the name that the API has for it.
const SYNONYMS: [(&str, &str); 7] = [
    ("A", "matrix"),
    ("b", "vector"),
    ("rhs", "vector"),
    ("rtol", "tolerance"),
    ("tol", "tolerance"),
    ("maxiter", "max_iterations"),
    ("index", "indices"),
];

/// The rules for each type of JSON value that a schema accepts.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    pub accepts_boolean: bool,
    pub accepts_null: bool,
    pub number: Option<NumberRules>,
    pub string: Option<StringRules>,
    pub array: Option<ArrayRules>,
    pub object: Option<ObjectRules>,
}

#[derive(Debug)]
pub(crate) struct NumberRules {
    pub is_integer: bool,
    range: (Bound<f64>, Bound<f64>),
}

#[derive(Debug)]
pub(crate) struct StringRules {
    pub bytes: RangeInclusive<usize>,
    /// The only valid strings, unless it is empty.
    pub names: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct ArrayRules {
    pub length: RangeInclusive<usize>,
    pub items: Box<Rules>,
}

/// The rules for an object. A set of its fields is a bit mask of their positions in `fields`.
#[derive(Debug)]
pub(crate) struct ObjectRules {
    pub fields: Vec<(String, Rules)>,
    pub required: u64,
    /// The fields of which at least one must not be `null`, unless there are none.
    pub alternatives: u64,
    pub unknown_fields: UnknownFields,
    /// For a map from names to values, the rules of each value. It has no `fields`.
    pub values: Option<Box<Rules>>,
    /// The keyword `x-bytes-per-value`: the memory for what is built from each value in the object, at
    /// any depth, beyond that for parsing it.
    pub bytes_per_value: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    Ignore,
    Reject,
}

impl Rules {
    /// Returns the rules of `T`, which are derived on the first call.
    pub(crate) fn of<T: JsonSchema + 'static>() -> &'static Self {
        static DERIVED: RwLock<BTreeMap<TypeId, &Rules>> = RwLock::new(BTreeMap::new());
        let key = TypeId::of::<T>();
        let known = DERIVED.read().unwrap_or_else(PoisonError::into_inner).get(&key).copied();
        known.unwrap_or_else(|| {
            let mut settings = SchemaSettings::draft2020_12().for_deserialize();
            settings.inline_subschemas = true;
            let schema = settings.into_generator().into_root_schema_for::<T>();
            let mut derived = DERIVED.write().unwrap_or_else(PoisonError::into_inner);
            derived.entry(key).or_insert_with(|| Box::leak(Self::new(schema.as_value()).into()))
        })
    }

    fn new(schema: &Value) -> Self {
        let mut rules = Self::default();
        rules.add(schema);
        rules
    }

    /// Also accepts what `schema` accepts.
    fn add(&mut self, schema: &Value) {
        let types = one_or_more(&schema["type"]);
        if types.is_empty() {
            let choices = ["anyOf", "oneOf"].iter().flat_map(|name| one_or_more(&schema[name]));
            for choice in choices {
                self.add(choice);
            }
        }
        for name in types.iter().filter_map(Value::as_str) {
            match name {
                "null" => self.accepts_null = true,
                "boolean" => self.accepts_boolean = true,
                "integer" | "number" => self.number = Some(NumberRules::new(name, schema)),
                "string" => {
                    let bytes = length_range(schema, "minLength", "maxLength");
                    let string = self.string.get_or_insert(StringRules { bytes, names: vec![] });
                    let names = one_or_more(&schema["enum"]).iter().chain([&schema["const"]]);
                    string.names.extend(names.filter_map(Value::as_str).map(str::to_owned));
                }
                "array" => {
                    let length = length_range(schema, "minItems", "maxItems");
                    let empty = ArrayRules { length, items: Box::default() };
                    self.array.get_or_insert(empty).items.add(&schema["items"]);
                }
                _ => {
                    let earlier = self.object.replace(ObjectRules::new(schema));
                    assert!(earlier.is_none(), "a union has at most one kind of object");
                }
            }
        }
    }

    /// Describes the valid values other than `null`, as in "expected …".
    pub(crate) fn describe(&self) -> String {
        let choices = [
            self.accepts_boolean.then(|| "true or false".to_owned()),
            self.number.as_ref().map(NumberRules::describe),
            self.string.as_ref().map(StringRules::describe),
            self.array.as_ref().map(ArrayRules::describe),
            self.object.as_ref().map(ObjectRules::describe),
        ];
        Vec::from_iter(choices.into_iter().flatten()).join(", or ")
    }

    /// Describes the valid values, with a suggestion if one is close to the string `found`.
    pub(crate) fn suggest(&self, found: &str) -> String {
        let names = self.string.iter().flat_map(|string| &string.names);
        match closest(found, &Vec::from_iter(names.map(String::as_str))) {
            Some(name) => format!("{} (did you mean \"{name}\"?)", self.describe()),
            None => self.describe(),
        }
    }
}

impl NumberRules {
    fn new(name: &str, schema: &Value) -> Self {
        let bound = |inclusive: &str, exclusive: &str| {
            let excluded = schema[exclusive].as_f64().map(Bound::Excluded);
            excluded.or(schema[inclusive].as_f64().map(Bound::Included))
        };
        let type_limit = (schema["format"] == "uint32").then_some(Bound::Included(u32::MAX.into()));
        let lower = bound("minimum", "exclusiveMinimum").unwrap_or(Bound::Unbounded);
        let upper = bound("maximum", "exclusiveMaximum").or(type_limit).unwrap_or(Bound::Unbounded);
        Self { is_integer: name == "integer", range: (lower, upper) }
    }

    #[inline]
    pub(crate) fn accepts(&self, value: f64) -> bool {
        value.is_finite() && self.range.contains(&value)
    }

    /// Returns a valid integer.
    pub(crate) fn least_integer(&self) -> u64 {
        if let (Bound::Included(least), _) = self.range { least as u64 } else { 0 }
    }

    pub(crate) fn describe(&self) -> String {
        use Bound::{Excluded, Included, Unbounded};
        let noun = if self.is_integer { "an integer" } else { "a number" };
        match self.range {
            (Unbounded, Unbounded) => "a finite number".to_owned(),
            (Included(lower), Included(upper)) => format!("{noun} from {lower} to {upper}"),
            (lower, upper) => {
                let limit = |bound, included: &str, excluded: &str| match bound {
                    Included(limit) => Some(format!("{included} {limit}")),
                    Excluded(limit) => Some(format!("{excluded} {limit}")),
                    Unbounded => None,
                };
                let lower = limit(lower, "of at least", "greater than");
                let upper = limit(upper, "at most", "less than");
                format!("{noun} {}", Vec::from_iter(lower.into_iter().chain(upper)).join(" and "))
            }
        }
    }
}

impl StringRules {
    pub(crate) fn describe(&self) -> String {
        match &self.names[..] {
            [] => format!("a string{}", describe_length(&self.bytes, "bytes")),
            [name] => format!("\"{name}\""),
            names => format!("one of \"{}\"", names.join("\", \"")),
        }
    }
}

impl ArrayRules {
    pub(crate) fn describe(&self) -> String {
        format!("an array{}", describe_length(&self.length, "items"))
    }
}

impl ObjectRules {
    fn new(schema: &Value) -> Self {
        let properties = schema["properties"].as_object().into_iter().flatten();
        let fields = properties.map(|(name, schema)| (name.clone(), Rules::new(schema))).collect();
        let unknown_fields = match schema["additionalProperties"].as_bool() {
            Some(true) => UnknownFields::Ignore,
            Some(false) | None => UnknownFields::Reject,
        };
        let values = Some(&schema["additionalProperties"]).filter(|values| values.is_object());
        let values = values.map(|values| Box::new(Rules::new(values)));
        let bytes_per_value = schema["x-bytes-per-value"].as_u64().unwrap_or(0);
        let mut rules =
            Self { fields, required: 0, alternatives: 0, unknown_fields, values, bytes_per_value };
        assert!(rules.fields.len() <= u64::BITS as usize, "a request has at most 64 fields");
        rules.required = rules.required_by(schema);
        for choice in one_or_more(&schema["anyOf"]) {
            rules.alternatives |= rules.required_by(choice);
        }
        rules
    }

    fn required_by(&self, schema: &Value) -> u64 {
        let names = one_or_more(&schema["required"]).iter().filter_map(Value::as_str);
        names.filter_map(|name| self.position(name)).map(|position| 1 << position).sum()
    }

    #[inline]
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.fields.iter().position(|(known, _)| known == name)
    }

    /// Iterates over the fields in `set`.
    pub(crate) fn select(&self, set: u64) -> impl Iterator<Item = &(String, Rules)> {
        let is_selected = move |(position, _): &(usize, _)| set & (1 << position) != 0;
        self.fields.iter().enumerate().filter(is_selected).map(|(_, field)| field)
    }

    /// Quotes the names of the fields in `set`.
    pub(crate) fn list(&self, set: u64, conjunction: &str) -> String {
        let names = Vec::from_iter(self.select(set).map(|(name, _)| format!("`{name}`")));
        match names.split_last() {
            Some((last, others @ [_, ..])) => format!("{} {conjunction} {last}", others.join(", ")),
            _ => names.concat(),
        }
    }

    /// Describes what was expected in place of the unknown `name`. `noun` is "field" or "parameter".
    pub(crate) fn suggest(&self, name: &str, noun: &str) -> String {
        let as_option = || Some(format!("options.{}", self.options()?.nearest_field(name)?));
        match self.nearest_field(name).map(str::to_owned).or_else(as_option) {
            Some(suggestion) => format!("a known {noun} (did you mean `{suggestion}`?)"),
            None if self.fields.len() > MAX_LISTED_NAMES => {
                format!("a {noun} of the API reference")
            }
            None => self.list(u64::MAX, "or"),
        }
    }

    /// Returns the field of which `name` is a synonym or a misspelling.
    fn nearest_field(&self, name: &str) -> Option<&str> {
        let known = Vec::from_iter(self.fields.iter().map(|(known, _)| known.as_str()));
        let synonym = SYNONYMS
            .into_iter()
            .find(|(other, field)| other.eq_ignore_ascii_case(name) && known.contains(field));
        synonym.map(|(_, field)| field).or_else(|| closest(name, &known))
    }

    /// Returns the rules of the nested object `options`, if there is one.
    fn options(&self) -> Option<&Self> {
        let (_, rules) = &self.fields[self.position("options")?];
        rules.object.as_ref()
    }

    fn describe(&self) -> String {
        match (self.required, self.alternatives) {
            (0, 0) => "an object".to_owned(),
            (0, alternatives) => format!("an object with {}", self.list(alternatives, "or")),
            (required, _) => format!("an object with {}", self.list(required, "and")),
        }
    }
}

/// Returns the items of an array, or else the value itself unless it is absent.
fn one_or_more(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

fn length_range(schema: &Value, min: &str, max: &str) -> RangeInclusive<usize> {
    let limit = |keyword: &str| schema[keyword].as_u64().map(|limit| limit as usize);
    limit(min).unwrap_or(0)..=limit(max).unwrap_or(usize::MAX)
}

fn describe_length(range: &RangeInclusive<usize>, unit: &str) -> String {
    match (*range.start(), *range.end()) {
        (0, usize::MAX) => String::new(),
        (1, usize::MAX) => " that is not empty".to_owned(),
        (0, max) => format!(" of at most {max} {unit}"),
        (min, max) if min == max => format!(" of {max} {unit}"),
        (min, max) => format!(" of {min} to {max} {unit}"),
    }
}
