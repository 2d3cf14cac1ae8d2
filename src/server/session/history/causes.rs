//! Why an output has changed between two points of a history, and who has made each change.

use std::collections::BTreeMap;

use weir_policy::ids::{SessionName, SystemVersion};
use weir_policy::request_memory::Reservation;
use weir_protocol::history::{Cause, CausesResponse, OutputAtVersion, PastPoint, Provenance};
use weir_protocol::problem::ProblemKind;
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::advanced::{AssignedValue, Contribution, Explanation, Subject, explain};
use weir_solver::{CsrMatrix, Network, Options, WhatIf};

use super::{Entry, EntryKind, HistoryError, HistoryReader, PastState};
use crate::error::NodeError;

/// Memory for remembering the last edit of one subject, with long names.
const BYTES_PER_SUBJECT: u64 = 1_024;
/// Memory for the term and the contribution of one entry, edge or input.
const BYTES_PER_TERM: u64 = 256;

#[derive(Debug, Clone)]
pub struct CausesQuery {
    pub session: SessionName,
    pub output: String,
    pub at: PastPoint,
    pub since: PastPoint,
    pub limit: usize,
    /// The ID and the time of the alarm that is to be explained, if any.
    pub alarm: Option<(u64, Timestamp)>,
}

/// The last version that has edited each subject. Meters repeat their values, and a repetition does not count.
#[derive(Default)]
struct LastEdits {
    by_subject: BTreeMap<Subject, LastEdit>,
    /// The last replacement, which has edited everything that later updates have not.
    replacement: Option<(SystemVersion, Provenance)>,
}

struct LastEdit {
    origin: (SystemVersion, Provenance),
    value: Option<AssignedValue>,
}

impl LastEdits {
    fn record(&mut self, entry: &Entry, network: Option<&Network>) {
        let edit = || (entry.version, entry.provenance.clone());
        match &entry.kind {
            EntryKind::Update(update) => {
                for (subject, value) in Subject::edited_by(&update.delta, network) {
                    let last_value = self.by_subject.get(&subject).and_then(|last| last.value);
                    if value.is_none() || value != last_value {
                        self.by_subject.insert(subject, LastEdit { origin: edit(), value });
                    }
                }
            }
            EntryKind::System { follows_gap, .. } => {
                self.by_subject.clear();
                self.replacement = (!follows_gap).then(edit);
            }
            EntryKind::Restore => {}
        }
    }

    fn describe(&self, Contribution { subject, before, after, amount }: Contribution) -> Cause {
        let origin = self.by_subject.get(&subject).map(|last| &last.origin);
        let (system_version, provenance) = origin.or(self.replacement.as_ref()).cloned().unzip();
        let Subject { kind, name } = subject;
        Cause { kind, name, before, after, contribution: amount, system_version, provenance }
    }
}

impl HistoryReader {
    /// Answers `query`. It costs the replay between both points, and up to two
    /// factorizations. `reserve_solver` adds a solver to a reservation, and returns the limit for its factors.
    ///
    /// # Errors
    /// Fails like [`state_at`](Self::state_at), or if a version lacks the output or cannot be factorized.
    pub fn causes(
        &mut self,
        query: &CausesQuery,
        mut edit_memory: Reservation,
        reserve_solver: impl Fn(&mut Reservation, &CsrMatrix) -> Result<u64, NodeError>,
    ) -> Result<CausesResponse, NodeError> {
        let earlier = self.state_at(query.since)?;
        if !query.at.includes(earlier.version(), earlier.provenance.time) {
            return Err(HistoryError::Reversed { since: query.since, at: query.at }.into());
        }

        let mut edits = LastEdits::default();
        self.memory.grow(earlier.record.encoding_bytes())?;
        let later = self.advance(Some(earlier.clone()), query.at, |entry, network| {
            edits.record(entry, network);
            Ok(edit_memory.resize(BYTES_PER_SUBJECT * edits.by_subject.len() as u64)?)
        })?;
        // A restored backup numbers its versions from the start.
        if let Some((id, time)) = query.alarm
            && !PastPoint::Time(time).includes(later.version(), later.provenance.time)
        {
            return Err(HistoryError::ForeignAlarm(id).into());
        }

        let [before_at, after_at] =
            [&earlier, &later].map(|state| (state.version(), state.provenance.time));
        let earlier = self.factorize(earlier, None, &reserve_solver)?;
        let later = self.factorize(later, Some(&earlier), &reserve_solver)?;
        let Explanation { before, after, mut contributions, error_bound } =
            explain(&earlier, &later, &query.output, &self.cancel).map_err(name_the_output)?;

        let omitted = contributions.split_off(query.limit.min(contributions.len()));
        let at_version =
            |(system_version, time), output| OutputAtVersion { system_version, time, output };
        Ok(CausesResponse {
            session_id: query.session,
            before: at_version(before_at, before),
            after: at_version(after_at, after),
            causes: contributions.into_iter().map(|found| edits.describe(found)).collect(),
            omitted: omitted.len(),
            omitted_contribution: omitted.iter().map(|found| found.amount).sum::<f64>() + 0.0,
            error_bound,
        })
    }

    fn factorize(
        &mut self,
        state: PastState,
        previous: Option<&WhatIf>,
        reserve_solver: impl Fn(&mut Reservation, &CsrMatrix) -> Result<u64, NodeError>,
    ) -> Result<WhatIf, NodeError> {
        let system = state.into_system();
        let named = system
            .network
            .as_ref()
            .map_or(0, |network| network.edge_count() + network.inputs().len());
        let has_edges = system.network.as_ref().is_some_and(Network::has_edges);
        let terms = system.b.len() + named + if has_edges { 0 } else { system.matrix.nnz() };
        self.memory.grow(BYTES_PER_TERM * terms as u64)?;

        let before = self.memory.bytes();
        let max_memory_bytes = reserve_solver(&mut self.memory, &system.matrix)?;
        let options = Options { max_memory_bytes, ..Options::default() };
        let what_if = WhatIf::with_previous(
            previous,
            (system.matrix, system.b),
            system.network,
            &options,
            &self.cancel,
        )?;
        self.memory.resize(before + what_if.memory_bytes())?;
        Ok(what_if)
    }
}

/// Words the error for an unknown output, which the solver places in a list that this query lacks.
fn name_the_output(error: weir_solver::Error) -> NodeError {
    match error.into() {
        NodeError::Selection(unknown) => {
            let suggestion = unknown.closest.map(|name| format!("; did you mean `{name}`?"));
            let detail = format!(
                "?output: expected an edge or output that both versions have, found {}{}",
                unknown.found,
                suggestion.unwrap_or_default()
            );
            NodeError::Solver { kind: ProblemKind::UnknownName, detail }
        }
        error => error,
    }
}
