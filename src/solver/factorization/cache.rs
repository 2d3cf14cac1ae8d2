//! [`FactorizationCache`]: finds out what a matrix has in common with earlier ones.
//!
//! A matrix normally overwrites the entry that it resembles, so Newton's method needs only one. If a
//! matrix returns after it was overwritten, the program alternates between systems, and that matrix
//! gets an entry of its own.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::check::SolveWorkspace;
use super::factored::{Factored, Inverse, factor_options};
use super::factors::Factors;
use super::matrix_ref::{Input, MatrixRef, parts};
use super::options::{Refine, SolveOptions, SolveReport};
use super::scalar::Scalar;
use super::stored::StoredMatrix;
use super::{Factorization, iteration};
use crate::direct::{EntryChange, Factor, FactorError, FactorOptions, FactorWorkspace};
use crate::error::{Diagnosis, Error};
use crate::sparse::csr::Rows;
use crate::sparse::kernel;
use crate::sparse::view::{Field, MatrixView};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;

const MAX_ENTRIES: usize = 16;

/// The number of entries that no later matrix has resembled. Keeping more would slow down a program
/// whose patterns never return, because every factor would need fresh pages.
const MAX_UNUSED: usize = 3;

/// The number of patterns that may be added to that of an entry. Unrelated additions would
/// accumulate fill.
const MAX_UNIONS: u32 = 3;

/// A pattern with dropped entries may have far less fill. Padding is therefore charged with this
/// multiple of its share of each factorization. An entry pads no more once that adds up to an ordering.
const PADDING_CHARGE: f64 = 4.0;

/// A matrix that maps a vector to 0 after a relative change of its entries by this much is nearly
/// singular.
const MAX_SINGULAR_DISTANCE: f64 = 1e3 * f64::EPSILON;

/// The operations per entry of `A` above which a factorization takes longer than iterating for one
/// right-hand side: about a thousand passes over `A`.
const ITERATION_FLOPS: f64 = 30_000.0;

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

/// Factorizes a sequence of matrices, and reuses factors and analyses where their contents allow.
///
/// It holds at most 16 matrices, and evicts the least recently used. Threads can share it, and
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
    /// Contains a guess of a null vector. Later matrices often share it, as Laplacians do.
    Singular(Arc<[f64]>),
    /// A factor takes more than `flops`, and this matrix has had so many right-hand sides.
    Iterated {
        flops: f64,
        solves: f64,
    },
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
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<Factorization<T>>, Error> {
        let matrix = self.store(&a.into().into_input().map_err(Diagnosis::System)?)?;
        let (factored, reuse) = self.get(matrix, f64::INFINITY, options, cancel)?;
        let is_nearly_singular = factored.is_nearly_singular();
        Ok(Cached { value: Factorization::wrap(factored), reuse, is_nearly_singular })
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
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<SolveReport>, Error> {
        let matrix = self.store(&a.into().into_input().map_err(Diagnosis::System)?)?;
        self.solve_stored(matrix, parts(b), bytemuck::cast_slice_mut(x), refine, options, cancel)
    }

    fn solve_stored(
        &self,
        matrix: StoredMatrix,
        b: &[f64],
        x: &mut [f64],
        refine: Refine,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<SolveReport>, Error> {
        let view = matrix.view();
        // Only a factor gives the accuracy of extended precision.
        let solves = match view.field() == Field::Real && refine != Refine::Extra {
            true => b.len().checked_div(view.order()).unwrap_or(0).max(1) as f64,
            false => f64::INFINITY,
        };
        let (mut factored, mut reuse) = self.get(matrix, solves, options, cancel)?;
        if factored.is_iterative() {
            factored.check_lengths(b.len(), x.len())?;
            let max_bytes = options.max_memory_bytes;
            if iteration::solve_componentwise(factored.view(), max_bytes, b, x, cancel).is_some() {
                let value = SolveReport { is_iterative: true, ..SolveReport::default() };
                return Ok(Cached { value, reuse, is_nearly_singular: false });
            }
            (factored, reuse) =
                self.get(factored.matrix().clone(), f64::INFINITY, options, cancel)?;
            factored.require_factor(cancel)?;
        }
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

    /// Copies a matrix. Its indices need no validation if they are those of an earlier one.
    fn store(&self, input: &Input) -> Result<StoredMatrix, Diagnosis> {
        let layout = {
            let contents = self.lock();
            let usable = contents.entries.iter().filter(|entry| entry.may_pad());
            let mut layouts = usable.map(|entry| entry.factored.matrix().layout());
            layouts.find(|layout| layout.matches(input)).cloned()
        };
        match layout {
            Some(layout) => layout.with_values(&input.values),
            None => StoredMatrix::new(input),
        }
        .map_err(Diagnosis::System)
    }

    /// Returns `matrix` with its factor. It has none if iterating for `solves` right-hand sides is
    /// cheaper.
    fn get(
        &self,
        mut matrix: StoredMatrix,
        solves: f64,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<(Arc<Factored>, Reuse), Error> {
        let key = Key::of(matrix.view());
        let mut contents = self.lock();
        let is_recurring = contents.overwritten.contains(&key.fingerprint);
        let earlier = contents.take_similar(key, &mut matrix, options.max_memory_bytes);
        let nonzeros = matrix.layout().nonzeros();
        if let Some(entry) = &earlier
            && entry.has_values_of(&matrix)
            && !matches!(entry.state, State::Iterated { .. })
        {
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
        let max_memory_bytes = options.max_memory_bytes;
        let (inverse, state, reuse) = advance(earlier, &matrix, solves, max_memory_bytes, cancel)?;
        let factored = Arc::new(Factored::new(matrix, inverse, max_memory_bytes));
        let entry = Entry { factored, state, key, unions, padding_work, is_used, is_recurring };
        self.lock().insert(entry.clone());
        entry.result(reuse)
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Factorizes `stored` with what `earlier` offers. Its factor is copied if it is still in use.
fn advance(
    earlier: Option<Entry>,
    stored: &StoredMatrix,
    mut solves: f64,
    max_memory_bytes: u64,
    cancel: &CancelToken,
) -> Result<(Inverse, State, Reuse), FactorError> {
    let matrix = stored.view();
    let singular = |factor| Inverse::Failed(factor, FactorError::Singular(vec![]).into());
    let mut rejected_flops = 0.0;
    let mut changes = None;
    let mut analysis = None;
    if let Some(entry) = earlier {
        analysis = entry.factored.analysis().cloned();
        match &entry.state {
            State::Factorized => changes = few_changes(&entry.factored, matrix),
            State::Singular(guess) if is_null_vector(matrix, guess) => {
                return Ok((singular(analysis.unwrap_or_default()), entry.state, Reuse::Nothing));
            }
            State::Singular(_) => {}
            State::Iterated { flops, solves: before } => {
                solves += if entry.has_values_of(stored) { *before } else { 0.0 };
                rejected_flops = *flops;
            }
        }
    }
    let analysis = analysis.filter(|factor| !factor.is_worth_restarting(matrix.nonzeros()));
    let max_flops = match analysis {
        Some(_) => f64::INFINITY,
        None => solves * ITERATION_FLOPS * (matrix.nonzeros() + 1) as f64,
    };
    // Each attempt costs an ordering, so the next one waits until the budget has doubled.
    if matrix.order() == 0 || max_flops < 2.0 * rejected_flops {
        return Ok((
            Inverse::Iterative,
            State::Iterated { flops: rejected_flops, solves },
            Reuse::Nothing,
        ));
    }

    let mut shared = analysis.unwrap_or_default();
    let factor = Arc::make_mut(&mut shared);
    factor.options =
        FactorOptions { max_flops, skips_null_space: true, ..factor_options(max_memory_bytes) };
    match changes.zip(matrix.real_rows()) {
        Some((changes, rows)) => factor.update(&changes, rows),
        None => factor.invalidate(),
    }
    let iterated = |flops| (Inverse::Iterative, State::Iterated { flops, solves }, Reuse::Nothing);
    Ok(match factor.complete(matrix, &mut FactorWorkspace::default(), cancel) {
        Ok(steps) => {
            let reuse = match steps {
                0 => Reuse::Update,
                1 => Reuse::Analysis,
                _ => Reuse::Nothing,
            };
            (Inverse::Direct(Factors::new(shared)), State::Factorized, reuse)
        }
        Err(FactorError::Singular(_)) => {
            // An exact zero pivot leaves no factor. It typically comes from rows that sum to 0.
            let guess =
                factor.null_vector(matrix).unwrap_or_else(|| vec![1.0; matrix.real_order()]);
            (singular(shared), State::Singular(guess.into()), Reuse::Nothing)
        }
        Err(FactorError::TooExpensive(_)) => iterated(max_flops),
        Err(FactorError::OutOfMemory { .. }) => iterated(rejected_flops),
        Err(error @ FactorError::Cancelled) => return Err(error),
    })
}

fn is_null_vector(matrix: MatrixView, z: &[f64]) -> bool {
    matrix.backward_error(&vec![0.0; z.len()], z) <= MAX_SINGULAR_DISTANCE
}

/// Returns the changes from `earlier` to `matrix`, which covers its pattern, if an update of the factor
/// takes less than a quarter of a refactorization. It must also pay for checking the solutions.
fn few_changes(earlier: &Factored, matrix: MatrixView) -> Option<Vec<EntryChange>> {
    let rows: Rows = matrix.real_rows()?;
    let factor = earlier.factor()?;
    let old = earlier.view().values();
    let has_needed_better_pivots = !Arc::ptr_eq(factor, earlier.analysis()?);
    if old.len() != rows.values().len() || has_needed_better_pivots {
        return None;
    }
    let max_count =
        (factor.next_work(old.len()).nonzeros / factor.update_work(4)?.nonzeros) as usize;
    let change = |entry: usize| EntryChange {
        row: rows.lists().row_of(entry) as u32,
        col: rows.indices()[entry],
        difference: rows.values()[entry] - old[entry],
    };
    let changed = (0..old.len()).filter(|&entry| old[entry] != rows.values()[entry]);
    (changed.clone().take(max_count).count() < max_count).then(|| changed.map(change).collect())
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
        matrix: &mut StoredMatrix,
        max_bytes: u64,
    ) -> Option<Entry> {
        let is_candidate = |(_, entry): &(usize, &Entry)| {
            (entry.key.field, entry.key.order) == (key.field, key.order)
                && entry.memory_bytes() <= max_bytes
        };
        let mut candidates = Vec::from_iter(self.entries.iter().enumerate().filter(is_candidate));
        let nonzeros = matrix.layout().nonzeros();
        candidates.sort_by_key(|(_, entry)| {
            (entry.key != key, entry.nonzeros() != nonzeros, entry.is_recurring)
        });
        let (index, _) = candidates.into_iter().find(|(_, entry)| {
            let layout = entry.factored.matrix().layout();
            let max_new = if entry.unions < MAX_UNIONS { nonzeros / 16 } else { 0 };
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
        if let Some(entry) = unused.and_then(|index| self.entries.remove(index)) {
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

    /// Returns whether a matrix with fewer entries should reuse this analysis.
    fn may_pad(&self) -> bool {
        self.factored.analysis().is_some()
            && self.padding_work <= Factor::ordering_work(self.nonzeros()).nonzeros as f64
    }

    /// Returns the charge for padding once the successor `matrix` is factorized.
    fn padding_work_after(&self, matrix: &StoredMatrix) -> f64 {
        let fraction = matrix.layout().padded_fraction();
        let Some(factor) = self.factored.analysis().filter(|_| fraction > 0.0) else { return 0.0 };
        let work = factor.next_work(self.nonzeros()).nonzeros as f64;
        self.padding_work + PADDING_CHARGE * fraction * work
    }

    fn memory_bytes(&self) -> u64 {
        let null_vector = if let State::Singular(z) = &self.state { size_of_val(&**z) } else { 0 };
        self.factored.memory_bytes() + null_vector as u64
    }

    fn result(&self, reuse: Reuse) -> Result<(Arc<Factored>, Reuse), Error> {
        self.factored.factors()?;
        Ok((Arc::clone(&self.factored), reuse))
    }
}
