//! [`FactorizationCache`]: finds out what a matrix has in common with earlier ones.
//!
//! A matrix normally overwrites the entry that it resembles, so Newton's method needs only one. If a
//! matrix returns after it was overwritten, the program alternates between systems, and that matrix
//! gets an entry of its own.

mod contents;
mod demand;
mod entry;
mod inheritance;
mod preparation;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::check::SolveWorkspace;
use super::cholesky::{Cholesky, check_order};
use super::factored::Factored;
use super::iteration::Shortfall;
use super::matrix_ref::{Input, MatrixRef, parts};
use super::options::{FactorizationOptions, Refine, SolveOptions, SolveReport};
use super::scalar::Scalar;
use super::stored::{StoredMatrix, check_lengths};
use super::{Factorization, iteration};
use crate::direct::{EliminationOrder, FactorCost};
use crate::error::{Diagnosis, Error};
use crate::types::cancel::CancelToken;

use contents::Contents;
use demand::Demand;
use entry::{Entry, Key, State};
use preparation::{Prepared, prepare};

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

impl FactorizationCache {
    /// Creates a cache that retains at most `max_bytes` between calls. With 0 it reuses nothing.
    pub fn new(max_bytes: u64) -> Self {
        let cache = Self(Mutex::default());
        cache.set_max_bytes(max_bytes);
        cache
    }

    /// Changes the memory limit, and evicts what exceeds it.
    pub fn set_max_bytes(&self, max_bytes: u64) {
        self.lock().set_max_bytes(max_bytes);
    }

    /// Returns the size of the retained matrices and factors, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.lock().entries().map(Entry::memory_bytes).sum()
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
        let (entry, reuse) = self.lookup_or_prepare(matrix, Demand::Factor, options, cancel)?;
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
        let (entry, reuse) =
            self.lookup_or_prepare(matrix, Demand::Cholesky(order), options, cancel)?;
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
        let (entry, reuse) =
            self.lookup_or_prepare(matrix, Demand::Work(max_work), options, cancel)?;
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
        let found = self.lookup_or_prepare(matrix, demand, options, cancel)?;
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
        let (entry, reuse) = self.lookup_or_prepare(matrix, demand, options, cancel)?;
        if entry.cost() == FactorCost::UNAVAILABLE {
            return Ok(None);
        }
        let x = bytemuck::cast_slice_mut(x);
        self.solve_entry((entry, reuse), parts(b), x, refine, options, cancel).map(Some)
    }

    /// Solves with an entry from [`lookup_or_prepare`](Self::lookup_or_prepare). Without a factor
    /// it iterates, and asks for one again whenever that falls short.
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
            // The number of iterative solves that a factor has turned out to be worth.
            let worth_in_solves = match iteration::solve_componentwise(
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

            let demand = if worth_in_solves.is_finite() {
                Demand::Solves(worth_in_solves)
            } else {
                Demand::Factor
            };
            let matrix = entry.factored.matrix().clone();
            (entry, reuse) = self.lookup_or_prepare(matrix, demand, options, cancel)?;
            if worth_in_solves.is_infinite() {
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
            let usable = contents.entries().filter(|entry| is_usable(entry));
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
    fn lookup_or_prepare(
        &self,
        mut matrix: StoredMatrix,
        demand: Demand,
        options: FactorizationOptions,
        cancel: &CancelToken,
    ) -> Result<(Entry, Reuse), Error> {
        let key = Key::of(matrix.view());
        let mut contents = self.lock();
        let is_recurring = contents.was_overwritten(key);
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

        let is_used = earlier.is_some() || contents.was_evicted(key.order, nonzeros);
        contents.make_room(key, earlier.as_ref());
        drop(contents);

        let unions = earlier
            .as_ref()
            .map_or(0, |entry| entry.unions + u32::from(nonzeros > entry.nonzeros()));
        let padding_work = earlier.as_ref().map_or(0.0, |entry| entry.padding_work_after(&matrix));
        let Prepared { inverse, state, reuse } =
            prepare(earlier, &matrix, demand, options, cancel)?;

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
