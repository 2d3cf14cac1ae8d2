//! Steps an engine to its end or to the end of its time, and keeps the times apart. Says nothing to
//! anybody: a watcher is told of every step.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use weir_solver::advanced::{MethodSwitch, Preparation, Progress, SolverExt, StepReport};
use weir_solver::{Error, Solver};

use crate::runtime::clock::Clock;
use crate::runtime::stopwatch::{Stopwatch, WorkCost};

/// How a solve on the command line ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Ending {
    Converged,
    Stopped(Error),
    TimeBudget(Duration),
    /// By Ctrl-C.
    Interrupted,
}

/// What one run of an engine did.
#[derive(Debug, Clone, PartialEq)]
pub struct Driven {
    pub ending: Ending,
    pub preparations: Vec<String>,
    pub switches: Vec<MethodSwitch>,
    /// Time in preconditioners and factorisations.
    pub set_up: Duration,
    pub iterate: Duration,
}

/// Sees a solve as it runs.
pub trait Watcher {
    fn prepared(&mut self, preparation: &Preparation);
    /// Called after every iteration, so it must be cheap.
    fn iterated(&mut self, progress: Progress);
    fn switched(&mut self, switch: &MethodSwitch);
}

/// What ends a solve before its time. Both are looked at between steps, so one long set-up can outlast them.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub time: Option<Duration>,
    pub interrupted: Arc<AtomicBool>,
}

/// Steps until the engine has finished or is to stop.
pub fn drive(
    solver: &mut Solver,
    limits: &Limits,
    clock: &Clock,
    watcher: &mut dyn Watcher,
) -> Driven {
    let mut stopwatch = Stopwatch::start(clock, WorkCost::Measured);
    let mut driven = Driven {
        ending: Ending::Converged,
        preparations: vec![],
        switches: vec![],
        set_up: Duration::ZERO,
        iterate: Duration::ZERO,
    };
    driven.ending = loop {
        match solver.advance(&mut stopwatch) {
            StepReport::Prepared { preparation, took } => {
                driven.set_up += took;
                watcher.prepared(&preparation);
                driven.preparations.push(preparation.description);
            }
            StepReport::Iterated { progress, took } => {
                driven.iterate += took;
                watcher.iterated(progress);
            }
            StepReport::Switched { switch, took } => {
                driven.iterate += took;
                watcher.switched(&switch);
                driven.switches.push(switch);
            }
            StepReport::Finished { took, .. } => {
                driven.iterate += took;
                break solver.error().map_or(Ending::Converged, Ending::Stopped);
            }
            other => unreachable!("a solver in `Mode::Once` does not report {other:?}"),
        }
        let early = match limits.time.filter(|budget| stopwatch.elapsed() >= *budget) {
            Some(budget) => Some(Ending::TimeBudget(budget)),
            None => limits.interrupted.load(Ordering::Relaxed).then_some(Ending::Interrupted),
        };
        if let Some(ending) = early {
            break stopped_early(solver, ending);
        }
    };
    driven
}

/// The last step may have been the one that converged.
fn stopped_early(solver: &mut Solver, ending: Ending) -> Ending {
    match solver.residual_norm() <= solver.residual_threshold() {
        true => Ending::Converged,
        false => ending,
    }
}
