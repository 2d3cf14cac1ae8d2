//! Solves for `K` right-hand sides. `L` and `M` have one pattern, so a transposed solve swaps them.

use std::ops::Range;
use std::slice;

use super::{Kernel, Side, StaticLu};
use crate::sparse::kernel::lanes::aligned_block;
use crate::types::orientation::Orientation;

impl StaticLu {
    /// Overwrites `block` with `A⁻¹ block` or `A⁻ᴴ block`.
    pub(crate) fn solve<const K: usize>(
        &self,
        block: &mut [[f64; K]],
        orientation: Orientation,
        scratch: &mut Vec<f64>,
    ) {
        let side = if orientation == Orientation::Normal { Side::L } else { Side::M };
        let Some(places) = &self.places else {
            return self.solve_stages(block, side, aligned_block(scratch, self.gathered_rows()));
        };
        let place_count = self.node_size() * self.pattern.owners().len();
        let (x, gathered) =
            aligned_block(scratch, place_count + self.gathered_rows()).split_at_mut(place_count);
        if place_count > block.len() {
            x.fill([0.0; K]);
        }
        for (b, &place) in block.iter().zip(&places[side as usize]) {
            x[place as usize] = *b;
        }
        self.solve_stages(x, side, gathered);
        for (solution, &place) in block.iter_mut().zip(&places[side.other() as usize]) {
            *solution = x[place as usize];
        }
    }

    /// Overwrites `block` with `L⁻¹ block`, or with `L⁻ᵀ D⁻¹ block` if it is transposed. The nodes
    /// must be the unknowns.
    pub(crate) fn solve_lower<const K: usize>(
        &self,
        block: &mut [[f64; K]],
        orientation: Orientation,
        scratch: &mut Vec<f64>,
    ) {
        let range = 0..self.pattern.count();
        let all = slice::from_ref(&range);
        let gathered = aligned_block(scratch, self.gathered_rows());
        match orientation {
            Orientation::Normal => self.substitute(all, &[], Side::L, block, gathered),
            Orientation::Transposed => self.substitute(&[], all, Side::M, block, gathered),
        }
    }

    /// Returns the number of rows that a substitution needs for a copy of one supernode.
    fn gathered_rows(&self) -> usize {
        match &self.kernel {
            Kernel::Scalars(_) | Kernel::Pairs(_) => 0,
            Kernel::Real(kernel) => kernel.gathered_rows(),
            Kernel::Complex(kernel) => kernel.gathered_rows(),
        }
    }

    /// Solves by block substitution. With the transpose, the stages are in reverse order.
    fn solve_stages<const K: usize>(
        &self,
        x: &mut [[f64; K]],
        side: Side,
        gathered: &mut [[f64; K]],
    ) {
        let stage_count = self.pattern.stage_ends().len();
        // The kernel solves with the complex transpose, not the conjugate one.
        let is_conjugated = side == Side::M && matches!(self.kernel, Kernel::Complex(_));
        let conjugate = |x: &mut [[f64; K]], range: Range<usize>| {
            if is_conjugated {
                for node in self.nodes(range) {
                    x[2 * node + 1] = x[2 * node + 1].map(|part| -part);
                }
            }
        };

        for step in 0..stage_count {
            let stage = if side == Side::L { step } else { stage_count - 1 - step };
            let range = self.pattern.stage_range(stage);
            match side {
                Side::L => self.couplings.apply(stage, side, x),
                Side::M => conjugate(x, range.clone()),
            }
            let supernodes = slice::from_ref(&range);
            self.substitute(supernodes, supernodes, side, x, gathered);
            if side == Side::M {
                conjugate(x, range);
                self.couplings.apply(stage, side, x);
            }
        }
    }

    /// Substitutes forward with `side` in the supernodes `down`, and backward with the other side
    /// in the supernodes `up`.
    fn substitute<const K: usize>(
        &self,
        down: &[Range<usize>],
        up: &[Range<usize>],
        side: Side,
        x: &mut [[f64; K]],
        gathered: &mut [[f64; K]],
    ) {
        match &self.kernel {
            Kernel::Scalars(kernel) => kernel.substitute(down, up, side, x),
            Kernel::Pairs(kernel) => kernel.substitute(down, up, side, x),
            Kernel::Real(kernel) => kernel.substitute(down, up, side, x, gathered),
            Kernel::Complex(kernel) => kernel.substitute(down, up, side, x, gathered),
        }
    }

    /// Returns the nodes that the supernodes `range` eliminate.
    pub(crate) fn nodes(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        range
            .flat_map(|supernode| &self.pattern.list(supernode)[..self.pattern.width(supernode)])
            .map(|&node| node as usize)
    }

    /// Returns the supernodes on the paths from `unknowns` to the roots of the elimination tree, if
    /// the kernel has all of `A` in the same numbering.
    pub(crate) fn paths(&self, unknowns: impl Iterator<Item = u32>) -> Option<Vec<Range<usize>>> {
        self.is_plain().then(|| self.pattern.paths(unknowns))
    }

    /// Overwrites `block`, which is 0 outside `paths`, with `A⁻¹ block`.
    pub(crate) fn solve_from<const K: usize>(
        &self,
        paths: &[Range<usize>],
        block: &mut [[f64; K]],
    ) {
        let all = 0..self.pattern.count();
        let mut gathered = vec![[0.0; K]; self.gathered_rows()];
        self.substitute(paths, slice::from_ref(&all), Side::L, block, &mut gathered);
    }

    /// Computes the rows of `A⁻¹ block` that lie on `paths`, for a `block` that is 0 elsewhere.
    pub(crate) fn solve_along<const K: usize>(
        &self,
        paths: &[Range<usize>],
        block: &mut [[f64; K]],
    ) {
        self.substitute(paths, paths, Side::L, block, &mut vec![[0.0; K]; self.gathered_rows()]);
    }
}
