//! Forward and back substitution for `K` right-hand sides, whose values for one unknown are stored
//! side by side. The order of the operations does not depend on `K`.
//!
//! A supernode of one panel works directly on `x`. A wider one first gathers its rows.

use std::ops::Range;

use super::{Multifrontal, panel_len, panels};
use crate::direct::static_lu::Side;
use crate::sparse::kernel::lanes::{Row, difference, scaled};
use crate::sparse::kernel::prefetch_address;
use crate::sparse::kernel::simd::{Quad, Simd, array};

/// How many values ahead the stream is prefetched.
const PREFETCH_DISTANCE: isize = 256;

/// Four rows, whose `4 K` values per part are cut into quads.
type Tile<const P: usize, const K: usize> = [[Quad; P]; K];

/// Calls a method of [`Panel`] with a constant width.
macro_rules! by_width {
    ($width:expr, $panel:ident.$method:ident($row:expr)) => {
        match $width {
            1 => $panel.$method::<1, K>($row),
            2 => $panel.$method::<2, K>($row),
            3 => $panel.$method::<3, K>($row),
            _ => $panel.$method::<4, K>($row),
        }
    };
}

impl<const P: usize> Multifrontal<P> {
    /// Substitutes forward with `side` in the supernodes `down`, and backward with the other side in
    /// the supernodes `up`. `gathered` is scratch space for [`gathered_rows`](Self::gathered_rows) rows.
    pub(crate) fn substitute<const K: usize>(
        &self,
        down: &[Range<usize>],
        up: &[Range<usize>],
        side: Side,
        x: &mut [[f64; K]],
        gathered: &mut [[f64; K]],
    ) {
        let x = &mut x.as_chunks_mut::<P>().0[..self.pattern.owners().len()];
        let gathered = gathered.as_chunks_mut::<P>().0;
        self.sweep::<K, true>(down.iter().cloned().flatten(), side, x, gathered);
        self.sweep::<K, false>(up.iter().cloned().flatten().rev(), side.other(), x, gathered);
    }

    /// Substitutes with one `side` in the `supernodes`, in their order. The backward sweep also
    /// applies `D⁻¹`.
    fn sweep<const K: usize, const FORWARD: bool>(
        &self,
        supernodes: impl Iterator<Item = usize>,
        side: Side,
        x: &mut [Row<P, K>],
        gathered: &mut [Row<P, K>],
    ) {
        let pattern = &*self.pattern;
        let offsets = &self.offsets[..];
        let stream =
            self.streams[side as usize % self.sides()][..offsets[pattern.count()]].as_ptr();
        let x = x.as_mut_ptr();

        // SAFETY: the stream has all panels, `x` has a row for each node, and `gathered` has one for
        // each node of the list. The rows after a panel are a multiple of four.
        Simd::run(
            #[inline(always)]
            move |simd| unsafe {
                for supernode in supernodes {
                    let list = pattern.list(supernode);
                    let width = pattern.width(supernode);
                    let start = stream.add(offsets[supernode]);
                    let row = |index: usize| x.add(*list.get_unchecked(index) as usize);
                    if width <= 4 {
                        let panel = Panel::<P, FORWARD> {
                            simd,
                            values: start,
                            tiles: (list.len() - width) / 4,
                            is_gathered: false,
                        };
                        by_width!(width, panel.substitute(row));
                        continue;
                    }

                    let gathered = &mut gathered[..list.len()];
                    for (index, value) in gathered.iter_mut().enumerate() {
                        *value = *row(index);
                    }
                    let mut panels = panels(width);
                    while let Some(cols) = if FORWARD { panels.next() } else { panels.next_back() }
                    {
                        let values = start.add(P * panel_len(cols.start, list.len() - cols.start));
                        let panel = Panel::<P, FORWARD> {
                            simd,
                            values,
                            tiles: (list.len() - cols.end) / 4,
                            is_gathered: true,
                        };
                        let rows = gathered.as_mut_ptr().add(cols.start);
                        by_width!(cols.len(), panel.substitute(|index| rows.add(index)));
                    }
                    // Padding repeats the last node, so that node is stored after it.
                    let changed = &gathered[..if FORWARD { list.len() } else { width }];
                    changed
                        .iter()
                        .enumerate()
                        .rev()
                        .for_each(|(index, value)| *row(index) = *value);
                }
            },
        );
    }
}

/// A triangle of at most four columns at `values`, followed by `tiles` tiles of four rows.
#[derive(Clone, Copy)]
struct Panel<const P: usize, const FORWARD: bool> {
    simd: Simd,
    values: *const f64,
    tiles: usize,
    /// Whether the rows are contiguous.
    is_gathered: bool,
}

/// # Safety
/// In all methods, `values` must point to a panel of `W` columns, and `row` must return a valid
/// pointer for each of its `W + 4 · tiles` rows.
impl<const P: usize, const FORWARD: bool> Panel<P, FORWARD> {
    #[inline(always)]
    unsafe fn substitute<const W: usize, const K: usize>(
        self,
        row: impl Fn(usize) -> *mut Row<P, K>,
    ) {
        // SAFETY: see above.
        unsafe {
            let entry =
                |i: usize, j: usize| *self.values.add(P * (panel_len(i, 0) + j)).cast::<[f64; P]>();
            let mut unknowns = array!(j < W => *row(j));
            if FORWARD {
                // Solves with the unit triangle, and subtracts the tiles times that solution from
                // their rows.
                for i in 0..W {
                    (0..i).for_each(|j| {
                        unknowns[i] = difference(unknowns[i], scaled(entry(i, j), unknowns[j]))
                    });
                }
                let known = array!(j < W => to_tile([unknowns[j]; 4]));
                for tile in 0..self.tiles {
                    let columns = self.tile::<W>(tile);
                    let first_row = W + 4 * tile;
                    let targets = [
                        row(first_row),
                        row(first_row + 1),
                        row(first_row + 2),
                        row(first_row + 3),
                    ];
                    let mut sum = to_tile(array!(i < 4 => *targets[i]));
                    for j in 0..W {
                        self.subtract(&mut sum, &*columns.add(j), &known[j]);
                    }
                    let rows = to_rows(sum);
                    if self.is_gathered {
                        *targets[0].cast() = rows;
                    } else {
                        (0..4).rev().for_each(|i| *targets[i] = rows[i]);
                    }
                }
            } else {
                // Sums the products of each column with the known rows below, in one lane per row
                // of a tile.
                let mut sums = [[[[0.0; 4]; P]; K]; W];
                for tile in (0..self.tiles).rev() {
                    let columns = self.tile::<W>(tile);
                    let known = to_tile(array!(i < 4 => *row(W + 4 * tile + i)));
                    for (j, sum) in sums.iter_mut().enumerate() {
                        self.subtract(sum, &*columns.add(j), &known);
                    }
                }
                // Applies `D⁻¹`, adds the lanes, and solves with the transposed unit triangle.
                for j in (0..W).rev() {
                    let [a, b, c, d] = to_rows(sums[j]);
                    let y = scaled(entry(j, j), unknowns[j]);
                    unknowns[j] = array!(p < P => array!(k < K => y[p][k] + ((a[p][k] + c[p][k]) + (b[p][k] + d[p][k]))));
                    (j + 1..W).rev().for_each(|i| {
                        unknowns[j] = difference(unknowns[j], scaled(entry(i, j), unknowns[i]))
                    });
                }
            }
            (0..W).for_each(|j| *row(j) = unknowns[j]);
        }
    }

    /// Returns the `W` columns of a tile, and prefetches as many cache lines further along the
    /// sweep.
    #[inline(always)]
    fn tile<const W: usize>(self, index: usize) -> *const [Quad; P] {
        let tile = self.values.wrapping_add(P * panel_len(W, 4 * index));
        let ahead =
            tile.wrapping_offset(if FORWARD { PREFETCH_DISTANCE } else { -PREFETCH_DISTANCE });
        (0..(P * W).div_ceil(2)).for_each(|line| prefetch_address(ahead.wrapping_add(8 * line)));
        tile.cast()
    }

    /// Subtracts from each row of `sum` that of `x`, times its entry of `column`.
    #[inline(always)]
    fn subtract<const K: usize>(self, sum: &mut Tile<P, K>, column: &[Quad; P], x: &Tile<P, K>) {
        for quad in 0..K {
            let entries = array!(part < P => array!(i < 4 => column[part][(4 * quad + i) / K]));
            let product = self.simd.product(entries, x[quad]);
            sum[quad] = array!(part < P => self.simd.sub(sum[quad][part], product[part]));
        }
    }
}

#[inline(always)]
fn to_tile<const P: usize, const K: usize>(rows: [Row<P, K>; 4]) -> Tile<P, K> {
    array!(q < K => array!(part < P => array!(i < 4 => rows[(4 * q + i) / K][part][(4 * q + i) % K])))
}

#[inline(always)]
fn to_rows<const P: usize, const K: usize>(tile: Tile<P, K>) -> [Row<P, K>; 4] {
    array!(i < 4 => array!(part < P => array!(k < K => tile[(K * i + k) / 4][part][(K * i + k) % 4])))
}
