//! Setups: factorizations, preconditioners and proofs. Each is a function of the matrix alone, so
//! it gives the same bits in the loop as on a snapshot in the background.

mod job;
mod schedule;

use std::sync::Arc;

use super::ladder::Engine;
use super::selection::Deviation;
use super::settings::Role;
use super::{Driver, Mode, NextStep, Step};
use crate::direct::{Factor, FactorError, FactorOptions};
use crate::types::outcome::{Preparation, Work};

use job::{MAX_SEARCH_PASSES, Output, Setup};
pub use job::{SetupJob, SetupResult};
pub(super) use schedule::{Background, ProofSchedule, SetupKind};

/// The most entries that a setup touches in the foreground: about 1 ms. Up to this length, making
/// updates wait costs less than detaching it.
const MAX_FOREGROUND_ENTRIES: u64 = 500_000;

/// A search for a proof can take far longer than predicted. It is detached if its limit exceeds this.
const MAX_FOREGROUND_SEARCH: u64 = 4 * MAX_FOREGROUND_ENTRIES;

/// The typical cost of a search for a proof, in passes over `A`.
const SEARCH_PASSES: u64 = 40;

/// The memory of a search, for its vectors and for its inner solve with a copy of `A`.
const SEARCH_BYTES_PER_ROW: u64 = 88;
const SEARCH_BYTES_PER_ENTRY: u64 = 24;

/// The number of solves with a factor, including refinement, that yield a proof.
const PROOF_SOLVES: f64 = 3.0;

/// The predicted cost of a setup step.
struct SetupCost {
    work: Work,
    /// The memory that it allocates.
    needed_bytes: u64,
    /// The memory of what it builds on.
    held_bytes: u64,
}

impl Driver {
    /// Returns the setup that the current rung needs before its next step.
    pub(super) fn missing_setup(&self) -> Option<SetupKind> {
        match self.engine() {
            Engine::Push | Engine::Surrogate => None,
            Engine::Direct => {
                self.direct.needs_setup(self.system.size()).then_some(SetupKind::Factor)
            }
            // The ordering shows what the factor really costs.
            Engine::Iterative if self.prefers_factor() => Some(SetupKind::Factor),
            Engine::Iterative => {
                self.iterative.needs_setup(self.selector.iterative()?).then_some(SetupKind::Method)
            }
        }
    }

    /// Returns whether a settled system should search for the proof of an error bound.
    pub(super) fn wants_proof(&self) -> bool {
        self.settings.is_live
            && self.background.is_idle()
            && self.surrogate.is_none()
            && self.system.scaling().is_none()
            && self.proofs.is_due()
    }

    /// Returns the factor if one solve with it yields a scaling vector.
    fn proof_factor(&self) -> Option<&Arc<Factor>> {
        self.direct.current_factor().filter(|_| self.system.profile().is_z_matrix)
    }

    fn setup_cost(&self, kind: SetupKind) -> SetupCost {
        let size = self.system.size();
        let cost = |work, needed_bytes| SetupCost { work, needed_bytes, held_bytes: 0 };
        match kind {
            SetupKind::Method => {
                let (work, bytes) =
                    self.selector.method_spec(self.options()).build_cost(&self.problem());
                cost(work, bytes)
            }
            SetupKind::Factor => SetupCost {
                work: self.direct.setup_work(size),
                needed_bytes: self.direct.setup_bytes(size.order),
                held_bytes: self.direct.factor_bytes(),
            },
            SetupKind::Proof if self.proof_factor().is_some() => cost(
                Work::from_entries((PROOF_SOLVES * self.direct.factor_cost(size).solve) as u64),
                0,
            ),
            SetupKind::Proof => cost(
                self.passes(SEARCH_PASSES),
                SEARCH_BYTES_PER_ROW * size.order as u64
                    + SEARCH_BYTES_PER_ENTRY * size.nonzeros as u64,
            ),
        }
    }

    pub(super) fn predict_setup(&self, kind: SetupKind, may_detach: bool) -> NextStep {
        let SetupCost { work, needed_bytes, .. } = self.setup_cost(kind);
        if may_detach && self.can_detach(kind) {
            // Only the snapshot is taken in the foreground.
            let bytes = needed_bytes + self.snapshot_bytes();
            return NextStep { work: self.passes(1), is_setup: false, bytes };
        }
        NextStep { work, is_setup: true, bytes: needed_bytes }
    }

    fn snapshot_bytes(&self) -> u64 {
        self.system.storage().compressed().memory_bytes()
    }

    /// Returns the peak memory of a setup in the background, with its copy of the system.
    fn job_bytes(&self, cost: &SetupCost) -> u64 {
        self.snapshot_bytes().saturating_add(cost.needed_bytes).saturating_add(cost.held_bytes)
    }

    /// Returns whether a setup is long, and fits in memory together with a copy of the system.
    pub(super) fn can_detach(&self, kind: SetupKind) -> bool {
        let cost = self.setup_cost(kind);
        let is_long = match kind {
            SetupKind::Method => {
                self.selector.iterative().is_some_and(|candidate| candidate.has_long_setup())
                    && cost.work.nonzeros > MAX_FOREGROUND_ENTRIES
            }
            SetupKind::Factor => cost.work.nonzeros > MAX_FOREGROUND_ENTRIES,
            SetupKind::Proof => {
                self.proof_factor().is_none()
                    && self.passes(MAX_SEARCH_PASSES).nonzeros > MAX_FOREGROUND_SEARCH
            }
        };
        is_long
            && self.settings.mode != Mode::Once
            && self.background.is_trusted()
            && self.job_bytes(&cost) <= self.options().max_memory_bytes
    }

    /// Takes what the setup builds on out of the driver. Changes of `A` are tracked from now on.
    fn take_setup(&mut self, kind: SetupKind) -> Setup {
        self.system.merged();
        match kind {
            SetupKind::Method => {
                let spec = self.selector.method_spec(self.options());
                self.iterative.discard_setup();
                if !spec.is_single {
                    self.system.move_to_huge_pages();
                }
                Setup::Method(spec)
            }
            SetupKind::Factor => {
                let max_work = self.costs().factor_limit();
                self.direct
                    .spend_credit(self.direct.setup_work(self.system.size()).nonzeros as f64);
                self.take_factor(max_work)
            }
            SetupKind::Proof => {
                self.proofs.start_search();
                let start = self.system.last_scaling().map(|scaling| scaling.to_vec());
                Setup::Proof { start, factor: self.proof_factor().cloned() }
            }
        }
    }

    fn take_factor(&mut self, max_work: f64) -> Setup {
        let class = (self.selector.deviation() == Deviation::None).then(|| self.selector.class());
        let options = FactorOptions {
            tries_natural_order: false,
            max_memory_bytes: self.options().max_memory_bytes,
            max_work,
            retains_ordering: false,
            expects_updates: self.settings.mode != Mode::Once || self.settings.is_live,
            is_nonsingular: self.system.has_proof()
                || class.is_some_and(|class| class.is_nonsingular)
                || matches!(self.settings.role, Role::Pinned { is_final: true, .. }),
            is_symmetric: class.is_some_and(|class| class.is_symmetric()),
            skips_null_space: false,
            defers_condition: false,
        };
        let mut factor = self.direct.take_factor(options, self.system.size());
        // A factor that was lost in the background starts over.
        if self.attempt.rung().needs_pivoting() && !factor.is_pivoted() {
            Arc::make_mut(&mut factor).require_pivoting();
        }
        Setup::Factor(factor)
    }

    /// Takes the next setup step of the factor, without an effect on the current rung.
    pub(super) fn set_up_factor(&mut self, max_work: f64) -> Result<(), FactorError> {
        self.system.merged();
        let Output::Factor(factor, result) = self.take_factor(max_work).run(&self.problem()).output
        else {
            unreachable!("the setup is that of a factor");
        };
        self.direct.return_factor(factor, result.as_ref().err());
        result.map(drop)
    }

    pub(super) fn set_up(&mut self, kind: SetupKind) -> Step {
        let result = self.take_setup(kind).run(&self.problem());
        self.install(result)
    }

    pub(super) fn detach(&mut self, kind: SetupKind, work: Work) -> Step {
        let peak_bytes = self.job_bytes(&self.setup_cost(kind));
        let setup = self.take_setup(kind);
        self.background.start(kind);
        let job =
            SetupJob::new(setup, self.system.storage().to_system(), &self.settings, peak_bytes);
        Step::Detached(Box::new(job), work)
    }

    /// Installs the result of the detached job, or records why it was lost.
    pub(crate) fn complete(&mut self, result: Result<SetupResult, &str>) -> Step {
        self.hide_current();
        if !self.background.finish() {
            return Step::Idle;
        }
        match result {
            Ok(result) => self.install(result),
            Err(failure) => {
                self.background.distrust();
                let description = format!("retrying a failed background setup: {failure}");
                Step::Prepared(Preparation { description, work: Work::default() })
            }
        }
    }

    fn install(&mut self, result: SetupResult) -> Step {
        let is_price_check = matches!(result.output, Output::Factor(..))
            && self.is_solving()
            && self.engine() == Engine::Iterative;
        let step = self.install_output(result);
        // The cost of the factor is now known better, which settles the choice of the method.
        if is_price_check { self.follow_ladder(None, step) } else { step }
    }

    fn install_output(&mut self, SetupResult { output, work }: SetupResult) -> Step {
        let description = match output {
            Output::Method(Ok((method, description))) => {
                self.iterative.install(method, work);
                self.attempt.iterative_work += work.nonzeros;
                description
            }
            Output::Method(Err(None)) => "the multigrid setup was cancelled".to_owned(),
            Output::Method(Err(Some(halt))) => {
                return self.judge_failed_setup(Engine::Iterative, halt, work);
            }
            Output::Factor(factor, result) => {
                let is_current = !self.direct.has_missed_changes();
                self.direct.return_factor(factor, result.as_ref().err());
                match result {
                    Ok(description) => description,
                    Err(FactorError::Cancelled) => "the factorization was cancelled".to_owned(),
                    // The failure of a job for an earlier matrix says nothing about this one.
                    Err(FactorError::Singular(_)) if !is_current => return Step::Continued(work),
                    Err(error) => return self.judge_failed_factor(error, work),
                }
            }
            Output::Proof(result) => self.install_proof(result),
        };
        Step::Prepared(Preparation { description, work })
    }

    fn install_proof(&mut self, result: Result<Vec<f64>, String>) -> String {
        let install = |scaling| {
            if self.system.set_scaling(scaling) {
                Ok(())
            } else {
                Err("the scaling vector does not hold for the current matrix".to_owned())
            }
        };
        match result.and_then(install) {
            Ok(()) => {
                self.proofs.record_success();
                self.knowledge.forget_accuracy();
                "H-matrix proof".to_owned()
            }
            Err(reason) => {
                self.proofs.record_failure();
                format!("continuing automatically, without an H-matrix proof: {reason}")
            }
        }
    }
}
