//! When the methods are selected, and from which analysis.

use super::ladder::{Engine, RungOutcome};
use super::selection::{Deviation, Portfolio};
use super::settings::{PinnedSolver, Role};
use super::{Driver, Failure, State, Step};
use crate::analysis::Analysis;
use crate::diagnose::{self, Pins};
use crate::types::options::MethodName;
use crate::types::outcome::{MethodError, StopReason, Work};

/// The passes over `A` of the test for floating components and empty rows.
const SINGULARITY_TEST_PASSES: u64 = 4;

/// What an analysis leads to.
enum Finding {
    Methods(Portfolio),
    /// The matrix is singular by its structure.
    Singular(Pins),
}

impl Driver {
    /// Returns whether `A` has changed in a way that the current engine cannot detect or does not tolerate.
    pub(super) fn needs_selection(&self) -> bool {
        let deviation = self.selector.deviation();
        let may_be_singular = || deviation >= Deviation::MayBeSingular && !self.system.has_proof();
        match self.engine() {
            Engine::Push | Engine::Surrogate => false,
            Engine::Direct | Engine::Iterative if deviation >= Deviation::Refuted => true,
            Engine::Iterative => deviation == Deviation::Unsuitable || may_be_singular(),
            // A factor with static or reused pivots detects a singular matrix. The structure then
            // explains it best.
            Engine::Direct => {
                may_be_singular()
                    && self.direct.has_best_pivots()
                    && self.direct.needs_setup(self.system.size())
            }
        }
    }

    /// Selects the methods again after `A` has changed, unless a cheap test shows that to be needless.
    pub(super) fn reselect(&mut self, work: Work) -> Step {
        let is_only_suspect = match self.selector.deviation() {
            Deviation::MayBeSingular => true,
            Deviation::Unsuitable => self.engine() == Engine::Direct,
            Deviation::None | Deviation::Changed | Deviation::Refuted | Deviation::Exhausted => {
                false
            }
        };
        if is_only_suspect && !diagnose::may_be_singular(self.system.rows()) {
            self.selector.confirm();
            return self.follow_ladder(None, Step::Continued(self.passes(SINGULARITY_TEST_PASSES)));
        }
        self.system.rescan();
        if let Err(error) = self.select() {
            let failure = Failure::Rejected(error);
            self.end(State::Failed(failure.clone()));
            return Step::Failed(failure, work);
        }
        let outcome = self.surrogate.is_some().then_some(RungOutcome::NeedsSurrogate);
        self.follow_ladder(outcome, Step::Continued(work))
    }

    /// Selects the methods for the version to solve. A matrix that is singular by its structure gets a
    /// surrogate instead.
    pub(super) fn select(&mut self) -> Result<(), MethodError> {
        let portfolio = match self.examine()? {
            Finding::Methods(portfolio) => portfolio,
            Finding::Singular(pins) => return self.prepare_pinned(pins, PinnedSolver::Any),
        };
        if let Some(cost) = portfolio.factor_cost {
            self.direct.raise_prediction(cost);
        }
        if !self.selector.adopt(portfolio) {
            self.discard_method();
        }
        if self.settings.needs_factor() {
            self.selector.prefer_factor("the matrix is singular, so it is solved by factorization");
        }
        Ok(())
    }

    fn examine(&mut self) -> Result<Finding, MethodError> {
        let profile = self.system.profile();
        if let Some(portfolio) =
            Portfolio::for_dominant(profile, self.system.rows(), &self.settings.options)
        {
            return Ok(Finding::Methods(portfolio));
        }
        let may_pin = self.settings.role == Role::Main && !self.system.has_proof();
        self.with_analysis(|analysis, driver| {
            let rows = driver.compressed_rows();
            if may_pin {
                let pins = Pins::structural(rows, analysis);
                if !pins.is_empty() {
                    return Ok(Finding::Singular(pins));
                }
            }
            Portfolio::new(analysis, rows, driver.options()).map(Finding::Methods)
        })
    }

    /// Drops the iterative method, which has failed for this `cause` if there is one, for the next.
    pub(super) fn next_method(&mut self, cause: Option<&StopReason>) {
        if self.selector.is_partial() {
            self.queue_hybrid_methods();
        }
        self.selector.advance(cause, &self.settings.options);
        self.discard_method();
    }

    /// Changes a requested method to `hybrid`, whose methods then follow the current one.
    pub(super) fn enable_hybrid(&mut self) {
        if self.settings.options.method != MethodName::Hybrid {
            self.settings.options.method = MethodName::Hybrid;
            self.settings.options.preconditioner = None;
            self.queue_hybrid_methods();
        }
    }

    fn queue_hybrid_methods(&mut self) {
        let portfolio = self.with_analysis(|analysis, driver| {
            Portfolio::new(analysis, driver.compressed_rows(), driver.options())
        });
        self.selector.extend(portfolio.expect("`hybrid` accepts any matrix"));
    }

    /// Discards the setup and the measured cost of the iterative method.
    pub(super) fn discard_method(&mut self) {
        self.iterative.discard_method();
        self.background.cancel_method();
    }

    /// Calls `inspect` with the analysis of the version that is being solved, whose overlay is merged.
    fn with_analysis<T>(&mut self, inspect: impl FnOnce(&Analysis, &Self) -> T) -> T {
        self.system.merged();
        if self.backlog.has_entries() {
            inspect(&Analysis::new(self.system.storage().compressed()), self)
        } else {
            inspect(self.analysis(), self)
        }
    }
}
