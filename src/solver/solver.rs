//! The high-level API: [`solve`] and [`Solver`].

use std::fmt;
use std::sync::Arc;

use crate::analysis::Analysis;
use crate::cold::Selection;
use crate::error::{Diagnosis, Error};
use crate::factorization::{BlockSolution, Factorization};
use crate::live::solve::StepReport;
use crate::network::{Network, check_length, matrix_edit_error};
use crate::phase::{Mode, Phase, Phases};
use crate::replacement::Replacement;
use crate::sparse::input::Matrix;
use crate::sparse::system::{CsrMatrix, LinearSystem, rhs_errors};
use crate::types::accuracy::{Accuracy, ErrorBound};
use crate::types::cancel::CancelToken;
use crate::types::network::NetworkField;
use crate::types::options::{MethodName, Options};
use crate::types::orientation::Orientation;
use crate::types::outcome::Outcome;
use crate::types::timer::{StepTimer, Timer};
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
    let mut solver = Solver::with_mode(a.into(), b.into(), None, options, Mode::Once)?;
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
/// brings `x` up to date. For each update, a planner picks the cheapest of three strategies: local
/// relaxation, a factor update, or a warm-started iterative method.
///
/// A solver owns all its data and is `Send` and `Sync`. It starts no threads, but large products
/// use the rayon thread pool if the `rayon` feature is enabled. The same sequence of calls gives
/// bit-identical results on any number of threads.
///
/// Methods that read results take `&mut self` because they may compute and cache a residual or a
/// bound. [`SolverExt`](crate::advanced::SolverExt) has further methods, for example to see which
/// strategy ran.
pub struct Solver {
    pub(crate) phases: Phases,
    pub(crate) cancel: CancelToken,
    /// The factorization for block solves, with the version of the matrix that it belongs to.
    pub(crate) factorization: Option<(u64, Factorization)>,
    pub(crate) network: Option<Network>,
    /// The factorization of the latest what-if snapshot.
    pub(crate) inverse: Option<Arc<Inverse>>,
}

impl Solver {
    /// Creates a solver: validates and analyzes the system and chooses a method, in O(nnz). The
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
        Self::with_mode(a.into(), b.into(), None, options, Mode::Live)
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
        Self::with_mode(a.into(), b.into(), Some(x0.into()), options, Mode::Live)
    }

    fn with_mode(
        a: Matrix,
        b: Vec<f64>,
        guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        let system = a.into_system(b).map_err(Diagnosis::System)?;
        let analysis = Analysis::new(&system);
        Self::from_analysis(system, analysis, guess, options, mode)
    }

    pub(crate) fn from_analysis(
        system: LinearSystem,
        analysis: Analysis,
        guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, Error> {
        let phases = Phases::new(system, analysis, guess, options, mode)?;
        Ok(Self::from_phases(phases))
    }

    fn from_phases(phases: Phases) -> Self {
        let cancel = CancelToken::new();
        Self { phases, cancel, factorization: None, network: None, inverse: None }
    }

    /// Returns a live solver for another `system`, as the next version. It starts from `x`, padded
    /// with zeros or truncated.
    pub(crate) fn succeed(
        &mut self,
        system: LinearSystem,
        options: Options,
    ) -> Result<Self, Error> {
        let mut x = self.x();
        x.resize(system.order(), 0.0);
        let analysis = Analysis::new(&system);
        let mut next = Self::from_analysis(system, analysis, Some(x), options, Mode::Live)?;
        next.phases.initial_version = self.version() + 1;
        next.phases.earlier_iterations = self.phases.iteration();
        next.phases.go_live()?;
        Ok(next)
    }

    #[cfg(test)]
    pub(crate) fn from_cold(cold: crate::cold::ColdSolve) -> Self {
        Self::from_phases(Phases::from_cold(cold, Mode::Live))
    }

    /// Applies all edits of `update` atomically, and returns the new [`version`](Self::version).
    ///
    /// `x` is not recomputed until the next [`settle`](Self::settle) or [`step`](Self::step), so
    /// several updates can be solved together. Updates are accepted at any time, even before the
    /// first solution and after a failed solve. Takes O(1) per edit. The first call also takes
    /// O(nnz), and resets an unfinished initial solve to its best iterate.
    ///
    /// If edges define the system, edits of `b` change the injection, and edits of `A` are
    /// rejected. An edit then takes time proportional to the degrees of its nodes.
    ///
    /// # Errors
    /// Returns [`ErrorKind::InvalidUpdate`](crate::ErrorKind::InvalidUpdate) for an index out of
    /// range, a value that is not finite or exceeds 1e100, a failed compare-and-set, or too many new
    /// entries (`A` may grow to 4 nnz + 64 n entries, within the memory limit). The system is then
    /// unchanged.
    pub fn apply(&mut self, update: &Update) -> Result<u64, Error> {
        self.apply_and_translate(update).map(|(version, _)| version)
    }

    /// Replaces `A`, `b` or both atomically, and returns the new [`version`](Self::version).
    ///
    /// It compares them with the current system, in O(nnz + n). A few changes are applied as an
    /// [`Update`], and many are written in bulk, which suits time steps and Newton iterations. If
    /// n or much of the sparsity pattern changes, the solver starts again from the current `x`.
    ///
    /// If edges define the system, `b` is the injection and `a` is rejected. With labels or
    /// outputs, n cannot change.
    ///
    /// # Errors
    /// Fails if `a` or `b` is invalid, their sizes differ, or a value exceeds 1e100. The system is
    /// then unchanged.
    pub fn replace(&mut self, a: Option<Matrix>, b: Option<&[f64]>) -> Result<u64, Error> {
        self.replace_and_count(a, b).map(|_| self.version())
    }

    /// Works like [`replace`](Self::replace), but returns how many entries of `A` and `b` differed.
    /// If n changes, all entries count.
    ///
    /// # Errors
    /// Same as [`replace`](Self::replace).
    pub fn replace_and_count(
        &mut self,
        a: Option<Matrix>,
        b: Option<&[f64]>,
    ) -> Result<usize, Error> {
        let a = a.map(Matrix::into_csr).transpose().map_err(Diagnosis::System)?;
        let order = a.as_ref().map_or(self.order(), CsrMatrix::rows);
        if let Some(network) = self.network() {
            if network.has_edges() && a.is_some() {
                return Err(matrix_edit_error().into());
            }
            check_length(NetworkField::Labels, network.order(), order)?;
        }
        if b.is_some() || order != self.order() {
            let errors = rhs_errors(order, b.unwrap_or(self.rhs()));
            if !errors.is_empty() {
                return Err(Diagnosis::System(errors).into());
            }
        }
        if let Some(injection) = self.network().and_then(Network::injection) {
            let changed =
                b.unwrap_or_default().iter().enumerate().filter(|it| *it.1 != injection[it.0]);
            let update = changed.fold(Update::new(), |update, (row, &it)| update.set_rhs(row, it));
            return self.apply(&update).map(|_| update.len());
        }
        let mut count = a.as_ref().map_or(0, CsrMatrix::nnz) + order;
        if order == self.order() {
            let live = self.phases.go_live()?;
            if a.is_some() {
                live.state_mut().merge();
            }
            let replacement;
            (replacement, count) = Replacement::new(live.state().system(), a.as_ref(), b);
            match replacement {
                Replacement::Edits(update) => return self.apply(&update).map(|_| count),
                Replacement::Bulk(values) => {
                    live.overwrite(values, b);
                    return Ok(count);
                }
                Replacement::Restart => {}
            }
        }
        let a = a.expect("only a new matrix changes the order or the pattern");
        let system = LinearSystem::new(a, b.unwrap_or(self.rhs()).to_vec());
        let options = self.options().clone();
        self.phases = self.succeed(system.map_err(Diagnosis::System)?, options)?.phases;
        self.factorization = None;
        self.set_cancel_token(self.cancel.clone());
        Ok(count)
    }

    /// Solves `A X = B` or `Aᵀ X = B` for the current `A`, as [`Factorization::solve`] does. Neither
    /// `b` nor `x` changes.
    ///
    /// The first call after `A` has changed factorizes it, and reuses the symbolic analysis if the
    /// pattern allows. This factorization is separate from any that keeps `x` solved.
    ///
    /// # Errors
    /// Fails like [`Factorization::new`] and [`Factorization::solve`].
    pub fn solve_block(
        &mut self,
        b: &[f64],
        orientation: Orientation,
    ) -> Result<BlockSolution, Error> {
        let version = match self.phases.get() {
            Phase::Cold(_) => 0,
            Phase::Live(live) => live.state().system().matrix().version(),
        };
        let factorization = match self.factorization.take() {
            Some((cached, factorization)) if cached == version => factorization,
            Some((_, outdated)) => outdated.refactorize(self.matrix(), &self.cancel)?,
            None => Factorization::new(self.matrix(), self.options(), &self.cancel)?,
        };
        self.factorization.insert((version, factorization)).1.solve(b, orientation, &self.cancel)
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
        let mut timer = StepTimer::default();
        self.phases.replan();
        while self.phases.next().is_some() {
            if self.cancel.is_cancelled() {
                return Err(Diagnosis::Cancelled.into());
            }
            if let StepReport::Detached(job) = self.phases.advance(&mut timer) {
                let setup = job.run();
                let elapsed = timer.lap(setup.work());
                self.phases.install_setup(Ok(setup), elapsed, &mut timer);
            }
            if timer.total().nonzeros >= budget {
                break;
            }
        }
        match (self.phases.next(), self.is_settled()) {
            (None, true) => Ok(Status::Idle),
            (Some(_), true) => Ok(Status::Settled),
            (Some(_), false) => Ok(Status::Solving),
            (None, false) => Err(self
                .phases
                .error()
                .expect("an unsettled solver with no work left has an error")
                .with_labels(self.network())),
        }
    }

    /// Returns whether `x` solves the current system to the tolerances, or as accurately as
    /// rounding allows. O(1).
    pub fn is_settled(&self) -> bool {
        match self.phases.get() {
            Phase::Cold(cold) => matches!(cold.outcome(), Some(Outcome::Converged { .. })),
            Phase::Live(live) => live.state().is_settled(),
        }
    }

    /// Returns a copy of the current `x`, length n. O(n); [`entry`](Self::entry) reads one value.
    pub fn x(&mut self) -> Vec<f64> {
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.solution().to_vec(),
            Phase::Live(live) => live.state().copy_x(),
        }
    }

    /// Returns `x[index]` and a bound on its error, or `None` if `index ≥ n`. The first read after
    /// an update may take O(nnz) to compute the bound. Further reads take O(1) if the system [is
    /// settled](Self::is_settled) and the bound is proven.
    pub fn entry(&mut self, index: usize) -> Option<(f64, ErrorBound)> {
        match self.phases.get_mut() {
            Phase::Cold(cold) => {
                let value = *cold.solution().get(index)?;
                let ErrorBound { kind, absolute, .. } = cold.current_error_bound();
                Some((value, ErrorBound::new(kind, absolute, value)))
            }
            Phase::Live(live) => live.state_mut().read(index),
        }
    }

    /// Returns an upper bound on the absolute error of each entry of `x`, compared with the exact
    /// solution of the current system. O(nnz) at most.
    ///
    /// A proven bound always holds, even while updates are pending. An estimated bound is reliable
    /// only for a settled system: a pending update can excite a direction of `A` that the estimate
    /// has not yet sampled.
    pub fn error_bound(&mut self) -> ErrorBound {
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.current_error_bound(),
            Phase::Live(live) => live.state_mut().error_bound(),
        }
    }

    /// Returns `‖b − A x‖₂` for the current system and `x`. O(nnz) at most.
    pub fn residual_norm(&mut self) -> f64 {
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.true_residual_norm(),
            Phase::Live(live) => live.state_mut().measure(),
        }
    }

    /// Returns a copy of the current `x` with its residual and accuracy, whether or not it is
    /// settled. O(nnz) at most.
    pub fn solution(&mut self) -> Solution {
        let residual_norm = self.residual_norm();
        let accuracy = self.phases.accuracy();
        let accuracy = accuracy.unwrap_or_else(|| Accuracy::from_bound(self.error_bound()));
        let (method, iterations) = (self.phases.selection().method, self.phases.iteration());
        Solution { x: self.x(), residual_norm, accuracy, method, iterations }
    }

    /// Returns the error bound and accuracy warnings for `x`, or `None` while the initial solve
    /// from scratch is running.
    pub fn accuracy(&mut self) -> Option<Accuracy> {
        self.phases.accuracy()
    }

    /// Returns the entries of `x` at `indices`, skipping those that are out of range.
    pub fn x_at(&mut self, indices: &[u32]) -> Vec<f64> {
        let order = self.order();
        let rows = indices.iter().map(|&index| index as usize).filter(|&row| row < order);
        match self.phases.get_mut() {
            Phase::Cold(cold) => {
                let x = cold.solution();
                rows.map(|row| x[row]).collect()
            }
            Phase::Live(live) => rows.map(|row| live.state().system().x(row)).collect(),
        }
    }

    /// Returns the current method and preconditioner, with the reasons for the choice.
    pub fn selection(&self) -> &Selection {
        self.phases.selection()
    }

    /// Returns the total number of iterations so far, over all methods.
    pub fn iterations(&self) -> u64 {
        self.phases.iteration()
    }

    /// Returns the number of stored entries of `A`.
    pub fn nonzeros(&self) -> usize {
        match self.phases.get() {
            Phase::Cold(cold) => cold.system().nonzeros(),
            Phase::Live(live) => live.state().nonzeros(),
        }
    }

    /// Returns `A[row, col]`, which is 0 if it is not stored.
    ///
    /// # Panics
    /// May panic if an index is out of range.
    pub fn matrix_entry(&self, row: usize, col: usize) -> f64 {
        match self.phases.get() {
            Phase::Cold(cold) => cold.system().rows().value_at(row, col as u32),
            Phase::Live(live) => live.state().system().matrix().value(row, col),
        }
    }

    /// Returns the solver's memory usage in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let block_solves = self.factorization.as_ref().map_or(0, |(_, it)| it.memory_bytes());
        let queries = self.inverse.as_ref().map_or(0, |it| it.memory_bytes());
        let network = self.network().map_or(0, Network::memory_bytes);
        let own = match self.phases.get() {
            Phase::Cold(cold) => cold.memory_bytes(),
            Phase::Live(live) => live.state().memory_bytes(),
        };
        own + block_solves + queries + network
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.rhs().len()
    }

    /// Returns the current `b`, length n.
    pub fn rhs(&self) -> &[f64] {
        match self.phases.get() {
            Phase::Cold(cold) => cold.system().rhs(),
            Phase::Live(live) => live.state().system().rhs(),
        }
    }

    /// Returns a copy of the current `A`. O(nnz).
    pub fn matrix(&self) -> CsrMatrix {
        match self.phases.get() {
            Phase::Cold(cold) => cold.system().matrix().clone(),
            Phase::Live(live) => live.state().system().matrix().to_matrix(),
        }
    }

    /// Returns the version of the system, which starts at 0 and increases by one with each accepted
    /// update.
    pub fn version(&self) -> u64 {
        self.phases.version()
    }

    /// Returns the solver's settings, such as the requested method, the tolerances and the
    /// iteration limit.
    pub fn options(&self) -> &Options {
        match self.phases.get() {
            Phase::Cold(cold) => cold.options(),
            Phase::Live(live) => live.state().options(),
        }
    }

    /// Sets the cancel token. While `token` is cancelled, [`step`](Self::step) and
    /// [`settle`](Self::settle) return [`ErrorKind::Cancelled`](crate::ErrorKind::Cancelled)
    /// instead of doing work.
    pub fn set_cancel_token(&mut self, token: CancelToken) {
        match self.phases.get_mut() {
            Phase::Cold(cold) => cold.set_cancel_token(token.clone()),
            Phase::Live(live) => live.state_mut().set_cancel_token(token.clone()),
        }
        self.cancel = token;
    }
}

impl fmt::Debug for Solver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Solver")
            .field("order", &self.order())
            .field("version", &self.version())
            .field("method", &self.phases.selection().method)
            .field("is_settled", &self.is_settled())
            .finish_non_exhaustive()
    }
}
