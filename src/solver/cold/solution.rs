//! The solution as the caller sees it: a finite `x` in the caller's scale, and its residual norm.
//!
//! The internal iterate may be scaled, may lag behind its tracked norm (within a GMRES cycle), or
//! may overflow f64 when unscaled. The reported residual norm always belongs to the reported `x`.

use crate::cold::ColdSolve;
use crate::sparse::iterate::Iterate;
use crate::types::outcome::Work;
use crate::types::probe::{RowProbe, probe_row};

/// An owned copy of `x` (finite, in the caller's scale) and its true residual norm. It is cached
/// until the next step, for when the working iterate or its norm cannot be returned as is.
#[derive(Debug)]
pub(super) struct SolutionView {
    x: Vec<f64>,
    norm: f64,
}

impl SolutionView {
    pub fn len(&self) -> usize {
        self.x.len()
    }
}

impl ColdSolve {
    /// Returns the combined work of calling [`solution`](Self::solution) and
    /// [`true_residual_norm`](Self::true_residual_norm) now. Zero if both are already known.
    pub fn publish_work(&self) -> Work {
        let problem = self.problem();
        if self.method.has_deferred_solution() {
            return self.method.form_solution_work(&problem) + problem.product_work();
        }
        if self.has_true_norm() { Work::default() } else { problem.product_work() }
    }

    /// Returns the current `x` (length n, always finite), computing it first within a GMRES cycle.
    /// Entries that overflow are clamped to the range of f64.
    pub fn solution(&mut self) -> &[f64] {
        if self.is_iterate_visible() {
            return &self.iterate.x;
        }
        &self.solution_view().x
    }

    /// Returns `‖b − A x‖₂` for the `x` that [`solution`](Self::solution) returns. Always finite.
    pub fn true_residual_norm(&mut self) -> f64 {
        if self.is_iterate_visible() && self.has_true_norm() {
            return self.iterate.norm;
        }
        self.solution_view().norm
    }

    /// Frees the memory that only further steps would need. The solve cannot continue afterward,
    /// but its solution, residual norm and accuracy remain available.
    pub fn release_workspace(&mut self) {
        let x = self.solution().to_vec();
        let norm = self.true_residual_norm();
        self.accuracy();
        self.method = self.choice.new_method();
        self.iterate = Iterate { x, r: vec![], norm, is_true_residual: true };
        (self.scaled, self.best, self.view, self.monitor.stall_detector) = (None, None, None, None);
    }

    /// Returns a function that recomputes the residual of one row of the original system, for the
    /// `x` that [`solution`](Self::solution) returns. Computes that `x` first if necessary; each
    /// call then costs O(row length). No stored residual is used.
    pub fn probe(&mut self) -> impl Fn(usize) -> RowProbe + '_ {
        let is_iterate = self.is_iterate_visible();
        if !is_iterate {
            self.solution_view();
        }
        let this = &*self;
        let view = this.view.as_ref().filter(|_| !is_iterate);
        let x = view.map_or(&this.iterate.x, |view| &view.x);
        let (rows, rhs) = (this.system().rows(), this.system().rhs());
        move |row| {
            let (columns, values) = rows.row(row);
            let products =
                columns.iter().zip(values).map(|(&col, &value)| (value, x[col as usize]));
            let is_intact = this.is_row_intact(row, rows, rhs[row]);
            RowProbe { is_intact, ..probe_row(row, rhs[row], products) }
        }
    }

    /// Returns whether the working `x` can be returned to the caller without a converted copy: it
    /// is unscaled, up to date and finite.
    fn is_iterate_visible(&self) -> bool {
        let is_same_vector = self.scaled.is_none() && !self.method.has_deferred_solution();
        // A finite true residual norm implies a finite `x`.
        is_same_vector
            && (self.iterate.is_true_residual || self.iterate.x.iter().all(|x| x.is_finite()))
    }

    /// Returns whether `iterate.norm` is the true residual norm over all rows of the original
    /// system.
    pub(super) fn has_true_norm(&self) -> bool {
        self.iterate.is_true_residual && self.pinned.is_none() && self.row_limits.is_empty()
    }

    fn solution_view(&mut self) -> &SolutionView {
        if self.view.is_none() {
            let formed = self.method.form_solution(&self.iterate);
            let norm = (self.has_true_norm() && !self.method.has_deferred_solution())
                .then_some(self.iterate.norm);
            let best = || self.best.as_ref().and_then(|best| self.make_view(best.x.clone(), None));
            let view =
                self.make_view(formed, norm).or_else(best).unwrap_or_else(|| self.zero_view());
            self.view = Some(view);
        }
        self.view.as_ref().expect("the view was set above")
    }

    /// Converts `x` and its residual norm from the internal scale to the caller's, computing the
    /// norm if it is not given. Returns `None` if either is not finite.
    fn make_view(&self, mut x: Vec<f64>, norm: Option<f64>) -> Option<SolutionView> {
        if x.iter().any(|x| !x.is_finite()) {
            return None;
        }
        let changed = self.round_to_range(&mut x).changed;
        let mut scratch = vec![0.0; x.len()];
        let norm = if let Some(pinned) = &self.pinned {
            let x: Vec<f64> = x.iter().map(|x| self.unscale_clamped(*x)).collect();
            pinned.original.rows().residual(&x, pinned.original.rhs(), &mut scratch)
        } else {
            let problem = self.problem();
            let measure = || problem.rows.residual(&x, problem.rhs, &mut scratch);
            self.scaling.unscale_norm(norm.filter(|_| !changed).unwrap_or_else(measure))
        };
        if self.scaled.is_some() {
            x.iter_mut().for_each(|x| *x = self.unscale_clamped(*x));
        }
        norm.is_finite().then_some(SolutionView { x, norm })
    }

    fn zero_view(&self) -> SolutionView {
        SolutionView { x: vec![0.0; self.system.order()], norm: self.rhs_norm }
    }

    /// Converts an entry of `x` from the internal scale to the caller's, clamped to the finite
    /// range of f64.
    fn unscale_clamped(&self, x: f64) -> f64 {
        self.scaling.unscale_x(x).clamp(f64::MIN, f64::MAX)
    }

    /// Rounds each entry of `x`, which is in the internal scale, to the nearest value that is
    /// representable in the caller's scale.
    fn round_to_range(&self, x: &mut [f64]) -> Rounding {
        let mut rounding = Rounding::default();
        if self.scaled.is_none() {
            return rounding;
        }
        for x in x {
            let round_trip = self.scaling.scale_x(self.unscale_clamped(*x));
            rounding.changed |= round_trip != *x;
            rounding.overflowed |= !self.scaling.unscale_x(*x).is_finite();
            *x = round_trip;
        }
        rounding
    }

    /// Rounds the final iterate to values that are representable in the caller's scale, and updates
    /// its residual. Returns `true` if an entry overflowed.
    pub(super) fn fit_to_range(&mut self) -> bool {
        let mut x = std::mem::take(&mut self.iterate.x);
        let rounding = self.round_to_range(&mut x);
        self.iterate.x = x;
        if rounding.changed {
            let (problem, _, iterate) = self.split_mut();
            iterate.measure(&problem);
        }
        rounding.overflowed
    }
}

/// The effect of rounding an internally scaled `x` to values that are representable in the caller's
/// scale.
#[derive(Debug, Default)]
struct Rounding {
    changed: bool,
    overflowed: bool,
}
