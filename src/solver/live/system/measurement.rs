//! Measurements: `r = b − A x` computed anew, and what one tells of the whole state for as long as nothing has moved.

use super::{LiveSystem, max_abs, max_abs_step};
use crate::bounds::residual_gap::ResidualGap;
use crate::sparse::iterate::Iterate;
use crate::sparse::{huge_pages, kernel};

/// A residual measured as `b − A x`, beside the one that was kept.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Measurement {
    /// `‖r‖∞` as measured; not finite where `b − A x` is not.
    pub residual_max: f64,
    /// `maxᵢ |rᵢ kept − rᵢ measured|`.
    pub drift_max: f64,
    /// Rows at or above their threshold.
    pub active_rows: usize,
}

/// What a measurement tells of the whole state.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MeasuredNorms {
    /// `‖r‖₂`.
    pub(super) norm: f64,
    /// `‖x‖∞`, and where `x` has it.
    x_max: f64,
    argmax: usize,
}

impl LiveSystem {
    /// Counts measurements of the whole residual.
    pub fn measurements(&self) -> u64 {
        self.measurements
    }

    /// Whether `r` is the last measurement as it was: nothing has gone through it since.
    pub(crate) fn is_fresh(&self) -> bool {
        self.measurements > 0 && self.peak_magnitude == 0.0 && self.drift == 0.0
    }

    /// `‖x‖∞`; not a number if one of its entries is not. O(n), O(1) while the residual is fresh.
    pub(crate) fn x_max(&self) -> f64 {
        if self.is_fresh() { self.measured.x_max } else { max_abs(self.solution()) }
    }

    /// At most `‖x‖∞`: the entry that was the largest when `r` was measured last. O(1).
    pub(crate) fn x_max_lower_bound(&self) -> f64 {
        self.nodes[self.measured.argmax].x.abs()
    }

    /// Measures `r = b − A x` and keeps it. O(nnz + n).
    pub fn measure(&mut self) -> Measurement {
        let x = self.copy_x();
        self.measure_and_compare(&x)
    }

    /// Measures the residual of the `x` that it was kept for.
    fn measure_and_compare(&mut self, x: &[f64]) -> Measurement {
        let drift = self.drift;
        let measurement = self.measure_at(x);
        if self.measurements > 1 {
            self.deviation = max_abs_step(self.deviation, (measurement.drift_max - drift).max(0.0));
        }
        measurement
    }

    /// An `x` that was taken over has a measured residual beside the one that was tracked for it.
    pub(crate) fn record_run_deviation(&mut self, tracked: &Iterate, gap: ResidualGap) {
        let scale = self.threshold_sum().max(f64::MIN_POSITIVE);
        let norms = (tracked.norm, self.residual_norm());
        let limit = || kernel::norm2(&self.measurement_slacks(&tracked.x));
        let excess = gap.excess(norms, scale, limit);
        self.deviation = max_abs_step(self.deviation, excess);
    }

    /// How far a kept residual was off when it was measured, beyond what it may have drifted and the
    /// rounding of both measurements: the most since the last call.
    pub(crate) fn take_deviation(&mut self) -> f64 {
        std::mem::take(&mut self.deviation)
    }

    /// The same, unless what is kept is what was measured last; with what rounding of that measurement
    /// can come to in each row. One pass more.
    pub(crate) fn measure_with_slacks(&mut self) -> Vec<f64> {
        let x = self.copy_x();
        if !self.is_fresh() {
            self.measure_and_compare(&x);
        }
        self.measurement_slacks(&x)
    }

    pub(super) fn measure_at(&mut self, x: &[f64]) -> Measurement {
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

    /// Takes over `x` of length n, finite, and measures `r`; returns `‖r‖₂`. One pass over `A`, and
    /// `fresh` of length n for what is measured.
    pub(crate) fn set_x_and_measure(&mut self, x: &[f64], residual: &mut [f64]) -> f64 {
        let norm = self.matrix.residual(x, &self.rhs, residual);
        self.set_measured(x, residual, norm);
        norm
    }

    /// A finite `x` with the residual that was just measured for it, and the norm of that.
    pub(crate) fn set_measured(&mut self, x: &[f64], measured: &[f64], norm: f64) {
        let Self { nodes, active, threshold, .. } = self;
        assert!(x.len() == nodes.len() && measured.len() == nodes.len());
        let (mut x_max, mut argmax) = (0.0, 0);
        active.rebuild(nodes.len(), |row| {
            let (x, node) = (x[row], &mut nodes[row]);
            (node.x, node.r) = (x, measured[row]);
            if x.abs() > x_max {
                (x_max, argmax) = (x.abs(), row);
            }
            node.is_active(*threshold)
        });
        self.record_measurement(MeasuredNorms { norm, x_max, argmax });
    }

    fn record_measurement(&mut self, norms: MeasuredNorms) {
        self.measured = norms;
        self.peak_magnitude = 0.0;
        self.drift = 0.0;
        self.resume_point = None;
        self.measurements += 1;
        self.row_peaks.fill(0);
    }

    /// Measures `r` of one row and keeps it; returns how far the kept one was off. O(entries of the row).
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
        // A row that holds nothing adds no rounding, but what was seen of all rows is no longer so.
        self.peak_magnitude = self.peak_magnitude.max(f64::MIN_POSITIVE);
        self.drift += self.max_row_entries as f64 * f64::EPSILON * size;
    }
}
