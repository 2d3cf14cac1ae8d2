//! The multigrid hierarchy: its setup, from `A` down to a dense coarsest level, and the V-cycle.
//!
//! For a nonsymmetric matrix, the restriction is smoothed with the transpose. Reusing the
//! prolongator makes the coarse levels unstable under strong convection: at a velocity of 2,000 on
//! 270 × 270 cells, BiCGStab then makes no progress in 60 iterations, whereas it converges in 7
//! with the transpose.

use super::aggregation::{aggregate, thresholds};
use super::budget::MemoryBudget;
use super::coarsest::DenseFactor;
use super::cycle;
use super::error::AmgError;
use super::galerkin::triple_product;
use super::level_matrix::{LevelMatrix, SparseRows, Symmetry};
use super::prolongation::Transfer;
use crate::sparse::csr::Rows;
use crate::sparse::huge_pages;
use crate::types::cancel::CancelToken;
use crate::types::outcome::Work;

/// Magnitude, relative to the unit diagonal, that an entry of a symmetric matrix must exceed to be
/// a strong connection on level 0. It is halved on each coarser level, because aggregation makes
/// the entries more uniform.
const STRENGTH_THRESHOLD: f32 = 0.08;

/// Factor by which the absolute strength threshold shrinks on each coarser level.
const STRENGTH_DECAY: f32 = 0.5;

/// In a symmetric matrix, an entry must exceed this fraction of its row's largest off-diagonal
/// magnitude to be a strong connection, along which multigrid groups unknowns.
const RELATIVE_THRESHOLD: f32 = 0.25;
/// In a nonsymmetric matrix, an entry must exceed this fraction of its row's largest off-diagonal
/// magnitude to be a strong connection, along which multigrid groups unknowns.
const RELATIVE_THRESHOLD_GENERAL: f32 = 0.05;

/// Magnitude, relative to the unit diagonal, that an entry of a nonsymmetric matrix must exceed to
/// be a strong connection on multigrid level 0. It is lower than for symmetric ones so that
/// couplings weakened by convection remain strong.
const STRENGTH_THRESHOLD_GENERAL: f32 = 0.04;

/// A multigrid level with at most this many rows becomes the coarsest: it is factorized as a dense
/// matrix instead of coarsened.
const MAX_DENSE_ROWS: usize = 256;

/// Limit on the total matrix entries of all multigrid levels, as a multiple of the entries of `A`.
/// Beyond it, the setup fails.
const MAX_OPERATOR_COMPLEXITY: u64 = 3;

/// Approximate time to build a multigrid hierarchy, in matrix-vector products.
const SETUP_PASSES: u64 = 80;

/// Predicted size of a finished hierarchy, in bytes per entry of `A`.
const BYTES_PER_ENTRY: u64 = 26;

/// Predicted peak memory of the setup, in bytes per entry of `A`.
const PEAK_BYTES_PER_ENTRY: u64 = 96;

/// Bytes that are added to each memory prediction, whatever the size of `A`.
const FIXED_BYTES: u64 = 1 << 20;

/// The numbers of rows and stored entries of the matrix on one multigrid level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LevelSize {
    pub rows: usize,
    /// Number of entries in the matrix of one multigrid level, including the diagonal.
    pub entries: usize,
}

/// A multigrid hierarchy that computes `z ≈ A⁻¹ r` with one V-cycle.
///
/// Pre-smoothing is a forward Gauss-Seidel sweep and post-smoothing a backward one, so the cycle is
/// symmetric if `A` is. The same `A` and `r` always give a bit-identical result.
#[derive(Debug, Clone)]
pub(crate) struct Hierarchy {
    /// The factors `1 / √aᵢᵢ`, one per row, that scale `A` symmetrically to a unit diagonal.
    scale: Vec<f64>,
    levels: Vec<Level>,
    /// Scratch vector for each level's residual during a multigrid V-cycle, with the length of the
    /// finest level.
    residual: Vec<f32>,
    /// Factorization of the coarsest level. `None` if the last of `levels` is solved by smoothing
    /// alone.
    coarsest: Option<DenseFactor>,
    coarsest_b: Vec<f32>,
    coarsest_x: Vec<f32>,
    level_sizes: Vec<LevelSize>,
    memory_bytes: u64,
}

#[derive(Debug, Clone)]
struct Level {
    matrix: LevelMatrix,
    /// Transfer operators to and from the next coarser level; `None` if there is none.
    transfers: Option<Transfers>,
    b: Vec<f32>,
    x: Vec<f32>,
}

/// The prolongation and restriction between a level and the next coarser one.
#[derive(Debug, Clone)]
struct Transfers {
    prolongation: Transfer,
    /// The transpose of the restriction operator. `None` for a symmetric matrix, where it equals
    /// `prolongation`.
    restriction: Option<Transfer>,
}

/// A smoothed prolongator, stored both by columns and by rows.
struct Smoothed {
    transfer: Transfer,
    by_rows: SparseRows,
    /// The near-null-space vector of the coarse level.
    coarse_v: Vec<f64>,
}

impl Hierarchy {
    /// Builds the hierarchy for `A`, whose rows must have sorted columns, and returns early once
    /// `cancel` is set. Does about as much work as 30 matrix-vector products, and never uses more
    /// than `max_memory_bytes` in addition to `A`.
    ///
    /// # Errors
    /// See [`AmgError`]. Not every unsuitable matrix is rejected here; the outer method then
    /// reports stagnation.
    pub(crate) fn build_cancellable(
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

            let threshold = strength * STRENGTH_DECAY.powi(depth as i32);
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
                Ok::<_, AmgError>(Smoothed { transfer, by_rows, coarse_v })
            };
            let Smoothed { transfer: mut prolongation, by_rows, coarse_v } =
                smoothed(&matrix, &mut budget)?;
            let by_rows_bytes = SparseRows::bytes(by_rows.row_count(), by_rows.cols.len());
            let mut restriction = match symmetry {
                Symmetry::Symmetric => None,
                Symmetry::General => {
                    let transposed = matrix.transposed(&mut budget)?;
                    let Smoothed { transfer: restriction, by_rows, coarse_v } =
                        smoothed(&transposed, &mut budget)?;
                    budget.release(transposed.bytes() + 8 * coarse_v.len() as u64);
                    budget.release(SparseRows::bytes(by_rows.row_count(), by_rows.cols.len()));
                    Some(restriction)
                }
            };

            let finer_entries: u64 = level_sizes.iter().map(|size| size.entries as u64).sum();
            let check = |entries: u64| {
                if finer_entries + entries > max_entries {
                    let level = depth + 1;
                    let limit = MAX_OPERATOR_COMPLEXITY;
                    Err(AmgError::ExcessiveFill { level, entries: finer_entries + entries, limit })
                } else {
                    Ok(())
                }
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
        })
    }

    /// Returns the predicted size in bytes of a finished hierarchy for a grid-like matrix with
    /// `nonzeros` entries. Other graphs may need more.
    pub(crate) fn predicted_bytes(nonzeros: u64) -> u64 {
        nonzeros.saturating_mul(BYTES_PER_ENTRY).saturating_add(FIXED_BYTES)
    }

    /// Returns the predicted cost of building a multigrid hierarchy for a matrix with `nonzeros`
    /// entries.
    pub(crate) fn build_work(nonzeros: u64) -> Work {
        let nonzeros = nonzeros.saturating_mul(SETUP_PASSES);
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// Returns the predicted peak memory of the setup for a grid-like matrix with `nonzeros`
    /// entries. Other graphs may need more, up to the limit passed to
    /// [`build_cancellable`](Self::build_cancellable), or be rejected.
    pub(crate) fn predicted_peak_bytes(nonzeros: u64) -> u64 {
        nonzeros.saturating_mul(PEAK_BYTES_PER_ENTRY).saturating_add(FIXED_BYTES)
    }

    /// Computes `z = M⁻¹ r` for vectors of length n. The result is linear in `r` up to f32
    /// rounding, at any magnitude of `r`. Fills `z` with NaN if `r` is not finite.
    pub(crate) fn apply(&mut self, r: &[f64], z: &mut [f64]) {
        let n = self.scale.len();
        assert!(r.len() == n && z.len() == n, "`r` and `z` must have length n");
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

    /// Returns the numbers of rows and entries of each multigrid level, from `A` to the coarsest.
    pub(crate) fn level_sizes(&self) -> &[LevelSize] {
        &self.level_sizes
    }

    /// Returns the total entries of all levels divided by the entries of `A`.
    pub(crate) fn operator_complexity(&self) -> f64 {
        let entries: usize = self.level_sizes.iter().map(|size| size.entries).sum();
        entries as f64 / self.level_sizes[0].entries as f64
    }

    /// Returns the cost, in entries accessed and flops, of one multigrid V-cycle, as run by
    /// [`apply`](Self::apply).
    pub(crate) fn apply_work(&self) -> Work {
        let level = |level: &Level| {
            let transfers = level.transfers.as_ref();
            2 * level.matrix.entries() + transfers.map_or(0, Transfers::entries)
        };
        let entries: usize = self.levels.iter().map(level).sum();
        let entries = (entries + self.coarsest_b.len().pow(2) + 2 * self.scale.len()) as u64;
        Work { nonzeros: entries, flops: 2 * entries }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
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
        let b = huge_pages::filled(0.0, n);
        let x = huge_pages::filled(0.0, n);
        Ok(Self { matrix, transfers, b, x })
    }
}

impl Transfers {
    /// Returns the total entries of a level's prolongation and restriction matrices, which one
    /// multigrid V-cycle reads.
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

/// Returns `max |rᵢ sᵢ|`, or NaN if any product is NaN.
fn max_abs_product(r: &[f64], s: &[f64]) -> f64 {
    // With the sign bit cleared, floats sort like their bit patterns, with NaN above infinity.
    let bits = |r: f64, s: f64| (r * s).to_bits() & !(1 << 63);
    let mut lanes = [0_u64; 4];
    let (r, r_rest) = r.as_chunks::<4>();
    let (s, s_rest) = s.as_chunks::<4>();
    for (r, s) in r.iter().zip(s) {
        for lane in 0..4 {
            lanes[lane] = lanes[lane].max(bits(r[lane], s[lane]));
        }
    }
    let rest = r_rest.iter().zip(s_rest).map(|(&r, &s)| bits(r, s));
    f64::from_bits(lanes.into_iter().chain(rest).max().unwrap_or(0))
}

/// Returns the power of two that scales `largest` to about 1, and its reciprocal.
fn power_of_two_scales(largest: f64) -> (f64, f64) {
    let exponent = (largest.to_bits() >> 52) as i32 - 1023;
    let exponent = exponent.clamp(-1022, 1022);
    let power = |exponent: i32| f64::from_bits(((exponent + 1023) as u64) << 52);
    (power(-exponent), power(exponent))
}
