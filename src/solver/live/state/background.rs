//! Set-ups that leave the engine and come home: which one may go, and that only one is out at a time. Nobody else keeps
//! a record of it: engines are told what is [pending](Pending), and get what has changed since when it comes home.

use super::LiveState;
use super::setup::{PendingSetup, SetupJob, SetupOutput, SetupResult, SetupTask};
use crate::live::factor_update::FactorUpdate;
use crate::live::report::{SetupKind, Strategy, WorkEnd, WorkReport};
use crate::live::system::change_log::ChangeLog;
use crate::types::outcome::Work;

impl LiveState {
    /// Whether the set-up that an engine [offers](Self::offers) can be made apart from it. Not while one
    /// is out, and not where it can only be made on the spot: it is a pass over a vector, or does not fit
    /// into the memory beside a snapshot.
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

    /// Gives the set-up of an engine out, to be made apart from this one, which goes on: changes are
    /// followed, other engines work, and this one too where it can do without. None where it
    /// [cannot be](Self::can_detach). O(nnz + n).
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

    /// Whether the system is settled and a search for a witness, made apart, may prove its bound.
    pub fn wants_proof(&self) -> bool {
        self.is_settled()
            && self.tolerance.rhs_norm() > 0.0
            && self.can_detach(Strategy::Relaxation)
    }

    /// Gives that search out, as [`detach`](Self::detach); none unless it is
    /// [wanted](Self::wants_proof).
    pub fn detach_proof_search(&mut self) -> Option<SetupJob> {
        self.wants_proof().then(|| self.detach(Strategy::Relaxation))?
    }

    /// Whose set-up is out.
    pub fn pending_strategy(&self) -> Option<Strategy> {
        self.pending.as_ref().map(|pending| pending.strategy)
    }

    /// Whether this is being set up elsewhere.
    pub(super) fn is_pending(&self, kind: SetupKind) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.kind == kind)
    }

    /// Takes over what a job has made, for the system as it is now. What has changed since the snapshot is
    /// worked into a witness here (O(1) for each place, or one pass over `A`) and into a factor of the path
    /// when it works; a method's factor or preconditioner is taken as it is. Says what was set up, with
    /// the work of the job.
    ///
    /// # Panics
    /// Unless the job is the one that is out.
    pub fn install_setup(&mut self, setup: SetupResult) -> WorkReport {
        let pending = self.pending.take().filter(|pending| pending.strategy == setup.strategy);
        let PendingSetup { version, change_log, .. } =
            pending.expect("what is taken over was given out");
        let mut result = self.install_output(setup.output, change_log);
        self.check_progress(&result);
        if let WorkEnd::Prepared(preparation) = &mut result.end {
            preparation.description += &match self.version - version {
                0 => "; in the background".to_owned(),
                changes => format!("; in the background, {changes} changes ago"),
            };
        }
        result
    }

    fn install_output(&mut self, output: SetupOutput, change_log: ChangeLog) -> WorkReport {
        match output {
            SetupOutput::FactorUpdate(built) => {
                let factor_update =
                    self.factor_update.as_mut().expect("a path that was given out is there");
                let result = factor_update.install_setup(built, change_log, &self.system);
                if factor_update.is_ready() {
                    self.warm.abandon();
                    // Two factors of one matrix would be one too many.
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

    /// The job that is out will not come home, for this reason. Its engine goes on with what it has; it
    /// waits for changes before it asks again, or counts as failed where it has nothing.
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

    /// The most that an engine's set-up can take on the spot, which may be far more than what is foreseen.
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

    /// Bytes that the next step is predicted to take beyond [`memory_bytes`](Self::memory_bytes): those of
    /// a factorisation or a hierarchy, with the snapshot that it is made of. None of it counts twice: what
    /// is out counts with its job.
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
