//! Background rebuilds of a method's factor, ILU or multigrid hierarchy from a snapshot of the
//! matrix. The stale setup stays in use until the new one is complete.
//!
//! Unless the method has been switched, a new setup is installed however much has changed since its
//! snapshot: it is more recent than the one it replaces, and residuals are measured anyway. Its
//! staleness counts from the snapshot, so every rebuild has to pay for itself, even in an endless
//! update storm.

use super::{WarmGoal, WarmMethod, problem};
use crate::live::report::{StrategyError, WorkEnd, WorkReport};
use crate::live::system::LiveSystem;
use crate::live::warm::matrix_class::ClassTracker;
use crate::live::warm::run::RunOutcome;
use crate::method::setup::{MethodSetupError, MethodSetupResult, MethodSetupTask};
use crate::sparse::iterate::Problem;
use crate::types::outcome::{Preparation, Work};

impl WarmMethod {
    /// Returns whether a setup is due and can run on a snapshot. It cannot if it is short, if the
    /// matrix needs reanalysis first, or if it does not fit in the memory limit together with the
    /// current setup.
    pub fn can_detach(
        &self,
        system: &LiveSystem,
        class_tracker: &ClassTracker,
        goal: WarmGoal,
    ) -> bool {
        let limits = (&self.choice.options, &self.cancel);
        let problem = problem(system, system.rhs(), goal.target, limits, 0);
        let is_known = class_tracker.class() == self.class;
        // A foreground rebuild needs less memory, because it frees the old setup first.
        let fits =
            || self.bytes_in_background(system, &problem) <= self.choice.options.max_memory_bytes;
        is_known
            && self.choice.candidate.has_long_setup()
            && self.is_setup_due(&problem, goal)
            && fits()
    }

    /// Returns the next stage of building the method's preconditioner or factor, as a background
    /// task on a copy of the system. Check [`can_detach`](Self::can_detach) first.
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

    /// Returns the peak bytes during the next stage of a background setup, including the current
    /// method.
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

    /// Runs in the foreground the next stage of a setup that was started in the background.
    pub(super) fn continue_setup(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
    ) -> (WorkReport, Option<RunOutcome>) {
        let task = self.detach(system, 0);
        let cancel = self.cancel.clone();
        self.install_setup(system, goal, task.run(&cancel))
    }

    /// Installs the result of a background setup stage. If the setup is complete, ends any run that
    /// uses the old one.
    pub fn install_setup(
        &mut self,
        system: &mut LiveSystem,
        goal: WarmGoal,
        output: MethodSetupResult,
    ) -> (WorkReport, Option<RunOutcome>) {
        let MethodSetupResult { method, snapshot, outcome, generation } = output;
        if generation != self.generation {
            let work = outcome.map_or(Work::default(), |preparation| preparation.work);
            let description = "setup discarded: the method has changed since it started".to_owned();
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

    /// Records that a background setup will never complete. The current setup stays in use. Without
    /// one, the method counts as failed.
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
                MethodSetupError::Failed(reason) => {
                    format!(
                        "the rebuild failed, so the previous setup stays in use: {reason}; \
                         no action is needed"
                    )
                }
                MethodSetupError::TooExpensive(reason) => {
                    format!(
                        "the rebuild was skipped, so the previous setup stays in use: {reason}; \
                         no action is needed"
                    )
                }
            };
            return (prepared(Preparation { description, work }), None);
        }
        let end = match error {
            MethodSetupError::Failed(reason) => {
                // A new setup failed, so staleness is not the cause.
                self.staleness.on_rebuild();
                self.fall_back(system, goal, reason)
            }
            MethodSetupError::TooExpensive(reason) => {
                self.switch_to_cheaper(reason);
                None
            }
        };
        let end = end.unwrap_or_else(|| {
            let description = format!(
                "the setup was abandoned; continuing with `{}`",
                self.choice.candidate.method
            );
            WorkEnd::Prepared(Preparation { description, work })
        });
        (WorkReport { work, end }, None)
    }
}

fn prepared(preparation: Preparation) -> WorkReport {
    WorkReport { work: preparation.work, end: WorkEnd::Prepared(preparation) }
}
