//! Helpers for reading the fields of requests.

use crate::protocol::json::{FieldError, JsonReader, SyntaxError};
use crate::protocol::spelling::closest;
use crate::protocol::warning::Warning;

/// Maximum number of edits in one update, and in total in an array of updates.
pub const MAX_EDITS: usize = 1 << 20;
/// Maximum number of warnings about unknown fields that are returned for one request.
const MAX_WARNINGS: usize = 16;
/// Maximum number of known fields that an error lists, which bounds its size.
const MAX_LISTED_FIELDS: usize = 12;
/// What the error for an unknown field has found.
pub(super) const UNKNOWN_FIELD: &str = "an unknown field";

/// Skips the field `name`, which is not in `known`, and records an error.
///
/// Use this wherever ignoring a misspelled field would change a system only in part.
pub fn reject_unknown_field(
    reader: &mut JsonReader<'_>,
    name: &str,
    known: &[&str],
) -> Result<(), SyntaxError> {
    let pointer = reader.pointer().to_owned();
    reader.errors.push_with(|| unknown_field_error(pointer, name, known));
    reader.skip()
}

/// Returns the error for the field `name`, with a suggestion if it is close to one in `known`.
pub fn unknown_field_error(pointer: String, name: &str, known: &[&str]) -> FieldError {
    let expected = match closest(name, known) {
        Some(suggestion) => format!("a known field (did you mean `{suggestion}`?)"),
        None if known.len() > MAX_LISTED_FIELDS => "a field of the API reference".to_owned(),
        None => format!("one of the fields `{}`", known.join("`, `")),
    };
    FieldError { pointer, expected, found: UNKNOWN_FIELD.to_owned() }
}

/// Skips an unknown field and adds a warning, up to `MAX_WARNINGS` in total.
pub fn skip_unknown_field(
    warnings: &mut Vec<Warning>,
    reader: &mut JsonReader<'_>,
    name: &str,
    known: &[&'static str],
) -> Result<(), SyntaxError> {
    if warnings.len() < MAX_WARNINGS {
        warnings.push(unknown_field_warning(reader, name, known));
    }
    reader.skip()
}

/// Returns the warning for an unknown field, with a suggestion if its name is close to one in
/// `known`.
pub fn unknown_field_warning(
    reader: &JsonReader<'_>,
    name: &str,
    known: &[&'static str],
) -> Warning {
    let hint = match closest(name, known) {
        Some(suggestion) => format!("; did you mean `{suggestion}`?"),
        None => String::new(),
    };
    Warning {
        pointer: reader.pointer().to_owned(),
        detail: format!("unknown field, ignored{hint}"),
    }
}

/// Reads an array of edits, and records an error if there are more than `MAX_EDITS`.
pub fn read_edits(
    reader: &mut JsonReader<'_>,
    mut read_edit: impl FnMut(&mut JsonReader<'_>) -> Result<(), SyntaxError>,
) -> Result<(), SyntaxError> {
    let mut excess = 0_usize;
    reader.array("an array of edits", |reader, index| {
        if index < MAX_EDITS {
            return read_edit(reader);
        }
        excess += 1;
        reader.skip()
    })?;
    if excess > 0 {
        reader.push_error(format!("at most {MAX_EDITS} edits"), format!("{excess} more"));
    }
    Ok(())
}

/// Records an error for each missing field. `fields` holds `(name, is_missing, expected)`. Fields
/// that already have an error, because they were present but invalid, are skipped.
pub fn report_missing(reader: &mut JsonReader<'_>, fields: &[(&str, bool, &str)]) {
    for (name, _, expected) in fields.iter().filter(|(_, is_missing, _)| *is_missing) {
        let pointer = format!("{}/{name}", reader.pointer());
        if reader.errors.list().iter().any(|error| error.pointer == pointer) {
            continue;
        }
        let (expected, found) = ((*expected).to_owned(), "nothing".to_owned());
        reader.errors.push(FieldError { pointer, expected, found });
    }
}

pub fn read_optional_number(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    if reader.null()? { Ok(None) } else { reader.number() }
}
