//! Rank-one updates: applies an update of one entry of `A` to the factor `L D Mᵀ` and to
//! `y = L⁻¹ P b` along one elimination tree path.
//!
//! `A + u vᵀ` has the same factor pattern. For each column `j`, with pivot `dⱼ`, `p = uⱼ`, `q = vⱼ`
//! and the running ratio of determinants `σ` (initially 1):
//!
//! ```text
//! σ' = σ + p q / dⱼ            dⱼ' = dⱼ σ' / σ
//! u −= p Lⱼ   Lⱼ += (q / dⱼ σ') u        v −= q Mⱼ   Mⱼ += (p / dⱼ σ') v
//! yⱼ' = yⱼ + τ p               τ −= (q / dⱼ σ') yⱼ'
//! ```
//!
//! The first two lines are Bennett's algorithm with `1/σ` as the scalar, so that consecutive
//! columns are linked by an addition instead of a division. The third line maintains `L' y' = L y`:
//! the change in `L` shifts the right-hand side of each column by a multiple `τ` of `u`, so
//! updating `y` is almost free. When `aᵢⱼ` changes, either `u` or `v` is zero up to the later of
//! `i` and `j`, and most of this work is skipped there.

use super::error::FactorUpdateError;
use super::numeric::NumericFactor;
use super::simd::SimdVector;
#[cfg(target_arch = "x86_64")]
use super::simd::{F64x2, F64x4};
use super::substitution::{self, panel_end};
use super::symbolic::{Column, SymbolicFactor};
use super::undo::{Side, UndoLog};
use super::updatable_factor::UpdatableFactor;

/// Smallest fraction of its value to which an update may shrink a pivot. Beyond that, too many
/// digits are lost.
const MIN_PIVOT_RATIO: f64 = 1e-8;

/// Largest magnitude allowed for intermediate values while a matrix factorization is updated in
/// place, to rule out overflow.
const MAX_MAGNITUDE: f64 = 1e100;

/// Smallest magnitude allowed for a pivot and for its reciprocal, to rule out overflow.
const MIN_PIVOT_MAGNITUDE: f64 = 1e-300;

/// The cost and accuracy of applying a change of one entry of `A` to its factorization: how many
/// factor entries were touched and how far any pivot shrank.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EntryUpdateStats {
    /// Number of entries of the lower factor `L` on the updated elimination tree path. The upper
    /// factor has the same number.
    pub touched_entries: u64,
    /// Smallest ratio of a pivot's new magnitude to its old one during an in-place update of the
    /// factorization, or 1 if no pivot shrank. A small ratio means lost digits.
    pub min_pivot_ratio: f64,
    /// The determinant of `A` after the update, divided by the one before.
    pub determinant_ratio: f64,
}

/// The scalars that a rank-one update carries from one column to the next. `ratio` is the running
/// ratio of determinants (`σ` in the module documentation), and `shift` is the multiplier that
/// corrects `y` (`τ`).
#[derive(Debug, Clone, Copy)]
struct Recurrence {
    ratio: f64,
    inverse_ratio: f64,
    shift: f64,
    min_pivot_ratio: f64,
}

/// The factor, work vectors and undo log that are borrowed while `u vᵀ` is added to a factorized
/// matrix in place. The lengths of all vectors must match `structure`.
struct RankOneUpdate<'a> {
    structure: &'a SymbolicFactor,
    factor: &'a mut NumericFactor,
    y: &'a mut [f64],
    u: &'a mut [f64],
    v: &'a mut [f64],
    undo: &'a mut UndoLog,
    undo_len: usize,
    error: Option<FactorUpdateError>,
}

impl UpdatableFactor {
    /// Adds `delta` to entry (`row`, `col`) of `A`, which must be on the diagonal or in the pattern
    /// of the factor.
    ///
    /// # Errors
    /// Returns [`FactorUpdateError::OutOfBounds`] or [`NotFinite`](FactorUpdateError::NotFinite)
    /// for invalid arguments, [`OutsideFill`](FactorUpdateError::OutsideFill) or
    /// [`VanishingPivot`](FactorUpdateError::VanishingPivot) if the updated matrix must be
    /// refactorized, and [`Overflow`](FactorUpdateError::Overflow) if a value becomes too large. On
    /// error, the factor is unchanged, bit for bit.
    pub fn update_entry(
        &mut self,
        row: usize,
        col: usize,
        delta: f64,
    ) -> Result<EntryUpdateStats, FactorUpdateError> {
        let (row_pos, col_pos) =
            (self.checked_position(row, col)?, self.checked_position(col, row)?);
        if !delta.is_finite() {
            return Err(FactorUpdateError::NotFinite { found: delta });
        }
        self.factor.is_symmetric = false;
        let (first, second) = (row_pos.min(col_pos), row_pos.max(col_pos));
        if first != second && self.structure.slot(first as u32, second as u32).is_none() {
            return Err(FactorUpdateError::OutsideFill { row, col });
        }
        if delta == 0.0 {
            return Ok(EntryUpdateStats {
                touched_entries: 0,
                min_pivot_ratio: 1.0,
                determinant_ratio: 1.0,
            });
        }
        self.u[row_pos] = delta;
        self.v[col_pos] = 1.0;
        let side = if row_pos < col_pos { Side::Row } else { Side::Column };
        let mut recurrence =
            Recurrence { ratio: 1.0, inverse_ratio: 1.0, shift: 0.0, min_pivot_ratio: 1.0 };
        let outcome = match self.update_one_sided(side, first, second) {
            Ok(shift) => {
                recurrence.shift = shift;
                self.update_path(second, &mut recurrence)
            }
            Err(error) => Err(error),
        };
        if let Err(error) = outcome {
            self.roll_back(first, second);
            return Err(error);
        }
        self.invalidate_solution();
        self.estimated_error += f64::EPSILON / recurrence.min_pivot_ratio;
        Ok(EntryUpdateStats {
            touched_entries: u64::from(self.structure.path_entries[first]),
            min_pivot_ratio: recurrence.min_pivot_ratio,
            determinant_ratio: recurrence.ratio,
        })
    }

    /// Applies the update `u vᵀ` to the columns on the elimination tree path from `first` up to,
    /// but excluding, `second`. Returns the initial `shift` of the [`Recurrence`].
    ///
    /// Only one of `u` and `v` is nonzero there, so the pivots and `y` are unchanged, and only one
    /// entry per column changes, in either `L` or `M`.
    fn update_one_sided(
        &mut self,
        side: Side,
        first: usize,
        second: usize,
    ) -> Result<f64, FactorUpdateError> {
        let Self { structure, factor, y, u, v, undo, .. } = self;
        let NumericFactor { lower, upper, inverse_pivots, .. } = factor;
        undo.clear();
        let (traversed, active, modified, constant) = match side {
            Side::Row => (lower, u, upper, v[second]),
            Side::Column => (upper, v, lower, u[second]),
        };
        substitution::forward_until(structure, traversed, active, first, second);
        let mut shift = 0.0;
        for segment in structure.path(first).take_while(|segment| segment.start < second) {
            let (columns, offset) = structure.locate_row(segment, second);
            for column in columns.clone() {
                let factor = std::mem::take(&mut active[column]) * inverse_pivots[column];
                let slot = structure.columns[column].start as usize + offset - column;
                let value = modified[slot] + factor * constant;
                // Negated so that a NaN is rejected.
                if !(value.abs() <= MAX_MAGNITUDE && factor.abs() <= MAX_MAGNITUDE) {
                    return Err(FactorUpdateError::Overflow {
                        row: structure.order[column] as usize,
                    });
                }
                undo.entries.push((side, slot as u32, modified[slot]));
                modified[slot] = value;
                if side == Side::Column {
                    shift -= factor * y[column];
                }
            }
        }
        Ok(shift)
    }

    /// Undoes all writes of a failed update and zeroes the work vectors `u` and `v`. `first` and
    /// `second` are the earlier and later of the updated entry's row and column in the elimination
    /// order.
    fn roll_back(&mut self, first: usize, second: usize) {
        let Self { structure, factor, y, u, v, undo, .. } = self;
        undo.restore(structure, factor, y, second);
        for segment in structure.path(first) {
            u[segment.clone()].fill(0.0);
            v[segment].fill(0.0);
        }
    }

    /// Adds `u vᵀ` to the factorized matrix and zeroes `u` and `v`, which must be zero outside the
    /// path from `first`. On error, `undo` contains the overwritten values.
    fn update_path(
        &mut self,
        first: usize,
        recurrence: &mut Recurrence,
    ) -> Result<(), FactorUpdateError> {
        let Self { structure, factor, y, u, v, undo, .. } = self;
        let mut update =
            RankOneUpdate { structure, factor, y, u, v, undo, undo_len: 0, error: None };
        update.check_lengths(first);
        update.run(first, recurrence);
        update.error.map_or(Ok(()), Err)
    }
}

impl RankOneUpdate<'_> {
    fn check_lengths(&self, first: usize) {
        let (n, entries) = (self.structure.count(), self.structure.entries());
        assert!(first < n && self.y.len() == n && self.u.len() == n && self.v.len() == n);
        assert!(self.factor.pivots.len() == n && self.factor.inverse_pivots.len() == n);
        assert!(self.factor.lower.len() == entries && self.factor.upper.len() == entries);
        let path_entries = self.structure.path_entries[first] as usize;
        assert!(self.undo.values.len() >= 2 * path_entries && self.undo.columns == 0);
    }

    /// Applies the rank-one update to the factor columns on the elimination tree path from `first`,
    /// with AVX if available. Stops at the first error.
    #[cfg(target_arch = "x86_64")]
    fn run(&mut self, first: usize, recurrence: &mut Recurrence) {
        // SAFETY: the lengths were checked. AVX is used only if detected, and SSE2 is always
        // available.
        unsafe {
            match is_x86_feature_detected!("avx") {
                true => self.run_avx(first, recurrence),
                false => self.run_simd::<F64x2, F64x2>(first, recurrence),
            }
        }
    }

    #[cfg(not(target_arch = "x86_64"))]
    fn run(&mut self, first: usize, recurrence: &mut Recurrence) {
        // SAFETY: the lengths were checked.
        unsafe { self.run_simd::<f64, f64>(first, recurrence) }
    }

    /// Applies the rank-one update to the factor columns on the elimination tree path from `first`,
    /// using AVX instructions.
    ///
    /// # Safety
    /// The requirements of [`run_simd`](Self::run_simd) apply, and the CPU must support AVX.
    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx")]
    unsafe fn run_avx(&mut self, first: usize, recurrence: &mut Recurrence) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.run_simd::<F64x4, F64x2>(first, recurrence) }
    }

    /// Applies the rank-one update to the factor columns on the elimination tree path from `first`,
    /// processing rows with the wide SIMD type `L`, then the narrower `H`, then scalars.
    ///
    /// # Safety
    /// [`check_lengths`](Self::check_lengths) must have been called, and the CPU must support `L`
    /// and `H`.
    #[inline(always)]
    unsafe fn run_simd<L: SimdVector, H: SimdVector>(
        &mut self,
        first: usize,
        recurrence: &mut Recurrence,
    ) {
        for segment in self.structure.path(first) {
            let (mut column, last) = (segment.start, segment.end - 1);
            while column <= last {
                let end = panel_end(column, last);
                // SAFETY: guaranteed by the caller; `column..=end` lies within one supernode on the
                // path.
                let succeeded = unsafe {
                    match end - column {
                        0 => self.update_panel::<L, H, 1>(column, recurrence),
                        1 => self.update_panel::<L, H, 2>(column, recurrence),
                        2 => self.update_panel::<L, H, 3>(column, recurrence),
                        _ => self.update_panel::<L, H, 4>(column, recurrence),
                    }
                };
                if !succeeded {
                    return;
                }
                column = end + 1;
            }
        }
    }

    /// Applies the rank-one update to the panel of columns `column..column + K`. On failure, sets
    /// `error` and returns `false`.
    ///
    /// # Safety
    /// [`check_lengths`](Self::check_lengths) must have been called for this path. The columns must
    /// lie within one supernode on the path, and panels must be updated in order.
    #[inline(always)]
    unsafe fn update_panel<L: SimdVector, H: SimdVector, const K: usize>(
        &mut self,
        column: usize,
        recurrence: &mut Recurrence,
    ) -> bool {
        // SAFETY: guaranteed by the caller.
        unsafe {
            let columns: [Column; K] =
                std::array::from_fn(|k| *self.structure.columns.get_unchecked(column + k));
            let mut coefficients = PanelCoefficients::<K>::default();
            if !self.update_triangle::<K>(column, &columns, recurrence, &mut coefficients) {
                return false;
            }
            let [u_max, v_max] = self.update_tail::<L, H, K>(&columns, &coefficients);
            let mut largest = 0.0_f64;
            for k in 0..K {
                largest = largest.max(coefficients.lower_factor[k].abs() * u_max);
                largest = largest.max(coefficients.upper_factor[k].abs() * v_max);
            }
            largest <= MAX_MAGNITUDE || self.fail(column, FailureReason::Overflow)
        }
    }

    #[cold]
    #[inline(never)]
    fn fail(&mut self, column: usize, reason: FailureReason) -> bool {
        let row = self.structure.order[column] as usize;
        self.error = Some(match reason {
            FailureReason::Overflow => FactorUpdateError::Overflow { row },
            FailureReason::VanishingPivot(pivot_ratio) => {
                FactorUpdateError::VanishingPivot { row, pivot_ratio }
            }
        });
        false
    }

    /// Applies the rank-one update to the pivots, `y` and the diagonal block of a panel (`K`
    /// adjacent factor columns), and fills in `coefficients` for the rows below. Leaves the factor
    /// unchanged if a pivot is rejected.
    ///
    /// # Safety
    /// The requirements of [`update_panel`](Self::update_panel) apply.
    #[inline(always)]
    unsafe fn update_triangle<const K: usize>(
        &mut self,
        column: usize,
        columns: &[Column; K],
        recurrence: &mut Recurrence,
        coefficients: &mut PanelCoefficients<K>,
    ) -> bool {
        let Recurrence { mut ratio, mut inverse_ratio, mut shift, mut min_pivot_ratio } =
            *recurrence;
        let mut pivots = [0.0; K];
        let mut y = [0.0; K];
        // The values of `u` and `v` at the later columns of the panel, after each column is
        // processed.
        let (mut u_within, mut v_within) = ([[0.0; K]; K], [[0.0; K]; K]);
        // SAFETY: guaranteed by the caller; the slots belong to rows within the panel.
        unsafe {
            let mut u: [f64; K] = std::array::from_fn(|k| *self.u.get_unchecked(column + k));
            let mut v: [f64; K] = std::array::from_fn(|k| *self.v.get_unchecked(column + k));
            for k in 0..K {
                let (p, q) = (u[k], v[k]);
                let col = column + k;
                let inverse_pivot = *self.factor.inverse_pivots.get_unchecked(col);
                let (p_scaled, q_scaled) = (p * inverse_pivot, q * inverse_pivot);
                let term = p_scaled * q;
                let next = ratio + term;
                let pivot_ratio = next.abs() / ratio.abs().max(term.abs());
                // Negated so that a NaN is rejected.
                if !(pivot_ratio >= MIN_PIVOT_RATIO && p.abs().max(q.abs()) <= MAX_MAGNITUDE) {
                    return self.fail(col, FailureReason::VanishingPivot(pivot_ratio));
                }
                pivots[k] = *self.factor.pivots.get_unchecked(col) * (next * inverse_ratio);
                ratio = next;
                inverse_ratio = 1.0 / next;
                min_pivot_ratio = min_pivot_ratio.min(pivot_ratio);
                (coefficients.p[k], coefficients.q[k]) = (p, q);
                coefficients.lower_factor[k] = q_scaled * inverse_ratio;
                coefficients.upper_factor[k] = p_scaled * inverse_ratio;
                y[k] = *self.y.get_unchecked(col) + shift * p;
                shift -= coefficients.lower_factor[k] * y[k];
                let in_range =
                    (MIN_PIVOT_MAGNITUDE..=1.0 / MIN_PIVOT_MAGNITUDE).contains(&pivots[k].abs());
                if !(in_range && y[k].is_finite()) {
                    return self.fail(col, FailureReason::Overflow);
                }
                for later in k + 1..K {
                    let slot = columns[k].start as usize + (later - k - 1);
                    u[later] -= p * *self.factor.lower.get_unchecked(slot);
                    v[later] -= q * *self.factor.upper.get_unchecked(slot);
                    (u_within[k][later], v_within[k][later]) = (u[later], v[later]);
                }
            }
            *recurrence = Recurrence { ratio, inverse_ratio, shift, min_pivot_ratio };
            let mut undo_pos = self.undo_len;
            for k in 0..K {
                self.write_scalars(column + k, k, pivots[k], y[k]);
                let len = columns[k].len as usize;
                for later in k + 1..K {
                    let offset = later - k - 1;
                    let slot = columns[k].start as usize + offset;
                    let lower = self.factor.lower.get_unchecked_mut(slot);
                    *self.undo.values.get_unchecked_mut(undo_pos + offset) = *lower;
                    *lower += coefficients.lower_factor[k] * u_within[k][later];
                    let upper = self.factor.upper.get_unchecked_mut(slot);
                    *self.undo.values.get_unchecked_mut(undo_pos + len + offset) = *upper;
                    *upper += coefficients.upper_factor[k] * v_within[k][later];
                }
                undo_pos += 2 * len;
            }
        }
        self.undo.columns += K;
        true
    }

    /// Stores the new pivot and `y` of column `col`, logs the old values, and zeroes `u` and `v`
    /// there.
    ///
    /// # Safety
    /// The requirements of [`update_panel`](Self::update_panel) apply, and `col` must be column `k`
    /// of the panel.
    #[inline(always)]
    unsafe fn write_scalars(&mut self, col: usize, k: usize, new_pivot: f64, new_y: f64) {
        // SAFETY: guaranteed by the caller; `undo.scalars` has a slot for every column on the path.
        unsafe {
            let pivot = self.factor.pivots.get_unchecked_mut(col);
            let y = self.y.get_unchecked_mut(col);
            *self.undo.scalars.get_unchecked_mut(self.undo.columns + k) = [*pivot, *y];
            *pivot = new_pivot;
            *self.factor.inverse_pivots.get_unchecked_mut(col) = 1.0 / new_pivot;
            *y = new_y;
            *self.u.get_unchecked_mut(col) = 0.0;
            *self.v.get_unchecked_mut(col) = 0.0;
        }
    }

    /// Applies the rank-one update `u vᵀ` to the factor entries below the diagonal block of a panel
    /// (`K` adjacent columns). Returns the largest resulting magnitudes in `u` and `v`.
    ///
    /// # Safety
    /// The requirements of [`update_panel`](Self::update_panel) apply.
    #[inline(always)]
    unsafe fn update_tail<L: SimdVector, H: SimdVector, const K: usize>(
        &mut self,
        columns: &[Column; K],
        coefficients: &PanelCoefficients<K>,
    ) -> [f64; 2] {
        let end = columns[K - 1];
        let len = end.len as usize;
        // SAFETY: guaranteed by the caller. The row list of every column ends with these rows;
        // `lower`, `upper` and `undo` do not alias; and `undo.values` is large enough for the path.
        unsafe {
            let offset: [usize; K] =
                std::array::from_fn(|k| columns[k].start as usize + (K - 1 - k));
            let lower = self.factor.lower.as_mut_ptr();
            let upper = self.factor.upper.as_mut_ptr();
            let mut undo_pos = self.undo_len;
            let undo_values = self.undo.values.as_mut_ptr();
            let undo: [[*mut f64; 2]; K] = std::array::from_fn(|k| {
                let start = undo_pos + (K - 1 - k);
                let len = columns[k].len as usize;
                undo_pos += 2 * len;
                [undo_values.add(start), undo_values.add(start + len)]
            });
            self.undo_len = undo_pos;
            let tail = PanelTail::<K> {
                rows: self.structure.rows.as_ptr().add(end.rows as usize),
                u: self.u.as_mut_ptr(),
                v: self.v.as_mut_ptr(),
                lower: offset.map(|offset| lower.add(offset)),
                upper: offset.map(|offset| upper.add(offset)),
                undo,
            };
            let wide = tail.update::<L>(0, len, coefficients);
            let done = len / L::LANES * L::LANES;
            let half = tail.update::<H>(done, len, coefficients);
            let done = done + (len - done) / H::LANES * H::LANES;
            let rest = tail.update::<f64>(done, len, coefficients);
            [wide[0].max(half[0]).max(rest[0]), wide[1].max(half[1]).max(rest[1])]
        }
    }
}

/// Pointers to the factor entries below a panel (`K` adjacent columns of one supernode) and to
/// their slots in the undo log.
struct PanelTail<const K: usize> {
    rows: *const u32,
    u: *mut f64,
    v: *mut f64,
    lower: [*mut f64; K],
    upper: [*mut f64; K],
    undo: [[*mut f64; 2]; K],
}

impl<const K: usize> PanelTail<K> {
    /// Applies the rank-one update `u vᵀ` to the rows `from..len` below a panel of factor columns,
    /// in whole SIMD vectors, and leaves any remainder. Returns the largest resulting magnitudes in
    /// `u` and `v`.
    ///
    /// # Safety
    /// `u` and `v` must be valid at every index in `rows`, and all other pointers for `len`
    /// elements. The CPU must support `L`.
    #[inline(always)]
    unsafe fn update<L: SimdVector>(
        &self,
        from: usize,
        len: usize,
        coefficients: &PanelCoefficients<K>,
    ) -> [f64; 2] {
        let mut largest = [L::splat(0.0); 2];
        let mut i = from;
        // SAFETY: guaranteed by the caller.
        unsafe {
            while i + L::LANES <= len {
                let rows = self.rows.add(i);
                let mut u = L::gather(self.u, rows);
                let mut v = L::gather(self.v, rows);
                for k in 0..K {
                    let [lower_undo, upper_undo] = self.undo[k];
                    let old = L::load(self.lower[k].add(i));
                    u = u.sub(L::splat(coefficients.p[k]).mul(old));
                    old.store(lower_undo.add(i));
                    old.add(L::splat(coefficients.lower_factor[k]).mul(u))
                        .store(self.lower[k].add(i));
                    let old = L::load(self.upper[k].add(i));
                    v = v.sub(L::splat(coefficients.q[k]).mul(old));
                    old.store(upper_undo.add(i));
                    old.add(L::splat(coefficients.upper_factor[k]).mul(v))
                        .store(self.upper[k].add(i));
                }
                u.scatter(self.u, rows);
                v.scatter(self.v, rows);
                largest = [largest[0].max_abs(u), largest[1].max_abs(v)];
                i += L::LANES;
            }
        }
        [largest[0].reduce_max(), largest[1].reduce_max()]
    }
}

/// The per-column coefficients with which a panel (`K` adjacent columns of one supernode) updates
/// the rows below it. The module documentation defines `p` and `q`.
#[derive(Debug, Clone, Copy)]
struct PanelCoefficients<const K: usize> {
    p: [f64; K],
    q: [f64; K],
    lower_factor: [f64; K],
    upper_factor: [f64; K],
}

impl<const K: usize> Default for PanelCoefficients<K> {
    fn default() -> Self {
        let zeros = [0.0; K];
        Self { p: zeros, q: zeros, lower_factor: zeros, upper_factor: zeros }
    }
}

/// Why a rank-one update of a group of factor columns failed: a value overflowed, or a pivot would
/// shrink to nearly zero.
#[derive(Debug, Clone, Copy)]
enum FailureReason {
    Overflow,
    /// Updating the factorization would shrink a pivot to this fraction of its value, which loses
    /// too many digits.
    VanishingPivot(f64),
}
