//! [`Factor`]: the one sparse factorization behind solves, updates, block solves and what-if
//! queries.
//!
//! A factor is first computed without pivoting, on a minimum degree ordering of `A + Aᵀ`. A test
//! solve decides whether it can be trusted. If not, it escalates to LU with partial pivoting, and
//! from there to the search for a null space. No solution is accepted without a residual.
//!
//! Factorizations are single-threaded because faer partitions parallel products by thread count,
//! which would change the last bits of the result.

mod cancellable;
mod condition;
mod dense_blocks;
pub(crate) mod fill;
pub(crate) mod null_space;
mod refinement;
mod separator;
mod stretching;
mod supernodal;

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
use dense_blocks::{Ldlt, Lu};
use fill::FillEstimate;
pub(crate) use refinement::Refinement;
pub(crate) use supernodal::{EntryChange, subtract_scaled};
use supernodal::{Ordering, Permutation, Supernodal};

/// Operations per entry of `A` up to which the supernodal kernel is used. faer's dense blocks
/// factorize faster from the first figure on, but their solves take two to eight times as long and
/// they cannot be updated, so a factor that is reused tolerates the second.
const SINGLE_USE_FLOPS_PER_ENTRY: f64 = 300.0;
const REUSE_FLOPS_PER_ENTRY: f64 = 10_000.0;

/// The relative perturbation of the entries of `A` whose factor reveals the null space.
const PERTURBATION: f64 = 1e-8;

/// What a factorization may cost, and what is known about its matrix.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FactorOptions {
    pub max_memory_bytes: u64,
    /// Infinite if there is no other method to try.
    pub max_flops: f64,
    /// Whether the factor serves one solve only.
    pub is_single_use: bool,
    /// Whether `A` is to be treated as nonsingular, however ill-conditioned it is.
    pub is_nonsingular: bool,
    /// Whether `A` is known to be symmetric up to rounding. Otherwise that is tested.
    pub is_symmetric: bool,
}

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
    /// Whether `A` has changed since the ordering tested its symmetry.
    has_changed: bool,
}

/// How far a factorization has escalated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Level {
    #[default]
    Unpivoted,
    Pivoted,
    /// The LU factor of a perturbed `A`. It reveals the null space, whereas the factor of `A` shows
    /// little more than the direction of its smallest pivot.
    Perturbed,
    /// LU again, after the search has found no null vector.
    Regular,
}

#[derive(Debug, Clone)]
enum Kernel {
    Supernodal(Box<Supernodal>),
    Ldlt(Ldlt),
    Lu(Lu),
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
        self.level != Level::Unpivoted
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
            None => self.analyze(rows)?,
            Some(_) => run_cancellable(cancel, || self.factorize(rows, cancel))
                .map_err(|Cancelled| FactorError::Cancelled)??,
        };
        Ok(Preparation { description, work })
    }

    /// Discards the values, because `A` has changed. The ordering is reused if the pattern allows.
    pub fn invalidate(&mut self) {
        (self.condition, self.drift, self.has_changed) = (None, None, true);
        if self.is_pivoted() {
            self.level = Level::Pivoted;
        }
    }

    /// Discards the factor in favor of one with partial pivoting.
    pub fn require_pivoting(&mut self) {
        *self = Self { level: Level::Pivoted, ..Self::new(self.options) };
    }

    fn analyze(&mut self, rows: Rows) -> Result<String, FactorError> {
        let (kernel, fill) = match self.level {
            Level::Unpivoted => self.analyze_unpivoted(rows)?,
            Level::Pivoted | Level::Perturbed | Level::Regular => self.analyze_lu(rows)?,
        };
        let (name, flops) = (kernel.name(), Decimal(fill.flops));
        (self.kernel, self.has_changed) = (Some((kernel, fill)), false);
        Ok(format!(
            "ordering for {name}: at most {:.0} entries, {flops:.3} operations",
            fill.entries
        ))
    }

    fn analyze_unpivoted(&mut self, rows: Rows) -> Result<(Kernel, FillEstimate), FactorError> {
        let is_symmetric = self.options.is_symmetric || analysis::is_symmetric(rows);
        let order = Permutation::new(rows, || self.check_front(rows, is_symmetric))?;
        let per_entry = match self.options.is_single_use && is_symmetric {
            true => SINGLE_USE_FLOPS_PER_ENTRY,
            false => REUSE_FLOPS_PER_ENTRY,
        };
        let max_sparse_flops = per_entry * rows.values.len() as f64;
        if !is_symmetric || order.flops <= max_sparse_flops {
            let ordering = Ordering::new(rows, &order, is_symmetric);
            let fill = ordering.fill();
            if fill.flops <= max_sparse_flops && fill.entries < f64::from(u32::MAX) {
                self.check_limits(fill)?;
                return Ok((Kernel::Supernodal(Box::new(Supernodal::new(ordering))), fill));
            }
            // Neither dense blocks nor pivoting remove any fill, unless it comes from `Aᵀ`.
            if ordering.has_nearly_symmetric_pattern() {
                self.check_flops(fill)?;
            }
        }
        if !is_symmetric {
            self.level = Level::Pivoted;
            return self.analyze_lu(rows);
        }
        let (ldlt, fill) = Ldlt::analyze(rows, &order).ok_or(self.out_of_memory(u64::MAX))?;
        self.check_limits(fill)?;
        Ok((Kernel::Ldlt(ldlt), fill))
    }

    fn analyze_lu(&self, rows: Rows) -> Result<(Kernel, FillEstimate), FactorError> {
        self.check_front(rows, false)?;
        let (lu, fill) = Lu::analyze(rows).ok_or(self.out_of_memory(u64::MAX))?;
        self.check_limits(fill)?;
        Ok((Kernel::Lu(lu), fill))
    }

    /// Rejects a large matrix before it is ordered if its largest dense block (front) is estimated
    /// to exceed a limit. On a graph without small separators, minimum degree would take minutes
    /// only to predict a factor that does not fit.
    fn check_front(&self, rows: Rows, is_symmetric: bool) -> Result<(), FactorError> {
        let FactorOptions { max_flops, max_memory_bytes, .. } = self.options;
        if rows.count() < separator::MIN_ORDER {
            return Ok(());
        }
        let max_width = (3.0 * max_flops / separator::FRONT_COST_FACTOR).cbrt();
        if max_flops.is_finite()
            && separator::estimate_front_fast(rows, max_width as usize) as f64 > max_width
        {
            let reason = "a factorization would exceed the operation limit".to_owned();
            return Err(FactorError::TooExpensive(reason));
        }
        let entry_bytes = if is_symmetric { 4 } else { 8 };
        let cutoff = (max_memory_bytes / entry_bytes).isqrt() as usize;
        if max_width <= cutoff as f64 {
            return Ok(());
        }
        self.check_memory((separator::estimate_front(rows, cutoff) as u64).pow(2) * entry_bytes)
    }

    fn check_limits(&self, fill: FillEstimate) -> Result<(), FactorError> {
        self.check_memory(fill.peak_bytes)?;
        self.check_flops(fill)
    }

    fn check_flops(&self, fill: FillEstimate) -> Result<(), FactorError> {
        if fill.flops <= self.options.max_flops {
            return Ok(());
        }
        Err(FactorError::TooExpensive(format!(
            "a factorization would need {:.2} operations and {:.2} factor entries",
            Decimal(fill.flops),
            Decimal(fill.entries)
        )))
    }

    fn check_memory(&self, needed_bytes: u64) -> Result<(), FactorError> {
        match needed_bytes <= self.options.max_memory_bytes {
            true => Ok(()),
            false => Err(self.out_of_memory(needed_bytes)),
        }
    }

    fn out_of_memory(&self, needed_bytes: u64) -> FactorError {
        FactorError::OutOfMemory { needed_bytes, limit_bytes: self.options.max_memory_bytes }
    }

    fn factorize(&mut self, rows: Rows, cancel: &CancelToken) -> Result<String, FactorError> {
        let (kernel, fill) = self.kernel.as_mut().expect("the ordering comes first");
        let (name, fill) = (kernel.name(), *fill);
        let is_in_doubt = kernel.is_symmetric() && self.has_changed && !self.options.is_symmetric;
        let result = match kernel {
            _ if is_in_doubt && !analysis::is_symmetric(rows) => Err(KernelError::Mismatch),
            Kernel::Supernodal(kernel) => kernel.factorize(rows, cancel),
            Kernel::Ldlt(kernel) => kernel.factorize(rows),
            Kernel::Lu(kernel) if self.level == Level::Perturbed => {
                let perturb = |(value, random): (&f64, f64)| value * (1.0 + PERTURBATION * random);
                let values = Vec::from_iter(rows.values.iter().zip(random_values()).map(perturb));
                kernel.factorize(Rows { values: &values, ..rows })
            }
            Kernel::Lu(kernel) => kernel.factorize(rows),
        };
        let verdict = match result {
            Err(KernelError::Cancelled) => return Err(FactorError::Cancelled),
            Err(KernelError::OutOfMemory) => return Err(self.out_of_memory(fill.peak_bytes)),
            Err(KernelError::Mismatch) => {
                self.kernel = None;
                return Ok("the structure of the matrix has changed, so it is ordered again".into());
            }
            Err(KernelError::ZeroPivot) => Verdict::Unusable,
            Ok(()) if self.level == Level::Perturbed => return self.search_null_space(rows),
            Ok(()) => self.assess(rows),
        };
        let remark = match (verdict, self.level) {
            (Verdict::Trusted(condition), _) => {
                self.condition = Some(Arc::new(condition));
                let inertia = match self.kernel.as_ref().map_or(0, |it| it.0.negative_eigenvalues())
                {
                    0 => String::new(),
                    count => format!(", {count} negative eigenvalues"),
                };
                return Ok(format!("{name} factorization, {:.0} entries{inertia}", fill.entries));
            }
            (Verdict::Unusable, Level::Unpivoted) => {
                self.require_pivoting();
                "is unstable without pivoting; falling back to LU with partial pivoting"
            }
            (Verdict::Unusable, Level::Pivoted) => {
                self.level = Level::Perturbed;
                "appears singular, so the entries are perturbed by 1e-8 to find the null space"
            }
            (Verdict::Unusable, Level::Perturbed | Level::Regular) => {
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
            Some((Kernel::Supernodal(_), fill)) => Work {
                nonzeros: (fill.flops / 8.0 + 8.0 * fill.entries) as u64,
                flops: fill.flops as u64,
            },
            Some((Kernel::Ldlt(_) | Kernel::Lu(_), fill)) => fill.numeric_work(),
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
            Kernel::Supernodal(kernel) => return kernel.memory_bytes(),
            Kernel::Ldlt(kernel) => kernel.has_values(),
            Kernel::Lu(kernel) => kernel.has_values(),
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
        self.supernodal().map(|kernel| kernel.update_work() * count as u64)
    }

    /// Applies `changes`, sorted by position, to the ready factor, which then belongs to `rows`. If
    /// that is impossible or would lose too many digits, the factor is no longer ready.
    pub fn update(&mut self, changes: &[EntryChange], rows: Rows) {
        let drift = match &mut self.kernel {
            Some((Kernel::Supernodal(kernel), _)) => kernel.update(changes, rows),
            Some((Kernel::Ldlt(_) | Kernel::Lu(_), _)) | None => None,
        };
        self.drift = drift.map(|drift| drift + self.drift.unwrap_or(0.0));
        match self.drift {
            Some(drift) if drift < condition::MAX_DRIFT => {}
            Some(_) => match self.assess(rows) {
                Verdict::Trusted(condition) if !condition.is_ill_conditioned() => {
                    (self.condition, self.drift) = (Some(Arc::new(condition)), Some(0.0));
                }
                Verdict::Trusted(_) | Verdict::Unusable => self.invalidate(),
            },
            None => self.invalidate(),
        }
    }

    /// Returns the estimated condition of `A`.
    ///
    /// # Panics
    /// Panics unless the factor is ready.
    pub fn condition(&self) -> &Condition {
        self.condition.as_ref().expect("the factor is ready")
    }

    fn supernodal(&self) -> Option<&Supernodal> {
        match &self.kernel {
            Some((Kernel::Supernodal(kernel), _)) => Some(kernel),
            Some((Kernel::Ldlt(_) | Kernel::Lu(_), _)) | None => None,
        }
    }

    /// Returns whether several right-hand sides share one pass over the factor.
    pub fn solves_blocks(&self) -> bool {
        self.supernodal().is_some()
    }

    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`, without refinement. Each
    /// column's result is independent of the other columns.
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        let solve = |column: &mut [f64]| match &self.kernel {
            Some((Kernel::Ldlt(kernel), _)) => kernel.solve(column),
            Some((Kernel::Lu(kernel), _)) => kernel.solve(column, orientation),
            Some((Kernel::Supernodal(_), _)) | None => unreachable!("the factor is one of faer's"),
        };
        if let Some(kernel) = self.supernodal() {
            return kernel.solve(block, orientation);
        }
        for lane in 0..K {
            let mut column = Vec::from_iter(block.iter().map(|row| row[lane]));
            solve(&mut column);
            block.iter_mut().zip(column).for_each(|(row, value)| row[lane] = value);
        }
    }

    /// Works like [`solve`](Self::solve) with `A`, for a `block` that is 0 outside the rows
    /// `support`. The forward substitution visits only their paths in the elimination tree.
    pub fn solve_sparse<const K: usize>(
        &self,
        support: impl Iterator<Item = u32>,
        block: &mut [[f64; K]],
    ) {
        match self.supernodal() {
            Some(kernel) => kernel.solve_sparse(support, block),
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
        let paths = self.supernodal().map(|it| (it, it.paths(unknowns.iter().copied())));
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
                Some((kernel, paths)) => kernel.clear_along(paths, scratch),
                None => scratch.fill([0.0; K]),
            }
        }
        entries
    }
}

impl Kernel {
    /// Counts the negative pivots of a symmetric factor (Sylvester's law of inertia), or returns 0.
    fn negative_eigenvalues(&self) -> usize {
        match self {
            Self::Supernodal(kernel) if kernel.is_symmetric() => kernel.negative_pivots(),
            Self::Ldlt(kernel) => kernel.negative_pivots(),
            Self::Supernodal(_) | Self::Lu(_) => 0,
        }
    }

    fn is_symmetric(&self) -> bool {
        matches!(self, Self::Ldlt(_)) || matches!(self, Self::Supernodal(it) if it.is_symmetric())
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Supernodal(kernel) if !kernel.is_symmetric() => "LDU",
            Self::Supernodal(_) | Self::Ldlt(_) => "LDLᵀ",
            Self::Lu(_) => "LU",
        }
    }
}

impl FactorError {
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

/// Views the CSR pattern of `A` as the CSC pattern of `Aᵀ`, which equals `A` if it is symmetric.
fn pattern(rows: Rows<'_>) -> SymbolicSparseColMatRef<'_, u32> {
    let n = rows.count();
    SymbolicSparseColMatRef::new_checked(n, n, rows.pointers, None, rows.indices)
}

/// Hashes the sparsity pattern, in independent lanes. O(nnz), much cheaper than an ordering.
fn pattern_hash(Rows { pointers, indices, .. }: Rows) -> u64 {
    let mix = |sum: u64, word: u64| (sum.rotate_left(5) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mut lanes = [0; 8];
    let [(first, rest), (second, last)] = [pointers, indices].map(<[u32]>::as_chunks::<8>);
    for words in first.iter().chain(second) {
        lanes = std::array::from_fn(|lane| mix(lanes[lane], words[lane].into()));
    }
    rest.iter().chain(last).map(|&word| word.into()).chain(lanes).fold(indices.len() as u64, mix)
}
