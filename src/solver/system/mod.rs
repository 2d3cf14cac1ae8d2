//! [`System`]: `A`, `b`, `x` and `r = b − A x` as flat arrays, which stay consistent while `A` and
//! `b` change. Reducing `r` is the job of the engines.
//!
//! A *proof* shows that `A` is an H-matrix, and turns `r` into an error bound. The proof by rows is a
//! [`ScalingVector`]. The proof by columns is a positive margin of diagonal dominance in every column.

mod edits;
mod integrity;
mod measure;
mod overlay;
mod profile;
mod push;
mod slices;
mod storage;

use crate::accuracy::digest::RowDigest;
use crate::accuracy::rounding::mul_up;
use crate::accuracy::{Measurement, MeasurementTree, ScalingVector};
use crate::analysis::dominance::LineSum;
use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::size::MatrixSize;
use crate::sparse::{floating, huge_pages, kernel};
use crate::types::error_bound::{BoundKind, ErrorBound};
use crate::types::update::PlannedEdit;

pub(crate) use edits::{Edits, MAX_ENTRIES};
pub(crate) use measure::{ResidualChange, ResidualVerdict, Scope};
use profile::Columns;
pub(crate) use profile::{Profile, STRONG_DOMINANCE_GAP};
pub(crate) use push::Push;
pub(crate) use storage::Storage;

/// A linear system with its iterate, and with the proofs that turn a residual into an error bound.
///
/// Memory: the [`Storage`] and 24 bytes per row, plus up to 24 for proofs. Local changes add the
/// tree of the measurement, 7 bytes per row.
#[derive(Debug, Clone)]
pub(crate) struct System {
    storage: Storage,
    x: Vec<f64>,
    /// The residual, unless `stale` is [`Stale::Residual`].
    r: Vec<f64>,
    /// `1 / ‖aᵢ‖₁`, and an upper bound on it for all rows.
    inverse_norms: Vec<f64>,
    max_inverse_norm: f64,
    profile: Profile,
    /// The proof by rows. It is retained while updates violate it, because others may restore it.
    scaling: Option<ScalingVector>,
    /// The proof by columns; see [`profile::Scan`]. `violated_columns` of them are not positive.
    column_margins: Vec<f64>,
    violated_columns: usize,
    /// The last measurement, and what has changed since.
    measurement: Measurement,
    stale: Stale,
    is_stale_leaf: Vec<bool>,
    tree: Option<MeasurementTree>,
    /// Whether the measurement was computed from all rows.
    is_measured_in_full: bool,
    components: Components,
    /// The checksum of each row. Empty unless verification is enabled.
    digests: Vec<RowDigest>,
    /// The rows in which `x` has changed since they were last taken, or `None` for all.
    moved_rows: Option<Vec<u32>>,
}

/// Which part of the measurement is out of date.
#[derive(Debug, Clone, PartialEq)]
enum Stale {
    /// These leaves of the tree.
    Leaves(Vec<u32>),
    /// All sums, but not `r`.
    Sums,
    /// The sums and `r` itself.
    Residual,
}

/// The connected components of `A`, which are found on demand. Edits join them, but do not split them.
#[derive(Debug, Clone)]
enum Components {
    Unknown,
    One,
    /// The parent of each row in a union-find forest.
    Several(Vec<u32>),
}

impl System {
    /// Takes over `system` with a finite `x`, and scans `A`. O(nnz).
    pub(crate) fn new(system: LinearSystem, x: Vec<f64>) -> Self {
        let profile::Scan { profile, inverse_norms, scaling, column_margins } =
            profile::scan(system.rows(), Columns::Scan);
        Self {
            r: huge_pages::zeros(x.len()),
            is_stale_leaf: vec![false; x.len().div_ceil(MeasurementTree::LEAF_ROWS)],
            max_inverse_norm: kernel::max_abs(&inverse_norms),
            storage: Storage::new(system),
            x,
            inverse_norms,
            profile,
            scaling,
            column_margins,
            violated_columns: 0,
            measurement: Measurement::default(),
            stale: Stale::Residual,
            tree: None,
            is_measured_in_full: false,
            components: Components::Unknown,
            digests: vec![],
            moved_rows: None,
        }
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    pub(crate) fn into_system(self) -> LinearSystem {
        self.storage.into_system()
    }

    pub(crate) fn order(&self) -> usize {
        self.x.len()
    }

    pub(crate) fn nonzeros(&self) -> usize {
        self.storage.nonzeros()
    }

    pub(crate) fn size(&self) -> MatrixSize {
        MatrixSize { order: self.order(), nonzeros: self.nonzeros() }
    }

    pub(crate) fn profile(&self) -> Profile {
        self.profile
    }

    pub(crate) fn x(&self) -> &[f64] {
        &self.x
    }

    /// Returns `x` for a change anywhere. It must be finite afterward.
    pub(crate) fn x_mut(&mut self) -> &mut Vec<f64> {
        self.stale = Stale::Residual;
        self.moved_rows = None;
        &mut self.x
    }

    /// Returns `A`, `b` and `x` for a change of `x` anywhere.
    pub(crate) fn split_mut(&mut self) -> (&LinearSystem, &mut Vec<f64>) {
        self.merged();
        self.x_mut();
        (self.storage.compressed(), &mut self.x)
    }

    /// Returns the residual. It is valid after a measurement, and in the rows of later edits.
    pub(crate) fn r(&self) -> &[f64] {
        &self.r
    }

    /// Merges the overlay, and returns the whole system. O(1) if no entry was added.
    pub(crate) fn merged(&mut self) -> &LinearSystem {
        if !self.storage.overlay().is_empty() {
            self.storage.merge();
            self.components = Components::Unknown;
            self.restore_redundancy();
        }
        self.storage.compressed()
    }

    pub(crate) fn rows(&mut self) -> Rows<'_> {
        self.merged().rows()
    }

    /// Merges the overlay if it has grown enough to repay that.
    pub(crate) fn compact(&mut self) {
        if self.storage.should_merge() {
            self.merged();
        }
    }

    /// Drops the explicit zeros, and pads the system with the identity to `order` unknowns. O(nnz + n).
    pub(crate) fn rebuild(&mut self, order: usize) {
        let mut x = std::mem::take(&mut self.x);
        let mut digests = std::mem::take(&mut self.digests);
        x.resize(order, 0.0);
        // New checksums would conceal an earlier corruption.
        if !digests.is_empty() {
            let identity = |row| RowDigest::new([(row as u32, 1.0)].into_iter(), 0.0);
            digests.extend((digests.len()..order).map(identity));
        }
        *self = Self { digests, ..Self::new(self.storage.rebuilt(order), x) };
        self.restore_redundancy();
        self.measure();
    }

    /// Moves `A`, which every iteration reads in full, to huge pages.
    pub(crate) fn move_to_huge_pages(&self) {
        let rows = self.storage.compressed().rows();
        huge_pages::collapse(rows.pointers());
        huge_pages::collapse(rows.indices());
        huge_pages::collapse(rows.values());
    }

    pub(crate) fn build_slices(&mut self) {
        self.storage.build_slices();
    }

    pub(crate) fn build_columns(&mut self) {
        self.storage.build_columns();
    }

    /// Applies `edits`, and recomputes what depends on the edited rows, at the cost of their
    /// length. Returns the result of [`Storage::set`] for each entry.
    pub(crate) fn write(&mut self, edits: &Edits) -> Vec<usize> {
        if let Components::Several(parents) = &mut self.components {
            let new_entries = edits.entries.iter().filter(|edit| edit.current == 0.0);
            for PlannedEdit { position, .. } in new_entries {
                floating::join(parents, position.row as u32, position.col as u32);
            }
        }

        if !self.digests.is_empty() {
            for PlannedEdit { position, current, value, .. } in &edits.b {
                self.digests[position.row].update_b(*current, *value);
            }
            for PlannedEdit { position, current, value, .. } in &edits.entries {
                self.digests[position.row].update_entry(position.col, *current, *value);
            }
        }

        for row in edits.rows() {
            self.storage.prefetch_line(row);
            kernel::prefetch(&self.r, row);
            kernel::prefetch(self.scaling.as_ref().map_or(&[], ScalingVector::w), row);
        }

        for edit in &edits.b {
            self.storage.b_mut()[edit.position.row] = edit.value;
            self.refresh_residual(edit.position.row);
        }

        let mut indices = Vec::with_capacity(edits.entries.len());
        for group in edits.entries.chunk_by(|a, b| a.position.row == b.position.row) {
            let row = group[0].position.row;
            indices.extend(
                group.iter().map(|edit| self.storage.set(row, edit.position.col, edit.value)),
            );
            self.inverse_norms[row] = profile::inverse_norm(self.refresh_residual(row));
            self.max_inverse_norm = self.max_inverse_norm.max(self.inverse_norms[row]);
            if let Some(scaling) = &mut self.scaling {
                scaling.refresh_row(row, self.storage.row(row));
            }
        }
        self.refresh_column_margins(edits);
        indices
    }

    /// Recomputes the residual of an edited row, and returns the 1-norm of the row.
    fn refresh_residual(&mut self, row: usize) -> f64 {
        let add =
            |(sum, norm), (col, a): (u32, f64)| (sum + a * self.x[col as usize], norm + a.abs());
        let (sum, norm) = self.storage.row(row).fold((0.0, 0.0), add);
        self.r[row] = self.storage.b()[row] - sum;
        self.touch(row);
        norm
    }

    fn refresh_column_margins(&mut self, edits: &Edits) {
        if self.column_margins.is_empty() || edits.entries.is_empty() {
            return;
        }
        self.storage.build_columns();

        // List each edited column once, with its old margin. NaN marks those that are listed.
        let mut edited = vec![];
        for edit in &edits.entries {
            let col = edit.position.col;
            let old = std::mem::replace(&mut self.column_margins[col], f64::NAN);
            if !old.is_nan() {
                edited.push((col, old));
            }
        }

        for (col, old) in edited {
            let (rows, values): (Vec<_>, Vec<_>) = self.storage.column(col).unzip();
            let margin = profile::margin(&LineSum::new(col as u32, &rows, &values));
            self.column_margins[col] = margin;
            self.violated_columns += usize::from(margin <= 0.0);
            self.violated_columns -= usize::from(old <= 0.0);
            self.touch(col);
        }
    }

    /// Replaces the values of `A` on its pattern, `b`, or both. The overlay must be merged if there
    /// are `values`. O(nnz + n), or O(n) for `b` alone.
    pub(crate) fn overwrite(&mut self, values: Option<&[f64]>, b: Option<&[f64]>) {
        self.stale = Stale::Residual;
        if let Some(b) = b {
            let changes = self.digests.iter_mut().zip(self.storage.b()).zip(b);
            changes.for_each(|((digest, old), new)| digest.update_b(*old, *new));
            self.storage.b_mut().copy_from_slice(b);
        }
        if let Some(values) = values {
            self.storage.drop_columns();
            if matches!(self.components, Components::Several(_)) {
                self.components = Components::Unknown;
            }
            self.storage.row_values_mut(0..self.x.len()).copy_from_slice(values);
            if !self.digests.is_empty() {
                self.enable_verification();
            }
            // In a sequence of matrices, columns that were not dominant rarely become so.
            self.scan(if self.column_margins.is_empty() { Columns::Skip } else { Columns::Scan });
        }
    }

    /// Scans `A` again, and retains a scaling vector that is still valid. O(nnz).
    pub(crate) fn rescan(&mut self) {
        self.components = Components::Unknown;
        self.scan(Columns::Scan);
    }

    fn scan(&mut self, columns: Columns) {
        self.merged();
        let rows = self.storage.compressed().rows();
        let scan = profile::scan(rows, columns);
        let verify = |old: ScalingVector| ScalingVector::verify(rows, old.to_vec()).ok();
        self.scaling = scan.scaling.or_else(|| self.scaling.take().and_then(verify));
        self.max_inverse_norm = kernel::max_abs(&scan.inverse_norms);
        self.profile = scan.profile;
        self.inverse_norms = scan.inverse_norms;
        self.column_margins = scan.column_margins;
        self.violated_columns = 0;
        self.stale = Stale::Residual;
    }

    /// Returns the scaling vector, whether or not it is valid for the current `A`.
    pub(crate) fn last_scaling(&self) -> Option<&ScalingVector> {
        self.scaling.as_ref()
    }

    /// Returns the scaling vector that proves `A` an H-matrix, if there is one.
    pub(crate) fn scaling(&self) -> Option<&ScalingVector> {
        self.scaling.as_ref().filter(|scaling| scaling.is_valid())
    }

    /// Installs `v` as the scaling vector if it is one for the current `A`. O(nnz).
    pub(crate) fn set_scaling(&mut self, v: Vec<f64>) -> bool {
        let Ok(scaling) = ScalingVector::verify(self.rows(), v) else { return false };
        self.scaling = Some(scaling);
        self.stale = Stale::Residual;
        true
    }

    fn has_dominant_columns(&self) -> bool {
        !self.column_margins.is_empty() && self.violated_columns == 0
    }

    /// Returns whether `A` is proven to be an H-matrix. It is then nonsingular, and relaxation
    /// converges.
    pub(crate) fn has_proof(&self) -> bool {
        self.scaling().is_some() || self.has_dominant_columns()
    }

    /// Returns `q` with `|x* − x|ᵢ ≤ q vᵢ` for the scaling vector `v` (Ostrowski 1937).
    pub(crate) fn quotient(&mut self) -> Option<f64> {
        self.scaling()?;
        let measurement = self.measure();
        Some(mul_up(measurement.quotient, 1.0 + 4.0 * f64::EPSILON))
            .filter(|quotient| quotient.is_finite() && measurement.norm.is_finite())
    }

    /// Returns a proven bound on the error of `x[row]`, or of every entry.
    ///
    /// With dominant columns, `‖e‖∞ ≤ ‖e‖₁ ≤ ‖r‖₁ / min margin` (Varah 1975).
    pub(crate) fn proven_bound(&mut self, row: Option<usize>) -> ErrorBound {
        if !self.has_proof() {
            return ErrorBound::NONE;
        }
        let measurement = self.measure();
        let mut error = f64::INFINITY;
        if let (Some(quotient), Some(scaling)) = (self.quotient(), self.scaling()) {
            error = mul_up(quotient, row.map_or(scaling.v_max(), |row| scaling.v()[row]));
        }
        if self.has_dominant_columns() {
            let rounding = 1.0 + (self.order() + 4) as f64 * f64::EPSILON;
            error =
                error.min(mul_up(mul_up(measurement.r_sum, measurement.inverse_margin), rounding));
        }
        if measurement.b_norm == 0.0 && measurement.x_max == 0.0 {
            error = 0.0;
        }
        let magnitude = row.map_or(measurement.x_max, |row| self.x[row]);
        if error.is_finite() {
            ErrorBound::new(BoundKind::Proven, error, magnitude)
        } else {
            ErrorBound::NONE
        }
    }

    /// Returns whether `A` has only one connected component. O(nnz) the first time.
    pub(crate) fn is_connected(&mut self) -> bool {
        if matches!(self.components, Components::Unknown) {
            let roots = floating::component_roots(self.rows());
            let has_one_root = roots.iter().all(|root| *root == 0);
            self.components =
                if has_one_root { Components::One } else { Components::Several(roots) };
        }
        matches!(self.components, Components::One)
    }

    /// Returns the first row of the connected component of `row`.
    pub(crate) fn component(&mut self, row: usize) -> u32 {
        if !self.is_connected()
            && let Components::Several(parents) = &mut self.components
        {
            return floating::find_root(parents, row as u32);
        }
        0
    }

    /// Returns every row in which `x` may have changed since the last call, possibly with repeats,
    /// or `None` if that may be any.
    pub(crate) fn take_moved_rows(&mut self) -> Option<Vec<u32>> {
        self.moved_rows.replace(vec![])
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let parents = match &self.components {
            Components::Several(parents) => parents.len(),
            Components::Unknown | Components::One => 0,
        };
        let words = self.digests.len() + parents;
        self.storage.memory_bytes()
            + (8 * (3 * self.order() + self.column_margins.len()) + 4 * words) as u64
            + self.scaling.as_ref().map_or(0, ScalingVector::memory_bytes)
            + self.tree.as_ref().map_or(0, MeasurementTree::memory_bytes)
    }
}
