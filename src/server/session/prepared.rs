//! Builds the solver for a new session from a system and options. Requests, restores, simulations
//! and the CLI all go through this module.

use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::PreparedSolve;
use weir_protocol::stream::options::StreamOptions;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Diagnosis, Labels, LinearSystem, Mode, SolverExt};
use weir_solver::{Error, MethodName, Network, Options, Solver};

/// A solver and stream options, ready to be opened as a session.
#[derive(Debug)]
pub struct PreparedSession {
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
}

impl PreparedSession {
    /// Selects a method for the system and builds its solver. At most O(nnz).
    ///
    /// # Errors
    /// Fails if the requested method is unsuitable for the system, or if the system cannot be
    /// solved in live mode.
    pub fn new(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        stream: StreamOptions,
    ) -> Result<Self, Error> {
        let mode = if stream.live { Mode::Live } else { Mode::Once };
        let solver = open(system, analysis, initial_guess, options, mode)?;
        Ok(Self { solver, stream, warnings: vec![] })
    }

    /// Attaches the system's labels, edges and outputs, if it has any.
    ///
    /// # Errors
    /// Fails if the network does not belong to the system.
    pub fn with_network(mut self, network: Option<Network>) -> Result<Self, Error> {
        if let Some(network) = network {
            self.solver.set_network(network)?;
        }
        Ok(self)
    }

    /// Builds the solver for a restored live session, starting from `x`.
    ///
    /// If updates have made the requested method unsuitable, falls back to `hybrid` with a warning.
    ///
    /// # Errors
    /// Fails if `hybrid` cannot handle the system either.
    pub(crate) fn for_restore(
        system: LinearSystem,
        x: Vec<f64>,
        options: Options,
        stream: StreamOptions,
    ) -> Result<Self, Error> {
        let analysis = Analysis::new(&system);
        let restore =
            |system, analysis, x, options| open(system, analysis, Some(x), options, Mode::Restored);
        let error = match restore(system.clone(), analysis.clone(), x.clone(), options.clone()) {
            Ok(solver) => return Ok(Self { solver, stream, warnings: vec![] }),
            Err(error) => error,
        };
        let pointer = "/method".to_owned();
        let detail = format!("falling back to `hybrid`: {error}");
        let options = Options { method: MethodName::Hybrid, preconditioner: None, ..options };
        let solver = restore(system, analysis, x, options)?;
        Ok(Self { solver, stream, warnings: vec![Warning { pointer, detail }] })
    }
}

/// Creates a solver that detects corrupted memory. The analysis is for the `session_opened` frame.
fn open(
    system: LinearSystem,
    analysis: Analysis,
    initial_guess: Option<Vec<f64>>,
    options: Options,
    mode: Mode,
) -> Result<Box<Solver>, Error> {
    let mut solver = Solver::open(system, Some(analysis), initial_guess, options, mode)?;
    solver.enable_verification();
    Ok(Box::new(solver))
}

impl TryFrom<PreparedSolve> for PreparedSession {
    type Error = Problem;

    fn try_from(request: PreparedSolve) -> Result<Self, Problem> {
        let PreparedSolve { system, network, initial_guess, options, stream, warnings } = request;
        stream.check(system.order())?;
        Labels::of(network.as_ref()).positions(&stream.follow().labels()).map_err(|error| {
            Problem::from_network_error(
                ProblemKind::InvalidRequest,
                "/options/follow".into(),
                &error,
            )
        })?;

        let analysis = Analysis::new(&system);
        let prepared = Self::new(system, analysis, initial_guess, options, stream);
        let prepared = prepared.map_err(|error| match error.diagnosis() {
            Diagnosis::Rejected(reason) => {
                let problem = Problem::from(reason.clone());
                let labeled = network.as_ref().map(|network| network.relabel(&problem.detail));
                Problem { detail: labeled.unwrap_or(problem.detail), ..problem }
            }
            _ => Problem::new(ProblemKind::InvalidSystem, error.to_string()).with_hint(
                "to solve the system once, turn off `live` (`real_time` in MCP) and the swarm",
            ),
        })?;

        let prepared = prepared
            .with_network(network)
            .map_err(|error| Problem::new(ProblemKind::InvalidSystem, error.to_string()))?;
        Ok(Self { warnings, ..prepared })
    }
}
