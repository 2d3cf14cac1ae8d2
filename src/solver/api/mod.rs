//! The high-level API: [`solve`] and [`Solver`].

mod queries;
mod replacement;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::analysis::Analysis;
use crate::driver::{Driver, Failure, Mode, Selection, Step};
use crate::error::{Diagnosis, Error};
use crate::factorization::{BlockSolution, Factorization};
use crate::network::weights::WeightSummary;
use crate::network::{Network, RoundingErrors};
use crate::sparse::csr::{CsrMatrix, LinearSystem};
use crate::sparse::input::Matrix;
use crate::types::cancel::CancelToken;
use crate::types::error_bound::{Accuracy, ErrorBound};
use crate::types::network::Id;
use crate::types::options::{MethodName, Options};
use crate::types::orientation::Orientation;
use crate::types::timer::{Timer, WorkTimer};
use crate::types::update::Update;
use crate::what_if::Inverse;

/// Solves `A x = b` once.
///
/// `a` is square, n × n (see [`Matrix`] for the accepted formats), and `b` has length n. By default
/// the method is chosen from an analysis of `A`. If `A` is singular and `b` is consistent, the
/// result is one of the solutions, and [`Accuracy::undetermined`] describes the others.
///
/// # Errors
/// Fails if the input is invalid, the method is unsuitable for `A`, the system has no solution, or
/// a limit in `options` is reached. See [`ErrorKind`](crate::ErrorKind).
///
/// # Examples
/// ```
/// use weir_solver::{Matrix, Options, solve};
///
/// let a = Matrix::from_triplets(2, [(0, 0, 4.0), (0, 1, 1.0), (1, 0, 1.0), (1, 1, 3.0)]);
/// let solution = solve(a, [6.0, 7.0], Options::default())?;
/// assert!((solution.x[1] - 2.0).abs() <= solution.error_bound().absolute);
/// # Ok::<(), weir_solver::Error>(())
/// ```
pub fn solve(
    a: impl Into<Matrix>,
    b: impl Into<Vec<f64>>,
    options: Options,
) -> Result<Solution, Error> {
    let mut solver = Solver::from_analysis(assemble(a, b)?, None, None, options, Mode::Once)?;
    solver.settle()?;
    Ok(solver.solution())
}

/// A solution vector with its residual norm and accuracy.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Solution {
    /// The solution vector, of length n. All entries are finite.
    pub x: Vec<f64>,
    /// `‖b − A x‖₂`, computed from this `x`.
    pub residual_norm: f64,
    /// The error bound, an accuracy warning if there is one, and the null space of a singular `A`.
    pub accuracy: Accuracy,
    /// The method that produced `x`. If `hybrid` was requested, this is the method that it
    /// selected.
    pub method: MethodName,
    /// The total number of iterations, over all methods. A direct solve counts as one iteration.
    pub iterations: u64,
}

impl Solution {
    /// Returns the upper bound on the absolute error of each entry of `x`.
    pub fn error_bound(&self) -> ErrorBound {
        self.accuracy.error_bound
    }
}

/// Whether `x` solves the current system after a call to [`Solver::step`], and whether the solver
/// has work left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// `x` does not solve the current system yet.
    Solving,
    /// `x` solves the current system. Further steps prepare for later updates or prove the error
    /// bound.
    Settled,
    /// `x` solves the current system, and there is nothing to do before the next update.
    Idle,
}

/// An incremental solver that keeps `A x = b` solved while `A` and `b` change.
///
/// [`apply`](Self::apply) changes the system, and [`settle`](Self::settle) or [`step`](Self::step)
/// brings `x` up to date. Each update is solved by the cheapest of local relaxation, a factor
/// update and a warm-started iterative method.
///
/// A solver owns all its data and is `Send` and `Sync`. It starts no threads, but large products
/// use the rayon thread pool if the `rayon` feature is enabled. The same sequence of calls gives
/// bit-identical results on any number of threads.
///
/// Methods that read results take `&mut self` because they may compute and cache a residual or a
/// bound. [`SolverExt`](crate::advanced::SolverExt) has further methods, for example to see which
/// strategy ran.
///
/// A clone continues independently from the same state. It copies the system in O(nnz), and shares
/// the factor until either solver changes it. Both keep the same [`CancelToken`].
#[derive(Clone)]
pub struct Solver {
    pub(crate) driver: Driver,
    /// What block solves need besides the factor, until `A` changes.
    pub(crate) factorization: Option<Factorization>,
    pub(crate) network: Option<Network>,
    pub(crate) rounding: RoundingErrors,
    /// The factorization of the latest what-if snapshot.
    pub(crate) inverse: Option<Arc<Inverse>>,
    /// Present once the outputs of edges have been read, until `A` changes.
    pub(crate) weights: Option<WeightSummary>,
}

impl Solver {
    /// Creates a solver: validates the system and chooses a method, in O(nnz). The
    /// system is not solved yet, and `x` starts at zero.
    ///
    /// `a` is square, n × n (see [`Matrix`] for the accepted formats), and `b` has length n.
    ///
    /// # Errors
    /// Fails if the input or options are invalid, the method is unsuitable for `A`, or the largest
    /// entry of `A` or of `b` has a magnitude outside the range 1e-100 to 1e100. [`solve`] accepts
    /// such a system by scaling it.
    pub fn new(
        a: impl Into<Matrix>,
        b: impl Into<Vec<f64>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::from_analysis(assemble(a, b)?, None, None, options, Mode::Live)
    }

    /// Creates a solver like [`new`](Self::new) that starts from `x0`, of length n. A guess that is
    /// worse than the zero vector is ignored.
    ///
    /// # Errors
    /// Same as [`new`](Self::new). Also fails if `x0` has the wrong length or is not finite.
    pub fn with_initial_guess(
        a: impl Into<Matrix>,
        b: impl Into<Vec<f64>>,
        x0: impl Into<Vec<f64>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::from_analysis(assemble(a, b)?, None, Some(x0.into()), options, Mode::Live)
    }

    pub(crate) fn from_analysis(
        system: LinearSystem,
        analysis: Option<Analysis>,
        guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        let driver =
            Driver::new(system, analysis, guess, options, mode).map_err(Diagnosis::Rejected)?;
        if mode != Mode::Once {
            driver.check_live().map_err(Diagnosis::NotLive)?;
        }
        let rounding = RoundingErrors::default();
        Ok(Self {
            driver,
            factorization: None,
            network: None,
            rounding,
            inverse: None,
            weights: None,
        })
    }

    /// Returns a live solver for another `system`, as the next version. It starts from `x`, padded
    /// with zeros or truncated.
    pub(crate) fn succeed(
        &mut self,
        system: LinearSystem,
        options: Options,
    ) -> Result<Self, Error> {
        let mut x = self.iterate();
        x.resize(system.order(), 0.0);
        let mut next = Self::from_analysis(system, None, Some(x), options, Mode::Live)?;
        next.driver.start_at(self.version() + 1, self.iterations());
        next.live_driver()?;
        Ok(next)
    }

    /// Returns the driver, which accepts updates from now on.
    pub(crate) fn live_driver(&mut self) -> Result<&mut Driver, Error> {
        self.driver.go_live().map_err(Diagnosis::NotLive)?;
        Ok(&mut self.driver)
    }

    /// Drops what was derived from the earlier `A`, so that the driver can change its factor in
    /// place.
    pub(crate) fn matrix_changed(&mut self) {
        self.factorization = None;
        self.weights = None;
        if self.inverse.as_ref().is_some_and(|inverse| self.shares_factor(&inverse.factorization)) {
            self.inverse = None;
        }
    }

    /// Returns whether `factorization` uses the factor of the driver.
    fn shares_factor(&self, factorization: &Factorization) -> bool {
        let factors = factorization.factor().zip(self.driver.last_factor());
        factors.is_some_and(|(factor, of_driver)| Arc::ptr_eq(factor, of_driver))
    }

    /// Applies all edits of `update` atomically, and returns the new [`version`](Self::version).
    ///
    /// `x` is not recomputed until the next [`settle`](Self::settle) or [`step`](Self::step), so
    /// several updates can be solved together. Updates are accepted at any time, even before the
    /// first solution and after a failed solve. An edit costs the length of its row. A solve that
    /// [`step`](Self::step) has begun is finished before that of the new version starts.
    ///
    /// If edges define the system, edits of `b` change the injection, and edits of `A` are
    /// rejected. An edit then takes time proportional to the degrees of its nodes.
    ///
    /// # Errors
    /// Returns [`ErrorKind::InvalidUpdate`](crate::ErrorKind::InvalidUpdate) for an index out of
    /// range, a value that is not finite or exceeds 1e100, a failed compare-and-set, or too many
    /// new entries for the memory limit. The system is then unchanged.
    pub fn apply(&mut self, update: &Update) -> Result<u64, Error> {
        self.apply_and_translate(update).map(|_| self.version())
    }

    /// Solves `A X = B` or `Aᵀ X = B` for the current `A`, as [`Factorization::solve_with_bounds`] does.
    /// Neither `b` nor `x` changes.
    ///
    /// It uses the factorization that keeps `x` solved. If the method is iterative, `A` is
    /// factorized only if that is predicted to be cheaper than iterating for every column. An iteration
    /// starts from `x0`, which has the layout of `b`, or else from zero.
    ///
    /// # Errors
    /// Fails like [`Factorization::new_with`] and [`Factorization::solve_with_bounds`].
    pub fn solve_block(
        &mut self,
        b: &[f64],
        x0: Option<&[f64]>,
        orientation: Orientation,
    ) -> Result<BlockSolution, Error> {
        let cancel = self.driver.cancel_token().clone();
        let max_bytes = self.options().max_memory_bytes;
        let is_direct = |factorization: &Factorization| !factorization.is_iterative();
        let factorization = match self.factorization.take().filter(is_direct) {
            Some(factorization) => factorization,
            None => {
                let factor = self.driver.share_factor((b.len() / self.order()) as f64)?;
                Factorization::from_factor(self.matrix(), factor, max_bytes)
            }
        };
        let solution = factorization.solve_for(&mut self.driver, b, x0, orientation, &cancel);
        self.factorization = Some(factorization).filter(is_direct);
        solution
    }

    /// Runs until `x` solves the current system and the solver is [idle](Status::Idle).
    ///
    /// This includes setups that speed up later updates, so the call after the first update may
    /// take several times as long as a solve from scratch. To get `x` as early as possible, use
    /// [`step`](Self::step).
    ///
    /// # Errors
    /// Same as [`step`](Self::step).
    pub fn settle(&mut self) -> Result<(), Error> {
        self.step(u64::MAX).map(drop)
    }

    /// Runs until the solver is idle or has touched `budget` matrix entries. A million entries take
    /// about 2 ms.
    ///
    /// Every call makes progress. The budget is checked between units of work, so a call can exceed
    /// it by one unit: an iteration, about 130,000 entries of relaxation, or a setup such as a
    /// factorization. Use a [`CancelToken`] to interrupt a long setup.
    ///
    /// # Errors
    /// Fails if the current system cannot be solved or the solve was cancelled. The solver remains
    /// usable: `x` is its best iterate, and the next update starts a new attempt. A cancelled solve
    /// can be resumed after [`CancelToken::reset`].
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{CancelToken, Options, Solver, Status, gallery};
    ///
    /// let (a, b) = gallery::poisson_2d(100, 1)?.into_parts();
    /// let mut solver = Solver::new(a, b, Options::default())?;
    /// let token = CancelToken::new();
    /// solver.set_cancel_token(token.clone()); // another thread may call token.cancel()
    ///
    /// while solver.step(100_000)? == Status::Solving {
    ///     println!("residual norm {:.1e}", solver.residual_norm());
    /// }
    /// assert!(solver.is_settled());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn step(&mut self, budget: u64) -> Result<Status, Error> {
        let mut spent = 0;
        while self.driver.has_work() {
            if self.driver.cancel_token().is_cancelled() {
                return Err(Diagnosis::Cancelled.into());
            }
            let may_detach = false;
            let (step, _) = self.timed_step(may_detach, &mut WorkTimer);
            spent += step.work().nonzeros;
            if spent >= budget {
                break;
            }
        }

        if let Some(error) = self.last_error() {
            Err(error)
        } else if !self.is_settled() {
            Ok(Status::Solving)
        } else if self.driver.has_work() {
            Ok(Status::Settled)
        } else {
            Ok(Status::Idle)
        }
    }

    /// Takes one step, and returns it with its duration. A live solve judges the result of an
    /// engine at once, so that no state is seen between the two.
    pub(crate) fn timed_step(
        &mut self,
        may_detach: bool,
        timer: &mut dyn Timer,
    ) -> (Step, Duration) {
        let is_live = self.driver.is_live();
        let was_settled = self.is_settled();
        let mut step = self.driver.step(may_detach);
        let mut work = step.work();
        if is_live
            && matches!(step, Step::Iterated(_) | Step::Continued(_))
            && self.driver.is_judging()
        {
            step = self.driver.step(may_detach);
            work += step.work();
        }
        let elapsed = timer.lap(work);
        if is_live && !was_settled {
            let stats = &mut self.driver.activity.work;
            stats.elapsed += elapsed;
            stats.touched_entries += work.nonzeros;
        }
        (step.with_work(work), elapsed)
    }

    /// Returns the error for `failure`, with its hint.
    pub(crate) fn error_for(&self, failure: &Failure) -> Error {
        let error = if self.driver.is_live() {
            Error::from_live_failure(failure, self.options().method)
        } else {
            Error::from_failure(failure, self.driver.find_alternative_method())
        };
        error.with_labels(self.network())
    }

    /// Returns the error if the solver has given up on the current system.
    pub(crate) fn last_error(&self) -> Option<Error> {
        self.driver.failure().map(|failure| self.error_for(failure))
    }

    /// Returns whether `x` solves the current system to the tolerances, or as accurately as
    /// rounding allows. O(1).
    pub fn is_settled(&self) -> bool {
        self.driver.is_settled()
    }

    /// [Settles](Self::settle) the system, and returns a copy of `x`, length n.
    /// [`entry`](Self::entry) reads one value.
    ///
    /// # Errors
    /// Same as [`step`](Self::step).
    pub fn x(&mut self) -> Result<Vec<f64>, Error> {
        self.settle().map(|()| self.iterate())
    }

    /// Returns a copy of the current approximation of `x`, length n, without solving. O(n).
    pub fn iterate(&mut self) -> Vec<f64> {
        self.driver.x().to_vec()
    }

    /// Returns an entry of the current `x` and a bound on its error, or `None` if the index or label
    /// does not exist. Unlike [`x`](Self::x), it does not solve, so call [`settle`](Self::settle) first.
    ///
    /// The first read after an update may take O(nnz) to compute the bound. Further reads take
    /// O(1) if the system [is settled](Self::is_settled) and the bound is proven.
    pub fn entry(&mut self, unknown: impl Into<Id>) -> Option<(f64, ErrorBound)> {
        let index = match unknown.into() {
            Id::Index(index) => index,
            label @ (Id::Name(_) | Id::Pair(_)) => self.network()?.unknown(&label).ok()?,
        };
        (index < self.order()).then(|| self.driver.read(index))
    }

    /// Returns an upper bound on the absolute error of each entry of `x`, compared with the exact
    /// solution of the current system. O(nnz) at most.
    ///
    /// A proven bound always holds, even while updates are pending. An estimated bound is reliable
    /// only for a settled system: a pending update can excite a direction of `A` that the estimate
    /// has not yet sampled.
    pub fn error_bound(&mut self) -> ErrorBound {
        self.driver.error_bound()
    }

    /// Returns `‖b − A x‖₂` for the current system and `x`. O(nnz) at most.
    pub fn residual_norm(&mut self) -> f64 {
        self.driver.residual_norm()
    }

    /// Returns a copy of the current `x` with its residual and accuracy, whether or not it is
    /// settled. O(nnz) at most.
    pub fn solution(&mut self) -> Solution {
        let residual_norm = self.residual_norm();
        let accuracy = self.driver.accuracy();
        let method = self.selection().method;
        let iterations = self.iterations();
        Solution { x: self.iterate(), residual_norm, accuracy, method, iterations }
    }

    /// Returns the error bound and accuracy warnings for `x`, or `None` while the initial solve
    /// from scratch is running.
    pub fn accuracy(&mut self) -> Option<Accuracy> {
        (self.driver.is_live() || !self.driver.is_solving()).then(|| self.driver.accuracy())
    }

    /// Returns the entries of the current `x` at `indices`, without solving. Skips indices that are
    /// out of range.
    pub fn x_at(&mut self, indices: &[u32]) -> Vec<f64> {
        let x = self.driver.x();
        indices.iter().filter_map(|&index| x.get(index as usize).copied()).collect()
    }

    /// Returns the current method and preconditioner, with the reasons for the choice.
    pub fn selection(&self) -> &Selection {
        self.driver.selection()
    }

    /// Returns the total number of iterations so far, over all methods.
    pub fn iterations(&self) -> u64 {
        self.driver.iterations()
    }

    /// Returns the number of stored entries of `A`.
    pub fn nonzeros(&self) -> usize {
        self.driver.nonzeros()
    }

    /// Returns `A[row, col]`, which is 0 if it is not stored.
    ///
    /// # Panics
    /// May panic if an index is out of range.
    pub fn matrix_entry(&self, row: usize, col: usize) -> f64 {
        self.driver.entry(row, col).unwrap_or(0.0)
    }

    /// Returns the solver's memory usage in bytes.
    pub fn memory_bytes(&self) -> u64 {
        // A factor that is shared with the driver is counted there.
        let shared = |factorization: &Factorization| match factorization.factor() {
            Some(factor) if self.shares_factor(factorization) => factor.memory_bytes(),
            Some(_) | None => 0,
        };
        let block_solves = self
            .factorization
            .as_ref()
            .map_or(0, |factorization| factorization.memory_bytes() - shared(factorization));
        let queries = self
            .inverse
            .as_ref()
            .map_or(0, |inverse| inverse.memory_bytes() - shared(&inverse.factorization));
        self.driver.memory_bytes()
            + block_solves
            + queries
            + self.rounding.memory_bytes()
            + self.network().map_or(0, Network::memory_bytes)
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.driver.order()
    }

    /// Returns the current `b`, length n.
    pub fn b(&self) -> &[f64] {
        self.driver.b()
    }

    /// Returns a copy of the current `A`. O(nnz).
    pub fn matrix(&self) -> CsrMatrix {
        self.driver.to_system().into_parts().0
    }

    /// Returns the version of the system, which starts at 0 and increases by one with each accepted
    /// update.
    pub fn version(&self) -> u64 {
        self.driver.version()
    }

    /// Returns the solver's settings, such as the requested method, the tolerances and the
    /// iteration limit.
    pub fn options(&self) -> &Options {
        self.driver.options()
    }

    /// Sets the cancel token. While `token` is cancelled, [`step`](Self::step) and
    /// [`settle`](Self::settle) return [`ErrorKind::Cancelled`](crate::ErrorKind::Cancelled)
    /// instead of doing work.
    pub fn set_cancel_token(&mut self, token: CancelToken) {
        self.driver.set_cancel_token(token);
    }
}

fn assemble(a: impl Into<Matrix>, b: impl Into<Vec<f64>>) -> Result<LinearSystem, Error> {
    Ok(a.into().into_system(b.into()).map_err(Diagnosis::System)?)
}

impl fmt::Debug for Solver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Solver")
            .field("order", &self.order())
            .field("version", &self.version())
            .field("method", &self.selection().method)
            .field("is_settled", &self.is_settled())
            .finish_non_exhaustive()
    }
}
