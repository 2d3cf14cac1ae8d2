//! A session is opened from a system and options here: for requests, after restarts, in simulated worlds and from the
//! command line.

use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Engine, LinearSystem, LiveEngine, LiveRefusal, Refusal};
use weir_solver::{MethodName, Options};

use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::solve::Asked;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::warning::Warning;

/// A session that only needs to be opened.
#[derive(Debug)]
pub struct PreparedSession {
    pub engine: Box<Engine>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
}

/// Why no session can be opened for a system.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Refused {
    #[error(transparent)]
    Engine(#[from] Refusal),
    #[error(transparent)]
    Live(#[from] LiveRefusal),
}

impl PreparedSession {
    /// Chooses a method for a system. O(nnz) at most.
    ///
    /// # Errors
    /// The method that was asked for cannot work on it, or it cannot be kept solved while it changes.
    pub fn of(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
        stream: StreamOptions,
    ) -> Result<Self, Refused> {
        let mut engine = Engine::new(system, analysis, initial_guess, options)?;
        if stream.live {
            engine.aim_for_updates();
        }
        Self::with(engine, stream, vec![])
    }

    /// The same for a live session that goes on with this `x`: its system may have changed so much that the method asked
    /// for no longer works on it.
    ///
    /// # Errors
    /// No method does.
    pub fn again(
        system: LinearSystem,
        x: Vec<f64>,
        options: Options,
        stream: StreamOptions,
    ) -> Result<Self, Refused> {
        let analysis = Analysis::of(&system);
        let named =
            Engine::for_live(system.clone(), analysis.clone(), Some(x.clone()), options.clone());
        let refusal = match named {
            Ok(engine) => return Self::with(engine, stream, vec![]),
            Err(refusal) => refusal,
        };
        let pointer = "/method".to_owned();
        let detail = format!("`hybrid` takes over, because {refusal}");
        let options = Options { method: MethodName::Hybrid, preconditioner: None, ..options };
        let engine = Engine::for_live(system, analysis, Some(x), options)?;
        Self::with(engine, stream, vec![Warning { pointer, detail }])
    }

    fn with(
        engine: Engine,
        stream: StreamOptions,
        warnings: Vec<Warning>,
    ) -> Result<Self, Refused> {
        if stream.live {
            LiveEngine::admits(&engine)?;
        }
        Ok(Self { engine: Box::new(engine), stream, warnings })
    }
}

impl TryFrom<Asked> for PreparedSession {
    type Error = Problem;

    fn try_from(asked: Asked) -> Result<Self, Problem> {
        let Asked { system, initial_guess, options, stream, warnings } = asked;
        let analysis = Analysis::of(&system);
        let prepared = Self::of(system, analysis, initial_guess, options, stream);
        let prepared = prepared.map_err(|refused| match refused {
            Refused::Engine(refusal) => refusal.into(),
            Refused::Live(refusal) => Problem::new(ProblemKind::InvalidSystem, refusal.to_string())
                .with_way_out("leave `live` out: the system is then solved once"),
        })?;
        Ok(Self { warnings, ..prepared })
    }
}
