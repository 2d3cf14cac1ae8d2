//! Why an output has changed between two points of a history, and who has made each change.

use std::collections::BTreeMap;

use weir_policy::ids::{SessionName, SystemVersion};
use weir_policy::request_memory::Reservation;
use weir_protocol::history::{Cause, CausesResponse, OutputAtVersion, PastPoint, Provenance};
use weir_protocol::problem::ProblemKind;
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::advanced::{Contribution, Explanation, Subject, SubjectState, explain};
use weir_solver::{CsrMatrix, Network, Options, WhatIf};

use super::past::Step;
use super::{HistoryError, HistoryReader, PastState};
use crate::error::NodeError;

/// Memory for remembering the last change of one subject, with long names.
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

/// The last version that has changed each of some subjects. A meter that repeats its value changes nothing,
/// and neither does a replacement that has the same value.
struct LastChanges(BTreeMap<Subject, LastChange>);

#[derive(Default)]
struct LastChange {
    state: Option<SubjectState>,
    origin: Option<(SystemVersion, Provenance)>,
}

impl LastChanges {
    fn of(contributions: &[Contribution]) -> Self {
        let unchanged = |found: &Contribution| (found.subject.clone(), LastChange::default());
        Self(contributions.iter().map(unchanged).collect())
    }

    fn record(&mut self, Step { system, update, origin }: Step<'_>, later: &Network) {
        let edited = update.and_then(|update| system.subjects_of(update, later));
        for subject in edited.unwrap_or_else(|| self.0.keys().cloned().collect()) {
            let Some(last) = self.0.get_mut(&subject) else { continue };
            let state = system.state_of(&subject, later);
            if state != last.state {
                let origin = origin.map(|(version, provenance)| (version, provenance.clone()));
                *last = LastChange { state, origin };
            }
        }
    }

    fn describe(&self, Contribution { subject, before, after, amount }: Contribution) -> Cause {
        let (system_version, provenance) = self.0[&subject].origin.clone().unzip();
        let Subject { kind, name, .. } = subject;
        Cause { kind, name, before, after, contribution: amount, system_version, provenance }
    }
}

impl HistoryReader {
    /// Answers `query`. It costs two replays up to the later point, and up to two
    /// factorizations. `reserve_solver` adds a solver to a reservation, and returns the limit for its factors.
    ///
    /// # Errors
    /// Fails like [`state_at`](Self::state_at), or if a version lacks the output or cannot be factorized.
    pub fn causes(
        &mut self,
        query: &CausesQuery,
        reserve_solver: impl Fn(&mut Reservation, &CsrMatrix) -> Result<u64, NodeError>,
    ) -> Result<CausesResponse, NodeError> {
        let earlier = self.state_at(query.since)?;
        if !query.at.includes(earlier.version(), earlier.provenance.time) {
            return Err(HistoryError::Reversed { since: query.since, at: query.at }.into());
        }

        self.memory.grow(earlier.record.encoding_bytes())?;
        let later = self.advance(Some(earlier.clone()), query.at, |_| {})?;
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
        let changes =
            self.last_changes(&contributions, later.network(), before_at.0, after_at.0)?;
        let at_version =
            |(system_version, time), output| OutputAtVersion { system_version, time, output };
        Ok(CausesResponse {
            session_id: query.session,
            before: at_version(before_at, before),
            after: at_version(after_at, after),
            causes: contributions.into_iter().map(|found| changes.describe(found)).collect(),
            omitted: omitted.len(),
            omitted_contribution: omitted.iter().map(|found| found.amount).sum::<f64>() + 0.0,
            error_bound,
        })
    }

    /// Replays the versions up to `at` again, now that the subjects that matter are known.
    fn last_changes(
        &mut self,
        contributions: &[Contribution],
        later: &Network,
        since: SystemVersion,
        at: SystemVersion,
    ) -> Result<LastChanges, NodeError> {
        self.memory.grow(BYTES_PER_SUBJECT * contributions.len() as u64)?;
        let mut changes = LastChanges::of(contributions);
        self.seek(PastPoint::Version(since))?;
        self.advance(None, PastPoint::Version(at), |step| {
            let origin = step.origin.filter(|(version, _)| *version > since);
            changes.record(Step { origin, ..step }, later);
        })?;
        Ok(changes)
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
