//! The hot loops of a solve: matrix-vector products and fused vector updates on raw slices, with
//! their chunking and parallelism.
//!
//! Every sum is computed over fixed chunks of [`CHUNK`] rows, and the partial sums are added in
//! order, so results are bitwise identical for any number of threads.

pub(crate) mod error_free;
pub(crate) mod lanes;
pub(crate) mod simd;
mod vectors;

use std::ops::Range;

use crate::sparse::csr::Rows;
use crate::sparse::parallel;
use crate::sparse::stencils::Stencils;

pub(crate) use vectors::{
    add_scaled, add_scaled_square, chunk_sum, dot, dots_and_square, larger, max_abs,
    norm_from_square, norm2, subtract_combination,
};

/// Number of rows or vector entries in each chunk of a pass. Each chunk yields one partial sum, so
/// results do not depend on the number of threads.
pub(crate) const CHUNK: usize = 4_096;

/// Minimum number of entries for a parallel pass. Measured: starting one costs about 10 µs, as much
/// as processing 16,000 cached entries.
const MIN_PARALLEL_ENTRIES: usize = 1 << 16;

/// Matrices with fewer entries than this stay in the L2 cache between products.
const MIN_STREAMED_ENTRIES: usize = 1 << 15;

/// Prefetch distance for a streamed matrix, in entries. The hardware prefetcher stops at page
/// boundaries and is occupied with `x`. Measured speedup of a product with a Poisson matrix of 10⁶
/// rows, by distance: 64: 1.25, 128: 1.39, 256: 1.51, 512: 1.43, 1,024: 1.29.
pub(crate) const PREFETCH_DISTANCE: usize = 256;

/// L2 prefetch distance for stencil runs, in values. On a Poisson matrix of 10⁶ rows, a product
/// took 1.01 times as long as a STREAM triad over as many bytes. Other distances gave 1.70 (256),
/// 1.14 (512) and 1.05 (2,048); prefetching into L1 never gave less than 1.20.
const RUN_PREFETCH_DISTANCE: usize = 1_024;

const CACHE_LINE_BYTES: usize = 64;

/// Number of `f64` values in a cache line.
const VALUES_PER_CACHE_LINE: usize = CACHE_LINE_BYTES / size_of::<f64>();

/// Runs `kernel` compiled for the widest vector instructions of this CPU. That applies only to code
/// that is inlined, so the closure needs `#[inline(always)]`. The compiler neither reorders nor
/// fuses floating-point operations, so the instruction set changes no bit.
pub(crate) fn vectorized<R>(kernel: impl FnOnce() -> R) -> R {
    /// pulp's own implementation for closures calls them through a shim that is not inlined.
    struct Inlined<F>(F);
    impl<R, F: FnOnce() -> R> pulp::WithSimd for Inlined<F> {
        type Output = R;

        #[inline(always)]
        fn with_simd<S: pulp::Simd>(self, _: S) -> R {
            (self.0)()
        }
    }
    pulp::Arch::new().dispatch(Inlined(kernel))
}

/// Prefetches the cache line of `slice[index]`. `index` may be out of bounds.
#[inline(always)]
pub(crate) fn prefetch<T>(slice: &[T], index: usize) {
    prefetch_into::<L1, T>(slice, index);
}

/// Prefetches the cache line of `address`, which need not be valid.
#[inline(always)]
pub(crate) fn prefetch_address<T>(address: *const T) {
    prefetch_line::<L1, T>(address);
}

/// Prefetches the cache lines of `slice[range]` into L2. `range` may be out of bounds.
#[inline(always)]
pub(crate) fn prefetch_range<T>(slice: &[T], range: Range<usize>) {
    for index in range.step_by(CACHE_LINE_BYTES / size_of::<T>()) {
        prefetch_into::<L2, T>(slice, index);
    }
}

/// The cache levels of [`prefetch_into`], as x86 encodes them. L2 allows enough outstanding requests
/// to saturate memory bandwidth, which the few fill buffers of L1 do not.
const L1: i32 = 3;
const L2: i32 = 2;

#[inline(always)]
fn prefetch_into<const LEVEL: i32, T>(slice: &[T], index: usize) {
    prefetch_line::<LEVEL, T>(slice.as_ptr().wrapping_add(index));
}

#[inline(always)]
fn prefetch_line<const LEVEL: i32, T>(_address: *const T) {
    // SAFETY: a prefetch does not dereference its address and never faults.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        std::arch::x86_64::_mm_prefetch::<LEVEL>(_address.cast())
    };
}

/// Prefetches the `length` values of a row that lies ahead in a stencil run.
#[inline(always)]
fn prefetch_run(values: &[f64], length: usize) {
    for line in 0..length.div_ceil(VALUES_PER_CACHE_LINE) {
        prefetch_into::<L2, _>(values, RUN_PREFETCH_DISTANCE + line * VALUES_PER_CACHE_LINE);
    }
}

/// Two `f64` values, aligned to 16 bytes so that one instruction loads or stores both.
#[derive(Debug, Clone, Copy)]
#[repr(C, align(16))]
pub(crate) struct Pair(pub [f64; 2]);

impl Pair {
    /// Writes both values with one store. Two half-width stores cannot be forwarded to a load of
    /// the pair, which would stall until they reach the cache.
    #[inline(always)]
    pub(crate) fn write(&mut self, [first, second]: [f64; 2]) {
        #[cfg(target_arch = "x86_64")]
        {
            use std::arch::x86_64::{_mm_set_pd, _mm_store_pd};
            // SAFETY: the target is 16 bytes long and 16-byte aligned, and SSE2 is part of x86-64.
            unsafe { _mm_store_pd(self.0.as_mut_ptr(), _mm_set_pd(second, first)) };
        }
        #[cfg(not(target_arch = "x86_64"))]
        {
            self.0 = [first, second];
        }
    }
}

/// Vectors shorter than this stay in the L2 cache while the matrix is streamed.
const MIN_SCATTERED_ORDER: usize = 1 << 17;

/// Distance from the diagonal beyond which an entry of `x` is unlikely to be cached from the
/// preceding rows.
const FAR_COLUMN_DISTANCE: usize = 1 << 15;

/// A matrix is scattered if more than one in this many sampled entries is far from the diagonal.
const SAMPLES_PER_FAR_ENTRY: usize = 4;

/// Prefetch distance for `x` in a scattered matrix, in entries. Measured speedup of a product with
/// a random matrix of 10⁶ rows: 1.25, or 1.6 next to a busy process (distance 32: 1.15, 128: 0.95).
/// A matrix with columns near the diagonal would be 15% slower.
const GATHER_PREFETCH_DISTANCE: usize = 64;

/// The memory access pattern of a pass over the rows, which determines what is prefetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessPattern {
    /// The matrix and `x` fit in cache.
    Cached,
    /// The matrix is streamed from memory, and `x` is mostly cached.
    Streamed,
    /// The matrix is streamed from memory, and `x` is accessed at random.
    Scattered,
}

impl AccessPattern {
    /// The variants of [`AccessPattern`] as `u8`, so that a const generic argument can select how a
    /// matrix-vector product prefetches.
    pub(crate) const CACHED: u8 = Self::Cached as u8;
    pub(crate) const STREAMED: u8 = Self::Streamed as u8;
    pub(crate) const SCATTERED: u8 = Self::Scattered as u8;
}

/// Returns whether a matrix with `entries` entries is too large for the L2 cache.
pub(crate) fn is_streamed(entries: usize) -> bool {
    entries >= MIN_STREAMED_ENTRIES
}

/// Prefetches the matrix entries ahead of `index`, for a pass in `DIRECTION` (1 or −1).
#[inline(always)]
pub(crate) fn prefetch_entries<const DIRECTION: isize>(
    indices: &[u32],
    values: &[f64],
    index: usize,
) {
    let ahead = index.wrapping_add_signed(DIRECTION * PREFETCH_DISTANCE as isize);
    prefetch(values, ahead);
    prefetch(indices, ahead);
}

/// Products with the n × n matrix `A`. Every vector has length n.
impl Rows<'_> {
    /// Returns the dot product of row `i` with `x`.
    ///
    /// # Safety
    /// `i` must be less than n, and `x` must have length n.
    #[inline(always)]
    pub(crate) unsafe fn row_dot<const ACCESS: u8>(&self, i: usize, x: &[f64]) -> f64 {
        // SAFETY: `i < n`, the row pointers are nondecreasing and bounded by the length of both
        // entry arrays, and every column index is less than n. `sprs` checks this structure when a
        // matrix is built.
        unsafe {
            let (start, end) = self.row_range::<ACCESS, f64>(i, x);
            let mut sum = 0.0;
            for k in start..end {
                let col = *self.indices().get_unchecked(k) as usize;
                sum += self.values().get_unchecked(k) * x.get_unchecked(col);
            }
            sum
        }
    }

    /// Returns the dot products of row `i` with two interleaved vectors.
    ///
    /// # Safety
    /// `i` must be less than n, and `pairs` must have length n.
    #[inline(always)]
    pub(crate) unsafe fn row_dot_pair<const ACCESS: u8>(
        &self,
        i: usize,
        pairs: &[Pair],
    ) -> [f64; 2] {
        // SAFETY: as in `row_dot`.
        unsafe {
            let (start, end) = self.row_range::<ACCESS, Pair>(i, pairs);
            let mut sums = [0.0; 2];
            for k in start..end {
                let col = *self.indices().get_unchecked(k) as usize;
                let value = self.values().get_unchecked(k);
                let Pair(pair) = pairs.get_unchecked(col);
                sums = [sums[0] + value * pair[0], sums[1] + value * pair[1]];
            }
            sums
        }
    }

    /// Returns the range of row `i` in the entry arrays, and prefetches data for later rows.
    ///
    /// # Safety
    /// `i` must be less than n, and `x` must have length n.
    #[inline(always)]
    unsafe fn row_range<const ACCESS: u8, T>(&self, i: usize, x: &[T]) -> (usize, usize) {
        // SAFETY: there are n + 1 row pointers.
        let start = unsafe { *self.pointers().get_unchecked(i) } as usize;
        // SAFETY: the caller guarantees `i < n`, so `i + 1` is one of the n + 1 row pointers.
        let end = unsafe { *self.pointers().get_unchecked(i + 1) } as usize;
        if ACCESS != AccessPattern::CACHED {
            prefetch_entries::<1>(self.indices(), self.values(), start);
        }
        if ACCESS == AccessPattern::SCATTERED
            && end + GATHER_PREFETCH_DISTANCE <= self.indices().len()
        {
            for k in start..end {
                // SAFETY: `k < end`, and `end + GATHER_PREFETCH_DISTANCE` was checked against the
                // length above.
                let col = unsafe { *self.indices().get_unchecked(k + GATHER_PREFETCH_DISTANCE) };
                prefetch(x, col as usize);
            }
        }
        (start, end)
    }

    /// Classifies the access pattern of a pass over the rows. O(1): inspects only a sample of rows.
    pub(crate) fn access_pattern(&self) -> AccessPattern {
        const SAMPLE_SIZE: usize = 64;
        let n = self.count();
        if !is_streamed(self.values().len()) {
            return AccessPattern::Cached;
        }
        if n < MIN_SCATTERED_ORDER {
            return AccessPattern::Streamed;
        }
        let mut far = 0;
        let mut total = 0;
        for row in (0..n).step_by(n / SAMPLE_SIZE) {
            let cols = self.cols(row);
            let is_far = |&&col: &&u32| (col as usize).abs_diff(row) > FAR_COLUMN_DISTANCE;
            far += cols.iter().take(SAMPLE_SIZE).filter(is_far).count();
            total += cols.len().min(SAMPLE_SIZE);
        }
        if SAMPLES_PER_FAR_ENTRY * far > total {
            AccessPattern::Scattered
        } else {
            AccessPattern::Streamed
        }
    }

    /// Computes `y = A x`.
    pub fn product(&self, x: &[f64], y: &mut [f64]) {
        self.map_rows(x, y, |_, product, out| {
            *out = product;
            []
        });
    }

    /// Computes `y = A x` and returns `w · y`. One pass over `A`.
    pub(crate) fn product_dot(&self, x: &[f64], w: &[f64], y: &mut [f64]) -> f64 {
        assert!(w.len() == self.count());
        let [sum] = self.map_rows(x, y, |i, product, out| {
            *out = product;
            [w[i] * product]
        });
        sum
    }

    /// Computes `y = A x` and returns `w · y` and `y · y`. One pass over `A`.
    pub(crate) fn product_two_dots(&self, x: &[f64], w: &[f64], y: &mut [f64]) -> [f64; 2] {
        assert!(w.len() == self.count());
        self.map_rows(x, y, |i, product, out| {
            *out = product;
            [w[i] * product, product * product]
        })
    }

    /// Computes `r = b − A x` and returns `‖r‖₂`. One pass over `A`.
    pub(crate) fn residual(&self, x: &[f64], b: &[f64], r: &mut [f64]) -> f64 {
        assert!(b.len() == self.count());
        let [square] = self.map_rows(x, r, |i, product, out| {
            let value = b[i] - product;
            *out = value;
            [value * value]
        });
        norm_from_square(square, r)
    }

    /// Calls `row(i, aᵢ · x, &mut y[i])` for every row and sums the results in a fixed order.
    #[inline(always)]
    fn map_rows<const K: usize>(
        &self,
        x: &[f64],
        y: &mut [f64],
        row: impl Fn(usize, f64, &mut f64) -> [f64; K] + Sync,
    ) -> [f64; K] {
        assert!(x.len() == self.count() && y.len() == self.count());
        if let Some(stencils) = self.stencils() {
            let chunk = |start: usize, part: &mut [f64]| {
                self.map_stencil_chunk(stencils, start, part, x, &row)
            };
            return fold_chunks(y, self.values().len(), chunk);
        }
        let access = self.access_pattern();
        let chunk = |start: usize, part: &mut [f64]| match access {
            AccessPattern::Cached => {
                self.map_csr_chunk::<{ AccessPattern::CACHED }, K>(start, part, x, &row)
            }
            AccessPattern::Streamed => {
                self.map_csr_chunk::<{ AccessPattern::STREAMED }, K>(start, part, x, &row)
            }
            AccessPattern::Scattered => {
                self.map_csr_chunk::<{ AccessPattern::SCATTERED }, K>(start, part, x, &row)
            }
        };
        fold_chunks(y, self.values().len(), chunk)
    }

    /// Computes the products `aᵢ · x` for a chunk of rows and passes each to `row`, like
    /// [`map_csr_chunk`](Self::map_csr_chunk), but derives the column indices from repeated row
    /// patterns (stencils).
    #[inline(always)]
    fn map_stencil_chunk<const K: usize>(
        &self,
        stencils: &Stencils,
        start: usize,
        part: &mut [f64],
        x: &[f64],
        row: impl Fn(usize, f64, &mut f64) -> [f64; K],
    ) -> [f64; K] {
        let mut sums = [0.0; K];
        let mut index = self.pointers()[start] as usize;
        for (rows, offsets) in stencils.runs_in(start..start + part.len()) {
            let out = &mut part[rows.start - start..rows.end - start];
            let run = StencilRun { rows, values: &self.values()[index..], offsets, x };
            index += out.len() * offsets.len();
            match offsets.len() {
                2 => run.map_fixed_width::<2, K>(out, &mut sums, &row),
                3 => run.map_fixed_width::<3, K>(out, &mut sums, &row),
                4 => run.map_fixed_width::<4, K>(out, &mut sums, &row),
                5 => run.map_fixed_width::<5, K>(out, &mut sums, &row),
                6 => run.map_fixed_width::<6, K>(out, &mut sums, &row),
                7 => run.map_fixed_width::<7, K>(out, &mut sums, &row),
                9 => run.map_fixed_width::<9, K>(out, &mut sums, &row),
                _ => run.map_any_width(out, &mut sums, &row),
            }
        }
        sums
    }

    #[inline(always)]
    fn map_csr_chunk<const ACCESS: u8, const K: usize>(
        &self,
        start: usize,
        part: &mut [f64],
        x: &[f64],
        row: impl Fn(usize, f64, &mut f64) -> [f64; K],
    ) -> [f64; K] {
        let mut sums = [0.0; K];
        for (offset, out) in part.iter_mut().enumerate() {
            let i = start + offset;
            // SAFETY: `i` indexes the result, and both the result and `x` have length n.
            let product = unsafe { self.row_dot::<ACCESS>(i, x) };
            add_terms(&mut sums, row(i, product, out));
        }
        sums
    }
}

/// Consecutive matrix rows whose entries have the same offsets from the diagonal (a stencil), so
/// that they can be multiplied by `x` without reading column indices.
struct StencilRun<'a> {
    rows: Range<usize>,
    /// The matrix values, starting at the first row of the run.
    values: &'a [f64],
    offsets: &'a [isize],
    x: &'a [f64],
}

impl StencilRun<'_> {
    /// Returns the entries of `x` that are multiplied by stencil entry `k`, one per row of the run.
    #[inline(always)]
    fn x_window(&self, k: usize) -> &[f64] {
        let first = self.rows.start.wrapping_add_signed(self.offsets[k]);
        &self.x[first..first + self.rows.len()]
    }

    /// Calls `row(i, aᵢ · x, out)` for every row of a run whose stencil has `L` entries.
    #[inline(always)]
    fn map_fixed_width<const L: usize, const K: usize>(
        &self,
        out: &mut [f64],
        sums: &mut [f64; K],
        row: impl Fn(usize, f64, &mut f64) -> [f64; K],
    ) {
        let windows: [&[f64]; L] = std::array::from_fn(|k| self.x_window(k));
        let (values, _) = self.values[..out.len() * L].as_chunks::<L>();
        for (offset, (values, out)) in values.iter().zip(out).enumerate() {
            prefetch_run(values, L);
            let mut sum = 0.0;
            for k in 0..L {
                // SAFETY: each window has one element per row of the run, and `offset` indexes
                // those rows.
                sum += values[k] * unsafe { windows[k].get_unchecked(offset) };
            }
            add_terms(sums, row(self.rows.start + offset, sum, out));
        }
    }

    /// Calls `row(i, aᵢ · x, out)` for consecutive rows with the same stencil, like
    /// [`map_fixed_width`](Self::map_fixed_width), for a stencil width known only at run time.
    #[inline(always)]
    fn map_any_width<const K: usize>(
        &self,
        out: &mut [f64],
        sums: &mut [f64; K],
        row: impl Fn(usize, f64, &mut f64) -> [f64; K],
    ) {
        let length = self.offsets.len();
        for (offset, out) in out.iter_mut().enumerate() {
            let i = self.rows.start + offset;
            let values = &self.values[offset * length..(offset + 1) * length];
            prefetch_run(values, length);
            let mut sum = 0.0;
            for (value, col_offset) in values.iter().zip(self.offsets) {
                sum += value * self.x[i.wrapping_add_signed(*col_offset)];
            }
            add_terms(sums, row(i, sum, out));
        }
    }
}

/// Calls `chunk(start, part)` on fixed-size chunks of `y` and adds the returned sums in chunk
/// order. Runs in parallel if the amount of work, `entries`, is large enough.
#[inline(always)]
pub(crate) fn fold_chunks<const K: usize>(
    y: &mut [f64],
    entries: usize,
    chunk: impl Fn(usize, &mut [f64]) -> [f64; K] + Sync,
) -> [f64; K] {
    if y.len() <= CHUNK || !is_parallel(entries) {
        let parts = y.chunks_mut(CHUNK).enumerate();
        return sum_in_order(parts.map(|(index, part)| chunk(index * CHUNK, part)));
    }
    let parts = y.chunks_mut(CHUNK).enumerate();
    let sums = parallel::map(parts, |(index, part)| chunk(index * CHUNK, part));
    sum_in_order(sums.into_iter())
}

/// Processes two vectors of equal length in matching chunks, in parallel if worthwhile, and adds
/// the returned sums in chunk order, like [`fold_chunks`].
#[inline(always)]
pub(crate) fn fold_chunks_pair<const K: usize>(
    y: &mut [f64],
    z: &mut [f64],
    entries: usize,
    chunk: impl Fn(usize, &mut [f64], &mut [f64]) -> [f64; K] + Sync,
) -> [f64; K] {
    assert!(y.len() == z.len());
    if y.len() <= CHUNK || !is_parallel(entries) {
        let parts = y.chunks_mut(CHUNK).zip(z.chunks_mut(CHUNK)).enumerate();
        return sum_in_order(parts.map(|(index, (y, z))| chunk(index * CHUNK, y, z)));
    }
    let parts = y.chunks_mut(CHUNK).zip(z.chunks_mut(CHUNK)).enumerate();
    let sums = parallel::map(parts, |(index, (y, z))| chunk(index * CHUNK, y, z));
    sum_in_order(sums.into_iter())
}

/// Returns whether other threads are available and `entries` is enough work to justify waking them.
pub(crate) fn is_parallel(entries: usize) -> bool {
    entries >= MIN_PARALLEL_ENTRIES && parallel::current_num_threads() > 1
}

fn sum_in_order<const K: usize>(sums: impl Iterator<Item = [f64; K]>) -> [f64; K] {
    let mut total = [0.0; K];
    sums.for_each(|sum| add_terms(&mut total, sum));
    total
}

#[inline(always)]
fn add_terms<const K: usize>(sums: &mut [f64; K], terms: [f64; K]) {
    (0..K).for_each(|k| sums[k] += terms[k]);
}

/// Returns the largest power of two that is at most `value`, but not a subnormal one.
pub(crate) fn power_of_two_below(value: f64) -> f64 {
    f64::from_bits(value.to_bits() & f64::INFINITY.to_bits()).max(f64::MIN_POSITIVE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    fn check_product(rows: Rows, expected: AccessPattern) {
        assert_eq!(rows.access_pattern(), expected);
        let x: Vec<f64> = (0..rows.count()).map(|i| (i as f64).sin()).collect();
        let pairs: Vec<Pair> = x.iter().map(|x| Pair([*x, 2.0 * x])).collect();
        let mut y = vec![f64::NAN; x.len()];
        rows.product(&x, &mut y);
        for (i, y) in y.iter().enumerate() {
            let (cols, values) = rows.row(i);
            let mut sum = 0.0;
            cols.iter().zip(values).for_each(|(&col, value)| sum += value * x[col as usize]);
            assert_eq!(*y, sum, "row {i}");
            // SAFETY: `i` is less than n, the length of `pairs`.
            let both = unsafe { rows.row_dot_pair::<{ AccessPattern::SCATTERED }>(i, &pairs) };
            assert_eq!(both, [sum, 2.0 * sum], "row {i}");
        }
    }

    #[test]
    fn product_is_identical_for_all_access_patterns() {
        let small = gallery::diagonally_dominant(500, 2_500, 1).unwrap();
        check_product(small.rows(), AccessPattern::Cached);
        let grid = gallery::poisson_2d(370, 1).unwrap();
        check_product(grid.rows(), AccessPattern::Streamed);
        let scattered = gallery::diagonally_dominant(140_000, 420_000, 1).unwrap();
        check_product(scattered.rows(), AccessPattern::Scattered);
    }

    /// Returns a band matrix with `width` entries on each side of the diagonal and distinct values.
    fn band(n: usize, width: usize) -> LinearSystem {
        let mut row_indices = vec![];
        let mut col_indices = vec![];
        let mut values = vec![];
        for row in 0..n {
            for col in row.saturating_sub(width)..(row + width + 1).min(n) {
                row_indices.push(row as u32);
                col_indices.push(col as u32);
                values.push(((row * 31 + col * 17) as f64).cos());
            }
        }
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        LinearSystem::assemble(n, n, arrays, vec![1.0; n]).unwrap()
    }

    #[test]
    fn stencil_product_is_bitwise_identical() {
        let grids = [
            gallery::poisson_2d(300, 3).unwrap(),
            gallery::poisson_3d(30, 3).unwrap(),
            gallery::convection_diffusion(100, 5.0, 3).unwrap(),
        ];
        let bands = (0..10).map(|width| band(5_000 + width, width));
        for system in grids.into_iter().chain(bands) {
            let with_stencils = system.rows();
            assert!(with_stencils.stencils().is_some());
            let without_stencils = Rows::from_matrix(system.matrix());
            let n = with_stencils.count();
            let x: Vec<f64> = (0..n).map(|i| (i as f64).sin()).collect();
            let mut y = vec![f64::NAN; n];
            let mut expected = vec![f64::NAN; n];
            let sums = with_stencils.product_two_dots(&x, &x, &mut y);
            assert_eq!(sums, without_stencils.product_two_dots(&x, &x, &mut expected));
            assert_eq!(y, expected);
            let norm = with_stencils.residual(&x, system.b(), &mut y);
            assert_eq!(norm, without_stencils.residual(&x, system.b(), &mut expected));
            assert_eq!(y, expected);
        }
    }
}
