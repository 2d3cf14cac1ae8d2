//! What a solver reports to the caller that schedules it.

use std::time::Duration;

use crate::api::Solver;
use crate::driver::{ConsecutiveIterations, Failure, Mode, Settlement, SetupJob, Step};
use crate::error::Error;
use crate::types::correction::AvailableCorrections;
use crate::types::outcome::{MethodSwitch, Outcome, Preparation, Progress, Work};

/// The properties of a solver that a caller needs to schedule and report its work.
#[derive(Debug, Clone, Copy)]
pub struct SolverState {
    /// Whether the solver was created for a single solve or for updates.
    pub mode: Mode,
    /// Whether the solver has left its cold solve and keeps `x` solved as updates arrive.
    pub is_live: bool,
    /// Whether the solver has given up on the current system.
    pub has_failed: bool,
    /// The latest version of the system that `x` is known to solve. `None` before the solver is
    /// live.
    pub settlement: Option<Settlement>,
    /// That of the latest version that `x` is known to solve, even before the solver is live. Without
    /// such a version, none have been observed.
    pub consecutive_iterations: ConsecutiveIterations,
    /// `‖b‖₂`.
    pub b_norm: f64,
    /// The largest residual norm at which the system is considered solved.
    pub residual_threshold: f64,
    /// The predicted work of computing the residual norm and the error bound.
    pub publish_work: Work,
    /// The predicted work of a query for one entry of `x`.
    pub entry_query_work: Work,
    /// Whether a growing residual norm means that the current method diverges.
    pub growth_means_divergence: bool,
    /// The remedies for a stagnating or diverging solve that would have an effect now.
    pub corrections: AvailableCorrections,
}

/// What one step of the solver did: for example, built a preconditioner, iterated, settled the
/// system, got stuck, or had nothing to do.
#[derive(Debug)]
pub enum StepReport {
    /// A preconditioner, factorization or proof was set up.
    Prepared {
        /// What was built, and the work that it took.
        preparation: Preparation,
        /// The time that the step took.
        elapsed: Duration,
    },
    /// A long setup was detached. Run the job on any thread, and pass its result to
    /// [`install_setup`](crate::advanced::SolverExt::install_setup).
    Detached(Box<SetupJob>),
    /// There is nothing to do until the next update arrives or a detached setup completes.
    Idle,
    /// A solve from scratch did one iteration. Holds its progress and the time taken.
    Iterated {
        /// The iteration count and residual norm after the iteration.
        progress: Progress,
        /// The time that the step took.
        elapsed: Duration,
    },
    /// A solve from scratch gave up on its current method and continues with another.
    Switched {
        /// The two methods, and the reason for the switch.
        switch: MethodSwitch,
        /// The time that the step took.
        elapsed: Duration,
    },
    /// A solve from scratch has ended, by converging or by stopping for the reason in `outcome`.
    Finished {
        /// Whether the solve converged, or else why it stopped.
        outcome: Outcome,
        /// The time that the step took.
        elapsed: Duration,
    },
    /// The solver did work without settling the system. `has_moved` is whether `x` may have
    /// changed: an iterative method changes it only at the end of its run.
    Advanced {
        /// The work done in this step.
        work: Work,
        /// Whether `x` may have changed in this step.
        has_moved: bool,
        /// The time that the step took.
        elapsed: Duration,
    },
    /// A live solve has settled the current version or an earlier one.
    Settled(Work),
    /// No strategy settles the current version, or an earlier one that was still being solved.
    Stuck(Error),
}

impl StepReport {
    pub(super) fn new(step: Step, elapsed: Duration, solver: &Solver) -> Self {
        let work = step.work();
        let is_live = solver.driver.is_live();
        match step {
            Step::Idle => Self::Idle,
            Step::Prepared(preparation) => Self::Prepared { preparation, elapsed },
            Step::Detached(job, _) => Self::Detached(job),
            Step::Iterated(progress) if !is_live => Self::Iterated { progress, elapsed },
            Step::Switched(switch, _) if !is_live => Self::Switched { switch, elapsed },
            Step::Settled(residual_norm, _) if !is_live => {
                Self::Finished { outcome: Outcome::Converged { residual_norm }, elapsed }
            }
            Step::Failed(Failure::Stopped(reason, _), _) if !is_live => {
                Self::Finished { outcome: Outcome::Stopped(reason), elapsed }
            }
            Step::Iterated(_) | Step::Continued(_) | Step::Switched(..) => {
                Self::Advanced { work, has_moved: is_live && solver.driver.is_x_moving(), elapsed }
            }
            Step::Settled(..) => Self::Settled(work),
            Step::Failed(failure, _) => Self::Stuck(solver.error_for(&failure)),
        }
    }
}
