//! The live state: `A`, `b`, `x` and `r = b − A x`, kept together under changes of `A` and `b`. Owns
//! that a delta counts as a whole (`changes.rs`) and that `r` is true (`measurement.rs`); making `r` small is
//! for `push.rs`, `sweep.rs` and `refinement.rs`.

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
use crate::types::update::{Update, UpdateError};

use measurement::MeasuredNorms;

/// Overlaid entries of a line that are counted to know its length.
const MAX_OVERLAY_SCAN: usize = 64;

/// More than what an inverse of 20 bits can be too small by.
const INVERSE_SLACK: f64 = 1.000_01;

/// A kept residual is doubted when rounding of the largest number that went through it, this many
/// times, could reach a threshold.
const ROUNDING_FACTOR: f64 = 256.0;

/// A system under change: `A` n by n, `b`, `x` and `r = b − A x` of length n.
///
/// `r` follows every change in O(1) per entry. Rows whose residual has reached their threshold are known
/// at any time, so that relaxing them costs nothing for the others.
///
/// 24 bytes for each stored entry and 51 for each row; what the overlay takes is in [`LiveMatrix`]. Measuring
/// takes 16 bytes a row more while it runs, sweeping 24. A small `A` that is swept over again and again is held once
/// more, in 6 to 12 bytes an entry and 6 to 14 a row.
#[derive(Debug, Clone)]
pub struct LiveSystem {
    pub(super) matrix: LiveMatrix,
    pub(super) rhs: Vec<f64>,
    pub(super) nodes: Vec<Node>,
    pub(super) active: ActiveRows,
    /// From which `|rᵢ|` on a row is to be relaxed.
    pub(super) threshold: Threshold,
    /// The largest number that `r` has been in touch with since it was measured.
    pub(super) peak_magnitude: f64,
    /// How far rounding can have taken any entry of `r` since it was measured.
    pub(super) drift: f64,
    /// At least the entries of the longest row, and of the longest column.
    pub(super) max_row_entries: usize,
    pub(super) max_column_entries: usize,
    /// At least `|aₖᵢ| / |aᵢᵢ|` of every entry whose column has a diagonal.
    pub(super) growth: f64,
    /// What a sweep left of the norm that it had met, when that was measured last.
    pub(super) sweep_reduction: Option<f64>,
    /// What the last sweep met, to what the one before it had met.
    pub(super) contraction: Option<f64>,
    measurements: u64,
    /// What was seen by the last of them, and is so while it is fresh.
    measured: MeasuredNorms,
    /// At least every `|bᵢ|`.
    rhs_max_bound: f64,
    /// How far a kept residual was off at most when it was measured, beyond what it may have drifted.
    deviation: f64,
    /// See [`LiveSystem::take_inverse_norm_estimate`].
    inverse_norm_estimate: f64,
    /// For each row the largest number that changes have put through its residual since that was measured:
    /// the upper quarter of it, rounded up.
    row_peaks: Vec<u16>,
    /// Relaxation that was interrupted, while nothing else has moved `r`.
    pub(super) resume_point: Option<ResumePoint>,
    /// `A` in single precision, where it is swept over.
    pub(super) sliced: SlicedCopy,
}

/// The upper quarter of infinity.
const NOT_FINITE: u16 = 0x7FF0;

/// Why a live state cannot be made of its parts.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum LiveSystemError {
    #[error("{field} has {found} entries, the system has {expected} unknowns")]
    Length { field: &'static str, expected: usize, found: usize },
    #[error("x[{row}] is {value}, it must be finite")]
    NotFinite { row: usize, value: f64 },
    #[error("the threshold is {value:e}, it must be finite and at least {:e}", f64::MIN_POSITIVE)]
    Threshold { value: f64 },
    #[error("the matrix has {found} entries, at most {max_entries} are allowed")]
    TooManyEntries { found: usize, max_entries: usize },
}

/// Why a system cannot be changed as it was before.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    System(#[from] LiveSystemError),
    #[error("change {index} does not fit: {}", errors.iter().map(UpdateError::to_string).collect::<Vec<_>>().join(", "))]
    Rejected { index: usize, errors: Vec<UpdateError> },
}

/// What a delta changed, for those who keep something about `A` or `b`: each place once, ascending.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AppliedUpdate {
    pub rhs: Vec<RhsChange>,
    pub entries: Vec<EntryChange>,
}

/// `b[row]` was `old` and is `new`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RhsChange {
    pub row: usize,
    pub old: f64,
    pub new: f64,
}

/// `A[row, col]` was `old` and is `new`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EntryChange {
    pub row: usize,
    pub col: usize,
    pub old: f64,
    pub new: f64,
    /// Nothing was stored there before.
    pub is_new: bool,
}

impl LiveSystem {
    /// Takes the system over, with `x` of length n. O(nnz + n). Rows with `|rᵢ|` below `threshold` are left
    /// alone; `max_entries` bounds what changes may add to `A`.
    ///
    /// # Errors
    /// Lengths do not agree, an entry of `x` is not finite, the threshold is not a positive normal number,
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
        };
        live.sync_column_ranges();
        for (row, node) in live.nodes.iter_mut().enumerate() {
            node.set_diagonal(live.matrix.stored_rows().diagonal(row).unwrap_or(0.0));
            node.digest = RowDigest::new(live.matrix.row(row), live.rhs[row]);
        }
        let matrix = &live.matrix;
        let row_len = |row| matrix.row_len_up_to(row, 0).unwrap_or(0);
        let column_len = |col| matrix.column_len_up_to(col, 0).unwrap_or(0);
        live.max_row_entries = (0..order).map(row_len).max().unwrap_or(0);
        live.max_column_entries = (0..order).map(column_len).max().unwrap_or(0);
        live.growth = (0..order).map(|col| live.column_growth(col)).fold(0.0, f64::max);
        live.write_x(x);
        Ok(live)
    }

    /// n.
    pub fn order(&self) -> usize {
        self.nodes.len()
    }

    pub fn matrix(&self) -> &LiveMatrix {
        &self.matrix
    }

    /// `b`, length n.
    pub fn rhs(&self) -> &[f64] {
        &self.rhs
    }

    /// `x[row]`.
    pub fn x(&self, row: usize) -> f64 {
        self.nodes[row].x
    }

    /// `r[row]` as kept.
    pub fn residual(&self, row: usize) -> f64 {
        self.nodes[row].r
    }

    /// Every entry of `x`, in order.
    pub fn solution(&self) -> impl Iterator<Item = f64> + '_ {
        self.nodes.iter().map(|node| node.x)
    }

    /// All of `x`. O(n).
    pub fn copy_x(&self) -> Vec<f64> {
        let mut x = huge_pages::zeros(self.order());
        x.iter_mut().zip(self.solution()).for_each(|(x, value)| *x = value);
        x
    }

    /// All of `r` as kept. O(n).
    pub fn copy_residual(&self) -> Vec<f64> {
        self.nodes.iter().map(|node| node.r).collect()
    }

    /// `‖r‖∞` of the residual kept; not a number if one of its entries is not. O(n).
    pub fn residual_max(&self) -> f64 {
        max_abs(self.nodes.iter().map(|node| node.r))
    }

    /// `‖r‖₂` of the residual kept; not a number if one of its entries is not. O(n), O(1) while it is fresh.
    pub fn residual_norm(&self) -> f64 {
        if self.is_fresh() {
            return self.measured.norm;
        }
        let square = kernel::chunk_sum(self.order(), |row| self.nodes[row].r * self.nodes[row].r);
        match square.is_normal() && square < f64::MAX {
            true => square.sqrt(),
            // Squares that leave the range of numbers are scaled there.
            false => kernel::norm2(&self.copy_residual()),
        }
    }

    /// At least every `|bᵢ|`. O(1).
    pub(super) fn rhs_max_bound(&self) -> f64 {
        self.rhs_max_bound
    }

    /// That of the rows at or above their threshold, at about, from some of them.
    pub(super) fn approx_active_norm(&self) -> f64 {
        let mut squares = 0.0;
        self.sample_active(256, |row, weight| squares += weight * row.r.powi(2));
        squares.sqrt()
    }

    /// At least the distance of any entry of the kept residual from `b − A x`, beside the rounding of the
    /// last measurement itself. O(1).
    pub fn drift(&self) -> f64 {
        self.drift
    }

    /// Rows at or above their threshold, ascending.
    pub(super) fn active(&self) -> impl Iterator<Item = usize> + '_ {
        let after = |row: &usize| self.active.next_from(row + 1);
        std::iter::successors(self.active.next_from(0), after)
    }

    /// Shows at most `max_rows` of them, each with the number of rows that it stands for.
    pub(super) fn sample_active(&self, max_rows: usize, mut visit: impl FnMut(&Node, f64)) {
        self.active.sample(max_rows, |row, weight| visit(&self.nodes[row], weight));
    }

    /// Rows at or above their threshold. O(n / 4,096 + words of the set that are not empty).
    pub fn active_rows(&self) -> usize {
        self.active.count()
    }

    /// Whether every row is below its threshold, by the residual kept. O(1 + n / 2¹⁸).
    pub fn is_settled(&self) -> bool {
        self.active.is_empty()
    }

    /// Whether rounding of what went through the residual kept may have moved it by a threshold, so
    /// that only [`LiveSystem::measure`] tells.
    pub fn needs_measurement(&self) -> bool {
        let rounding_error = self.peak_magnitude * f64::EPSILON * ROUNDING_FACTOR;
        rounding_error.is_nan() || rounding_error >= self.threshold.value()
    }

    /// A copy of the system as it stands. O(nnz).
    pub fn to_system(&self) -> LinearSystem {
        LinearSystem::new(self.matrix.to_matrix(), self.rhs.clone())
            .expect("values are checked before they are held")
    }

    /// The same, for work that is done apart. O(nnz): about as long as a product.
    pub(crate) fn snapshot(&self, version: u64) -> Snapshot {
        Snapshot::new(self.matrix.to_matrix(), self.rhs.clone(), version)
    }

    /// Bytes that a [snapshot](Self::snapshot) takes.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        Snapshot::predicted_bytes(self.order(), self.matrix.nonzeros())
    }

    /// Bytes held, by capacity.
    pub fn memory_bytes(&self) -> u64 {
        let rows = self.rhs.capacity() * size_of::<f64>()
            + self.nodes.capacity() * size_of::<Node>()
            + self.row_peaks.capacity() * size_of::<u16>()
            + self.active.memory_bytes()
            + self.sliced.memory_bytes();
        self.matrix.memory_bytes() + rows as u64
    }

    /// Brings new entries of `A` into the compressed arrays now. O(nnz + n); no value changes.
    pub fn merge(&mut self) {
        self.matrix.merge();
        self.sync_column_ranges();
    }

    /// Takes over an `x` that was found elsewhere, and measures `r`. O(nnz + n).
    ///
    /// # Errors
    /// Its length is not n, or an entry is not finite; nothing has changed then.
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

    /// What `‖A⁻¹‖` is at least, from the infinity to the 2-norm, by how far each `x` that was
    /// [taken over](Self::replace_x) since the last call went to change the residual.
    pub fn take_inverse_norm_estimate(&mut self) -> f64 {
        std::mem::take(&mut self.inverse_norm_estimate)
    }

    /// Sets another threshold. O(n).
    ///
    /// # Errors
    /// It is not a positive normal number; nothing has changed then.
    pub fn set_threshold(&mut self, threshold: f64) -> Result<(), LiveSystemError> {
        check_threshold(threshold)?;
        self.threshold = Threshold::new(threshold);
        self.resume_point = None;
        self.rebuild_active();
        Ok(())
    }

    /// What all settled rows together can amount to.
    pub(super) fn threshold_sum(&self) -> f64 {
        self.order() as f64 * self.threshold.value()
    }

    /// Returns how far the entry went that went farthest.
    pub(super) fn write_x(&mut self, x: &[f64]) -> f64 {
        let distance = self.nodes.iter_mut().zip(x).fold(0.0, |distance, (node, x)| {
            let distance = max_abs_step(distance, x - node.x);
            node.x = *x;
            distance
        });
        self.measure_at(x);
        distance
    }

    /// Remembers what goes through the residual of a row; returns the largest there was since it was
    /// measured, or a little more.
    pub(super) fn record_peak(&mut self, row: usize, magnitude: f64) -> f64 {
        let peak = &mut self.row_peaks[row];
        // No sign bit, and more than the rest of the number counts; infinity and what is none stay so.
        *peak = (*peak).max(truncated::to_u16(magnitude).saturating_add(1).min(NOT_FINITE));
        truncated::from_u16(*peak)
    }

    /// The largest `|aₖᵢ| / |aᵢᵢ|` of a column; 0 without a diagonal.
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

    /// Tells the nodes where their columns are.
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
    match x.iter().position(|value| !value.is_finite()) {
        Some(row) => Err(LiveSystemError::NotFinite { row, value: x[row] }),
        None => Ok(()),
    }
}

/// The largest magnitude; not a number if one of the values is not.
fn max_abs(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, max_abs_step)
}

#[inline(always)]
fn max_abs_step(max: f64, value: f64) -> f64 {
    let size = value.abs();
    // What is not a number is never left again.
    if size > max || size.is_nan() { size } else { max }
}

/// Returns the system after `updates`, applied in order. O(nnz), plus O(1) per edit.
///
/// # Errors
/// An update cannot be applied to the system that the earlier ones left.
pub fn replay<'a>(
    system: LinearSystem,
    updates: impl IntoIterator<Item = &'a Update>,
) -> Result<LinearSystem, ReplayError> {
    let zeros = vec![0.0; system.order()];
    let mut live = LiveSystem::new(system, &zeros, 1.0, MAX_ENTRIES)?;
    for (index, update) in updates.into_iter().enumerate() {
        live.apply(update).map_err(|errors| ReplayError::Rejected { index, errors })?;
    }
    Ok(live.to_system())
}
