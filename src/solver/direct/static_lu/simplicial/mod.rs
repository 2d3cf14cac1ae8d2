//! The kernel for very sparse factors: power grids, circuits and pipe networks. The target of every
//! operation is computed once, and a refactorization then works in place. The entries are `B` × `B`
//! blocks, with `B` = 1 or 2. A complex number is such a block too.
//!
//! The factorization is `L D Mᵀ`, and every supernode of its [`Pattern`] is one column. Eliminating
//! a column updates the entry `(b, a)` for each pair `a ≤ b` of its rows below the diagonal. The
//! index of that entry is the *target* of the pair.
//!
//! Source: Gustavson, Liniger and Willoughby, *Symbolic generation of an optimal Crout algorithm for
//! sparse systems of linear equations*, J. ACM 17 (1970).

mod inversion;

use std::ops::Range;
use std::sync::Arc;

use super::update::RankOne;
use super::{Entries, KernelBytes, Pivoting, Side};
use crate::analysis::SYMMETRY_ROUNDING;
use crate::direct::KernelError;
use crate::direct::ordering::Pattern;
use crate::sparse::huge_pages;
use crate::sparse::kernel::simd::{Quad, Simd, array};
use crate::sparse::view::{Field, MatrixView};

/// A small matrix, by columns.
type Block<const B: usize> = [[f64; B]; B];

#[derive(Debug, Clone)]
pub(super) struct Simplicial<const B: usize> {
    pattern: Arc<Pattern>,
    /// For each column and each pair `a ≤ b` of its rows, the index of entry `(b, a)`.
    targets: Arc<Vec<u32>>,
    /// The index of each value of `A` in the flattened `values`.
    slots: Arc<Vec<u32>>,
    /// `L` and then `M`, each in the order of the pattern, with `D⁻¹` and `D⁻ᵀ` as their diagonals. A
    /// last block receives the entries that are not factorized.
    values: Vec<Block<B>>,
    /// The nodes whose second unknown is padding.
    padded: Vec<u32>,
    /// Whether `L` also serves as `M`.
    pub is_symmetric: bool,
}

impl<const B: usize> Simplicial<B> {
    pub(crate) fn new(pattern: Arc<Pattern>, padded: Vec<u32>, is_symmetric: bool) -> Self {
        Self {
            pattern,
            targets: Arc::default(),
            slots: Arc::default(),
            values: vec![],
            padded,
            is_symmetric,
        }
    }

    fn target_count(&self) -> u64 {
        let lengths = self.pattern.starts().windows(2).map(|ends| u64::from(ends[1] - ends[0]));
        lengths.map(|len| len * (len - 1) / 2).sum()
    }

    /// Returns the memory for a matrix with `nonzeros` values.
    pub(crate) fn predict_bytes(&self, nonzeros: u64) -> KernelBytes {
        let value_bytes = 2 * size_of::<Block<B>>() as u64 * self.pattern.nodes().len() as u64;
        let index_bytes = size_of::<u32>() as u64 * (self.target_count() + nonzeros);
        KernelBytes { factor: value_bytes + index_bytes, workspace: 0 }
    }

    pub(crate) fn release(&mut self) {
        self.targets = Arc::default();
        self.slots = Arc::default();
        self.values = vec![];
    }

    /// Finds the slots of the `entries`. Returns `None` if one is outside the pattern.
    pub(crate) fn place(&mut self, entries: Entries) -> Option<()> {
        self.slots = Arc::new(self.find_slots(entries)?);
        Some(())
    }

    fn find_slots(&self, entries: Entries) -> Option<Vec<u32>> {
        let pattern = &*self.pattern;
        let len = self.pattern.nodes().len();
        // An entry that is not visited goes to the block after both sides.
        let unused_slot = (2 * len * B * B) as u32;
        let mut slots = vec![unused_slot; entries.count()];
        entries.try_for_each(|entry, row, col| {
            let is_upper = pattern.owners()[row / B] < pattern.owners()[col / B];
            let (row, col, side_start) =
                std::hint::select_unpredictable(is_upper, (col, row, len), (row, col, 0));
            let column = pattern.owners()[col / B] as usize;
            let block = side_start
                + pattern.starts()[column] as usize
                + pattern.find(column, (row / B) as u32)?;
            slots[entry] = ((block * B + col % B) * B + row % B) as u32;
            Some(())
        })?;
        Some(slots)
    }

    /// Lists the targets from the root down. The rows of a column are among those of its parent, so its
    /// targets are entries or targets of the parent.
    fn find_targets(&self) -> Vec<u32> {
        let pattern = &*self.pattern;
        let mut targets = vec![0; self.target_count() as usize];

        // Where the targets of each column start, and the index of each row in the parent's list.
        let mut offsets = vec![targets.len(); pattern.count() + 1];
        let mut indices_in_parent = vec![];

        for column in (0..pattern.count()).rev() {
            let rows = &pattern.list(column)[1..];
            offsets[column] = offsets[column + 1] - rows.len() * (rows.len() + 1) / 2;
            if rows.is_empty() {
                continue;
            }

            let parent = pattern.parents()[column] as usize;
            let parent_nodes = pattern.list(parent);
            let mut index = 0;
            indices_in_parent.clear();
            indices_in_parent.extend(rows.iter().map(|&row| {
                while parent_nodes[index] != row {
                    index += 1;
                }
                index
            }));

            // The first row is the parent itself, so its pairs are entries of that column.
            let mut next = offsets[column];
            for &b in &indices_in_parent {
                targets[next] = pattern.starts()[parent] + b as u32;
                next += 1;
            }
            // The parent has every other pair too. Its targets are a packed triangle, where
            // `(a, a)` is at `diagonal`.
            for (position, &a) in indices_in_parent.iter().enumerate().skip(1) {
                let diagonal = offsets[parent] + (a - 1) * parent_nodes.len() - a * (a - 1) / 2;
                for &b in &indices_in_parent[position..] {
                    targets[next] = targets[diagonal + b - a];
                    next += 1;
                }
            }
        }
        targets
    }

    /// Factorizes `matrix`, whose pattern was [placed](Self::place).
    pub(crate) fn factorize(
        &mut self,
        matrix: MatrixView,
        pivoting: &Pivoting,
    ) -> Result<(), KernelError> {
        let len = self.pattern.nodes().len();
        if self.values.is_empty() {
            self.targets = Arc::new(self.find_targets());
            self.values = huge_pages::with_capacity(2 * len + 1);
        }

        self.values.clear();
        self.values.resize(2 * len + 1, [[0.0; B]; B]);
        let scalars = self.values.as_flattened_mut().as_flattened_mut();
        for (&slot, &value) in self.slots.iter().zip(matrix.values()) {
            scalars[slot as usize] = value;
        }
        if matrix.field() == Field::Complex {
            self.complete_complex_blocks();
        }
        // A padding unknown gets the pivot 1.
        for column in self.padded.iter().map(|&node| self.pattern.owners()[node as usize]) {
            self.values[self.pattern.starts()[column as usize] as usize][B - 1][B - 1] = 1.0;
        }

        Simd::run(
            #[inline(always)]
            |simd| {
                if B == 1 {
                    self.copy_diagonal_to_upper();
                }
                self.is_symmetric = B == 1 && self.has_equal_sides();
                if B == 1 && self.is_symmetric {
                    self.eliminate::<1>(simd, pivoting)
                } else {
                    self.eliminate::<2>(simd, pivoting)
                }
            },
        )
    }

    /// Derives the second column of each block `[[p, −q], [q, p]]`. The blocks of `M` are transposed.
    fn complete_complex_blocks(&mut self) {
        let (lower, upper) = self.values.split_at_mut(self.pattern.nodes().len());
        for block in lower {
            let p = block[0][0];
            let q = block[0][B - 1];
            *block = from_quad([p, q, -q, p]);
        }
        for block in upper {
            let p = block[0][0];
            let q = block[B - 1][0];
            *block = from_quad([p, -q, q, p]);
        }
    }

    /// Copies the diagonal of `A` from the side `L`, where it was placed, to the side `M`.
    #[inline(always)]
    fn copy_diagonal_to_upper(&mut self) {
        let (lower, upper) = self.values.split_at_mut(self.pattern.nodes().len());
        for &start in &self.pattern.starts()[..self.pattern.count()] {
            upper[start as usize] = lower[start as usize];
        }
    }

    /// Returns whether the scalar values of both sides are equal up to rounding.
    #[inline(always)]
    fn has_equal_sides(&self) -> bool {
        let (lower, upper) = self.values.split_at(self.pattern.nodes().len());
        let pairs = lower.iter().zip(upper).map(|(a, b)| (a[0][0], b[0][0]));
        pairs.fold(true, |all, (a, b)| all & ((a - b).abs() <= SYMMETRY_ROUNDING * a.abs()))
    }

    /// Overwrites the values of `A` with the factor, by right-looking elimination. With one side,
    /// `L` also serves as `M`.
    #[inline(always)]
    fn eliminate<const SIDES: usize>(
        &mut self,
        simd: Simd,
        pivoting: &Pivoting,
    ) -> Result<(), KernelError> {
        let starts = self.pattern.starts();
        let nodes = self.pattern.nodes();
        let len = nodes.len();
        let values = self.values[..2 * len].as_mut_ptr();
        let mut target = self.targets.as_ptr();

        for ends in starts.windows(2) {
            let start = ends[0] as usize;
            let end = ends[1] as usize;
            pivoting.check_cancelled()?;
            // SAFETY: the entries of a column and their targets are less than `len`, and
            // `find_targets` has listed one target for each pass of the innermost loop.
            unsafe {
                let sides = [values, values.add(len)];
                let inverse = invert(*values.add(start), nodes[start], pivoting)?;
                let inverses = [inverse, transpose(inverse)];
                for a in start + 1..end {
                    let scaled =
                        array!(side < SIDES => multiply(simd, *sides[side].add(a), inverses[side]));
                    for b in a..end {
                        for side in 0..SIDES {
                            let product = multiply(
                                simd,
                                *sides[side].add(b),
                                transpose(scaled[SIDES - 1 - side]),
                            );
                            subtract(simd, &mut *sides[side].add(*target as usize), product);
                        }
                        target = target.add(1);
                    }
                    (0..SIDES).for_each(|side| *sides[side].add(a) = scaled[side]);
                }
                (0..SIDES).for_each(|side| *sides[side].add(start) = inverses[side]);
            }
        }
        Ok(())
    }

    /// Returns the blocks of `D⁻¹`.
    pub(crate) fn inverse_pivots(&self) -> impl Iterator<Item = Block<B>> {
        self.pattern.starts()[..self.pattern.count()]
            .iter()
            .map(|&start| self.values[start as usize])
    }

    /// Calls `visit` with the two nodes and the first value of each block below the diagonal of `L`.
    pub(crate) fn for_each_lower_entry(&self, mut visit: impl FnMut(u32, u32, f64)) {
        let nodes = self.pattern.nodes();
        for range in (0..self.pattern.count()).map(|column| self.pattern.range(column)) {
            for entry in range.start + 1..range.end {
                visit(nodes[entry], nodes[range.start], self.values[entry][0][0]);
            }
        }
    }

    fn side(&self, side: Side) -> &[Block<B>] {
        let len = self.pattern.nodes().len();
        &self.values[if self.is_symmetric { 0 } else { side as usize * len }..][..len]
    }

    /// Substitutes forward with `side` in the columns `down`, and backward with the other side in the
    /// columns `up`.
    pub(crate) fn substitute<const K: usize>(
        &self,
        down: &[Range<usize>],
        up: &[Range<usize>],
        side: Side,
        x: &mut [[f64; K]],
    ) {
        let x = x.as_chunks_mut::<B>().0[..self.pattern.count()].as_mut_ptr();
        let starts = self.pattern.starts();
        let nodes = self.pattern.nodes().as_ptr();
        let lower = self.side(side).as_ptr();
        let upper = self.side(side.other()).as_ptr();

        // Most columns are short, and as long as the next. With a constant length, they need no
        // loop. The second rule therefore expands to one loop over consecutive columns for each
        // pattern of lengths.
        macro_rules! sweep {
            ($kernel:ident, $values:ident, $columns:expr) => {{
                let mut columns = $columns.map(|ends| (ends[0] as usize, (ends[1] - ends[0]) as usize));
                let mut next = columns.next();
                while next.is_some() {
                    sweep!($kernel, $values, columns, next: 2, 3, 4, 5, ..2 | 6..);
                }
            }};
            ($kernel:ident, $values:ident, $columns:ident, $next:ident: $($length:pat),*) => {$(
                while let Some((start, len @ $length)) = $next {
                    $kernel(nodes.add(start), $values.add(start), len, x);
                    $next = $columns.next();
                }
            )*};
        }

        // SAFETY: each side has one value per entry of the pattern, and `x` one per node.
        Simd::run(
            #[inline(always)]
            move |_| unsafe {
                for range in down {
                    sweep!(forward, lower, starts[range.start..=range.end].windows(2));
                }
                for range in up.iter().rev() {
                    sweep!(backward, upper, starts[range.start..=range.end].windows(2).rev());
                }
            },
        );
    }

    /// Adds the `terms`, each along its path to the root. Returns `None` if one is outside the
    /// pattern. [`super::update`] has the recurrences and their symbols.
    pub(crate) fn update(&mut self, terms: &mut [RankOne]) -> Option<()> {
        let pattern = &*self.pattern;
        let len = self.pattern.nodes().len();
        if !terms.iter().all(RankOne::is_symmetric) && self.is_symmetric {
            self.is_symmetric = false;
            self.values.copy_within(..len, len);
        }

        let sides = if self.is_symmetric { 1 } else { 2 };
        let mut spare = vec![];
        for term in terms {
            let (mut column, indices) = term.locate(pattern, B)?;
            // The vectors `u` and `v` of the term, in the rows of the current column.
            let mut vectors = vec![[[0.0; B]; 2]; pattern.list(column).len()];
            for (side, k) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                vectors[indices[k]][side][term.places[k] as usize % B] += term.vectors[side][k];
            }

            loop {
                let range = pattern.range(column);
                // `heads` is `p` and `q`, and `solved` is both divided by the pivot.
                let heads = vectors[0];
                let solved = array!(side < 2 => apply(self.values[side % sides * len + range.start], heads[side % sides]));
                let ratio = term.advance((0..B).map(|i| heads[sides - 1][i] * solved[0][i]).sum());

                for side in 0..sides {
                    let (inverse, rest) =
                        self.values[side * len..][range.clone()].split_first_mut()?;
                    let weights = solved[1 - side].map(|entry| term.alpha * entry);
                    // A 2 × 2 inverse is updated by the Sherman-Morrison formula.
                    *inverse = match B {
                        1 => [[inverse[0][0] * ratio; B]; B],
                        _ => {
                            array!(j < B => array!(i < B => inverse[j][i] - solved[side][i] * weights[j]))
                        }
                    };
                    for (entry, vector) in rest.iter_mut().zip(&mut vectors[1..]) {
                        let product = apply(*entry, heads[side]);
                        vector[side] = array!(i < B => vector[side][i] - product[i]);
                        *entry = array!(j < B => array!(i < B => entry[j][i] + vector[side][i] * weights[j]));
                    }
                }

                let is_root = range.len() == 1;
                if is_root {
                    break;
                }

                // The vectors move on to the rows of the parent, which include those of this
                // column.
                let mut rows = pattern.nodes()[range].iter().zip(&vectors).skip(1).peekable();
                column = pattern.parents()[column] as usize;
                let value = |node| {
                    rows.next_if(|&(row, _)| row == node)
                        .map_or([[0.0; B]; 2], |(_, vector)| *vector)
                };
                spare.clear();
                spare.extend(pattern.list(column).iter().map(value));
                std::mem::swap(&mut vectors, &mut spare);
            }
        }
        Some(())
    }
}

/// Subtracts one column, times its unknown, from the later rows of `x`.
///
/// # Safety
/// `nodes` and `values` must have `len ≥ 1` elements, and `x` one for each of these nodes.
#[inline(always)]
unsafe fn forward<const B: usize, const K: usize>(
    nodes: *const u32,
    values: *const Block<B>,
    len: usize,
    x: *mut [[f64; K]; B],
) {
    // SAFETY: see above.
    unsafe {
        let known = *x.add(*nodes as usize);
        for k in 1..len {
            let target = &mut *x.add(*nodes.add(k) as usize);
            let product = apply_lanes(*values.add(k), known);
            *target = array!(i < B => array!(lane < K => target[i][lane] - product[i][lane]));
        }
    }
}

/// Solves for the unknown of one column, whose later rows of `x` are known. It applies `D⁻¹` too.
///
/// # Safety
/// As for [`forward`].
#[inline(always)]
unsafe fn backward<const B: usize, const K: usize>(
    nodes: *const u32,
    values: *const Block<B>,
    len: usize,
    x: *mut [[f64; K]; B],
) {
    // SAFETY: see above.
    unsafe {
        let unknown = x.add(*nodes as usize);
        let mut sum = apply_lanes(transpose(*values), *unknown);
        // The rows that were solved last come last, so that the others need not wait for them.
        for k in (1..len).rev() {
            let product = apply_lanes(transpose(*values.add(k)), *x.add(*nodes.add(k) as usize));
            sum = array!(i < B => array!(lane < K => sum[i][lane] - product[i][lane]));
        }
        *unknown = sum;
    }
}

/// Returns `a x` for `K` vectors.
#[inline(always)]
fn apply_lanes<const B: usize, const K: usize>(a: Block<B>, x: [[f64; K]; B]) -> [[f64; K]; B] {
    array!(i < B => array!(lane < K => match B {
        1 => a[0][i] * x[0][lane],
        _ => a[0][i] * x[0][lane] + a[1][i] * x[1][lane],
    }))
}

#[inline(always)]
fn apply<const B: usize>(a: Block<B>, x: [f64; B]) -> [f64; B] {
    apply_lanes(a, x.map(|entry| [entry])).map(|[entry]| entry)
}

#[inline(always)]
fn transpose<const B: usize>(a: Block<B>) -> Block<B> {
    array!(j < B => array!(i < B => a[i][j]))
}

#[inline(always)]
fn from_quad<const B: usize>(quad: Quad) -> Block<B> {
    array!(j < B => array!(i < B => quad[2 * j + i]))
}

#[inline(always)]
fn multiply<const B: usize>(simd: Simd, a: Block<B>, b: Block<B>) -> Block<B> {
    if B == 1 {
        return [[a[0][0] * b[0][0]; B]; B];
    }
    let terms = array!(k < 2 => simd.mul([a[k][0], a[k][1], a[k][0], a[k][1]], [b[0][k], b[0][k], b[1][k], b[1][k]]));
    from_quad(simd.add(terms[0], terms[1]))
}

#[inline(always)]
fn subtract<const B: usize>(simd: Simd, a: &mut Block<B>, b: Block<B>) {
    match B {
        1 => a[0][0] -= b[0][0],
        _ => {
            *a = from_quad(
                simd.sub(array!(k < 4 => a[k / 2][k % 2]), array!(k < 4 => b[k / 2][k % 2])),
            )
        }
    }
}

/// Returns the inverse of the pivot `a` of `node`, or of its replacement if it is too small.
#[inline(always)]
fn invert<const B: usize>(
    mut a: Block<B>,
    node: u32,
    pivoting: &Pivoting,
) -> Result<Block<B>, KernelError> {
    pivoting.check_sign(node, a[0][0])?;
    if let Some(pivot) = pivoting.replacement(node, a[0]) {
        a = from_quad([pivot, 0.0, 0.0, pivot]);
    }
    let (determinant, adjugate) = match B {
        1 => (a[0][0], [1.0; 4]),
        _ => (a[0][0] * a[1][1] - a[0][1] * a[1][0], [a[1][1], -a[0][1], -a[1][0], a[0][0]]),
    };
    let scale = super::reciprocal(determinant)?;
    Ok(from_quad(array!(k < 4 => adjugate[k] * scale)))
}
