//! [`Factor`]: the one sparse factorization behind solves, updates, block solves and what-if
//! queries.
//!
//! A test solve decides whether a factor can be trusted. If not, it escalates:
//!
//! ```text
//! diagonal pivots → pivots of a weighted matching → partial pivoting → search for a null space
//! ```
//!
//! A very sparse matrix that needed partial pivoting is refactorized with the same pivots, as in KLU.
//! No solution is accepted without a residual.

mod cancellable;
mod condition;
pub(crate) mod determinant;
mod elimination;
mod fill;
mod limits;
pub(crate) mod null_space;
mod ordering;
mod pivoted_lu;
mod refinement;
mod separator;
mod static_lu;
mod stretching;

use std::sync::Arc;

use faer::sparse::SymbolicSparseColMatRef;

use crate::analysis;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::decimal::Decimal;
use crate::types::orientation::Orientation;
use crate::types::outcome::{Preparation, StopReason, Work};

pub(crate) use cancellable::{Cancelled, run_cancellable};
pub(crate) use condition::{Condition, InverseNorm, random_probe};
use condition::{Verdict, random_values};
use fill::FillEstimate;
pub(crate) use limits::FactorOptions;
use ordering::MAX_NETWORK_OPERATIONS;
pub(crate) use ordering::minimum_degree;
use pivoted_lu::PivotedLu;
pub(crate) use refinement::Refinement;
pub(crate) use static_lu::EntryChange;
use static_lu::{NetChanges, Plan, StaticLu};

/// Operations per entry of `A` above which a second ordering costs little in comparison.
const HEAVY_FLOPS_PER_ENTRY: f64 = 30_000.0;

/// The relative perturbation of the entries of `A` whose factor reveals the null space.
const PERTURBATION: f64 = 1e-8;

/// Why a matrix was not factorized.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FactorError {
    /// The step can be repeated.
    Cancelled,
    /// The predicted cost exceeds `max_flops`. Contains the explanation.
    TooExpensive(String),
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
    level: Level,
    /// `None` before the ordering.
    kernel: Option<(Kernel, FillEstimate)>,
    /// `None` unless the kernel holds the values of a factor that has passed its test.
    condition: Option<Arc<Condition>>,
    /// How much updates have changed `A` since `condition` was estimated. `None` if there were no
    /// updates since the factorization.
    drift: Option<f64>,
    changes: NetChanges,
    /// Whether `A` has changed since its analysis.
    has_changed: bool,
    has_replay_failed: bool,
}

/// How far a factorization has escalated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Level {
    #[default]
    Diagonal,
    /// Static pivots from a weighted matching. Tiny ones are replaced.
    Matched,
    /// Static pivots that partial pivoting has chosen, possibly for earlier values.
    Replayed,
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
    Pivoted(PivotedLu),
}

/// Why a kernel computed no factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KernelError {
    Cancelled,
    ZeroPivot,
    /// The matrix does not fit the symbolic analysis.
    Mismatch,
    OutOfMemory,
}

impl Factor {
    pub fn new(options: FactorOptions) -> Self {
        Self { options, ..Self::default() }
    }

    pub fn is_ready(&self) -> bool {
        self.condition.is_some()
    }

    pub fn is_pivoted(&self) -> bool {
        self.level >= Level::Pivoted
    }

    /// Returns whether entries were changed by [`update`](Self::update) since the factorization.
    pub fn is_updated(&self) -> bool {
        self.drift.is_some()
    }

    /// Runs the next step of the setup for `rows`: an ordering or a numeric factorization.
    ///
    /// # Errors
    /// See [`FactorError`]. The limits are checked before any large allocation.
    pub fn prepare(
        &mut self,
        rows: Rows,
        cancel: &CancelToken,
    ) -> Result<Preparation, FactorError> {
        let work = self.next_work(rows.values.len());
        let description = match self.kernel {
            None => self.analyze(rows, cancel)?,
            Some(_) => run_cancellable(cancel, || self.factorize(rows, cancel))
                .map_err(|Cancelled| FactorError::Cancelled)??,
        };
        Ok(Preparation { description, work })
    }

    /// Calls [`prepare`](Self::prepare) until the factor is ready, and returns the number of calls.
    pub fn complete(&mut self, rows: Rows, cancel: &CancelToken) -> Result<u32, FactorError> {
        let mut steps = 0;
        while !self.is_ready() {
            self.prepare(rows, cancel)?;
            if cancel.is_cancelled() {
                return Err(FactorError::Cancelled);
            }
            steps += 1;
        }
        Ok(steps)
    }

    /// Discards the values, because `A` has changed. The ordering is reused if the pattern allows.
    pub fn invalidate(&mut self) {
        if let Some((Kernel::Pivoted(_), fill)) = &self.kernel
            && is_very_sparse(*fill)
            && self.is_well_conditioned()
            && !self.has_replay_failed
        {
            (self.level, self.kernel) = (Level::Replayed, None);
        }
        (self.condition, self.drift, self.has_changed) = (None, None, true);
        if self.is_pivoted() {
            self.level = Level::Pivoted;
        }
    }

    /// Discards the factor in favor of one with partial pivoting.
    pub fn require_pivoting(&mut self) {
        let has_replay_failed = self.level >= Level::Replayed;
        *self = Self { level: Level::Pivoted, has_replay_failed, ..Self::new(self.options) };
    }

    fn analyze(&mut self, rows: Rows, cancel: &CancelToken) -> Result<String, FactorError> {
        let (kernel, fill) = match self.level {
            Level::Diagonal | Level::Matched | Level::Replayed => {
                self.analyze_static(rows, cancel)?
            }
            Level::Pivoted | Level::Perturbed | Level::Regular => self.analyze_lu(rows)?,
        };
        if matches!(kernel, Kernel::Pivoted(_)) {
            self.has_replay_failed |= self.level == Level::Replayed;
            self.level = self.level.max(Level::Pivoted);
        }
        let (name, flops) = (kernel.name(), Decimal(fill.flops));
        (self.kernel, self.has_changed) = (Some((kernel, fill)), false);
        Ok(format!(
            "ordering for {name}: at most {:.0} entries, {flops:.3} operations",
            fill.entries
        ))
    }

    fn analyze_static(
        &mut self,
        rows: Rows,
        cancel: &CancelToken,
    ) -> Result<(Kernel, FillEstimate), FactorError> {
        // In the equations of a pipe network, a matching picks entries that cancel around each loop.
        if self.level == Level::Diagonal
            && !self.options.expects_updates
            && is_unordered_network(rows)
            && let Ok(pivoted) = self.analyze_lu(rows)
            && is_very_sparse(pivoted.1)
        {
            return Ok(pivoted);
        }
        let plan = match self.level == Level::Replayed {
            true => Plan::replayed(rows, cancel),
            false => Plan::new(rows, self.level, self.options, cancel)?,
        };
        let Some(plan) = plan else {
            return self.analyze_lu(rows);
        };
        let fill = plan.fill();
        let verdict = self.options.check_limits(fill);
        // Partial pivoting has less fill only if most of this comes from `Aᵀ`.
        if !plan.has_nearly_symmetric_pattern()
            && (verdict.is_err() || fill.flops > HEAVY_FLOPS_PER_ENTRY * rows.values.len() as f64)
            && let Ok(pivoted) = self.analyze_lu(rows)
            && pivoted.1.flops < fill.flops
        {
            return Ok(pivoted);
        }
        self.level = self.level.max(plan.level());
        let (kernel, fill) = verdict.and_then(|()| plan.build())?;
        self.options.check_limits(fill).map(|()| (Kernel::Static(Box::new(kernel)), fill))
    }

    fn analyze_lu(&self, rows: Rows) -> Result<(Kernel, FillEstimate), FactorError> {
        self.options.check_front(rows, rows.count(), false)?;
        let (lu, fill) = PivotedLu::analyze(rows).ok_or(FactorError::TOO_LARGE)?;
        self.options.check_limits(fill).map(|()| (Kernel::Pivoted(lu), fill))
    }

    fn factorize(&mut self, rows: Rows, cancel: &CancelToken) -> Result<String, FactorError> {
        let (kernel, fill) = self.kernel.as_mut().expect("the ordering comes first");
        let result = match kernel {
            Kernel::Static(kernel) if self.has_changed && !kernel.fits(rows) => {
                Err(KernelError::Mismatch)
            }
            Kernel::Static(kernel) => kernel.factorize(rows, cancel),
            Kernel::Pivoted(kernel) if self.level == Level::Perturbed => {
                let perturb = |(value, random): (&f64, f64)| value * (1.0 + PERTURBATION * random);
                let values = Vec::from_iter(rows.values.iter().zip(random_values()).map(perturb));
                kernel.factorize(Rows { values: &values, ..rows })
            }
            Kernel::Pivoted(kernel) => kernel.factorize(rows),
        };
        let (name, fill) = (kernel.name(), *fill);
        let verdict = match result {
            Err(KernelError::Cancelled) => return Err(FactorError::Cancelled),
            Err(KernelError::OutOfMemory) => {
                return Err(self.options.out_of_memory(fill.peak_bytes));
            }
            Err(KernelError::Mismatch) => {
                self.kernel = None;
                return Ok("the structure of the matrix has changed, so it is ordered again".into());
            }
            Err(KernelError::ZeroPivot) => Verdict::Unstable,
            Ok(()) if self.level == Level::Perturbed => return self.search_null_space(rows),
            Ok(()) => self.assess(rows),
        };
        let remark = match (verdict, self.level) {
            (Verdict::Trusted(condition), _) => {
                self.condition = Some(Arc::new(condition));
                let negative = self.static_lu().and_then(StaticLu::negative_eigenvalues);
                self.changes = NetChanges::new(negative);
                let inertia = negative
                    .filter(|count| *count > 0)
                    .map_or(String::new(), |count| format!(", {count} negative eigenvalues"));
                return Ok(format!("{name} factorization, {:.0} entries{inertia}", fill.entries));
            }
            (verdict, level)
                if self.options.skips_null_space
                    && (matches!(verdict, Verdict::Singular) || level == Level::Pivoted) =>
            {
                return Err(FactorError::Singular(vec![]));
            }
            // A matching of earlier values may not suit these.
            (Verdict::Unstable, level)
                if level == Level::Diagonal || level < Level::Pivoted && self.has_changed =>
            {
                *self = Self { level: level.max(Level::Matched), ..Self::new(self.options) };
                "is unstable, so large entries are permuted to the diagonal"
            }
            (_, Level::Diagonal | Level::Matched | Level::Replayed) => {
                self.require_pivoting();
                "is unstable without pivoting; falling back to LU with partial pivoting"
            }
            (_, Level::Pivoted) => {
                self.level = Level::Perturbed;
                "appears singular, so the entries are perturbed by 1e-8 to find the null space"
            }
            (_, Level::Perturbed | Level::Regular) => {
                return Err(FactorError::Singular(vec![]));
            }
        };
        Ok(format!("the {name} factorization {remark}"))
    }

    fn search_null_space(&mut self, rows: Rows) -> Result<String, FactorError> {
        let pairs = null_space::find_null_vectors(
            rows,
            analysis::is_symmetric(rows),
            self.options.max_memory_bytes,
            |r| self.solve(r.as_chunks_mut::<1>().0, Orientation::Normal),
            |r| self.solve(r.as_chunks_mut::<1>().0, Orientation::Transposed),
        );
        if pairs.is_empty() {
            self.level = Level::Regular;
            return Ok("the perturbed factorization reveals no null vector".to_owned());
        }
        Err(FactorError::Singular(
            pairs.iter().map(|it| Pin { row: it.row, col: it.col }).collect(),
        ))
    }

    /// Minimum degree visits each entry a few dozen times.
    pub fn ordering_work(nonzeros: usize) -> Work {
        Work::from_entries(40 * nonzeros as u64)
    }

    /// Returns the predicted work of [`prepare`](Self::prepare) for a matrix with `nonzeros`
    /// entries, or of a refactorization if the factor is ready.
    pub fn next_work(&self, nonzeros: usize) -> Work {
        match &self.kernel {
            None => Self::ordering_work(nonzeros),
            Some((Kernel::Static(kernel), fill)) => {
                let flops_per_entry = if kernel.is_multifrontal() { 24.0 } else { 3.0 };
                let nonzeros = (fill.flops / flops_per_entry + 6.0 * fill.entries) as u64;
                Work { nonzeros, flops: fill.flops as u64 }
            }
            Some((Kernel::Pivoted(_), fill)) => fill.numeric_work(),
        }
    }

    /// Returns the memory that [`prepare`](Self::prepare) needs in addition to
    /// [`memory_bytes`](Self::memory_bytes), for a matrix of the given order.
    pub fn next_step_bytes(&self, order: usize) -> u64 {
        let peak = self.kernel.as_ref().map_or(0, |(_, fill)| fill.peak_bytes);
        let search =
            if self.level == Level::Perturbed { null_space::search_bytes(order) } else { 0 };
        peak.saturating_sub(self.memory_bytes()) + search
    }

    pub fn memory_bytes(&self) -> u64 {
        let Some((kernel, fill)) = &self.kernel else { return 0 };
        let has_values = match kernel {
            Kernel::Static(kernel) => kernel.has_values(),
            Kernel::Pivoted(kernel) => kernel.has_values(),
        };
        fill.symbolic_bytes + if has_values { fill.factor_bytes } else { 0 }
    }

    /// Returns the work of one forward and one back substitution, or `None` before the ordering.
    pub fn solve_work(&self) -> Option<Work> {
        self.kernel.as_ref().map(|(_, fill)| fill.solve_work())
    }

    /// Returns the predicted work of [`update`](Self::update) for `count` changed entries, or
    /// `None` if this factor cannot be updated.
    pub fn update_work(&self, count: usize) -> Option<Work> {
        Some(self.static_lu()?.update_work()? * count as u64)
    }

    /// Applies `changes`, sorted by position, to the ready factor, which then belongs to `rows`. If
    /// that is impossible or would lose too many digits, the factor is no longer ready.
    pub fn update(&mut self, changes: &[EntryChange], rows: Rows) {
        let Some((Kernel::Static(kernel), fill)) = &mut self.kernel else {
            return self.invalidate();
        };
        let had_one_side = kernel.has_one_side();
        let drift = kernel.update(changes, rows, &mut self.changes);
        if had_one_side && !kernel.is_symmetric() {
            (fill.factor_bytes, fill.peak_bytes, fill.flops) =
                (2 * fill.factor_bytes, 2 * fill.peak_bytes, 2.0 * fill.flops);
        }
        if drift.is_some_and(|drift| self.scale_condition(drift)) {
            return;
        }
        match drift.map(|_| self.assess(rows)) {
            Some(Verdict::Trusted(condition)) if !condition.is_ill_conditioned() => {
                (self.condition, self.drift) = (Some(Arc::new(condition)), Some(0.0));
                self.changes.clear();
            }
            Some(_) | None => self.invalidate(),
        }
    }

    /// Returns the estimated condition of `A`.
    ///
    /// # Panics
    /// Panics unless the factor is ready.
    pub fn condition(&self) -> &Condition {
        self.condition.as_ref().expect("the factor is ready")
    }

    fn is_symmetric(&self) -> bool {
        self.static_lu().is_some_and(|it| it.is_plain() && it.is_symmetric())
    }

    fn static_lu(&self) -> Option<&StaticLu> {
        match &self.kernel {
            Some((Kernel::Static(kernel), _)) => Some(kernel),
            Some((Kernel::Pivoted(_), _)) | None => None,
        }
    }

    /// Returns whether several right-hand sides share one pass over the factor.
    pub fn solves_blocks(&self) -> bool {
        self.static_lu().is_some_and(StaticLu::solves_blocks)
    }

    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`, without refinement. Each
    /// column's result is independent of the other columns.
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        match &self.kernel.as_ref().expect("the matrix is factorized").0 {
            Kernel::Static(kernel) => {
                cancellable::check_cancelled();
                kernel.solve(block, orientation);
            }
            Kernel::Pivoted(kernel) => for_each_column(block, |it| kernel.solve(it, orientation)),
        }
    }

    /// Works like [`solve`](Self::solve) with `A`, for a `block` that is 0 outside the rows
    /// `support`. The forward substitution visits only their paths in the elimination tree.
    pub fn solve_sparse<const K: usize>(
        &self,
        support: impl Iterator<Item = u32>,
        block: &mut [[f64; K]],
    ) {
        match self.static_lu().and_then(|it| Some((it, it.paths(support)?))) {
            Some((kernel, paths)) => kernel.solve_from(&paths, block),
            None => self.solve(block, Orientation::Normal),
        }
    }

    /// Returns `A⁻¹[unknowns, unknowns]` by rows. The n rows of `scratch` are 0 before and after.
    pub fn inverse_entries<const K: usize>(
        &self,
        unknowns: &[u32],
        scratch: &mut [[f64; K]],
    ) -> Vec<f64> {
        let size = unknowns.len();
        let mut entries = vec![0.0; size * size];
        let paths = self.static_lu().and_then(|it| Some((it, it.paths(unknowns.iter().copied())?)));
        for (first, cols) in (0..).step_by(K).zip(unknowns.chunks(K)) {
            cols.iter().enumerate().for_each(|(lane, &col)| scratch[col as usize][lane] = 1.0);
            match &paths {
                Some((kernel, paths)) => kernel.solve_along(paths, scratch),
                None => self.solve(scratch, Orientation::Normal),
            }
            for (row, &unknown) in entries.chunks_mut(size).zip(unknowns) {
                row[first..][..cols.len()]
                    .copy_from_slice(&scratch[unknown as usize][..cols.len()]);
            }
            match &paths {
                Some((kernel, paths)) => paths
                    .iter()
                    .flat_map(|it| kernel.nodes(it.clone()))
                    .for_each(|it| scratch[it] = [0.0; K]),
                None => scratch.fill([0.0; K]),
            }
        }
        entries
    }
}

impl Kernel {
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
    const TOO_LARGE: Self = Self::OutOfMemory { needed_bytes: u64::MAX, limit_bytes: 0 };

    /// Returns the reason with which a solve stops after this error, if it is a final one.
    pub fn stop_reason(&self) -> Option<StopReason> {
        match *self {
            Self::Cancelled | Self::TooExpensive(_) => None,
            Self::OutOfMemory { needed_bytes, limit_bytes } => {
                Some(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes })
            }
            Self::Singular(ref pins) => {
                let evidence = match pins.is_empty() {
                    true => "and LU found a zero pivot",
                    false => "and its rows are linearly dependent",
                };
                Some(StopReason::Singular { evidence: evidence.to_owned() })
            }
        }
    }
}

fn is_very_sparse(fill: FillEstimate) -> bool {
    fill.flops <= MAX_NETWORK_OPERATIONS * fill.entries
}

/// Returns whether the rows have only a few entries, which are mostly ±1 and off the diagonal.
fn is_unordered_network(rows: Rows) -> bool {
    let n = rows.count();
    rows.values.len() <= 4 * n
        && (0..n).filter(|&row| rows.diagonal(row).is_some()).nth(n / 4).is_none()
        && 2 * rows.values.iter().filter(|it| it.abs() == 1.0).count() > rows.values.len()
}

/// Views the CSR pattern of `A` as the CSC pattern of `Aᵀ`, which equals `A` if it is symmetric.
fn pattern(rows: Rows<'_>) -> SymbolicSparseColMatRef<'_, u32> {
    let n = rows.count();
    SymbolicSparseColMatRef::new_checked(n, n, rows.pointers, None, rows.indices)
}

/// Applies `solve` to each column of `block`.
fn for_each_column<const K: usize>(block: &mut [[f64; K]], solve: impl Fn(&mut [f64])) {
    for lane in 0..K {
        let mut column = Vec::from_iter(block.iter().map(|row| row[lane]));
        solve(&mut column);
        block.iter_mut().zip(column).for_each(|(row, value)| row[lane] = value);
    }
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
