//! [`FactorizationCache`]: finds out what a matrix has in common with earlier ones.
//!
//! A matrix normally overwrites the entry that it resembles, so Newton's method needs only one. If a
//! matrix returns after it was overwritten, the program alternates between systems, and that matrix
//! gets an entry of its own.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::check::SolveWorkspace;
use super::cholesky::{Cholesky, check_order};
use super::factored::{Factored, Inverse};
use super::factors::Factors;
use super::iteration::Shortfall;
use super::matrix_ref::{Input, MatrixRef, parts};
use super::options::{FactorizationOptions, Refine, SolveOptions, SolveReport};
use super::scalar::Scalar;
use super::stored::{StoredMatrix, check_lengths};
use super::{Factorization, iteration};
use crate::direct::{
    EliminationOrder, EntryChange, Factor, FactorCost, FactorError, FactorOptions, FactorWorkspace,
    ordering_work, test_work,
};
use crate::error::{Diagnosis, Error};
use crate::planner::{Costs, Plan};
use crate::sparse::csr::Rows;
use crate::sparse::kernel;
use crate::sparse::size::MatrixSize;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;

const MAX_ENTRIES: usize = 16;

/// The number of entries that no later matrix has resembled. Keeping more would slow down a program
/// whose patterns never return, because every factor would need fresh pages.
const MAX_UNUSED: usize = 3;

/// The number of calls after which such an entry is evicted in any case. If its matrix returns, it counts as
/// used, so it is factorized again at most once.
const MAX_UNUSED_CALLS: u64 = 16;

/// The number of patterns that may be added to that of an entry. Unrelated additions would
/// accumulate fill.
const MAX_UNIONS: u32 = 3;

/// A pattern with dropped entries may have far less fill. Padding is therefore charged with this
/// multiple of its share of each factorization. An entry pads no more once that adds up to an ordering.
const PADDING_CHARGE: f64 = 4.0;

/// A matrix that maps a vector to 0 after a relative change of its entries by this much is nearly
/// singular.
const MAX_SINGULAR_DISTANCE: f64 = 1e3 * f64::EPSILON;

/// The rounding error of a sum that is 0, relative to the sum of the magnitudes of its terms.
const MAX_ZERO_ROW_SUM: f64 = 4.0 * f64::EPSILON;

/// The work of an update counts this many times, because the solutions of an updated factor need more
/// refinement.
const UPDATE_WEIGHT: f64 = 2.0;

/// A matrix may add at most `1 / NEW_ENTRIES_DIVISOR` of its entries to the pattern of an entry.
const NEW_ENTRIES_DIVISOR: usize = 16;

/// What a [`FactorizationCache`] has reused for a matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reuse {
    /// The matrix was analyzed and factorized, or solved by iteration.
    Nothing,
    /// The ordering and the pivots of a matrix with a similar pattern.
    Analysis,
    /// A factor, which was updated for a few changed values.
    Update,
    /// The factor of an equal matrix.
    Factor,
}

/// A result of a [`FactorizationCache`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Cached<T> {
    /// The factorization, or the report of the solve.
    pub value: T,
    /// What it shares with an earlier call.
    pub reuse: Reuse,
    /// Whether `A` is [nearly singular](Factorization::is_nearly_singular).
    pub is_nearly_singular: bool,
}

/// The result of [`FactorizationCache::factorize_within`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Budgeted<T> {
    /// `None` if the factor would exceed the limit on work or memory.
    pub factorization: Option<Cached<Factorization<T>>>,
    /// The cost of the factor, or the best prediction so far.
    pub cost: FactorCost,
}

/// Factorizes a sequence of matrices, and reuses factors and analyses where their contents allow.
///
/// It holds at most 16 matrices, and evicts the least recently used. A matrix that none of the next 16
/// resembles is evicted too. Threads can share it, and
/// factorize concurrently. A factorization that it has returned never changes. The last digits of a
/// solution can depend on earlier calls.
///
/// # Examples
/// ```
/// use weir_solver::{CancelToken, FactorizationCache, Matrix, Options, Refine, Reuse};
///
/// let cache = FactorizationCache::new(1 << 30);
/// let (options, cancel) = (Options::default(), CancelToken::new());
/// for (value, reuse) in [(2.0, Reuse::Nothing), (2.0, Reuse::Factor), (4.0, Reuse::Analysis)] {
///     let a = Matrix::from_triplets(2, [(0, 0, value), (1, 1, value)]);
///     let mut x = [0.0; 2];
///     let solved = cache.solve(a, &[8.0, 8.0], &mut x, Refine::Auto, &options, &cancel)?;
///     assert_eq!((x[0], solved.reuse), (8.0 / value, reuse));
/// }
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug)]
pub struct FactorizationCache(Mutex<Contents>);

#[derive(Debug, Default)]
struct Contents {
    max_bytes: u64,
    /// The number of matrices that were looked up.
    calls: u64,
    /// The most recently used come first.
    entries: VecDeque<Entry>,
    /// The fingerprints of the matrices that were overwritten last.
    overwritten: VecDeque<u64>,
    /// The orders and the numbers of entries of the unused matrices that were evicted last.
    evicted: VecDeque<(usize, usize)>,
}

#[derive(Debug, Clone)]
struct Entry {
    factored: Arc<Factored>,
    state: State,
    key: Key,
    unions: u32,
    /// The work that padding has been charged with since a matrix needed none.
    padding_work: f64,
    /// Whether a pattern like this one has occurred more than once.
    is_used: bool,
    /// The number of the call that has created the entry.
    call: u64,
    /// Whether the matrix has returned after it was overwritten.
    is_recurring: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Key {
    field: Field,
    order: usize,
    fingerprint: u64,
}

#[derive(Debug, Clone)]
enum State {
    Factorized,
    /// A Cholesky factorization has failed. Only its analysis is reused.
    Rejected,
    /// Contains a guess of a null vector. Later matrices often share it, as Laplacians do.
    Singular(Arc<[f64]>),
    /// A factor would cost so much, and this matrix has had so many right-hand sides.
    Iterated {
        factor: FactorCost,
        solves: f64,
    },
}

/// What a factor is worth to the caller.
#[derive(Debug, Clone, Copy)]
enum Demand<'a> {
    /// As much as iterating for this many right-hand sides, and for those of earlier calls. It is
    /// infinite if only a factor will do.
    Solves(f64),
    /// This much work.
    Work(f64),
    /// Only a Cholesky factor in this order will do.
    Cholesky(&'a EliminationOrder),
}

/// What [`advance`] has made of a matrix.
struct Advanced {
    inverse: Inverse,
    state: State,
    reuse: Reuse,
}

impl FactorizationCache {
    /// Creates a cache that retains at most `max_bytes` between calls. With 0 it reuses nothing.
    pub fn new(max_bytes: u64) -> Self {
        Self(Mutex::new(Contents { max_bytes, ..Contents::default() }))
    }

    /// Changes the memory limit, and evicts what exceeds it.
    pub fn set_max_bytes(&self, max_bytes: u64) {
        let mut contents = self.lock();
        contents.max_bytes = max_bytes;
        contents.evict();
    }

    /// Returns the size of the retained matrices and factors, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.lock().entries.iter().map(Entry::memory_bytes).sum()
    }

    /// Works like [`Factorization::new_with`]. A repeated matrix costs a few passes over its entries.
    ///
    /// # Errors
    /// Fails if `a` is invalid or appears singular to working precision, or if `cancel` is triggered.
    pub fn factorize<'a, T: Scalar>(
        &self,
        a: impl Into<MatrixRef<'a, T>>,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Cached<Factorization<T>>, Error> {
        let options = options.into();
        let matrix = self.store(&a.into().into_input().map_err(Diagnosis::System)?)?;
        let (entry, reuse) = self.get(matrix, Demand::Solves(f64::INFINITY), options, cancel)?;
        Ok(entry.into_factorization(reuse))
    }

    /// Works like [`Cholesky::new_with`]. It shares nothing with the other factorizations of a matrix,
    /// or with those in another `order`. Only an equal pattern shares an analysis, so the permutation does not
    /// depend on earlier calls.
    ///
    /// # Errors
    /// Fails like [`Cholesky::new_with`].
    pub fn cholesky<'a>(
        &self,
        a: impl Into<MatrixRef<'a>>,
        order: &EliminationOrder,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Cached<Cholesky>, Error> {
        let options = options.into();
        let input = a.into().into_input().map_err(Diagnosis::System)?;
        let matrix = self.store_as(&input, |entry| entry.cholesky_order().is_some())?;
        check_order(order, matrix.view().order())?;
        let (entry, reuse) = self.get(matrix, Demand::Cholesky(order), options, cancel)?;
        let Cached { value, reuse, is_nearly_singular } = entry.into_factorization(reuse);
        Ok(Cached { value: Cholesky::wrap(value), reuse, is_nearly_singular })
    }

    /// Works like [`factorize`](Self::factorize), unless the factor and one solve are predicted to take
    /// more than `max_work`, in the units of [`FactorCost`]. This serves a caller that iterates by itself
    /// until a factor would have been cheaper. A refusal costs at most an ordering, which the cache
    /// retains. The predicted cost then excludes it.
    ///
    /// # Errors
    /// Fails like [`factorize`](Self::factorize).
    pub fn factorize_within<'a, T: Scalar>(
        &self,
        a: impl Into<MatrixRef<'a, T>>,
        max_work: f64,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Budgeted<T>, Error> {
        let options = options.into();
        let matrix = self.store(&a.into().into_input().map_err(Diagnosis::System)?)?;
        let (entry, reuse) = self.get(matrix, Demand::Work(max_work), options, cancel)?;
        let cost = entry.cost();
        let has_factor = entry.factored.factor().is_some();
        Ok(Budgeted { factorization: has_factor.then(|| entry.into_factorization(reuse)), cost })
    }

    /// Writes the solutions for the right-hand sides of length n, which `b` holds one after another, to
    /// `x`. If a real factor would be expensive, it iterates first. That result is accepted only if its
    /// componentwise backward error is that of a direct solver.
    ///
    /// # Errors
    /// Fails like [`factorize`](Self::factorize) and [`Factorization::solve_with`], or if the iteration
    /// falls short and no factor fits in memory.
    pub fn solve<'a, T: Scalar>(
        &self,
        a: impl Into<MatrixRef<'a, T>>,
        b: &[T],
        x: &mut [T],
        refine: Refine,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Cached<SolveReport>, Error> {
        let options = options.into();
        let matrix = self.store(&a.into().into_input().map_err(Diagnosis::System)?)?;
        let demand = Demand::of_solve(matrix.view(), b.len(), refine);
        let found = self.get(matrix, demand, options, cancel)?;
        self.solve_entry(found, parts(b), bytemuck::cast_slice_mut(x), refine, options, cancel)
    }

    /// Works like [`solve`](Self::solve), but returns `None` at once if it finds that a factor does not
    /// fit in memory. This serves a caller that has another direct solver.
    ///
    /// # Errors
    /// Fails like [`solve`](Self::solve).
    pub fn solve_if_factor_fits<'a, T: Scalar>(
        &self,
        a: impl Into<MatrixRef<'a, T>>,
        b: &[T],
        x: &mut [T],
        refine: Refine,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Option<Cached<SolveReport>>, Error> {
        let options = options.into();
        let matrix = self.store(&a.into().into_input().map_err(Diagnosis::System)?)?;
        let demand = Demand::of_solve(matrix.view(), b.len(), refine);
        let (entry, reuse) = self.get(matrix, demand, options, cancel)?;
        if entry.cost() == FactorCost::UNAVAILABLE {
            return Ok(None);
        }
        let x = bytemuck::cast_slice_mut(x);
        self.solve_entry((entry, reuse), parts(b), x, refine, options, cancel).map(Some)
    }

    fn solve_entry(
        &self,
        (mut entry, mut reuse): (Entry, Reuse),
        b: &[f64],
        x: &mut [f64],
        refine: Refine,
        options: FactorizationOptions,
        cancel: &CancelToken,
    ) -> Result<Cached<SolveReport>, Error> {
        // Each pass ends with a factor, or with a better and higher prediction of its cost.
        while let State::Iterated { factor, .. } = entry.state
            && entry.factored.is_iterative()
        {
            let view = entry.factored.view();
            check_lengths(view, b.len(), x.len())?;
            let worth = match iteration::solve_componentwise(
                view,
                factor,
                options.max_memory_bytes,
                b,
                x,
                cancel,
            ) {
                Ok(()) => {
                    let value = SolveReport { is_iterative: true, ..SolveReport::default() };
                    return Ok(Cached { value, reuse, is_nearly_singular: false });
                }
                Err(Shortfall::TooSlow) => {
                    (factor.setup + factor.solve) / iteration::predicted_work(view)
                }
                Err(Shortfall::Inaccurate) => f64::INFINITY,
            };
            let matrix = entry.factored.matrix().clone();
            (entry, reuse) = self.get(matrix, Demand::Solves(worth), options, cancel)?;
            if worth.is_infinite() {
                entry.factored.require_factor(cancel)?;
                break;
            }
        }
        let factored = entry.factored;
        let options = SolveOptions { refine, ..SolveOptions::default() };
        let report = factored.solve(b, x, options, &mut SolveWorkspace::default(), cancel);
        // The solve may have added a factor with better pivots.
        self.lock().evict();
        report.map(|value| Cached {
            value,
            reuse,
            is_nearly_singular: factored.is_nearly_singular(),
        })
    }

    fn store(&self, input: &Input) -> Result<StoredMatrix, Diagnosis> {
        self.store_as(input, Entry::may_pad)
    }

    /// Copies a matrix. If its indices are those of an entry that `is_usable`, they need no validation, and it
    /// gets the padding of that entry.
    fn store_as(
        &self,
        input: &Input,
        is_usable: fn(&Entry) -> bool,
    ) -> Result<StoredMatrix, Diagnosis> {
        let layout = {
            let contents = self.lock();
            let usable = contents.entries.iter().filter(|entry| is_usable(entry));
            let mut layouts = usable.map(|entry| entry.factored.matrix().layout());
            layouts.find(|layout| layout.matches(input)).cloned()
        };
        match layout {
            Some(layout) => layout.with_values(&input.values),
            None => StoredMatrix::new(input),
        }
        .map_err(Diagnosis::System)
    }

    /// Returns `matrix` with its factor. It has none if that would cost more than it is worth.
    fn get(
        &self,
        mut matrix: StoredMatrix,
        demand: Demand,
        options: FactorizationOptions,
        cancel: &CancelToken,
    ) -> Result<(Entry, Reuse), Error> {
        let key = Key::of(matrix.view());
        let mut contents = self.lock();
        let is_recurring = contents.overwritten.contains(&key.fingerprint);
        let earlier = contents.take_similar(key, demand, &mut matrix, options);
        let call = contents.count_call();
        let nonzeros = matrix.layout().nonzeros();
        if let Some(entry) = &earlier
            && entry.has_values_of(&matrix)
            && !matches!(entry.state, State::Iterated { .. } | State::Rejected)
        {
            let entry = entry.in_layout_of(matrix);
            contents.insert(entry.clone());
            return entry.result(Reuse::Factor);
        }
        let is_used = earlier.is_some() || contents.evicted.contains(&(key.order, nonzeros));
        match &earlier {
            Some(entry) if entry.key == key => {}
            Some(entry) if entry.is_recurring || is_recurring => contents.insert(entry.clone()),
            Some(entry) => contents.overwritten.push_front(entry.key.fingerprint),
            None => contents.evict_unused(),
        }
        drop(contents);
        let unions = earlier
            .as_ref()
            .map_or(0, |entry| entry.unions + u32::from(nonzeros > entry.nonzeros()));
        let padding_work = earlier.as_ref().map_or(0.0, |entry| entry.padding_work_after(&matrix));
        let Advanced { inverse, state, reuse } =
            advance(earlier, &matrix, demand, options, cancel)?;
        let factored = Arc::new(Factored::new(matrix, inverse, options));
        let entry =
            Entry { factored, state, key, unions, padding_work, is_used, call, is_recurring };
        self.lock().insert(entry.clone());
        entry.result(reuse)
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Prepares `stored` for the `demand`, and reuses `earlier` in the way that the planner
/// chooses. The earlier factor is copied if it is still in use.
fn advance(
    earlier: Option<Entry>,
    stored: &StoredMatrix,
    demand: Demand,
    options: FactorizationOptions,
    cancel: &CancelToken,
) -> Result<Advanced, FactorError> {
    let matrix = stored.view();
    let size = MatrixSize::from(matrix);
    let mut solves = match demand {
        Demand::Solves(count) => count,
        Demand::Work(_) => 0.0,
        Demand::Cholesky(order) => {
            return Ok(Advanced::cholesky(earlier, matrix, order, options, cancel));
        }
    };
    let mut predicted = FactorCost::least(size);
    let mut changes: Option<Vec<EntryChange>> = None;
    let mut analysis = None;
    let mut was_factorized = false;
    if let Some(entry) = earlier {
        analysis = entry.factored.analysis().cloned();
        was_factorized = !matches!(entry.state, State::Iterated { .. });
        match &entry.state {
            State::Factorized => changes = changed_entries(&entry.factored, matrix),
            State::Singular(guess) if is_null_vector(matrix, guess) => {
                return Ok(Advanced::singular(analysis.unwrap_or_default(), Arc::clone(guess)));
            }
            State::Singular(_) | State::Rejected => {}
            State::Iterated { factor, solves: before } => {
                solves += if entry.has_values_of(stored) { *before } else { 0.0 };
                predicted = *factor;
            }
        }
    } else if has_zero_row_sums(matrix) {
        return Ok(Advanced::singular(Arc::default(), vec![1.0; matrix.real_order()].into()));
    }
    // A factor that was only ordered has not allocated its memory, of which there may be less now.
    let fits =
        |factor: &Factor| was_factorized || factor.peak_bytes() <= Some(options.max_memory_bytes);
    let analysis = analysis.filter(|factor| fits(factor));
    let analysis = analysis.map(|factor| factor.restarted(size).map_or(factor, Arc::new));
    let update = analysis
        .as_ref()
        .zip(changes.as_deref())
        .and_then(|(factor, changes)| update_cost(factor, changes, size));
    let iteration = match demand.work() {
        Some(work) => work,
        // A similar matrix was factorized, perhaps because iterating had failed.
        None if was_factorized && analysis.is_some() => f64::INFINITY,
        None if solves.is_infinite() => f64::INFINITY,
        None => solves * iteration::predicted_work(matrix),
    };
    let costs = Costs {
        iteration,
        credit: 0.0,
        update: update.unwrap_or(f64::INFINITY),
        factor: analysis.as_ref().and_then(|factor| factor.cost(size)).unwrap_or(predicted),
    };
    let plan = costs.plan();
    // A caller that needs a factor tries again, because it may have raised the memory limit.
    if size.order == 0 || plan == Plan::Iterate && iteration.is_finite() {
        return Ok(Advanced::iterated(analysis, costs.factor, solves));
    }

    let mut shared = analysis.unwrap_or_default();
    let factor = Arc::make_mut(&mut shared);
    factor.options = FactorOptions {
        max_work: iteration,
        retains_ordering: demand.work().is_some(),
        skips_null_space: true,
        ..options.for_factor()
    };
    match (plan, changes, matrix.real_rows()) {
        (Plan::Update, Some(changes), Some(rows)) => factor.update(&changes, rows),
        _ => factor.invalidate(),
    }
    let completed = match demand.work() {
        None => factor.complete(matrix, &mut FactorWorkspace::default(), cancel),
        Some(work) => complete_within(factor, matrix, work, cancel),
    };
    match completed {
        Ok(steps) => {
            let reuse = match steps {
                0 => Reuse::Update,
                1 if was_factorized => Reuse::Analysis,
                _ => Reuse::Nothing,
            };
            Ok(Advanced {
                inverse: Inverse::Direct(Factors::new(shared)),
                state: State::Factorized,
                reuse,
            })
        }
        Err(FactorError::Singular(_)) => {
            // An exact zero pivot leaves no factor. It typically comes from rows that sum to 0.
            let guess =
                factor.null_vector(matrix).unwrap_or_else(|| vec![1.0; matrix.real_order()]);
            Ok(Advanced::singular(shared, guess.into()))
        }
        Err(FactorError::TooExpensive(cost)) => {
            Ok(Advanced::iterated(factor.options.retains_ordering.then_some(shared), cost, solves))
        }
        Err(FactorError::OutOfMemory { .. }) => {
            Ok(Advanced::iterated(None, FactorCost::UNAVAILABLE, solves))
        }
        Err(error @ FactorError::Cancelled) => Err(error),
    }
}

/// Makes `factor` ready within `max_work`, and returns the number of steps. The first ordering is free.
///
/// # Errors
/// [`FactorError::TooExpensive`] has the cost of the next step, and of any factor that has failed its test.
fn complete_within(
    factor: &mut Factor,
    matrix: MatrixView,
    max_work: f64,
    cancel: &CancelToken,
) -> Result<u32, FactorError> {
    let size = MatrixSize::from(matrix);
    let workspace = &mut FactorWorkspace::default();
    let mut steps = 0;
    let mut spent = 0.0;
    while !factor.is_ready() {
        let next = factor.cost(size).unwrap_or(FactorCost::least(size));
        if steps > 0 || factor.cost(size).is_some() {
            spent += next.setup;
            if spent + next.solve > max_work {
                return Err(FactorError::TooExpensive(FactorCost { setup: spent, ..next }));
            }
        }
        factor.take_step(matrix, workspace, cancel)?;
        steps += 1;
    }
    Ok(steps)
}

impl<'a> Demand<'a> {
    fn work(self) -> Option<f64> {
        if let Self::Work(work) = self { Some(work) } else { None }
    }

    fn cholesky_order(self) -> Option<&'a EliminationOrder> {
        if let Self::Cholesky(order) = self { Some(order) } else { None }
    }

    /// Returns the demand of a solve whose right-hand sides have `len` entries in all.
    fn of_solve(matrix: MatrixView, len: usize, refine: Refine) -> Self {
        // Only a factor gives the accuracy of extended precision.
        Self::Solves(if matrix.field() == Field::Real && refine != Refine::Extra {
            len.checked_div(matrix.order()).unwrap_or(0).max(1) as f64
        } else {
            f64::INFINITY
        })
    }
}

impl Advanced {
    /// Computes a Cholesky factor with the analysis of `earlier`. It is never updated, because an
    /// update does not check the signs of the pivots.
    fn cholesky(
        earlier: Option<Entry>,
        matrix: MatrixView,
        order: &EliminationOrder,
        options: FactorizationOptions,
        cancel: &CancelToken,
    ) -> Self {
        let fits = |factor: &Arc<Factor>| {
            factor.peak_bytes().is_some_and(|bytes| bytes <= options.max_memory_bytes)
        };
        let analysis = earlier.and_then(|entry| entry.factored.analysis().cloned()).filter(fits);
        let reuse = if analysis.is_some() { Reuse::Analysis } else { Reuse::Nothing };
        let factor = analysis.unwrap_or_else(|| Arc::new(Factor::cholesky(order.clone())));
        let workspace = &mut FactorWorkspace::default();
        let inverse = Inverse::new(matrix, Some(factor), options, workspace, cancel);
        let has_failed = matches!(inverse, Inverse::Failed(..));
        Self { inverse, state: if has_failed { State::Rejected } else { State::Factorized }, reuse }
    }

    fn iterated(analysis: Option<Arc<Factor>>, factor: FactorCost, solves: f64) -> Self {
        Self {
            inverse: Inverse::Iterative(analysis),
            state: State::Iterated { factor, solves },
            reuse: Reuse::Nothing,
        }
    }

    fn singular(factor: Arc<Factor>, null_vector: Arc<[f64]>) -> Self {
        let inverse = Inverse::Failed(factor, FactorError::Singular(vec![]).into());
        Self { inverse, state: State::Singular(null_vector), reuse: Reuse::Nothing }
    }
}

/// Returns whether the constant vector is a null vector up to rounding, as for a floating network. That is
/// the most common singularity, and one pass finds it.
fn has_zero_row_sums(matrix: MatrixView) -> bool {
    let n = matrix.real_order();
    n > 0 && matrix.backward_error(&vec![0.0; n], &vec![1.0; n]) <= MAX_ZERO_ROW_SUM
}

fn is_null_vector(matrix: MatrixView, z: &[f64]) -> bool {
    matrix.backward_error(&vec![0.0; z.len()], z) <= MAX_SINGULAR_DISTANCE
}

/// Returns the changes from `earlier` to `matrix`, which covers its pattern, if its factor can be updated.
/// The search ends without a result once they would cost more than a refactorization.
fn changed_entries(earlier: &Factored, matrix: MatrixView) -> Option<Vec<EntryChange>> {
    let size = MatrixSize::from(matrix);
    let rows: Rows = matrix.real_rows()?;
    let factor = earlier.factor()?;
    let old = earlier.view().values();
    let has_needed_better_pivots = !Arc::ptr_eq(factor, earlier.analysis()?);
    if old.len() != rows.values().len() || has_needed_better_pivots {
        return None;
    }
    let saved = factor.cost(size)?.setup - test_work(size);
    let max_count = (saved / (UPDATE_WEIGHT * factor.update_work(1)?.nonzeros as f64)) as usize;
    let change = |entry: usize| EntryChange {
        row: rows.lists().row_of(entry) as u32,
        col: rows.indices()[entry],
        difference: rows.values()[entry] - old[entry],
    };
    let changed = (0..old.len()).filter(|&entry| old[entry] != rows.values()[entry]);
    (changed.clone().take(max_count).count() < max_count).then(|| changed.map(change).collect())
}

/// Returns the work of applying `changes` to `factor`, and of testing the result.
fn update_cost(factor: &Factor, changes: &[EntryChange], size: MatrixSize) -> Option<f64> {
    Some(UPDATE_WEIGHT * factor.update_work(changes.len())?.nonzeros as f64 + test_work(size))
}

impl Key {
    fn of(matrix: MatrixView) -> Self {
        // This cheap hash only decides which matrices are compared first.
        let term = |(index, value): (usize, &f64)| value.to_bits().rotate_left(index as u32);
        let fingerprint = kernel::vectorized(
            #[inline(always)]
            || matrix.values().iter().enumerate().map(term).fold(0, u64::wrapping_add),
        );
        Self { field: matrix.field(), order: matrix.order(), fingerprint }
    }
}

impl Contents {
    /// Removes the entry that suits `matrix` best, and pads `matrix` with zeros to cover its pattern.
    fn take_similar(
        &mut self,
        key: Key,
        demand: Demand,
        matrix: &mut StoredMatrix,
        options: FactorizationOptions,
    ) -> Option<Entry> {
        let is_candidate = |(_, entry): &(usize, &Entry)| {
            entry.key.field == key.field
                && entry.key.order == key.order
                && entry.cholesky_order() == demand.cholesky_order()
                && entry.factored.options().shares_factors_with(options)
                && entry.memory_bytes() <= options.max_memory_bytes
        };
        let mut candidates = Vec::from_iter(self.entries.iter().enumerate().filter(is_candidate));
        let nonzeros = matrix.layout().nonzeros();
        candidates.sort_by_key(|(_, entry)| {
            (entry.key != key, entry.nonzeros() != nonzeros, entry.is_recurring)
        });
        let (index, _) = candidates.into_iter().find(|(_, entry)| {
            let layout = entry.factored.matrix().layout();
            let max_new =
                if entry.unions < MAX_UNIONS { nonzeros / NEW_ENTRIES_DIVISOR } else { 0 };
            (entry.may_pad() || matrix.layout().has_pattern_of(layout))
                && matrix.pad(layout, max_new)
        })?;
        Some(Entry { is_used: true, ..self.entries.remove(index)? })
    }

    /// Makes room for one more unused entry.
    fn evict_unused(&mut self) {
        let unused = (0..self.entries.len())
            .filter(|&index| !self.entries[index].is_used)
            .nth(MAX_UNUSED - 1);
        self.evict_unused_at(unused);
    }

    /// Returns the number of a new call, and evicts an entry that has been unused for too long.
    fn count_call(&mut self) -> u64 {
        self.calls += 1;
        let is_old = |entry: &Entry| !entry.is_used && self.calls - entry.call >= MAX_UNUSED_CALLS;
        self.evict_unused_at(self.entries.iter().rposition(is_old));
        self.calls
    }

    fn evict_unused_at(&mut self, index: Option<usize>) {
        if let Some(entry) = index.and_then(|index| self.entries.remove(index)) {
            self.evicted.push_front((entry.key.order, entry.nonzeros()));
            self.evicted.truncate(MAX_ENTRIES);
        }
    }

    fn insert(&mut self, entry: Entry) {
        self.entries.push_front(entry);
        self.evict();
    }

    fn evict(&mut self) {
        self.entries.truncate(MAX_ENTRIES);
        self.overwritten.truncate(MAX_ENTRIES);
        let mut free = self.max_bytes;
        self.entries.retain(|entry| {
            let rest = free.checked_sub(entry.memory_bytes());
            free = rest.unwrap_or(free);
            rest.is_some()
        });
    }
}

impl Entry {
    fn nonzeros(&self) -> usize {
        self.factored.view().nonzeros()
    }

    /// Compares with a matrix that covers the pattern of this entry.
    fn has_values_of(&self, matrix: &StoredMatrix) -> bool {
        self.factored.view().values() == matrix.view().values()
    }

    fn cholesky_order(&self) -> Option<&EliminationOrder> {
        self.factored.analysis()?.cholesky_order()
    }

    /// Returns this entry for an equal `matrix`, whose caller may have its values in another order.
    fn in_layout_of(&self, matrix: StoredMatrix) -> Self {
        if matrix.layout().shares_order_with(self.factored.matrix().layout()) {
            self.clone()
        } else {
            Self { factored: Arc::new(self.factored.duplicate_for(matrix)), ..self.clone() }
        }
    }

    /// Returns whether a matrix with fewer entries should reuse this analysis. The order of a Cholesky factor is
    /// part of its results, so it must follow from the pattern alone.
    fn may_pad(&self) -> bool {
        self.factored.analysis().is_some_and(|factor| !factor.is_cholesky())
            && self.padding_work <= ordering_work(self.factored.view().into())
    }

    /// Returns the charge for padding once the successor `matrix` is factorized.
    fn padding_work_after(&self, matrix: &StoredMatrix) -> f64 {
        let fraction = matrix.layout().padded_fraction();
        let Some(factor) = self.factored.analysis().filter(|_| fraction > 0.0) else { return 0.0 };
        let work = factor.next_work(self.factored.view().into()).nonzeros as f64;
        self.padding_work + PADDING_CHARGE * fraction * work
    }

    fn memory_bytes(&self) -> u64 {
        let null_vector = if let State::Singular(z) = &self.state { size_of_val(&**z) } else { 0 };
        self.factored.memory_bytes() + null_vector as u64
    }

    /// Returns the cost of the factor, or its prediction.
    fn cost(&self) -> FactorCost {
        let size = self.factored.view().into();
        match self.state {
            State::Iterated { factor, .. } => factor,
            State::Factorized | State::Singular(_) | State::Rejected => {
                let cost = self.factored.analysis().and_then(|factor| factor.cost(size));
                cost.unwrap_or(FactorCost::least(size))
            }
        }
    }

    fn into_factorization<T>(self, reuse: Reuse) -> Cached<Factorization<T>> {
        let is_nearly_singular = self.factored.is_nearly_singular();
        Cached { value: Factorization::wrap(self.factored), reuse, is_nearly_singular }
    }

    fn result(self, reuse: Reuse) -> Result<(Entry, Reuse), Error> {
        self.factored.factors()?;
        Ok((self, reuse))
    }
}
