//! Parsing of what-if requests. Unknown fields are errors, because a case that ignored a misspelled
//! change would look harmless.

use weir_solver::{Id, OutputSelection, Report, Update};

use crate::protocol::costs::{EDIT_FIELDS, Edits};
use crate::protocol::fields::{MAX_EDITS, reject_unknown_field, report_missing};
use crate::protocol::json::{JsonReader, SyntaxError, ValueKind};
use crate::protocol::outputs::{read_edge_id, read_name};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};

/// Maximum number of cases in one request.
pub const MAX_CASES: usize = 1 << 17;
/// Maximum number of edits in one case. All cases together have at most [`MAX_EDITS`].
const MAX_CASE_EDITS: usize = 1 << 16;
/// Maximum number of outputs or entries that a report lists.
pub const MAX_LISTED: usize = 1 << 16;
/// Maximum of the number of cases times the number of values that the report can have per case.
pub const MAX_REPORTED_VALUES: usize = 1 << 24;
/// Maximum number of malformed cases. Beyond it, the whole request is rejected.
const MAX_MALFORMED_CASES: usize = 1 << 10;
/// Memory for a case or an edit, apart from the text of its names.
pub(super) const BYTES_PER_ITEM: u64 = 256;

pub(in crate::protocol) const FIELDS: [&str; 2] = ["cases", "report"];
const CASES_EXPECTED: &str = "\"each_edge\" or an array of cases";
const REPORT_EXPECTED: &str =
    "\"limits\", or an object with one of `outputs`, `entries` and `largest_moves`";

/// A parsed what-if request. Its labels and indices are checked when it is evaluated.
#[derive(Debug)]
pub struct WhatIfRequest {
    pub cases: Cases,
    pub report: Report,
    /// An estimate of the memory that the request occupies.
    pub memory_bytes: u64,
}

#[derive(Debug)]
pub enum Cases {
    /// The outage of each edge that is in service.
    EachEdge,
    Listed(Vec<Case>),
}

#[derive(Debug)]
pub struct Case {
    pub(super) name: Option<String>,
    pub(super) update: Result<Update, Box<Problem>>,
    /// The numbers of leading edits of `b` and of `A` that are additions, which locate errors.
    pub(super) additions: (usize, usize),
}

impl WhatIfRequest {
    /// Returns the request for the violations of limits after the outage of each edge.
    pub fn each_edge() -> Self {
        Self { cases: Cases::EachEdge, report: Report::Limits, memory_bytes: 0 }
    }

    /// Parses a JSON body, in time linear in its size. A malformed case keeps its place.
    ///
    /// # Errors
    /// Fails if anything but a case is invalid, or if the cases together exceed a limit.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        let mut reader = JsonReader::new(decode_utf8(body)?, "");
        let (mut cases, mut report) = (None, None);
        let is_object = reader.object("an object with `cases`", |reader, name| {
            match name {
                "cases" => cases = read_cases(reader)?,
                "report" if reader.null()? => {}
                "report" => report = read_report(reader)?,
                _ => reject_unknown_field(reader, name, &FIELDS)?,
            }
            Ok(())
        })?;
        reader.finish()?;
        report_missing(&mut reader, &[("cases", is_object && cases.is_none(), CASES_EXPECTED)]);
        let Some(cases) = cases.filter(|_| reader.errors.is_empty()) else {
            return Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors));
        };
        let items = match &cases {
            Cases::EachEdge => 0,
            Cases::Listed(cases) => cases.iter().map(|case| 1 + case.edits()).sum(),
        };
        let memory_bytes = body.len() as u64 + BYTES_PER_ITEM * items as u64;
        Ok(Self { cases, report: report.unwrap_or(Report::Limits), memory_bytes })
    }
}

fn read_cases(reader: &mut JsonReader<'_>) -> Result<Option<Cases>, SyntaxError> {
    if reader.peek()? != ValueKind::Array {
        return Ok(read_keyword(reader, "each_edge", CASES_EXPECTED)?.then_some(Cases::EachEdge));
    }
    let (mut cases, mut edits, mut malformed, mut length) = (vec![], 0, 0, 0);
    let is_within = |length, edits, malformed| {
        length <= MAX_CASES && edits <= MAX_EDITS && malformed <= MAX_MALFORMED_CASES
    };
    reader.array(CASES_EXPECTED, |reader, index| {
        length = index + 1;
        if !is_within(length, edits, malformed) {
            return reader.skip();
        }
        let case = Case::read(reader)?;
        edits += case.edits();
        malformed += usize::from(case.update.is_err());
        cases.push(case);
        Ok(())
    })?;
    if !is_within(length, edits, malformed) {
        let expected = format!(
            "at most {MAX_CASES} cases, {MAX_EDITS} edits in total and {MAX_MALFORMED_CASES} \
             malformed cases"
        );
        let found = format!("{length} cases, at least {edits} edits and {malformed} malformed");
        reader.push_error(expected, found);
    }
    Ok(Some(Cases::Listed(cases)))
}

impl Case {
    fn read(reader: &mut JsonReader<'_>) -> Result<Self, SyntaxError> {
        let request_errors = std::mem::take(&mut reader.errors);
        let mut name = None;
        let mut edits = Edits::default();
        reader.object("a case object", |reader, field| match field {
            _ if field != "name" && !EDIT_FIELDS.contains(&field) => {
                reject_unknown_field(reader, field, &[&["name"][..], &EDIT_FIELDS].concat())
            }
            _ if reader.null()? => Ok(()),
            "name" => read_name(reader).map(|read| name = read),
            _ => edits.read(reader, field),
        })?;
        if edits.len() > MAX_CASE_EDITS {
            reader.push_error(format!("at most {MAX_CASE_EDITS} edits"), edits.len().to_string());
        }
        let errors = std::mem::replace(&mut reader.errors, request_errors);
        let additions = (edits.additions(), edits.entry_additions());
        let update = match errors.is_empty() {
            true => Ok(edits.into_delta()),
            false => Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &errors).into()),
        };
        Ok(Self { name, update, additions })
    }

    fn edits(&self) -> usize {
        self.update.as_ref().map_or(0, Update::len)
    }
}

fn read_report(reader: &mut JsonReader<'_>) -> Result<Option<Report>, SyntaxError> {
    if reader.peek()? != ValueKind::Object {
        return Ok(read_keyword(reader, "limits", REPORT_EXPECTED)?.then_some(Report::Limits));
    }
    let (mut report, mut fields) = (None, 0);
    reader.object(REPORT_EXPECTED, |reader, name| {
        fields += 1;
        report = match name {
            "outputs" if reader.peek()? != ValueKind::Array => {
                let is_all = read_keyword(reader, "all", "\"all\" or an array of outputs")?;
                is_all.then_some(Report::Outputs(OutputSelection::All))
            }
            "outputs" => Some(Report::Outputs(OutputSelection::Listed(read_ids(reader)?))),
            "entries" => Some(Report::Entries(read_ids(reader)?)),
            "largest_moves" => {
                let count = reader.integer(1..=MAX_REPORTED_VALUES as u64)?;
                count.map(|count| Report::LargestMoves(count as usize))
            }
            _ => {
                return reject_unknown_field(
                    reader,
                    name,
                    &["outputs", "entries", "largest_moves"],
                );
            }
        };
        Ok(())
    })?;
    if fields != 1 {
        reader.push_error(REPORT_EXPECTED, format!("{fields} fields"));
    }
    Ok(report)
}

fn read_ids(reader: &mut JsonReader<'_>) -> Result<Vec<Id>, SyntaxError> {
    let (mut ids, mut length) = (vec![], 0);
    reader.array("an array of names or indices", |reader, index| {
        length = index + 1;
        match index < MAX_LISTED {
            true => read_edge_id(reader).map(|id| ids.extend(id)),
            false => reader.skip(),
        }
    })?;
    if length > MAX_LISTED {
        reader.push_error(format!("at most {MAX_LISTED} items"), length.to_string());
    }
    Ok(ids)
}

/// Returns whether the next value is the string `keyword`, and records an error otherwise.
fn read_keyword(
    reader: &mut JsonReader<'_>,
    keyword: &str,
    expected: &str,
) -> Result<bool, SyntaxError> {
    let found = reader.describe()?;
    let text = reader.string(expected)?;
    if text.as_deref().is_some_and(|text| text != keyword) {
        reader.push_error(expected, found);
    }
    Ok(text.as_deref() == Some(keyword))
}
