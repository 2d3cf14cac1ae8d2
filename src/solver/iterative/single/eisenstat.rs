//! CG with symmetric Gauss-Seidel in Eisenstat's form, for well-conditioned symmetric M-matrices.
//!
//! `L`, `D` and `U` are the lower triangle, the diagonal and the upper triangle of `A`. The method is CG on
//! the *transformed* matrix `(D + L)⁻¹ A (D + U)⁻¹` with the preconditioner `D`, so one iteration reads `A`
//! once.
//!
//! Rows are sorted by the colors of a graph coloring, which makes those of a block independent. A
//! grounded Laplacian has one tiny eigenvalue for each connected component; the constant vectors of
//! the components are an additive coarse space that removes them.
//!
//! Source: Eisenstat, SIAM J. Sci. Stat. Comput. 2 (1981); Nicolaides, SIAM J. Numer. Anal. 24
//! (1987); for the replaced residual, van der Vorst and Ye, SIAM J. Sci. Comput. 22 (2000).

use super::matrix::{CycleCorrection, GROUP_KEYS, LANES, Layout, SlicedMatrix};
use super::{EntryEdit, Estimate, SetupError, Squares, total};
use crate::sparse::csr::Rows;
use crate::sparse::floating;
use crate::sparse::iterate::Problem;
use crate::sparse::kernel::simd::{Lanes, Simd};

const LOWER: usize = 0;
const UPPER: usize = 1;

/// Number of classes by which the lengths of a row in each triangle are sorted.
const LENGTH_CLASSES: u32 = 32;

/// Short rows are classified by their length, and long ones by this offset plus its logarithm.
const LOG_CLASS_OFFSET: u32 = 16;

/// Number of vectors for which the setup requires memory.
const RESERVED_VECTORS: usize = 8;

/// A new cycle discards the search direction if `rᵀ D r` exceeds this multiple of the value that
/// the recurrence gave.
const MAX_DRIFT: f64 = 2.0;

#[derive(Debug, Clone)]
pub(super) struct Eisenstat {
    matrix: SlicedMatrix<2>,
    /// The component of each row.
    labels: Vec<u32>,
    components: Vec<Component>,
    /// Whether `A` has changed since the vectors of the components were computed.
    is_edited: bool,
    vectors: Vectors,
    /// `rᵀ D r`, and the same for the previous iteration with its coarse part.
    square: f64,
    rho: f64,
}

#[derive(Debug, Clone)]
struct Vectors {
    /// The transformed residual.
    r: Vec<Lanes>,
    /// The transformed search direction.
    p: Vec<Lanes>,
    /// `(D + U)⁻¹ p`.
    t: Vec<Lanes>,
    /// The vector for which `t + q` is the transformed product.
    q: Vec<Lanes>,
    /// The solution.
    d: Vec<Lanes>,
}

impl Vectors {
    fn zeros(layout: &Layout) -> Self {
        Self {
            r: layout.zeros(),
            p: layout.zeros(),
            t: layout.zeros(),
            q: layout.zeros(),
            d: layout.zeros(),
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Component {
    /// `1ᵀ A 1` for the constant vector `1` of the component.
    energy: f64,
    /// The nonzero blocks of `(D + U) 1`.
    vector: Vec<(u32, Lanes)>,
    /// Its coefficient in the preconditioned residual.
    weight: f64,
}

impl Eisenstat {
    pub(crate) fn new(problem: &Problem) -> Result<Self, SetupError> {
        let rows = problem.rows;
        let n = problem.order();

        let colors = greedy_colors(rows);
        let mut lengths = vec![[0; 2]; n];
        let mut sums = vec![0.0; n];
        let mut is_coloring_proper = true;
        rows.for_each_row(0..n, |row, cols, values| {
            let row_color = colors[row];
            let mut lower = 0;
            let mut upper = 0;
            for color in cols.iter().map(|&col| colors[col as usize]) {
                lower += u32::from(color < row_color);
                upper += u32::from(color > row_color);
            }
            is_coloring_proper &= (lower + upper + 1) as usize == cols.len();
            lengths[row] = [lower, upper];
            sums[row] = values.iter().sum();
        });
        if !is_coloring_proper {
            return Err(SetupError::Pattern);
        }

        let class = |length: u32| {
            length.min(LOG_CLASS_OFFSET + (length | 1).ilog2()).min(LENGTH_CLASSES - 1)
        };
        let keys = colors.iter().zip(&lengths);
        let keys = keys.map(|(color, &[lower, upper])| {
            color * GROUP_KEYS + LENGTH_CLASSES * class(lower) + class(upper)
        });
        let layout = Layout::new(keys.collect(), |_| ());
        let matrix = SlicedMatrix::new(problem, layout, |row| lengths[row], RESERVED_VECTORS)?;

        // Number the components. The root of each is its first row, so its label is set before the others.
        let mut labels = floating::component_roots(rows);
        let mut components = vec![];
        for row in 0..n {
            let root = labels[row] as usize;
            if root == row {
                labels[row] = components.len() as u32;
                components.push(Component::default());
            } else {
                labels[row] = labels[root];
            }
            components[labels[row] as usize].energy += sums[row];
        }

        let vectors = Vectors::zeros(&matrix.layout);
        Ok(Self { matrix, labels, components, is_edited: true, vectors, square: 0.0, rho: 0.0 })
    }

    /// Sets an entry, unless it joins two components or two rows of one block.
    pub(crate) fn set(&mut self, edit: EntryEdit) -> bool {
        let EntryEdit { row, col, old, value, .. } = edit;
        self.components[self.labels[row] as usize].energy += value - old;
        self.is_edited = true;
        self.labels[row] == self.labels[col]
            && (row == col || self.matrix.layout.block(row) != self.matrix.layout.block(col))
            && self.matrix.set(edit)
    }

    /// Computes the [`Component::vector`] of every component.
    fn transform_constants(&mut self) {
        let Self { matrix, labels, components, .. } = self;
        let minus_ones = vec![[-1.0; LANES]; matrix.diagonal.len()];
        for component in components.iter_mut() {
            component.vector.clear();
        }
        for (block, rows) in matrix.layout.rows.chunks(LANES).enumerate() {
            let diagonal = matrix.diagonal[block];
            let sums = matrix.subtract_product(Simd::Portable, diagonal, block, UPPER, &minus_ones);
            for (lane, &row) in rows.iter().enumerate().filter(|&(_, &row)| row != u32::MAX) {
                let vector = &mut components[labels[row as usize] as usize].vector;
                if vector.last().is_none_or(|&(last_block, _)| last_block != block as u32) {
                    vector.push((block as u32, [0.0; LANES]));
                }
                let (_, values) = vector.last_mut().expect("the block is there");
                values[lane] = sums[lane];
            }
        }
    }

    /// Starts a cycle. The search direction of the last one, which began with `last_norm`, is
    /// retained unless its recurrence has drifted from this residual.
    pub(crate) fn load(&mut self, residual: &[f64], norm: f64, last_norm: Option<f64>) {
        if std::mem::take(&mut self.is_edited) {
            self.transform_constants();
        }
        // An iteration that has overflowed leaves NaN in the padding too.
        if !self.square.is_finite() {
            self.vectors = Vectors::zeros(&self.matrix.layout);
            self.square = 0.0;
            return self.load(residual, norm, None);
        }

        let matrix = &self.matrix;
        let r = &mut self.vectors.r[..];
        matrix.layout.load(residual, norm, r);
        self.vectors.d.fill([0.0; LANES]);

        let square = Simd::run(
            #[inline(always)]
            move |simd| {
                let mut square = [0.0; LANES];
                for (i, diagonal) in matrix.diagonal.iter().enumerate() {
                    let sum = matrix.subtract_product(simd, r[i], i, LOWER, r);
                    r[i] = simd.div8(sum, *diagonal);
                    square = simd.add_product8(square, sum, r[i]);
                }
                total(square)
            },
        );

        let growth = last_norm
            .map(|last_norm| last_norm / norm)
            .filter(|growth| square <= MAX_DRIFT * growth * growth * self.square);
        if growth.is_none() {
            self.vectors.p.fill([0.0; LANES]);
        }
        self.square = square;
        // An infinite `rho` makes the next `β` zero.
        self.rho = growth.map_or(f64::INFINITY, |growth| growth * self.rho);
    }

    pub(crate) fn correction(&self, norm: f64) -> CycleCorrection<'_> {
        self.matrix.layout.correction(&self.vectors.d, norm)
    }

    pub(crate) fn step(&mut self) -> Estimate {
        Simd::run(
            #[inline(always)]
            |simd| {
                self.next_direction(simd);
                let alpha = self.rho / self.multiply(simd);
                self.advance(simd, [alpha as f32; LANES])
            },
        )
    }

    /// Computes `p = D r + β p`, and adds the coarse correction of each component.
    #[inline(always)]
    fn next_direction(&mut self, simd: Simd) {
        let r = &self.vectors.r[..];
        let p = &mut self.vectors.p[..];
        let mut rho = self.square;
        for Component { energy, vector, weight } in &mut self.components {
            let mut sum = [0.0; LANES];
            for (block, values) in &*vector {
                sum = simd.add_product8(sum, *values, r[*block as usize]);
            }
            let along = total(sum);
            *weight = if *energy > 0.0 { along * self.matrix.layout.scale / *energy } else { 0.0 };
            rho += *weight * along;
        }
        let beta = [(rho / self.rho) as f32; LANES];
        self.rho = rho;
        for ((p, r), diagonal) in p.iter_mut().zip(r).zip(&self.matrix.diagonal) {
            *p = simd.add_product8(simd.mul8(*diagonal, *r), beta, *p);
        }
        for Component { vector, weight, .. } in &self.components {
            let weight = [*weight as f32; LANES];
            for (block, values) in vector {
                p[*block as usize] = simd.add_product8(p[*block as usize], weight, *values);
            }
        }
    }

    /// Computes `t` and `q`, and returns the curvature `pᵀ (t + q)`.
    #[inline(always)]
    fn multiply(&mut self, simd: Simd) -> f64 {
        let matrix = &self.matrix;
        let p = &self.vectors.p[..];
        let t = &mut self.vectors.t[..];
        let q = &mut self.vectors.q[..];
        let mut curvature = [0.0; LANES];
        for (i, (diagonal, p)) in matrix.diagonal.iter().zip(p).enumerate().rev() {
            t[i] = simd.div8(matrix.subtract_product(simd, *p, i, UPPER, t), *diagonal);
        }
        for (i, ((diagonal, p), t)) in matrix.diagonal.iter().zip(p).zip(&*t).enumerate() {
            let product = simd.div8(matrix.subtract_product(simd, *p, i, LOWER, q), *diagonal);
            q[i] = simd.sub8(product, *t);
            curvature = simd.add_product8(curvature, *p, product);
        }
        total(curvature)
    }

    #[inline(always)]
    fn advance(&mut self, simd: Simd, alpha: Lanes) -> Estimate {
        let diagonal = &self.matrix.diagonal[..];
        let r = &mut self.vectors.r[..diagonal.len()];
        let t = &self.vectors.t[..diagonal.len()];
        let q = &self.vectors.q[..diagonal.len()];
        let d = &mut self.vectors.d[..diagonal.len()];
        let mut square = [0.0; LANES];
        let mut squares = Squares::default();
        for (i, diagonal) in diagonal.iter().enumerate() {
            d[i] = simd.add_product8(d[i], alpha, t[i]);
            r[i] = simd.sub8(r[i], simd.mul8(alpha, simd.add8(t[i], q[i])));
            let residual = simd.mul8(*diagonal, r[i]);
            square = simd.add_product8(square, residual, r[i]);
            squares = squares.including(simd, residual);
        }
        self.square = total(square);
        // The true residual is `(D + L) r`, whose norm is within a few percent of that of `D r`.
        Estimate::from_squares(squares)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let coarse: usize =
            self.components.iter().map(|component| 40 + 36 * component.vector.capacity()).sum();
        self.matrix.memory_bytes() + 6 * 32 * self.matrix.diagonal.len() + coarse
    }
}

/// Gives each row the first color that none of the earlier rows among its columns has. O(nnz).
fn greedy_colors(rows: Rows) -> Vec<u32> {
    // Color 0 stands for none. `taken` has the last row for which each color was ruled out.
    let mut colors = vec![0; rows.count()];
    let mut taken = vec![usize::MAX];
    for row in 0..rows.count() {
        rows.cols(row).iter().for_each(|&col| taken[colors[col as usize] as usize] = row);
        let color = (1..taken.len()).find(|&color| taken[color] != row).unwrap_or(taken.len());
        if color == taken.len() {
            taken.push(row);
        }
        colors[row] = color as u32;
    }
    colors
}
