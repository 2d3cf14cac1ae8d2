//! Strength of connection and aggregation: groups the unknowns of one level into the unknowns of
//! the next.
//!
//! Source: Vaněk, Mandel and Brezina, *Computing* 56 (1996) 179, Algorithm 5.1.

use super::blocks::NONE;
use super::level_matrix::LevelMatrix;

/// Largest sum of off-diagonal magnitudes, weighted by the near-null-space vector and relative to
/// the unit diagonal, for which a row without strong entries is left to the smoother and not
/// aggregated.
const MAX_DOMINATED_WEIGHT: f64 = 0.7;

/// Returns each row's strength threshold, the magnitude above which an entry is a strong
/// connection: the larger of `absolute` and `relative` times the row's largest off-diagonal
/// magnitude. One pass over the matrix.
///
/// The relative threshold separates regions of high and low conductivity on every level. The
/// absolute one stops hubs, whose scaled entries are all small, from aggregating all their
/// neighbors.
pub(super) fn thresholds(matrix: &LevelMatrix, absolute: f32, relative: f32) -> Vec<f32> {
    let largest = |row| {
        matrix.off_diagonal(row).fold(0.0_f32, |largest, (_, value)| largest.max(value.abs()))
    };
    (0..matrix.rows()).map(|row| absolute.max(relative * largest(row))).collect()
}

/// The grouping of a multigrid level's rows into aggregates, each of which becomes one unknown of
/// the next coarser level. Some rows may belong to none.
#[derive(Debug)]
pub(super) struct Aggregates {
    /// For each row, the index of its aggregate (its unknown on the next coarser multigrid level),
    /// or [`NONE`] if it has none.
    pub by_row: Vec<u32>,
    pub count: usize,
}

/// Groups strongly connected rows into aggregates. `v` is the near-null-space vector (the slowest
/// error mode): positive, of length n.
///
/// A row whose strong neighbors are all unassigned forms an aggregate with them. The remaining rows
/// join the aggregate of their strongest neighbor. A row without strong entries joins the neighbor
/// with its largest entry if its off-diagonal weight exceeds [`MAX_DOMINATED_WEIGHT`]. Rows are
/// visited in order, so the result is deterministic. O(nnz).
pub(super) fn aggregate(matrix: &LevelMatrix, v: &[f64], thresholds: &[f32]) -> Aggregates {
    let n = matrix.rows();
    let mut aggregates = Aggregates { by_row: vec![NONE; n], count: 0 };
    aggregates.form_root_aggregates(matrix, thresholds);
    aggregates.attach_strong(matrix, thresholds);
    aggregates.attach_weak(matrix, v, thresholds);
    aggregates
}

impl Aggregates {
    /// Makes each row whose strong neighbors are all unassigned the root of a new aggregate that
    /// contains them.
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

    /// Attaches each unassigned row to the aggregate of its strongest assigned neighbor. A row with
    /// strong entries has such a neighbor, or it would have become a root.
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
                    strongest = value.abs();
                    id = self.by_row[col as usize];
                }
            }
            if id != NONE {
                attached.push((row as u32, id));
            }
        }
        // Assigned after the scan, so that no row attaches to a row that was itself attached in
        // this pass.
        for (row, id) in attached {
            self.by_row[row as usize] = id;
        }
    }

    /// Attaches rows that have only weak entries, such as the neighbors of a hub, along their
    /// largest entry. Rows whose off-diagonal weight is at most [`MAX_DOMINATED_WEIGHT`] stay
    /// unassigned.
    fn attach_weak(&mut self, matrix: &LevelMatrix, v: &[f64], thresholds: &[f32]) {
        for (row, &threshold) in thresholds.iter().enumerate() {
            if self.by_row[row] != NONE {
                continue;
            }
            let mut weight = 0.0;
            let mut largest = 0.0;
            let mut neighbor = row;
            for (col, value) in matrix.off_diagonal(row) {
                let size = value.abs();
                weight += f64::from(size) * v[col as usize] / v[row];
                if size > largest {
                    largest = size;
                    neighbor = col as usize;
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
