//! The multigrid hierarchy: its setup, from `A` down to a dense coarsest level, and the V-cycle.

use super::budget::MemoryBudget;
use super::coarsening::{Coarsening, Transfers};
use super::coarsest::DenseFactor;
use super::cycle;
use super::error::AmgError;
use super::level_matrix::{LevelMatrix, Symmetry};
use crate::sparse::csr::Rows;
use crate::sparse::huge_pages;
use crate::types::cancel::CancelToken;
use crate::types::outcome::Work;

/// A multigrid level with at most this many rows becomes the coarsest: it is factorized as a dense
/// matrix instead of coarsened.
const MAX_DENSE_ROWS: usize = 256;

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
        let budget = MemoryBudget::new(max_memory_bytes, cancel.clone());
        let (mut matrix, scale) = LevelMatrix::scaled(rows, symmetry, &budget)?;
        let mut coarsening = Coarsening::new(&matrix, &scale, symmetry, &budget)?;

        let mut levels = vec![];
        let mut level_sizes = vec![];
        let coarsest = loop {
            level_sizes.push(LevelSize::from_matrix(&matrix));
            if matrix.rows() <= MAX_DENSE_ROWS {
                break Some(factorize_coarsest(matrix, symmetry, levels.len(), &budget)?);
            }
            let Some((coarse, transfers)) = coarsening.coarsen(&matrix)? else {
                levels.push(Level::new(matrix, None, &budget)?);
                break None;
            };
            levels.push(Level::new(matrix, Some(transfers), &budget)?);
            matrix = coarse;
        };
        drop(coarsening);

        let coarsest_rows = coarsest.as_ref().map_or(0, DenseFactor::rows);
        let max_level_rows = levels.first().map_or(0, |level| level.x.len());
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
            if let Some(transfers) = transfers {
                let residual = &mut residual[..x.len()];
                cycle::residual(matrix, x, residual);
                cycle::restrict(transfers.restriction(), residual, coarse_b);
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
        budget: &MemoryBudget,
    ) -> Result<Self, AmgError> {
        let n = matrix.rows();
        budget.reserve(8 * n as u64)?;
        let b = huge_pages::filled(0.0, n);
        let x = huge_pages::filled(0.0, n);
        Ok(Self { matrix, transfers, b, x })
    }
}

impl LevelSize {
    fn from_matrix(matrix: &LevelMatrix) -> Self {
        Self { rows: matrix.rows(), entries: matrix.entries() }
    }
}

/// Replaces the matrix of the coarsest level by its factor, and reserves that level's two vectors.
fn factorize_coarsest(
    matrix: LevelMatrix,
    symmetry: Symmetry,
    depth: usize,
    budget: &MemoryBudget,
) -> Result<DenseFactor, AmgError> {
    let matrix = budget.adopt(matrix.bytes(), matrix);
    let n = matrix.rows();
    budget.reserve(DenseFactor::predicted_bytes(n) + 8 * n as u64)?;
    DenseFactor::compute(&matrix, symmetry, depth)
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
