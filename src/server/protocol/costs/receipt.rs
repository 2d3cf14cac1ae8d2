//! The request metadata that is retained while an update is applied, and the problems that are
//! built from it if the update is rejected.

use weir_policy::idempotency::{MIN_ID_RETENTION, MIN_IDS, Watermark};
use weir_policy::ids::{FeedName, FeedPosition, SessionName, SystemVersion, UpdateKey};
use weir_solver::advanced::{EditError, MAX_VALUE, UpdateError, UpdateField};
use weir_solver::{NetworkError, NetworkField};

use crate::costs::edits::EditCounts;
use crate::json::{FieldError, FieldErrors};
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};

const NEW_KEY_HINT: &str = "send each new update with a new `sequence` or `update_id`";

/// The data needed to acknowledge an update: its target, idempotency key, warnings and position in
/// the request.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Receipt {
    /// The session that an update's `session_id` field names, to be echoed in its acknowledgement.
    /// `None` if the URL names the session, or if there is none.
    pub session: Option<SessionName>,
    pub feed: Option<FeedName>,
    pub key: Option<UpdateKey>,
    pub warnings: Vec<Warning>,
    /// Whether the system, including this update, was solved when the wait ended. `None` unless the
    /// client asked to wait.
    pub settled: Option<bool>,
    /// JSON pointer to the update within the request body, such as `/7` in an array. It prefixes
    /// the locations of the update's errors.
    pub pointer: String,
    pub counts: EditCounts,
    pub layout: Layout,
    /// The number of the update's values that were skipped, because there are newer ones.
    pub superseded: usize,
}

/// Where a request has the values of inputs and their timestamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Layout {
    /// In the fields of an update or a report.
    #[default]
    Fields,
    /// The values are the whole body, and the timestamp is in the URL.
    InputValues,
}

impl Layout {
    pub(super) fn inputs_pointer(self) -> &'static str {
        match self {
            Self::Fields => "/inputs",
            Self::InputValues => "",
        }
    }

    pub(super) fn timestamp_pointer(self) -> &'static str {
        match self {
            Self::Fields => "/timestamp",
            Self::InputValues => "?timestamp",
        }
    }
}

/// Whether the problem for a rejected update may reveal current values of `A` and `b`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CurrentValues {
    Shown,
    /// The sender lacks the `read` permission.
    Hidden,
}

impl Receipt {
    /// Returns the problem for an update with rejected edits: 409 if all errors are stale
    /// `old_value`s, otherwise 422.
    pub fn edit_problem(&self, errors: &[UpdateError], values: CurrentValues) -> Problem {
        let is_stale = |error: &UpdateError| matches!(error.error, EditError::Stale { .. });
        let is_too_large =
            |error: &UpdateError| matches!(error.error, EditError::TooManyEntries { .. });
        let kind = if errors.iter().all(is_stale) {
            ProblemKind::StaleCosts
        } else if errors.iter().all(is_too_large) {
            ProblemKind::TooManyEntries
        } else {
            ProblemKind::InvalidCosts
        };

        let mut field_errors = FieldErrors::default();
        for error in errors {
            field_errors.push(self.locate(error, values));
        }
        let mut problem = Problem::from_field_errors(kind, &field_errors);
        for (entry, error) in problem.errors.iter_mut().zip(errors) {
            entry.current = current_value(&error.error).filter(|_| values == CurrentValues::Shown);
        }

        match (kind, values) {
            (ProblemKind::StaleCosts, CurrentValues::Hidden) => problem.with_hint(
                "omit `old_value` to overwrite unconditionally, or use a key with the `read` \
                 permission to receive the current value",
            ),
            (ProblemKind::StaleCosts, CurrentValues::Shown) => problem.with_hint(
                "retry with `old_value` set to `current`, or omit `old_value` to overwrite \
                     unconditionally",
            ),
            _ => problem,
        }
    }

    /// Returns the problem for an update whose labels, edges or outputs do not fit the system.
    pub fn network_problem(&self, error: &NetworkError, values: CurrentValues) -> Problem {
        // A suggestion would let a caller who may not read the system enumerate its names.
        let closest = error.closest.clone().filter(|_| values == CurrentValues::Shown);
        let error = &NetworkError { closest, ..error.clone() };

        let index = error.index;
        let edit = match error.field {
            NetworkField::BEdits => self.locate_edit(UpdateField::B, index, "index"),
            NetworkField::Entries => self.locate_edit(UpdateField::Entries, index, ""),
            NetworkField::EdgeEdits
            | NetworkField::NewOutputs
            | NetworkField::Outputs
            | NetworkField::LimitEdits
            | NetworkField::RemoveEdges
            | NetworkField::RemoveNodes
            | NetworkField::AddNodes
            | NetworkField::RemoveInputs
            | NetworkField::AddInputs
            | NetworkField::NewGround => format!("/{}/{index}", error.field.as_str()),
            NetworkField::Labels | NetworkField::Ground | NetworkField::Edges | NetworkField::B => {
                String::new()
            }
            // The edges are given as columns, so no pointer selects one of them.
            NetworkField::AddEdges => "/add_edges".to_owned(),
            NetworkField::Inputs | NetworkField::InputValues => {
                self.layout.inputs_pointer().to_owned()
            }
            NetworkField::Selection => format!("/local_costs/indices/{index}"),
        };

        let pointer = format!("{}{edit}", self.pointer);
        let mut problem = Problem::from_network_error(ProblemKind::InvalidCosts, pointer, error);
        if error.field == NetworkField::AddEdges {
            // Unlike the pointer, this has the position of the edge.
            problem.detail = error.to_string();
        }
        problem
    }

    /// Returns the problem for an idempotency key that was already used by a different update,
    /// applied as `version`.
    pub fn key_conflict(&self, version: SystemVersion) -> Problem {
        let expected = format!(
            "an unused idempotency key, or the same content as the update applied as version {}",
            version.0
        );
        self.key_problem(ProblemKind::IdempotencyConflict, expected).with_hint(NEW_KEY_HINT)
    }

    /// Returns the problem for an idempotency key that was already used by a different update, at
    /// `position` in the feed.
    pub fn feed_key_conflict(&self, position: FeedPosition) -> Problem {
        let expected = format!(
            "an unused idempotency key, or the same content as the update at position {}",
            position.0
        );
        self.key_problem(ProblemKind::IdempotencyConflict, expected).with_hint(NEW_KEY_HINT)
    }

    /// Returns the problem for an update whose `sequence` or `timestamp` is at or below its
    /// sender's `watermark`, where duplicates can no longer be detected. `Watermark::MAX` means
    /// that the session cannot track another sender.
    pub fn too_old(&self, watermark: Watermark) -> Problem {
        let expected = match (&self.key, watermark.sequence) {
            _ if watermark == Watermark::MAX => {
                "a `source_node` that the session already tracks (it cannot track any more)"
                    .to_owned()
            }
            (Some(UpdateKey::Sequence(_)), Some(sequence)) => {
                format!("a sequence number greater than {sequence}")
            }
            _ => "a later `timestamp`".to_owned(),
        };
        self.key_problem(ProblemKind::UpdateTooOld, expected).with_hint(
            "if this update is new, send it with a different `source_node`; a sender needs a new \
             name after its clock or sequence numbers are reset",
        )
    }

    /// Returns the problem for an update with a new `update_id` when no more IDs can be tracked.
    pub fn too_many_ids(&self) -> Problem {
        let expected = format!(
            "at most {MIN_IDS} new update IDs in {} s, or fewer on a server with little memory",
            MIN_ID_RETENTION.as_secs()
        );
        self.key_problem(ProblemKind::TooManyUpdates, expected)
            .with_retry_after(MIN_ID_RETENTION)
            .with_hint("use `sequence` instead of `update_id`; sequence numbers have no such limit")
    }

    fn key_problem(&self, kind: ProblemKind, expected: String) -> Problem {
        let (field, found) = match &self.key {
            Some(UpdateKey::Sequence(sequence)) => ("sequence", sequence.to_string()),
            Some(UpdateKey::Id(id)) => ("update_id", format!("`{id}`")),
            None => ("", "none".to_owned()),
        };
        let pointer = format!("{}/{field}", self.pointer);
        Problem::at(kind, pointer, expected, found)
    }

    /// Returns the pointer, within the update, to the edit `index` of `b` or `A`. `part` is a field of
    /// an item of `b_updates` or `matrix_updates`, or empty for the whole edit.
    pub(super) fn locate_edit(&self, field: UpdateField, index: usize, part: &str) -> String {
        let EditCounts { delta_costs, b_updates, delta_matrix, matrix_updates } = self.counts;
        let (additions_field, items_field, assignments_field) = match field {
            UpdateField::B => ("delta_costs", "b_updates", "set_costs"),
            UpdateField::Entries => ("delta_matrix", "matrix_updates", "set_matrix"),
        };
        let (additions, items) = match field {
            UpdateField::B => (delta_costs, b_updates),
            UpdateField::Entries => (delta_matrix, matrix_updates),
        };

        // An update has the edits of these three fields in this order.
        if index < additions {
            return locate_in_arrays(additions_field, index, part);
        }
        let item = index - additions;
        if item >= items {
            locate_in_arrays(assignments_field, item - items, part)
        } else if part.is_empty() {
            format!("/{items_field}/{item}")
        } else {
            format!("/{items_field}/{item}/{part}")
        }
    }

    fn locate(&self, error: &UpdateError, values: CurrentValues) -> FieldError {
        let UpdateError { field, index, error } = error;
        let row = if *field == UpdateField::Entries { "row" } else { "index" };
        let pointer_to = |part: &str| self.locate_edit(*field, *index, part);
        let is_hidden = values == CurrentValues::Hidden;

        let (pointer, expected, found) = match error {
            EditError::Stale { expected, .. } if is_hidden => {
                (pointer_to("old_value"), "the current value".to_owned(), expected.to_string())
            }
            // Both errors hold a value from which the current one can be computed.
            EditError::Overflow { .. } | EditError::TooLarge { .. } if is_hidden => (
                pointer_to("new_value"),
                format!("a resulting magnitude of at most {MAX_VALUE:e}"),
                "a larger one".to_owned(),
            ),
            EditError::RowOutOfRange { row: found, order } => {
                (pointer_to(row), format!("a row index less than {order}"), found.to_string())
            }
            EditError::ColOutOfRange { col, order } => {
                (pointer_to("col"), format!("a column index less than {order}"), col.to_string())
            }
            EditError::NotFinite { value } => {
                (pointer_to("new_value"), "a finite number".to_owned(), value.to_string())
            }
            EditError::OldValueNotFinite { value } => {
                (pointer_to("old_value"), "a finite number".to_owned(), value.to_string())
            }
            EditError::Stale { current, expected } => (
                pointer_to("old_value"),
                format!("{current} (the current value)"),
                expected.to_string(),
            ),
            EditError::Overflow { current, added } => (
                pointer_to("new_value"),
                format!(
                    "a number that does not overflow when added to the current value {current}"
                ),
                added.to_string(),
            ),
            EditError::TooLarge { value } => (
                pointer_to("new_value"),
                format!("a resulting magnitude of at most {MAX_VALUE:e}"),
                format!("{value:e}"),
            ),
            EditError::TooManyEntries { max_entries } => (
                pointer_to(""),
                format!("at most {max_entries} stored matrix entries (the memory limit)"),
                "more".to_owned(),
            ),
        };
        FieldError { pointer: format!("{}{pointer}", self.pointer), expected, found }
    }
}

/// Works like [`Receipt::locate_edit`] within a `field` that has one array for each `part`.
fn locate_in_arrays(field: &str, index: usize, part: &str) -> String {
    match part {
        "" => format!("/{field}"),
        "index" => format!("/{field}/indices/{index}"),
        "row" | "col" => format!("/{field}/{part}s/{index}"),
        _ => format!("/{field}/values/{index}"),
    }
}

fn current_value(error: &EditError) -> Option<f64> {
    match error {
        EditError::Stale { current, .. } | EditError::Overflow { current, .. } => Some(*current),
        EditError::RowOutOfRange { .. }
        | EditError::ColOutOfRange { .. }
        | EditError::NotFinite { .. }
        | EditError::OldValueNotFinite { .. }
        | EditError::TooLarge { .. }
        | EditError::TooManyEntries { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update_error(field: UpdateField, index: usize, update_error: EditError) -> UpdateError {
        UpdateError { field, index, error: update_error }
    }

    fn pointers(problem: &Problem) -> Vec<&str> {
        problem.errors.iter().map(|entry| entry.pointer.as_str()).collect()
    }

    #[test]
    fn edit_errors_point_into_the_request() {
        let counts =
            EditCounts { delta_costs: 2, b_updates: 2, delta_matrix: 0, matrix_updates: 3 };
        let receipt = Receipt { counts, pointer: "/7".into(), ..Receipt::default() };
        let row = EditError::RowOutOfRange { row: 9, order: 3 };
        let overflow = EditError::Overflow { current: f64::MAX, added: f64::MAX };
        let stale = EditError::Stale { current: 1.5, expected: 2.5 };

        let problem = receipt.edit_problem(
            &[
                update_error(UpdateField::B, 1, row),
                update_error(UpdateField::B, 0, overflow),
                update_error(UpdateField::B, 2, row),
                update_error(UpdateField::B, 3, stale),
                update_error(UpdateField::Entries, 0, row),
                update_error(
                    UpdateField::Entries,
                    1,
                    EditError::ColOutOfRange { col: 9, order: 3 },
                ),
                update_error(UpdateField::Entries, 2, EditError::TooManyEntries { max_entries: 4 }),
                update_error(UpdateField::Entries, 4, row),
            ],
            CurrentValues::Shown,
        );

        assert_eq!(problem.kind, ProblemKind::InvalidCosts);
        assert_eq!(
            pointers(&problem),
            [
                "/7/delta_costs/indices/1",
                "/7/delta_costs/values/0",
                "/7/b_updates/0/index",
                "/7/b_updates/1/old_value",
                "/7/matrix_updates/0/row",
                "/7/matrix_updates/1/col",
                "/7/matrix_updates/2",
                "/7/set_matrix/rows/1",
            ]
        );
        assert_eq!(problem.errors[3].current, Some(1.5));
    }

    #[test]
    fn stale_value_conflict_reports_current_value() {
        let stale = EditError::Stale { current: 1.51, expected: 1.5 };
        let counts = EditCounts { matrix_updates: 1, ..EditCounts::default() };
        let problem = Receipt { counts, ..Receipt::default() }
            .edit_problem(&[update_error(UpdateField::Entries, 0, stale)], CurrentValues::Shown);
        assert_eq!(problem.kind, ProblemKind::StaleCosts);
        let document: serde_json::Value = serde_json::from_slice(&problem.to_json()).unwrap();
        assert_eq!(document["errors"][0]["current"], 1.51);
        assert_eq!(document["errors"][0]["found"], "1.5");
        assert_eq!(document["errors"][0]["pointer"], "/matrix_updates/0/old_value");
    }
}
