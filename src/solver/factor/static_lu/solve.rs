//! Solves for `K` right-hand sides. `L` and `M` have one pattern, so a transposed solve swaps them.

use std::ops::Range;
use std::slice;

use super::{Kernel, Side, StaticLu};
use crate::factor::{for_each_column, subtract_scaled};
use crate::types::orientation::Orientation;

impl StaticLu {
    /// Overwrites the n × `K` `block` with `A⁻¹ block` or `A⁻ᵀ block`.
    pub fn solve<const K: usize>(&self, block: &mut [[f64; K]], orientation: Orientation) {
        if K > 1 && !self.solves_blocks() {
            return for_each_column(block, |column| {
                self.solve::<1>(column.as_chunks_mut().0, orientation)
            });
        }
        let side = if orientation == Orientation::Normal { Side::L } else { Side::M };
        let Some(places) = &self.places else { return self.solve_stages(block, side) };
        let mut x = vec![[0.0; K]; self.node_size() * self.pattern.owners.len()];
        block.iter().zip(&places[side as usize]).for_each(|(b, &place)| x[place as usize] = *b);
        self.solve_stages(&mut x, side);
        block
            .iter_mut()
            .zip(&places[side.other() as usize])
            .for_each(|(it, &place)| *it = x[place as usize]);
    }

    /// Returns whether several right-hand sides share one pass over the factor.
    pub fn solves_blocks(&self) -> bool {
        !matches!(self.kernel, Kernel::Complex(_))
    }

    /// Solves by block substitution. With the transpose, the stages are in reverse order.
    fn solve_stages<const K: usize>(&self, x: &mut [[f64; K]], side: Side) {
        let (ends, (couplings, by_stage)) = (&self.pattern.stage_ends, &self.couplings);
        // The kernel solves with the complex transpose, not the conjugate one.
        let is_conjugated = side == Side::M && matches!(self.kernel, Kernel::Complex(_));
        let conjugate = |x: &mut [[f64; K]], range: Range<usize>| {
            for node in self.nodes(range).take_while(|_| is_conjugated) {
                x[2 * node + 1] = x[2 * node + 1].map(|it| -it);
            }
        };
        let couple = |x: &mut [[f64; K]], stage: usize| {
            let indices = if stage == 0 { &[] } else { by_stage.rows().cols(stage) };
            for it in indices.iter().map(|&index| couplings[index as usize]) {
                let known = x[it.places[side.other() as usize] as usize];
                subtract_scaled(&mut x[it.places[side as usize] as usize], it.value, &known);
            }
        };
        for step in 0..ends.len() {
            let stage = if side == Side::L { step } else { ends.len() - 1 - step };
            let range =
                stage.checked_sub(1).map_or(0, |it| ends[it] as usize)..ends[stage] as usize;
            match side {
                Side::L => couple(x, stage),
                Side::M => conjugate(x, range.clone()),
            }
            self.substitute([slice::from_ref(&range); 2], side, x);
            if side == Side::M {
                conjugate(x, range);
                couple(x, stage);
            }
        }
    }

    fn substitute<const K: usize>(
        &self,
        ranges: [&[Range<usize>]; 2],
        side: Side,
        x: &mut [[f64; K]],
    ) {
        match &self.kernel {
            Kernel::Scalars(it) => it.substitute(ranges, side, x),
            Kernel::Pairs(it) => it.substitute(ranges, side, x),
            Kernel::Real(it) => it.substitute(ranges, side, x),
            Kernel::Complex(it) => {
                assert!(K == 1, "complex columns are solved one at a time");
                it.substitute::<1>(ranges, side, x.as_flattened_mut().as_chunks_mut().0);
            }
        }
    }

    /// Returns the nodes that the supernodes `range` eliminate.
    pub fn nodes(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        range.flat_map(|at| &self.pattern.list(at)[..self.pattern.width(at)]).map(|&it| it as usize)
    }

    /// Returns the supernodes on the paths from `unknowns` to the roots of the elimination tree, if
    /// the kernel has all of `A` in the same numbering.
    pub fn paths(&self, unknowns: impl Iterator<Item = u32>) -> Option<Vec<Range<usize>>> {
        self.is_plain().then(|| self.pattern.paths(unknowns))
    }

    /// Overwrites `block`, which is 0 outside `paths`, with `A⁻¹ block`.
    pub fn solve_from<const K: usize>(&self, paths: &[Range<usize>], block: &mut [[f64; K]]) {
        self.substitute([paths, slice::from_ref(&(0..self.pattern.count()))], Side::L, block);
    }

    /// Computes the rows of `A⁻¹ block` that lie on `paths`, for a `block` that is 0 elsewhere.
    pub fn solve_along<const K: usize>(&self, paths: &[Range<usize>], block: &mut [[f64; K]]) {
        self.substitute([paths; 2], Side::L, block);
    }
}
