//! A solve taken apart, for whoever goes on with its system: a live engine.

use crate::analysis::Analysis;
use crate::cold::ColdSolve;
use crate::method::Method;
use crate::method::choice::MethodChoice;
use crate::sparse::system::LinearSystem;
use crate::types::cancel::CancelToken;

/// The parts of a solve, with the best `x` it knew.
pub(crate) struct Handover {
    pub system: LinearSystem,
    pub analysis: Analysis,
    pub choice: MethodChoice,
    /// With the preconditioner or factor that it has.
    pub method: Method,
    /// A set-up of the method is being made apart.
    pub is_awaiting_setup: bool,
    pub generation: u64,
    /// Length n, finite.
    pub x: Vec<f64>,
    pub iteration: u64,
    pub cancel: CancelToken,
}

impl ColdSolve {
    /// Whether system and solve are in the caller's own scale, as a [`Handover`] must be.
    pub(crate) fn is_unscaled(&self) -> bool {
        self.scaled.is_none()
    }

    /// Takes the solve apart, in whatever state it is. One product, and some solves where the matrix is singular.
    pub(crate) fn into_handover(mut self) -> Handover {
        if self.outcome.is_none() {
            self.sync_iterate();
            self.restore_best();
            let cancel = std::mem::take(&mut self.cancel);
            self.release_pins().expect("it is wanted");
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
