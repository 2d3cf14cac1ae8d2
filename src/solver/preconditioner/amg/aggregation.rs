//! Which unknowns of a level become one unknown of the next: strength of connection and aggregates.
//!
//! Source: Vaněk, Mandel and Brezina, *Computing* 56 (1996) 179, Algorithm 5.1.

use super::blocks::NONE;
use super::level_matrix::LevelMatrix;

/// A row without strong entries whose others weigh at most this much, against a diagonal of 1, is solved
/// by the smoother alone.
const MAX_DOMINATED_WEIGHT: f64 = 0.7;

/// From which size on an entry of each row is strong: `least`, or `relative` times the row's largest
/// entry, whichever is more. One pass.
///
/// The second keeps apart what conducts well from what does not on every level, the first keeps hubs, whose
/// entries are all small, from gathering everything.
pub(super) fn thresholds(matrix: &LevelMatrix, absolute: f32, relative: f32) -> Vec<f32> {
    let largest = |row| {
        matrix.off_diagonal(row).fold(0.0_f32, |largest, (_, value)| largest.max(value.abs()))
    };
    (0..matrix.rows()).map(|row| absolute.max(relative * largest(row))).collect()
}

/// A partition of some of the rows.
#[derive(Debug)]
pub(super) struct Aggregates {
    /// The aggregate of each row, or [`NONE`].
    pub by_row: Vec<u32>,
    pub count: usize,
}

/// Aggregates of rows that are joined by entries above their row's threshold; `v` is the slowest error,
/// positive, length n.
///
/// A row whose strong neighbours are all free takes them with it; what is left joins the aggregate of its
/// strongest neighbour. Rows without strong entries that are not [`MAX_DOMINATED_WEIGHT`] join their largest entry.
/// Rows are taken in their order, so the outcome is one. O(entries).
pub(super) fn aggregate(matrix: &LevelMatrix, v: &[f64], thresholds: &[f32]) -> Aggregates {
    let n = matrix.rows();
    let mut aggregates = Aggregates { by_row: vec![NONE; n], count: 0 };
    aggregates.form_root_aggregates(matrix, thresholds);
    aggregates.attach_strong(matrix, thresholds);
    aggregates.attach_weak(matrix, v, thresholds);
    aggregates
}

impl Aggregates {
    /// Every row whose strong neighbours are free becomes the centre of an aggregate of them.
    fn form_root_aggregates(&mut self, matrix: &LevelMatrix, thresholds: &[f32]) {
        for (row, &threshold) in thresholds.iter().enumerate() {
            if self.by_row[row] != NONE {
                continue;
            }
            let mut has_strong = false;
            let is_free = matrix.off_diagonal(row).all(|(col, value)| {
                let is_strong = value.abs() > threshold;
                has_strong |= is_strong;
                !is_strong || self.by_row[col as usize] == NONE
            });
            if !is_free || !has_strong {
                continue;
            }
            let id = self.new_aggregate();
            self.by_row[row] = id;
            for (col, value) in matrix.off_diagonal(row) {
                if value.abs() > threshold {
                    self.by_row[col as usize] = id;
                }
            }
        }
    }

    /// Free rows join the star of their strongest strong neighbour. Each has one, or it would have become
    /// a centre.
    fn attach_strong(&mut self, matrix: &LevelMatrix, thresholds: &[f32]) {
        let mut attached: Vec<(u32, u32)> = vec![];
        for (row, &threshold) in thresholds.iter().enumerate() {
            if self.by_row[row] != NONE {
                continue;
            }
            let mut strongest = threshold;
            let mut id = NONE;
            for (col, value) in matrix.off_diagonal(row) {
                if value.abs() > strongest && self.by_row[col as usize] != NONE {
                    (strongest, id) = (value.abs(), self.by_row[col as usize]);
                }
            }
            if id != NONE {
                attached.push((row as u32, id));
            }
        }
        // Only now, so that nobody joins one who has just joined.
        for (row, id) in attached {
            self.by_row[row as usize] = id;
        }
    }

    /// Rows with weak entries only, such as those that hang on a hub, join the largest of them.
    fn attach_weak(&mut self, matrix: &LevelMatrix, v: &[f64], thresholds: &[f32]) {
        for (row, &threshold) in thresholds.iter().enumerate() {
            if self.by_row[row] != NONE {
                continue;
            }
            let (mut weight, mut largest, mut neighbor) = (0.0, 0.0, row);
            for (col, value) in matrix.off_diagonal(row) {
                let size = value.abs();
                weight += f64::from(size) * v[col as usize] / v[row];
                if size > largest {
                    (largest, neighbor) = (size, col as usize);
                }
            }
            if weight <= MAX_DOMINATED_WEIGHT || largest > threshold {
                continue;
            }
            if self.by_row[neighbor] == NONE {
                self.by_row[neighbor] = self.new_aggregate();
            }
            self.by_row[row] = self.by_row[neighbor];
        }
    }

    fn new_aggregate(&mut self) -> u32 {
        self.count += 1;
        self.count as u32 - 1
    }
}
