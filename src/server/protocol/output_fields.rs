//! Parsing of the definitions of outputs and their limits.

use weir_solver::{Limits, Network, Output, Update};

use crate::protocol::fields::{
    read_edits, read_optional_number, reject_unknown_field, report_missing,
};
use crate::protocol::json::{FieldError, JsonReader, SyntaxError};
use crate::protocol::outputs::{Ids, read_edge_id, read_name};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};

pub(super) const FIELDS: [&str; 2] = ["outputs", "limits"];
pub(super) const OUTPUT_FIELDS: [&str; 7] =
    ["name", "indices", "values", "offset", "min", "max", "limit"];
pub(super) const LIMIT_FIELDS: [&str; 4] = ["output", "min", "max", "limit"];

/// A request that replaces a session's outputs or changes limits, as an update.
#[derive(Debug)]
pub struct OutputsRequest {
    pub update: Update,
}

impl OutputsRequest {
    /// Parses a JSON body in time linear in its size.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        const EXPECTED: &str = "an object with `outputs` or `limits`";
        let mut reader = JsonReader::new(decode_utf8(body)?, "");
        let mut update = Update::default();
        let mut is_present = false;
        let is_object = reader.object(EXPECTED, |reader, name| {
            match name {
                "outputs" | "limits" if reader.null()? => return Ok(()),
                "outputs" => _ = update.replace_outputs(read_outputs(reader)?),
                "limits" => read_edits(reader, |reader| read_limit_edit(reader, &mut update))?,
                _ => return reject_unknown_field(reader, name, &FIELDS),
            }
            is_present = true;
            Ok(())
        })?;
        reader.finish()?;
        if is_object && !is_present {
            reader.push_error(EXPECTED, "neither");
        }
        match reader.errors.is_empty() {
            true => Ok(Self { update }),
            false => Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors)),
        }
    }
}

/// The fields `min`, `max` and `limit` of one output.
#[derive(Default)]
pub(super) struct LimitFields {
    pub min: Option<f64>,
    pub max: Option<f64>,
    pub limit: Option<f64>,
}

impl LimitFields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        let field = match name {
            "min" => &mut self.min,
            "max" => &mut self.max,
            _ => &mut self.limit,
        };
        *field = read_optional_number(reader)?;
        Ok(())
    }

    /// Returns the limits, and records an error if they are given in both forms. `suffix` follows
    /// `limit` in the JSON pointer of that error.
    pub fn finish(self, reader: &mut JsonReader<'_>, suffix: std::fmt::Arguments<'_>) -> Limits {
        let Self { min, max, limit } = self;
        if limit.is_some() && min.or(max).is_some() {
            let pointer = format!("{}/limit{suffix}", reader.pointer());
            let expected = "either `limit`, or `min` and `max`".to_owned();
            reader.errors.push(FieldError { pointer, expected, found: "both".to_owned() });
        }
        limit.map_or(Limits { min, max }, Limits::symmetric)
    }
}

/// Reads an array of outputs. Invalid ones are recorded as field errors and left out.
pub(super) fn read_outputs(reader: &mut JsonReader<'_>) -> Result<Vec<Output>, SyntaxError> {
    let (mut outputs, mut count) = (vec![], 0);
    reader.array("an array of outputs", |reader, _| {
        count += 1;
        if count > Network::MAX_OUTPUTS {
            return reader.skip();
        }
        outputs.extend(read_output(reader)?);
        Ok(())
    })?;
    if count > Network::MAX_OUTPUTS {
        reader.push_error(format!("at most {} outputs", Network::MAX_OUTPUTS), count.to_string());
    }
    Ok(outputs)
}

fn read_output(reader: &mut JsonReader<'_>) -> Result<Option<Output>, SyntaxError> {
    let (mut name, mut ids, mut values, mut offset) = (None, None, None, None);
    let mut limits = LimitFields::default();
    let is_object =
        reader.object("an object with `name`, `indices` and `values`", |reader, field| {
            match field {
                "name" => name = read_name(reader)?,
                "indices" => ids = Ids::read(reader)?,
                "values" => values = reader.numbers()?,
                "offset" => offset = read_optional_number(reader)?,
                "min" | "max" | "limit" => limits.read(reader, field)?,
                _ => reject_unknown_field(reader, field, &OUTPUT_FIELDS)?,
            }
            Ok(())
        })?;
    if is_object {
        let required = [
            ("name", name.is_none(), "a name"),
            ("indices", ids.is_none(), "an array of indices or labels"),
            ("values", values.is_none(), "an array of numbers"),
        ];
        report_missing(reader, &required);
    }
    let limits = limits.finish(reader, format_args!(""));
    let (Some(name), Some(ids), Some(values)) = (name, ids, values) else { return Ok(None) };
    check_length(reader, "values", values.len(), (ids.count(), "index"));
    let terms = ids.into_ids().zip(values).collect();
    Ok(Some(Output { name, terms, offset: offset.unwrap_or_default(), limits }))
}

pub(super) fn read_limit_edit(
    reader: &mut JsonReader<'_>,
    update: &mut Update,
) -> Result<(), SyntaxError> {
    let (mut output, mut limits) = (None, LimitFields::default());
    let is_object = reader.object("an object with `output`", |reader, name| match name {
        "output" => read_edge_id(reader).map(|id| output = id),
        "min" | "max" | "limit" => limits.read(reader, name),
        _ => reject_unknown_field(reader, name, &LIMIT_FIELDS),
    })?;
    let limits = limits.finish(reader, format_args!(""));
    match output {
        Some(output) => _ = update.set_limits(output, limits),
        None => report_missing(reader, &[("output", is_object, "the name of an edge or output")]),
    }
    Ok(())
}

/// Records an error unless the array `field` of the current object has one element per `item`.
pub(super) fn check_length(
    reader: &mut JsonReader<'_>,
    field: &str,
    found: usize,
    (expected, item): (usize, &str),
) {
    if found != expected {
        reader.errors.push(FieldError {
            pointer: format!("{}/{field}", reader.pointer()),
            expected: format!("length {expected} (one per {item})"),
            found: format!("length {found}"),
        });
    }
}
