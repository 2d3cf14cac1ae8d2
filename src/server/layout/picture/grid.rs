//! Detection and sampling of regular grids whose points are numbered in row-major order.

use weir_solver::advanced::Rows;

use super::Picture;

/// A regular 1D, 2D or 3D grid that the unknowns of a matrix form in row-major order, detected from
/// the sparsity pattern so that `x` can be drawn on it.
pub(super) struct Grid {
    /// Number of grid points along each axis: width, height and depth. An unused axis has 1.
    shape: [usize; 3],
}

impl Grid {
    /// Returns the grid, if any, in which every matrix entry connects neighboring points, including
    /// diagonal neighbors. O(nnz), and usually much less if there is no grid.
    pub(crate) fn detect(rows: Rows<'_>) -> Option<Self> {
        let points = rows.count();
        let is_connected = |one: usize, other: usize| {
            let has_entry =
                |row: usize, col: usize| rows.cols(row).binary_search(&(col as u32)).is_ok();
            has_entry(one, other) || has_entry(other, one)
        };
        // Length of the connected chain 0, `step`, 2 · `step`, and so on.
        let run_length = |step: usize| {
            let next = (step..points).step_by(step);
            1 + next.take_while(|&point| is_connected(point - step, point)).count()
        };

        let width = run_length(1);
        let height = run_length(width);
        let depth = run_length(width * height);
        let grid = Self { shape: [width, height, depth] };

        let is_adjacent = |one: usize, other: usize| {
            let one = grid.coordinates(one);
            let other = grid.coordinates(other);
            (0..3).all(|axis| one[axis].abs_diff(other[axis]) <= 1)
        };
        let is_local =
            |row: usize| rows.cols(row).iter().all(|&col| is_adjacent(row, col as usize));
        let is_grid = width > 1 && width * height * depth == points;
        (is_grid && (0..points).all(is_local)).then_some(grid)
    }

    pub(crate) fn is_line(&self) -> bool {
        self.shape[1] == 1
    }

    fn coordinates(&self, index: usize) -> [usize; 3] {
        let [width, height, _] = self.shape;
        [index % width, index / width % height, index / (width * height)]
    }

    /// Draws the middle layer, sampled evenly down to at most `max_nodes` points, with horizontal
    /// and vertical edges.
    pub(crate) fn to_picture(&self, rows: Rows<'_>, max_nodes: usize) -> Picture {
        let [width, height, depth] = self.shape;
        let sampled_shape = |step: usize| (width.div_ceil(step), height.div_ceil(step));
        let fits = |step: &usize| sampled_shape(*step).0 * sampled_shape(*step).1 <= max_nodes;
        let step = (1..width.max(height)).find(fits).unwrap_or(width.max(height));
        let (across, down) = sampled_shape(step);

        let first = depth / 2 * width * height;
        let positions = (0..across * down).map(|node| [node % across, node / across]);
        let unknowns =
            positions.clone().map(|[across, down]| (first + step * (down * width + across)) as u32);
        let unknowns: Vec<u32> = unknowns.collect();

        let right = |node: usize| (node % across + 1 < across).then_some(node + 1);
        let below = |node: usize| (node + across < across * down).then_some(node + across);
        let is_connected = |node: usize, other: usize| {
            let row = unknowns[node];
            let col = unknowns[other];
            let has_entry =
                |row: u32, col: u32| rows.cols(row as usize).binary_search(&col).is_ok();
            step > 1 || has_entry(row, col) || has_entry(col, row)
        };
        let edges = (0..across * down).flat_map(|node| {
            let others = [right(node), below(node)].into_iter().flatten();
            others.filter(move |&other| is_connected(node, other)).map(move |other| [node, other])
        });
        let edges = edges.map(|edge| edge.map(|node| node as u32)).collect();

        let positions = positions.map(|position| position.map(|side| side as f64)).collect();
        Picture { grid_shape: Some(self.shape), unknowns, positions, edges, entries: None }
    }
}
