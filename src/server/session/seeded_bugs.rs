//! Seeded bugs that the simulator must detect, implemented as filters on a session's inputs and
//! effects. They are active only in debug builds.

use std::mem;
use std::sync::Arc;

use tokio::sync::oneshot;
use weir_policy::ids::FrameSequence;
use weir_policy::reports::Reports;
use weir_policy::reports::membership::Interruptions;
use weir_policy::verification::RowFaults;
use weir_protocol::alarms::{AlarmLog, CheckedVersions};
use weir_protocol::stream::frame::FrameBody;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::environment::Environment;
use weir_runtime::seeded_bug::SeededBug;

use crate::effect::{Effect, Input, Timer};
use crate::messages::{SessionSeed, StoreWrite};
use crate::query::{ProbeResult, QueryResult, SolutionState};
use crate::solve::{SourcedUpdate, UpdateContent};

/// Injects at most one deliberate bug into a session by tampering with its inputs and effects, to
/// test that the simulator detects it.
pub(crate) struct SeededBugs {
    bug: Option<SeededBug>,
    /// Whether the session's solver is currently out on a worker for a time slice.
    is_on_worker: bool,
    /// Requests held back until the next one arrives, to simulate a lost wakeup.
    delayed: Vec<Input>,
    /// Inputs that nothing has sent yet, such as acknowledgements of writes that have not completed.
    premature: Vec<Input>,
}

impl SeededBugs {
    pub(crate) fn new(environment: &Environment) -> Self {
        let bug = SeededBug::ALL.into_iter().find(|bug| environment.has_seeded_bug(*bug));
        Self { bug, is_on_worker: false, delayed: vec![], premature: vec![] }
    }

    /// Applies the deliberately injected bug, if any, to the state with which a session starts at the
    /// time `now`.
    pub(crate) fn filter_seed(&mut self, seed: &mut SessionSeed, now: Timestamp) {
        let Some(bug) = self.bug else { return };
        match (&mut seed.restored, bug) {
            (_, SeededBug::IgnoresQuorum) => seed.stream.min_reporters = Some(1),
            (_, SeededBug::DropsHistory) => {
                seed.stream.history.iter_mut().for_each(|retention| retention.max_bytes = 0);
            }
            (_, SeededBug::ChecksOnlyLatest) => {
                seed.stream.alarms.versions = CheckedVersions::Latest
            }
            (Some(restored), SeededBug::ForgetsAlarmStates) => {
                let recent = restored.alarms.recent().clone();
                restored.alarms = AlarmLog::from_parts(recent, Default::default(), false);
            }
            (Some(restored), SeededBug::ForgetsFleet | SeededBug::ForgetsInputTimes) => {
                restored.reports = corrupt_reports(&restored.reports, bug);
            }
            (Some(restored), SeededBug::CountsDowntimeAsSilence) => {
                let lapses = Vec::from_iter(restored.reports.members.lapses(
                    seed.stream.agent_time_to_live,
                    usize::MAX,
                    &Interruptions::starting_at(0),
                    now.unix_microseconds,
                ));
                self.premature.extend(lapses.into_iter().map(|lapse| {
                    let updates = vec![SourcedUpdate::from_report(lapse)];
                    // The session drops updates for whose verdicts no caller waits.
                    let (reply_to, verdicts) = oneshot::channel();
                    mem::forget(verdicts);
                    Input::Updates { updates, span: None, reply_to }
                }));
            }
            _ => {}
        }
    }

    /// Applies the deliberately injected bug, if any, to an event bound for the session. Returns
    /// the events to deliver instead: `input` may be altered or held back.
    pub(crate) fn filter_input(&mut self, mut input: Input) -> Vec<Input> {
        let Some(bug) = self.bug else { return vec![input] };
        match (&mut input, bug) {
            (Input::QuantumDone(result), _) => {
                self.is_on_worker = false;
                let results = result.iter_mut().flat_map(|(_, report)| &mut report.query_results);
                for result in results.flatten() {
                    corrupt_query_result(result, bug);
                }
            }
            (Input::Updates { updates, .. }, SeededBug::SkipsDeduplication) => {
                for update in updates.iter_mut() {
                    update.source = None;
                }
            }
            (
                Input::Updates { updates, .. },
                SeededBug::IgnoresReportOrder | SeededBug::IgnoresInputOrder,
            ) => {
                for update in updates.iter_mut() {
                    drop_timestamp(&mut update.content, bug);
                }
            }
            (Input::Updates { reply_to, .. }, SeededBug::DropsReply) if self.is_on_worker => {
                let (dummy, result) = oneshot::channel();
                mem::forget((mem::replace(reply_to, dummy), result));
            }
            _ => {}
        }

        let is_delayable = matches!(&input, Input::Updates { .. })
            || matches!(&input, Input::Query { query, .. } if query.needs_worker());
        if !is_delayable {
            return vec![input];
        }

        self.delayed.push(input);
        if self.is_on_worker && bug == SeededBug::LosesWakeup {
            vec![]
        } else {
            mem::take(&mut self.delayed)
        }
    }

    /// Takes the next input that nothing has sent yet, if any.
    pub(crate) fn pop_premature(&mut self) -> Option<Input> {
        self.premature.pop()
    }

    /// Applies the deliberately injected bug, if any, to the actions that a session requested,
    /// altering or dropping some. Returns those to perform.
    pub(crate) fn filter_effects(&mut self, mut effects: Vec<Effect>) -> Vec<Effect> {
        let Some(bug) = self.bug else { return effects };
        effects.retain_mut(|effect| {
            match (effect, bug) {
                (Effect::RunQuantum(_), _) => self.is_on_worker = true,
                (Effect::DeleteStored, SeededBug::LeaksRecords)
                | (Effect::SetTimer(Timer::AgentExpiry, _), SeededBug::OverlooksDeadAgents) => {
                    return false;
                }
                (Effect::Subscribe { subscribe, .. }, SeededBug::ResumesOneTooLate) => {
                    subscribe.from = subscribe.from.map(FrameSequence::next);
                }
                (
                    Effect::Persist { ticket, record: StoreWrite::Updates(..) },
                    SeededBug::AcknowledgesTooEarly,
                ) => {
                    self.premature.push(Input::PersistDone { ticket: *ticket, result: Ok(()) });
                }
                (
                    Effect::Persist { record: StoreWrite::Updates(logged), .. },
                    SeededBug::StoresNoAlarms,
                ) => {
                    logged.alarms.alarms.clear();
                }
                (
                    Effect::Persist { record: StoreWrite::Checkpoint(record), .. },
                    SeededBug::CheckpointSkipsHistory,
                ) => record.history.iter_mut().for_each(|history| history.unlogged.clear()),
                (Effect::Publish { frames, .. }, _) => {
                    for frame in frames {
                        corrupt_frame(&mut frame.body, bug);
                    }
                }
                (Effect::ReplyToQuery(_, Ok(QueryResult::Solution(read))), _) => {
                    if let Some(state) = &mut read.state {
                        corrupt_solution(state, bug);
                    }
                }
                _ => {}
            }
            true
        });
        effects
    }
}

/// Returns `reports` without the timestamps of clients, or without the sizes of the fleets.
fn corrupt_reports(reports: &Reports, bug: SeededBug) -> Reports {
    let mut votes = reports.votes().clone();
    let mut records = reports.records().clone();
    if bug == SeededBug::ForgetsInputTimes {
        records.clear();
    } else {
        for decision in votes.values_mut().filter_map(|votes| votes.decision.as_mut()) {
            decision.fleet = 1;
        }
    }

    let Reports { slots, latest, members, .. } = reports.clone();
    Reports::from_parts(votes, records, slots, latest, members)
}

fn drop_timestamp(content: &mut UpdateContent, bug: SeededBug) {
    match (content, bug) {
        (UpdateContent::Report(report), SeededBug::IgnoresReportOrder) => report.sent_at = None,
        (UpdateContent::Edits(update), SeededBug::IgnoresInputOrder)
            if update.input_edits().is_some() =>
        {
            Arc::make_mut(update).input_edits_mut().time = None;
        }
        _ => {}
    }
}

/// As a deliberate bug for the simulator to detect, hides doubtful inputs or the faulty rows that a
/// verification found, invents one, or gives a result the wrong version.
fn corrupt_query_result(result: &mut QueryResult, bug: SeededBug) {
    if let (QueryResult::Outputs(outputs), SeededBug::HidesDoubtfulInputs) = (&mut *result, bug) {
        outputs.doubtful_inputs = 0;
    }
    let mislabeled = match (&mut *result, bug) {
        (QueryResult::Outputs(outputs), SeededBug::MislabelsOutputs) => {
            Some(&mut outputs.system_version)
        }
        (QueryResult::System(system), SeededBug::MislabelsSystem) => {
            Some(&mut system.system_version)
        }
        _ => None,
    };
    if let Some(version) = mislabeled {
        version.0 = version.0.saturating_sub(1);
    }
    let QueryResult::Probes(probe) = result else { return };
    let ProbeResult { verdict, system_version, .. } = &mut **probe;
    match bug {
        SeededBug::IgnoresCorruption => verdict.faults = RowFaults::default(),
        SeededBug::VerifiesAgainstInitialSystem if system_version.0 > 0 => {
            verdict.faults = RowFaults { corrupted: 1, first_row: Some(0), ..verdict.faults };
        }
        _ => {}
    }
}

fn corrupt_frame(body: &mut FrameBody, bug: SeededBug) {
    let (FrameBody::Solution(solution) | FrameBody::Snapshot(solution)) = body else { return };
    match bug {
        SeededBug::ReportsRelativeResidual => solution.residual_norm = solution.relative_residual,
        SeededBug::ReportsSolvedAsExact if solution.converged => {
            if let Some(accuracy) = &mut solution.accuracy {
                accuracy.error_bound.absolute = 0.0;
            }
        }
        _ => {}
    }
}

fn corrupt_solution(state: &mut SolutionState, bug: SeededBug) {
    match bug {
        SeededBug::ReportsStaleVersion => {
            state.system_version.0 = state.system_version.0.saturating_sub(1);
        }
        SeededBug::ReportsRelativeResidual => state.residual_norm = state.relative_residual,
        SeededBug::ReportsSolvedAsExact if state.converged => {
            if let Some(accuracy) = &mut state.accuracy {
                accuracy.error_bound.absolute = 0.0;
            }
        }
        _ => {}
    }
}
