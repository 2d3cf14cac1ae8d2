//! [`Factor`]: the one sparse factorization behind solves, updates, block solves and what-if
//! queries.
//!
//! A test solve decides whether a factor can be trusted. If not, it escalates:
//!
//! ```text
//! diagonal pivots → pivots of a weighted matching → partial pivoting → search for a null space
//! ```
//!
//! The diagonal pivots of a saddle point matrix are regularized.
//!
//! New values start at the level that the previous ones have reached, but now and then at the
//! first. No solution is accepted without a residual, unless the caller asks for that.

mod assessment;
mod cancellable;
mod cholesky;
mod condition;
pub(crate) mod determinant;
mod escalation;
mod fill;
mod inertia;
mod inversion;
mod last_test;
mod limits;
pub(crate) mod null_space;
mod ordering;
mod pivoted_lu;
mod refinement;
mod separator;
mod setup;
mod solve;
mod static_lu;

use std::sync::Arc;

use faer::sparse::SymbolicSparseColMatRef;
use num_complex::Complex64;

use crate::sparse::csr::Rows;
use crate::sparse::pattern::Adjacency;
use crate::sparse::size::MatrixSize;
use crate::sparse::view::{Field, MatrixView};
use crate::types::outcome::{StopReason, Work};

use assessment::{FactorVerdict, TestWorkspace};
pub(crate) use cancellable::run_cancellable;
pub(crate) use cholesky::CholeskyError;
pub use cholesky::EliminationOrder;
pub(crate) use condition::{Condition, InverseNorm, estimated_error, random_probe};
use escalation::Escalation;
pub use fill::FactorCost;
use fill::FillEstimate;
pub(crate) use fill::{ordering_work, test_work};
use last_test::LastTest;
pub(crate) use limits::{FactorOptions, front_solve_work};
pub(crate) use ordering::{Graph, inverse, minimum_degree};
use pivoted_lu::{PanelWorkspace, PivotedLu};
pub(crate) use refinement::{Block, Convergence, Refinement, RefinementWorkspace, refine};
pub(crate) use setup::Recomputed;
pub(crate) use static_lu::{Asymmetry, EntryChange, find_asymmetry};
use static_lu::{FrontWorkspace, NetChanges, StaticLu};

/// A factorization with partial pivoting is expensive from this many orderings on. Trying static
/// pivots again then adds little to it.
const EXPENSIVE_ORDERINGS: f64 = 6.0;

/// Why a matrix was not factorized.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FactorError {
    /// The step can be repeated.
    Cancelled,
    /// The predicted cost exceeds `max_work`.
    TooExpensive(FactorCost),
    OutOfMemory {
        needed_bytes: u64,
        limit_bytes: u64,
    },
    /// `A` is singular to working precision. Contains one pin per null vector that was found.
    Singular(Vec<Pin>),
}

/// A position at which adding an entry reduces the nullity of `A`. If `row` depends linearly on the
/// other rows, the entry fixes `x[col]` at 0.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pin {
    pub row: usize,
    pub col: usize,
}

/// A factorization of an n × n matrix, built by calling [`prepare`](Self::prepare) until it
/// [is ready](Self::is_ready). It does not store the matrix.
#[derive(Debug, Clone, Default)]
pub(crate) struct Factor {
    pub options: FactorOptions,
    /// `Some` for a Cholesky factor, which never escalates.
    cholesky_order: Option<EliminationOrder>,
    level: Level,
    escalation: Escalation,
    /// The natural sizes of the unknowns, if this factor has taken the place of a regularized one.
    saddle_point_units: Option<Arc<[f64]>>,
    /// `None` before the ordering.
    kernel: Option<(Kernel, FillEstimate)>,
    /// `None` unless the kernel holds the values of a factor that can be trusted.
    condition: Option<Condition>,
    last_test: LastTest,
    /// How much updates have changed `A` since `condition` was estimated. `None` if there were no
    /// updates since the factorization.
    drift: Option<f64>,
    changes: NetChanges,
    /// Whether `A` has changed since its analysis.
    has_changed: bool,
}

/// The buffers of a numeric factorization and its test. If they are reused, a refactorization on
/// one thread allocates nothing outside the dense products of faer.
#[derive(Debug, Default)]
pub(crate) struct FactorWorkspace {
    fronts: FrontWorkspace,
    panel: PanelWorkspace,
    test: TestWorkspace,
    cursors: Vec<u32>,
}

/// How far a factorization has escalated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Level {
    /// The diagonal. Zero pivots of a saddle point matrix are replaced.
    #[default]
    Diagonal,
    /// Static pivots from a weighted matching. Tiny ones are replaced.
    Matched,
    /// Partial pivoting. The pivots of earlier values are reused while they are large enough.
    Pivoted,
    /// The LU factor of a perturbed `A`. It reveals the null space, whereas the factor of `A` shows
    /// little more than the direction of its smallest pivot.
    Perturbed,
    /// LU again, after the search has found no null vector.
    Regular,
}

#[derive(Debug, Clone)]
enum Kernel {
    Static(Box<StaticLu>),
    Pivoted(Box<PivotedLu>),
}

/// Why a kernel computed no factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KernelError {
    Cancelled,
    ZeroPivot,
    /// The pivot of this node of a Cholesky factor is not positive.
    NotPositive {
        node: u32,
        is_zero: bool,
    },
    /// The matrix does not fit the symbolic analysis.
    Mismatch,
    OutOfMemory,
}

impl Factor {
    pub(crate) fn new(options: FactorOptions) -> Self {
        Self { options, ..Self::default() }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.condition.is_some()
    }

    pub(crate) fn is_pivoted(&self) -> bool {
        self.level >= Level::Pivoted
    }

    /// Returns whether entries were changed by [`update`](Self::update) since the factorization.
    pub(crate) fn is_updated(&self) -> bool {
        self.drift.is_some()
    }

    /// Returns whether partial pivoting has chosen the pivots for the current values.
    pub(crate) fn has_best_pivots(&self) -> bool {
        self.is_pivoted() && !self.pivoted_lu().is_some_and(PivotedLu::is_replayed)
    }

    /// Discards the values, because `A` has changed. The ordering and the pivots are reused if the
    /// new matrix allows.
    pub(crate) fn invalidate(&mut self) {
        self.condition = None;
        self.drift = None;
        self.has_changed = true;
        self.level = self.level.min(Level::Pivoted);
    }

    /// Returns a factor, which is not ready, with the cheapest pivots, if the next matrix should start with
    /// those again. One hard matrix must not impose an expensive factor on all of its successors.
    pub(crate) fn restarted(&self, size: MatrixSize) -> Option<Self> {
        let is_expensive =
            self.next_work(size).nonzeros as f64 > EXPENSIVE_ORDERINGS * ordering_work(size);
        let is_needless =
            self.pivoted_lu().is_some_and(|lu| !self.is_ready() || lu.has_preferred_pivots());

        let is_due = (is_expensive && is_needless) || self.escalation.is_attempt_due(size);
        is_due.then(|| Self { escalation: self.escalation.attempt(), ..Self::new(self.options) })
    }

    /// Discards the factor in favor of one with partial pivoting.
    pub(crate) fn require_pivoting(&mut self) {
        *self = self.at_level(Level::Pivoted);
    }

    /// Returns a factor, which is not ready, with the next better pivots for the same `matrix`. Returns
    /// `None` if there are none.
    pub(crate) fn with_better_pivots(&self, matrix: MatrixView) -> Option<Self> {
        if self.is_cholesky() {
            return None;
        }
        // An update leaves the rounding errors of the old entries behind.
        if self.is_updated() {
            let mut same = self.clone();
            same.invalidate();
            return Some(same);
        }

        match self.level {
            Level::Diagonal => Some(self.at_level(Level::Matched)),
            // A matching of earlier values may not suit these.
            Level::Matched if self.has_changed => Some(self.at_level(Level::Matched)),
            Level::Matched => Some(Self {
                kernel: self.pivoted_in_same_order(matrix),
                ..self.at_level(Level::Pivoted)
            }),
            Level::Pivoted | Level::Perturbed | Level::Regular => {
                let replayed = self.pivoted_lu().filter(|lu| lu.is_replayed())?;
                let kernel = Kernel::Pivoted(Box::new(replayed.without_values()));
                let kernel = Some((kernel, replayed.actual_cost()));
                Some(Self { kernel, has_changed: true, ..self.at_level(Level::Pivoted) })
            }
        }
    }

    /// Returns a factor, which is not ready, with static pivots, unless they have been tried for these
    /// values. They can preserve tiny entries of `x` that partial pivoting loses.
    pub(crate) fn with_skipped_pivots(&self) -> Option<Self> {
        (self.is_pivoted() && self.has_changed).then(|| self.at_level(Level::Matched))
    }

    /// Returns a kernel with partial pivoting that follows this static one, if that is very sparse.
    fn pivoted_in_same_order(&self, matrix: MatrixView) -> Option<(Kernel, FillEstimate)> {
        let Some((Kernel::Static(kernel), fill)) = &self.kernel else { return None };
        let order = kernel.pivot_order().filter(|_| kernel.field() == matrix.field())?;
        let (lu, fill) = PivotedLu::following(matrix, order, *fill);
        self.options.check_limits(fill, matrix.into()).ok()?;
        Some((Kernel::Pivoted(Box::new(lu)), fill))
    }

    /// Returns a factor, which is not ready, that takes the place of this one.
    fn at_level(&self, level: Level) -> Self {
        let escalation = match &self.kernel {
            Some((_, fill)) => self.escalation.after_failure(fill.kernel_work()),
            None => self.escalation,
        };
        let own_units =
            self.regularized_units().filter(|units| units.iter().all(|unit| unit.is_normal()));
        let saddle_point_units =
            own_units.map(Arc::from).or_else(|| self.saddle_point_units.clone());
        Self { level, escalation, saddle_point_units, ..Self::new(self.options) }
    }

    /// Returns the predicted work of [`prepare`](Self::prepare) for a matrix of this `size`, or of a
    /// refactorization if the factor is ready.
    pub(crate) fn next_work(&self, size: MatrixSize) -> Work {
        match &self.kernel {
            None => Work::from_entries(ordering_work(size) as u64),
            Some((_, fill)) => {
                Work { nonzeros: fill.cost(size).setup as u64, flops: fill.flops as u64 }
            }
        }
    }

    /// Returns the cost of a refactorization and of a solve, or `None` before the ordering.
    pub(crate) fn cost(&self, size: MatrixSize) -> Option<FactorCost> {
        self.kernel.as_ref().map(|(_, fill)| fill.cost(size))
    }

    /// Returns the memory that [`prepare`](Self::prepare) needs in addition to
    /// [`memory_bytes`](Self::memory_bytes), for a matrix of the given order.
    pub(crate) fn next_step_bytes(&self, order: usize) -> u64 {
        let peak = self.kernel.as_ref().map_or(0, |(_, fill)| fill.peak_bytes);
        let search =
            if self.level == Level::Perturbed { null_space::search_bytes(order) } else { 0 };
        peak.saturating_sub(self.memory_bytes()) + search
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let Some((kernel, fill)) = &self.kernel else { return 0 };
        fill.symbolic_bytes + if kernel.has_values() { fill.factor_bytes } else { 0 }
    }

    /// Returns the most memory that the factorization needs, or `None` before the ordering.
    pub(crate) fn peak_bytes(&self) -> Option<u64> {
        self.kernel.as_ref().map(|(_, fill)| fill.peak_bytes)
    }

    /// Returns the work of one forward and one back substitution, or `None` before the ordering.
    pub(crate) fn solve_work(&self) -> Option<Work> {
        self.kernel.as_ref().map(|(_, fill)| fill.solve_work())
    }

    /// Returns the predicted work of [`update`](Self::update) for `count` changed entries, or
    /// `None` if this factor cannot be updated.
    pub(crate) fn update_work(&self, count: usize) -> Option<Work> {
        Some(self.static_lu()?.update_work()? * count as u64)
    }

    /// Applies `changes`, sorted by position, to the ready factor, which then belongs to `rows`. If
    /// that is impossible or would lose too many digits, the factor is no longer ready.
    pub(crate) fn update(&mut self, changes: &[EntryChange], rows: Rows) {
        let Some((Kernel::Static(kernel), fill)) = &mut self.kernel else {
            self.invalidate();
            return;
        };
        if self.drift.is_none() {
            self.changes = NetChanges::new(kernel.negative_eigenvalues());
        }

        let had_one_side = kernel.has_one_side();
        let drift = kernel.update(changes, rows, &mut self.changes);
        if had_one_side && !kernel.is_symmetric() {
            // `M` now has its own storage.
            fill.factor_bytes *= 2;
            fill.peak_bytes *= 2;
            fill.flops *= 2.0;
        }

        let Some(drift) = drift else {
            self.invalidate();
            return;
        };
        if !self.options.defers_condition {
            let is_estimate_valid = self.scale_condition(drift);
            if is_estimate_valid {
                return;
            }
        }
        self.test_after_update(rows);
    }

    /// Estimates the condition of an updated factor again. Invalidates it unless it passes the test
    /// and is well conditioned.
    fn test_after_update(&mut self, rows: Rows) {
        let workspace = &mut TestWorkspace::default();
        match self.judge(rows.into(), workspace) {
            FactorVerdict::Trusted(condition) if !condition.is_ill_conditioned() => {
                self.condition = Some(condition);
                self.drift = Some(0.0);
                self.changes.clear();
            }
            FactorVerdict::Trusted(_) | FactorVerdict::Unstable | FactorVerdict::Singular => {
                self.invalidate();
            }
        }
    }

    /// Returns the estimated condition of `A`.
    ///
    /// # Panics
    /// Panics unless the factor is ready.
    pub(crate) fn condition(&self) -> &Condition {
        self.condition.as_ref().expect("the factor is ready")
    }

    fn is_symmetric(&self) -> bool {
        self.static_lu().is_some_and(|lu| lu.is_plain() && lu.is_symmetric())
    }

    fn static_lu(&self) -> Option<&StaticLu> {
        match &self.kernel {
            Some((Kernel::Static(kernel), _)) => Some(kernel),
            Some((Kernel::Pivoted(_), _)) | None => None,
        }
    }

    fn pivoted_lu(&self) -> Option<&PivotedLu> {
        match &self.kernel {
            Some((Kernel::Pivoted(kernel), _)) => Some(kernel),
            Some((Kernel::Static(_), _)) | None => None,
        }
    }

    /// Returns the kernel of a factor that has been analyzed.
    fn kernel(&self) -> &Kernel {
        let (kernel, _) = self.kernel.as_ref().expect("the ordering comes first");
        kernel
    }
}

impl Kernel {
    fn field(&self) -> Field {
        match self {
            Self::Static(kernel) => kernel.field(),
            Self::Pivoted(kernel) => kernel.field(),
        }
    }

    fn has_values(&self) -> bool {
        match self {
            Self::Static(kernel) => kernel.has_values(),
            Self::Pivoted(kernel) => kernel.has_values(),
        }
    }

    /// Returns the order of the pivots, whose determinants [`for_each_inverse_pivot`](Self::for_each_inverse_pivot) visits.
    fn pivot_size(&self) -> f64 {
        match self {
            Self::Static(kernel) => (kernel.node_size() / kernel.field().parts()) as f64,
            Self::Pivoted(_) => 1.0,
        }
    }

    /// Calls `visit` with numbers whose product is the inverse of the determinant, up to its sign.
    #[inline(always)]
    fn for_each_inverse_pivot(&self, visit: impl FnMut(Complex64)) {
        match self {
            Self::Static(kernel) => kernel.for_each_inverse_pivot(visit),
            Self::Pivoted(kernel) => kernel.for_each_inverse_pivot(visit),
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Static(kernel) if kernel.is_symmetric() => "LDLᵀ",
            Self::Static(_) => "LDU",
            Self::Pivoted(_) => "LU",
        }
    }
}

impl FactorError {
    /// The indices of the factor would overflow.
    pub(crate) const TOO_LARGE: Self = Self::OutOfMemory { needed_bytes: u64::MAX, limit_bytes: 0 };

    /// Returns the reason with which a solve stops after this error, if it is a final one.
    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        match *self {
            Self::Cancelled | Self::TooExpensive(_) => None,
            Self::OutOfMemory { needed_bytes, limit_bytes } => {
                Some(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes })
            }
            Self::Singular(ref pins) => {
                let evidence = if pins.is_empty() {
                    "and LU found a zero pivot"
                } else {
                    "and its rows are linearly dependent"
                };
                Some(StopReason::Singular { evidence: evidence.to_owned() })
            }
        }
    }
}

/// Views the CSR pattern of `A` as the CSC pattern of `Aᵀ`, which equals `A` if it is symmetric.
fn pattern(rows: Adjacency<'_>) -> SymbolicSparseColMatRef<'_, u32> {
    let n = rows.count();
    SymbolicSparseColMatRef::new_checked(n, n, rows.pointers, None, rows.indices)
}

/// Computes `target −= factor · values`.
#[inline(always)]
pub(crate) fn subtract_scaled<const K: usize>(
    target: &mut [f64; K],
    factor: f64,
    values: &[f64; K],
) {
    for lane in 0..K {
        target[lane] -= factor * values[lane];
    }
}
