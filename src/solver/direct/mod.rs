//! Sparse direct solver built on faer: LLᵀ, LDLᵀ and LU. `refinement` improves and assesses its
//! solutions, and `singularity` detects singular matrices.
//!
//! LLᵀ is tried first for a symmetric matrix with a positive diagonal. A nonpositive pivot proves
//! that the matrix is not positive definite, and the solver falls back to LDLᵀ with the same
//! symbolic factor. LDLᵀ does not pivot, so if it proves inaccurate, the solver falls back to LU
//! with partial pivoting.
//!
//! Factorizations are single-threaded because faer partitions parallel products by thread count,
//! which would change the last bits of the result.

pub(crate) mod cancellable;
mod condition;
mod factor;
pub(crate) mod fill;
pub(crate) mod null_space;
mod refinement;
pub(crate) mod separator;
mod singularity;
pub(crate) mod stretching;
pub mod updatable;

use std::sync::Arc;

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::linalg::cholesky::ldlt::factor::LdltRegularization;
use faer::linalg::cholesky::llt::factor::LltRegularization;
use faer::perm::PermRef;
use faer::sparse::linalg::cholesky::{
    CholeskySymbolicParams, SymbolicCholesky, SymmetricOrdering, factorize_symbolic_cholesky,
};
use faer::sparse::linalg::lu::{LuSymbolicParams, NumericLu, SymbolicLu, factorize_symbolic_lu};
use faer::sparse::{SparseColMatRef, SymbolicSparseColMatRef};
use faer::{Par, Side};

use crate::direct::cancellable::{CancellableF64, run_cancellable};
use crate::direct::fill::FillEstimate;
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::system::{CsrMatrix, Rows};
use crate::sparse::{assembly, kernel, residual};
use crate::types::decimal::Decimal;
use crate::types::orientation::Orientation;
use crate::types::outcome::{Preparation, StopReason, Work};

pub(crate) use condition::estimate_inverse_norm;
use factor::Factor;
pub(crate) use refinement::Refinement;
use singularity::{CheckOptions, Singularity};
pub(crate) use singularity::{Pin, random_probe};

/// Whether a matrix is symmetric with a positive diagonal, merely symmetric, or general. Determines
/// which factorization is tried first: LLᵀ, LDLᵀ or LU, respectively.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SymmetryClass {
    /// Symmetric with a positive diagonal, and therefore possibly positive definite.
    SymmetricPositiveDiagonal,
    Symmetric,
    General,
}

/// A direct solver: factorizes `A` as `L Lᵀ`, `L D Lᵀ` or `L U` with a fill-reducing ordering, then
/// applies iterative refinement, `x ← x + A⁻¹ r`, until `x` stops improving.
///
/// Each solve counts as one iteration and recomputes the residual `r`. Setup has two steps: the
/// symbolic phase, which predicts the fill and enforces the limits, and the numeric phase. Each
/// fallback adds further steps.
///
/// # Errors
/// - [`StopReason::OutOfMemoryBudget`] if the factor would not fit, before any large allocation.
/// - [`StopReason::Singular`] if `A` is singular to working precision. If null vectors were found,
///   [`take_pins`](Self::take_pins) returns the positions at which to add entries to remove them.
/// - [`StopReason::PrecisionLimit`] if refinement ends without meeting the tolerance.
#[derive(Debug)]
pub(crate) struct DirectSolver {
    symmetry: SymmetryClass,
    max_memory_bytes: u64,
    /// Maximum predicted operation count of a factorization. Infinite if there is no other method
    /// to try.
    max_flops: f64,
    phase: Phase,
    refinement: Refinement,
    /// Whether the direct solver has applied its factorization to correct `x` at least once.
    has_solved: bool,
    perturbation: Perturbation,
    /// Estimated worst-case relative change in `x` caused by rounding the entries of `A`. `None`
    /// until the singularity check has run.
    worst_sensitivity: Option<f64>,
    pins: Option<Vec<Pin>>,
    is_symmetric: bool,
    assume_nonsingular: bool,
    /// Hash of the sparsity pattern for which the ordering was computed.
    pattern_hash: u64,
    /// Whether entries of `A` have changed since the factorization.
    is_stale: bool,
}

#[derive(Debug)]
enum Phase {
    Unordered,
    Symmetric {
        symbolic: Arc<SymbolicCholesky<u32>>,
        fill: FillEstimate,
        kind: CholeskyKind,
    },
    /// The column ordering for an LU factorization is known, but the factors are not yet computed.
    /// `matrix` caches the CSC form of `A` if it was built for the ordering.
    General {
        matrix: Option<CsrMatrix>,
        symbolic: Arc<SymbolicLu<u32>>,
        fill: FillEstimate,
    },
    Factorized(Factor),
}

/// State of the retry that factorizes a slightly perturbed matrix in order to find the null space
/// of `A`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Perturbation {
    NotTried,
    Active,
    /// Factorizing a slightly perturbed `A` revealed no null vector, so `A` is treated as
    /// nonsingular and is not perturbed again.
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CholeskyKind {
    Llt,
    Ldlt,
}

impl DirectSolver {
    pub fn new(symmetry: SymmetryClass, max_memory_bytes: u64, max_flops: f64) -> Self {
        Self {
            symmetry,
            max_memory_bytes,
            max_flops,
            phase: Phase::Unordered,
            refinement: Refinement::INITIAL,
            has_solved: false,
            perturbation: Perturbation::NotTried,
            worst_sensitivity: None,
            pins: None,
            is_symmetric: symmetry != SymmetryClass::General,
            assume_nonsingular: false,
            pattern_hash: 0,
            is_stale: false,
        }
    }

    /// Returns a new, unfactorized direct solver that reuses this one's fill-reducing ordering for
    /// a matrix with the same sparsity pattern, or `None` if there is no factor yet.
    pub fn reuse_ordering(&self) -> Option<Self> {
        let phase = match &self.phase {
            Phase::Factorized(Factor::Symmetric { symbolic, kind, fill, .. }) => {
                Phase::Symmetric { symbolic: Arc::clone(symbolic), fill: *fill, kind: *kind }
            }
            Phase::Factorized(Factor::General { symbolic, fill, .. }) => {
                Phase::General { matrix: None, symbolic: Arc::clone(symbolic), fill: *fill }
            }
            Phase::Unordered | Phase::Symmetric { .. } | Phase::General { .. } => return None,
        };
        let fresh = Self::new(self.symmetry, self.max_memory_bytes, self.max_flops);
        Some(Self {
            phase,
            pattern_hash: self.pattern_hash,
            is_symmetric: self.is_symmetric,
            ..fresh
        })
    }

    /// Records that an entry of `A` has changed, so a refinement failure is not attributed to the
    /// matrix.
    pub fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// Advances the direct solve by one stage: ordering `A`, factorizing it, searching for its null
    /// space, or one iterative refinement of `x`. See [`Method::step`](super::Method::step).
    pub fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> MethodStep {
        match std::mem::replace(&mut self.phase, Phase::Unordered) {
            Phase::Unordered => self.compute_ordering(problem),
            Phase::Symmetric { .. } | Phase::General { .. }
                if self.pattern_hash != pattern_hash(problem.rows) =>
            {
                self.compute_ordering(problem)
            }
            Phase::Symmetric { symbolic, fill, kind } => {
                self.factorize_symmetric(problem, symbolic, fill, kind)
            }
            Phase::General { matrix, symbolic, fill } => {
                let matrix = matrix.unwrap_or_else(|| {
                    let stretched = stretching::stretch_dense_rows(problem.rows);
                    to_columns(stretched.as_ref().map_or(problem.rows, Rows::from_matrix))
                });
                self.factorize_general(problem, &matrix, symbolic, fill)
            }
            Phase::Factorized(factor) if self.is_perturbed() => {
                self.check_singularity(problem, factor)
            }
            Phase::Factorized(factor) => self.refine(problem, iterate, factor),
        }
    }

    fn compute_ordering(&mut self, problem: &Problem) -> MethodStep {
        self.pattern_hash = pattern_hash(problem.rows);
        let is_ordered = self.symmetry != SymmetryClass::General && fill::has_no_fill(problem.rows);
        if !is_ordered && let Some(rejection) = self.check_front_size(problem.rows) {
            return rejection;
        }
        // With `SymmetricOrdering::Identity`, faer would treat the entries below the diagonal as a
        // second half of the matrix.
        let identity: Vec<u32> =
            if is_ordered { (0..problem.order() as u32).collect() } else { vec![] };
        let ordering = match is_ordered {
            true => SymmetricOrdering::Custom(PermRef::new_checked(
                &identity,
                &identity,
                identity.len(),
            )),
            false => SymmetricOrdering::Amd,
        };
        match self.symmetry {
            SymmetryClass::General => self.order_general(problem),
            SymmetryClass::Symmetric => self.order_symmetric(problem, ordering, CholeskyKind::Ldlt),
            SymmetryClass::SymmetricPositiveDiagonal => {
                self.order_symmetric(problem, ordering, CholeskyKind::Llt)
            }
        }
    }

    /// Rejects a large matrix before it is ordered if the largest dense block (front) estimated for
    /// its factor exceeds the operation or memory limit.
    ///
    /// On a graph without small separators, every ordering produces a large dense block, and
    /// minimum degree would take minutes only to predict a factor that does not fit.
    fn check_front_size(&self, rows: Rows) -> Option<MethodStep> {
        if rows.count() < separator::MIN_ORDER {
            return None;
        }
        let max_width = (3.0 * self.max_flops / separator::FRONT_COST_FACTOR).cbrt();
        let width = |cutoff| separator::estimate_front_fast(rows, cutoff) as f64;
        if self.max_flops.is_finite() && width(max_width as usize) > max_width {
            let reason = "a factorization would exceed the operation limit".to_owned();
            return Some(MethodStep::TooExpensive(reason));
        }
        let entry_bytes = match self.symmetry {
            SymmetryClass::General => 8,
            SymmetryClass::Symmetric | SymmetryClass::SymmetricPositiveDiagonal => 4,
        };
        let cutoff = (self.max_memory_bytes / entry_bytes).isqrt() as usize;
        if max_width <= cutoff as f64 {
            return None;
        }
        let needed_bytes = (separator::estimate_front(rows, cutoff) as u64).pow(2) * entry_bytes;
        (needed_bytes > self.max_memory_bytes).then(|| self.too_large(needed_bytes))
    }

    fn order_symmetric(
        &mut self,
        problem: &Problem,
        order: SymmetricOrdering<'_, u32>,
        kind: CholeskyKind,
    ) -> MethodStep {
        let symbolic = match factorize_symbolic_cholesky(
            pattern(problem.rows),
            Side::Upper,
            order,
            CholeskySymbolicParams::default(),
        ) {
            Ok(symbolic) => symbolic,
            Err(_) => return self.too_large(u64::MAX),
        };
        let scratch = symmetric_scratch(&symbolic, kind);
        let fill = FillEstimate::for_cholesky(&symbolic, scratch.size_bytes() as u64);
        let name = kind.name();
        let step = self.check_budgets(problem, fill, name);
        self.phase = Phase::Symmetric { symbolic: Arc::new(symbolic), fill, kind };
        step
    }

    fn order_general(&mut self, problem: &Problem) -> MethodStep {
        let stretched = stretching::stretch_dense_rows(problem.rows);
        let rows = stretched.as_ref().map_or(problem.rows, Rows::from_matrix);
        let n = rows.count();
        let matrix = to_columns(rows);
        let columns = pattern(Rows::from_matrix(&matrix));
        let Ok(symbolic) = factorize_symbolic_lu(columns, LuSymbolicParams::default()) else {
            return self.too_large(u64::MAX);
        };
        let fill = FillEstimate::for_lu(pattern(rows), columns, symbolic.col_perm(), n);
        let step = self.check_budgets(problem, fill, "LU");
        self.phase = Phase::General { matrix: Some(matrix), symbolic: Arc::new(symbolic), fill };
        step
    }

    /// Fails if the predicted factorization exceeds the memory or operation limit, and otherwise
    /// reports the ordering step as complete.
    fn check_budgets(&mut self, problem: &Problem, fill: FillEstimate, name: &str) -> MethodStep {
        if fill.peak_bytes > self.max_memory_bytes {
            return self.too_large(fill.peak_bytes);
        }
        let (entries, flops) = (fill.entries, fill.flops);
        if flops > self.max_flops {
            let reason = format!(
                "{name} would need {:.2} operations and {:.2} factor entries",
                Decimal(flops),
                Decimal(entries)
            );
            return MethodStep::TooExpensive(reason);
        }
        let description = format!(
            "ordering for {name}: at most {entries:.0} entries, {:.3} operations",
            Decimal(flops)
        );
        MethodStep::Prepared(Preparation { description, work: ordering_work(problem) })
    }

    fn too_large(&self, needed_bytes: u64) -> MethodStep {
        let limit_bytes = self.max_memory_bytes;
        MethodStep::Failed(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes })
    }

    fn factorize_symmetric(
        &mut self,
        problem: &Problem,
        symbolic: Arc<SymbolicCholesky<u32>>,
        fill: FillEstimate,
        kind: CholeskyKind,
    ) -> MethodStep {
        let mut values = vec![0.0; symbolic.len_val()];
        let scalars = CancellableF64::from_slice(problem.rows.values);
        let matrix = SparseColMatRef::new(pattern(problem.rows), scalars);
        let mut memory = MemBuffer::new(symmetric_scratch(&symbolic, kind));
        let stack = MemStack::new(&mut memory);
        let (side, par) = (Side::Upper, Par::Seq);
        let scalars = CancellableF64::from_mut_slice(&mut values);
        let result = run_cancellable(problem.cancel, || match kind {
            CholeskyKind::Llt => {
                let regularization = LltRegularization::default();
                let params = Default::default();
                symbolic
                    .factorize_numeric_llt(
                        scalars,
                        matrix,
                        side,
                        regularization,
                        par,
                        stack,
                        params,
                    )
                    .map(drop)
                    .map_err(|_| "LLᵀ found a nonpositive pivot, so A is not positive definite")
            }
            CholeskyKind::Ldlt => {
                let regularization = LdltRegularization::default();
                let params = Default::default();
                symbolic
                    .factorize_numeric_ldlt(
                        scalars,
                        matrix,
                        side,
                        regularization,
                        par,
                        stack,
                        params,
                    )
                    .map(drop)
                    .map_err(|_| "LDLᵀ found a zero pivot")
            }
        });
        let Ok(result) = result else { return self.abort() };
        let work = fill.numeric_work();
        match (result, kind) {
            (Ok(()), _) => {
                let mut description = format!("{}, {:.0} entries", kind.name(), fill.entries);
                if kind == CholeskyKind::Ldlt {
                    let negative = fill::negative_pivots(&symbolic, &values);
                    description += &format!(", {negative} negative eigenvalues");
                }
                let factor = Factor::Symmetric { symbolic, values, kind, fill };
                if kind == CholeskyKind::Ldlt && !condition::is_backward_stable(problem, &factor) {
                    return self.fall_back_to_lu("LDLᵀ is unstable because of a small pivot", work);
                }
                self.phase = Phase::Factorized(factor);
                MethodStep::Prepared(Preparation { description, work })
            }
            (Err(reason), CholeskyKind::Llt) => {
                self.phase = Phase::Symmetric { symbolic, fill, kind: CholeskyKind::Ldlt };
                let description = format!("{reason}; falling back to LDLᵀ");
                MethodStep::Prepared(Preparation { description, work })
            }
            (Err(reason), CholeskyKind::Ldlt) => self.fall_back_to_lu(reason, work),
        }
    }

    /// Discards the ordering and any partial factor after the factorization was cancelled. A
    /// further step starts from scratch.
    fn abort(&mut self) -> MethodStep {
        self.phase = Phase::Unordered;
        let description = "the factorization was cancelled".to_owned();
        MethodStep::Prepared(Preparation { description, work: Work::default() })
    }

    fn fall_back_to_lu(&mut self, reason: &str, work: Work) -> MethodStep {
        self.symmetry = SymmetryClass::General;
        self.phase = Phase::Unordered;
        self.refinement = Refinement::INITIAL;
        let description = format!("{reason}; falling back to LU with partial pivoting");
        MethodStep::Prepared(Preparation { description, work })
    }

    fn factorize_general(
        &mut self,
        problem: &Problem,
        matrix: &CsrMatrix,
        symbolic: Arc<SymbolicLu<u32>>,
        fill: FillEstimate,
    ) -> MethodStep {
        let columns = Rows::from_matrix(matrix);
        let values = match self.perturbation {
            Perturbation::Active => singularity::perturb(columns.values),
            Perturbation::NotTried | Perturbation::Done => with_diagonal_pivots(columns),
        };
        let a = SparseColMatRef::new(pattern(columns), CancellableF64::from_slice(&values));
        let mut numeric = NumericLu::new();
        let request =
            symbolic.factorize_numeric_lu_scratch::<CancellableF64>(Par::Seq, Default::default());
        let mut memory = MemBuffer::new(request);
        let stack = MemStack::new(&mut memory);
        let result = run_cancellable(problem.cancel, || {
            let params = Default::default();
            symbolic.factorize_numeric_lu(&mut numeric, a, Par::Seq, stack, params).map(drop)
        });
        let Ok(result) = result else { return self.abort() };
        match result {
            Ok(()) => {}
            Err(faer::sparse::linalg::LuError::SymbolicSingular { .. }) => {
                return self.retry_perturbed(fill.numeric_work());
            }
            Err(faer::sparse::linalg::LuError::Generic(_)) => {
                return self.too_large(fill.peak_bytes);
            }
        }
        let description = format!("LU, at most {:.0} entries", fill.entries);
        self.phase =
            Phase::Factorized(Factor::General { symbolic, numeric: Box::new(numeric), fill });
        MethodStep::Prepared(Preparation { description, work: fill.numeric_work() })
    }

    /// Performs one step of iterative refinement, `x ← x + A⁻¹ r`. Once refinement ends, checks for
    /// singularity and falls back if necessary.
    fn refine(&mut self, problem: &Problem, iterate: &mut Iterate, factor: Factor) -> MethodStep {
        if self.refinement.is_done {
            self.refinement = Refinement::INITIAL;
        }
        if self.refinement.is_at_start() && iterate.x.iter().any(|x| *x != 0.0) {
            // Rounding errors in a working-precision residual would look like a failure to
            // converge.
            residual::measure_accurately(problem, iterate);
        }
        self.has_solved = true;
        let previous = iterate.clone();
        let correction = refinement::correct(|r| factor.solve(r), problem, iterate);
        self.refinement.record(correction, kernel::max_abs(&iterate.x));
        let work = factor.solve_work() + problem.product_work() + problem.vector_work(3);
        let is_finite = iterate.norm.is_finite();
        if !is_finite || (self.refinement.has_stalled() && iterate.norm > previous.norm) {
            *iterate = previous;
        }
        if is_finite && !self.refinement.is_done {
            self.phase = Phase::Factorized(factor);
            return MethodStep::Iterated(work);
        }
        if self.is_stale && !self.refinement.has_converged() {
            self.phase = Phase::Factorized(factor);
            return MethodStep::Failed(StopReason::PrecisionLimit {
                residual_norm: iterate.norm,
                rounding_limit: residual::rounding_limit(problem, &iterate.x),
            });
        }
        if !self.refinement.has_converged() && matches!(factor, Factor::Symmetric { .. }) {
            return self.fall_back_to_lu("LDLᵀ without pivoting is not accurate enough", work);
        }
        if !is_finite {
            return self.retry_perturbed(work);
        }
        if self.worst_sensitivity.is_none() {
            match singularity::check(problem, &factor, self.check_options()) {
                Singularity::Singular(pins) => return self.fail_singular(pins),
                Singularity::Suspected => return self.retry_perturbed(work),
                Singularity::Nonsingular { sensitivity } => {
                    self.worst_sensitivity = Some(sensitivity)
                }
            }
        }
        let x_norm = kernel::max_abs(&iterate.x);
        self.refinement.assume_contraction(self.worst_sensitivity.unwrap_or(0.0), x_norm);
        if !self.refinement.is_done {
            self.phase = Phase::Factorized(factor);
            return MethodStep::Iterated(work);
        }
        self.phase = Phase::Factorized(factor);
        if iterate.norm <= problem.threshold {
            return MethodStep::Iterated(work);
        }
        MethodStep::Failed(StopReason::PrecisionLimit {
            residual_norm: iterate.norm,
            rounding_limit: residual::rounding_limit(problem, &iterate.x),
        })
    }

    /// Handles a zero or tiny pivot by refactorizing with slightly perturbed entries, or fails if
    /// that was already tried.
    ///
    /// The perturbed factor reveals the null space, whereas the unperturbed one shows little more
    /// than the direction of its smallest pivot.
    fn retry_perturbed(&mut self, work: Work) -> MethodStep {
        if self.perturbation != Perturbation::NotTried {
            let evidence = "and LU found a zero pivot".to_owned();
            return MethodStep::Failed(StopReason::Singular { evidence });
        }
        self.perturbation = Perturbation::Active;
        self.fall_back_to_lu(
            "the matrix appears singular, so its entries are perturbed by 1e-8 to find the null \
             space",
            work,
        )
    }

    fn check_singularity(&mut self, problem: &Problem, factor: Factor) -> MethodStep {
        let check = || singularity::check(problem, &factor, self.check_options());
        let Ok(found) = run_cancellable(problem.cancel, check) else { return self.abort() };
        if let Singularity::Singular(pins) = found {
            return self.fail_singular(pins);
        }
        (self.perturbation, self.assume_nonsingular) = (Perturbation::Done, true);
        self.fall_back_to_lu("no null vector was found", factor.solve_work())
    }

    fn is_perturbed(&self) -> bool {
        self.perturbation == Perturbation::Active
    }

    fn check_options(&self) -> CheckOptions {
        CheckOptions {
            is_symmetric: self.is_symmetric,
            is_perturbed: self.is_perturbed(),
            assume_nonsingular: self.assume_nonsingular,
        }
    }

    fn fail_singular(&mut self, pins: Vec<Pin>) -> MethodStep {
        self.pins = Some(pins);
        let evidence = "and its rows are linearly dependent".to_owned();
        MethodStep::Failed(StopReason::Singular { evidence })
    }

    /// Takes the pins (positions at which to add an entry to `A`) that remove the null vectors
    /// found, after a step has reported `A` as singular.
    pub fn take_pins(&mut self) -> Option<Vec<Pin>> {
        self.pins.take()
    }

    /// Estimates the relative change of `x` that rounding the entries of `A` and `b` can cause: the
    /// unit roundoff times Skeel's condition number. Costs about ten solves. Returns 0 at no cost
    /// if `A` is well conditioned.
    pub fn sensitivity(&self, problem: &Problem, x: &[f64]) -> f64 {
        let is_ill_conditioned =
            self.worst_sensitivity.is_some_and(|it| it >= singularity::SENSITIVITY_THRESHOLD);
        match &self.phase {
            Phase::Factorized(factor) if is_ill_conditioned => {
                f64::EPSILON / 2.0 * condition::skeel_condition(problem, factor, x)
            }
            Phase::Factorized(_)
            | Phase::Unordered
            | Phase::Symmetric { .. }
            | Phase::General { .. } => 0.0,
        }
    }

    /// Estimates `‖A⁻¹‖` with one solve; see [`estimate_inverse_norm`]. Returns 0 if there is no
    /// factor yet.
    pub fn inverse_norm(&self, order: usize) -> f64 {
        match &self.phase {
            Phase::Factorized(factor) => estimate_inverse_norm(order, |r| factor.solve(r)),
            Phase::Unordered | Phase::Symmetric { .. } | Phase::General { .. } => 0.0,
        }
    }

    /// Treats `A` as nonsingular, however ill-conditioned it is.
    pub fn assume_nonsingular(&mut self) {
        self.assume_nonsingular = true;
    }

    /// Returns whether refinement has started but has not yet converged or stalled. Another step
    /// may then improve `x` even if the tolerance is met.
    pub fn is_refining(&self) -> bool {
        self.has_solved && !self.refinement.is_done
    }

    /// Returns whether refinement has ended, by converging or stalling.
    pub fn has_refined(&self) -> bool {
        self.has_solved && self.refinement.is_done
    }

    /// Returns whether refinement has converged, so that `x` is accurate to working precision.
    pub fn has_converged(&self) -> bool {
        self.refinement.has_converged()
    }

    /// Resets the convergence history of iterative refinement, so that `x` is refined again with
    /// the existing factorization.
    pub fn restart(&mut self) {
        self.refinement = Refinement::INITIAL;
    }

    /// Returns an estimated bound on `‖x* − x‖∞`, given `x_norm = ‖x‖∞`, or `None` unless
    /// refinement has converged.
    pub fn error_estimate(&self, x_norm: f64) -> Option<f64> {
        self.refinement.error_estimate(x_norm)
    }

    /// Overwrites `r` with `A⁻¹ r` or `A⁻ᵀ r`, without refinement.
    ///
    /// # Panics
    /// Panics if there is no factor yet.
    pub fn substitute(&self, r: &mut [f64], orientation: Orientation) {
        let Phase::Factorized(factor) = &self.phase else { panic!("`A` is not factorized") };
        match orientation {
            Orientation::Normal => factor.solve(r),
            Orientation::Transposed => factor.solve_transposed(r),
        }
    }

    /// Solves `A x = rhs` with iterative refinement. Returns `None` if there is no factor yet.
    pub fn solve_for(&self, problem: &Problem, rhs: &[f64]) -> Option<Vec<f64>> {
        let Phase::Factorized(factor) = &self.phase else { return None };
        Some(refinement::solve_refined(|r| factor.solve(r), problem, rhs))
    }

    /// Solves `Aᵀ x = rhs` with iterative refinement, where `transposed` is `Aᵀ`. Returns `None` if
    /// there is no factor yet.
    pub fn solve_transposed_for(
        &self,
        problem: &Problem,
        transposed: Rows<'_>,
        rhs: &[f64],
    ) -> Option<Vec<f64>> {
        let Phase::Factorized(factor) = &self.phase else { return None };
        let problem = Problem { rows: transposed, ..*problem };
        Some(refinement::solve_refined(|r| factor.solve_transposed(r), &problem, rhs))
    }

    /// Returns the predicted cost, in entries accessed and flops, of the direct solver's next
    /// stage: ordering, factorization, null space search or one refinement solve.
    pub fn next_work(&self, problem: &Problem) -> Work {
        match &self.phase {
            Phase::Unordered => ordering_work(problem),
            Phase::Symmetric { fill, .. } | Phase::General { fill, .. } => fill.numeric_work(),
            Phase::Factorized(factor) => {
                let solves = if self.is_perturbed() { singularity::NULL_SPACE_SOLVES } else { 1 };
                let solve = factor.solve_work() + problem.product_work() + problem.vector_work(3);
                solve * solves
            }
        }
    }

    /// Returns the predicted work of refactorizing a matrix with the same pattern.
    pub fn refactorization_work(&self, problem: &Problem) -> Work {
        match &self.phase {
            Phase::Unordered => ordering_work(problem),
            Phase::Symmetric { fill, .. }
            | Phase::General { fill, .. }
            | Phase::Factorized(Factor::Symmetric { fill, .. } | Factor::General { fill, .. }) => {
                fill.numeric_work()
            }
        }
    }

    /// Returns the predicted peak memory of the next step, in addition to
    /// [`memory_bytes`](Self::memory_bytes). Returns 0 unless that step is a numeric factorization
    /// or a null space search.
    pub fn next_step_bytes(&self, problem: &Problem) -> u64 {
        match &self.phase {
            Phase::Symmetric { fill, .. } | Phase::General { fill, .. } => {
                fill.peak_bytes - fill.symbolic_bytes
            }
            Phase::Factorized(_) if self.is_perturbed() => {
                null_space::search_bytes(problem.order())
            }
            Phase::Unordered | Phase::Factorized(_) => 0,
        }
    }

    /// Returns whether the factorization is complete.
    pub fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Factorized(_))
    }

    pub fn memory_bytes(&self) -> u64 {
        match &self.phase {
            Phase::Unordered => 0,
            Phase::Symmetric { fill, .. } | Phase::General { fill, .. } => fill.symbolic_bytes,
            Phase::Factorized(Factor::Symmetric { fill, .. } | Factor::General { fill, .. }) => {
                fill.symbolic_bytes + fill.factor_bytes
            }
        }
    }
}

impl CholeskyKind {
    fn name(self) -> &'static str {
        match self {
            Self::Llt => "LLᵀ",
            Self::Ldlt => "LDLᵀ",
        }
    }
}

fn symmetric_scratch(symbolic: &SymbolicCholesky<u32>, kind: CholeskyKind) -> StackReq {
    let par = Par::Seq;
    match kind {
        // Reserve enough for the LDLᵀ fallback too.
        CholeskyKind::Llt => StackReq::or(
            symbolic.factorize_numeric_llt_scratch::<CancellableF64>(par, Default::default()),
            symbolic.factorize_numeric_ldlt_scratch::<CancellableF64>(par, Default::default()),
        ),
        CholeskyKind::Ldlt => {
            symbolic.factorize_numeric_ldlt_scratch::<CancellableF64>(par, Default::default())
        }
    }
}

/// Views the CSR pattern of `A` as the CSC pattern of `Aᵀ`, which equals `A` if it is symmetric.
pub(crate) fn pattern(rows: Rows<'_>) -> SymbolicSparseColMatRef<'_, u32> {
    let n = rows.count();
    SymbolicSparseColMatRef::new_checked(n, n, rows.pointers, None, rows.indices)
}

/// Returns `Aᵀ` in CSR form, which is `A` in CSC form.
fn to_columns(rows: Rows<'_>) -> CsrMatrix {
    let Rows { pointers, indices, values, .. } = rows;
    let n = rows.count();
    assembly::transpose(n, pointers, indices, values).into_matrix(n, n)
}

/// Returns the matrix values, with each diagonal entry that only just dominates its column
/// multiplied by `1 + ε`.
///
/// Partial pivoting then breaks ties in favor of the diagonal, as SuperLU does. For an M-matrix
/// this avoids all cancellation, so tiny entries of `x` keep their relative accuracy. Refinement
/// removes the perturbation.
fn with_diagonal_pivots(columns: Rows<'_>) -> Vec<f64> {
    const TIE_TOLERANCE: f64 = 1e-9;
    let mut values = columns.values.to_vec();
    for col in 0..columns.count() {
        let (rows, entries) = columns.row(col);
        let Ok(index) = rows.binary_search(&(col as u32)) else { continue };
        let (diagonal, abs_sum) =
            (entries[index].abs(), entries.iter().map(|it| it.abs()).sum::<f64>());
        if (2.0 * diagonal - abs_sum).abs() <= TIE_TOLERANCE * diagonal {
            values[columns.pointers[col] as usize + index] *= 1.0 + f64::EPSILON;
        }
    }
    values
}

/// Hashes the sparsity pattern. O(nnz), much cheaper than an ordering.
fn pattern_hash(Rows { pointers, indices, .. }: Rows) -> u64 {
    let words = pointers.iter().chain(indices);
    words.fold(indices.len() as u64, |sum, &word| {
        (sum.rotate_left(5) ^ u64::from(word)).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    })
}

/// Estimates the work of a minimum degree ordering, which visits each entry a few dozen times.
fn ordering_work(problem: &Problem) -> Work {
    let nonzeros = 40 * problem.rows.values.len() as u64;
    Work { nonzeros, flops: nonzeros }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gallery;
    use crate::sparse::system::LinearSystem;
    use crate::types::cancel::CancelToken;

    /// Solves `system` and returns the descriptions of the setup steps.
    fn solve(direct: &mut DirectSolver, system: &LinearSystem) -> Vec<String> {
        let cancel = CancelToken::new();
        let rhs = system.rhs();
        let problem = Problem::new(system.rows(), rhs, &cancel);
        let norm = kernel::norm2(rhs);
        let problem = Problem { threshold: 1e-12 * norm, ..problem };
        let x = vec![0.0; rhs.len()];
        let mut iterate = Iterate { x, r: rhs.to_vec(), norm, is_true_residual: true };
        let mut prepared = vec![];
        while !direct.has_refined() {
            match direct.step(&problem, &mut iterate) {
                MethodStep::Prepared(preparation) => prepared.push(preparation.description),
                MethodStep::Iterated(_) => {}
                other => panic!("{other:?}"),
            }
        }
        let mut product = vec![0.0; rhs.len()];
        problem.product(&iterate.x, &mut product);
        let error = product.iter().zip(rhs).map(|(found, right)| (found - right).abs());
        assert!(error.fold(0.0, f64::max) < 1e-12 * norm);
        prepared
    }

    #[test]
    fn ordering_is_reused_for_the_same_pattern() {
        let poisson = gallery::poisson_2d(12, 1).unwrap();
        let heat = gallery::heat_step(12, 1.0, 1).unwrap();
        let random = gallery::diagonally_dominant(144, 700, 3).unwrap();
        for (symmetry, first, same_pattern, other) in [
            (
                SymmetryClass::SymmetricPositiveDiagonal,
                &poisson,
                &heat,
                &gallery::poisson_2d(9, 1).unwrap(),
            ),
            (SymmetryClass::General, &poisson, &heat, &random),
        ] {
            let mut direct = DirectSolver::new(symmetry, u64::MAX, f64::INFINITY);
            assert_eq!(solve(&mut direct, first).len(), 2);
            let mut reused = direct.reuse_ordering().unwrap();
            assert_eq!(solve(&mut reused, same_pattern).len(), 1);
            let mut reused = direct.reuse_ordering().unwrap();
            assert_eq!(solve(&mut reused, other).len(), 2);
        }
    }
}
