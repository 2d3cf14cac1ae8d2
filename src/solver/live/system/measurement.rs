//! Residual measurements. A measurement recomputes `r = b − A x` from scratch, in contrast to the
//! tracked residual, which is updated incrementally. Its norms stay valid until `x` or the system
//! changes.

use super::{LiveSystem, max_abs, max_abs_step};
use crate::bounds::residual_gap::ResidualGap;
use crate::sparse::iterate::Iterate;
use crate::sparse::{huge_pages, kernel};

/// What recomputing `b − A x` found: its largest entry, its largest difference from the
/// incrementally tracked residual, and how many rows need relaxing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Measurement {
    /// The measured `‖r‖∞`. Not finite if `b − A x` is not.
    pub residual_max: f64,
    /// The largest absolute difference between the tracked and the measured `rᵢ`.
    pub drift_max: f64,
    /// The number of rows whose recomputed residual is at or above the threshold for relaxation.
    pub active_rows: usize,
}

/// `‖r‖₂` and `‖x‖∞` as of the last time that `r = b − A x` was recomputed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MeasuredNorms {
    /// `‖b − A x‖₂` when the residual was last recomputed.
    pub(super) norm: f64,
    /// `‖x‖∞`, and the index at which it is attained.
    x_max: f64,
    argmax: usize,
}

impl LiveSystem {
    /// Returns the number of full residual measurements so far.
    pub fn measurements(&self) -> u64 {
        self.measurements
    }

    /// Returns whether the residual is fresh: unchanged since it was last recomputed as `b − A x`.
    pub(crate) fn is_fresh(&self) -> bool {
        self.measurements > 0 && self.peak_magnitude == 0.0 && self.drift == 0.0
    }

    /// Returns `‖x‖∞`, or NaN if any entry is NaN. O(n), or O(1) if the residual is fresh.
    pub(crate) fn x_max(&self) -> f64 {
        if self.is_fresh() { self.measured.x_max } else { max_abs(self.solution()) }
    }

    /// Returns a lower bound on `‖x‖∞`: the current magnitude of the entry that was largest at the
    /// last measurement. O(1).
    pub(crate) fn x_max_lower_bound(&self) -> f64 {
        self.nodes[self.measured.argmax].x.abs()
    }

    /// Recomputes `r = b − A x` and replaces the tracked residual. O(nnz + n).
    pub fn measure(&mut self) -> Measurement {
        let x = self.copy_x();
        self.measure_and_compare(&x)
    }

    /// Measures the residual and records how far the tracked one deviated. `x` must be a copy of
    /// the current solution.
    fn measure_and_compare(&mut self, x: &[f64]) -> Measurement {
        let drift = self.drift;
        let measurement = self.measure_at(x);
        if self.measurements > 1 {
            self.deviation = max_abs_step(self.deviation, (measurement.drift_max - drift).max(0.0));
        }
        measurement
    }

    /// Records how far the residual that an iterative run tracked deviates from the one measured
    /// for its `x`.
    pub(crate) fn record_run_deviation(&mut self, tracked: &Iterate, gap: ResidualGap) {
        let scale = self.threshold_sum().max(f64::MIN_POSITIVE);
        let norms = (tracked.norm, self.residual_norm());
        let limit = || kernel::norm2(&self.measurement_slacks(&tracked.x));
        let excess = gap.excess(norms, scale, limit);
        self.deviation = max_abs_step(self.deviation, excess);
    }

    /// Returns and resets the largest deviation of a tracked residual from its measurement, beyond
    /// the known drift. The caller must still allow for the rounding errors of the measurements.
    pub(crate) fn take_deviation(&mut self) -> f64 {
        std::mem::take(&mut self.deviation)
    }

    /// Measures the residual unless it is fresh, and returns a bound on the rounding error of that
    /// measurement in each row. The bounds cost one extra pass over `A`.
    pub(crate) fn measure_with_slacks(&mut self) -> Vec<f64> {
        let x = self.copy_x();
        if !self.is_fresh() {
            self.measure_and_compare(&x);
        }
        self.measurement_slacks(&x)
    }

    fn measure_at(&mut self, x: &[f64]) -> Measurement {
        let mut residual = huge_pages::zeros(self.order());
        let norm = self.matrix.residual(x, &self.rhs, &mut residual);
        self.rhs_max_bound = kernel::max_abs(&self.rhs);
        let (mut residual_max, mut drift_max, mut active_rows) = (0.0, 0.0, 0);
        let (mut x_max, mut argmax) = (0.0, 0);
        let Self { nodes, active, threshold, .. } = self;
        active.rebuild(nodes.len(), |row| {
            let node = &mut nodes[row];
            drift_max = max_abs_step(drift_max, node.r - residual[row]);
            residual_max = max_abs_step(residual_max, residual[row]);
            node.r = residual[row];
            active_rows += node.is_active(*threshold) as usize;
            if x[row].abs() > x_max {
                (x_max, argmax) = (x[row].abs(), row);
            }
            node.is_active(*threshold)
        });
        self.record_measurement(MeasuredNorms { norm, x_max, argmax });
        Measurement { residual_max, drift_max, active_rows }
    }

    /// Replaces `x`, measures the residual in one pass over `A`, and returns `‖r‖₂`. `x` must be
    /// finite. `residual` is scratch space. Both have length n.
    pub(crate) fn set_x_and_measure(&mut self, x: &[f64], residual: &mut [f64]) -> f64 {
        let norm = self.matrix.residual(x, &self.rhs, residual);
        self.set_measured(x, residual, norm);
        norm
    }

    /// Stores a finite `x` together with its freshly measured residual and that residual's norm.
    /// Returns the ∞-norm of the change of `x`.
    pub(crate) fn set_measured(&mut self, x: &[f64], measured: &[f64], norm: f64) -> f64 {
        let Self { nodes, active, threshold, .. } = self;
        assert!(x.len() == nodes.len() && measured.len() == nodes.len());
        // Magnitudes are ordered like their bits, which are faster to compare.
        let (x_max, mut distance) = (kernel::max_abs(x), 0);
        active.rebuild(nodes.len(), |row| {
            let node = &mut nodes[row];
            distance = (x[row] - node.x).abs().to_bits().max(distance);
            (node.x, node.r) = (x[row], measured[row]);
            node.is_active(*threshold)
        });
        let argmax = x.iter().position(|x| x.abs() == x_max).unwrap_or(0);
        self.record_measurement(MeasuredNorms { norm, x_max, argmax });
        f64::from_bits(distance)
    }

    fn record_measurement(&mut self, norms: MeasuredNorms) {
        self.measured = norms;
        self.peak_magnitude = 0.0;
        self.drift = 0.0;
        self.resume_point = None;
        self.moved_rows = None;
        self.measurements += 1;
        self.row_peaks.fill(0);
    }

    /// Recomputes the residual of one row, and returns how far the tracked value deviated.
    /// O(entries of the row).
    #[cfg(test)]
    pub fn measure_row(&mut self, row: usize) -> f64 {
        let tracked = self.nodes[row].r;
        self.recompute_row(row);
        self.update_active(row);
        (tracked - self.nodes[row].r).abs()
    }

    pub(super) fn recompute_row(&mut self, row: usize) {
        let (mut residual, mut size) = (self.rhs[row], self.rhs[row].abs());
        for (col, value) in self.matrix.row(row) {
            let term = value * self.nodes[col as usize].x;
            residual -= term;
            size += term.abs();
        }
        self.nodes[row].r = residual;
        self.resume_point = None;
        self.row_peaks[row] = 0;
        // An empty row adds no drift, but the residual must still stop counting as fresh.
        self.peak_magnitude = self.peak_magnitude.max(f64::MIN_POSITIVE);
        self.drift += self.max_row_entries as f64 * f64::EPSILON * size;
    }
}
