//! A front: the dense matrix in which the columns of one supernode are eliminated.
//!
//! It has one *plane* for each side (`L`, `M`) and each part of its entries. A plane is a lower
//! triangle, stored as column-major strips that start at the diagonal. Small fronts have strips of
//! one panel. Large ones have wide strips, which faer updates in parallel, one product each.
//!
//! Within a strip of a large front, and throughout a small one, the elimination is left-looking: a
//! panel of four columns receives the updates of the earlier columns just before it is factorized.
//! A large front then updates all later strips. A [`Quad`] holds four consecutive rows of one
//! column.

use std::ops::Range;

use faer::linalg::matmul::matmul;
use faer::{Accum, MatMut, MatRef, Par};

use super::tree::Streams;
use super::{packing, panel_len};
use crate::direct::KernelError;
use crate::direct::ordering::Supernode;
use crate::direct::static_lu::{Pivoting, reciprocal};
use crate::sparse::kernel::simd::{Quad, Simd, array};
use crate::sparse::parallel;

/// A front is large from this many pivots and rows on. Its strips then have [`WIDE_STRIP`] columns.
const MIN_LARGE_PIVOTS: u32 = 16;
const MIN_LARGE_ROWS: u32 = 256;
const WIDE_STRIP: usize = 64;

/// The layout of a plane. `pivots` and `size` are multiples of 4, and `strip` is a power of 2.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    /// The number of empty rows and columns that complete the first panel.
    pub skip: usize,
    /// The end of the columns to eliminate.
    pivots: usize,
    /// The number of rows and of columns, including the empty ones.
    size: usize,
    /// The number of columns in a strip.
    strip: usize,
    /// The number of values in a plane.
    pub len: usize,
}

impl Shape {
    #[inline(always)]
    pub(crate) fn new(Supernode { width, below }: Supernode) -> Self {
        let is_large = width >= MIN_LARGE_PIVOTS && width + below >= MIN_LARGE_ROWS;
        let pivots = (width as usize).next_multiple_of(4);
        let strip = if is_large { WIDE_STRIP } else { 4 };
        let skip = pivots - width as usize;
        let size = pivots + below as usize;
        let shape = Self { skip, pivots, size, strip, len: 0 };
        Self { len: shape.column(0, size.saturating_sub(1)) + size, ..shape }
    }

    /// Returns the shape of the Schur complement on the stack.
    #[inline(always)]
    pub(crate) fn complement(self) -> Self {
        Self::new(Supernode { width: 0, below: (self.size - self.pivots) as u32 })
    }

    /// Returns the index that row 0 of `col` would have. It is a multiple of 4.
    #[inline(always)]
    pub(crate) fn column(self, plane: usize, col: usize) -> usize {
        let strip_start = col & !(self.strip - 1);
        // Each of the earlier strips is `strip` rows shorter than the one before it.
        let start = strip_start * (2 * self.size + self.strip - strip_start) / 2;
        plane * self.len + start + (col - strip_start) * (self.size - strip_start) - strip_start
    }
}

#[derive(Debug, Default)]
pub(super) struct Scratch {
    /// The index in the first plane and the pivot of each column that has been eliminated.
    columns: Vec<(usize, [f64; 2])>,
    terms: Vec<Term>,
    /// The right factor of a product, for each part.
    multiples: [Vec<Quad>; 2],
}

/// The index of a column, and its multiples for the four columns of a panel.
type Term = (usize, Quad);

/// Invariant: `values` has `sides · P` planes of the given shape.
pub(super) struct Front<'a, const P: usize> {
    values: &'a mut [f64],
    shape: Shape,
    sides: usize,
    scratch: &'a mut Scratch,
}

impl<'a, const P: usize> Front<'a, P> {
    #[inline(always)]
    pub(crate) fn zeroed(
        buffer: &'a mut [f64],
        shape: Shape,
        sides: usize,
        scratch: &'a mut Scratch,
    ) -> Self {
        let values = &mut buffer[..sides * P * shape.len];
        values.fill(0.0);
        scratch.columns.clear();
        Self { values, shape, sides, scratch }
    }

    #[inline(always)]
    pub(crate) fn set(&mut self, slot: usize, value: f64) {
        self.values[slot] = value;
    }

    /// Removes the Schur complement of a child from `stack`, and adds it at the rows and columns
    /// `indices`.
    ///
    /// # Safety
    /// The indices must be less than the number of nodes of this front.
    #[inline(always)]
    pub(crate) unsafe fn pop_complement(&mut self, stack: &mut Vec<f64>, indices: &[u32]) {
        let shape = self.shape;
        let tiles = indices.as_chunks::<4>().0;
        // A plane of `t` panels has strips of `4 t`, `4 (t − 1)`, … rows, so `8 t (t + 1)` values.
        let start = stack.len() - self.sides * P * 8 * tiles.len() * (tiles.len() + 1);
        let mut source = stack[start..].as_ptr();
        let values = self.values.as_mut_ptr();

        for plane in 0..self.sides * P {
            for (panel, cols) in tiles.iter().enumerate() {
                let rows = &tiles[panel..];
                let height = 4 * (tiles.len() - panel);
                let targets = array!(j < 4 => shape.column(plane, shape.skip + cols[j] as usize) + shape.skip);
                // SAFETY: the targets are in the plane, and the strips add up to the end of `stack`.
                unsafe {
                    for j in 0..4 {
                        for i in j..4 {
                            *values.add(targets[j] + cols[i] as usize) +=
                                *source.add(j * height + i);
                        }
                    }
                    for (tile, &rows) in rows.iter().enumerate().skip(1) {
                        for j in 0..4 {
                            let target = values.add(targets[j]);
                            let source = source.add(j * height + 4 * tile);
                            (0..4).for_each(|i| *target.add(rows[i] as usize) += *source.add(i));
                        }
                    }
                    source = source.add(4 * height);
                }
            }
        }

        stack.truncate(start);
    }

    /// Appends the Schur complement to `stack`, in strips of one panel.
    #[inline(always)]
    pub(crate) fn push_complement(&self, stack: &mut Vec<f64>) {
        let shape @ Shape { pivots, size, len, .. } = self.shape;
        for plane in 0..self.sides * P {
            match shape.strip {
                4 => stack.extend(&self.values[plane * len..][len - shape.complement().len..len]),
                _ => (pivots..size).for_each(|col| {
                    stack.extend(&self.values[shape.column(plane, col)..][col & !3..size])
                }),
            }
        }
    }

    /// Eliminates the first of the `nodes`, appends their panels to `streams`, and leaves the Schur
    /// complement.
    #[inline(always)]
    pub(crate) fn eliminate(
        &mut self,
        simd: Simd,
        nodes: &[u32],
        pivoting: &Pivoting,
        streams: &mut Streams,
    ) -> Result<(), KernelError> {
        let Shape { pivots, size, strip, .. } = self.shape;
        let mut start = 0;
        // A small front is eliminated in one step, and a large one strip by strip.
        let step = if strip == 4 { size } else { strip };
        while start < pivots {
            let end = size.min(start + step);
            for col in (start / 4..end / 4).map(|panel| 4 * panel) {
                pivoting.check_cancelled()?;
                if col > start {
                    self.update_panel(simd, col);
                }
                if col < pivots {
                    self.factorize_panel(simd, col, nodes, pivoting, streams)?;
                }
            }
            if end < size {
                self.update_strips(start..end, pivoting)?;
                self.scratch.columns.clear();
            }
            start = end;
        }
        Ok(())
    }

    /// Subtracts the columns of the scratch list from the panel that starts at `col`.
    #[inline(always)]
    fn update_panel(&mut self, simd: Simd, col: usize) {
        let shape = self.shape;
        let Scratch { columns, terms, .. } = &mut *self.scratch;
        let quads = self.values.as_chunks_mut::<4>().0;
        if terms.len() < P * columns.len() {
            terms.resize(P * columns.len(), Term::default());
        }
        let terms = &mut terms[..P * columns.len()];

        for plane in 0..self.sides * P {
            // The first plane of each side. The columns come from this one, and their multiples
            // from the other.
            let same_side = plane / P * P;
            let opposite_side = (self.sides - 1 - plane / P) * P;
            for (terms, &(column, pivot)) in terms.as_chunks_mut::<P>().0.iter_mut().zip(&*columns)
            {
                let entries = array!(part < P => quads[((opposite_side + part) * shape.len + column + col) / 4]);
                let multiples = multiples(simd, entries, pivot, plane % P);
                for part in 0..P {
                    terms[part] = ((same_side + part) * shape.len + column, multiples[part]);
                }
            }

            let targets = array!(j < 4 => shape.column(plane, col + j));
            let mut row = col;
            let values = quads.as_mut_ptr().cast::<f64>();
            // SAFETY: every column is followed by `size` values, and `size − col` is a multiple of 4.
            unsafe {
                while row + 8 <= shape.size {
                    subtract_terms::<2>(simd, values.add(row), targets, terms);
                    row += 8;
                }
                if row < shape.size {
                    subtract_terms::<1>(simd, values.add(row), targets, terms);
                }
            }
        }
    }

    /// Factorizes the panel that starts at `col`, and appends it to `streams`.
    #[inline(always)]
    fn factorize_panel(
        &mut self,
        simd: Simd,
        col: usize,
        nodes: &[u32],
        pivoting: &Pivoting,
        streams: &mut Streams,
    ) -> Result<(), KernelError> {
        let shape = self.shape;
        let sides = self.sides;
        let quads = self.values.as_chunks_mut::<4>().0;
        // The empty columns, which only the first panel has.
        let skipped = shape.skip.saturating_sub(col);
        let tiles = (shape.size - col) / 4;
        let start = shape.column(0, col);
        let height = shape.size - (col & !(shape.strip - 1));
        // The quad of column `j` in the first tile, which holds the diagonal.
        let index = |side, part, j| ((side * P + part) * shape.len + start + j * height + col) / 4;

        // The inverse pivots, and each side's first tile before its columns are divided by them.
        let mut inverses = [[0.0; P]; 4];
        let mut unscaled = [[[[0.0; 4]; P]; 4]; 2];
        for j in skipped..4 {
            let mut pivot = array!(part < P => quads[index(0, part, j)][j]);
            let node = nodes[col + j - shape.skip];
            pivoting.check_sign(node, pivot[0])?;
            if let Some(value) = pivoting.replacement(node, pivot) {
                pivot = array!(part < P => [value, 0.0][part]);
            }
            inverses[j] = invert(pivot)?;
            self.scratch.columns.push((start + j * height, [pivot[0], pivot[P - 1]]));
            (0..sides).for_each(|side| {
                unscaled[side][j] = array!(part < P => quads[index(side, part, j)])
            });
            for side in 0..sides {
                let column =
                    simd.product(unscaled[side][j], array!(part < P => [inverses[j][part]; 4]));
                (0..P).for_each(|part| quads[index(side, part, j)] = column[part]);
                for later in j + 1..4 {
                    let product = simd.product(
                        column,
                        array!(part < P => [unscaled[sides - 1 - side][j][part][later]; 4]),
                    );
                    for (part, product) in product.into_iter().enumerate() {
                        let target = &mut quads[index(side, part, later)];
                        *target = simd.sub(*target, product);
                    }
                }
            }
        }

        // Writes the triangle. Then eliminates each later tile, and writes it to both the front and
        // the stream.
        for (side, stream) in streams[..sides].iter_mut().enumerate() {
            let panel = stream.split_off_mut(..P * panel_len(4 - skipped, 4 * (tiles - 1)));
            let mut output = panel.expect("the stream has room for every panel").as_mut_ptr();
            let multiples = &unscaled[sides - 1 - side];
            let indices = array!(j < 4 => array!(part < P => index(side, part, j)));
            // SAFETY: the loops write one triangle and `tiles − 1` tiles, which is the length of
            // `panel`. Each column has `tiles` quads from its index on.
            unsafe {
                for i in skipped..4 {
                    for j in skipped..=i {
                        *output.cast() = if j == i {
                            inverses[i]
                        } else {
                            array!(part < P => quads[indices[j][part]][i])
                        };
                        output = output.add(P);
                    }
                }
                for tile in (1..tiles).map(|tile| quads.as_mut_ptr().add(tile)) {
                    let mut columns =
                        array!(j < 4 => array!(part < P => *tile.add(indices[j][part])));
                    for j in 0..4 {
                        if j >= skipped {
                            let column = simd
                                .product(columns[j], array!(part < P => [inverses[j][part]; 4]));
                            (0..P).for_each(|part| *tile.add(indices[j][part]) = column[part]);
                            *output.cast() = column;
                            output = output.add(4 * P);
                            for later in j + 1..4 {
                                let product = simd.product(
                                    column,
                                    array!(part < P => [multiples[j][part][later]; 4]),
                                );
                                columns[later] = array!(part < P => simd.sub(columns[later][part], product[part]));
                            }
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Subtracts the columns of the scratch list, which are in `strip`, from all later strips.
    fn update_strips(
        &mut self,
        strip: Range<usize>,
        pivoting: &Pivoting,
    ) -> Result<(), KernelError> {
        let Self { shape, sides, .. } = *self;

        // Each of the at most four planes is split after `strip`, into what is read and what is
        // written.
        let mut sources: [&[f64]; 4] = Default::default();
        let mut later: [&mut [f64]; 4] = Default::default();
        for (plane, values) in self.values.chunks_mut(shape.len).enumerate() {
            let (source, rest) = values.split_at_mut(shape.column(0, strip.end) + strip.end);
            sources[plane] = source;
            later[plane] = rest;
        }

        let mut targets =
            later.into_iter().take(sides * P).enumerate().flat_map(|(plane, mut rest)| {
                (strip.end..shape.size).step_by(WIDE_STRIP).map(move |first_col| {
                    let height = shape.size - first_col;
                    let width = WIDE_STRIP.min(height);
                    let values =
                        rest.split_off_mut(..height * width).expect("the strips fill the plane");
                    Strip {
                        plane,
                        first_col,
                        values: MatMut::from_column_major_slice_mut(values, height, width),
                    }
                })
            });

        // One product per part: the eliminated columns, times their pivots and the opposite side's
        // entries in the columns of the target.
        let columns = &self.scratch.columns[..];
        let update = |target: &mut Strip, scaled: &mut [Vec<Quad>; 2]| {
            pivoting.check_cancelled()?;
            packing::check_buffer()?;
            let same_side = &sources[target.plane / P * P..];
            let opposite_side = &sources[(sides - 1 - target.plane / P) * P..];
            let (height, width) = target.values.shape();
            scaled.iter_mut().for_each(Vec::clear);
            for &(column, pivot) in columns {
                for tile in (column + target.first_col) / 4..(column + target.first_col + width) / 4
                {
                    let entries = array!(part < P => opposite_side[part].as_chunks().0[tile]);
                    let multiples = multiples(Simd::Portable, entries, pivot, target.plane % P);
                    (0..P).for_each(|part| scaled[part].push(multiples[part]));
                }
            }
            for (source, scaled) in same_side.iter().zip(&scaled[..P]) {
                let (first_column, _) = columns[0];
                let source = &source[first_column + target.first_col..];
                let stride = shape.size - strip.start;
                let depth = columns.len();
                let left =
                    MatRef::from_column_major_slice_with_stride(source, height, depth, stride);
                let right = MatRef::from_row_major_slice(scaled.as_flattened(), depth, width);
                matmul(target.values.as_mut(), Accum::Add, left, right, -1.0, Par::Seq);
            }
            Ok(())
        };

        if shape.size - strip.end < MIN_LARGE_ROWS as usize || parallel::current_num_threads() == 1
        {
            let scaled = &mut self.scratch.multiples;
            return targets.try_for_each(|mut target| update(&mut target, scaled));
        }
        let buffer =
            |part| Vec::with_capacity(if part < P { WIDE_STRIP * WIDE_STRIP / 4 } else { 0 });
        let update = |mut target| update(&mut target, &mut std::array::from_fn(buffer));
        parallel::map(targets, update).into_iter().collect()
    }
}

/// The columns of one plane of a large front, from `first_col` on, that one product updates.
struct Strip<'a> {
    plane: usize,
    first_col: usize,
    values: MatMut<'a, f64>,
}

/// Returns the factors by which the parts of a column contribute to one `part` of its product with
/// `pivot · entries`.
#[inline(always)]
fn multiples<const P: usize>(
    simd: Simd,
    entries: [Quad; P],
    pivot: [f64; 2],
    part: usize,
) -> [Quad; P] {
    let mut product = simd.product(entries, array!(part < P => [pivot[part]; 4]));
    match (P, part) {
        (1, _) => {}
        (_, 0) => product[1] = simd.sub([0.0; 4], product[1]),
        _ => product.swap(0, 1),
    }
    product
}

#[inline(always)]
fn invert<const P: usize>(pivot: [f64; P]) -> Result<[f64; P], KernelError> {
    if P == 1 {
        return Ok([reciprocal(pivot[0])?; P]);
    }
    let scale = reciprocal(pivot[0] * pivot[0] + pivot[1] * pivot[1])?;
    Ok(array!(part < P => [scale, -scale][part] * pivot[part]))
}

/// Subtracts `terms` from `H` tiles of the columns `targets`.
///
/// # Safety
/// `values` must have `4 H` elements at each target and at the index of each term.
#[inline(always)]
unsafe fn subtract_terms<const H: usize>(
    simd: Simd,
    values: *mut f64,
    targets: [usize; 4],
    terms: &[Term],
) {
    // SAFETY: see above.
    unsafe {
        let mut sums = array!(j < 4 => *values.add(targets[j]).cast::<[Quad; H]>());
        for (column, multiples) in terms {
            let source = *values.add(*column).cast::<[Quad; H]>();
            for j in 0..4 {
                sums[j] =
                    array!(h < H => simd.sub_product(sums[j][h], source[h], [multiples[j]; 4]));
            }
        }
        (0..4).for_each(|j| *values.add(targets[j]).cast() = sums[j]);
    }
}
