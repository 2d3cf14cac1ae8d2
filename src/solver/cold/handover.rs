//! The state that a cold solve hands over to a live solve.

use crate::analysis::Analysis;
use crate::cold::ColdSolve;
use crate::method::Method;
use crate::method::choice::MethodChoice;
use crate::sparse::system::LinearSystem;
use crate::types::cancel::CancelToken;

/// What a solve from scratch passes to the live solve that handles later updates: the system, its
/// analysis, the method with its factors, and the best `x`.
pub(crate) struct Handover {
    pub system: LinearSystem,
    pub analysis: Analysis,
    pub choice: MethodChoice,
    /// The current method, with any preconditioner or factorization that it has built.
    pub method: Method,
    /// Whether a background setup of the method is running.
    pub is_awaiting_setup: bool,
    pub generation: u64,
    /// The best iterate: finite, of length n.
    pub x: Vec<f64>,
    pub iteration: u64,
    pub cancel: CancelToken,
}

impl ColdSolve {
    /// Returns whether the system is solved without internal scaling, which a [`Handover`]
    /// requires.
    pub(crate) fn is_unscaled(&self) -> bool {
        self.scaled.is_none()
    }

    /// Ends a solve from scratch, finished or not, and returns the system, method and best `x` for
    /// a live solve to continue from. Costs one matrix-vector product, plus a few solves if the
    /// matrix is singular.
    pub(crate) fn into_handover(mut self) -> Handover {
        if self.outcome.is_none() {
            self.sync_iterate();
            self.restore_best();
            let cancel = std::mem::take(&mut self.cancel);
            self.release_pins().expect("a fresh token is never cancelled");
            self.cancel = cancel;
        }
        let mut x = std::mem::take(&mut self.iterate.x);
        if x.iter().any(|x| !x.is_finite()) {
            x.fill(0.0);
        }
        self.method.restart();
        Handover {
            is_awaiting_setup: self.is_awaiting_setup(),
            generation: self.generation,
            system: self.system,
            analysis: self.analysis,
            choice: self.choice,
            method: self.method,
            x,
            iteration: self.iteration,
            cancel: self.cancel,
        }
    }
}
