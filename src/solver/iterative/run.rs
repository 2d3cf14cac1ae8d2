//! One run of an iterative method on the correction equation `A d = r`, from `d = 0`.
//!
//! `x` changes only when the run ends, so a method that diverges loses nothing, and the rounding of
//! `x` does not limit the accuracy of `d`. The caller measures the result, and starts another run if
//! it is not enough.
//!
//! Most methods update the residual of `d` by a recurrence. That *tracked* residual drifts from the *true*
//! one, `r − A d`, and is replaced by it every [`MEASURE_INTERVAL`] iterations.

use super::stall::{IterationContext, StallDetector};
use super::{Method, SinglePrecision};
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
    target: RunTarget,
    start_norm: f64,
    /// The norm of the residual as the method tracks it.
    norm: f64,
    /// `None` if the run is one cycle in single precision, which needs no vectors besides its own.
    equation: Option<Box<Equation>>,
    /// Set once the run has ended. A run that reaches its rounding floor ends without an error.
    pub end: Option<Result<(), Halt>>,
}

/// The correction equation with its iterate, in double precision.
#[derive(Debug, Clone)]
struct Equation {
    /// `r / scale`. The scale is a power of two that keeps the method's squares within range.
    b: Vec<f64>,
    scale: f64,
    iterate: Iterate,
    stall_detector: StallDetector,
    checks: ResidualChecks,
    /// The first iterate that got halfway to the target on a logarithmic scale.
    checkpoint: Option<Correction>,
}

/// What the periodic checks of the true residual have shown.
#[derive(Debug, Clone)]
struct ResidualChecks {
    /// The history of the tracked residual since the last check.
    history: ResidualGap,
    /// The checked iterate with the smallest true residual.
    best: Option<Correction>,
    /// The largest relative gap between the tracked and the true norm that rounding cannot explain.
    gap: f64,
}

impl ResidualChecks {
    fn new(norm: f64) -> Self {
        Self { history: ResidualGap { peak_norm: norm, iterations: 0 }, best: None, gap: 0.0 }
    }

    fn record_iteration(&mut self, norm: f64) {
        self.history.peak_norm = self.history.peak_norm.max(norm);
        self.history.iterations += 1;
    }

    fn is_due(&self) -> bool {
        self.history.iterations >= MEASURE_INTERVAL
    }

    /// Replaces the tracked residual of `iterate` by the true one, and records the gap between them.
    fn replace_residual(&mut self, method: &mut Method, problem: &Problem, iterate: &mut Iterate) {
        let tracked = iterate.norm;
        iterate.measure(problem);
        method.on_residual_replaced();

        let size = tracked.max(problem.threshold);
        let limit = || residual::rounding_limit(problem, &iterate.x);
        let excess = self.history.excess((tracked, iterate.norm), size, limit);
        self.gap = self.gap.max(excess / size);
    }

    /// Ends a check of `iterate`, whose residual is the true one.
    fn finish_check(&mut self, iterate: &Iterate) {
        self.history = ResidualGap { peak_norm: iterate.norm, iterations: 0 };
        if self.best.as_ref().is_none_or(|best| iterate.norm < best.norm) {
            self.best = Some(Correction { d: iterate.x.clone(), norm: iterate.norm });
        }
    }
}

impl RunTarget {
    /// Returns the norm that meets both limits, however the residual is distributed.
    fn threshold(&self) -> f64 {
        self.norm.min(self.max)
    }

    /// Returns whether a residual with this `norm`, whose largest entry is `peak`, meets both limits.
    fn is_reached(&self, norm: f64, peak: impl FnOnce() -> f64) -> bool {
        norm <= self.norm && (norm <= self.max || peak() <= self.max)
    }
}

impl Run {
    /// Starts a run of `method` for the residual `r`, which is finite and has the norm `start_norm`.
    /// `iteration` is the number of iterations so far.
    pub(crate) fn new(
        method: &mut Method,
        name: MethodName,
        r: &[f64],
        start_norm: f64,
        target: RunTarget,
        iteration: u64,
    ) -> Self {
        method.restart();

        let scale = kernel::power_of_two_below(start_norm);
        let scaled = || {
            let mut scaled = huge_pages::with_capacity(r.len());
            scaled.extend(r.iter().map(|r| r * scale.recip()));
            scaled
        };
        let x = huge_pages::zeros(r.len());
        let norm = start_norm / scale;
        let stall_window = method.stall_window(r.len());
        let equation = Equation {
            b: scaled(),
            scale,
            iterate: Iterate { x, r: scaled(), norm, is_true_residual: true },
            stall_detector: StallDetector::new(name, stall_window, iteration, start_norm),
            checks: ResidualChecks::new(norm),
            checkpoint: None,
        };

        let floor = MAX_REDUCTION * start_norm;
        Self {
            target: RunTarget {
                norm: target.norm.max(floor),
                max: target.max.max(floor),
                ..target
            },
            start_norm,
            norm: start_norm,
            equation: Some(Box::new(equation)),
            end: (start_norm == 0.0).then_some(Ok(())),
        }
    }

    /// Starts a run that allocates nothing, if `method` works in single precision and one of its
    /// cycles is precise enough for `target`. The arguments are those of [`new`](Self::new).
    pub(crate) fn of_one_cycle(
        method: &mut Method,
        r: &[f64],
        start_norm: f64,
        target: RunTarget,
    ) -> Option<Self> {
        let method = method.as_single()?;
        let is_enough = target.threshold() >= method.precision() * start_norm;
        if !(is_enough && start_norm.is_normal()) {
            return None;
        }

        method.restart();
        method.begin_cycle(r, start_norm, target.threshold());
        Some(Self { target, start_norm, norm: start_norm, equation: None, end: None })
    }

    /// Returns the norm of the residual as the method tracks it.
    pub(crate) fn norm(&self) -> f64 {
        self.norm
    }

    /// Returns the fraction of the digits between its start and its target that the run has gained.
    pub(crate) fn progress(&self) -> f64 {
        let gained = (self.start_norm / self.norm).ln();
        let needed = (self.start_norm / self.target.threshold()).ln();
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
        let Some(equation) = &mut self.equation else { return self.step_cycle(method, &problem) };
        let threshold = self.target.threshold();
        let scale = equation.scale;
        let problem = Problem { b: &equation.b, threshold: threshold / scale, ..problem };
        let iterate = &mut equation.iterate;

        let tracked_before = (!iterate.is_true_residual).then_some(iterate.norm);
        let mut work = match method.step(&problem, iterate) {
            Ok(work) => work,
            Err(halt) => {
                self.norm = scale * iterate.norm;
                self.end = Some(Err(halt));
                return None;
            }
        };
        equation.checks.record_iteration(iterate.norm);

        // The tracked norm that a true one has just replaced, in the method itself or in a check.
        let mut replaced_norm = if iterate.is_true_residual { tracked_before } else { None };
        let is_deferred = method.is_deferred();
        if equation.checks.is_due() && !is_deferred && iterate.norm.is_finite() {
            if !iterate.is_true_residual {
                replaced_norm = Some(iterate.norm);
                equation.checks.replace_residual(method, &problem, iterate);
                work += problem.product_work();
            }
            equation.checks.finish_check(iterate);
        }

        let norm = scale * iterate.norm;
        let is_halfway = (norm / self.start_norm).powi(2) <= threshold / self.start_norm;
        if wants_gain && is_halfway && norm > threshold && equation.checkpoint.is_none() {
            let d = method.form_solution(iterate).unwrap_or_else(|| iterate.x.clone());
            equation.checkpoint = Some(Correction { d, norm: iterate.norm });
        }

        let is_reached = self.target.is_reached(norm, || scale * method.peak(iterate));
        // The true residual no longer follows the recurrence.
        let is_at_floor =
            replaced_norm.is_some_and(|tracked| iterate.norm > MAX_TRUE_TO_TRACKED_RATIO * tracked);

        let iteration = problem.iteration + 1;
        let context = IterationContext { iteration, iterations_left, threshold };
        let stall = equation.stall_detector.observe(norm, context).filter(|_| {
            // A method with a guarantee continues through a stall, unless rounding is the cause.
            let is_patient = self.target.is_guaranteed && !equation.stall_detector.is_stuck();
            !is_patient || !norm.is_finite() || residual::is_at_rounding_floor(&problem, iterate)
        });

        self.norm = norm;
        self.end = if is_reached {
            Some(Ok(()))
        } else if let Some(reason) = stall {
            Some(Err(Halt::Failed(reason)))
        } else {
            is_at_floor.then_some(Ok(()))
        };

        let is_true_residual = iterate.is_true_residual && !is_deferred;
        let progress = Progress { iteration, residual_norm: norm, is_true_residual, work };
        norm.is_finite().then_some(progress)
    }

    /// Runs one iteration of a run that ends with its cycle. The method watches its own rate.
    fn step_cycle(&mut self, method: &mut Method, problem: &Problem) -> Option<Progress> {
        let method = cycle_method(method);
        let norm = method.iterate();
        let is_reached = self.target.is_reached(norm, || method.peak_ratio() * norm);

        self.norm = norm;
        self.end = if !norm.is_finite() {
            Some(Err(Halt::breakdown(MethodName::Hybrid, problem, "the progress of a cycle")))
        } else if is_reached || method.is_cycle_finished() {
            Some(Ok(()))
        } else {
            method.check_rate(norm).err().map(Err)
        };

        norm.is_finite().then(|| Progress {
            iteration: problem.iteration + 1,
            residual_norm: norm,
            is_true_residual: false,
            work: SinglePrecision::work(problem),
        })
    }

    /// Returns `x` with the correction so far, which may not be finite.
    pub(crate) fn preview(&self, method: &mut Method, x: &[f64]) -> Vec<f64> {
        let mut preview = x.to_vec();
        match &self.equation {
            Some(equation) => {
                let formed = method.form_solution(&equation.iterate);
                let d = formed.as_ref().unwrap_or(&equation.iterate.x);
                kernel::add_scaled(&mut preview, equation.scale, d);
            }
            None => cycle_method(method).correction().add_to(&mut preview),
        }
        preview
    }

    /// Adds the best correction to `x`, unless none has reduced the residual. Returns a lower bound
    /// on `‖A⁻¹‖`, as an operator from the 2-norm to the ∞-norm: how far `x` has moved, divided by
    /// the residual that it removed.
    pub(crate) fn finish(self, method: &mut Method, x: &mut [f64]) -> f64 {
        let is_useful = |norm: f64, size: f64| norm <= self.start_norm && size < MAX_CORRECTION;

        let Some(equation) = self.equation else {
            let correction = cycle_method(method).correction();
            let size = correction.max_abs();
            if !is_useful(self.norm, size) {
                return 0.0;
            }
            correction.add_to(x);
            return size / (self.start_norm + self.norm);
        };

        let Equation { scale, iterate, checks, checkpoint, .. } = *equation;
        let formed = method.form_solution(&iterate);
        let last = Correction { d: formed.unwrap_or(iterate.x), norm: iterate.norm };
        let best = [Some(last), checks.best]
            .into_iter()
            .flatten()
            .filter(|Correction { d, norm }| is_useful(scale * norm, scale * kernel::max_abs(d)))
            .min_by(|a, b| a.norm.total_cmp(&b.norm));
        let Some(Correction { d, norm }) = best else { return 0.0 };
        kernel::add_scaled(x, scale, &d);

        let since_checkpoint = checkpoint.map_or(0.0, |mut earlier| {
            kernel::add_scaled(&mut earlier.d, -1.0, &d);
            kernel::max_abs(&earlier.d) / (earlier.norm + norm)
        });
        since_checkpoint.max(kernel::max_abs(&d) / (self.start_norm / scale + norm))
    }

    /// Returns the largest relative gap between the tracked and the true norm, beyond rounding, since
    /// the last call.
    pub(crate) fn take_gap(&mut self) -> f64 {
        self.equation.as_mut().map_or(0.0, |equation| std::mem::take(&mut equation.checks.gap))
    }

    /// Corrupts one entry of the correction of a run from [`new`](Self::new), for fault injection.
    pub(crate) fn inject_fault(&mut self, row: usize, delta: f64) {
        if let Some(equation) = &mut self.equation {
            equation.iterate.x[row % equation.b.len()] += delta / equation.scale;
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.equation.as_ref().map_or(0, |equation| {
            let copies =
                [&equation.checks.best, &equation.checkpoint].into_iter().flatten().count();
            // The equation has `b`, and the `x` and `r` of its iterate.
            ((3 + copies) * size_of_val(&equation.b[..])) as u64
        })
    }
}

fn cycle_method(method: &mut Method) -> &mut SinglePrecision {
    method.as_single().expect("a run without an equation has a method in single precision")
}
