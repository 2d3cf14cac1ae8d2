//! Requests for individual entries: a system or a session ID, `entries`, and the
//! accuracy and resource limits, which may be top-level fields or nested in `options`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_policy::ids::SessionName;
use weir_solver::Id;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::entries::{AccuracyTarget, EntryOptions};

use crate::json::schema::non_null;
use crate::json::{FieldError, FieldErrors};
use crate::parse::{Findings, Json, Numbers};
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};
use crate::solve::SolveRequest;
use crate::solve::matrix::{Matrix, Vector};
use crate::solve::options::RequestOptions;
use crate::values::id::{self, solver_ids};

/// Maximum number of individual entries of `x` that one request may ask for. For more, a full solve
/// is the better choice.
pub const MAX_ENTRIES: usize = 1_000;

/// Largest `time_budget_ms` that a client may set when it requests individual entries of `x`.
pub(crate) const MAX_TIME_BUDGET: Duration = Duration::from_secs(60);

/// A system or the ID of a live session, and the entries of its solution to compute.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "EntriesRequest", example = Self::example())]
pub struct EntriesBody {
    pub session_id: Option<SessionName>,
    #[schemars(transform = non_null)]
    pub matrix: Option<Matrix>,
    #[schemars(transform = non_null)]
    pub vector: Option<Vector>,
    #[serde(flatten)]
    pub top_level: EntriesFields,
    pub options: Option<EntriesFields>,
}

impl EntriesBody {
    /// Returns an example request for the middle entry of a small system.
    pub fn example() -> Value {
        let matrix = json!([[4, -1, 0], [-1, 4, -1], [0, -1, 4]]);
        json!({ "matrix": matrix, "vector": [1, 2, 3], "entries": [1], "accuracy": 1e-6 })
    }
}

/// A system as uploaded files, and the entries of its solution to compute.
#[derive(JsonSchema)]
pub struct EntriesUpload {
    /// A Matrix Market or Harwell-Boeing file, optionally compressed with gzip.
    #[schemars(extend("contentMediaType" = "text/x-matrix-market"))]
    pub matrix: String,
    /// The right-hand side `b`: Matrix Market, or a CSV table with one column, one row, or two
    /// columns of which the first has indices or names.
    #[schemars(transform = non_null, extend("contentMediaType" = "text/x-matrix-market"))]
    pub vector: Option<String>,
    pub options: EntriesFields,
}

/// Which individual entries of the solution `x` to compute, how accurately, and within which work,
/// time and memory limits.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[schemars(rename = "EntriesOptions")]
pub struct EntriesFields {
    /// Zero-based indices of the entries of the solution `x` to compute, or labels of a session.
    #[schemars(transform = non_null, length(min = 1, max = MAX_ENTRIES))]
    pub entries: Option<Vec<id::Id>>,
    /// The target error bound for each requested entry of `x`, either relative to the entry or
    /// absolute. A plain number is relative.
    #[schemars(extend("default" = 1e-3))]
    pub accuracy: Option<Accuracy>,
    /// The probability with which each error bound must hold. If omitted, bounds are proven where
    /// possible.
    #[schemars(range(min = 0.5), extend("exclusiveMaximum" = 1))]
    pub confidence: Option<f64>,
    /// Seed for the random walks, which are used only if `confidence` is set.
    #[schemars(extend("default" = EntriesOptions::default().solver.seed))]
    pub seed: Option<u64>,
    /// Limit on the number of matrix and factor entries read or written. A full solve checks it
    /// only between steps.
    #[schemars(range(min = 1), extend("default" = EntriesOptions::default().solver.max_entries))]
    pub max_touched_entries: Option<u64>,
    /// Time limit for computing the requested entries of `x`, in milliseconds. When it expires, the
    /// best estimates so far are returned.
    #[schemars(range(min = 1, max = MAX_TIME_BUDGET.as_millis() as u64))]
    #[schemars(extend("default" = EntriesOptions::default().time_budget.as_millis() as u64))]
    pub time_budget_ms: Option<u64>,
    /// Memory limit for factors and vectors, in bytes. By default, only the server's own limit applies.
    #[schemars(range(min = 1))]
    pub max_memory_bytes: Option<u64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Accuracy {
    Number(Fraction),
    #[schemars(extend("anyOf" = [{ "required": ["relative"] }, { "required": ["absolute"] }]))]
    #[schemars(extend("maxProperties" = 1))]
    Object {
        #[schemars(transform = non_null)]
        relative: Option<Fraction>,
        #[schemars(transform = non_null, extend("exclusiveMinimum" = 0))]
        absolute: Option<f64>,
    },
}

#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(inline, extend("exclusiveMinimum" = 0, "exclusiveMaximum" = 1))]
pub struct Fraction(pub f64);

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
            max_memory_bytes: crate::solve::options::NO_MEMORY_LIMIT,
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
    system: SolveRequest,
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
        Json::new(body).read(EntriesBody::validate)
    }
}

impl EntriesBody {
    fn validate(self, findings: &mut Findings) -> Option<EntriesRequest> {
        for (pointer, is_given) in
            [("/matrix", self.matrix.is_some()), ("/vector", self.vector.is_some())]
        {
            match (self.session_id, is_given) {
                (Some(_), true) => {
                    findings.reject(pointer, "either a system or `session_id`", "both")
                }
                (None, false) => findings.reject(pointer, "a system or `session_id`", "nothing"),
                (Some(_), false) | (None, true) => {}
            }
        }

        let matrix = self.matrix.and_then(|matrix| matrix.validate(findings));
        let objects = [("/options", self.options.unwrap_or_default()), ("", self.top_level)];
        let selection = EntrySelection::new(objects, findings)?;
        if let Some(session) = self.session_id {
            return Some(EntriesRequest::Session(SessionEntriesRequest { session, selection }));
        }
        let Vector(Numbers(b)) = self.vector?;
        let system = SolveRequest::new(matrix?, b, RequestOptions::default());
        Some(EntriesRequest::System(Box::new(SystemEntriesRequest { system, selection })))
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
        let json = Json::new(options.unwrap_or(b"{}")).at("options");
        let mut selection =
            json.read(|fields, findings| EntrySelection::new([("", fields)], findings))?;
        let mut system = SolveRequest::from_files(matrix, vector, RequestOptions::default())?;
        selection.warnings.append(&mut system.warnings);
        Ok(Self { system, selection })
    }

    /// Assembles the system and checks that the requested entries are in range. O(nnz).
    ///
    /// # Errors
    /// Returns a problem that lists the errors in the system, or else the out-of-range entries.
    pub fn prepare(self) -> Result<PreparedEntries, Problem> {
        let Self { system, selection } = self;
        let system = system.assemble()?.system;
        let entries = selection.check(system.order())?;
        let EntrySelection { options, warnings, .. } = selection;
        Ok(PreparedEntries { system, entries, options, warnings })
    }
}

impl EntrySelection {
    /// Combines objects, each with its pointer. Later ones take precedence.
    fn new<const N: usize>(
        objects: [(&str, EntriesFields); N],
        findings: &mut Findings,
    ) -> Option<Self> {
        let mut options = EntriesOptions::default();
        let mut listed = None;
        for (pointer, mut fields) in objects {
            if let Some(entries) = fields.entries.take() {
                listed =
                    Some((solver_ids(entries), findings.locate(&format!("{pointer}/entries"))));
            }
            fields.apply(pointer, &mut options, findings);
        }
        let Some((entries, pointer)) = listed else {
            findings.reject("/entries", "an array of zero-based indices", "nothing");
            return None;
        };
        Some(Self { entries, pointer, options, warnings: findings.take_warnings() })
    }

    /// Returns the requested entries, each of which must be an index less than `unknowns`.
    ///
    /// # Errors
    /// Returns a problem that lists the out-of-range entries by JSON pointer.
    pub fn check(&self, unknowns: usize) -> Result<Vec<usize>, Problem> {
        let mut indices = vec![];
        let mut errors = FieldErrors::default();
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
        if errors.is_empty() {
            Ok(indices)
        } else {
            Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &errors))
        }
    }
}

impl EntriesFields {
    /// Sets the fields that are present in `options`. `pointer` locates their object.
    fn apply(self, pointer: &str, options: &mut EntriesOptions, findings: &mut Findings) {
        let EntriesOptions { solver, time_budget } = options;
        match self.accuracy {
            None => {}
            Some(Accuracy::Number(Fraction(bound)))
            | Some(Accuracy::Object { relative: Some(Fraction(bound)), absolute: None }) => {
                solver.accuracy = AccuracyTarget::Relative(bound);
            }
            Some(Accuracy::Object { relative: None, absolute: Some(bound) }) => {
                solver.accuracy = AccuracyTarget::Absolute(bound);
            }
            Some(Accuracy::Object { .. }) => {
                let expected = "either `relative` or `absolute`";
                findings.reject(&format!("{pointer}/accuracy"), expected, "both");
            }
        }
        if let Some(confidence) = self.confidence {
            solver.failure_probability = 1.0 - confidence;
        }
        solver.seed = self.seed.unwrap_or(solver.seed);
        solver.max_entries = self.max_touched_entries.unwrap_or(solver.max_entries);
        solver.max_memory_bytes = self.max_memory_bytes.unwrap_or(solver.max_memory_bytes);
        *time_budget = self.time_budget_ms.map_or(*time_budget, Duration::from_millis);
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
        for bad in ["0", "1", "\"high\"", r#"{"absolute": 1, "relative": 0.1}"#] {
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
        let misspelled = read(r#""entries": [0], "acuracy": 1e-3"#).unwrap_err();
        assert_eq!(pointers(&misspelled), ["/acuracy"]);
    }

    #[test]
    fn out_of_range_entries_are_reported_by_pointer() {
        let problem = request(r#""entries": [0, 2, 1, 9]"#).unwrap().prepare().unwrap_err();
        assert_eq!(pointers(&problem), ["/entries/1", "/entries/3"]);
        assert_eq!(problem.kind, ProblemKind::InvalidRequest);
    }
}
