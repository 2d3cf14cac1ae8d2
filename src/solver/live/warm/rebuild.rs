//! Set-ups of a method in the background: a factor, ILU or multigrid of a snapshot of the matrix. The
//! method in force goes on meanwhile, worn as it is; a fresh one takes its place when it is whole.
//!
//! However much has changed since the snapshot, what was set up is nearer to the matrix than what it
//! replaces, and residuals are measured: it is always taken. Its wear is counted from the snapshot on, so
//! another set-up has to pay for itself again before it is made, also in a storm that never ends.

use super::{WarmGoal, WarmMethod, problem};
use crate::live::report::{StrategyError, WorkEnd, WorkReport};
use crate::live::system::LiveSystem;
use crate::live::warm::matrix_class::ClassTracker;
use crate::live::warm::run::RunOutcome;
use crate::method::setup::{MethodSetupError, MethodSetupResult, MethodSetupTask};
use crate::sparse::iterate::Problem;
use crate::types::outcome::{Preparation, Work};

impl WarmMethod {
    /// Whether a set-up is due that can be made on a snapshot: it is none where it is short, where nothing
    /// is known of the changed matrix yet, or where it does not fit into the memory beside the method in
    /// force.
    pub fn can_detach(
        &self,
        system: &LiveSystem,
        class_tracker: &ClassTracker,
        goal: WarmGoal,
    ) -> bool {
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), goal.target, limits, 0);
        let is_known = class_tracker.class() == self.class;
        // On the spot the old one is freed first.
        let fits =
            || self.bytes_in_background(system, &problem) <= self.choice.options.max_memory_bytes;
        is_known
            && self.choice.candidate.has_long_setup()
            && self.is_setup_due(&problem, goal)
            && fits()
    }

    /// The next step of the set-up that is due, on a snapshot; only where it
    /// [can be](Self::can_detach).
    pub fn detach(&mut self, system: &LiveSystem, version: u64) -> MethodSetupTask {
        let (method, snapshot) = self.partial_setup.take().unwrap_or_else(|| {
            let mut method = self.fresh_method();
            if !self.method.is_ready() {
                std::mem::swap(&mut method, &mut self.method);
            }
            self.staleness.on_snapshot();
            (Box::new(method), Box::new(system.snapshot(version)))
        });
        let (max_memory_bytes, generation) =
            (self.choice.options.max_memory_bytes, self.generation);
        MethodSetupTask { method, snapshot, max_memory_bytes, generation }
    }

    /// At the peak of the next step of a set-up in the background, the method in force included.
    fn bytes_in_background(&self, system: &LiveSystem, problem: &Problem) -> u64 {
        let current = self.method.memory_bytes();
        match &self.partial_setup {
            Some((method, snapshot)) => {
                let method = method.memory_bytes() + method.next_step_bytes(problem);
                current + snapshot.memory_bytes() + method
            }
            None if self.method.is_ready() => {
                let fresh = self.fresh_method();
                current + system.snapshot_bytes() + fresh.next_step_bytes(problem)
            }
            None => current + system.snapshot_bytes() + self.method.next_step_bytes(problem),
        }
    }

    /// The next step of a set-up that was begun in the background, on the spot.
    pub(super) fn continue_setup(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
    ) -> (WorkReport, Option<RunOutcome>) {
        let task = self.detach(system, 0);
        let cancel = self.cancel.clone();
        self.install_setup(system, goal, task.run(&cancel))
    }

    /// Takes over what was set up in the background; a run of the method before
    /// ends.
    pub fn install_setup(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        output: MethodSetupResult,
    ) -> (WorkReport, Option<RunOutcome>) {
        let MethodSetupResult { method, snapshot, outcome, generation } = output;
        if generation != self.generation {
            let work = outcome.map_or(Work::default(), |preparation| preparation.work);
            let description = "a set-up for a method that has given way meanwhile".to_owned();
            return (prepared(Preparation { description, work }), None);
        }
        let preparation = match outcome {
            Ok(preparation) => preparation,
            Err(error) => return self.handle_setup_error(system, goal, error),
        };
        self.staleness.record_setup(preparation.work);
        if let Some(snapshot) = snapshot {
            self.partial_setup = Some((method, snapshot));
            return (prepared(preparation), None);
        }
        let mut work = preparation.work;
        let run_outcome = self.run.is_some().then(|| self.end_run(system, goal, &mut work));
        self.method = *method;
        self.staleness.on_background_rebuild();
        if self.staleness.is_stale() {
            self.method.mark_stale();
        }
        let result = WorkReport { work, end: WorkEnd::Prepared(preparation) };
        (result, run_outcome)
    }

    /// A set-up that will not come home. What is in force goes on; where nothing is, the method counts as
    /// failed.
    pub fn on_setup_lost(&mut self, reason: &str) {
        self.staleness.postpone_rebuild();
        if self.method.is_ready() {
            return;
        }
        match self.choice.pop_next() {
            Some(next) => self.switch_to(next),
            None => {
                let (method, reason) = (self.choice.candidate.method, reason.to_owned());
                self.stop_with(StrategyError::SetupLost { method, reason });
            }
        }
    }

    fn handle_setup_error(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        error: MethodSetupError,
    ) -> (WorkReport, Option<RunOutcome>) {
        let work = Work::default();
        if self.method.is_ready() {
            self.staleness.postpone_rebuild();
            let description = match error {
                MethodSetupError::Failed(reason) => format!("no fresh set-up: {reason}"),
                MethodSetupError::TooExpensive(reason) => format!("no fresh set-up: {reason}"),
            };
            return (prepared(Preparation { description, work }), None);
        }
        let end = match error {
            MethodSetupError::Failed(reason) => {
                // It was set up afresh, so wear explains nothing.
                self.staleness.on_rebuild();
                self.fall_back(system, goal, reason)
            }
            MethodSetupError::TooExpensive(reason) => {
                self.switch_to_cheaper(reason);
                None
            }
        };
        let end = end.unwrap_or_else(|| {
            let description = format!("{} is next", self.choice.candidate.method);
            WorkEnd::Prepared(Preparation { description, work })
        });
        (WorkReport { work, end }, None)
    }
}

fn prepared(preparation: Preparation) -> WorkReport {
    WorkReport { work: preparation.work, end: WorkEnd::Prepared(preparation) }
}
