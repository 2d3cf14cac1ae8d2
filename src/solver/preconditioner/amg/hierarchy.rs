//! The levels: set up from `A` down to a matrix that is factorised, and run through as one V-cycle.
//!
//! A matrix that is not symmetric is restricted with the smoothed aggregates of its transpose. With its own
//! aggregates, coarse levels lose their stability under wind. With a wind of 2,000 on 270 × 270 cells BiCGStab then
//! made no progress in 60 iterations; now it takes 7.

use super::aggregation::{aggregate, thresholds};
use super::budget::MemoryBudget;
use super::coarsest::DenseFactor;
use super::cycle;
use super::error::AmgError;
use super::galerkin::triple_product;
use super::level_matrix::{LevelMatrix, SparseRows, Symmetry};
use super::prolongation::Transfer;
use crate::sparse::huge_pages;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::outcome::Work;

/// Entries above this size, beside a unit diagonal, are strong on level 0; half of it on the next, and so
/// on, because aggregation makes entries more alike.
const STRENGTH_THRESHOLD: f32 = 0.08;

const RELATIVE_THRESHOLD: f32 = 0.25;
const RELATIVE_THRESHOLD_GENERAL: f32 = 0.05;

/// The same for a matrix that is not symmetric: what a wind weakens in its face still counts.
const STRENGTH_THRESHOLD_GENERAL: f32 = 0.04;

/// A level of at most this many rows is factorised.
const MAX_DENSE_ROWS: usize = 256;

/// All levels together may have this many times the entries of `A`.
const MAX_OPERATOR_COMPLEXITY: u64 = 3;

/// A set-up takes about as long as this many products with `A`.
const SETUP_PASSES: u64 = 80;

/// A level, counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelSize {
    pub rows: usize,
    /// With the diagonal.
    pub entries: usize,
}

/// `z ≈ A⁻¹ r` as one V-cycle: a forward sweep of Gauss-Seidel on the way down, a backward one on the way
/// up, so that the cycle of a symmetric matrix is symmetric. Its bits depend on nothing but `A` and `r`.
#[derive(Debug)]
pub struct Hierarchy {
    /// `diag(A)^(−1/2)`, length n.
    scale: Vec<f64>,
    levels: Vec<Level>,
    /// Scratch of the length of the largest level.
    residual: Vec<f32>,
    /// What follows the last level, unless its rows are solved by smoothing alone.
    coarsest: Option<DenseFactor>,
    coarsest_b: Vec<f32>,
    coarsest_x: Vec<f32>,
    level_sizes: Vec<LevelSize>,
    memory_bytes: u64,
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    peak_bytes: u64,
}

#[derive(Debug)]
struct Level {
    matrix: LevelMatrix,
    /// To this level from the next.
    /// None where no level follows.
    transfers: Option<Transfers>,
    b: Vec<f32>,
    x: Vec<f32>,
}

/// The ways between a level and the next.
#[derive(Debug)]
struct Transfers {
    prolongation: Transfer,
    /// `Q`, whose transpose leads down; the prolongation for a symmetric matrix.
    restriction: Option<Transfer>,
}

impl Hierarchy {
    /// Sets the levels up for `A`, whose columns ascend within a row. About as much work as 30 products
    /// with `A`; the set-up never holds more than `max_memory_bytes` beyond `A`.
    ///
    /// # Errors
    /// See [`AmgError`]. A matrix may be unfit without being refused: then the drivers make no progress
    /// and say so.
    #[cfg(test)]
    pub fn build(
        rows: Rows<'_>,
        symmetry: Symmetry,
        max_memory_bytes: u64,
    ) -> Result<Self, AmgError> {
        Self::build_cancellable(rows, symmetry, max_memory_bytes, &CancelToken::new())
    }

    /// [`build`](Self::build), left off soon after `unwanted` is set.
    pub fn build_cancellable(
        rows: Rows<'_>,
        symmetry: Symmetry,
        max_memory_bytes: u64,
        cancel: &CancelToken,
    ) -> Result<Self, AmgError> {
        let mut budget = MemoryBudget::new(max_memory_bytes, cancel.clone());
        let (mut matrix, scale) = LevelMatrix::scaled(rows, symmetry, &mut budget)?;
        budget.reserve(8 * matrix.rows() as u64)?;
        let mut v: Vec<f64> = scale.iter().map(|scale| 1.0 / scale).collect();
        let mut level_sizes = vec![LevelSize::from_matrix(&matrix)];
        let max_entries = MAX_OPERATOR_COMPLEXITY * matrix.entries() as u64;
        let (strength, relative) = match symmetry {
            Symmetry::Symmetric => (STRENGTH_THRESHOLD, RELATIVE_THRESHOLD),
            Symmetry::General => (STRENGTH_THRESHOLD_GENERAL, RELATIVE_THRESHOLD_GENERAL),
        };
        let mut levels = vec![];
        let coarsest = loop {
            let depth = levels.len();
            if matrix.rows() <= MAX_DENSE_ROWS {
                let n = matrix.rows();
                budget.reserve(DenseFactor::predicted_bytes(n) + 8 * n as u64)?;
                let factor = DenseFactor::compute(&matrix, symmetry, depth)?;
                budget.release(matrix.bytes());
                break Some(factor);
            }
            let threshold = strength * 0.5_f32.powi(depth as i32);
            budget.reserve(8 * matrix.rows() as u64)?;
            let thresholds = thresholds(&matrix, threshold, relative);
            let aggregates = aggregate(&matrix, &v, &thresholds);
            if aggregates.count == 0 {
                levels.push(Level::new(matrix, None, &mut budget)?);
                break None;
            }
            let coarse_rows = aggregates.count;
            let smoothed = |matrix: &LevelMatrix, budget: &mut MemoryBudget| {
                let (by_rows, coarse_v) =
                    SparseRows::smoothed_prolongator(matrix, &aggregates, &v, &thresholds, budget)?;
                let bytes = SparseRows::bytes(coarse_rows, by_rows.cols.len());
                budget.reserve(bytes)?;
                let transfer = Transfer::from_rows(&by_rows, coarse_rows);
                Ok::<_, AmgError>((transfer, by_rows, coarse_v))
            };
            let (mut prolongation, by_rows, coarse_v) = smoothed(&matrix, &mut budget)?;
            let by_rows_bytes = SparseRows::bytes(by_rows.row_count(), by_rows.cols.len());
            let mut restriction = match symmetry {
                Symmetry::Symmetric => None,
                Symmetry::General => {
                    let transposed = matrix.transposed(&mut budget)?;
                    let (restriction, by_rows, coarse_v) = smoothed(&transposed, &mut budget)?;
                    budget.release(transposed.bytes() + 8 * coarse_v.len() as u64);
                    budget.release(SparseRows::bytes(by_rows.row_count(), by_rows.cols.len()));
                    Some(restriction)
                }
            };
            let finer_entries: u64 = level_sizes.iter().map(|size| size.entries as u64).sum();
            let check = |entries: u64| match finer_entries + entries > max_entries {
                true => {
                    let (level, limit) = (depth + 1, MAX_OPERATOR_COMPLEXITY);
                    Err(AmgError::ExcessiveFill { level, entries: finer_entries + entries, limit })
                }
                false => Ok(()),
            };
            let product = triple_product(
                &matrix,
                restriction.as_ref().unwrap_or(&prolongation),
                &by_rows,
                coarse_rows,
                &mut budget,
                check,
            )?;
            drop(by_rows);
            budget.release(by_rows_bytes);
            budget.release(16 * matrix.rows() as u64);
            let (coarse, coarse_scale) =
                LevelMatrix::from_product(&product, aggregates.count, depth + 1, &mut budget)?;
            budget.release(product.bytes() + 8 * coarse_scale.len() as u64);
            prolongation.scale_columns(&coarse_scale);
            if let Some(restriction) = &mut restriction {
                restriction.scale_columns(&coarse_scale);
            }
            v = std::iter::zip(coarse_v, coarse_scale).map(|(v, scale)| v / scale).collect();
            level_sizes.push(LevelSize::from_matrix(&coarse));
            let transfers = Some(Transfers { prolongation, restriction });
            levels.push(Level::new(matrix, transfers, &mut budget)?);
            matrix = coarse;
        };
        let coarsest_rows = match &coarsest {
            Some(factor) => factor.rows(),
            None => 0,
        };
        budget.release(8 * v.len() as u64);
        let max_level_rows = levels.first().map_or(0, |level: &Level| level.x.len());
        budget.reserve(4 * max_level_rows as u64)?;
        Ok(Self {
            scale,
            levels,
            residual: huge_pages::filled(0.0, max_level_rows),
            coarsest,
            coarsest_b: vec![0.0; coarsest_rows],
            coarsest_x: vec![0.0; coarsest_rows],
            level_sizes,
            memory_bytes: budget.used_bytes(),
            peak_bytes: budget.peak_bytes(),
        })
    }

    /// What a hierarchy will hold, as [`predicted_peak_bytes`](Self::predicted_peak_bytes) predicts it.
    pub fn predicted_bytes(nonzeros: u64) -> u64 {
        nonzeros.saturating_mul(26).saturating_add(1 << 20)
    }

    /// What a set-up is expected to cost.
    pub fn build_work(nonzeros: u64) -> Work {
        let nonzeros = nonzeros.saturating_mul(SETUP_PASSES);
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// What a set-up will hold at its peak for a matrix of a grid or a similar graph with so many entries;
    /// other graphs may need more, up to the limit given to [`build`](Self::build), or be refused.
    pub fn predicted_peak_bytes(nonzeros: u64) -> u64 {
        nonzeros.saturating_mul(96).saturating_add(1 << 20)
    }

    /// `z = M⁻¹ r`; both of length n. Linear in `r` up to the rounding of f32, whatever the size of `r`.
    /// `z` is NaN where `r` is not finite.
    pub fn apply(&mut self, r: &[f64], z: &mut [f64]) {
        let n = self.scale.len();
        assert!(r.len() == n && z.len() == n, "vectors have the length of the matrix");
        let largest = max_abs_product(r, &self.scale);
        if largest == 0.0 {
            return z.fill(0.0);
        }
        if !largest.is_finite() {
            return z.fill(f64::NAN);
        }
        let (scale_down, scale_up) = power_of_two_scales(largest);
        let Self { scale, levels, residual, coarsest, coarsest_b, coarsest_x, .. } = self;
        let input = |i: usize| (r[i] * scale[i] * scale_down) as f32;
        if levels.is_empty() {
            for (i, b) in coarsest_b.iter_mut().enumerate() {
                *b = input(i);
            }
        }
        for depth in 0..levels.len() {
            let (finer, coarser) = levels.split_at_mut(depth + 1);
            let Level { matrix, transfers, b, x } = &mut finer[depth];
            match depth {
                0 => {
                    let load = |i: usize| {
                        b[i] = input(i);
                        b[i]
                    };
                    cycle::sweep_forward(matrix, load, x);
                }
                _ => cycle::sweep_forward(matrix, |i| b[i], x),
            }
            let coarse_b = coarser.first_mut().map_or(&mut *coarsest_b, |next| &mut next.b);
            if let Some(Transfers { prolongation, restriction }) = transfers {
                let residual = &mut residual[..x.len()];
                cycle::residual(matrix, x, residual);
                cycle::restrict(restriction.as_ref().unwrap_or(prolongation), residual, coarse_b);
            }
        }
        if let Some(factor) = coarsest {
            factor.solve(coarsest_b, coarsest_x);
        }
        for depth in (0..levels.len()).rev() {
            let (finer, coarser) = levels.split_at_mut(depth + 1);
            let Level { matrix, transfers, b, x } = &mut finer[depth];
            let coarse_x = coarser.first().map_or(&*coarsest_x, |next| &next.x);
            if let Some(transfers) = transfers {
                cycle::prolong(&transfers.prolongation, coarse_x, x);
            }
            match depth {
                0 => cycle::sweep_backward(matrix, b, x, |i, x| {
                    z[i] = f64::from(x) * scale[i] * scale_up;
                }),
                _ => cycle::sweep_backward(matrix, b, x, |_, _| {}),
            }
        }
        if levels.is_empty() {
            for (i, z) in z.iter_mut().enumerate() {
                *z = f64::from(coarsest_x[i]) * scale[i] * scale_up;
            }
        }
    }

    /// The levels from `A` down.
    pub fn level_sizes(&self) -> &[LevelSize] {
        &self.level_sizes
    }

    /// Entries of all levels over those of `A`.
    pub fn operator_complexity(&self) -> f64 {
        let entries: usize = self.level_sizes.iter().map(|size| size.entries).sum();
        entries as f64 / self.level_sizes[0].entries as f64
    }

    /// The work of one [`apply`](Self::apply).
    pub fn apply_work(&self) -> Work {
        let level = |level: &Level| {
            let transfers = level.transfers.as_ref();
            2 * level.matrix.entries() + transfers.map_or(0, Transfers::entries)
        };
        let entries: usize = self.levels.iter().map(level).sum();
        let entries = (entries + self.coarsest_b.len().pow(2) + 2 * self.scale.len()) as u64;
        Work { nonzeros: entries, flops: 2 * entries }
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Bytes that the set-up held at its peak.
    #[cfg(test)]
    pub fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }
}

impl Level {
    fn new(
        matrix: LevelMatrix,
        transfers: Option<Transfers>,
        budget: &mut MemoryBudget,
    ) -> Result<Self, AmgError> {
        let n = matrix.rows();
        budget.reserve(8 * n as u64)?;
        let (b, x) = (huge_pages::filled(0.0, n), huge_pages::filled(0.0, n));
        Ok(Self { matrix, transfers, b, x })
    }
}

impl Transfers {
    /// Entries that a cycle reads.
    fn entries(&self) -> usize {
        let restriction = self.restriction.as_ref().unwrap_or(&self.prolongation);
        self.prolongation.rows.cols.len() + restriction.rows.cols.len()
    }
}

impl LevelSize {
    fn from_matrix(matrix: &LevelMatrix) -> Self {
        Self { rows: matrix.rows(), entries: matrix.entries() }
    }
}

/// `max |rᵢ sᵢ|`, NaN when any is.
fn max_abs_product(r: &[f64], s: &[f64]) -> f64 {
    // Without the sign, bit patterns are ordered as the numbers are, with NaN above infinity.
    let bits = |r: f64, s: f64| (r * s).to_bits() & !(1 << 63);
    let mut lanes = [0_u64; 4];
    let ((r, r_rest), (s, s_rest)) = (r.as_chunks::<4>(), s.as_chunks::<4>());
    for (r, s) in r.iter().zip(s) {
        for lane in 0..4 {
            lanes[lane] = lanes[lane].max(bits(r[lane], s[lane]));
        }
    }
    let rest = r_rest.iter().zip(s_rest).map(|(&r, &s)| bits(r, s));
    f64::from_bits(lanes.into_iter().chain(rest).max().unwrap_or(0))
}

/// A power of two that brings `largest` near 1, and its inverse.
fn power_of_two_scales(largest: f64) -> (f64, f64) {
    let exponent = (largest.to_bits() >> 52) as i32 - 1023;
    let exponent = exponent.clamp(-1022, 1022);
    let power = |exponent: i32| f64::from_bits(((exponent + 1023) as u64) << 52);
    (power(-exponent), power(exponent))
}
