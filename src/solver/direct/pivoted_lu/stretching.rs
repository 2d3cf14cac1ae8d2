//! Matrix stretching, which splits dense rows into short ones.
//!
//! A dense row that becomes a pivot fills the other rows of its column. The normalization of a Markov
//! chain can do so at every step, which takes n² entries. `aᵀ x = β` is therefore replaced by
//!
//! ```text
//! a₁ᵀ x + s₁ = 0,   a₂ᵀ x − s₁ + s₂ = 0,   …,   aₘᵀ x − sₘ₋₁ = β.
//! ```
//!
//! The last piece stays in its row. The others, and the unknowns `s`, are appended to `A`. That changes
//! neither `x` nor the determinant. Dense columns need no such treatment, because they come last.
//!
//! Source: Grcar, *Matrix Stretching for Linear Equations* (1990), arXiv:1203.2377.

use crate::direct::ordering::Graph;
use crate::sparse::pattern::Adjacency;

/// Rows with at most this many entries are never dense. Their fill is at most half a megabyte.
const MIN_DENSE_ROW_LEN: usize = 256;

/// A dense row has more entries than the square root of this multiple of n.
const DENSE_ROW_FACTOR: usize = 10;

/// No row is stretched unless the length from which a row is dense is at least this multiple of the
/// number of dense rows.
const MIN_LEN_PER_DENSE_ROW: usize = 8;

/// The number of entries in a piece, as a multiple of the number of dense rows. Short pieces need many
/// unknowns, and long ones cause fill.
const PIECE_ENTRIES: usize = 2;

/// The positions of the entries of `A` in CSR order, followed by those of 1 and −1 for each `sₖ`.
pub(super) struct Positions {
    pub order: usize,
    pub rows: Vec<u32>,
    pub cols: Vec<u32>,
    /// The row of `A` of which each appended row is a piece.
    pub origins: Vec<u32>,
}

impl Positions {
    pub(crate) fn new(lists: Adjacency) -> Self {
        Self {
            order: lists.count(),
            rows: lists.entry_rows().collect(),
            cols: lists.indices.to_vec(),
            origins: vec![],
        }
    }

    /// Splits the `dense` rows of `lists`. `steps` has the place of each column in a postorder of the
    /// elimination tree of the other rows, so that the pieces pass through each subtree once.
    pub(crate) fn stretch(&mut self, lists: Adjacency, dense: &[usize], steps: &[u32]) {
        for &row in dense {
            let mut entries = Vec::from_iter(lists.range(row));
            entries.sort_unstable_by_key(|&entry| steps[lists.indices[entry] as usize]);
            let mut pieces = entries.chunks(PIECE_ENTRIES * dense.len());
            pieces.next_back();
            while let Some(piece) = pieces.next() {
                let appended = self.order as u32;
                let next_row = if pieces.len() == 0 { row as u32 } else { appended + 1 };
                for &entry in piece {
                    self.rows[entry] = appended;
                }
                self.rows.extend([appended, next_row]);
                self.cols.extend([appended; 2]);
                self.origins.push(row as u32);
                self.order += 1;
            }
        }
    }

    /// Returns the columns of each row, in any order.
    pub(crate) fn to_graph(&self) -> Graph {
        Graph::from_edges(self.order, &self.rows, self.cols.iter().copied())
    }
}

/// Returns the value at an index of [`Positions`], for the `values` of `A`.
#[inline(always)]
pub(super) fn value<const P: usize>(values: &[[f64; P]], entry: usize) -> [f64; P] {
    values.get(entry).copied().unwrap_or_else(|| {
        let mut link = [0.0; P];
        link[0] = if (entry - values.len()).is_multiple_of(2) { 1.0 } else { -1.0 };
        link
    })
}

/// Returns the rows that are long enough to dominate the fill, by a criterion like UMFPACK's. Returns no
/// rows if there are so many that their columns would fill in anyway.
pub(super) fn dense_rows(lists: Adjacency) -> Vec<usize> {
    let max_len = MIN_DENSE_ROW_LEN.max((DENSE_ROW_FACTOR * lists.count()).isqrt());
    let dense = Vec::from_iter((0..lists.count()).filter(|&row| lists.cols(row).len() > max_len));
    if MIN_LEN_PER_DENSE_ROW * dense.len() > max_len { vec![] } else { dense }
}
