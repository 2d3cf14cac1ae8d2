//! The data of a live system: `A`, `b`, `x` and `r = b − A x`, which stay consistent while `A` and
//! `b` change.
//!
//! `update.rs` applies updates atomically, and `measurement.rs` recomputes `r`. Reducing `r` is the
//! job of the strategies.

pub(crate) mod active;
pub(crate) mod change_log;
pub(crate) mod matrix;
mod measurement;
pub(crate) mod node;
pub(crate) mod overlay;
pub(crate) mod probe;
pub(crate) mod repair;
pub(crate) mod resume_point;
pub(crate) mod slack;
pub(crate) mod sliced;
mod update;

use crate::bounds::digest::RowDigest;
use crate::live::system::active::ActiveRows;
use crate::live::system::matrix::{LiveMatrix, MAX_ENTRIES};
use crate::live::system::node::{Node, Threshold};
use crate::live::system::resume_point::ResumePoint;
use crate::live::system::sliced::SlicedCopy;
use crate::method::snapshot::Snapshot;
use crate::sparse::huge_pages;
use crate::sparse::kernel::{self, truncated};
use crate::sparse::system::LinearSystem;

use measurement::MeasuredNorms;

/// Maximum number of overlay entries scanned to find the length of a row or column.
const MAX_OVERLAY_SCAN: usize = 64;

/// A factor that compensates for truncating `1 / aᵢᵢ` to 20 mantissa bits.
const INVERSE_SLACK: f64 = 1.000_01;

/// The tracked residual must be remeasured once this multiple of the rounding error of its largest
/// intermediate value reaches the row threshold.
const ROUNDING_FACTOR: f64 = 256.0;

/// A linear system that accepts updates: `A` is n × n, and `b`, `x` and `r = b − A x` have length
/// n.
///
/// `r` is tracked in O(1) per changed entry. The set of rows at or above the threshold is always
/// known, so relaxing them costs nothing for the other rows.
///
/// Memory: 24 bytes per stored entry and 51 per row, plus the overlay (see [`LiveMatrix`]). A
/// measurement temporarily needs 16 more bytes per row, and a sweep 24. A small `A` that is swept
/// repeatedly gets a single-precision copy of 6 to 12 bytes per entry and 6 to 14 per row.
#[derive(Debug, Clone)]
pub struct LiveSystem {
    pub(super) matrix: LiveMatrix,
    pub(super) rhs: Vec<f64>,
    pub(super) nodes: Vec<Node>,
    pub(super) active: ActiveRows,
    /// The residual magnitude `|rᵢ|` at which a row becomes active, meaning that it needs relaxing.
    pub(super) threshold: Threshold,
    /// The largest intermediate magnitude in `r` since the last measurement.
    pub(super) peak_magnitude: f64,
    /// A bound on the rounding error accumulated in any entry of `r` since the last measurement.
    pub(super) drift: f64,
    /// Upper bounds on the lengths of the longest row and the longest column.
    pub(super) max_row_entries: usize,
    pub(super) max_column_entries: usize,
    /// An upper bound on `|aₖᵢ| / |aᵢᵢ|` over all columns with a nonzero diagonal.
    pub(super) growth: f64,
    /// The last measured ratio of the residual norm after a sweep to the norm seen during that
    /// sweep.
    pub(super) sweep_reduction: Option<f64>,
    /// The ratio of the residual norms seen by the last two sweeps.
    pub(super) contraction: Option<f64>,
    measurements: u64,
    /// `‖r‖₂` and `‖x‖∞` from the last recomputation of `r = b − A x`. Valid until the residual
    /// changes.
    measured: MeasuredNorms,
    /// An upper bound on every `|bᵢ|`.
    rhs_max_bound: f64,
    /// The largest deviation of the tracked residual from a measurement, beyond the known drift.
    deviation: f64,
    /// The largest lower bound on `‖A⁻¹‖` observed from replacing `x`, since
    /// [`LiveSystem::take_inverse_norm_estimate`] last reset it.
    inverse_norm_estimate: f64,
    /// For each row, the largest intermediate magnitude that updates have caused in its residual
    /// since it was measured. Stored as the upper 16 bits of the float, rounded up.
    row_peaks: Vec<u16>,
    /// Where interrupted relaxation resumes. Cleared when anything else changes `r`.
    pub(super) resume_point: Option<ResumePoint>,
    /// The single-precision copy of `A` for sweeps.
    pub(super) sliced: SlicedCopy,
    /// See [`LiveSystem::take_moved_rows`]. Only push changes `x` without a measurement.
    pub(super) moved_rows: Option<Vec<u32>>,
}

/// The upper 16 bits of `f64::INFINITY`.
const NOT_FINITE: u16 = 0x7FF0;

/// Why a system cannot be set up for updates or take a new value: `x` has the wrong length or is
/// not finite, the row threshold is invalid, or `A` has too many entries.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum LiveSystemError {
    #[error("{field}: expected length {expected}, found {found}")]
    Length { field: &'static str, expected: usize, found: usize },
    #[error("x[{row}]: expected a finite number, found {value}")]
    NotFinite { row: usize, value: f64 },
    #[error(
        "threshold: expected a finite number of at least {:e}, found {value:e}",
        f64::MIN_POSITIVE
    )]
    Threshold { value: f64 },
    #[error("matrix: expected at most {max_entries} entries, found {found}")]
    TooManyEntries { found: usize, max_entries: usize },
}

/// The net changes that an update made, with each position listed once in ascending order. Used to
/// maintain state derived from `A` or `b`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AppliedUpdate {
    pub rhs: Vec<RhsChange>,
    pub entries: Vec<EntryChange>,
}

/// A change of `b[row]` from `old` to `new`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RhsChange {
    pub row: usize,
    pub old: f64,
    pub new: f64,
}

/// A change of `A[row, col]` from `old` to `new`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EntryChange {
    pub row: usize,
    pub col: usize,
    pub old: f64,
    pub new: f64,
    /// Whether the entry was not stored before.
    pub is_new: bool,
}

impl LiveSystem {
    /// Takes over `system` with an initial `x` of length n. O(nnz + n). Rows with `|rᵢ|` below
    /// `threshold` are inactive. `max_entries` limits how far updates may grow `A`.
    ///
    /// # Errors
    /// `x` has the wrong length or a non-finite entry, `threshold` is not a positive normal number,
    /// or `A` has too many entries.
    pub fn new(
        system: LinearSystem,
        x: &[f64],
        threshold: f64,
        max_entries: usize,
    ) -> Result<Self, LiveSystemError> {
        let order = system.order();
        check_x(order, x)?;
        check_threshold(threshold)?;
        let found = system.nonzeros();
        let (matrix, rhs) = system.into_parts();
        let matrix = LiveMatrix::new(matrix, max_entries)
            .map_err(|_| LiveSystemError::TooManyEntries { found, max_entries })?;
        huge_pages::collapse(&rhs);
        let mut live = Self {
            nodes: huge_pages::filled(Node::empty(), order),
            active: ActiveRows::new(order),
            matrix,
            rhs,
            threshold: Threshold::new(threshold),
            peak_magnitude: 0.0,
            drift: 0.0,
            max_row_entries: 0,
            max_column_entries: 0,
            growth: 0.0,
            sweep_reduction: None,
            contraction: None,
            measurements: 0,
            measured: MeasuredNorms::default(),
            rhs_max_bound: 0.0,
            deviation: 0.0,
            inverse_norm_estimate: 0.0,
            row_peaks: vec![0; order],
            resume_point: None,
            sliced: SlicedCopy::NONE,
            moved_rows: None,
        };
        live.sync_column_ranges();
        live.read_values();
        let matrix = &live.matrix;
        let row_len = |row| matrix.row_len_up_to(row, 0).unwrap_or(0);
        let column_len = |col| matrix.column_len_up_to(col, 0).unwrap_or(0);
        live.max_row_entries = (0..order).map(row_len).max().unwrap_or(0);
        live.max_column_entries = (0..order).map(column_len).max().unwrap_or(0);
        live.write_x(x);
        Ok(live)
    }

    /// Computes what depends on the values of `A`, except the residual. The overlay must be empty.
    fn read_values(&mut self) {
        let rows = self.matrix.stored_rows();
        for (row, node) in self.nodes.iter_mut().enumerate() {
            node.set_diagonal(rows.diagonal(row).unwrap_or(0.0));
            node.digest = RowDigest::new(rows.entries(row), self.rhs[row]);
        }
        let growth = |(&col, value): (&u32, &f64)| {
            value.abs() * self.nodes[col as usize].inverse_diagonal().abs() * INVERSE_SLACK
        };
        let larger = |max: f64, value: f64| if value > max { value } else { max };
        self.growth = rows.indices.iter().zip(rows.values).map(growth).fold(0.0, larger);
    }

    /// Replaces the values of the compressed rows of `A`, and `b`, and measures `r`. Returns the
    /// previous values of `A` if they were replaced. O(nnz + n).
    pub fn overwrite(&mut self, values: Option<Vec<f64>>, rhs: Option<&[f64]>) -> Option<Vec<f64>> {
        let previous = values.map(|values| self.matrix.overwrite(values));
        for ((node, old), &new) in
            self.nodes.iter_mut().zip(&mut self.rhs).zip(rhs.unwrap_or_default())
        {
            node.digest.update_rhs(std::mem::replace(old, new), new);
        }
        if previous.is_some() {
            self.sliced = SlicedCopy::NONE;
            self.read_values();
        }
        self.write_x(&self.copy_x());
        previous
    }

    /// Returns the number of unknowns.
    pub fn order(&self) -> usize {
        self.nodes.len()
    }

    pub fn matrix(&self) -> &LiveMatrix {
        &self.matrix
    }

    /// Returns `b`, of length n.
    pub fn rhs(&self) -> &[f64] {
        &self.rhs
    }

    pub fn x(&self, row: usize) -> f64 {
        self.nodes[row].x
    }

    /// Returns the tracked `r[row]`.
    pub fn residual(&self, row: usize) -> f64 {
        self.nodes[row].r
    }

    /// Returns the entries of `x` in order.
    pub fn solution(&self) -> impl Iterator<Item = f64> + '_ {
        self.nodes.iter().map(|node| node.x)
    }

    /// Returns every row in which `x` may have changed since the last call, possibly with repeats.
    /// Returns `None` on the first call, after a measurement, and after more than n / 16 steps.
    pub fn take_moved_rows(&mut self) -> Option<Vec<u32>> {
        self.moved_rows.replace(vec![])
    }

    /// Returns a copy of `x`. O(n).
    pub fn copy_x(&self) -> Vec<f64> {
        let mut x = huge_pages::zeros(self.order());
        x.iter_mut().zip(self.solution()).for_each(|(x, value)| *x = value);
        x
    }

    /// Returns a copy of the tracked residual. O(n).
    pub fn copy_residual(&self) -> Vec<f64> {
        self.nodes.iter().map(|node| node.r).collect()
    }

    /// Returns `‖r‖∞` of the tracked residual, or NaN if any entry is NaN. O(n).
    pub fn residual_max(&self) -> f64 {
        max_abs(self.nodes.iter().map(|node| node.r))
    }

    /// Returns `‖r‖₂` of the tracked residual, or NaN if any entry is NaN. O(n), or O(1) if the
    /// residual is fresh.
    pub fn residual_norm(&self) -> f64 {
        if self.is_fresh() {
            return self.measured.norm;
        }
        let square = kernel::chunk_sum(self.order(), |row| self.nodes[row].r * self.nodes[row].r);
        match square.is_normal() && square < f64::MAX {
            true => square.sqrt(),
            // `norm2` rescales to avoid overflow and underflow.
            false => kernel::norm2(&self.copy_residual()),
        }
    }

    /// Returns an upper bound on every `|bᵢ|`. O(1).
    pub(super) fn rhs_max_bound(&self) -> f64 {
        self.rhs_max_bound
    }

    /// Estimates the 2-norm of the residual in the active rows from a sample.
    pub(super) fn approx_active_norm(&self) -> f64 {
        let mut squares = 0.0;
        self.sample_active(256, |row, weight| squares += weight * row.r.powi(2));
        squares.sqrt()
    }

    /// Returns a bound on the distance of any tracked `rᵢ` from `(b − A x)ᵢ`, excluding the
    /// rounding error of the last measurement itself. O(1).
    pub fn drift(&self) -> f64 {
        self.drift
    }

    /// Returns the rows whose residual is at or above the threshold and so need relaxing, in
    /// ascending order.
    pub(super) fn active(&self) -> impl Iterator<Item = usize> + '_ {
        let after = |row: &usize| self.active.next_from(row + 1);
        std::iter::successors(self.active.next_from(0), after)
    }

    /// Visits a sample of at most `max_rows` active rows, each with the number of rows that it
    /// represents.
    pub(super) fn sample_active(&self, max_rows: usize, mut visit: impl FnMut(&Node, f64)) {
        self.active.sample(max_rows, |row, weight| visit(&self.nodes[row], weight));
    }

    /// Returns the number of rows at or above their threshold. O(n / 4,096 + nonzero words of the
    /// set).
    pub fn active_rows(&self) -> usize {
        self.active.count()
    }

    /// Returns whether the tracked residual is below the threshold in every row. O(1 + n / 2¹⁸).
    pub fn is_settled(&self) -> bool {
        self.active.is_empty()
    }

    /// Returns whether rounding errors in the tracked residual may be as large as the threshold, so
    /// that it cannot be trusted until [`LiveSystem::measure`] is called.
    pub fn needs_measurement(&self) -> bool {
        let rounding_error = self.peak_magnitude * f64::EPSILON * ROUNDING_FACTOR;
        rounding_error.is_nan() || rounding_error >= self.threshold.value()
    }

    /// Returns a copy of the current `A` and `b`. O(nnz).
    pub fn to_system(&self) -> LinearSystem {
        LinearSystem::new(self.matrix.to_matrix(), self.rhs.clone())
            .expect("values are validated before they are stored")
    }

    /// Returns a copy of `A` and `b` for a background setup. O(nnz): about the cost of a
    /// matrix-vector product.
    pub(crate) fn snapshot(&self, version: u64) -> Snapshot {
        Snapshot::new(self.matrix.to_matrix(), self.rhs.clone(), version)
    }

    /// Returns the size of a [snapshot](Self::snapshot) in bytes.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        Snapshot::predicted_bytes(self.order(), self.matrix.nonzeros())
    }

    /// Returns the bytes allocated for `A`, `b`, `x`, the residual and their bookkeeping.
    pub fn memory_bytes(&self) -> u64 {
        let rows = self.rhs.capacity() * size_of::<f64>()
            + self.nodes.capacity() * size_of::<Node>()
            + self.row_peaks.capacity() * size_of::<u16>()
            + self.active.memory_bytes()
            + self.sliced.memory_bytes();
        self.matrix.memory_bytes() + rows as u64
    }

    /// Merges the new entries of `A` into the compressed arrays. No value changes. O(nnz + n).
    pub fn merge(&mut self) {
        self.matrix.merge();
        self.sync_column_ranges();
    }

    /// Replaces `x` and measures `r`. O(nnz + n).
    ///
    /// # Errors
    /// The length of `x` is not n, or an entry is not finite. Nothing is changed in that case.
    pub fn replace_x(&mut self, x: &[f64]) -> Result<(), LiveSystemError> {
        check_x(self.order(), x)?;
        let before = self.residual_norm();
        let distance = self.write_x(x);
        let inverse_norm_estimate = distance / (before + self.measured.norm);
        if inverse_norm_estimate.is_finite() {
            self.inverse_norm_estimate = self.inverse_norm_estimate.max(inverse_norm_estimate);
        }
        Ok(())
    }

    /// Returns and resets a lower bound on `‖A⁻¹‖`, as an operator from the 2-norm to the ∞-norm.
    /// It compares the change of `x` with the change of the residual in each
    /// [`replace_x`](Self::replace_x) since the last call, and is 0 if there was none.
    pub fn take_inverse_norm_estimate(&mut self) -> f64 {
        std::mem::take(&mut self.inverse_norm_estimate)
    }

    /// Sets the row threshold and rebuilds the active set. O(n).
    ///
    /// # Errors
    /// `threshold` is not a positive normal number. Nothing is changed in that case.
    pub fn set_threshold(&mut self, threshold: f64) -> Result<(), LiveSystemError> {
        check_threshold(threshold)?;
        self.threshold = Threshold::new(threshold);
        self.resume_point = None;
        self.rebuild_active();
        Ok(())
    }

    /// Returns an upper bound on the sum of `|rᵢ|` over all inactive rows.
    pub(super) fn threshold_sum(&self) -> f64 {
        self.order() as f64 * self.threshold.value()
    }

    /// Overwrites `x` without validation and measures `r`. Returns the ∞-norm of the change of `x`.
    pub(super) fn write_x(&mut self, x: &[f64]) -> f64 {
        let mut residual = huge_pages::zeros(self.order());
        let norm = self.matrix.residual(x, &self.rhs, &mut residual);
        self.rhs_max_bound = kernel::max_abs(&self.rhs);
        self.set_measured(x, &residual, norm)
    }

    /// Records an intermediate magnitude in the residual of a row. Returns the largest since the
    /// row was measured, rounded up.
    pub(super) fn record_peak(&mut self, row: usize, magnitude: f64) -> f64 {
        let peak = &mut self.row_peaks[row];
        // `magnitude` is nonnegative, so adding 1 rounds up. Infinity and NaN saturate at
        // `NOT_FINITE`.
        *peak = (*peak).max(truncated::to_u16(magnitude).saturating_add(1).min(NOT_FINITE));
        truncated::from_u16(*peak)
    }

    /// Returns an upper bound on `|aₖᵢ| / |aᵢᵢ|` in one column, or 0 if its diagonal is zero.
    fn column_growth(&self, col: usize) -> f64 {
        let inverse = self.nodes[col].inverse_diagonal().abs();
        let growth = |(_, value): (u32, f64)| value.abs() * inverse * INVERSE_SLACK;
        self.matrix.column(col).map(growth).fold(0.0, f64::max)
    }

    fn update_active(&mut self, row: usize) {
        match self.nodes[row].is_active(self.threshold) {
            0 => self.active.remove(row),
            _ => self.active.insert(row),
        }
    }

    pub(super) fn rebuild_active(&mut self) {
        let (nodes, threshold) = (&self.nodes, self.threshold);
        self.active.rebuild(nodes.len(), |row| nodes[row].is_active(threshold));
    }

    /// Copies the column ranges and overlay flags from the matrix to the nodes.
    pub(super) fn sync_column_ranges(&mut self) {
        for (col, node) in self.nodes.iter_mut().enumerate() {
            node.set_column(self.matrix.column_range(col));
        }
        for entry in self.matrix.overlay().entries() {
            self.nodes[entry.col as usize].mark_overlaid();
        }
    }
}

fn check_threshold(value: f64) -> Result<(), LiveSystemError> {
    match value.is_normal() && value > 0.0 {
        true => Ok(()),
        false => Err(LiveSystemError::Threshold { value }),
    }
}

fn check_x(order: usize, x: &[f64]) -> Result<(), LiveSystemError> {
    if x.len() != order {
        return Err(LiveSystemError::Length { field: "x", expected: order, found: x.len() });
    }
    if kernel::max_abs(x).is_finite() {
        return Ok(());
    }
    match x.iter().position(|value| !value.is_finite()) {
        Some(row) => Err(LiveSystemError::NotFinite { row, value: x[row] }),
        None => Ok(()),
    }
}

/// Returns the largest magnitude, or NaN if any value is NaN.
fn max_abs(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, max_abs_step)
}

#[inline(always)]
fn max_abs_step(max: f64, value: f64) -> f64 {
    let size = value.abs();
    // Unlike `f64::max`, this propagates NaN.
    if size > max || size.is_nan() { size } else { max }
}

/// Wraps `system` so that updates can be applied to it, without any limit on its growth.
pub(crate) fn for_replay(system: LinearSystem) -> Result<LiveSystem, LiveSystemError> {
    let zeros = vec![0.0; system.order()];
    LiveSystem::new(system, &zeros, 1.0, MAX_ENTRIES)
}
