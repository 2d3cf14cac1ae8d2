//! The test whether new values on a known pattern are still symmetric.

use crate::analysis::SYMMETRY_ROUNDING;
use crate::factor::ordering::NONE;
use crate::sparse::pattern::Adjacency;
use crate::sparse::view::MatrixView;

/// The entries off the diagonal, each paired with its mirror image or with [`NONE`].
#[derive(Debug, Clone, Default)]
pub(super) struct Mirrors(Vec<[u32; 2]>);

impl Mirrors {
    /// Pairs the entries of sorted `lists`. O(nnz).
    pub fn new(lists: Adjacency) -> Self {
        let mut pairs = Vec::with_capacity(lists.indices.len() / 2);
        // The first entry of each row that no earlier row has looked up.
        let mut cursors = lists.pointers.to_vec();
        for row in 0..lists.count() as u32 {
            for entry in cursors[row as usize]..lists.pointers[row as usize + 1] {
                let col = lists.indices[entry as usize];
                if col < row {
                    pairs.push([entry, NONE]);
                } else if col > row {
                    let end = lists.pointers[col as usize + 1];
                    let cursor = &mut cursors[col as usize];
                    while *cursor < end && lists.indices[*cursor as usize] < row {
                        pairs.push([*cursor, NONE]);
                        *cursor += 1;
                    }
                    let is_found = *cursor < end && lists.indices[*cursor as usize] == row;
                    pairs.push([entry, if is_found { *cursor } else { NONE }]);
                    *cursor += u32::from(is_found);
                }
            }
        }
        Self(pairs)
    }

    /// Returns whether `matrix` equals its transpose up to rounding, without conjugation.
    pub fn is_symmetric(&self, matrix: MatrixView) -> bool {
        let parts = matrix.field().parts();
        let value = |entry: u32, part: usize| match entry {
            NONE => 0.0,
            _ => matrix.values()[parts * entry as usize + part],
        };
        (0..parts).all(|part| {
            self.0.iter().all(|&[entry, mirror]| {
                let difference = (value(entry, part) - value(mirror, part)).abs();
                difference <= SYMMETRY_ROUNDING * value(entry, part).abs()
                    || difference <= SYMMETRY_ROUNDING * diagonal_scale(matrix, entry as usize)
            })
        })
    }
}

/// Returns `√|aᵢᵢ aⱼⱼ|` for the entry `aᵢⱼ`. If that has cancelled, it has the absolute error of terms
/// of this size.
fn diagonal_scale(matrix: MatrixView, entry: usize) -> f64 {
    let lists = matrix.lists();
    let root = |index: usize| {
        lists.find(index, index as u32).map_or(0.0, |diagonal| matrix.magnitude(diagonal).sqrt())
    };
    root(lists.row_of(entry)) * root(lists.indices[entry] as usize)
}

/// Returns whether `matrix` equals its transpose up to rounding. O(1) for most matrices that do not.
pub(super) fn is_symmetric(matrix: MatrixView) -> bool {
    match matrix.real_rows() {
        Some(rows) if !crate::analysis::looks_symmetric(rows) => false,
        Some(_) | None => Mirrors::new(matrix.lists()).is_symmetric(matrix),
    }
}
