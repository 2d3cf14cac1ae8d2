//! Background setups: decides which setups can be detached, and installs their results.
//!
//! At most one runs at a time, and [`PendingSetup`] is its only record. Strategies can see what is
//! pending, and receive the intervening updates when it completes.

use super::LiveState;
use super::setup::{PendingSetup, SetupJob, SetupOutput, SetupResult, SetupTask};
use crate::live::factor_update::FactorUpdate;
use crate::live::report::{SetupKind, Strategy, WorkEnd, WorkReport};
use crate::live::system::change_log::ChangeLog;
use crate::types::outcome::Work;

impl LiveState {
    /// Returns whether the next setup of `strategy` can run in the background. It cannot if another
    /// setup is pending, if it is only a pass over a vector, or if it does not fit in the memory
    /// limit together with a snapshot.
    pub fn can_detach(&self, strategy: Strategy) -> bool {
        let snapshot_bytes = self.system.snapshot_bytes();
        self.pending.is_none()
            && match strategy {
                Strategy::Relaxation => {
                    self.proof.should_search()
                        && self.proof.can_detach(&self.system, snapshot_bytes)
                }
                Strategy::Iteration if self.is_dominance_uncertain() => {
                    self.proof.has_changed_since_search()
                        && self.proof.can_detach(&self.system, snapshot_bytes)
                }
                Strategy::FactorUpdate => {
                    let factor_update = self.factor_update.as_ref();
                    factor_update.is_some_and(|factor_update| {
                        factor_update.can_detach(&self.system, snapshot_bytes)
                    })
                }
                Strategy::Iteration => {
                    let (class, goal) = (self.class_tracker.class(), self.warm_goal());
                    self.warm.can_detach_analysis(&self.system, class, goal)
                        || self.warm.can_detach(&self.system, &self.class_tracker, goal)
                }
            }
    }

    /// Detaches the next setup of `strategy` as a background job. Meanwhile, updates are applied
    /// and any strategy that does not need the result keeps working. Returns `None` unless
    /// [`can_detach`](Self::can_detach) holds. O(nnz + n).
    pub fn detach(&mut self, strategy: Strategy) -> Option<SetupJob> {
        if !self.can_detach(strategy) {
            return None;
        }
        let (system, version, nonzeros) =
            (&self.system, self.version, self.system.matrix().nonzeros());
        let mut change_log = ChangeLog::for_snapshot(nonzeros);
        let (kind, task) = match strategy {
            Strategy::FactorUpdate => {
                let task;
                (task, change_log) = self.factor_update.as_mut()?.detach(nonzeros)?;
                (SetupKind::FactorUpdate, SetupTask::FactorUpdate(task, system.snapshot(version)))
            }
            Strategy::Iteration if !self.is_dominance_uncertain() => {
                match self.warm.can_detach_analysis(
                    system,
                    self.class_tracker.class(),
                    self.warm_goal(),
                ) {
                    true => {
                        let task = self.warm.detach_analysis(system, version);
                        (SetupKind::Analysis, SetupTask::Analysis(task))
                    }
                    false => {
                        (SetupKind::Method, SetupTask::Method(self.warm.detach(system, version)))
                    }
                }
            }
            Strategy::Relaxation | Strategy::Iteration => (
                SetupKind::Scaling,
                SetupTask::Scaling(self.proof.detach(), system.snapshot(version)),
            ),
        };
        self.pending = Some(PendingSetup { strategy, kind, version, change_log });
        Some(SetupJob { strategy, task, cancel: self.cancel.clone() })
    }

    /// Returns whether the system is settled and a background search for a scaling vector might
    /// prove its error bound.
    pub fn wants_proof(&self) -> bool {
        self.is_settled()
            && self.tolerance.rhs_norm() > 0.0
            && self.can_detach(Strategy::Relaxation)
    }

    /// Detaches the search for a scaling vector, like [`detach`](Self::detach). Returns `None`
    /// unless [`wants_proof`](Self::wants_proof) holds.
    pub fn detach_proof_search(&mut self) -> Option<SetupJob> {
        self.wants_proof().then(|| self.detach(Strategy::Relaxation))?
    }

    /// Returns the strategy whose setup is running in the background.
    pub fn pending_strategy(&self) -> Option<Strategy> {
        self.pending.as_ref().map(|pending| pending.strategy)
    }

    /// Returns whether a setup of this kind is running in the background.
    pub(super) fn is_pending(&self, kind: SetupKind) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.kind == kind)
    }

    /// Installs the result of a background job, and reports what was set up and the work of the
    /// job.
    ///
    /// Updates since the snapshot are replayed on a scaling vector immediately (O(1) per changed
    /// entry, or one pass over `A`), and on an updatable factor at its next use. A method's factor
    /// or preconditioner is installed unchanged.
    ///
    /// # Panics
    /// Panics if `setup` does not belong to the pending job.
    pub fn install_setup(&mut self, setup: SetupResult) -> WorkReport {
        let pending = self.pending.take().filter(|pending| pending.strategy == setup.strategy);
        let PendingSetup { version, change_log, .. } =
            pending.expect("the result belongs to the pending setup");
        let mut result = self.install_output(setup.output, change_log);
        self.check_progress(&result);
        if let WorkEnd::Prepared(preparation) = &mut result.end {
            preparation.description += &match self.version - version {
                0 => "; in the background".to_owned(),
                changes => format!("; in the background (updates since: {changes})"),
            };
        }
        result
    }

    fn install_output(&mut self, output: SetupOutput, change_log: ChangeLog) -> WorkReport {
        match output {
            SetupOutput::FactorUpdate(built) => {
                let factor_update = self
                    .factor_update
                    .as_mut()
                    .expect("the strategy that detached this setup still exists");
                let result = factor_update.install_setup(built, change_log, &self.system);
                if factor_update.is_ready() {
                    self.warm.abandon();
                    // Avoid holding two factorizations of the same matrix.
                    self.warm.release_factor();
                }
                result
            }
            SetupOutput::Scaling(search) => {
                let preparation = self.proof.install(search, &change_log, &mut self.system);
                WorkReport { work: preparation.work, end: WorkEnd::Prepared(preparation) }
            }
            SetupOutput::Analysis(output) => {
                let goal = self.warm_goal();
                let (system, class_tracker) = (&mut self.system, &mut self.class_tracker);
                let (result, outcome) =
                    self.warm.install_analysis(system, class_tracker, goal, output, &change_log);
                outcome.iter().for_each(|outcome| self.finish_run(outcome));
                result
            }
            SetupOutput::Method(output) => {
                let goal = self.warm_goal();
                let (result, outcome) = self.warm.install_setup(&mut self.system, goal, output);
                outcome.iter().for_each(|outcome| self.finish_run(outcome));
                result
            }
        }
    }

    /// Records that the pending job will never complete. Its strategy continues with what it has
    /// and backs off before the next setup, or fails if it has nothing to continue with.
    pub fn fail_setup(&mut self, reason: &str) {
        match self.pending.take().map(|pending| pending.kind) {
            None => {}
            Some(SetupKind::FactorUpdate) => {
                self.factor_update.iter_mut().for_each(FactorUpdate::back_off)
            }
            Some(SetupKind::Scaling) => self.proof.back_off(),
            Some(SetupKind::Analysis) => self.warm.on_analysis_lost(),
            Some(SetupKind::Method) => self.warm.on_setup_lost(reason),
        }
    }

    /// Returns the worst-case work of running the setup of `strategy` in the foreground, which may
    /// far exceed `predicted`.
    pub fn max_setup_work(&self, strategy: Strategy, predicted: Work) -> Work {
        match strategy {
            Strategy::Relaxation => {
                self.proof.max_search_work(self.system.matrix().nonzeros() as u64)
            }
            Strategy::Iteration if self.is_dominance_uncertain() => {
                self.proof.max_search_work(self.system.matrix().nonzeros() as u64)
            }
            Strategy::FactorUpdate | Strategy::Iteration => predicted,
        }
    }

    /// Predicts the bytes that the next step needs beyond [`memory_bytes`](Self::memory_bytes): a
    /// factorization or multigrid hierarchy, plus its snapshot. A pending setup is excluded,
    /// because its job accounts for it.
    pub fn next_step_bytes(&self) -> u64 {
        if self.needs_cold_solve() {
            return self.next_cold_bytes();
        }
        if self.pending.is_some() {
            return 0;
        }
        let factor_update = self.factor_update.as_ref().map_or(0, FactorUpdate::next_step_bytes);
        match self.warm.next_step_bytes(&self.system).max(factor_update) {
            0 => 0,
            bytes => bytes + self.system.snapshot_bytes(),
        }
    }
}
