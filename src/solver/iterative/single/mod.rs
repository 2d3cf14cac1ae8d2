//! Iterations in single precision, which read half as many bytes and handle eight rows at once.
//!
//! A *cycle* solves `A d = r` to a few digits with a rounded copy of `A`. The next one starts from
//! the residual in double precision, so the copy does not limit the accuracy. A method that stops
//! making progress halts, and one in double precision takes over.
//!
//! Source: Carson and Higham, SIAM J. Sci. Comput. 40 (2018).

mod eisenstat;
mod matrix;
mod sweeps;

use crate::sparse::iterate::{Halt, Iterate, Problem};
use crate::sparse::kernel::simd::{Lanes, Simd};
use crate::types::options::MethodName;
use crate::types::outcome::Work;

use eisenstat::Eisenstat;
use sweeps::Sweeps;

/// A method is too slow if it needs more iterations for each digit, after twice as many to get
/// started. Eight digits then cost about as much as a solve with multigrid.
const MAX_ITERATIONS_PER_DIGIT: f64 = 30.0;

/// Number of digits whose iterations a method may spend on getting started.
const STARTUP_DIGITS: f64 = 2.0;

/// Once a cycle has reduced the residual below this fraction, any increase ends it.
const EXHAUSTION_THRESHOLD: f64 = 3e-5;

/// The method halts if a cycle leaves more than this fraction of the true residual norm.
const MAX_CYCLE_RATIO: f64 = 0.5;

/// The smallest relative residual that a cycle of Gauss-Seidel aims for.
const SWEEPS_PRECISION: f64 = 3e-7;

/// The smallest relative residual that a cycle of CG aims for.
const EISENSTAT_PRECISION: f64 = 1e-4;

/// Two cycles share the digits if the relative residual needed is below this fraction of the
/// precision of one.
const SPLIT_FRACTION: f64 = 0.1;

/// Number of edits by which prefetching runs ahead of the edit that is applied.
const PREFETCH_EDITS: usize = 16;

/// Number of blocks over which a dot product is summed in single precision.
const DOT_CHUNK_BLOCKS: usize = 256;

/// Why `A` has no copy in single precision.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error("the entries of the matrix differ too much in magnitude for single precision")]
    Range,
    #[error("a copy of the matrix in single precision exceeds max_memory_bytes")]
    Memory,
    #[error("the sparsity pattern is not symmetric")]
    Pattern,
}

/// A change of one entry of `A`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryEdit {
    pub row: usize,
    pub col: usize,
    /// The approximate index of the entry within its row.
    pub index: usize,
    pub old: f64,
    pub value: f64,
}

#[derive(Debug, Clone)]
pub(crate) struct SinglePrecision {
    kernel: Kernel,
    cycle: Option<Cycle>,
    /// The iterations since the last restart, and the residual norm then.
    iterations: u64,
    start_norm: f64,
}

#[derive(Debug, Clone)]
enum Kernel {
    Sweeps(Sweeps),
    Eisenstat(Eisenstat),
}

#[derive(Debug, Clone, Copy)]
struct Cycle {
    /// The true residual norm at its start. The other norms are relative to it.
    norm: f64,
    goal: f64,
    estimate: Estimate,
    is_finished: bool,
}

/// The estimated size of a residual.
#[derive(Debug, Clone, Copy)]
struct Estimate {
    norm: f64,
    /// `‖r‖∞ / ‖r‖₂`.
    peak_ratio: f64,
}

impl SinglePrecision {
    /// The cost of the setup, in products with `A`.
    pub(crate) const SETUP_PRODUCTS: u64 = 6;

    /// Sets up `cg` or `gauss_seidel`. Every diagonal entry of `A` must be stored.
    pub(crate) fn new(name: MethodName, problem: &Problem) -> Result<Self, SetupError> {
        let kernel = if name == MethodName::Cg {
            Kernel::Eisenstat(Eisenstat::new(problem)?)
        } else {
            Kernel::Sweeps(Sweeps::new(problem)?)
        };
        Ok(Self { kernel, cycle: None, iterations: 0, start_norm: 0.0 })
    }

    /// Changes entries of `A` between runs. Returns `false` if the method must be set up again.
    /// Each costs O(log(row length)), or O(row length) if it is new.
    pub(crate) fn apply(&mut self, mut edits: impl Iterator<Item = EntryEdit> + Clone) -> bool {
        let mut later = edits.clone().skip(PREFETCH_EDITS);
        match &mut self.kernel {
            Kernel::Sweeps(kernel) => edits.all(|edit| {
                if let Some(upcoming) = later.next() {
                    kernel.matrix.prefetch(upcoming);
                }
                kernel.set(edit)
            }),
            Kernel::Eisenstat(kernel) => edits.all(|edit| kernel.set(edit)),
        }
    }

    pub(crate) fn restart(&mut self) {
        self.cycle = None;
        self.iterations = 0;
    }

    /// Runs one iteration. `iterate.x` lags behind; see [`add_correction`](Self::add_correction).
    pub(crate) fn step(&mut self, problem: &Problem, iterate: &mut Iterate) -> Result<(), Halt> {
        let mut cycle = match self.cycle {
            Some(cycle) if !cycle.is_finished => cycle,
            Some(_) | None => self.next_cycle(problem, iterate)?,
        };
        if cycle.norm == 0.0 {
            return Ok(());
        }
        let estimate = match &mut self.kernel {
            Kernel::Sweeps(kernel) => kernel.step(),
            Kernel::Eisenstat(kernel) => kernel.step(),
        };
        let is_exhausted =
            estimate.norm < EXHAUSTION_THRESHOLD && estimate.norm > cycle.estimate.norm;
        cycle.estimate = estimate;
        cycle.is_finished = estimate.norm <= cycle.goal || is_exhausted;
        self.cycle = Some(cycle);
        self.iterations += 1;
        // The estimate does not see the rounding errors of the copy.
        iterate.track(cycle.norm * (estimate.norm + f64::from(f32::EPSILON)));
        let digits = (self.start_norm / iterate.norm).log10().max(0.0);
        if self.iterations as f64 <= MAX_ITERATIONS_PER_DIGIT * (STARTUP_DIGITS + digits) {
            Ok(())
        } else {
            Err(Halt::TooExpensive(format!(
                "convergence is too slow: {digits:.1} digits in {} iterations",
                self.iterations
            )))
        }
    }

    fn next_cycle(&mut self, problem: &Problem, iterate: &mut Iterate) -> Result<Cycle, Halt> {
        self.add_correction(&mut iterate.x);
        let last_norm = self.cycle.take().map(|cycle| cycle.norm);
        match last_norm {
            Some(_) => iterate.measure(problem),
            None => self.start_norm = iterate.norm,
        }
        let norm = iterate.norm;
        let needed = problem.threshold / iterate.norm;
        if last_norm.is_some_and(|last| norm > MAX_CYCLE_RATIO * last) {
            return Err(Halt::breakdown(MethodName::Hybrid, problem, "the progress of a cycle"));
        }
        // The rounding errors of a cycle grow with the condition number.
        let precision = match &mut self.kernel {
            Kernel::Sweeps(kernel) => {
                kernel.load(&iterate.r, norm);
                SWEEPS_PRECISION
            }
            Kernel::Eisenstat(kernel) => {
                kernel.load(&iterate.r, norm, last_norm);
                EISENSTAT_PRECISION
            }
        };
        // Two cycles share the digits. The threshold is pessimistic if it limits single rows.
        let goal = if needed < SPLIT_FRACTION * precision {
            needed.sqrt().max(precision)
        } else {
            precision
        };
        let estimate = Estimate { norm: 1.0, peak_ratio: 1.0 };
        Ok(Cycle { norm, goal, estimate, is_finished: false })
    }

    /// Adds the result of the current cycle so far to `x`.
    pub(crate) fn add_correction(&mut self, x: &mut [f64]) {
        match (&mut self.kernel, self.cycle) {
            (Kernel::Sweeps(kernel), Some(cycle)) => kernel.unload(cycle.norm, x),
            (Kernel::Eisenstat(kernel), Some(cycle)) => kernel.unload(cycle.norm, x),
            (_, None) => {}
        }
    }

    /// Returns an estimate of `‖r‖∞ / ‖r‖₂`.
    pub(crate) fn peak_ratio(&self) -> f64 {
        self.cycle.map_or(1.0, |cycle| cycle.estimate.peak_ratio)
    }

    /// Returns the cost of one iteration, in entries of a product in double precision.
    pub(crate) fn work(problem: &Problem) -> Work {
        let work = problem.product_work() + problem.vector_work(3);
        Work { nonzeros: work.nonzeros / 2, ..work }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        match &self.kernel {
            Kernel::Sweeps(kernel) => kernel.memory_bytes() as u64,
            Kernel::Eisenstat(kernel) => kernel.memory_bytes() as u64,
        }
    }
}

/// The sum and the maximum of the squared residuals in each lane.
#[derive(Clone, Copy, Default)]
struct Squares {
    sum: Lanes,
    max: Lanes,
}

impl Squares {
    #[inline(always)]
    fn including(self, simd: Simd, residuals: Lanes) -> Self {
        let square = simd.mul8(residuals, residuals);
        Self { sum: simd.add8(self.sum, square), max: simd.max8(square, self.max) }
    }
}

impl Estimate {
    fn from_squares(squares: Squares) -> Self {
        let sum = total(squares.sum);
        let max = f64::from(squares.max.into_iter().fold(0.0, f32::max));
        Self { norm: sum.sqrt(), peak_ratio: (max / sum).sqrt().min(1.0) }
    }
}

#[inline(always)]
fn total(lanes: Lanes) -> f64 {
    lanes.into_iter().map(f64::from).sum()
}

fn dot(a: &[Lanes], b: &[Lanes]) -> f64 {
    Simd::run(
        #[inline(always)]
        move |simd| {
            let mut result = 0.0;
            for (a, b) in a.chunks(DOT_CHUNK_BLOCKS).zip(b.chunks(DOT_CHUNK_BLOCKS)) {
                let mut sum = Lanes::default();
                let mut other = Lanes::default();
                for (a, b) in a.iter().zip(b) {
                    sum = simd.add_product8(sum, *a, *b);
                    std::mem::swap(&mut sum, &mut other);
                }
                result += total(simd.add8(sum, other));
            }
            result
        },
    )
}
