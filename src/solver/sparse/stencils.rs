//! Detection of repeated stencils. In a grid matrix, consecutive rows often have the same pattern
//! shifted by one column. Within such a run of rows, the loops in `kernel` need not read the column
//! indices.
//!
//! The summation order is the same with and without stencils, so products are bitwise identical.

use std::collections::BTreeMap;
use std::ops::Range;

/// Minimum mean number of entries per run of consecutive rows with the same pattern (stencil) for
/// stencil-based products to pay off. Measured with 7 entries per row: the break-even point is 2
/// rows per run, both in cache and from memory.
const MIN_MEAN_RUN_ENTRIES: usize = 18;

/// Number of runs (consecutive rows with the same shifted pattern) to collect before stencil
/// detection may give up because they are too short.
const MIN_SAMPLE_RUNS: usize = 1 << 8;

/// Maximum total number of offsets in all stencils. A matrix with more is not treated as a grid.
const MAX_OFFSETS: usize = 1 << 14;

/// The offsets `column − row` of a row's stored entries, in ascending order.
type Offsets = Box<[isize]>;

/// The runs of consecutive rows of `A` whose entries have the same offsets from the diagonal (a
/// stencil), which let products skip the column indices. Takes 8 bytes per run, plus the distinct
/// stencils.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stencils {
    /// The first row and stencil ID of each range of consecutive rows that share a stencil, sorted
    /// by first row. The last is a sentinel that starts at n.
    runs: Vec<Run>,
    stencils: Vec<Offsets>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    first_row: u32,
    stencil: u32,
}

impl Stencils {
    /// Finds the stencil runs of a CSR pattern, or returns `None` if they are too short to pay off.
    /// Takes one pass over the column indices, but gives up after a few thousand rows on a matrix
    /// without long runs.
    pub(crate) fn detect(pointers: &[u32], indices: &[u32]) -> Option<Self> {
        let n = pointers.len() - 1;
        let cols = |row: usize| &indices[pointers[row] as usize..pointers[row + 1] as usize];
        let mut table = StencilTable { ids: BTreeMap::new(), remaining: MAX_OFFSETS };
        let mut runs: Vec<Run> = vec![];
        for (row, &entries_before) in pointers[..n].iter().enumerate() {
            if row > 0 && is_shifted_by_one(cols(row - 1), cols(row)) {
                continue;
            }
            runs.push(Run { first_row: row as u32, stencil: table.id(row, cols(row))? });
            if runs.len() >= MIN_SAMPLE_RUNS
                && runs.len() * MIN_MEAN_RUN_ENTRIES > entries_before as usize
            {
                return None;
            }
        }
        if runs.len() * MIN_MEAN_RUN_ENTRIES > indices.len() {
            return None;
        }
        runs.push(Run { first_row: n as u32, stencil: 0 });
        runs.shrink_to_fit();
        Some(Self { runs, stencils: table.into_vec() })
    }

    /// Returns the ranges of rows within `rows` that each share one stencil, with that stencil's
    /// `column − row` offsets. Finding the first takes O(log runs).
    pub(crate) fn runs_in(
        &self,
        rows: Range<usize>,
    ) -> impl Iterator<Item = (Range<usize>, &[isize])> {
        let first = self.runs.partition_point(|run| run.first_row as usize <= rows.start);
        let from_first = self.runs.get(first.saturating_sub(1)..).unwrap_or_default();
        from_first.windows(2).map_while(move |pair| {
            let start = rows.start.max(pair[0].first_row as usize);
            let end = rows.end.min(pair[1].first_row as usize);
            (start < end).then(|| (start..end, &*self.stencils[pair[0].stencil as usize]))
        })
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let offsets: usize = self.stencils.iter().map(|stencil| size_of_val(&**stencil)).sum();
        let stencils = self.stencils.capacity() * size_of::<Offsets>();
        (self.runs.capacity() * size_of::<Run>() + stencils + offsets) as u64
    }
}

/// The distinct row patterns (stencils, as `column − row` offsets) found so far in a matrix,
/// numbered in order of first occurrence.
struct StencilTable {
    ids: BTreeMap<Offsets, u32>,
    /// How many more `column − row` offsets of new stencils may be stored before stencil detection
    /// gives up.
    remaining: usize,
}

impl StencilTable {
    /// Returns the ID of a row's stencil, or `None` if storing it would exceed `MAX_OFFSETS`.
    fn id(&mut self, row: usize, cols: &[u32]) -> Option<u32> {
        if cols.len() > MAX_OFFSETS {
            return None;
        }
        let offsets: Offsets = cols.iter().map(|&col| col as isize - row as isize).collect();
        if let Some(id) = self.ids.get(&offsets) {
            return Some(*id);
        }
        self.remaining = self.remaining.checked_sub(offsets.len())?;
        let id = self.ids.len() as u32;
        self.ids.insert(offsets, id);
        Some(id)
    }

    fn into_vec(self) -> Vec<Offsets> {
        let mut stencils = vec![Offsets::default(); self.ids.len()];
        for (offsets, id) in self.ids {
            stencils[id as usize] = offsets;
        }
        stencils
    }
}

fn is_shifted_by_one(previous: &[u32], cols: &[u32]) -> bool {
    previous.len() == cols.len()
        && previous.iter().zip(cols).all(|(previous, col)| previous + 1 == *col)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::gallery;
    use crate::sparse::csr::LinearSystem;

    fn detect_stencils(system: &LinearSystem) -> Option<Stencils> {
        let rows = system.rows();
        Stencils::detect(rows.pointers(), rows.indices())
    }

    /// Reconstructs the column indices of each row in `rows` from the stencil runs.
    fn expanded(stencils: &Stencils, rows: Range<usize>) -> Vec<(usize, Vec<u32>)> {
        let expanded = stencils.runs_in(rows).flat_map(|(run, offsets)| {
            run.map(move |row| {
                (
                    row,
                    offsets
                        .iter()
                        .map(|offset| (row as isize + offset) as u32)
                        .collect::<Vec<u32>>(),
                )
            })
        });
        expanded.collect()
    }

    #[test]
    fn grid_has_expected_runs_and_stencils() {
        let stencils = detect_stencils(&gallery::poisson_2d(20, 1).unwrap()).unwrap();
        assert_eq!(stencils.runs.len(), 3 * 20 + 1);
        assert_eq!(stencils.stencils.len(), 9);
        assert_eq!(
            detect_stencils(&gallery::poisson_3d(9, 1).unwrap()).unwrap().stencils.len(),
            27
        );
    }

    #[test]
    fn matrix_without_long_runs_has_no_stencils() {
        let scattered = gallery::diagonally_dominant(50_000, 250_000, 1).unwrap();
        assert_eq!(detect_stencils(&scattered), None);
        let narrow = gallery::poisson_3d(5, 1).unwrap();
        assert_eq!(detect_stencils(&narrow), None, "3 runs in 5 rows");
    }

    #[test]
    fn stencil_storage_is_bounded() {
        // 200 distinct stencils with 100 offsets each, in runs of 3 rows.
        let starts = (0..600_u32)
            .map(|row| if row % 3 == 0 { 7 * row } else { 7 * (row / 3) * 3 + row % 3 });
        let indices: Vec<u32> = starts.flat_map(|start| start..start + 100).collect();
        let pointers: Vec<u32> = (0..=600).map(|row| 100 * row).collect();
        assert_eq!(Stencils::detect(&pointers, &indices), None);
        assert!(Stencils::detect(&pointers[..301], &indices[..30_000]).is_some());
    }

    proptest! {
        #[test]
        fn runs_reproduce_any_row_range(
            side in 9_usize..14, start in 0_usize..2_000, count in 0_usize..500,
        ) {
            let system = gallery::poisson_3d(side, 1).unwrap();
            let stencils = detect_stencils(&system).unwrap();
            let start = start.min(system.order());
            let rows = start..(start + count).min(system.order());
            let expected: Vec<_> =
                rows.clone().map(|row| (row, system.rows().cols(row).to_vec())).collect();
            prop_assert_eq!(expanded(&stencils, rows), expected);
        }
    }
}
