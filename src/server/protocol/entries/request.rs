//! Parsing of requests for individual entries: a system or a session ID, `entries`, and the
//! accuracy and resource limits, which may be top-level fields or nested in `options`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::Id;
use weir_solver::advanced::entries::{AccuracyTarget, EntryOptions};
use weir_solver::advanced::{LinearSystem, MatrixArrays};

use crate::ids::SessionName;
use crate::protocol::fields::unknown_field_warning;
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::matrix::{MatrixPointers, MatrixRequest, read_matrix};
use crate::protocol::options::RequestOptions;
use crate::protocol::options::read_session;
use crate::protocol::outputs::read_id;
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};
use crate::protocol::solve::{SolveRequest, invalid_system, missing_field};
use crate::protocol::system_fields::VECTOR_EXPECTED;
use crate::protocol::warning::Warning;

/// Maximum number of individual entries of `x` that one request may ask for. For more, a full solve
/// is the better choice.
pub const MAX_ENTRIES: usize = 1_000;

/// Largest `time_budget_ms` that a client may set when it requests individual entries of `x`.
pub const MAX_TIME_BUDGET: Duration = Duration::from_secs(60);

pub const FIELDS: [&str; 11] = [
    "session_id",
    "matrix",
    "vector",
    "entries",
    "accuracy",
    "confidence",
    "seed",
    "max_touched_entries",
    "time_budget_ms",
    "max_memory_bytes",
    "options",
];

/// The target accuracy and the work, memory and time limits for computing individual entries of the
/// solution `x`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct EntriesOptions {
    pub solver: EntryOptions,
    /// Time limit for computing all entries, checked between solver steps and every few thousand
    /// matrix entries. A factorization is not interrupted.
    pub time_budget: Duration,
}

impl Default for EntriesOptions {
    fn default() -> Self {
        let solver = EntryOptions {
            accuracy: AccuracyTarget::Relative(1e-3),
            failure_probability: 0.0,
            seed: 0,
            max_entries: 1 << 34,
            max_memory_bytes: 1 << 30,
        };
        Self { solver, time_budget: Duration::from_secs(10) }
    }
}

/// A parsed request for individual entries of `x`, of either a supplied system or a live session.
/// Field types are checked, but the system and the index ranges are not.
#[derive(Debug, Clone, PartialEq)]
pub enum EntriesRequest {
    System(Box<SystemEntriesRequest>),
    Session(SessionEntriesRequest),
}

/// A request to compute individual entries of `x` for a matrix and right-hand side that are
/// supplied in the request.
#[derive(Debug, Clone, PartialEq)]
pub struct SystemEntriesRequest {
    rows: usize,
    cols: usize,
    arrays: MatrixArrays,
    vector: Vec<f64>,
    pointers: MatrixPointers,
    selection: EntrySelection,
}

/// A request for individual entries of a live session's solution `x`.
#[derive(Debug, Clone, PartialEq)]
pub struct SessionEntriesRequest {
    pub session: SessionName,
    pub selection: EntrySelection,
}

/// The indices of the entries of `x` that a client requested, and the accuracy and resource limits
/// for computing them.
#[derive(Debug, Clone, PartialEq)]
pub struct EntrySelection {
    pub entries: Vec<Id>,
    /// JSON pointer to the request's `entries` array, used to locate out-of-range indices in error
    /// messages.
    pointer: String,
    pub options: EntriesOptions,
    pub warnings: Vec<Warning>,
}

/// A validated request for individual entries of `x`, ready to compute: the assembled system, and
/// indices that are all in range.
#[derive(Debug)]
pub struct PreparedEntries {
    pub system: LinearSystem,
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
    pub warnings: Vec<Warning>,
}

impl EntriesRequest {
    /// Parses the JSON body of a request for individual entries of `x`, in time linear in its size.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        let text = decode_utf8(body)?;
        let mut reader = JsonReader::new(text, "");
        let mut fields = Fields::default();
        let expected = "an object with `entries` and either `matrix` and `vector` or `session_id`";
        let is_object = reader.object(expected, |reader, name| fields.read(reader, name))?;
        reader.finish()?;
        if is_object {
            fields.check_required(&mut reader.errors, "", fields.required_fields());
        }
        fields.check_single_source(&mut reader.errors);
        if !reader.errors.is_empty() {
            return Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors));
        }
        let Fields { session, matrix, vector, entries, options, warnings, .. } = fields;
        let (entries, pointer) = entries.unwrap_or_default();
        let selection = EntrySelection { entries, pointer, options, warnings };
        match (session, matrix) {
            (Some(session), _) => Ok(Self::Session(SessionEntriesRequest { session, selection })),
            (None, Some(MatrixRequest { rows, cols, arrays, pointers })) => {
                let vector = vector.unwrap_or_default();
                let system =
                    SystemEntriesRequest { rows, cols, arrays, vector, pointers, selection };
                Ok(Self::System(Box::new(system)))
            }
            (None, None) => {
                Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors))
            }
        }
    }
}

impl SystemEntriesRequest {
    /// Parses a multipart upload: the matrix and right-hand side as files, and a JSON object
    /// `options` with `entries` and all other settings.
    ///
    /// # Errors
    /// Returns a problem that names the invalid part.
    pub fn from_files(
        matrix: &[u8],
        vector: Option<&[u8]>,
        options: Option<&[u8]>,
    ) -> Result<Self, Problem> {
        let part = "options";
        let text = std::str::from_utf8(options.unwrap_or(b"{}")).map_err(|_| {
            Problem::new(
                ProblemKind::MalformedBody,
                format!("part `{part}` is not valid UTF-8; send it as UTF-8 encoded JSON"),
            )
        })?;
        let mut reader = JsonReader::new(text, part);
        let mut fields = Fields::default();
        reader
            .object("an object with `entries`", |reader, name| fields.read_option(reader, name))?;
        reader.finish()?;
        fields.check_required(&mut reader.errors, part, &["entries"]);
        if !reader.errors.is_empty() {
            return Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors));
        }
        let files = SolveRequest::from_files(matrix, vector, RequestOptions::default())?;
        let (entries, pointer) = fields.entries.unwrap_or_default();
        let SolveRequest { rows, cols, arrays, vector, pointers, warnings, .. } = files;
        let warnings = [fields.warnings, warnings].concat();
        let selection = EntrySelection { entries, pointer, options: fields.options, warnings };
        Ok(Self { rows, cols, arrays, vector, pointers, selection })
    }

    /// Assembles the system and checks that the requested entries are in range. O(nnz).
    ///
    /// # Errors
    /// Returns a problem that lists the errors in the system, or else the out-of-range entries.
    pub fn prepare(self) -> Result<PreparedEntries, Problem> {
        let Self { rows, cols, arrays, vector, pointers, selection } = self;
        let system = LinearSystem::assemble(rows, cols, arrays, vector)
            .map_err(|errors| invalid_system(&pointers, errors))?;
        let entries = selection.check(rows)?;
        let EntrySelection { options, warnings, .. } = selection;
        Ok(PreparedEntries { system, entries, options, warnings })
    }
}

impl EntrySelection {
    /// Returns the requested entries, each of which must be an index less than `unknowns`.
    ///
    /// # Errors
    /// Returns a problem that lists the out-of-range entries by JSON pointer.
    pub fn check(&self, unknowns: usize) -> Result<Vec<usize>, Problem> {
        let (mut indices, mut errors) = (vec![], FieldErrors::default());
        for (index, entry) in self.entries.iter().enumerate() {
            if let &Id::Index(entry) = entry
                && entry < unknowns
            {
                indices.push(entry);
                continue;
            }
            errors.push(FieldError {
                pointer: format!("{}/{index}", self.pointer),
                expected: format!("an index less than {unknowns} (the number of unknowns)"),
                found: entry.to_string(),
            });
        }
        match errors.is_empty() {
            true => Ok(indices),
            false => Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &errors)),
        }
    }
}

#[derive(Default)]
struct Fields {
    session: Option<SessionName>,
    matrix: Option<MatrixRequest>,
    vector: Option<Vec<f64>>,
    /// The requested indices into `x`, and the JSON pointer to their array in the request.
    entries: Option<(Vec<Id>, String)>,
    options: EntriesOptions,
    warnings: Vec<Warning>,
    seen: Vec<&'static str>,
}

impl Fields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        match name {
            "session_id" if reader.null()? => {}
            "session_id" => {
                self.seen.push("session_id");
                self.session = read_session(reader)?;
            }
            "matrix" => {
                self.seen.push("matrix");
                self.matrix = read_matrix(reader, &mut self.warnings)?;
            }
            "vector" => {
                self.seen.push("vector");
                self.vector = reader.numbers()?;
            }
            "options" if reader.null()? => {}
            "options" => {
                reader
                    .object("an options object", |reader, name| self.read_option(reader, name))?;
            }
            _ => self.read_option(reader, name)?,
        }
        Ok(())
    }

    fn read_option(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        if name == "entries" {
            self.seen.push("entries");
            return self.read_entries(reader);
        }
        if reader.null()? {
            return Ok(());
        }
        let EntriesOptions { solver, time_budget } = &mut self.options;
        match name {
            "accuracy" => set_if_some(&mut solver.accuracy, read_accuracy(reader)?),
            "confidence" => {
                set_if_some(&mut solver.failure_probability, read_failure_probability(reader)?)
            }
            "seed" => set_if_some(&mut solver.seed, reader.integer(0..=u64::MAX)?),
            "max_touched_entries" => {
                set_if_some(&mut solver.max_entries, reader.integer(1..=u64::MAX)?);
            }
            "max_memory_bytes" => {
                set_if_some(&mut solver.max_memory_bytes, reader.integer(1..=u64::MAX)?);
            }
            "time_budget_ms" => {
                let max_ms = MAX_TIME_BUDGET.as_millis() as u64;
                set_if_some(time_budget, reader.integer(1..=max_ms)?.map(Duration::from_millis));
            }
            _ => {
                self.warnings.push(unknown_field_warning(reader, name, &FIELDS));
                reader.skip()?;
            }
        }
        Ok(())
    }

    fn read_entries(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        let mut entries = vec![];
        let mut count = 0;
        let is_array = reader.array("an array of indices", |reader, _| {
            count += 1;
            // Stop storing at the limit, so that memory stays bounded.
            if count > MAX_ENTRIES {
                return reader.skip();
            }
            entries.extend(read_id(reader)?);
            Ok(())
        })?;
        if is_array && !(1..=MAX_ENTRIES).contains(&count) {
            let expected = format!("1 to {MAX_ENTRIES} indices (for more, solve the whole system)");
            reader.push_error(expected, format!("{count}"));
        }
        self.entries = Some((entries, reader.pointer().to_owned()));
        Ok(())
    }

    /// Rejects `matrix` and `vector` if `session_id` is also present.
    fn check_single_source(&self, errors: &mut FieldErrors) {
        let is_present = |name: &&&str| self.seen.contains(*name);
        for name in ["matrix", "vector"].iter().filter(is_present) {
            if self.seen.contains(&"session_id") {
                let expected = "either a system or `session_id`".to_owned();
                let found = "both".to_owned();
                errors.push(FieldError { pointer: format!("/{name}"), expected, found });
            }
        }
    }

    fn required_fields(&self) -> &'static [&'static str] {
        match self.seen.contains(&"session_id") {
            true => &["entries"],
            false => &["matrix", "vector", "entries"],
        }
    }

    fn check_required(&self, errors: &mut FieldErrors, parent: &str, names: &[&'static str]) {
        for name in names.iter().filter(|name| !self.seen.contains(name)) {
            let expected = match *name {
                "matrix" => "a matrix or a `session_id`",
                "vector" => VECTOR_EXPECTED,
                _ => "an array of zero-based indices",
            };
            errors.push(missing_field(parent, name, expected));
        }
    }
}

/// Reads `accuracy`: a number (relative to the entry), or an object with either `relative` or
/// `absolute`.
fn read_accuracy(reader: &mut JsonReader<'_>) -> Result<Option<AccuracyTarget>, SyntaxError> {
    const EXPECTED: &str = "a number, {\"relative\": number} or {\"absolute\": number}";
    match reader.peek()? {
        ValueKind::Number => Ok(read_fraction(reader)?.map(AccuracyTarget::Relative)),
        ValueKind::Object => {
            let mut found = vec![];
            let mut others = 0;
            reader.object(EXPECTED, |reader, name| {
                match name {
                    "relative" => found.push(read_fraction(reader)?.map(AccuracyTarget::Relative)),
                    "absolute" => found.push(read_positive(reader)?.map(AccuracyTarget::Absolute)),
                    _ => {
                        others += 1;
                        reader.skip()?;
                    }
                }
                Ok(())
            })?;
            match (found.as_slice(), others) {
                ([accuracy], 0) => Ok(*accuracy),
                _ => {
                    reader.push_error(EXPECTED, "an object with different fields");
                    Ok(None)
                }
            }
        }
        ValueKind::Array | ValueKind::String | ValueKind::Boolean | ValueKind::Null => {
            reader.type_mismatch(EXPECTED)?;
            Ok(None)
        }
    }
}

fn read_fraction(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    read_valid_number(reader, "a number greater than 0 and less than 1", |value| {
        value > 0.0 && value < 1.0
    })
}

fn read_positive(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    read_valid_number(reader, "a positive number", |value| value > 0.0)
}

/// Reads `confidence` and returns the failure probability, `1 − confidence`.
fn read_failure_probability(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    let expected = "a number of at least 0.5 and less than 1 (omit it for a proven bound)";
    let confidence = read_valid_number(reader, expected, |value| (0.5..1.0).contains(&value))?;
    Ok(confidence.map(|confidence| 1.0 - confidence))
}

fn read_valid_number(
    reader: &mut JsonReader<'_>,
    expected: &str,
    is_valid: impl Fn(f64) -> bool,
) -> Result<Option<f64>, SyntaxError> {
    if reader.peek()? != ValueKind::Number {
        reader.type_mismatch(expected)?;
        return Ok(None);
    }
    let found = reader.describe()?;
    let value = reader.number()?;
    if value.is_some_and(|value| !is_valid(value)) {
        reader.push_error(expected, found);
        return Ok(None);
    }
    Ok(value)
}

/// Overwrites `slot` only if `value` is present, so that an invalid option keeps its previous
/// value.
fn set_if_some<T>(slot: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *slot = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYSTEM: &str = r#""matrix": [[4, 1], [1, 3]], "vector": [1, 2]"#;

    fn request(fields: &str) -> Result<SystemEntriesRequest, Problem> {
        let body = format!("{{{SYSTEM}, {fields}}}");
        match EntriesRequest::from_json(body.as_bytes())? {
            EntriesRequest::System(request) => Ok(*request),
            EntriesRequest::Session(request) => {
                panic!("expected a system request, found {request:?}")
            }
        }
    }

    fn read(fields: &str) -> Result<EntrySelection, Problem> {
        request(fields).map(|request| request.selection)
    }

    fn pointers(problem: &Problem) -> Vec<&str> {
        problem.errors.iter().map(|entry| entry.pointer.as_str()).collect()
    }

    #[test]
    fn options_may_be_top_level_or_nested() {
        let fields = r#""entries": [1, 0], "accuracy": 1e-5, "confidence": 0.99, "seed": 7"#;
        let top_level = read(fields).unwrap();
        assert_eq!(
            (top_level.entries.as_slice(), top_level.warnings.len()),
            (&[1, 0].map(Id::Index)[..], 0)
        );
        assert_eq!(top_level.options.solver.accuracy, AccuracyTarget::Relative(1e-5));
        assert!((top_level.options.solver.failure_probability - 0.01).abs() < 1e-15);
        let nested = read(&format!(r#""options": {{{fields}}}"#)).unwrap();
        assert_eq!((nested.options, nested.entries), (top_level.options, top_level.entries));
        assert_eq!(nested.pointer, "/options/entries");
    }

    #[test]
    fn accuracy_is_relative_by_default() {
        let accuracy = |text: &str| {
            read(&format!(r#""entries": [0], "accuracy": {text}"#))
                .map(|request| request.options.solver.accuracy)
        };
        assert_eq!(accuracy("0.5").unwrap(), AccuracyTarget::Relative(0.5));
        assert_eq!(accuracy(r#"{"absolute": 2}"#).unwrap(), AccuracyTarget::Absolute(2.0));
        assert_eq!(accuracy("null").unwrap(), AccuracyTarget::Relative(1e-3));
        for bad in ["0", "1", "\"high\"", "{}", r#"{"absolute": 1, "relative": 0.1}"#] {
            assert_eq!(pointers(&accuracy(bad).unwrap_err()), ["/accuracy"], "{bad}");
        }
        let bad = accuracy(r#"{"absolute": -1}"#).unwrap_err();
        assert_eq!(pointers(&bad), ["/accuracy/absolute"]);
    }

    #[test]
    fn reports_all_invalid_fields() {
        let problem = read(r#""entries": [0, -1, 1.5, ""], "confidence": 1, "time_budget_ms": 0"#);
        assert_eq!(
            pointers(&problem.unwrap_err()),
            ["/entries/1", "/entries/2", "/entries/3", "/confidence", "/time_budget_ms"]
        );
        assert_eq!(
            pointers(&EntriesRequest::from_json(b"{}").unwrap_err()),
            ["/matrix", "/vector", "/entries"]
        );
        let many = format!(r#""entries": [{}0]"#, "0,".repeat(MAX_ENTRIES));
        for invalid in [r#""entries": []"#, r#""entries": 3"#, many.as_str()] {
            assert_eq!(pointers(&read(invalid).unwrap_err()), ["/entries"], "{invalid}");
        }
        let warned = read(r#""entries": [0], "acuracy": 1e-3"#).unwrap();
        assert!(warned.warnings[0].detail.contains("accuracy"), "{:?}", warned.warnings);
    }

    #[test]
    fn out_of_range_entries_are_reported_by_pointer() {
        let problem = request(r#""entries": [0, 2, 1, 9]"#).unwrap().prepare().unwrap_err();
        assert_eq!(pointers(&problem), ["/entries/1", "/entries/3"]);
        assert_eq!(problem.kind, ProblemKind::InvalidRequest);
    }
}
