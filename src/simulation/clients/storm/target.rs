//! The updates that all storms send to one session, and what their senders know of each. The session's
//! client includes them in its final check.
//!
//! Every edit adds the same amount to an entry of `b` or of the diagonal. A difference from the expected
//! system therefore shows how many updates are missing or surplus.

use std::cell::RefCell;
use std::fmt;
use std::ops::Range;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_protocol::costs::read_line;
use weir_runtime::moment::Moment;
use weir_runtime::watched::Watched;
use weir_session::solve::SourcedUpdate;
use weir_solver::{Change, Update};

use crate::checks::findings::CheckFailure;
use crate::checks::reference_model::ReferenceModel;
use crate::clients::acknowledgement::Acknowledgement;
use crate::scenario::storm_plan::StormPlan;
use crate::trace::request_log::RequestId;

/// What each edit adds. The amounts of the other senders are no multiples of it.
const STEP: f64 = 0.001_37;

/// Largest distance from a whole number of steps at which a difference is attributed to a storm.
const STEP_TOLERANCE: f64 = 1e-4;

/// A session as the storms see it.
pub(crate) struct StormTarget {
    name: String,
    /// The rows that storms may change.
    rows: Range<usize>,
    updates: RefCell<Vec<StormUpdate>>,
    progress: Watched<Progress>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// The session whose stream the client is following.
    session: Option<SessionId>,
    /// Number of storms that have not ended.
    storms: usize,
}

/// The position of an update among those of its target, which is also its idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpdateIndex(usize);

struct StormUpdate {
    request: RequestId,
    /// The offset in `rows` of the first edit. The others follow it cyclically.
    offset: usize,
    /// Number of edits of `b`.
    costs: usize,
    /// Number of edits of the diagonal.
    entries: usize,
    first_attempt: Option<FirstAttempt>,
    status: Status,
}

#[derive(Clone, Copy)]
struct FirstAttempt {
    session: SessionId,
    sent_at: Moment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// It was never sent, or every attempt was rejected.
    NotApplied,
    InDoubt,
    Accepted(Acknowledgement),
}

impl fmt::Display for UpdateIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "update {}", self.0 + 1)
    }
}

impl StormTarget {
    /// Creates the target for a system of `order` unknowns, whose first `reserved_rows` belong to agents.
    pub(crate) fn new(name: &str, order: usize, reserved_rows: usize) -> Self {
        Self {
            name: name.to_owned(),
            // If all rows are reserved, the updates are out of range, and are rejected.
            rows: reserved_rows..order.max(reserved_rows + 1),
            updates: RefCell::default(),
            progress: Watched::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.progress.borrow().session
    }

    /// Directs the updates that have not been sent yet to `session`. Without one, they wait.
    pub(crate) fn set_session(&self, session: Option<SessionId>) {
        let progress = *self.progress.borrow();
        self.progress.replace(Progress { session, ..progress });
    }

    /// Returns the number of rows at the start of the system that storms leave alone.
    pub(crate) fn reserved_rows(&self) -> usize {
        self.rows.start
    }

    pub(crate) fn expect_storm(&self) {
        let progress = *self.progress.borrow();
        self.progress.replace(Progress { storms: progress.storms + 1, ..progress });
    }

    pub(super) fn end_storm(&self) {
        let progress = *self.progress.borrow();
        self.progress.replace(Progress { storms: progress.storms - 1, ..progress });
    }

    /// Waits until all storms on the session have ended. Returns `false` if the session ends or is lost
    /// first.
    pub(crate) async fn await_calm(&self) -> bool {
        let is_over = |progress: &Progress| progress.storms == 0 || progress.session.is_none();
        self.progress
            .wait_for(|progress| is_over(progress).then_some(progress.session.is_some()))
            .await
    }

    /// Returns the number of edits in an update of `storm`. No update changes an entry twice.
    pub(super) fn edits_per_update(&self, storm: &StormPlan) -> usize {
        self.edit_count(storm.costs) + self.edit_count(storm.entries)
    }

    fn edit_count(&self, planned: u32) -> usize {
        self.rows.len().min(planned as usize)
    }

    pub(super) fn add_update(
        &self,
        storm: &StormPlan,
        request: RequestId,
        rng: &mut ChaCha8Rng,
    ) -> UpdateIndex {
        let updates = &mut *self.updates.borrow_mut();
        updates.push(StormUpdate {
            request,
            offset: rng.random_range(0..self.rows.len()),
            costs: self.edit_count(storm.costs),
            entries: self.edit_count(storm.entries),
            first_attempt: None,
            status: Status::NotApplied,
        });
        UpdateIndex(updates.len() - 1)
    }

    pub(crate) fn status(&self, index: UpdateIndex) -> Status {
        self.updates.borrow()[index.0].status
    }

    pub(crate) fn set_status(&self, index: UpdateIndex, status: Status) {
        self.updates.borrow_mut()[index.0].status = status;
    }

    pub(crate) fn request(&self, index: UpdateIndex) -> RequestId {
        self.updates.borrow()[index.0].request
    }

    pub(crate) fn first_sent_at(&self, index: UpdateIndex) -> Moment {
        self.updates.borrow()[index.0].first_attempt.expect("the update has been sent").sent_at
    }

    /// Puts an update in doubt, and returns its session and its line. A retry goes to the session of the
    /// first attempt. Returns `None` if there is none, and no session is open.
    pub(super) fn send(&self, index: UpdateIndex, now: Moment) -> Option<(SessionId, String)> {
        let earlier = self.updates.borrow()[index.0].first_attempt;
        let first = match earlier {
            Some(first) => first,
            None => FirstAttempt { session: self.session()?, sent_at: now },
        };
        self.updates.borrow_mut()[index.0].first_attempt = Some(first);
        self.set_status(index, Status::InDoubt);
        Some((first.session, self.line(index, first.session)))
    }

    /// Returns an update as a line of the NDJSON update stream.
    fn line(&self, index: UpdateIndex, session: SessionId) -> String {
        let update = &self.updates.borrow()[index.0];
        let mut line = json!({
            "session_id": session.to_string(),
            "source_node": "storm",
            "update_id": index.0.to_string(),
        });
        if update.costs > 0 {
            let rows = self.rows_from(update.offset, update.costs);
            line["delta_costs"] = json!({ "indices": rows, "values": vec![STEP; update.costs] });
        }
        if update.entries > 0 {
            let rows = self.rows_from(update.offset, update.entries);
            line["delta_matrix"] =
                json!({ "rows": rows, "cols": rows, "values": vec![STEP; update.entries] });
        }
        line.to_string()
    }

    fn rows_from(&self, offset: usize, count: usize) -> Vec<usize> {
        (offset..offset + count).map(|offset| self.rows.start + offset % self.rows.len()).collect()
    }

    /// Returns the updates that were sent to `session`.
    fn sent_to(&self, session: SessionId) -> Vec<UpdateIndex> {
        let updates = self.updates.borrow();
        let is_sent = |index: &usize| {
            updates[*index].first_attempt.is_some_and(|first| first.session == session)
        };
        (0..updates.len()).filter(is_sent).map(UpdateIndex).collect()
    }

    /// Returns the updates that a state of `epoch` may or may not include, ready to be sent again.
    pub(crate) fn unconfirmed(
        &self,
        session: SessionId,
        epoch: u64,
    ) -> Vec<(UpdateIndex, SourcedUpdate)> {
        let is_unconfirmed = |index: &UpdateIndex| match self.status(*index) {
            Status::NotApplied => false,
            Status::InDoubt => true,
            Status::Accepted(acknowledgement) => !acknowledgement.must_survive(epoch),
        };
        let prepare = |index| {
            let parsed = read_line(self.line(index, session).as_bytes(), None);
            let parsed = parsed.expect("a storm sends valid lines");
            (index, SourcedUpdate::new(parsed.delta, parsed.source))
        };
        self.sent_to(session).into_iter().filter(is_unconfirmed).map(prepare).collect()
    }

    /// Returns whether `session` has acknowledged an update as durable.
    pub(crate) fn has_durable_update(&self, session: SessionId) -> bool {
        let is_durable = |index| {
            matches!(self.status(index), Status::Accepted(Acknowledgement { is_durable: true, .. }))
        };
        self.sent_to(session).into_iter().any(is_durable)
    }

    /// Returns the updates that `session` has accepted, with their versions.
    pub(crate) fn accepted(&self, session: SessionId) -> Vec<(SystemVersion, Update)> {
        let describe = |index| match self.status(index) {
            Status::Accepted(acknowledgement) => Some((acknowledgement.version, self.edits(index))),
            Status::NotApplied | Status::InDoubt => None,
        };
        self.sent_to(session).into_iter().filter_map(describe).collect()
    }

    /// Returns the update with the idempotency key `id`, if it was sent to `session`.
    pub(crate) fn find(&self, session: SessionId, id: &str) -> Option<Update> {
        let index: usize = id.parse().ok()?;
        let first = self.updates.borrow().get(index)?.first_attempt?;
        (first.session == session).then(|| self.edits(UpdateIndex(index)))
    }

    fn edits(&self, index: UpdateIndex) -> Update {
        let StormUpdate { offset, costs, entries, .. } = self.updates.borrow()[index.0];
        let mut update = Update::default();
        for row in self.rows_from(offset, costs) {
            update.edit_b(row, Change::Add(STEP), None);
        }
        for row in self.rows_from(offset, entries) {
            update.edit_entry(row, row, Change::Add(STEP), None);
        }
        update
    }
}

/// Returns the first entry in which a session's system differs from the expected one by updates of a
/// storm.
pub(crate) fn find_miscounted_updates(
    found: &ReferenceModel,
    expected: &ReferenceModel,
) -> Option<CheckFailure> {
    (0..found.order().min(expected.order())).find_map(|row| {
        let in_b = miscount(found.cost(row) - expected.cost(row), || format!("b[{row}]"));
        let difference = found.diagonal(row) - expected.diagonal(row);
        in_b.or_else(|| miscount(difference, || format!("A[{row}, {row}]")))
    })
}

/// Describes `difference` as surplus or missing updates, if it is a nonzero multiple of [`STEP`].
fn miscount(difference: f64, entry: impl Fn() -> String) -> Option<CheckFailure> {
    let steps = difference / STEP;
    let count = steps.round();
    if count == 0.0 || (steps - count).abs() > STEP_TOLERANCE {
        None
    } else if count > 0.0 {
        let detail = format!(
            "{} has {count} more of a storm's updates than were accepted, so one was applied twice or \
             despite its rejection",
            entry()
        );
        Some((Invariant::UpdatesApplyOnce, detail))
    } else {
        let detail = format!("{} lacks {} of a storm's accepted updates", entry(), -count);
        Some((Invariant::AcknowledgedUpdatesSurvive, detail))
    }
}
