//! One run of an iterative method on the correction equation `A d = r`, from `d = 0`.
//!
//! `x` changes only when the run ends, so a method that diverges loses nothing, and the rounding of
//! `x` does not limit the accuracy of `d`. The caller measures the result, and starts another run if
//! it is not enough.

use super::Method;
use super::stall::{IterationContext, StallDetector};
use crate::accuracy::residual_gap::ResidualGap;
use crate::sparse::iterate::{Halt, Iterate, Problem};
use crate::sparse::{huge_pages, kernel, residual};
use crate::types::options::MethodName;
use crate::types::outcome::Progress;

/// Number of iterations after which a tracked residual is replaced by the true one.
const MEASURE_INTERVAL: u64 = 50;

/// The largest reduction of the norm that one run attempts.
const MAX_REDUCTION: f64 = 1e-14;

/// A run has reached its rounding floor once the true residual norm exceeds this multiple of the
/// tracked one.
const MAX_TRUE_TO_TRACKED_RATIO: f64 = 2.0;

/// A correction is discarded unless all its entries are below this magnitude.
const MAX_CORRECTION: f64 = f64::MAX / 4.0;

/// What a run has to reach, in the caller's scale.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunTarget {
    pub norm: f64,
    /// The limit on every entry of the residual.
    pub max: f64,
    /// Whether the method is known to converge, so that slow progress does not end the run.
    pub is_guaranteed: bool,
}

/// A correction `d` with the norm of its residual, both in the scale of the run.
#[derive(Debug, Clone)]
struct Correction {
    d: Vec<f64>,
    norm: f64,
}

#[derive(Debug, Clone)]
pub(crate) struct Run {
    /// `r / scale`. The scale is a power of two that keeps the method's squares within range.
    b: Vec<f64>,
    scale: f64,
    iterate: Iterate,
    target: RunTarget,
    start_norm: f64,
    stall_detector: StallDetector,
    /// The history of the tracked residual since it was last replaced.
    history: ResidualGap,
    /// The iterate with the smallest true residual, and the first one that got halfway to the
    /// target on a logarithmic scale, each with its norm.
    best: Option<Correction>,
    checkpoint: Option<Correction>,
    /// The largest relative gap between the tracked and the true norm that rounding cannot explain.
    pub gap: f64,
    /// Set once the run has ended. A run that reaches its rounding floor ends without an error.
    pub end: Option<Result<(), Halt>>,
}

impl Run {
    /// Starts a run of `method` for the residual `r`, which is finite. `iteration` is the
    /// number of iterations so far.
    pub(crate) fn new(
        method: &mut Method,
        name: MethodName,
        r: &[f64],
        target: RunTarget,
        iteration: u64,
    ) -> Self {
        method.restart();
        let start_norm = kernel::norm2(r);
        let scale = kernel::power_of_two_below(start_norm);
        let scaled = || {
            let mut scaled = huge_pages::with_capacity(r.len());
            scaled.extend(r.iter().map(|r| r * scale.recip()));
            scaled
        };
        let x = huge_pages::zeros(r.len());
        let norm = start_norm / scale;
        let floor = MAX_REDUCTION * start_norm;
        Self {
            b: scaled(),
            scale,
            iterate: Iterate { x, r: scaled(), norm, is_true_residual: true },
            target: RunTarget {
                norm: target.norm.max(floor),
                max: target.max.max(floor),
                ..target
            },
            start_norm,
            stall_detector: StallDetector::new(
                name,
                method.stall_window(r.len()),
                iteration,
                start_norm,
            ),
            history: ResidualGap { peak_norm: norm, iterations: 0 },
            best: None,
            checkpoint: None,
            gap: 0.0,
            end: (start_norm == 0.0).then_some(Ok(())),
        }
    }

    /// Returns the norm of the residual as the method tracks it.
    pub(crate) fn norm(&self) -> f64 {
        self.scale * self.iterate.norm
    }

    /// Returns the fraction of the digits between its start and its target that the run has gained.
    pub(crate) fn progress(&self) -> f64 {
        let target = self.target.norm.min(self.target.max);
        let gained = (self.start_norm / self.norm()).ln();
        let needed = (self.start_norm / target).ln();
        if gained >= needed { 1.0 } else { (gained / needed).max(0.0) }
    }

    /// Runs one iteration. `problem` has the matrix and the number of iterations so far.
    /// `wants_gain` asks for the checkpoint that improves [`finish`](Self::finish)'s estimate.
    pub(crate) fn step(
        &mut self,
        method: &mut Method,
        problem: Problem,
        iterations_left: u64,
        wants_gain: bool,
    ) -> Option<Progress> {
        let threshold = self.target.norm.min(self.target.max);
        let problem = Problem { b: &self.b, threshold: threshold / self.scale, ..problem };
        let iterate = &mut self.iterate;
        let previous = self.history.iterations;
        let previous_norm = (!iterate.is_true_residual).then_some(iterate.norm);
        let mut work = match method.step(&problem, iterate) {
            Ok(work) => work,
            Err(halt) => {
                self.end = Some(Err(halt));
                return None;
            }
        };
        self.history = ResidualGap {
            peak_norm: self.history.peak_norm.max(iterate.norm),
            iterations: previous + 1,
        };
        let is_deferred = method.is_deferred();
        let mut tracked = previous_norm.filter(|_| iterate.is_true_residual);
        if previous + 1 >= MEASURE_INTERVAL && !is_deferred && iterate.norm.is_finite() {
            if !iterate.is_true_residual {
                tracked = Some(iterate.norm);
                iterate.measure(&problem);
                method.on_residual_replaced();
                work += problem.product_work();
                let scale = tracked.unwrap_or(0.0).max(problem.threshold);
                let norms = (tracked.unwrap_or(0.0), iterate.norm);
                let limit = || residual::rounding_limit(&problem, &iterate.x);
                self.gap = self.gap.max(self.history.excess(norms, scale, limit) / scale);
            }
            self.history = ResidualGap { peak_norm: iterate.norm, iterations: 0 };
            if self.best.as_ref().is_none_or(|best| iterate.norm < best.norm) {
                self.best = Some(Correction { d: iterate.x.clone(), norm: iterate.norm });
            }
        }
        let norm = self.scale * iterate.norm;
        let is_halfway = (norm / self.start_norm).powi(2) <= threshold / self.start_norm;
        if wants_gain && is_halfway && norm > threshold && self.checkpoint.is_none() {
            let d = method.form_solution(iterate).unwrap_or_else(|| iterate.x.clone());
            self.checkpoint = Some(Correction { d, norm: iterate.norm });
        }
        let is_peak_small = || self.scale * method.peak(iterate) <= self.target.max;
        let is_reached = norm <= self.target.norm && (norm <= self.target.max || is_peak_small());
        // The true residual no longer follows the recurrence.
        let is_at_floor =
            tracked.is_some_and(|tracked| iterate.norm > MAX_TRUE_TO_TRACKED_RATIO * tracked);
        let iteration = problem.iteration + 1;
        let context = IterationContext { iteration, iterations_left, threshold };
        let stall = self.stall_detector.observe(norm, context).filter(|_| {
            let is_patient = self.target.is_guaranteed && !self.stall_detector.is_stuck();
            !is_patient || !norm.is_finite() || residual::is_at_rounding_floor(&problem, iterate)
        });
        self.end = match stall {
            _ if is_reached => Some(Ok(())),
            Some(reason) => Some(Err(Halt::Failed(reason))),
            None => is_at_floor.then_some(Ok(())),
        };
        let is_true_residual = iterate.is_true_residual && !is_deferred;
        let progress = Progress { iteration, residual_norm: norm, is_true_residual, work };
        norm.is_finite().then_some(progress)
    }

    /// Returns `x` with the correction so far, which may not be finite.
    pub(crate) fn preview(&self, method: &mut Method, x: &[f64]) -> Vec<f64> {
        let formed = method.form_solution(&self.iterate);
        x.iter()
            .zip(formed.as_ref().unwrap_or(&self.iterate.x))
            .map(|(x, d)| x + self.scale * d)
            .collect()
    }

    /// Adds the best correction to `x`, unless none has reduced the residual. Returns a lower bound
    /// on `‖A⁻¹‖`, as an operator from the 2-norm to the ∞-norm: how far `x` has moved, divided by
    /// the residual that it removed.
    pub(crate) fn finish(self, method: &mut Method, x: &mut [f64]) -> f64 {
        let formed = method.form_solution(&self.iterate);
        let last = Correction { d: formed.unwrap_or(self.iterate.x), norm: self.iterate.norm };
        let is_useful = |Correction { d, norm }: &Correction| {
            self.scale * norm <= self.start_norm && self.scale * kernel::max_abs(d) < MAX_CORRECTION
        };
        let candidates = [Some(last), self.best].into_iter().flatten().filter(is_useful);
        let best = candidates.min_by(|a, b| a.norm.total_cmp(&b.norm));
        let Some(Correction { d, norm }) = best else { return 0.0 };
        kernel::add_scaled(x, self.scale, &d);
        let since_checkpoint = self.checkpoint.map_or(0.0, |mut earlier| {
            kernel::add_scaled(&mut earlier.d, -1.0, &d);
            kernel::max_abs(&earlier.d) / (earlier.norm + norm)
        });
        since_checkpoint.max(kernel::max_abs(&d) / (self.start_norm / self.scale + norm))
    }

    /// Corrupts one entry of the correction, for fault injection.
    pub(crate) fn inject_fault(&mut self, row: usize, delta: f64) {
        self.iterate.x[row % self.b.len()] += delta / self.scale;
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let copies = u64::from(self.best.is_some()) + u64::from(self.checkpoint.is_some());
        (3 + copies) * 8 * self.b.len() as u64
    }
}
