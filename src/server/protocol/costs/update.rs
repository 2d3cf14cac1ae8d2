//! Parsing of a single `cost_update` message. Checks that depend on the system, such as index
//! ranges, happen when the update is applied.

use weir_solver::Update;

use crate::ids::{FeedName, SessionName, UpdateKey, UpdateSource};
use crate::policy::reports::CostReport;
use crate::protocol::costs::edits::{EDIT_FIELDS, Edits};
use crate::protocol::costs::{
    InvalidUpdate, MAX_EDITS, MAX_NAME_BYTES, ParsedUpdate, Receipt, report,
};
use crate::protocol::feeds::{MAX_FEED_EDITS, read_feed};
use crate::protocol::fields::reject_unknown_field;
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::options::unused_field_warning;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::warning::Warning;

/// The JSON field names of a `cost_update` message. Any other field is an error.
pub const FIELDS: [&str; 20] = [
    "type",
    "session_id",
    "feed",
    "timestamp",
    "delta_costs",
    "b_updates",
    "delta_matrix",
    "matrix_updates",
    "edge_updates",
    "limits",
    "remove_edges",
    "remove_nodes",
    "add_nodes",
    "ground",
    "add_edges",
    "source_node",
    "sequence",
    "update_id",
    "propagation_depth",
    "computation_confidence",
];
const TYPE_EXPECTED: &str = "the string \"cost_update\" or \"cost_report\"";

/// A parsed client message that modifies a live system: either edits to `A` and `b`
/// (`cost_update`), or an agent's values for entries of `b` (`cost_report`).
#[derive(Debug, Clone, PartialEq)]
pub struct CostUpdate {
    pub target: Target,
    /// The edits, in order: additions and assignments to `b`, then additions and assignments to
    /// `A`, then changes of edges.
    pub delta: Update,
    /// An agent's reported values for entries of `b`, if the message is a `cost_report`. In that
    /// case `delta` is empty and `source` is `None`.
    pub report: Option<Box<CostReport>>,
    /// The sender and idempotency key. `None` for an unkeyed update, which is applied each time it
    /// is sent.
    pub source: Option<UpdateSource>,
    pub propagation: Propagation,
    pub receipt: Receipt,
}

/// The session or feed that an update is sent to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Session(SessionName),
    /// The update goes to this feed (a named log of updates), and so to every session that follows
    /// it.
    Feed(FeedName),
}

/// Whether an update may be forwarded to another node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Propagation {
    /// A node that receives the update may forward it to the node that owns the session, which is
    /// at most one hop away.
    #[default]
    ToOwner,
    /// The node that receives the update must not forward it to another node (`propagation_depth`
    /// is 0).
    LocalOnly,
}

impl CostUpdate {
    /// Reads the next value as an update. `url_session` is the session in the URL, if any; the body
    /// may repeat it. The fields `envelope` belong to the transport, and are skipped.
    ///
    /// # Errors
    /// Returns [`SyntaxError`] for malformed JSON. An invalid update is returned as the inner
    /// `Err`, with its receipt and the field errors, which are drained from `reader`.
    pub fn read(
        reader: &mut JsonReader<'_>,
        url_session: Option<SessionName>,
        envelope: &[&str],
    ) -> Result<ParsedUpdate, SyntaxError> {
        let pointer = reader.pointer().to_owned();
        let start = reader.bytes_left();
        let mut fields = Fields { url_session, ..Fields::default() };
        let is_object = reader.object("a cost update object", |reader, name| {
            if envelope.contains(&name) { reader.skip() } else { fields.read(reader, name) }
        })?;
        let mut errors = std::mem::take(&mut reader.errors);
        if fields.is_report {
            // `type` may come last. Parsing reports twice spares ordinary updates a lookahead.
            reader.rewind(start);
            return report::read(reader, url_session, envelope);
        }
        if is_object {
            fields.check(&pointer, &mut errors);
        }
        Ok(fields.into_update(pointer, &errors))
    }
}

/// Collects the JSON fields of a `cost_update` message during parsing, so that they can be checked
/// against each other afterward.
#[derive(Default)]
struct Fields {
    url_session: Option<SessionName>,
    body_session: Option<SessionName>,
    session_seen: bool,
    feed: Option<FeedName>,
    feed_seen: bool,
    node_seen: bool,
    is_report: bool,
    edits: Edits,
    node: Option<String>,
    sequence: Option<u64>,
    id: Option<String>,
    /// Send time by the sender's clock, in microseconds since the Unix epoch.
    sent_at: Option<i64>,
    propagation: Propagation,
    warnings: Vec<Warning>,
}

impl Fields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        if reader.peek()? == ValueKind::Null && FIELDS.contains(&name) {
            return reader.skip();
        }
        match name {
            "type" => match reader.string(TYPE_EXPECTED)?.as_deref() {
                None | Some("cost_update") => {}
                Some("cost_report") => self.is_report = true,
                Some(other) => reader.push_error(TYPE_EXPECTED, describe_string(other)),
            },
            "local_costs" => {
                self.is_report = true;
                reader.skip()?;
            }
            "session_id" => {
                self.session_seen = true;
                self.body_session = read_body_session(reader, self.url_session)?;
            }
            "feed" => (self.feed_seen, self.feed) = (true, read_feed(reader)?),
            _ if EDIT_FIELDS.contains(&name) => self.edits.read(reader, name)?,
            "source_node" => {
                self.node_seen = true;
                self.node = read_name(reader)?;
            }
            "update_id" => self.id = read_name(reader)?,
            "sequence" => self.sequence = reader.integer(0..=u64::MAX)?,
            "timestamp" if reader.peek()? == ValueKind::Number => {
                self.sent_at = reader.number()?.map(|milliseconds| (1_000.0 * milliseconds) as i64);
            }
            "timestamp" => {
                let text = reader.string("a timestamp, as a string or a number")?;
                self.sent_at = text.as_deref().and_then(parse_timestamp_micros);
                if text.is_some() && self.sent_at.is_none() {
                    self.warnings.push(Warning {
                        pointer: reader.pointer().to_owned(),
                        detail:
                            "invalid timestamp, ignored; use a format such as 2026-01-31T12:00:00Z"
                                .to_owned(),
                    });
                }
            }
            "propagation_depth" => {
                if reader.integer(0..=u64::from(u32::MAX))? == Some(0) {
                    self.propagation = Propagation::LocalOnly;
                }
            }
            "computation_confidence" => {
                self.warnings.push(unused_field_warning(reader));
                let confidence = reader.number()?;
                if let Some(invalid) = confidence.filter(|value| !(0.0..=1.0).contains(value)) {
                    reader.push_error("a number from 0 to 1", invalid.to_string());
                }
            }
            _ => reject_unknown_field(reader, name, &FIELDS)?,
        }
        Ok(())
    }

    /// Records an error unless the update has exactly one target, an edit field, a consistent
    /// idempotency key and not too many edits. `pointer` is the JSON pointer to the update.
    fn check(&self, pointer: &str, errors: &mut FieldErrors) {
        let mut push_error = |field: &str, expected: &str, found: &str| {
            errors.push(FieldError {
                pointer: format!("{pointer}{field}"),
                expected: expected.to_owned(),
                found: found.to_owned(),
            });
        };
        let has_session = self.session_seen || self.url_session.is_some();
        if self.feed_seen && has_session {
            push_error("/feed", "either a feed or a session", "both");
        }
        if self.feed_seen && self.propagation == Propagation::LocalOnly {
            push_error("/propagation_depth", "at least 1 (feed updates reach all nodes)", "0");
        }
        if !self.feed_seen && !has_session {
            push_error("/session_id", "a session ID, in the body or in the URL", "nothing");
        }
        if !self.edits.is_present() {
            push_error("", &format!("one of `{}`", EDIT_FIELDS.join("`, `")), "none of them");
        }
        let is_keyed = self.sequence.is_some() || self.id.is_some();
        if self.sequence.is_some() && self.id.is_some() {
            push_error("/update_id", "either `sequence` or `update_id`", "both");
        }
        if is_keyed && !self.node_seen {
            push_error(
                "/source_node",
                "the sender's name (required with `sequence` or `update_id`)",
                "nothing",
            );
        }
        let edits = self.edits.len();
        let max_edits = if self.feed_seen { MAX_FEED_EDITS } else { MAX_EDITS };
        if edits > max_edits {
            push_error("", &format!("at most {max_edits} edits"), &format!("{edits}"));
        }
    }

    fn into_update(self, pointer: String, errors: &FieldErrors) -> ParsedUpdate {
        let Self { url_session, body_session, edits, node, .. } = self;
        let key = match (self.sequence, self.id) {
            (Some(sequence), _) => Some(UpdateKey::Sequence(sequence)),
            (None, id) => id.map(|id| UpdateKey::Id(id.into())),
        };
        let receipt = Receipt {
            session: if url_session.is_none() { body_session } else { None },
            feed: self.feed.clone(),
            key: key.clone(),
            warnings: self.warnings,
            settled: None,
            pointer,
            additions: edits.additions(),
            entry_additions: edits.entry_additions(),
        };
        let target =
            match url_session.or(body_session).map(Target::Session).or(self.feed.map(Target::Feed))
            {
                Some(target) if errors.is_empty() => target,
                _ => {
                    let problem = Problem::from_field_errors(ProblemKind::InvalidRequest, errors);
                    return Err(InvalidUpdate::boxed(receipt, problem));
                }
            };
        // Sequence numbers are already ordered, so only IDs need a timestamp.
        let sent_at = self.sent_at.filter(|_| matches!(key, Some(UpdateKey::Id(_))));
        let source = node.zip(key).map(|(node, key)| UpdateSource { node, key, sent_at });
        Ok(CostUpdate {
            target,
            delta: edits.into_delta(),
            report: None,
            source,
            propagation: self.propagation,
            receipt,
        })
    }
}

/// Reads `session_id`, which must match the session in the URL, if there is one.
pub(super) fn read_body_session(
    reader: &mut JsonReader<'_>,
    url_session: Option<SessionName>,
) -> Result<Option<SessionName>, SyntaxError> {
    let Some(text) = reader.string("a session ID")? else { return Ok(None) };
    let body_session = SessionName::new(&text);
    match (body_session, url_session) {
        (None, _) => reader.push_error(SessionName::EXPECTED, describe_string(&text)),
        (Some(body_session), Some(session)) if body_session != session => {
            let expected = format!("{session} (the session in the URL) or no `session_id`");
            reader.push_error(expected, describe_string(&text));
        }
        (Some(_), _) => {}
    }
    Ok(body_session)
}

/// Parses an RFC 3339 timestamp into microseconds since the Unix epoch. Assumes UTC if there is no
/// offset, and returns `None` for other formats.
pub(super) fn parse_timestamp_micros(text: &str) -> Option<i64> {
    let with_zone = text.parse::<jiff::Timestamp>();
    let time = with_zone.or_else(|_| {
        let local: jiff::civil::DateTime = text.parse()?;
        Ok::<_, jiff::Error>(local.to_zoned(jiff::tz::TimeZone::UTC)?.timestamp())
    });
    Some(time.ok()?.as_microsecond())
}

/// Describes a string for an error message, truncated to 40 characters.
pub(super) fn describe_string(text: &str) -> String {
    format!("the string \"{}\"", text.chars().take(40).collect::<String>())
}

/// Reads a name of 1 to `MAX_NAME_BYTES` bytes. The limit is needed because sessions retain names
/// for their lifetime.
pub fn read_name(reader: &mut JsonReader<'_>) -> Result<Option<String>, SyntaxError> {
    let Some(text) = reader.string("a name")? else { return Ok(None) };
    if (1..=MAX_NAME_BYTES).contains(&text.len()) {
        return Ok(Some(text.into_owned()));
    }
    let found = format!("{} bytes", text.len());
    reader.push_error(format!("a name of 1 to {MAX_NAME_BYTES} bytes"), found);
    Ok(None)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weir_solver::Change;

    use super::*;
    use crate::protocol::costs::read_line;
    use crate::protocol::json::MAX_ERRORS;

    fn session() -> SessionName {
        SessionName::new("4dbb51a1-2f0c-4d33-9a3f-0d2f6f2a7a11").unwrap()
    }

    /// The specification's example update, with a valid session ID.
    const SPEC_EXAMPLE: &str = r#"{
        "type": "cost_update",
        "session_id": "4dbb51a1-2f0c-4d33-9a3f-0d2f6f2a7a11",
        "timestamp": "2025-09-19T19:26:51.605Z",
        "delta_costs": {
        "indices": [100, 205, 1337],
        "values": [0.01, -0.003, 0.007]
        },
        "matrix_updates": [
        {
        "row": 100,
        "col": 205,
        "old_value": 1.5,
        "new_value": 1.51
        }
        ],
        "source_node": "node-abc123",
        "propagation_depth": 3
        }"#;

    /// Parses `text` with a session in the URL, and returns `(pointer, expected)` for each field
    /// error.
    fn field_errors(text: &str) -> Vec<(String, String)> {
        let problem = read_line(text.as_bytes(), Some(session())).unwrap_err().problem;
        let entry = |entry: &crate::protocol::problem::ProblemEntry| {
            (entry.pointer.clone(), entry.expected.clone().unwrap_or_default())
        };
        problem.errors.iter().map(entry).collect()
    }

    #[test]
    fn parses_spec_example() {
        let update = read_line(SPEC_EXAMPLE.as_bytes(), None).unwrap();
        let mut delta = Update::default();
        for (row, value) in [(100, 0.01), (205, -0.003), (1337, 0.007)] {
            delta.edit_b(row, Change::Add(value), None);
        }
        delta.edit_entry(100, 205, Change::Set(1.51), Some(1.5));
        assert_eq!(
            (update.target, update.delta, update.source),
            (Target::Session(session()), delta, None)
        );
        assert_eq!(update.receipt.warnings, []);
    }

    #[test]
    fn additions_precede_assignments_in_any_field_order() {
        let additions = r#""delta_costs": {"indices": [2], "values": [1]}"#;
        let assignments = r#""b_updates": [{"index": 2, "old_value": 1, "new_value": 5}]"#;
        let read = |first: &str, second: &str| {
            read_line(format!("{{{first}, {second}}}").as_bytes(), Some(session())).unwrap()
        };
        assert_eq!(read(additions, assignments), read(assignments, additions));
        let mut expected = Update::default();
        expected.edit_b(2, Change::Add(1.0), None);
        expected.edit_b(2, Change::Set(5.0), Some(1.0));
        assert_eq!(read(assignments, additions).delta, expected);
    }

    #[test]
    fn idempotency_key_is_source_with_sequence_or_id() {
        let read = |name: &str| {
            let text = format!(r#"{{"matrix_updates": [], "source_node": "a", {name}}}"#);
            read_line(text.as_bytes(), Some(session())).unwrap().source
        };
        let source = |key| Some(UpdateSource { node: "a".into(), key, sent_at: None });
        assert_eq!(read(r#""sequence": 7"#), source(UpdateKey::Sequence(7)));
        assert_eq!(read(r#""update_id": "7""#), source(UpdateKey::Id("7".into())));
        assert_eq!(read(r#""sequence": null"#), None);
    }

    #[test]
    fn accepts_common_timestamp_formats() {
        let read = |timestamp: &str| {
            let text = format!(
                r#"{{"matrix_updates": [], "source_node": "a", "update_id": "7", "timestamp": {timestamp}}}"#
            );
            read_line(text.as_bytes(), Some(session())).unwrap()
        };
        let sent_at = |timestamp: &str| read(timestamp).source.unwrap().sent_at;
        for timestamp in [
            r#""2025-09-19T19:26:51.605Z""#,
            r#""2025-09-19T21:26:51.605000+02:00""#,
            r#""2025-09-19 19:26:51.605""#,
            r#""2025-09-19t19:26:51.605z""#,
            "1758310011605",
        ] {
            assert_eq!(sent_at(timestamp), Some(1_758_310_011_605_000), "{timestamp}");
        }
        assert_eq!((sent_at(r#""yesterday""#), sent_at("null")), (None, None));
        assert_eq!(read(r#""yesterday""#).receipt.warnings[0].pointer, "/timestamp");
    }

    #[test]
    fn errors_have_json_pointers() {
        let cases: [(&str, &[&str]); 12] = [
            ("{}", &[""]),
            (r#"{"delta_costs": {"indices": [1, 2], "values": [1]}}"#, &["/delta_costs/values"]),
            (r#"{"delta_costs": {"indices": [1]}}"#, &["/delta_costs/values"]),
            (r#"{"delta_costs": {}}"#, &["/delta_costs/indices", "/delta_costs/values"]),
            (r#"{"delta_costs": [1]}"#, &["/delta_costs"]),
            (
                r#"{"delta_costs": {"indices": [-1], "values": [1e999]}}"#,
                &["/delta_costs/indices/0", "/delta_costs/values/0"],
            ),
            (
                r#"{"matrix_updates": [{"row": 1.5, "new_value": "2"}]}"#,
                &["/matrix_updates/0/row", "/matrix_updates/0/new_value", "/matrix_updates/0/col"],
            ),
            (
                r#"{"b_updates": [{"index": 1, "new_value": 2}, {"old_value": true}]}"#,
                &["/b_updates/1/old_value", "/b_updates/1/index", "/b_updates/1/new_value"],
            ),
            (r#"{"matrix_updates": [], "sequence": 1}"#, &["/source_node"]),
            (
                r#"{"matrix_updates": [], "sequence": 1, "update_id": "", "source_node": 5}"#,
                &["/update_id", "/source_node"],
            ),
            (
                r#"{"type": "cost_rumour", "matrix_updates": [], "computation_confidence": 2,
                    "session_id": "00000000-0000-4000-8000-000000000000", "timestamp": []}"#,
                &["/type", "/computation_confidence", "/session_id", "/timestamp"],
            ),
            (r#"{"matrix_updates": [], "propagation_depth": -1}"#, &["/propagation_depth"]),
        ];
        for (text, expected) in cases {
            let found = field_errors(text);
            let pointers: Vec<&str> = found.iter().map(|(pointer, _)| pointer.as_str()).collect();
            assert_eq!(pointers, expected, "{text}: {found:?}");
        }
        let problem = read_line(br#"{"matrix_updates": []}"#, None).unwrap_err().problem;
        assert_eq!(problem.errors[0].pointer, "/session_id");
        let problem = read_line(b"{\xff}", None).unwrap_err().problem;
        assert_eq!(problem.kind, ProblemKind::MalformedBody);
    }

    #[test]
    fn source_node_length_is_limited() {
        let text = |bytes: usize| {
            let name = "n".repeat(bytes);
            format!(r#"{{"matrix_updates": [], "source_node": "{name}", "sequence": 1}}"#)
        };
        assert!(read_line(text(MAX_NAME_BYTES).as_bytes(), Some(session())).is_ok());
        assert_eq!(field_errors(&text(MAX_NAME_BYTES + 1))[0].0, "/source_node");
        assert_eq!(field_errors(&text(0))[0].0, "/source_node");
    }

    #[test]
    fn errors_for_unknown_fields_are_bounded() {
        let edits = vec![r#"{"row": 0, "col": 0, "new_value": 1, "why": 2}"#; 100].join(",");
        let text = format!(r#"{{"matrix_updates": [{edits}]}}"#);
        let problem = read_line(text.as_bytes(), Some(session())).unwrap_err().problem;
        assert_eq!(problem.errors.len(), MAX_ERRORS);
        assert_eq!(problem.errors_omitted, 100 - MAX_ERRORS as u64);
    }

    /// Encodes an update as JSON. Its additions must precede its assignments.
    fn to_json(delta: &Update) -> String {
        let (mut indices, mut values, mut assignments) = (vec![], vec![], vec![]);
        for edit in delta.b() {
            match edit.change {
                Change::Add(value) => {
                    indices.push(edit.position.row);
                    values.push(value);
                }
                Change::Set(value) => assignments.push(serde_json::json!({
                    "index": edit.position.row, "old_value": edit.old_value, "new_value": value,
                })),
            }
        }
        let entries = delta.entries().iter().map(|edit| match edit.change {
            Change::Set(value) => serde_json::json!({
                "row": edit.position.row, "col": edit.position.col,
                "old_value": edit.old_value, "new_value": value,
            }),
            Change::Add(_) => unreachable!("the generator only assigns to matrix entries"),
        });
        let entries: Vec<_> = entries.collect();
        serde_json::json!({
            "delta_costs": {"indices": indices, "values": values},
            "b_updates": assignments,
            "matrix_updates": entries,
        })
        .to_string()
    }

    fn finite() -> impl Strategy<Value = f64> {
        any::<f64>().prop_filter("JSON numbers are finite", |value| value.is_finite())
    }

    fn deltas() -> impl Strategy<Value = Update> {
        let row = || any::<u32>().prop_map(|row| row as usize);
        let old = || prop::option::of(finite());
        let additions = prop::collection::vec((row(), finite()), 0..6);
        let assignments = prop::collection::vec((row(), finite(), old()), 0..6);
        let entries = prop::collection::vec((row(), row(), finite(), old()), 0..6);
        (additions, assignments, entries).prop_map(|(additions, assignments, entries)| {
            let mut delta = Update::default();
            for (row, value) in additions {
                delta.edit_b(row, Change::Add(value), None);
            }
            for (row, value, old) in assignments {
                delta.edit_b(row, Change::Set(value), old);
            }
            for (row, col, value, old) in entries {
                delta.edit_entry(row, col, Change::Set(value), old);
            }
            delta
        })
    }

    proptest! {
        #[test]
        fn update_round_trips_exactly(delta in deltas()) {
            let update = read_line(to_json(&delta).as_bytes(), Some(session())).unwrap();
            prop_assert_eq!(update.delta, delta);
        }

        #[test]
        fn truncated_update_is_an_error(delta in deltas(), cut in any::<prop::sample::Index>()) {
            let text = to_json(&delta);
            let cut = cut.index(text.len());
            prop_assert!(read_line(&text.as_bytes()[..cut], Some(session())).is_err());
        }
    }
}
