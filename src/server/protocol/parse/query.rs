//! Query strings, which are parsed as the JSON objects that they stand for.

use serde_json::{Map, Value};

use super::deserializer::Reader;
use super::rules::{Rules, UnknownFields};
use super::{Findings, Json, Request, pointer_token};
use crate::json::to_vec;
use crate::problem::{Problem, ProblemKind};

/// The decoded parameters of a URL, as pairs of a name and a value.
#[derive(Debug, Clone, Default)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    /// Moves the parameters with these `names` into a query of their own.
    pub fn split_off(&mut self, names: &[&str]) -> Self {
        Self(self.0.extract_if(.., |(name, _)| names.contains(&name.as_str())).collect())
    }

    /// Works like [`Json::read`] for a struct whose fields are the parameters.
    ///
    /// Each occurrence of an array adds an item to it; otherwise the last one counts. `1` and `0`
    /// are booleans too. Unknown parameters are errors, unless `T` ignores unknown fields.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid parameters as `?name`.
    pub fn read<T: Request, Valid>(
        &self,
        validate: impl FnOnce(T, &mut Findings) -> Option<Valid>,
    ) -> Result<Valid, Problem> {
        let rules = Rules::of::<T>();
        let mut findings = Findings::default();
        let text = self.to_json(rules, &mut findings);
        let mut reader = Reader::new(Json::new(&text));
        reader.findings = findings;
        let parsed = reader.read_document(rules)?;
        let mut findings = reader.findings;
        let valid = parsed.and_then(|request| validate(request, &mut findings));
        findings.errors.point_into_query();
        findings
            .finish(valid)
            .map_err(|problem| Problem { kind: ProblemKind::InvalidQuery, ..problem })
    }

    fn to_json(&self, rules: &Rules, findings: &mut Findings) -> Vec<u8> {
        let known = rules.object.as_ref().expect("the parameters are the fields of a struct");
        let mut object = Map::new();
        for (name, text) in &self.0 {
            let Some(position) = known.position(name) else {
                // The value is not echoed, because it may be a misplaced API key.
                if known.unknown_fields != UnknownFields::Ignore {
                    let expected = known.suggest(name, "parameter");
                    findings.reject(
                        &format!("/{}", pointer_token(name)),
                        expected,
                        "an unknown parameter",
                    );
                }
                continue;
            };

            let (_, rules) = &known.fields[position];
            match (&rules.array, &rules.string, object.entry(name).or_insert(Value::Null)) {
                (Some(array), None, Value::Array(items)) => {
                    items.push(to_value(text, &array.items))
                }
                (Some(array), None, slot) => *slot = vec![to_value(text, &array.items)].into(),
                (_, _, slot) => *slot = to_value(text, rules),
            }
        }
        to_vec(&object)
    }
}

fn to_value(text: &str, rules: &Rules) -> Value {
    match text {
        "1" | "true" if rules.accepts_boolean => true.into(),
        "0" | "false" if rules.accepts_boolean => false.into(),
        _ if rules.number.is_some()
            && let Ok(number) = text.parse() =>
        {
            Value::Number(number)
        }
        _ => text.into(),
    }
}
