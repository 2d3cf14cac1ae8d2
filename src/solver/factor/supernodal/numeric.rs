//! The numeric factorization `P A Pᵀ = L D Mᵀ`, without pivoting. `L` and `M` are unit lower
//! triangular with the same pattern, and `D` is diagonal. If `A` is symmetric, `M` is bit-identical
//! to `L`.
//!
//! The algorithm is supernodal and left-looking. For each supernode, it accumulates the
//! contributions of earlier supernodes in a contiguous buffer, scatters them once, and then
//! eliminates within the supernode.
//!
//! Source: Ng and Peyton, *Block sparse Cholesky algorithms on advanced uniprocessor computers*,
//! SIAM J. Sci. Comput. 14 (1993), extended to two factors.

use std::ops::Range;

use super::elimination_tree::NONE;
use super::placement::Place;
use super::symbolic::{Column, SymbolicFactor};
use crate::factor::KernelError;
use crate::sparse::{huge_pages, kernel};
use crate::types::cancel::CancelToken;

/// Minimum magnitude of a pivot relative to the terms that it was summed from. A smaller pivot is
/// rounding noise.
const MIN_RELATIVE_PIVOT: f64 = 1e-14;

/// The values of `L`, `D` and `M`, laid out as described by the [`Column`]s of a
/// [`SymbolicFactor`].
#[derive(Debug, Clone, Default)]
pub(super) struct NumericFactor {
    pub lower: Vec<f64>,
    /// The off-diagonal values of `M` in the factorization `L D Mᵀ`. Its column `c` is row `c` of
    /// the unit upper triangular factor.
    pub upper: Vec<f64>,
    pub pivots: Vec<f64>,
    pub inverse_pivots: Vec<f64>,

    /// Whether `M` equals `L`. `upper` is then empty.
    pub is_symmetric: bool,
}

/// Temporary arrays for computing `L D Mᵀ`: sums of column contributions, pivot magnitudes, and
/// lists of which supernodes (groups of columns) still have to update which.
struct Scratch {
    /// For each pivot, the sum of the magnitudes of the terms that were added up to compute it.
    magnitudes: Vec<f64>,
    /// For each matrix row, its position among the row indices of the supernode (group of columns)
    /// being factorized.
    relative_indices: Vec<u32>,
    /// For each supernode, the head of a linked list of earlier supernodes that update it next. A
    /// supernode is identified by its last column.
    heads: Vec<u32>,
    next: Vec<u32>,
    /// For each supernode, the number of rows below it whose contributions have been applied.
    rows_done: Vec<u32>,
    sums: Vec<f64>,
    /// The contributions to the column that is being updated.
    terms: Vec<Term>,
}

/// The contribution of one factor column to a later one.
#[derive(Clone, Copy)]
struct Term {
    /// The offset in `L` and `M` of the source's entries below the target row.
    offset: usize,
    /// The amount to subtract from the target's pivot.
    pivot: f64,
    /// The multiples of those entries to add to the target column in `L` and in `M`.
    factors: [f64; 2],
}

impl NumericFactor {
    /// Factorizes the matrix whose `values` belong at `places`, and reuses the arrays.
    pub fn compute(
        &mut self,
        structure: &SymbolicFactor,
        places: &[Place],
        values: &[f64],
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        let (n, entries) = (structure.count(), structure.entries());
        let upper_len = if self.is_symmetric { 0 } else { entries };
        let arrays = [&mut self.lower, &mut self.upper, &mut self.pivots];
        for (array, len) in arrays.into_iter().zip([entries, upper_len, n]) {
            match array.len() == len {
                true => array.fill(0.0),
                false => *array = huge_pages::zeros(len),
            }
        }
        self.inverse_pivots.resize(n, 0.0);
        let arrays = [&mut self.lower[..], &mut self.upper[..], &mut self.pivots[..]];
        let targets = [0, usize::from(!self.is_symmetric), 2];
        for (&[array, index], &value) in places.iter().zip(values) {
            arrays[targets[array as usize]][index as usize] = value;
        }
        let mut scratch = Scratch {
            magnitudes: self.pivots.iter().map(|pivot| pivot.abs()).collect(),
            relative_indices: vec![0; n],
            heads: vec![NONE; n],
            next: vec![NONE; n],
            rows_done: vec![0; n],
            sums: vec![0.0; n],
            terms: vec![],
        };
        kernel::vectorized(
            #[inline(always)]
            || self.eliminate_all(structure, &mut scratch, cancel),
        )
    }

    pub fn memory_bytes(&self) -> u64 {
        8 * (self.lower.len() + self.upper.len() + 3 * self.pivots.len()) as u64
    }

    /// Factorizes in place. If `A` is symmetric, `upper` is left as it is.
    #[inline(always)]
    fn eliminate_all(
        &mut self,
        structure: &SymbolicFactor,
        scratch: &mut Scratch,
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        let mut first = 0;
        while first < structure.count() {
            if cancel.is_cancelled() {
                return Err(KernelError::Cancelled);
            }
            let last = structure.columns[first].last as usize;
            self.apply_descendants(structure, first, scratch);
            for column in first..=last {
                self.eliminate(structure, first, column, scratch)?;
            }
            scratch.enqueue(structure, last, 0);
            first = last + 1;
        }
        Ok(())
    }

    /// Returns the arrays that the elimination computes, with their index in [`Term::factors`].
    #[inline(always)]
    fn sides(&mut self) -> impl Iterator<Item = (&mut [f64], usize)> {
        let count = if self.is_symmetric { 1 } else { 2 };
        [&mut self.lower[..], &mut self.upper[..]].into_iter().zip(0..count)
    }

    /// Returns the values of `M` for reading.
    pub fn upper_values(&self) -> &[f64] {
        if self.is_symmetric { &self.lower } else { &self.upper }
    }

    /// Subtracts the contributions of earlier supernodes from the supernode that starts at column
    /// `first`.
    #[inline(always)]
    fn apply_descendants(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        scratch: &mut Scratch,
    ) {
        let last = structure.columns[first].last as usize;
        let list =
            (first..=last).chain(structure.row_indices(last).iter().map(|&row| row as usize));
        for (index, row) in (0..).zip(list) {
            scratch.relative_indices[row] = index;
        }
        let mut source = std::mem::replace(&mut scratch.heads[last], NONE);
        while source != NONE {
            let next_source = scratch.next[source as usize];
            let source_rows = structure.row_indices(source as usize);
            let from = scratch.rows_done[source as usize] as usize;
            let reached = source_rows[from..].iter().take_while(|&&row| row as usize <= last);
            let to = from + reached.count();
            let columns = structure.supernode_start(source as usize)..source as usize + 1;
            for rows in (from..to).map(|index| &source_rows[index..]) {
                match columns.len() {
                    1 => self.subtract_narrow::<1>(structure, first, columns.start, rows, scratch),
                    2 => self.subtract_narrow::<2>(structure, first, columns.start, rows, scratch),
                    _ => self.subtract_supernode(structure, first, columns.clone(), rows, scratch),
                }
            }
            scratch.enqueue(structure, source as usize, to);
            source = next_source;
        }
    }

    /// Subtracts the contribution of the supernode with the columns `sources` from the column
    /// `rows[0]`. `rows` is a suffix of the list of rows below that supernode.
    #[inline(always)]
    fn subtract_supernode(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        sources: Range<usize>,
        rows: &[u32],
        scratch: &mut Scratch,
    ) {
        let (target, below) = (rows[0] as usize, &rows[1..]);
        self.collect_terms(structure, sources, target, below.len(), scratch);
        let Scratch { relative_indices, sums, terms, .. } = scratch;
        let start = structure.columns[target].start as usize;
        // Position `target − first` in the row list is the diagonal of the target column.
        let slot =
            |row: u32| start + relative_indices[row as usize] as usize - (target - first + 1);
        for (values, side) in self.sides() {
            let sums = &mut sums[..below.len()];
            sums.fill(0.0);
            add_terms(sums, values, terms, side);
            below.iter().zip(sums).for_each(|(&row, sum)| values[slot(row)] += *sum);
        }
    }

    /// Does the same for a supernode of `K` columns from `source` on, without a buffer. Most
    /// supernodes of a network are this narrow.
    #[inline(always)]
    fn subtract_narrow<const K: usize>(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        source: usize,
        rows: &[u32],
        scratch: &mut Scratch,
    ) {
        let (target, below) = (rows[0] as usize, &rows[1..]);
        let mut terms = [self.term(structure, source, below.len()); K];
        for (k, term) in terms.iter_mut().enumerate().skip(1) {
            *term = self.term(structure, source + k, below.len());
        }
        self.pivots[target] -= terms.iter().map(|it| it.pivot).sum::<f64>();
        scratch.magnitudes[target] += terms.iter().map(|it| it.pivot.abs()).sum::<f64>();
        let start = structure.columns[target].start as usize;
        let (lower, upper) = (&mut self.lower[..], &mut self.upper[..]);
        for (index, &row) in below.iter().enumerate() {
            let slot =
                start + scratch.relative_indices[row as usize] as usize - (target - first + 1);
            lower[slot] +=
                terms.iter().map(|it| it.factors[0] * lower[it.offset + index]).sum::<f64>();
            if !self.is_symmetric {
                upper[slot] +=
                    terms.iter().map(|it| it.factors[1] * upper[it.offset + index]).sum::<f64>();
            }
        }
    }

    /// Returns the contribution of column `source` to the column of its entry that has `rest`
    /// entries below it.
    #[inline(always)]
    fn term(&self, structure: &SymbolicFactor, source: usize, rest: usize) -> Term {
        let Column { start, len, .. } = structure.columns[source];
        let offset = (start + len) as usize - rest;
        let (lower, upper) = (self.lower[offset - 1], self.upper_values()[offset - 1]);
        let pivot = self.pivots[source];
        Term {
            offset,
            pivot: lower * (pivot * upper),
            factors: [-(pivot * upper), -(pivot * lower)],
        }
    }

    /// Subtracts the contribution of the columns `sources` from the pivot of `target`, and lists
    /// their terms for the rest of that column. Each source has `rest` entries below row `target`.
    #[inline(always)]
    fn collect_terms(
        &mut self,
        structure: &SymbolicFactor,
        sources: Range<usize>,
        target: usize,
        rest: usize,
        scratch: &mut Scratch,
    ) {
        scratch.terms.clear();
        let (mut sum, mut magnitude) = (0.0, 0.0);
        for source in sources {
            let term = self.term(structure, source, rest);
            (sum, magnitude) = (sum + term.pivot, magnitude + term.pivot.abs());
            scratch.terms.push(term);
        }
        self.pivots[target] -= sum;
        scratch.magnitudes[target] += magnitude;
    }

    /// Subtracts the earlier columns of the same supernode from `column`, then checks its pivot and
    /// divides by it.
    #[inline(always)]
    fn eliminate(
        &mut self,
        structure: &SymbolicFactor,
        first: usize,
        column: usize,
        scratch: &mut Scratch,
    ) -> Result<(), KernelError> {
        let Column { start, len, .. } = structure.columns[column];
        let (start, len) = (start as usize, len as usize);
        self.collect_terms(structure, first..column, column, len, scratch);
        let (pivot, magnitude) = (self.pivots[column], scratch.magnitudes[column]);
        let inverse = 1.0 / pivot;
        if !(pivot.abs() > MIN_RELATIVE_PIVOT * magnitude
            && magnitude.is_finite()
            && inverse.is_finite())
        {
            return Err(KernelError::ZeroPivot);
        }
        self.inverse_pivots[column] = inverse;
        for (values, side) in self.sides() {
            let (earlier, later) = values.split_at_mut(start);
            add_terms(&mut later[..len], earlier, &scratch.terms, side);
            later[..len].iter_mut().for_each(|value| *value *= inverse);
        }
        Ok(())
    }
}

impl Scratch {
    /// Queues `supernode` on the next supernode that it updates: the one that contains entry
    /// `rows_done` of the list of rows below it. Does nothing if no rows remain.
    #[inline(always)]
    fn enqueue(&mut self, structure: &SymbolicFactor, supernode: usize, rows_done: usize) {
        if let Some(&row) = structure.row_indices(supernode).get(rows_done) {
            let target = structure.columns[row as usize].last as usize;
            self.rows_done[supernode] = rows_done as u32;
            self.next[supernode] = std::mem::replace(&mut self.heads[target], supernode as u32);
        }
    }
}

/// Adds the columns of `terms` in `values` to `sums`, four terms per pass. There is no fused
/// multiply-add, so the result does not depend on the instruction set.
#[inline(always)]
fn add_terms(sums: &mut [f64], values: &[f64], terms: &[Term], side: usize) {
    let len = sums.len();
    let column = |term: &Term| (&values[term.offset..][..len], term.factors[side]);
    let mut groups = terms.chunks_exact(4);
    for group in &mut groups {
        let ((a, p), (b, q)) = (column(&group[0]), column(&group[1]));
        let ((c, r), (d, s)) = (column(&group[2]), column(&group[3]));
        for i in 0..len {
            sums[i] += (p * a[i] + q * b[i]) + (r * c[i] + s * d[i]);
        }
    }
    for (values, factor) in groups.remainder().iter().map(column) {
        sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += factor * value);
    }
}
