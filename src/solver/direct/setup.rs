//! The steps that make a [`Factor`] ready: an ordering, then a numeric factorization and its test, and
//! both again with better pivots if the test fails.

use super::assessment::{FactorVerdict, TestWorkspace};
use super::cancellable::{Cancelled, run_cancellable};
use super::condition::random_values;
use super::fill::FillEstimate;
use super::pivoted_lu::PivotedLu;
use super::static_lu::{Plan, StaticLu, is_symmetric};
use super::{Factor, FactorError, FactorWorkspace, Kernel, KernelError, Level, Pin, null_space};
use crate::analysis;
use crate::sparse::csr::Rows;
use crate::sparse::real_form::ComplexMatrix;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;
use crate::types::decimal::Decimal;
use crate::types::orientation::Orientation;
use crate::types::outcome::Preparation;

/// Operations per entry of `A` above which a second ordering costs little in comparison.
const HEAVY_FLOPS_PER_ENTRY: f64 = 30_000.0;

/// The natural order is kept if its factor has at most this multiple of the entries of `A`, or this fraction of
/// those of a heavy static factor. A failed attempt then costs little beside the alternative.
const NATURAL_FILL: usize = 4;
const NATURAL_SHARE: f64 = 1.0 / 16.0;

/// The relative perturbation of the entries of `A` whose factor reveals the null space.
const PERTURBATION: f64 = 1e-8;

/// What a step of the setup has done.
#[derive(Clone, Copy)]
enum Step {
    Ordered,
    Ready,
    /// The matrix does not fit the ordering.
    Mismatch,
    /// The factor with this name has failed its test.
    Escalated(&'static str),
    NoNullVector,
}

/// How much of a factor had to be computed to make it ready, in increasing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recomputed {
    Nothing,
    /// The values, with the existing ordering and pivots.
    Values,
    /// The ordering or the kind of pivots too.
    Analysis,
}

impl Factor {
    /// Runs the next step of the setup for `rows`: an ordering or a numeric factorization. The real
    /// form of a complex matrix is factorized as that, unless updates are expected.
    ///
    /// # Errors
    /// See [`FactorError`]. The limits are checked before any large allocation.
    pub(crate) fn prepare(
        &mut self,
        rows: Rows,
        cancel: &CancelToken,
    ) -> Result<Preparation, FactorError> {
        let work = self.next_work(rows.into());
        let may_be_complex = match &self.kernel {
            Some((kernel, _)) => kernel.field() == Field::Complex,
            None => !self.options.expects_updates,
        };
        let complex = may_be_complex.then(|| ComplexMatrix::from_real_form(rows)).flatten();
        let matrix = complex.as_ref().map_or(rows.into(), ComplexMatrix::view);
        let step = self.step(matrix, &mut FactorWorkspace::default(), cancel)?;
        Ok(Preparation { description: self.describe(step), work })
    }

    /// Takes steps until the factor is ready.
    pub(crate) fn complete(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<Recomputed, FactorError> {
        let mut recomputed = Recomputed::Nothing;
        while !self.is_ready() {
            recomputed = recomputed.max(self.take_step(matrix, workspace, cancel)?);
        }
        Ok(recomputed)
    }

    /// Takes one step of [`complete`](Self::complete).
    pub(crate) fn take_step(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<Recomputed, FactorError> {
        let step = self.step(matrix, workspace, cancel)?;
        if cancel.is_cancelled() {
            return Err(FactorError::Cancelled);
        }
        Ok(match step {
            Step::Ready => Recomputed::Values,
            Step::Ordered | Step::Mismatch | Step::Escalated(_) | Step::NoNullVector => {
                Recomputed::Analysis
            }
        })
    }

    fn step(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<Step, FactorError> {
        match (&self.kernel, self.level) {
            (None, _) => self.analyze(matrix, cancel).map(|()| Step::Ordered),
            (Some(_), Level::Perturbed) => self.search_null_space(matrix, workspace, cancel),
            (Some(_), _) => self.factorize(matrix, workspace, cancel),
        }
    }

    /// Chooses the kernel and its ordering.
    pub(crate) fn analyze(
        &mut self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<(), FactorError> {
        let (kernel, fill) = match &self.cholesky_order {
            Some(order) => self.build(Plan::definite(matrix, order, self.options)?, matrix)?,
            None if self.is_pivoted() => self.analyze_pivoted(matrix)?,
            None => self.analyze_static(matrix, cancel)?,
        };
        if matches!(kernel, Kernel::Pivoted(_)) {
            self.level = self.level.max(Level::Pivoted);
        }
        self.kernel = Some((kernel, fill));
        self.has_changed = false;
        self.last_test.clear();
        Ok(())
    }

    fn analyze_static(
        &mut self,
        matrix: MatrixView,
        cancel: &CancelToken,
    ) -> Result<(Kernel, FillEstimate), FactorError> {
        if let Some(natural) =
            self.try_natural_order(matrix, NATURAL_FILL * matrix.nonzeros(), cancel)
        {
            return Ok(natural);
        }

        let Some(plan) = Plan::new(matrix, self.level, self.options, cancel)? else {
            return self.analyze_pivoted(matrix);
        };
        let fill = plan.fill();
        let exceeds_limits = self.options.check_limits(fill, matrix.into()).is_err();
        let is_heavy = fill.flops > HEAVY_FLOPS_PER_ENTRY * matrix.values().len() as f64;

        // Partial pivoting has less fill only if most of this comes from `Aᵀ`.
        if !plan.has_nearly_symmetric_pattern() && (exceeds_limits || is_heavy) {
            let max_entries = (NATURAL_SHARE * fill.entries) as usize;
            if let Some(natural) = self.try_natural_order(matrix, max_entries, cancel) {
                return Ok(natural);
            }
            self.options.check_second_ordering(fill, matrix.into())?;
            if let Ok((pivoted, pivoted_fill)) = self.analyze_pivoted(matrix)
                && pivoted_fill.flops < fill.flops
            {
                return Ok((pivoted, pivoted_fill));
            }
        }

        self.level = self.level.max(plan.level());
        self.build(plan, matrix)
    }

    /// Returns a kernel in the order of the columns, if that was requested and has at most `max_entries`.
    fn try_natural_order(
        &self,
        matrix: MatrixView,
        max_entries: usize,
        cancel: &CancelToken,
    ) -> Option<(Kernel, FillEstimate)> {
        if !self.options.tries_natural_order || self.level != Level::Diagonal {
            return None;
        }
        let lu = PivotedLu::in_natural_order(
            matrix,
            max_entries,
            self.options.max_memory_bytes,
            cancel,
        )?;
        let fill = lu.actual_cost();
        Some((Kernel::Pivoted(Box::new(lu)), fill))
    }

    fn build(&self, plan: Plan, matrix: MatrixView) -> Result<(Kernel, FillEstimate), FactorError> {
        self.options.check_limits(plan.fill(), matrix.into())?;
        let (kernel, fill) = plan.build()?;
        self.options.check_limits(fill, matrix.into())?;
        Ok((Kernel::Static(Box::new(kernel)), fill))
    }

    fn analyze_pivoted(&self, matrix: MatrixView) -> Result<(Kernel, FillEstimate), FactorError> {
        let is_symmetric = false;
        self.options.check_front(matrix.lists(), matrix.into(), is_symmetric)?;
        let (lu, fill) = PivotedLu::analyze(matrix)?;
        self.options.check_limits(fill, matrix.into())?;
        Ok((Kernel::Pivoted(Box::new(lu)), fill))
    }

    /// Computes the values of the kernel, without a test.
    pub(super) fn compute(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        match self.kernel.as_mut().expect("the ordering comes first") {
            (Kernel::Static(kernel), _)
                if self.has_changed
                    && kernel.has_one_side()
                    && !is_symmetric(matrix, &mut workspace.cursors) =>
            {
                Err(KernelError::Mismatch)
            }
            (Kernel::Static(kernel), _) => kernel.factorize(matrix, &mut workspace.fronts, cancel),
            (Kernel::Pivoted(kernel), fill) => {
                let max_bytes = self.options.max_memory_bytes;
                kernel.factorize(matrix, max_bytes, &mut workspace.panel, cancel)?;
                *fill = kernel.actual_cost();
                if !kernel.is_replayed() {
                    self.last_test.clear();
                }
                Ok(())
            }
        }
    }

    /// Fails if other pivots would not prevent this `error` of a kernel.
    pub(super) fn fail_if_fatal(&self, error: KernelError) -> Result<(), FactorError> {
        match error {
            KernelError::Cancelled => Err(FactorError::Cancelled),
            // The size of the whole factor is unknown.
            KernelError::OutOfMemory => {
                Err(self.options.out_of_memory(self.options.max_memory_bytes.saturating_mul(2)))
            }
            KernelError::ZeroPivot | KernelError::NotPositive { .. } | KernelError::Mismatch => {
                Ok(())
            }
        }
    }

    /// Computes and tests the values. If they fail, it moves on to better pivots.
    fn factorize(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<Step, FactorError> {
        let verdict = match self.compute(matrix, workspace, cancel) {
            Ok(()) => self.judge(matrix, &mut workspace.test),
            Err(KernelError::Mismatch) => {
                self.kernel = None;
                return Ok(Step::Mismatch);
            }
            Err(error) => {
                self.fail_if_fatal(error)?;
                FactorVerdict::Unstable
            }
        };

        let name = self.kernel().name();
        let better = match verdict {
            FactorVerdict::Trusted(condition) => {
                self.condition = Some(condition);
                if let Some((_, fill)) = &self.kernel {
                    self.escalation.record_success(fill.kernel_work());
                }
                return Ok(Step::Ready);
            }
            FactorVerdict::Singular if self.options.skips_null_space => None,
            FactorVerdict::Singular if !self.is_pivoted() => Some(self.at_level(Level::Pivoted)),
            FactorVerdict::Singular => self.with_better_pivots(matrix),
            FactorVerdict::Unstable => {
                self.with_better_pivots(matrix).or_else(|| self.with_better_scaling())
            }
        };

        match better {
            Some(better) => *self = better,
            None if self.options.skips_null_space || self.level == Level::Regular => {
                return Err(FactorError::Singular(vec![]));
            }
            None => self.raise_pivoted_level(Level::Perturbed),
        }
        Ok(Step::Escalated(name))
    }

    /// Returns a factor, which is not ready, whose partial pivoting does not depend on the units. A live
    /// system scales its matrix instead.
    fn with_better_scaling(&self) -> Option<Self> {
        let lu = self.pivoted_lu().filter(|_| self.options.defers_condition)?;
        let kernel = Kernel::Pivoted(Box::new(lu.with_better_scaling()?));
        Some(Self { kernel: Some((kernel, lu.actual_cost())), ..self.at_level(self.level) })
    }

    /// Tests the values that were just computed, unless the last test shows that to be needless.
    pub(super) fn judge(
        &mut self,
        matrix: MatrixView,
        workspace: &mut TestWorkspace,
    ) -> FactorVerdict {
        if !self.options.defers_condition || self.is_perturbed() {
            return self.assess(matrix, workspace);
        }
        if let Some(condition) = self.last_test.infer_condition(self, workspace) {
            return FactorVerdict::Trusted(condition);
        }
        let verdict = self.assess(matrix, workspace);
        if let (FactorVerdict::Trusted(condition), Some((kernel, _))) = (&verdict, &self.kernel) {
            self.last_test.record(kernel, workspace.probe(matrix.real_order()), *condition);
        }
        verdict
    }

    /// Moves to a `level` that has the same kernel, with new pivots.
    fn raise_pivoted_level(&mut self, level: Level) {
        self.level = level;
        if let Some((Kernel::Pivoted(kernel), _)) = &mut self.kernel {
            kernel.release();
        }
    }

    /// Factorizes a perturbed `matrix`, and fails with the pins of the null vectors that this
    /// factor reveals.
    fn search_null_space(
        &mut self,
        matrix: MatrixView,
        workspace: &mut FactorWorkspace,
        cancel: &CancelToken,
    ) -> Result<Step, FactorError> {
        let values = perturbed(matrix.values(), PERTURBATION);
        let perturbed = MatrixView::new(matrix.pattern(), &values, matrix.field());
        match self.compute(perturbed, workspace, cancel) {
            Ok(()) => {}
            Err(KernelError::Mismatch) => {
                self.kernel = None;
                return Ok(Step::Mismatch);
            }
            Err(error) => {
                self.fail_if_fatal(error)?;
                return Err(FactorError::Singular(vec![]));
            }
        }

        let real_form = (matrix.field() == Field::Complex).then(|| matrix.to_real_form());
        let rows = real_form.as_ref().map(Rows::from_matrix).or(matrix.real_rows());
        let rows = rows.expect("a matrix is real or has a real form");
        let search = || {
            null_space::find_null_vectors(
                rows,
                analysis::is_symmetric(rows),
                self.options.max_memory_bytes,
                |r| self.solve(r.as_chunks_mut::<1>().0, Orientation::Normal),
                |r| self.solve(r.as_chunks_mut::<1>().0, Orientation::Transposed),
            )
        };
        let pairs = run_cancellable(cancel, search).map_err(|Cancelled| FactorError::Cancelled)?;

        if pairs.is_empty() {
            self.raise_pivoted_level(Level::Regular);
            return Ok(Step::NoNullVector);
        }
        let pins = pairs.iter().map(|pair| Pin { row: pair.row, col: pair.col });
        Err(FactorError::Singular(pins.collect()))
    }

    fn describe(&self, step: Step) -> String {
        match (step, &self.kernel) {
            (Step::Ordered, Some((kernel, fill))) => format!(
                "ordering for {}: at most {:.0} entries, {:.3} operations",
                kernel.name(),
                fill.entries,
                Decimal(fill.flops)
            ),
            (Step::Ready, Some((kernel, fill))) => {
                let negative = self.static_lu().and_then(StaticLu::negative_eigenvalues);
                let inertia = negative
                    .filter(|count| *count > 0)
                    .map_or(String::new(), |count| format!(", {count} negative eigenvalues"));
                let prefix = if self.is_regularized() { "regularized " } else { "" };
                let name = kernel.name();
                format!("{prefix}{name} factorization, {:.0} entries{inertia}", fill.entries)
            }
            (Step::Ordered | Step::Ready | Step::Mismatch, _) => {
                "the structure of the matrix has changed, so it is ordered again".to_owned()
            }
            (Step::Escalated(name), _) => {
                let remark = match self.level {
                    Level::Diagonal | Level::Matched => {
                        "is unstable, so large entries are permuted to the diagonal"
                    }
                    Level::Pivoted | Level::Regular => {
                        "is unstable without pivoting; falling back to LU with partial pivoting"
                    }
                    Level::Perturbed => {
                        "appears singular, so the entries are perturbed by 1e-8 to find the null space"
                    }
                };
                format!("the {name} factorization {remark}")
            }
            (Step::NoNullVector, _) => {
                "the perturbed factorization reveals no null vector".to_owned()
            }
        }
    }
}

/// Returns `values`, each changed by a fixed pseudorandom fraction of at most `amount`.
pub(super) fn perturbed(values: &[f64], amount: f64) -> Vec<f64> {
    let perturb = |(value, random): (&f64, f64)| value * (1.0 + amount * random);
    values.iter().zip(random_values()).map(perturb).collect()
}
