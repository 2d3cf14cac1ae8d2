//! The sparsity pattern of a matrix, binned into a grid that is small enough to draw.

use weir_solver::advanced::{LinearSystem, Rows};

/// A 2D histogram of the entries of an n by n matrix, with `cells` by `cells` counts in row-major
/// order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DensityGrid {
    /// Number of rows and columns of the matrix.
    pub order: usize,
    /// Number of stored entries, which is the sum of `counts`.
    pub entries: usize,
    /// Number of histogram cells along each side of the square grid into which the matrix entries
    /// are binned.
    pub cells: usize,
    pub counts: Vec<u32>,
}

impl DensityGrid {
    /// Counts the matrix entries in each cell of a square grid with at most `max_cells` cells per
    /// side, in O(nnz). A matrix with at most `max_cells` rows gets one cell per position.
    pub fn new(system: &LinearSystem, max_cells: usize) -> Self {
        let order = system.order();
        let cells = order.min(max_cells.max(1));
        let cell_of: Vec<u32> = (0..order).map(|index| (index * cells / order) as u32).collect();
        let mut counts = vec![0u32; cells * cells];
        let rows: Rows<'_> = system.rows();
        for row in 0..order {
            let row_offset = cell_of[row] as usize * cells;
            for &col in rows.cols(row) {
                counts[row_offset + cell_of[col as usize] as usize] += 1;
            }
        }
        Self { order, entries: system.nonzeros(), cells, counts }
    }

    /// Returns the largest number of matrix entries in any one cell of the sparsity plot.
    pub fn max_count(&self) -> u32 {
        self.counts.iter().copied().max().unwrap_or(0)
    }

    /// Returns the shade of a cell on a logarithmic scale, from 0 for one entry to 1 for
    /// `max_count`, or `None` for an empty cell. If `max_count` is 1, every nonempty cell has shade
    /// 1.
    pub fn shade(&self, count: u32, max_count: u32) -> Option<f64> {
        match count {
            0 => None,
            _ if max_count <= 1 => Some(1.0),
            _ => Some(f64::from(count).ln() / f64::from(max_count).ln()),
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::gallery::poisson_2d;

    use super::*;

    #[test]
    fn small_matrix_gets_one_cell_per_entry() {
        let grid = DensityGrid::new(&poisson_2d(2, 1).unwrap(), 800);
        assert_eq!(grid.counts, [1, 1, 1, 0, 1, 1, 0, 1, 1, 0, 1, 1, 0, 1, 1, 1]);
    }

    #[test]
    fn every_entry_of_a_large_matrix_is_counted_once() {
        let system = poisson_2d(37, 1).unwrap();
        let grid = DensityGrid::new(&system, 100);
        assert_eq!((grid.order, grid.cells), (1369, 100));
        assert_eq!(grid.counts.iter().sum::<u32>() as usize, system.nonzeros());
        assert_eq!(
            grid.counts[0],
            14 + 13 + 13,
            "the first cell should cover the tridiagonal part of rows 0 to 13"
        );
    }

    #[test]
    fn shade_is_logarithmic_in_count() {
        let grid = DensityGrid::new(&poisson_2d(9, 1).unwrap(), 10);
        assert_eq!(grid.shade(0, 100), None);
        assert_eq!(grid.shade(1, 100), Some(0.0));
        assert_eq!(grid.shade(10, 100), Some(0.5));
        assert_eq!(grid.shade(100, 100), Some(1.0));
    }
}
