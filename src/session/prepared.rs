//! A session is opened from a system and options here: for requests, after restarts, in simulated worlds and from the
//! command line.

use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Diagnosis, LinearSystem, Mode, SolverExt};
use weir_solver::{Error, MethodName, Options, Solver};

use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::solve::PreparedSolve;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::warning::Warning;

/// A session that only needs to be opened.
#[derive(Debug)]
pub struct PreparedSession {
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
}

impl PreparedSession {
    /// Chooses a method for a system. O(nnz) at most.
    ///
    /// # Errors
    /// The method that was asked for cannot work on it, or it cannot be kept solved while it changes.
    pub fn new(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        stream: StreamOptions,
    ) -> Result<Self, Error> {
        let mode = if stream.live { Mode::Live } else { Mode::Once };
        let solver = Solver::with_analysis(system, analysis, initial_guess, options, mode)?;
        Ok(Self { solver: Box::new(solver), stream, warnings: vec![] })
    }

    /// The same for a live session that goes on with this `x`: its system may have changed so much that the method asked
    /// for no longer works on it.
    ///
    /// # Errors
    /// No method does.
    pub fn for_restore(
        system: LinearSystem,
        x: Vec<f64>,
        options: Options,
        stream: StreamOptions,
    ) -> Result<Self, Error> {
        let analysis = Analysis::new(&system);
        let open = |system, analysis, x, options| {
            Solver::with_analysis(system, analysis, Some(x), options, Mode::Restored).map(Box::new)
        };
        let error = match open(system.clone(), analysis.clone(), x.clone(), options.clone()) {
            Ok(solver) => return Ok(Self { solver, stream, warnings: vec![] }),
            Err(error) => error,
        };
        let pointer = "/method".to_owned();
        let detail = format!("`hybrid` takes over, because {error}");
        let options = Options { method: MethodName::Hybrid, preconditioner: None, ..options };
        let solver = open(system, analysis, x, options)?;
        Ok(Self { solver, stream, warnings: vec![Warning { pointer, detail }] })
    }
}

impl TryFrom<PreparedSolve> for PreparedSession {
    type Error = Problem;

    fn try_from(request: PreparedSolve) -> Result<Self, Problem> {
        let PreparedSolve { system, initial_guess, options, stream, warnings } = request;
        let analysis = Analysis::new(&system);
        let prepared = Self::new(system, analysis, initial_guess, options, stream);
        let prepared = prepared.map_err(|error| match error.diagnosis() {
            Diagnosis::Rejected(reason) => reason.clone().into(),
            _ => Problem::new(ProblemKind::InvalidSystem, error.to_string())
                .with_hint("leave `live` out: the system is then solved once"),
        })?;
        Ok(Self { warnings, ..prepared })
    }
}
