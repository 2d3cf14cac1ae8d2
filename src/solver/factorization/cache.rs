//! [`FactorizationCache`]: finds out what a matrix has in common with earlier ones.
//!
//! A matrix normally overwrites the entry that it resembles, so Newton's method needs only one. If a
//! matrix returns after it was overwritten, the program alternates between systems, and that matrix
//! gets an entry of its own.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{BlockSolution, ComplexFactorization, Factorization, complex, difference, iteration};
use crate::error::{Diagnosis, Error};
use crate::factor::determinant::Field;
use crate::factor::{Factor, FactorError, FactorOptions};
use crate::sparse::input::Matrix;
use crate::sparse::system::{CsrMatrix, Rows};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::orientation::Orientation;

const MAX_ENTRIES: usize = 16;

/// The number of entries that no later matrix has resembled. Keeping more would slow down a program
/// whose patterns never return, because every factor would need fresh pages.
const MAX_UNUSED: usize = 3;

/// The number of patterns that may be added to that of an entry. Unrelated additions would
/// accumulate fill.
const MAX_UNIONS: u32 = 3;

/// A pattern with dropped entries may have far less fill. It gets an analysis of its own once its
/// factorizations have cost as much as this many orderings.
const MAX_PADDED_ORDERINGS: u64 = 8;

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
    /// The factorization or the solution.
    pub value: T,
    /// What it shares with an earlier call.
    pub reuse: Reuse,
    /// Whether rounding the entries of `A` may leave a solution fewer than three correct digits.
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
/// use weir_solver::{CancelToken, FactorizationCache, Matrix, Options, Reuse};
///
/// let cache = FactorizationCache::new(1 << 30);
/// let (options, cancel) = (Options::default(), CancelToken::new());
/// for (value, reuse) in [(2.0, Reuse::Nothing), (2.0, Reuse::Factor), (4.0, Reuse::Analysis)] {
///     let a = Matrix::from_triplets(2, [(0, 0, value), (1, 1, value)]);
///     let solved = cache.solve(a, &[8.0, 8.0], &options, &cancel)?;
///     assert_eq!((solved.value.x[0], solved.reuse), (8.0 / value, reuse));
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
    /// It has only the matrix, unless `state` is `Factorized`.
    factorization: Arc<Factorization>,
    state: State,
    key: Key,
    unions: u32,
    /// A hash of the last pattern that was padded to fit, and the work of its factorizations.
    padded: (u32, u64),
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
    Factorized {
        is_nearly_singular: bool,
    },
    /// Contains the analysis.
    Singular(Arc<Factor>),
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

    /// Works like [`Factorization::new`]. A repeated matrix costs a few passes over its entries.
    /// A solve with the result reports a singular matrix instead of returning an unstable solution.
    ///
    /// # Errors
    /// Fails if `a` is invalid or appears singular to working precision, or if `cancel` is triggered.
    pub fn factorize(
        &self,
        a: impl Into<Matrix>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<Arc<Factorization>>, Error> {
        let matrix = a.into().into_csr().map_err(Diagnosis::System)?;
        self.get(matrix, Field::Real, f64::INFINITY, options, cancel)
    }

    /// Works like [`ComplexFactorization::new`].
    ///
    /// # Errors
    /// Same as [`factorize`](Self::factorize).
    pub fn factorize_complex(
        &self,
        real: impl Into<Matrix>,
        imaginary: impl Into<Matrix>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<ComplexFactorization>, Error> {
        let matrix = complex::assemble(real.into(), imaginary.into())?;
        let cached = self.get(matrix, Field::Complex, f64::INFINITY, options, cancel)?;
        Ok(cached.with(ComplexFactorization(cached.value.clone())))
    }

    /// Solves for the right-hand sides of length n that `b` holds one after another. If a factor
    /// would be expensive, it iterates first. That result is accepted only if its componentwise
    /// backward error is that of a direct solver.
    ///
    /// # Errors
    /// Fails like [`factorize`](Self::factorize) and [`Factorization::solve`], or if the iteration
    /// falls short and no factor fits in memory.
    pub fn solve(
        &self,
        a: impl Into<Matrix>,
        b: &[f64],
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<BlockSolution>, Error> {
        let matrix = a.into().into_csr().map_err(Diagnosis::System)?;
        super::check_block_length(b.len(), matrix.rows())?;
        let solves = b.len().checked_div(matrix.rows()).unwrap_or(0).max(1) as f64;
        let mut cached = self.get(matrix, Field::Real, solves, options, cancel)?;
        if cached.value.is_iterative() {
            if let Some(solution) = iteration::solve_componentwise(&cached.value, b, cancel) {
                return Ok(cached.with(solution));
            }
            let matrix = cached.value.matrix().clone();
            cached = self.get(matrix, Field::Real, f64::INFINITY, options, cancel)?;
            cached.value.require_factor(cancel)?;
        }
        Ok(cached.with(cached.value.solve(b, Orientation::Normal, cancel)?))
    }

    /// Returns the factorization of `matrix`. It has no factor if iterating for `solves` right-hand
    /// sides is cheaper.
    fn get(
        &self,
        mut matrix: CsrMatrix,
        field: Field,
        solves: f64,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Cached<Arc<Factorization>>, Error> {
        let (order, max_memory_bytes) = (matrix.rows(), options.max_memory_bytes);
        let key = Key { field, order, fingerprint: difference::fingerprint(matrix.data()) };
        let mut contents = self.lock();
        let is_recurring = contents.overwritten.contains(&key.fingerprint);
        let earlier = contents.take_similar(key, &mut matrix, max_memory_bytes);
        if let Some(entry) = earlier
            .as_ref()
            .filter(|it| it.has_values_of(&matrix) && !matches!(it.state, State::Iterated { .. }))
        {
            contents.insert(entry.clone());
            return entry.result(Reuse::Factor);
        }
        let is_used = earlier.is_some() || contents.evicted.contains(&(order, matrix.nnz()));
        match &earlier {
            Some(entry) if entry.key == key => {}
            Some(entry) if entry.is_recurring || is_recurring => contents.insert(entry.clone()),
            Some(entry) => contents.overwritten.push_front(entry.key.fingerprint),
            None => contents.evict_unused(),
        }
        drop(contents);
        let unions = earlier
            .as_ref()
            .map_or(0, |it| it.unions + u32::from(matrix.nnz() > it.factorization.matrix().nnz()));
        let padded = earlier.as_ref().map(|it| it.padded).unwrap_or_default();
        let (factorization, state, reuse) =
            advance(earlier, matrix, solves, max_memory_bytes, cancel)?;
        let entry = Entry {
            factorization: Arc::new(factorization),
            state,
            key,
            unions,
            padded,
            is_used,
            is_recurring,
        };
        self.lock().insert(entry.clone());
        entry.result(reuse)
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Factorizes `matrix` with what `earlier` offers. Its factor is copied if it is still in use.
fn advance(
    earlier: Option<Entry>,
    matrix: CsrMatrix,
    mut solves: f64,
    max_memory_bytes: u64,
    cancel: &CancelToken,
) -> Result<(Factorization, State, Reuse), FactorError> {
    let (rows, mut rejected_flops) = (Rows::from_matrix(&matrix), 0.0);
    let changes = earlier.as_ref().and_then(|it| difference::few_changes(&it.factorization, rows));
    let factor = earlier.and_then(|entry| match entry.state {
        State::Iterated { flops, solves: before } => {
            solves += if entry.has_values_of(&matrix) { before } else { 0.0 };
            rejected_flops = flops;
            None
        }
        State::Singular(factor) => Some(factor),
        State::Factorized { .. } => entry.factorization.factor().cloned(),
    });
    // One bad matrix must not condemn its successors to partial pivoting.
    let factor = factor.filter(|it| !it.is_pivoted() || it.is_well_conditioned());
    let max_flops = if factor.is_some() {
        f64::INFINITY
    } else {
        solves * ITERATION_FLOPS * (matrix.nnz() + 1) as f64
    };
    let mut factor = factor.map(Arc::unwrap_or_clone).unwrap_or_default();
    factor.options =
        FactorOptions { max_memory_bytes, max_flops, skips_null_space: true, ..Default::default() };
    match changes {
        Some(changes) => factor.update(&changes, rows),
        None => factor.invalidate(),
    }
    // Each attempt costs an ordering, so the next one waits until the budget has doubled.
    let is_due = matrix.rows() > 0 && max_flops >= 2.0 * rejected_flops;
    let (factor, state, steps) = match is_due.then(|| factor.complete(rows, cancel)) {
        Some(Ok(steps)) => {
            let is_nearly_singular = factor.is_nearly_singular(rows);
            (Some(Arc::new(factor)), State::Factorized { is_nearly_singular }, Some(steps))
        }
        Some(Err(FactorError::Singular(_))) => (None, State::Singular(Arc::new(factor)), None),
        Some(Err(FactorError::TooExpensive(_))) => {
            (None, State::Iterated { flops: max_flops, solves }, None)
        }
        Some(Err(FactorError::OutOfMemory { .. })) | None => {
            (None, State::Iterated { flops: rejected_flops, solves }, None)
        }
        Some(Err(error @ FactorError::Cancelled)) => return Err(error),
    };
    let reuse = match steps {
        Some(0) => Reuse::Update,
        Some(1) => Reuse::Analysis,
        _ => Reuse::Nothing,
    };
    let mut factorization = Factorization::from_factor(matrix, factor, max_memory_bytes);
    factorization.refactorized = (reuse == Reuse::Update).then(Box::default);
    factorization.requires_stability = true;
    Ok((factorization, state, reuse))
}

impl Contents {
    /// Removes the entry that suits `matrix` best, and pads `matrix` with zeros to cover its pattern.
    fn take_similar(&mut self, key: Key, matrix: &mut CsrMatrix, max_bytes: u64) -> Option<Entry> {
        let is_candidate = |it: &Entry| {
            (it.key.field, it.key.order) == (key.field, key.order) && it.memory_bytes() <= max_bytes
        };
        let mut candidates =
            Vec::from_iter(self.entries.iter().enumerate().filter(|it| is_candidate(it.1)));
        let (nonzeros, hash) =
            (matrix.nnz(), matrix.indices().iter().copied().fold(0, u32::wrapping_add));
        candidates.sort_by_key(|(_, it)| {
            (it.key != key, it.factorization.matrix().nnz() != nonzeros, it.is_recurring)
        });
        let spent = |it: &Entry| if it.padded.0 == hash { it.padded.1 } else { 0 };
        let (index, _) = candidates.into_iter().find(|(_, it)| {
            let max_new = if it.unions < MAX_UNIONS { nonzeros / 16 } else { 0 };
            spent(it) <= MAX_PADDED_ORDERINGS * Factor::ordering_work(nonzeros).nonzeros
                && difference::pad(matrix, Rows::from_matrix(it.factorization.matrix()), max_new)
        })?;
        let mut entry = Entry { is_used: true, ..self.entries.remove(index)? };
        if let Some(factor) = entry.factorization.factor().filter(|_| matrix.nnz() > nonzeros) {
            entry.padded = (hash, spent(&entry) + factor.next_work(nonzeros).nonzeros);
        }
        Some(entry)
    }

    /// Makes room for one more unused entry.
    fn evict_unused(&mut self) {
        let unused =
            (0..self.entries.len()).filter(|&it| !self.entries[it].is_used).nth(MAX_UNUSED - 1);
        if let Some(entry) = unused.and_then(|it| self.entries.remove(it)) {
            self.evicted.push_front((entry.key.order, entry.factorization.matrix().nnz()));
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
        self.entries
            .retain(|it| free.checked_sub(it.memory_bytes()).inspect(|it| free = *it).is_some());
    }
}

impl Entry {
    /// Compares with a matrix that covers the pattern of this entry.
    fn has_values_of(&self, matrix: &CsrMatrix) -> bool {
        self.factorization.matrix().data() == matrix.data()
    }

    fn memory_bytes(&self) -> u64 {
        let analysis = if let State::Singular(it) = &self.state { it.memory_bytes() } else { 0 };
        self.factorization.memory_bytes() + analysis
    }

    fn result(&self, reuse: Reuse) -> Result<Cached<Arc<Factorization>>, Error> {
        let is_nearly_singular = match self.state {
            State::Factorized { is_nearly_singular } => is_nearly_singular,
            State::Iterated { .. } => false,
            State::Singular(_) => return Err(FactorError::Singular(vec![]).into()),
        };
        Ok(Cached { value: self.factorization.clone(), reuse, is_nearly_singular })
    }
}

impl<T> Cached<T> {
    fn with<U>(&self, value: U) -> Cached<U> {
        Cached { value, reuse: self.reuse, is_nearly_singular: self.is_nearly_singular }
    }
}
