//! Solves with a [`Factor`], without refinement: for dense right-hand sides, for sparse ones, and
//! for a few entries of `A⁻¹`.

use super::{Factor, Kernel, cancellable};
use crate::types::orientation::Orientation;

impl Factor {
    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᴴ block`, without refinement. Each
    /// column's result is independent of the other columns.
    pub(crate) fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        cancellable::check_cancelled();
        self.solve_with(block, orientation, &mut vec![]);
    }

    /// Works like [`solve`](Self::solve), and allocates only if `scratch` is too short.
    pub(crate) fn solve_with<const K: usize>(
        &self,
        block: &mut [[f64; K]],
        orientation: Orientation,
        scratch: &mut Vec<f64>,
    ) {
        match self.kernel() {
            Kernel::Static(kernel) => kernel.solve(block, orientation, scratch),
            Kernel::Pivoted(kernel) => kernel.solve(block, orientation, scratch),
        }
    }

    /// Works like [`solve`](Self::solve) with `A`, for a `block` that is 0 outside the rows
    /// `support`. The forward substitution visits only their paths in the elimination tree.
    pub(crate) fn solve_sparse<const K: usize>(
        &self,
        support: impl Iterator<Item = u32>,
        block: &mut [[f64; K]],
    ) {
        if let Some(kernel) = self.static_lu()
            && let Some(paths) = kernel.paths(support)
        {
            kernel.solve_from(&paths, block);
        } else {
            self.solve(block, Orientation::Normal);
        }
    }

    /// Returns `A⁻¹[unknowns, unknowns]` by rows. The n rows of `scratch` are 0 before and after.
    pub(crate) fn inverse_entries<const K: usize>(
        &self,
        unknowns: &[u32],
        scratch: &mut [[f64; K]],
    ) -> Vec<f64> {
        let size = unknowns.len();
        let mut entries = vec![0.0; size * size];
        // If possible, the solves touch only the paths from the unknowns in the elimination tree.
        let paths = self.static_lu().and_then(|lu| Some((lu, lu.paths(unknowns.iter().copied())?)));

        for (first_col, cols) in (0..).step_by(K).zip(unknowns.chunks(K)) {
            for (lane, &col) in cols.iter().enumerate() {
                scratch[col as usize][lane] = 1.0;
            }
            match &paths {
                Some((kernel, paths)) => kernel.solve_along(paths, scratch),
                None => self.solve(scratch, Orientation::Normal),
            }

            for (row, &unknown) in entries.chunks_mut(size).zip(unknowns) {
                row[first_col..][..cols.len()]
                    .copy_from_slice(&scratch[unknown as usize][..cols.len()]);
            }

            match &paths {
                Some((kernel, paths)) => {
                    let nodes = paths.iter().flat_map(|path| kernel.nodes(path.clone()));
                    nodes.for_each(|node| scratch[node] = [0.0; K]);
                }
                None => scratch.fill([0.0; K]),
            }
        }
        entries
    }
}
