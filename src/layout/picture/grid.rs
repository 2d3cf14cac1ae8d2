//! Grids whose points are numbered line by line, as most programs number them.

use weir_solver::advanced::Rows;

use super::Picture;

/// A grid of one, two or three dimensions.
pub(super) struct Grid {
    /// Columns, lines and layers.
    sides: [usize; 3],
}

impl Grid {
    /// The grid whose neighbours, diagonal ones included, are all that the rows join. O(nnz), and much less where there
    /// is none.
    pub fn of(rows: Rows<'_>) -> Option<Self> {
        let points = rows.count();
        let is_joined = |one: usize, other: usize| {
            let holds =
                |row: usize, col: usize| rows.cols(row).binary_search(&(col as u32)).is_ok();
            holds(one, other) || holds(other, one)
        };
        // How many points follow each other from the first one on, so many numbers apart.
        let run = |step: usize| {
            let next = (step..points).step_by(step);
            1 + next.take_while(|&point| is_joined(point - step, point)).count()
        };
        let columns = run(1);
        let lines = run(columns);
        let layers = run(columns * lines);
        let grid = Self { sides: [columns, lines, layers] };
        let is_beside = |one: usize, other: usize| {
            let (one, other) = (grid.point(one), grid.point(other));
            (0..3).all(|axis| one[axis].abs_diff(other[axis]) <= 1)
        };
        let are_beside =
            |row: usize| rows.cols(row).iter().all(|&col| is_beside(row, col as usize));
        let is_grid = columns > 1 && columns * lines * layers == points;
        (is_grid && (0..points).all(are_beside)).then_some(grid)
    }

    pub fn is_line(&self) -> bool {
        self.sides[1] == 1
    }

    fn point(&self, number: usize) -> [usize; 3] {
        let [columns, lines, _] = self.sides;
        [number % columns, number / columns % lines, number / (columns * lines)]
    }

    /// Its middle layer, at most so many points of it at even distances, joined along columns and lines.
    pub fn picture(&self, rows: Rows<'_>, nodes_max: usize) -> Picture {
        let [columns, lines, layers] = self.sides;
        let shown = |step: usize| (columns.div_ceil(step), lines.div_ceil(step));
        let fits = |step: &usize| shown(*step).0 * shown(*step).1 <= nodes_max;
        let step = (1..columns.max(lines)).find(fits).unwrap_or(columns.max(lines));
        let (across, down) = shown(step);
        let first = layers / 2 * columns * lines;
        let places = (0..across * down).map(|node| [node % across, node / across]);
        let unknowns =
            places.clone().map(|[across, down]| (first + step * (down * columns + across)) as u32);
        let unknowns: Vec<u32> = unknowns.collect();
        let right = |node: usize| (node % across + 1 < across).then_some(node + 1);
        let below = |node: usize| (node + across < across * down).then_some(node + across);
        let is_joined = |node: usize, other: usize| {
            let (row, col) = (unknowns[node], unknowns[other]);
            let holds = |row: u32, col: u32| rows.cols(row as usize).binary_search(&col).is_ok();
            step > 1 || holds(row, col) || holds(col, row)
        };
        let edges = (0..across * down).flat_map(|node| {
            let others = [right(node), below(node)].into_iter().flatten();
            others.filter(move |&other| is_joined(node, other)).map(move |other| [node, other])
        });
        let edges = edges.map(|edge| edge.map(|node| node as u32)).collect();
        let places = places.map(|place| place.map(|side| side as f64)).collect();
        Picture { sides: Some(self.sides), unknowns, places, edges, entries: None }
    }
}
