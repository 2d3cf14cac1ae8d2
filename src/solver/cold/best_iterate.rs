//! The iterate with the smallest true residual so far, saved so that a diverging method loses no
//! progress.

use crate::cold::ColdSolve;

/// A saved copy of the `x` with the smallest true residual norm so far, and that norm, to return to
/// if the method diverges. Both are in the internal scale.
#[derive(Debug)]
pub(super) struct BestIterate {
    pub x: Vec<f64>,
    pub norm: f64,
}

impl ColdSolve {
    /// Saves the current iterate if it is the best so far. Its norm must be that of a true
    /// residual.
    pub(super) fn save_best(&mut self) {
        let norm = self.iterate.norm;
        if !norm.is_finite() || self.best.as_ref().is_some_and(|best| best.norm <= norm) {
            return;
        }
        match &mut self.best {
            Some(best) => {
                best.x.copy_from_slice(&self.iterate.x);
                best.norm = norm;
            }
            None => self.best = Some(BestIterate { x: self.iterate.x.clone(), norm }),
        }
    }

    /// Restores the best iterate if the current one is worse or not finite.
    pub(super) fn restore_best(&mut self) {
        let Some(best) = self.best.take() else { return };
        let worse = self.iterate.norm.is_nan() || self.iterate.norm > best.norm;
        if worse || self.iterate.x.iter().any(|x| !x.is_finite()) {
            self.iterate.x = best.x;
            let (problem, _, iterate) = self.split_mut();
            iterate.measure(&problem);
        }
        self.monitor.measured_norm = self.iterate.norm;
    }
}
