//! A summary of a session's system and method, and the frames built from it.

use std::sync::Arc;
use std::time::Duration;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::NetworkStatus;
use weir_protocol::stream::frame::{
    IterationUpdate, LiveStatus, Performance, SessionOpened, SettledVersion, Solution,
    StrategyStats,
};
use weir_protocol::stream::options::StreamOptions;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{ConsecutiveIterations, Labels, SolverExt};
use weir_solver::{MethodName, PreconditionerName, Solver};

use crate::query::{SolutionState, relative_residual};
use crate::solve::{LiveReport, Solve, StateReport};

/// Properties of a session's system and method, cached for use while a worker holds the solve.
pub(crate) struct Summary {
    pub analysis: Arc<Analysis>,
    pub unknowns: usize,
    pub nonzeros: usize,
    pub network: Option<NetworkStatus>,
    pub labels: Labels,
    pub tolerance: f64,
    pub b_norm: f64,
    pub residual_threshold: f64,
    pub consecutive_iterations: ConsecutiveIterations,
    pub max_iterations: u64,
    pub method_requested: MethodName,
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    pub reasons: Vec<String>,
    pub active_agents: usize,
    pub silent_agents: usize,
    pub departed_agents: usize,
    pub doubtful_inputs: usize,
}

impl Summary {
    pub(crate) fn new(solver: &Solver) -> Self {
        Self {
            analysis: Arc::new(solver.analysis().clone()),
            unknowns: solver.order(),
            nonzeros: solver.nonzeros(),
            network: solver.network().map(Into::into),
            labels: Labels::of(solver.network()),
            tolerance: solver.options().tolerance,
            b_norm: solver.state().b_norm,
            residual_threshold: solver.state().residual_threshold,
            consecutive_iterations: solver.state().consecutive_iterations,
            max_iterations: solver.options().max_iterations,
            method_requested: solver.options().method,
            method: solver.selection().method,
            preconditioner: solver.selection().preconditioner,
            reasons: solver.selection().reasons.clone(),
            active_agents: 0,
            silent_agents: 0,
            departed_agents: 0,
            doubtful_inputs: 0,
        }
    }

    /// Copies from the solver those cached properties of the system and method that an update, a
    /// replacement or a method switch can change.
    pub(crate) fn refresh(&mut self, solve: &Solve) {
        self.method = solve.solver().selection().method;
        self.preconditioner = solve.solver().selection().preconditioner;
        self.b_norm = solve.solver().state().b_norm;
        self.residual_threshold = solve.solver().state().residual_threshold;
        self.consecutive_iterations = solve.solver().state().consecutive_iterations;
        self.nonzeros = solve.solver().nonzeros();
        self.unknowns = solve.solver().order();
        self.network = solve.solver().network().map(Into::into);
        self.count_agents(solve);
    }

    pub(crate) fn count_agents(&mut self, solve: &Solve) {
        let members = &solve.reports().members;
        self.active_agents = members.active() - members.silent();
        self.silent_agents = members.silent();
        self.doubtful_inputs = solve.doubtful_inputs();
        self.departed_agents = members.departed();
    }

    pub(crate) fn relative(&self, residual_norm: f64) -> f64 {
        relative_residual(residual_norm, self.b_norm)
    }

    /// Builds the body of the `session_opened` frame.
    pub(crate) fn session_opened(
        &self,
        internal_id: SessionId,
        time_budget: Option<Duration>,
        memory_usage_mb: f64,
        warnings: Vec<Warning>,
    ) -> SessionOpened {
        SessionOpened {
            internal_id,
            analysis: Arc::clone(&self.analysis),
            method_requested: self.method_requested,
            method: self.method,
            preconditioner: self.preconditioner,
            reasons: self.reasons.clone(),
            tolerance: self.tolerance,
            residual_threshold: self.residual_threshold,
            b_norm: self.b_norm,
            max_iterations: self.max_iterations,
            time_budget_ms: time_budget.map(|budget| budget.as_millis() as u64),
            memory_usage_mb,
            warnings,
        }
    }

    /// Builds the iteration update for a state, without its verification and consensus fields.
    pub(crate) fn iteration_update(
        &self,
        state: StateReport,
        convergence_rate: Option<f64>,
        memory_usage_mb: f64,
        stream: &StreamOptions,
    ) -> IterationUpdate {
        IterationUpdate {
            iteration: state.iteration,
            x_partial: state.changes,
            residual_norm: state.residual_norm,
            relative_residual: self.relative(state.residual_norm),
            convergence_rate,
            skipped: 0,

            performance: Performance {
                iteration_time_ms: milliseconds(state.iteration_time),
                memory_usage_mb,
                flops: state.flops,
            },
            live: state.live.map(|live| live_status(live, state.residual_is_bound, self, stream)),
            verification: Default::default(),
            swarm_consensus: Default::default(),
        }
    }
}

fn live_status(
    live: LiveReport,
    residual_is_bound: bool,
    summary: &Summary,
    stream: &StreamOptions,
) -> LiveStatus {
    let LiveReport { work_stats, error_bound, is_settled, settlement } = live;
    LiveStatus {
        converged: is_settled,
        missed_feed_updates: stream.has_missed_feed_updates(),
        doubtful_inputs: summary.doubtful_inputs,
        residual_is_bound,
        settled: settlement.map(|settlement| SettledVersion {
            version: SystemVersion(settlement.version),
            residual_norm: settlement.residual_norm,
        }),
        strategy: work_stats.strategy.map(|name| StrategyStats {
            name,
            predicted_ms: milliseconds(work_stats.predicted),
            elapsed_ms: milliseconds(work_stats.elapsed),
            touched_entries: work_stats.touched_entries,
        }),
        error_bound,
    }
}

/// Converts a state to a frame body without copying `x`.
pub(crate) fn to_solution(
    state: &SolutionState,
    summary: &Summary,
    stream: &StreamOptions,
) -> Solution {
    Solution {
        iteration: state.iteration,
        residual_norm: state.residual_norm,
        relative_residual: state.relative_residual,
        residual_is_bound: state.residual_is_bound,
        converged: state.converged,
        missed_feed_updates: stream.has_missed_feed_updates(),
        doubtful_inputs: summary.doubtful_inputs,
        unknowns: state.x.len() as u32,
        indices: None,
        accuracy: state.accuracy_fields(),
        x: Arc::clone(&state.x),
        labels: summary.labels.all(),
    }
}

/// Converts a duration to fractional milliseconds, the unit used on the wire.
pub(crate) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
