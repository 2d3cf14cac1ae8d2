//! A single `cost_update` message. Checks that depend on the system, such as index ranges, happen
//! when the update is applied.

use std::ops::Range;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_policy::ids::{FeedName, SessionName, UpdateKey, UpdateSource};
use weir_policy::reports::CostReport;
use weir_solver::Update;

use crate::costs::Receipt;
use crate::costs::edits::{Edits, require_an_edit};
use crate::feeds::MAX_FEED_EDITS;
use crate::parse::limits::{MAX_EDITS, MAX_NAME_BYTES};
use crate::parse::{Findings, describe_string};

/// An update to `b` or `A` in a live session. It is applied atomically.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "CostUpdate", example = Self::example(), transform = require_an_edit)]
pub struct UpdateBody(Edits<UpdateHeader>);

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct UpdateHeader {
    #[schemars(extend("enum" = ["cost_update", null]))]
    #[expect(dead_code, reason = "the parser checks the value")]
    pub r#type: Option<String>,
    /// The target session. Required unless the URL names a session or `feed` is given.
    #[schemars(with = "Option<SessionName>")]
    pub session_id: Option<String>,
    /// Sends the update to all sessions that follow this feed, instead of to one session.
    #[schemars(with = "Option<FeedName>")]
    pub feed: Option<String>,
    /// The time at which the update was sent, as an RFC 3339 string or milliseconds since the Unix
    /// epoch. It orders the values of `inputs`. With `update_id`, it also
    /// orders the values that the sender sets, and lets the server reject
    /// a duplicate that arrives after the ID has been forgotten.
    pub timestamp: Option<Time>,
    /// The sender's name, for alarms and the history. Together with `sequence` or `update_id` it forms an idempotency key, so
    /// that a retried update is applied only once.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub source_node: Option<String>,
    pub sequence: Option<u64>,
    /// An ID for the update that is unique within `source_node`, for use as an idempotency key
    /// instead of `sequence`.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub update_id: Option<String>,
    pub propagation_depth: Option<u32>,
    #[schemars(range(min = 0, max = 1))]
    pub computation_confidence: Option<f64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Time {
    Text(String),
    Milliseconds(f64),
}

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
    /// The name of the sender, if the update has one without an idempotency key.
    pub sender: Option<Arc<str>>,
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

impl UpdateBody {
    /// Returns an example update of both `b` and `A`.
    pub fn example() -> Value {
        json!({
            "delta_costs": { "indices": [0, 2], "values": [0.01, -0.003] },
            "matrix_updates": [{ "row": 0, "col": 1, "old_value": -1, "new_value": -1.01 }],
            "source_node": "meter-7",
            "sequence": 1,
        })
    }

    /// Checks that the update has exactly one target, a consistent idempotency key and not too many
    /// edits. `url_session` is the session in the URL, if any; the body may repeat it.
    pub(super) fn validate(
        self,
        url_session: Option<SessionName>,
        findings: &mut Findings,
    ) -> Option<CostUpdate> {
        let max_edits = if self.0.header.feed.is_some() { MAX_FEED_EDITS } else { MAX_EDITS };
        let (mut header, mut delta, counts) = self.0.validate(max_edits, findings);
        findings.warn_if_present("/computation_confidence", &header.computation_confidence);

        let propagation = match header.propagation_depth {
            Some(0) => Propagation::LocalOnly,
            _ => Propagation::ToOwner,
        };
        let target = header.target(url_session, findings);
        let sent_at = header.timestamp.take().and_then(|time| time.to_microseconds(findings));
        if delta.input_edits().is_some() {
            check_input_time(sent_at, findings);
            delta.input_edits_mut().time = sent_at;
        }
        let has_key = header.sequence.is_some() || header.update_id.is_some();
        let sender = header.source_node.as_deref().filter(|_| !has_key).map(Arc::from);
        let source = header.into_source(sent_at, findings);
        let target = target?;

        let mut receipt = Receipt {
            key: source.as_ref().map(|source| source.key.clone()),
            warnings: findings.take_warnings(),
            pointer: findings.locate(""),
            counts,
            ..Receipt::default()
        };
        match &target {
            Target::Session(session) => receipt.session = url_session.is_none().then_some(*session),
            Target::Feed(feed) => receipt.feed = Some(feed.clone()),
        }
        Some(CostUpdate { target, delta, report: None, source, sender, propagation, receipt })
    }
}

impl Time {
    /// Returns the microseconds since the Unix epoch.
    pub fn to_microseconds(&self, findings: &mut Findings) -> Option<i64> {
        match self {
            Self::Milliseconds(milliseconds) => Some((1_000.0 * milliseconds) as i64),
            Self::Text(text) => parse_timestamp_micros(text).or_else(|| {
                // Without its timestamp, a late retry could be applied twice.
                let expected = "a time such as 2026-01-31T12:00:00Z, or Unix milliseconds";
                findings.reject("/timestamp", expected, describe_string(text));
                None
            }),
        }
    }
}

/// Rejects a time of inputs, in microseconds, that must have been given in seconds. The values would lose
/// against all others without an error.
pub fn check_input_time(time: Option<i64>, findings: &mut Findings) {
    /// The years 2001 to 2286 in seconds, if they are taken for milliseconds.
    const SECONDS: Range<i64> = 1_000_000_000_000..10_000_000_000_000;

    if let Some(time) = time.filter(|time| SECONDS.contains(time)) {
        let found = format!("{}, which looks like seconds", time / 1_000);
        findings.reject("/timestamp", "milliseconds since 1970, or an RFC 3339 time", found);
    }
}

impl UpdateHeader {
    fn target(&self, url_session: Option<SessionName>, findings: &mut Findings) -> Option<Target> {
        let Some(text) = &self.feed else {
            return target_session(self.session_id.as_deref(), url_session, findings)
                .map(Target::Session);
        };
        let feed = FeedName::new(text);
        if feed.is_none() {
            findings.reject("/feed", FeedName::EXPECTED, describe_string(text));
        }
        if self.session_id.is_some() || url_session.is_some() {
            findings.reject("/feed", "either a feed or a session", "both");
        }
        if self.propagation_depth == Some(0) {
            findings.reject("/propagation_depth", "at least 1 (feed updates reach all nodes)", "0");
        }
        feed.map(Target::Feed)
    }

    fn into_source(self, sent_at: Option<i64>, findings: &mut Findings) -> Option<UpdateSource> {
        let source = idempotency_key(self.source_node, self.sequence, self.update_id, findings)?;
        // Sequence numbers are already ordered, so only IDs need a timestamp.
        let sent_at = sent_at.filter(|_| matches!(source.key, UpdateKey::Id(_)));
        Some(UpdateSource { sent_at, ..source })
    }
}

/// Combines the fields or query parameters `source_node`, `sequence` and `update_id`.
pub fn idempotency_key(
    node: Option<String>,
    sequence: Option<u64>,
    id: Option<String>,
    findings: &mut Findings,
) -> Option<UpdateSource> {
    if sequence.is_some() && id.is_some() {
        findings.reject("/update_id", "either `sequence` or `update_id`", "both");
    }
    let key = sequence.map(UpdateKey::Sequence).or(id.map(|id| UpdateKey::Id(id.into())))?;
    if node.is_none() {
        let expected = "the sender's name (required with `sequence` or `update_id`)";
        findings.reject("/source_node", expected, "nothing");
    }
    Some(UpdateSource { node: node?, key, sent_at: None })
}

/// Returns the session that the field `session_id` or the URL names. If both do, they must agree.
pub(super) fn target_session(
    field: Option<&str>,
    url_session: Option<SessionName>,
    findings: &mut Findings,
) -> Option<SessionName> {
    let Some(text) = field else {
        if url_session.is_none() {
            findings.reject("/session_id", "a session ID, in the body or in the URL", "nothing");
        }
        return url_session;
    };
    let Some(session) = SessionName::new(text) else {
        findings.reject("/session_id", SessionName::EXPECTED, describe_string(text));
        return None;
    };
    if let Some(in_url) = url_session
        && in_url != session
    {
        let expected = format!("{in_url} (the session in the URL) or no `session_id`");
        findings.reject("/session_id", expected, describe_string(text));
        return None;
    }
    Some(session)
}

/// Parses an RFC 3339 timestamp into microseconds since the Unix epoch. Assumes UTC if there is no
/// offset, and returns `None` for other formats.
pub(crate) fn parse_timestamp_micros(text: &str) -> Option<i64> {
    let with_zone = text.parse::<jiff::Timestamp>();
    let time = with_zone.or_else(|_| {
        let local: jiff::civil::DateTime = text.parse()?;
        jiff::tz::TimeZone::UTC.to_timestamp(local)
    });
    Some(time.ok()?.as_microsecond())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weir_solver::Change;

    use super::*;
    use crate::costs::read_line;
    use crate::problem::ProblemKind;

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
        let entry = |entry: &crate::problem::ProblemEntry| {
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
        assert_eq!(sent_at("null"), None);
    }

    #[test]
    fn errors_have_json_pointers() {
        let cases: [(&str, &[&str]); 14] = [
            (r#"{"set_matix": {}}"#, &["/set_matix"]),
            (
                r#"{"set_matrix": {"rows": [0, 1], "cols": [0], "values": [1, 2]}}"#,
                &["/set_matrix/cols"],
            ),
            ("{}", &["/delta_costs"]),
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
                &["/matrix_updates/0/row", "/matrix_updates/0/new_value"],
            ),
            (
                r#"{"b_updates": [{"index": 1, "new_value": 2}, {"old_value": 1}]}"#,
                &["/b_updates/1/index", "/b_updates/1/new_value"],
            ),
            (r#"{"matrix_updates": [], "sequence": 1}"#, &["/source_node"]),
            (
                r#"{"matrix_updates": [], "sequence": 1, "update_id": "", "source_node": 5}"#,
                &["/update_id", "/source_node"],
            ),
            (
                r#"{"type": "cost_rumour", "matrix_updates": [], "computation_confidence": 2,
                    "session_id": "00000000-0000-4000-8000-000000000000", "sequence": 1}"#,
                &["/type", "/computation_confidence", "/session_id", "/source_node"],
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
        let problem = read_line(b"{\"\xff\": 1}", None).unwrap_err().problem;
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

    /// Encodes an update as JSON. Its additions must precede its assignments.
    fn to_json(delta: &Update) -> String {
        let mut indices = vec![];
        let mut values = vec![];
        let mut assignments = vec![];
        for edit in delta.b().iter() {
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

        let entries = delta.entries();
        let entries = entries.iter().map(|edit| match edit.change {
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
