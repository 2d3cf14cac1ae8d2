//! The solve loop of `weir solve`. Steps a solver until it finishes or hits a limit, times setup
//! and iteration separately, and reports each step to an [`Observer`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use weir_runtime::clock::Clock;
use weir_runtime::stopwatch::{Stopwatch, WorkCost};
use weir_solver::advanced::{MethodSwitch, Preparation, Progress, SolverExt, StepReport};
use weir_solver::{Error, Solver};

/// Why a command-line solve ended: it converged, the solver gave up, the time limit passed, or the
/// user pressed Ctrl-C.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum EndReason {
    Converged,
    Stopped(Error),
    TimeBudget(Duration),
    /// The user pressed Ctrl-C.
    Interrupted,
}

/// The result of running a command-line solve with [`drive`]: why it ended, its setups and method
/// switches, and the time spent on setup and on iterating.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RunOutcome {
    pub end_reason: EndReason,
    pub preparations: Vec<String>,
    pub switches: Vec<MethodSwitch>,
    /// Time spent building preconditioners and factorizations.
    pub setup: Duration,
    pub iterate: Duration,
}

/// Is notified of each preconditioner or factorization setup, iteration and method switch of a
/// running solve, for example to show a progress bar.
pub(crate) trait Observer {
    fn on_setup(&mut self, preparation: &Preparation);
    /// Receives the iteration count and residual norm after every solver iteration, so it must be
    /// cheap.
    fn on_iteration(&mut self, progress: Progress);
    fn on_switch(&mut self, switch: &MethodSwitch);
}

/// The time limit and the Ctrl-C flag that stop a solve early. They are checked between solver
/// steps, so a long setup can overrun them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Limits {
    pub time: Option<Duration>,
    pub interrupted: Arc<AtomicBool>,
}

/// Advances `solver` until it finishes, runs out of time or is interrupted.
pub(crate) fn drive(
    solver: &mut Solver,
    limits: &Limits,
    clock: &Clock,
    observer: &mut dyn Observer,
) -> RunOutcome {
    let mut stopwatch = Stopwatch::start(clock, WorkCost::Measured);
    let mut outcome = RunOutcome {
        end_reason: EndReason::Converged,
        preparations: vec![],
        switches: vec![],
        setup: Duration::ZERO,
        iterate: Duration::ZERO,
    };

    outcome.end_reason = loop {
        match solver.advance(&mut stopwatch) {
            StepReport::Prepared { preparation, elapsed } => {
                outcome.setup += elapsed;
                observer.on_setup(&preparation);
                outcome.preparations.push(preparation.description);
            }
            StepReport::Iterated { progress, elapsed } => {
                outcome.iterate += elapsed;
                observer.on_iteration(progress);
            }
            StepReport::Switched { switch, elapsed } => {
                outcome.iterate += elapsed;
                observer.on_switch(&switch);
                outcome.switches.push(switch);
            }
            StepReport::Advanced { elapsed, .. } => outcome.iterate += elapsed,
            StepReport::Finished { elapsed, .. } => {
                outcome.iterate += elapsed;
                break solver.error().map_or(EndReason::Converged, EndReason::Stopped);
            }
            other => unreachable!("a solver in `Mode::Once` does not report {other:?}"),
        }

        if let Some(budget) = limits.time
            && stopwatch.elapsed() >= budget
        {
            break resolve_early_stop(solver, EndReason::TimeBudget(budget));
        }
        if limits.interrupted.load(Ordering::Relaxed) {
            break resolve_early_stop(solver, EndReason::Interrupted);
        }
    };
    outcome
}

/// Returns [`EndReason::Converged`] if the residual norm already meets the solver's threshold, and
/// `end_reason` otherwise.
fn resolve_early_stop(solver: &mut Solver, end_reason: EndReason) -> EndReason {
    if solver.residual_norm() <= solver.state().residual_threshold {
        EndReason::Converged
    } else {
        end_reason
    }
}
