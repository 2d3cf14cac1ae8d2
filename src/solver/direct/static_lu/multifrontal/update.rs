//! Rank-k updates and downdates. All terms climb the elimination tree together, so that each panel is
//! read from memory once. [`crate::direct::static_lu::update`] has the recurrences and their
//! symbols.

use std::collections::BTreeMap;

use super::{Multifrontal, panel_len, panels};
use crate::direct::static_lu::update::RankOne;
use crate::sparse::kernel::simd::{Quad, Simd};

/// The most terms that climb together. Their vectors stay in the cache.
const MAX_RANK: usize = 32;

/// Only a real factor is updated, so each node is one unknown.
const NODE_SIZE: usize = 1;

/// A term `α u vᵀ` that has reached a supernode.
struct Climber<const SIDES: usize> {
    /// Its index among the terms.
    id: usize,
    /// `u`, and `v` unless the factor is symmetric, in the rows of the list of that supernode.
    vectors: [Vec<f64>; SIDES],
}

impl Multifrontal<1> {
    /// Adds the `terms`, in their order. Returns `None` if one is outside the pattern.
    pub(crate) fn update(&mut self, terms: &mut [RankOne]) -> Option<()> {
        if !terms.iter().all(RankOne::is_symmetric) && self.is_symmetric {
            self.is_symmetric = false;
            self.streams[1] = self.streams[0].clone();
        }
        terms.chunks_mut(MAX_RANK).try_for_each(|terms| {
            Simd::run(
                #[inline(always)]
                |simd| {
                    if self.is_symmetric {
                        self.climb::<1>(simd, terms)
                    } else {
                        self.climb::<2>(simd, terms)
                    }
                },
            )
        })
    }

    /// Applies each of the `terms` to the supernodes on its path to the root.
    #[inline(always)]
    fn climb<const SIDES: usize>(&mut self, simd: Simd, terms: &mut [RankOne]) -> Option<()> {
        let pattern = &*self.pattern;
        let mut spare = vec![];

        // The terms that have reached each supernode.
        let mut waiting = BTreeMap::<usize, Vec<Climber<SIDES>>>::new();
        for (id, term) in terms.iter().enumerate() {
            let (supernode, indices) = term.locate(pattern, NODE_SIZE)?;
            let vectors = std::array::from_fn(|side| {
                let mut vector = vec![0.0; pattern.list(supernode).len()];
                (0..2).for_each(|k| vector[indices[k]] += term.vectors[side][k]);
                vector
            });
            waiting.entry(supernode).or_default().push(Climber { id, vectors });
        }

        while let Some((supernode, mut active)) = waiting.pop_first() {
            let width = pattern.width(supernode);
            let size = pattern.list(supernode).len();
            let mut start = self.offsets[supernode];
            active.sort_unstable_by_key(|climber| climber.id);
            for cols in panels(width) {
                for Climber { id, vectors } in &mut active {
                    let streams = &mut self.streams;
                    let term = &mut terms[*id];
                    // The first call has a constant width, for which its loops can be unrolled.
                    match cols.len() {
                        4 => update_panel(simd, streams, start, vectors, cols.start, 4, term),
                        len => update_panel(simd, streams, start, vectors, cols.start, len, term),
                    }
                }
                start += panel_len(cols.len(), size - cols.end);
            }

            // The vectors move on to the rows of the parent.
            if let Some(parent) = pattern.parent(supernode) {
                let indices = self.indices_in_parent(supernode);
                for vector in active.iter_mut().flat_map(|climber| &mut climber.vectors) {
                    spare.clear();
                    spare.resize(pattern.list(parent).len(), 0.0);
                    let below = indices.iter().zip(&vector[width..]);
                    below.for_each(|(&index, value)| spare[index as usize] += value);
                    std::mem::swap(vector, &mut spare);
                }
                waiting.entry(parent).or_default().extend(active);
            }
        }
        Some(())
    }
}

/// Applies `term` to the panel at `start`, whose first column is row `first_row` of the `vectors`.
#[inline(always)]
fn update_panel<const SIDES: usize>(
    simd: Simd,
    streams: &mut [Vec<f64>; 2],
    start: usize,
    vectors: &mut [Vec<f64>; SIDES],
    first_row: usize,
    width: usize,
    term: &mut RankOne,
) {
    // The triangle. For each column, `heads` receives `p` and `q`, and `weights` the multiples of
    // `u` and `v` that are added to `L` and `M`.
    let mut heads = [[0.0; 4]; SIDES];
    let mut weights = [[0.0; 4]; SIDES];
    for i in 0..width {
        let row = start + panel_len(i, 0);
        for side in 0..SIDES {
            let mut head = vectors[side][first_row + i];
            for (j, entry) in streams[side][row..row + i].iter_mut().enumerate() {
                head -= heads[side][j] * *entry;
                *entry += weights[side][j] * head;
            }
            heads[side][i] = head;
        }
        let inverse = streams[0][row + i];
        let ratio = term.advance(heads[0][i] * heads[SIDES - 1][i] * inverse);
        for side in 0..SIDES {
            streams[side][row + i] = inverse * ratio;
            weights[side][i] = term.alpha * inverse * heads[SIDES - 1 - side][i];
        }
    }

    // The tiles below it.
    for side in 0..SIDES {
        let tiles =
            streams[side][start + panel_len(width, 0)..].as_chunks_mut().0.chunks_exact_mut(width);
        for (rest, tile) in
            vectors[side][first_row + width..].as_chunks_mut().0.iter_mut().zip(tiles)
        {
            let mut vector: Quad = *rest;
            for (j, column) in tile.iter_mut().enumerate() {
                vector = simd.sub_product(vector, *column, [heads[side][j]; 4]);
                *column = simd.add(*column, simd.mul(vector, [weights[side][j]; 4]));
            }
            *rest = vector;
        }
    }
}
