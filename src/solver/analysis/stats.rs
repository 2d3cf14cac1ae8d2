//! Row and column statistics of `A`, collected in one pass over the rows. Blocks of rows are
//! processed in parallel and merged in order, so the results do not depend on the number of
//! threads.

use std::sync::OnceLock;

use super::columns::ColumnSum;
use super::dominance::{DominanceCounts, LineDominance, LineSum};
use super::graph::{ColumnPattern, Digraph};
use super::matching::StructuralRank;
use super::{Bandwidth, Diagonal, Entry, Signs, Structure};
use crate::sparse::csr::Rows;
use crate::sparse::parallel;

const BLOCK_ROWS: usize = 4096;
/// Minimum number of stored entries of `A` for its analysis to run in parallel. A smaller scan
/// takes no longer than waking a second thread.
pub(crate) const MIN_PARALLEL_ENTRIES: usize = 1 << 17;

/// Where a pass over the rows of `A` gets its column sums: from the rows themselves if `A` is
/// symmetric, otherwise from precomputed sums.
pub(crate) enum Columns<'a> {
    /// The matrix is symmetric, so each column equals its row.
    Symmetric,
    Summed {
        rows: Rows<'a>,
        sums: Vec<ColumnSum>,
        pattern: OnceLock<ColumnPattern>,
    },
}

impl<'a> Columns<'a> {
    pub(crate) fn summed(rows: Rows<'a>, sums: Vec<ColumnSum>) -> Self {
        Self::Summed { rows, sums, pattern: OnceLock::new() }
    }

    /// Returns the graph of `Aᵀ`. For a nonsymmetric matrix, the first call builds the column
    /// pattern.
    pub(crate) fn graph(&self, rows: Rows<'a>) -> Digraph<'_> {
        match self {
            Self::Symmetric => Digraph::Rows(rows),
            Self::Summed { rows, pattern, .. } => {
                Digraph::Columns(pattern.get_or_init(|| ColumnPattern::new(*rows)))
            }
        }
    }

    /// Returns the sum and the entry count of a column, given those of the row with the same index.
    #[inline(always)]
    fn column_sum(&self, col: usize, row_sum: LineSum, row_entries: usize) -> (LineSum, usize) {
        match self {
            Self::Symmetric => (row_sum, row_entries),
            Self::Summed { sums, .. } => {
                (sums[col].to_line_sum(row_sum.diagonal), sums[col].entries())
            }
        }
    }
}

/// The diagonal dominance, signs, bandwidth, norms and empty rows and columns of `A`, computed from
/// each row and the sums of the column with the same index.
pub(crate) struct MatrixStats {
    pub row_counts: DominanceCounts,
    pub column_counts: DominanceCounts,
    pub row_dominances: Vec<LineDominance>,
    pub column_dominances: Vec<LineDominance>,
    pub diagonals: Vec<f64>,
    pub symmetric_part_gap: f64,
    pub diagonal: Diagonal,
    pub signs: Signs,
    pub bandwidth: Bandwidth,
    pub empty: EmptyLines,
    pub max_row_entries: usize,
    pub max_column_entries: usize,
    pub norm_infinity: f64,
    pub norm_one: f64,
}

/// The rows and columns that have no nonzeros.
#[derive(Debug, Default)]
pub(crate) struct EmptyLines {
    rows: usize,
    first_row: Option<usize>,
    columns: usize,
    first_column: Option<usize>,
}

impl EmptyLines {
    pub(crate) fn into_structure(self, rank: StructuralRank) -> Structure {
        Structure {
            empty_rows: self.rows,
            first_empty_row: self.first_row,
            empty_columns: self.columns,
            first_empty_column: self.first_column,
            rank,
        }
    }
}

/// The diagonal entry and the diagonal dominance of the row and the column with one index.
struct LineSummary {
    diagonal: f64,
    row_dominance: LineDominance,
    column_dominance: LineDominance,
}

pub(crate) fn compute(rows: Rows<'_>, columns: &Columns<'_>) -> MatrixStats {
    let n = rows.count();
    let mut row_dominances = vec![LineDominance::Equal; n];
    let mut column_dominances = vec![LineDominance::Equal; n];
    let mut diagonals = vec![0.0; n];

    let scan_block = |block: usize,
                      row_dominances: &mut [LineDominance],
                      column_dominances: &mut [LineDominance],
                      diagonals: &mut [f64]| {
        let mut stats = MatrixStats::new();
        let dominances = row_dominances.iter_mut().zip(column_dominances);
        let lines = (block * BLOCK_ROWS..).zip(diagonals).zip(dominances);
        for ((row, diagonal), (row_dominance, column_dominance)) in lines {
            let summary = stats.record_row(row, rows, columns);
            *diagonal = summary.diagonal;
            *row_dominance = summary.row_dominance;
            *column_dominance = summary.column_dominance;
        }
        stats
    };

    let parts = row_dominances
        .chunks_mut(BLOCK_ROWS)
        .zip(column_dominances.chunks_mut(BLOCK_ROWS))
        .zip(diagonals.chunks_mut(BLOCK_ROWS))
        .enumerate();
    let scan =
        |(block, ((by_row, by_column), diagonals))| scan_block(block, by_row, by_column, diagonals);
    let blocks: Vec<MatrixStats> = if rows.values().len() >= MIN_PARALLEL_ENTRIES {
        parallel::map(parts, scan)
    } else {
        parts.map(scan).collect()
    };

    let mut stats = blocks.into_iter().fold(MatrixStats::new(), MatrixStats::merged);
    stats.row_dominances = row_dominances;
    stats.column_dominances = column_dominances;
    stats.diagonals = diagonals;
    stats
}

impl MatrixStats {
    fn new() -> Self {
        Self {
            row_counts: DominanceCounts::default(),
            column_counts: DominanceCounts::default(),
            row_dominances: vec![],
            column_dominances: vec![],
            diagonals: vec![],
            symmetric_part_gap: f64::INFINITY,
            diagonal: Diagonal {
                zeros: 0,
                first_zero: None,
                negatives: 0,
                first_negative: None,
                smallest: f64::INFINITY,
                largest: f64::NEG_INFINITY,
            },
            signs: Signs { z_matrix: true, positive_off_diagonals: 0, first_positive: None },
            bandwidth: Bandwidth { lower: 0, upper: 0 },
            empty: EmptyLines::default(),
            max_row_entries: 0,
            max_column_entries: 0,
            norm_infinity: 0.0,
            norm_one: 0.0,
        }
    }

    /// Adds the row and the column with index `row` to the matrix statistics.
    fn record_row(&mut self, row: usize, rows: Rows<'_>, columns: &Columns<'_>) -> LineSummary {
        let (indices, values) = rows.row(row);
        let row_sum = LineSum::new(row as u32, indices, values);
        let (column_sum, column_entries) = columns.column_sum(row, row_sum, indices.len());
        let row_dominance = row_sum.dominance();
        let column_dominance = column_sum.dominance();
        self.row_counts.record(row, &row_sum, row_dominance);
        self.column_counts.record(row, &column_sum, column_dominance);
        self.record_symmetric_part(&row_sum, &column_sum);
        self.record_diagonal(row, row_sum.diagonal);
        self.record_signs(row, indices, values);
        self.record_bandwidth(row, indices, column_entries);
        self.record_empty_lines(row, &row_sum, &column_sum);
        LineSummary { diagonal: row_sum.diagonal, row_dominance, column_dominance }
    }

    fn record_symmetric_part(&mut self, row_sum: &LineSum, column_sum: &LineSum) {
        let off_diagonal = 0.5 * row_sum.off_diagonal + 0.5 * column_sum.off_diagonal;
        let is_isolated = row_sum.off_diagonal == 0.0 && column_sum.off_diagonal == 0.0;
        // The last term allows for underflow when the sums are halved.
        let rounding = row_sum.rounding + column_sum.rounding + 4.0 * f64::MIN_POSITIVE;
        let rounding = if is_isolated { 0.0 } else { rounding };
        let gap = row_sum.diagonal - off_diagonal - rounding;
        self.symmetric_part_gap = self.symmetric_part_gap.min(gap.max(-f64::MAX));
        let abs_sum = |sum: &LineSum| (sum.diagonal.abs() + sum.off_diagonal).min(f64::MAX);
        self.norm_infinity = self.norm_infinity.max(abs_sum(row_sum));
        self.norm_one = self.norm_one.max(abs_sum(column_sum));
    }

    fn record_diagonal(&mut self, row: usize, value: f64) {
        let diagonal = &mut self.diagonal;
        diagonal.smallest = diagonal.smallest.min(value);
        diagonal.largest = diagonal.largest.max(value);
        if value == 0.0 {
            diagonal.zeros += 1;
            diagonal.first_zero.get_or_insert(row);
        } else if value < 0.0 {
            diagonal.negatives += 1;
            diagonal.first_negative.get_or_insert(row);
        }
    }

    fn record_signs(&mut self, row: usize, indices: &[u32], values: &[f64]) {
        // Branch-free, because irregular signs would defeat branch prediction.
        let positive = |(&col, &value): (&u32, &f64)| (value > 0.0) & (col as usize != row);
        let count: usize =
            indices.iter().zip(values).map(|entry| usize::from(positive(entry))).sum();
        if count > 0 {
            self.signs.z_matrix = false;
            self.signs.positive_off_diagonals += count;
            let first = || indices.iter().zip(values).find(|&entry| positive(entry));
            self.signs.first_positive = self
                .signs
                .first_positive
                .or_else(|| first().map(|(&col, &value)| Entry { row, col: col as usize, value }));
        }
    }

    fn record_bandwidth(&mut self, row: usize, indices: &[u32], column_entries: usize) {
        if let (Some(&first), Some(&last)) = (indices.first(), indices.last()) {
            let bandwidth = &mut self.bandwidth;
            bandwidth.lower = bandwidth.lower.max(row.saturating_sub(first as usize));
            bandwidth.upper = bandwidth.upper.max((last as usize).saturating_sub(row));
        }
        self.max_row_entries = self.max_row_entries.max(indices.len());
        self.max_column_entries = self.max_column_entries.max(column_entries);
    }

    fn record_empty_lines(&mut self, row: usize, row_sum: &LineSum, column_sum: &LineSum) {
        if row_sum.diagonal == 0.0 && row_sum.off_diagonal == 0.0 {
            self.empty.rows += 1;
            self.empty.first_row.get_or_insert(row);
        }
        if column_sum.diagonal == 0.0 && column_sum.off_diagonal == 0.0 {
            self.empty.columns += 1;
            self.empty.first_column.get_or_insert(row);
        }
    }

    /// Merges in `later`, the statistics of the next block of rows.
    fn merged(mut self, later: Self) -> Self {
        self.row_counts.merge(later.row_counts);
        self.column_counts.merge(later.column_counts);
        self.symmetric_part_gap = self.symmetric_part_gap.min(later.symmetric_part_gap);

        self.diagonal = Diagonal {
            zeros: self.diagonal.zeros + later.diagonal.zeros,
            first_zero: self.diagonal.first_zero.or(later.diagonal.first_zero),
            negatives: self.diagonal.negatives + later.diagonal.negatives,
            first_negative: self.diagonal.first_negative.or(later.diagonal.first_negative),
            smallest: self.diagonal.smallest.min(later.diagonal.smallest),
            largest: self.diagonal.largest.max(later.diagonal.largest),
        };
        self.signs = Signs {
            z_matrix: self.signs.z_matrix && later.signs.z_matrix,
            positive_off_diagonals: self.signs.positive_off_diagonals
                + later.signs.positive_off_diagonals,
            first_positive: self.signs.first_positive.or(later.signs.first_positive),
        };
        self.bandwidth = Bandwidth {
            lower: self.bandwidth.lower.max(later.bandwidth.lower),
            upper: self.bandwidth.upper.max(later.bandwidth.upper),
        };
        self.empty = EmptyLines {
            rows: self.empty.rows + later.empty.rows,
            first_row: self.empty.first_row.or(later.empty.first_row),
            columns: self.empty.columns + later.empty.columns,
            first_column: self.empty.first_column.or(later.empty.first_column),
        };

        self.max_row_entries = self.max_row_entries.max(later.max_row_entries);
        self.max_column_entries = self.max_column_entries.max(later.max_column_entries);
        self.norm_infinity = self.norm_infinity.max(later.norm_infinity);
        self.norm_one = self.norm_one.max(later.norm_one);
        self
    }
}
